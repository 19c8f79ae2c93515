//! Adds a name server to the content of a `resolv.conf`, and removes it again. Pure. All other bytes stay as they are.

use std::net::IpAddr;

use crate::{
    hidden_servers::{self, lines},
    step::MARK,
};

fn line_of(address: IpAddr) -> Vec<u8> {
    format!("nameserver {address}\n").into_bytes()
}

/// The number of lines like the one that [`add`] writes, also if they are hidden behind the relay.
pub(crate) fn count(content: &[u8], address: IpAddr) -> usize {
    let own = line_of(address);
    lines(&hidden_servers::reveal(content)).filter(|line| *line == own).count()
}

/// Adds the line and a mark after the leading comments, by which other programs recognise the file.
pub(crate) fn add(content: &[u8], address: IpAddr) -> Vec<u8> {
    let header = lines(content).take_while(|line| line.starts_with(b"#") && line.ends_with(b"\n"));
    let (header, rest) = content.split_at(header.map(<[u8]>::len).sum());
    [header, format!("# {MARK}\n").as_bytes(), &line_of(address), rest].concat()
}

/// Removes the line from a file that has the mark.
pub(crate) fn remove_marked(content: &[u8], address: IpAddr) -> Vec<u8> {
    let mark = format!("# {MARK}\n").into_bytes();
    if lines(content).any(|line| line == mark) { remove(content, address, 0) } else { content.to_vec() }
}

/// Removes the mark, and the first such line if there are more than `former_count`. A DHCP client rewrites the line
/// without its mark.
pub(crate) fn remove(content: &[u8], address: IpAddr, former_count: usize) -> Vec<u8> {
    let mark = format!("# {MARK}\n").into_bytes();
    let mut kept: Vec<&[u8]> = lines(content).filter(|line| *line != mark).collect();
    let own = line_of(address);
    if let Some(index) = kept.iter().position(|line| *line == own).filter(|_| count(content, address) > former_count) {
        kept.remove(index);
    }
    kept.concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::detection::FORWARDER;

    #[test]
    fn the_line_comes_first_and_goes_without_a_trace() {
        let table: [&[u8]; 5] = [
            b"",
            b"# no newline",
            b"# caf\xe9\nsearch corp\nnameserver 192.0.2.1",
            b"nameserver 192.0.2.1\r\n",
            b"nameserver 192.0.2.1\nnameserver 127.0.0.1\n",
        ];
        for before in table {
            let (added, former_count) = (add(before, FORWARDER), count(before, FORWARDER));
            assert_eq!(lines(&added).find(|line| !line.starts_with(b"#")).unwrap(), b"nameserver 127.0.0.1\n");
            assert_eq!(remove(&added, FORWARDER, former_count), before);
            assert_eq!(remove(before, FORWARDER, former_count), before);
        }
    }

    #[test]
    fn a_rewritten_file_loses_only_the_line() {
        let rewritten = b"search new\nnameserver 127.0.0.1\nnameserver 192.0.2.9\n";
        assert_eq!(remove(rewritten, FORWARDER, 0), b"search new\nnameserver 192.0.2.9\n");
    }
}
