//! The form of `resolv.conf` in which the relay is the only name server. Pure.
//!
//! ```text
//!   nameserver 127.0.0.1            #usher-dns 127.0.0.1
//!   nameserver 192.0.2.1    ◄──►    #usher-dns 192.0.2.1
//!                                   # The relay forwards to …
//!                                   nameserver 169.254.86.53
//! ```
//!
//! The other servers stay in the file as comments. So an administrator sees and edits them in the usual place, and a VPN client
//! that saves and restores the file restores them, too.
//!
//! A program that adds its line in front of the relay's may look for that line later, to remove it. Such a line stays as it is.
//! Further lines for the relay precede it, and fill the places that libraries use.

use std::{collections::HashSet, net::IpAddr};

use resolv_conf::ScopedIp;
use usher_platform::host::{HIDDEN_SERVER_KEYWORD, ResolverSettings, SERVER_KEYWORD, name_server_in};

use crate::{
    detection::{DOCKER_RESOLVER, FORWARDER, MAX_SERVERS, SHARED_ADDRESS, has_unknown_generator},
    facts::{RESOLV_CONF, SAVED_SERVERS},
};

const RELAY_LINE: &str = "nameserver 169.254.86.53";
/// The beginning of the comment that says how to restore the servers.
const NOTE: &str = "# The relay forwards to the servers that are commented out.";

pub(crate) fn lines(content: &[u8]) -> impl Iterator<Item = &[u8]> {
    content.split_inclusive(|byte| *byte == b'\n')
}

/// Without the hidden lines that a script has made obsolete: all if it has put a server in the relay's place, and otherwise those
/// that it has added again.
pub(crate) fn without_obsolete(content: &[u8]) -> Vec<u8> {
    let is_replaced = !lines(content).any(is_relay_line)
        && ResolverSettings::parse(content).servers.into_iter().any(|server| !is_relay_address(server));
    let mut seen = HashSet::new();
    let mut is_current = |line| {
        if line_starts_with(line, HIDDEN_SERVER_KEYWORD) {
            !is_replaced && seen.insert(line)
        } else {
            !is_replaced || !line_starts_with(line, NOTE)
        }
    };
    lines(content).filter(|line| is_current(*line)).flatten().copied().collect()
}

/// The file with the relay as its only name server, and a comment that names `way_back`, the command that restores the others.
pub(crate) fn hide(content: &[u8], former: &[ScopedIp], way_back: &str) -> Vec<u8> {
    let note = format!("{NOTE} Restore them with {way_back}.\n");
    let hidden = |line: &[u8]| match name_server_in(line, SERVER_KEYWORD) {
        Some(_) if !is_relay_line(line) => with_keyword(line, SERVER_KEYWORD, HIDDEN_SERVER_KEYWORD),
        _ if line_starts_with(line, NOTE) => note.clone().into_bytes(),
        // A library may understand a server that the relay does not.
        _ => line.to_vec(),
    };
    let has_relay = lines(content).any(is_relay_line);
    let has_note = lines(content).any(|line| line_starts_with(line, NOTE));
    let mut missing = String::new();
    // A program has kept the relay's line, and dropped the comments.
    if has_relay && !has_note && upstream_servers(content).is_empty() {
        missing += &listing(former).replace(SERVER_KEYWORD, HIDDEN_SERVER_KEYWORD);
    }
    if !has_note {
        missing += &note;
    }
    if !has_relay {
        missing += &format!("{RELAY_LINE}\n");
    }
    let all = Vec::from_iter(lines(content));
    let relay = all.iter().rposition(|line| is_relay_line(line)).filter(|_| has_note);
    let (front, rest) = all.split_at(relay.unwrap_or(0));
    let mut padding = format!("{RELAY_LINE}\n").repeat(MAX_SERVERS).into_bytes();
    let mut result = Vec::new();
    for line in front.iter().filter(|line| !is_relay_line(line)) {
        if name_server_in(line, SERVER_KEYWORD).is_some_and(|server| !is_relay_address(server.into())) {
            result.append(&mut padding);
            result.extend_from_slice(line);
        } else {
            result.extend(hidden(line));
        }
    }
    result.extend(rest.iter().flat_map(|line| hidden(line)));
    with_lines(result, &missing)
}

/// [`reveal`] for a file that has to work without the relay. If it has no other server, it gets the `former` ones.
pub(crate) fn restore(content: &[u8], former: &[ScopedIp]) -> Vec<u8> {
    let has_only_relay = has_relay_address(content) && upstream_servers(content).is_empty();
    with_lines(reveal(content), &if has_only_relay { listing(former) } else { String::new() })
}

/// The same for a copy of the file. One without the relay's marks is not a copy of ours.
pub(crate) fn restore_copy(content: &[u8], former: &[ScopedIp]) -> Vec<u8> {
    if reveal(content) == content { content.to_vec() } else { restore(content, former) }
}

fn with_lines(mut content: Vec<u8>, lines: &str) -> Vec<u8> {
    if !lines.is_empty() && content.last().is_some_and(|last| *last != b'\n') {
        content.push(b'\n');
    }
    content.extend_from_slice(lines.as_bytes());
    content
}

/// The file as it is without the relay.
pub(crate) fn reveal(content: &[u8]) -> Vec<u8> {
    let kept = lines(content).filter(|line| !is_relay_line(line) && !line_starts_with(line, NOTE));
    kept.flat_map(|line| with_keyword(line, HIDDEN_SERVER_KEYWORD, SERVER_KEYWORD)).collect()
}

/// [`restore`] as a script, which works when this program does not. The file is changed in place, and is never empty.
pub(crate) fn reveal_script() -> String {
    let copy = "/run/usher-dns.revealed";
    format!(
        "if grep -qs -e \"{HIDDEN_SERVER_KEYWORD}\" -e {SHARED_ADDRESS} {RESOLV_CONF}; then \
         sed -e \"/^{RELAY_LINE}/d\" -e \"/^{NOTE}/d\" \
         -e \"s/{HIDDEN_SERVER_KEYWORD}/{SERVER_KEYWORD}/\" {RESOLV_CONF} >{copy} && \
         {{ grep {SERVER_KEYWORD} {copy} | grep -qv -e {FORWARDER} -e \"^[#;]\" || grep -s . {SAVED_SERVERS} >>{copy} || true; }} && \
         cat {copy} 1<>{RESOLV_CONF} && truncate -s $(wc -c <{copy}) {RESOLV_CONF} && rm {copy}; fi"
    )
}

/// The name servers other than the relay, hidden or not, in their order and each once.
pub(crate) fn upstream_servers(content: &[u8]) -> Vec<ScopedIp> {
    let mut servers = Vec::new();
    for server in visible_servers(&reveal(content)) {
        if !is_relay_address(IpAddr::from(&server)) && !servers.contains(&server) {
            servers.push(server);
        }
    }
    servers
}

/// The name servers that applications query.
pub(crate) fn visible_servers(content: &[u8]) -> Vec<ScopedIp> {
    lines(content).filter_map(|line| name_server_in(line, SERVER_KEYWORD)).collect()
}

/// The content of a file with these servers.
pub(crate) fn listing(servers: &[ScopedIp]) -> String {
    servers.iter().map(|server| format!("{SERVER_KEYWORD} {server}\n")).collect()
}

pub(crate) fn is_relay_alone(content: &[u8]) -> bool {
    let servers = ResolverSettings::parse(content).servers;
    !servers.is_empty() && servers.iter().take(MAX_SERVERS).all(|server| *server == SHARED_ADDRESS)
}

/// Whether another resolver has taken the file over. It may guard the file in turn, and forward to the relay, so the relay
/// neither hides it nor queries it.
pub(crate) fn is_taken_over(content: &[u8]) -> bool {
    let servers = ResolverSettings::parse(content).servers;
    let first_other = servers.iter().find(|server| !is_relay_address(**server));
    // Beside the relay, a comment such as "do not edit" is an administrator's.
    first_other.is_some_and(|first| first.is_loopback() && *first != DOCKER_RESOLVER)
        || !has_relay_address(content) && has_unknown_generator(&String::from_utf8_lossy(content))
}

fn has_relay_address(content: &[u8]) -> bool {
    ResolverSettings::parse(content).servers.into_iter().any(is_relay_address)
}

fn is_relay_address(address: IpAddr) -> bool {
    let address = address.to_canonical();
    address == FORWARDER || address == SHARED_ADDRESS || address.is_unspecified()
}

fn is_relay_line(line: &[u8]) -> bool {
    line.trim_ascii_end() == RELAY_LINE.as_bytes()
}

fn line_starts_with(line: &[u8], text: &str) -> bool {
    line.trim_ascii_start().starts_with(text.as_bytes())
}

/// Some libraries accept a keyword that is indented.
fn with_keyword(line: &[u8], old: &str, new: &str) -> Vec<u8> {
    let (indent, text) = line.split_at(line.len() - line.trim_ascii_start().len());
    match text.strip_prefix(old.as_bytes()) {
        Some(rest) => [indent, new.as_bytes(), rest].concat(),
        None => line.to_vec(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hidden(content: &[u8], former: &[ScopedIp]) -> Vec<u8> {
        hide(content, former, "a command")
    }

    #[test]
    fn the_relay_is_alone_and_goes_without_a_trace() {
        let table: [(&[u8], &str); 5] = [
            (b"# Generated by NetworkManager\n", ""),
            (b"# caf\xe9\nsearch corp\nnameserver 192.0.2.1\noptions rotate\n", "nameserver 192.0.2.1\n"),
            (b"nameserver 127.0.0.1\r\nnameserver\t192.0.2.1\r\n", "nameserver 192.0.2.1\n"),
            (b"  nameserver fe80::1%br-lan\n#nameserver 192.0.2.9\n", "nameserver fe80::1%br-lan\n"),
            (b"nameserver 192.0.2.2\nnameserver 0.0.0.0\nnameserver 192.0.2.2\n", "nameserver 192.0.2.2\n"),
        ];
        for (before, upstream) in table {
            let after = hidden(before, &[]);
            assert!(is_relay_alone(&after) && !is_relay_alone(before) && !is_taken_over(&after), "{upstream}");
            assert_eq!(listing(&upstream_servers(&after)), upstream);
            assert_eq!(hidden(&after, &[]), after);
            assert_eq!(reveal(&after), before);
        }
        assert_eq!(reveal(&hidden(b"nameserver 192.0.2.1", &[])), b"nameserver 192.0.2.1\n");
    }

    #[test]
    fn a_line_in_front_of_the_relay_stays_for_its_writer_to_remove() {
        const ADDED: &str = "nameserver 10.9.0.1\n";
        let before = String::from_utf8(hidden(b"nameserver 127.0.0.1\nnameserver 192.0.2.1\n", &[])).unwrap();
        for written in [format!("{ADDED}{before}"), before.replace(RELAY_LINE, &format!("{ADDED}{RELAY_LINE}"))] {
            let during = hidden(written.as_bytes(), &[]);
            assert!(is_relay_alone(&during) && hidden(&during, &[]) == during);
            assert_eq!(reveal(&during), reveal(written.as_bytes()));
            let after = String::from_utf8(during).unwrap().replace(ADDED, "");
            assert_eq!(hidden(after.as_bytes(), &[]), before.as_bytes());
        }
    }

    #[test]
    fn the_former_servers_return_only_if_the_comments_were_dropped() {
        let former = upstream_servers(b"nameserver 192.0.2.1\n");
        let servers_after = |content: &[u8]| listing(&upstream_servers(&hidden(content, &former)));
        assert_eq!(servers_after(b"search new\nnameserver 169.254.86.53\n"), listing(&former));
        assert_eq!(servers_after(b"nameserver 169.254.86.53\nnameserver 192.0.2.2\n"), "nameserver 192.0.2.2\n");
        assert_eq!(servers_after(b"# Generated by NetworkManager\nnameserver 127.0.0.1\n"), "");
    }

    #[test]
    fn a_script_that_writes_line_by_line_gets_no_former_server() {
        let former = upstream_servers(b"nameserver 192.0.2.1\n");
        let content = hidden(&hidden(b"search new\n", &former), &former);
        let content = hidden(&[&content[..], b"nameserver 192.0.2.2\n"].concat(), &former);
        assert_eq!(reveal(&content), b"search new\nnameserver 192.0.2.2\n");
    }

    #[test]
    fn a_server_that_the_relay_cannot_query_stays_and_an_older_note_is_replaced() {
        let before = format!("nameserver 10.1\n{NOTE} Restore them with usher dns uninstall.\n{RELAY_LINE}\n");
        assert_eq!(hidden(before.as_bytes(), &[]), before.replace("usher dns uninstall", "a command").as_bytes());
    }

    #[test]
    fn a_restored_file_has_a_server_if_it_had_the_relay() {
        let former = upstream_servers(b"nameserver 192.0.2.1\n");
        for (content, expected) in [
            ("#usher-dns 192.0.2.2\nnameserver 169.254.86.53\n", "nameserver 192.0.2.2\n"),
            ("nameserver 169.254.86.53\nsearch corp", "search corp\nnameserver 192.0.2.1\n"),
            ("nameserver 127.0.0.1\n", "nameserver 127.0.0.1\nnameserver 192.0.2.1\n"),
            ("search corp\n", "search corp\n"),
        ] {
            assert_eq!(String::from_utf8(restore(content.as_bytes(), &former)).unwrap(), expected);
        }
    }

    #[test]
    #[cfg(target_os = "linux")]
    #[ignore = "needs grep, sed and truncate"]
    fn the_script_restores_what_the_program_does() {
        let directory = tempfile::tempdir().unwrap();
        let script = reveal_script().replace(RESOLV_CONF, "file").replace(SAVED_SERVERS, "saved").replace("/run/", "");
        let saved = b"nameserver 192.0.2.9\n";
        std::fs::write(directory.path().join("saved"), saved).unwrap();
        for before in
            ["nameserver 127.0.0.1\nnameserver 192.0.2.1\n", "# nameserver\nnameserver 127.0.0.1\n", "search a\n"]
        {
            let content = hidden(before.as_bytes(), &[]);
            std::fs::write(directory.path().join("file"), &content).unwrap();
            let mut shell = usher_tests::environment::clean_command("/bin/sh");
            assert!(shell.current_dir(&directory).args(["-c", &script]).status().unwrap().success());
            assert_eq!(
                std::fs::read(directory.path().join("file")).unwrap(),
                restore(&content, &upstream_servers(saved))
            );
        }
    }

    #[test]
    fn another_resolver_keeps_the_file() {
        for (content, expected) in [
            ("# resolv.conf(5) file generated by tailscale\nnameserver 100.100.100.100\n", true),
            ("nameserver 127.0.0.1\nnameserver 127.0.0.53\n", true),
            ("# Generated by Docker Engine.\n# This file can be edited\nnameserver 127.0.0.11\n", false),
            ("# file generated by resolvconf(8)\n# DO NOT EDIT THIS FILE BY HAND\nnameserver 192.0.2.1\n", false),
            ("nameserver 192.0.2.1\nnameserver ::1\n", false),
            ("# Do not edit\n#usher-dns 192.0.2.1\nnameserver 169.254.86.53\n", false),
            ("# Do not edit\nnameserver 127.0.0.1\nnameserver 192.0.2.1\n", false),
        ] {
            assert_eq!(is_taken_over(content.as_bytes()), expected, "{content}");
        }
    }
}
