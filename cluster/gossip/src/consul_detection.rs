//! Detection of Consul agents at addresses where Usher agents are expected. Their gossip protocol differs, so the two
//! cannot be members of one cluster. An error that says so helps more than a closed connection.

use std::{net::SocketAddr, time::Duration};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::timeout,
};
use usher_platform::net::TcpStream;

/// Timeout of the reply. A Consul agent answers at once.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);
/// Ping of Consul's gossip with an empty node name, which any agent answers: a type byte and a MessagePack map.
const PING: &[u8] = b"\x00\x82\xa5SeqNo\x01\xa4Node\xa0";

/// Whether a Consul agent answers at `address`.
pub(super) async fn is_consul_agent_at(address: SocketAddr) -> bool {
    let ping = async {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(PING).await?;
        let mut head = [0; 8];
        stream.read_exact(&mut head).await.map(|_| head)
    };
    matches!(timeout(REPLY_TIMEOUT, ping).await, Ok(Ok(head)) if is_ping_reply(head))
}

/// Whether a reply to the ping begins like this: plain, compressed, or encrypted with its length first.
fn is_ping_reply(head: [u8; 8]) -> bool {
    matches!(head, [2, 0x82, 0xa5, b'S', ..] | [9, 0x82, 0xa4, b'A', ..] | [10, 0, 0, ..])
}

/// Whether the first four bytes of a connection are those of Consul's gossip: a push/pull (plain, compressed or
/// encrypted) or a label.
pub(super) fn is_consul_header(head: u32) -> bool {
    matches!(head.to_be_bytes(), [6 | 9, 0x80..=0x8f, ..] | [10, 0, ..] | [244, ..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_of_consul_agents_are_recognised() {
        assert!(is_ping_reply(*b"\x09\x82\xa4Algo\x00") && is_ping_reply(*b"\x02\x82\xa5SeqNo"));
        assert!(is_ping_reply(*b"\x0a\x00\x00\x00p\x01\xd1\xf0"));
        assert!(!is_ping_reply(*b"HTTP/1.1") && !is_ping_reply([0; 8]));
        assert!(
            is_consul_header(0x0982_a441)
                && is_consul_header(0x0683_a54e)
                && is_consul_header(0x0a00_0070)
                && is_consul_header(0xf407_0000)
        );
        assert!(!is_consul_header(u32::from_be_bytes(*b"GET ")) && !is_consul_header(1000));
    }
}
