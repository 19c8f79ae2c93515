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

use std::{collections::HashSet, net::IpAddr};

use resolv_conf::ScopedIp;
use usher_platform::host::{HIDDEN_SERVER_KEYWORD, ResolverSettings};

use crate::{
    detection::{DOCKER_RESOLVER, FORWARDER, SHARED_ADDRESS, has_unknown_generator},
    facts::RESOLV_CONF,
};

const SERVER_KEYWORD: &str = "nameserver";
const RELAY_LINE: &str = "nameserver 169.254.86.53";
const NOTE: &str = "# The relay forwards to the servers that are commented out. Restore them with usher dns uninstall.";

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

/// Turns all name servers but the relay into comments. The length stays.
pub(crate) fn hide(content: &[u8]) -> Vec<u8> {
    let hidden = |line: &[u8]| {
        if is_relay_line(line) { line.to_vec() } else { with_keyword(line, SERVER_KEYWORD, HIDDEN_SERVER_KEYWORD) }
    };
    lines(content).flat_map(hidden).collect()
}

/// What has to be appended so that the file has the relay. If it has nothing else, a program has dropped the comments, and the
/// `former` servers return.
pub(crate) fn missing_lines(content: &[u8], former: &[ScopedIp]) -> String {
    let missing: String = if !lines(content).any(is_relay_line) {
        format!("{NOTE}\n{RELAY_LINE}\n")
    } else if upstream_servers(content).is_empty() {
        former.iter().map(|server| format!("{HIDDEN_SERVER_KEYWORD} {server}\n")).collect()
    } else {
        String::new()
    };
    if missing.is_empty() || content.ends_with(b"\n") { missing } else { format!("\n{missing}") }
}

/// The file as it is without the relay.
pub(crate) fn reveal(content: &[u8]) -> Vec<u8> {
    let kept = lines(content).filter(|line| !is_relay_line(line) && !line_starts_with(line, NOTE));
    kept.flat_map(|line| with_keyword(line, HIDDEN_SERVER_KEYWORD, SERVER_KEYWORD)).collect()
}

/// [`reveal`] as a script, which works when this program does not. The file is changed in place, and is never empty.
pub(crate) fn reveal_script() -> String {
    let copy = "/run/usher-dns.revealed";
    format!(
        "if grep -qs -e \"{HIDDEN_SERVER_KEYWORD}\" -e {SHARED_ADDRESS} {RESOLV_CONF}; then \
         sed -e \"/^{RELAY_LINE}/d\" -e \"/^{NOTE}/d\" \
         -e \"s/{HIDDEN_SERVER_KEYWORD}/{SERVER_KEYWORD}/\" {RESOLV_CONF} >{copy} && \
         cat {copy} 1<>{RESOLV_CONF} && truncate -s $(wc -c <{copy}) {RESOLV_CONF} && rm {copy}; fi"
    )
}

/// The name servers other than the relay, hidden or not, in their order and each once.
pub(crate) fn upstream_servers(content: &[u8]) -> Vec<ScopedIp> {
    let (settings, _ignored) = resolv_conf::Config::parse_with_errors(&reveal(content));
    let mut servers = Vec::new();
    for server in settings.nameservers {
        if !is_relay_address(IpAddr::from(&server)) && !servers.contains(&server) {
            servers.push(server);
        }
    }
    servers
}

/// The content of a file with these servers.
pub(crate) fn listing(servers: &[ScopedIp]) -> String {
    servers.iter().map(|server| format!("{SERVER_KEYWORD} {server}\n")).collect()
}

pub(crate) fn is_relay_alone(content: &[u8]) -> bool {
    ResolverSettings::parse(content).servers == [SHARED_ADDRESS]
}

/// Whether another resolver has taken the file over. It may guard the file in turn, and forward to the relay, so the relay
/// neither hides it nor queries it.
pub(crate) fn is_taken_over(content: &[u8]) -> bool {
    let servers = ResolverSettings::parse(content).servers;
    let first_other = servers.iter().find(|server| !is_relay_address(**server));
    // Beside the relay, a comment such as "do not edit" is an administrator's.
    let has_relay = servers.iter().any(|server| is_relay_address(*server));
    first_other.is_some_and(|first| first.is_loopback() && *first != DOCKER_RESOLVER)
        || !has_relay && has_unknown_generator(&String::from_utf8_lossy(content))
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
        [hide(content), missing_lines(content, former).into_bytes()].concat()
    }

    #[test]
    fn the_relay_is_alone_and_goes_without_a_trace() {
        let table: [(&[u8], &str); 5] = [
            (b"# Generated by NetworkManager\n", ""),
            (b"# caf\xe9\nsearch corp\nnameserver 192.0.2.1\noptions rotate\n", "nameserver 192.0.2.1\n"),
            (b"nameserver 127.0.0.1\r\nnameserver\t192.0.2.1\r\n", "nameserver 192.0.2.1\n"),
            (b"  nameserver fe80::1%eth0\n#nameserver 192.0.2.9\n", "nameserver fe80::1%eth0\n"),
            (b"nameserver 192.0.2.2\nnameserver 0.0.0.0\nnameserver 192.0.2.2\n", "nameserver 192.0.2.2\n"),
        ];
        for (before, upstream) in table {
            let after = hidden(before, &[]);
            assert_eq!(hide(before).len(), before.len());
            assert!(is_relay_alone(&after) && !is_relay_alone(before) && !is_taken_over(&after), "{upstream}");
            assert_eq!(listing(&upstream_servers(&after)), upstream);
            assert_eq!(hidden(&after, &[]), after);
            assert_eq!(reveal(&after), before);
        }
        assert_eq!(reveal(&hidden(b"nameserver 192.0.2.1", &[])), b"nameserver 192.0.2.1\n");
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
