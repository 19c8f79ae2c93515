//! DNS cookies (RFC 7873) in the form of RFC 9018, so that several servers with one secret accept each other's. A
//! client that sends a valid cookie has received a response at its address before, so the address is not spoofed. Pure:
//! secret, address and time are arguments.

use std::{hash::Hasher, net::IpAddr};

use siphasher::sip::SipHasher24;

/// Version 1 of RFC 9018 and three reserved bytes.
const VERSION: [u8; 4] = [1, 0, 0, 0];
/// Maximum age of a cookie in seconds (RFC 9018 4.3).
const OLDEST: u32 = 3600;
/// Seconds that another server's clock may be ahead.
const NEWEST: u32 = 300;

/// The client cookie and a new server cookie, issued at `now` (seconds since 1970).
pub(crate) fn issue(secret: &[u8; 16], client_cookie: [u8; 8], client: IpAddr, now: u32) -> [u8; 24] {
    let mut cookie = [0; 24];
    let timestamp = now.to_be_bytes();
    let digest = hash(secret, client_cookie, now, client);
    for (slot, byte) in cookie.iter_mut().zip(client_cookie.iter().chain(&VERSION).chain(&timestamp).chain(&digest)) {
        *slot = *byte;
    }
    cookie
}

/// Whether the server cookie was issued to this client and has not expired.
pub(crate) fn is_good(
    secret: &[u8; 16],
    client_cookie: [u8; 8],
    server_cookie: [u8; 16],
    client: IpAddr,
    now: u32,
) -> bool {
    let [v0, v1, v2, v3, t0, t1, t2, t3, digest @ ..] = server_cookie;
    let timestamp = u32::from_be_bytes([t0, t1, t2, t3]);
    // Serial number arithmetic (RFC 1982): the timestamp wraps in 2106.
    let in_time = now.wrapping_sub(timestamp) <= OLDEST || timestamp.wrapping_sub(now) <= NEWEST;
    [v0, v1, v2, v3] == VERSION && in_time && digest == hash(secret, client_cookie, timestamp, client)
}

/// The hash of RFC 9018 4.4.
fn hash(secret: &[u8; 16], client_cookie: [u8; 8], timestamp: u32, client: IpAddr) -> [u8; 8] {
    let mut hasher = SipHasher24::new_with_key(secret);
    hasher.write(&client_cookie);
    hasher.write(&VERSION);
    hasher.write(&timestamp.to_be_bytes());
    match client {
        IpAddr::V4(address) => hasher.write(&address.octets()),
        IpAddr::V6(address) => hasher.write(&address.octets()),
    }
    hasher.finish().to_le_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECRET: [u8; 16] =
        [0xe5, 0xe9, 0x73, 0xe5, 0xa6, 0xb2, 0xa4, 0x3f, 0x48, 0xe7, 0xdc, 0x84, 0x9e, 0x37, 0xbf, 0xcf];
    const CLIENT_COOKIE: [u8; 8] = [0x24, 0x64, 0xc4, 0xab, 0xcf, 0x10, 0xc9, 0x57];

    /// The example of RFC 9018 appendix A.1.
    #[test]
    fn matches_the_rfc_example() {
        let cookie = issue(&SECRET, CLIENT_COOKIE, "198.51.100.100".parse().unwrap(), 1_559_731_985);
        let hex: String = cookie.iter().map(|byte| format!("{byte:02x}")).collect();
        assert_eq!(hex, "2464c4abcf10c957010000005cf79f111f8130c3eee29480");
    }

    #[test]
    fn a_cookie_is_good_for_its_client_and_for_an_hour() {
        let client = "198.51.100.100".parse().unwrap();
        let (_, server_cookie) = issue(&SECRET, CLIENT_COOKIE, client, 10_000)
            .split_first_chunk::<8>()
            .map(|(a, b)| (*a, b.to_vec()))
            .unwrap();
        let server_cookie: [u8; 16] = server_cookie.try_into().unwrap();
        let good = |client: &str, now| is_good(&SECRET, CLIENT_COOKIE, server_cookie, client.parse().unwrap(), now);
        assert!(good("198.51.100.100", 10_000) && good("198.51.100.100", 13_600) && good("198.51.100.100", 9_700));
        assert!(!good("198.51.100.100", 13_601) && !good("198.51.100.100", 9_699), "out of time");
        assert!(!good("198.51.100.101", 10_000), "somebody else's");
        assert!(!is_good(&[0; 16], CLIENT_COOKIE, server_cookie, client, 10_000), "another secret's");
        assert!(!is_good(&SECRET, [0; 8], server_cookie, client, 10_000), "for another cookie of the client");
    }
}
