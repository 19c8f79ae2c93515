//! Wire format of gossip: explicit fields in network byte order, texts with their length first. The envelope has the
//! version.
//!
//! Decoding takes any bytes and returns a value or [`WireError`]. It never allocates more than the size of its input.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use bytes::{Buf, BufMut};
use foca::{Member, State};
use usher_invariant::DebugUnwrap as _;

use super::identity::MemberIdentity;

/// Reason why gossip cannot be decoded or encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum WireError {
    #[error("it ends too early")]
    Short,
    /// A value that this version does not know.
    #[error("unknown {0} {1}")]
    Unknown(&'static str, u8),
    /// A text that is not UTF-8.
    #[error("a string is not UTF-8")]
    NotUtf8,
    /// Longer than its limit.
    #[error("{0} is too long")]
    TooLong(&'static str),
    #[error("no room left in the packet")]
    NoRoom,
}

impl From<bytes::TryGetError> for WireError {
    fn from(_: bytes::TryGetError) -> Self {
        Self::Short
    }
}

/// Largest encoded identity.
pub(super) const MAX_IDENTITY_BYTES: usize = 1 + 16 + 2 + 8 + 4;
/// Largest encoded member.
pub(super) const MAX_MEMBER_BYTES: usize = MAX_IDENTITY_BYTES + 2 + 1;

pub(super) fn put_address(buf: &mut impl BufMut, address: SocketAddr) {
    match address.ip() {
        IpAddr::V4(ip) => {
            buf.put_u8(4);
            buf.put_slice(&ip.octets());
        }
        IpAddr::V6(ip) => {
            buf.put_u8(6);
            buf.put_slice(&ip.octets());
        }
    }
    buf.put_u16(address.port());
}

pub(super) fn get_address(buf: &mut impl Buf) -> Result<SocketAddr, WireError> {
    let ip = match buf.try_get_u8()? {
        4 => IpAddr::V4(Ipv4Addr::from(buf.try_get_u32()?)),
        6 => IpAddr::V6(Ipv6Addr::from(buf.try_get_u128()?)),
        family => return Err(WireError::Unknown("address family", family)),
    };
    Ok(SocketAddr::new(ip, buf.try_get_u16()?))
}

pub(super) fn put_identity(buf: &mut impl BufMut, identity: &MemberIdentity) {
    put_address(buf, identity.address());
    buf.put_u64(identity.started);
    buf.put_u32(identity.renewals);
}

pub(super) fn get_identity(buf: &mut impl Buf) -> Result<MemberIdentity, WireError> {
    let mut identity = MemberIdentity::new(get_address(buf)?, buf.try_get_u64()?);
    identity.renewals = buf.try_get_u32()?;
    Ok(identity)
}

pub(super) fn put_member(buf: &mut impl BufMut, member: &Member<MemberIdentity>) {
    put_identity(buf, member.id());
    buf.put_u16(member.incarnation());
    buf.put_u8(match member.state() {
        State::Alive => 0,
        State::Suspect => 1,
        State::Down => 2,
    });
}

pub(super) fn get_member(buf: &mut impl Buf) -> Result<Member<MemberIdentity>, WireError> {
    let identity = get_identity(buf)?;
    let incarnation = buf.try_get_u16()?;
    let state = match buf.try_get_u8()? {
        0 => State::Alive,
        1 => State::Suspect,
        2 => State::Down,
        state => return Err(WireError::Unknown("state", state)),
    };
    Ok(Member::new(identity, incarnation, state))
}

/// Writes a text after its length.
pub(super) fn put_text(buf: &mut impl BufMut, text: &str) {
    put_packet(buf, text.as_bytes());
}

/// Writes at most 65,535 bytes after their length. The caller must have refused more.
pub(super) fn put_packet(buf: &mut impl BufMut, packet: &[u8]) {
    let length = u16::try_from(packet.len()).debug_unwrap_or(u16::MAX);
    buf.put_u16(length);
    buf.put_slice(packet.get(..usize::from(length)).debug_unwrap());
}

pub(super) fn get_text(buf: &mut &[u8], max: usize, field: &'static str) -> Result<String, WireError> {
    take_text(buf, max, field).map(str::to_owned)
}

/// Reads a text of at most `max` bytes without copying it.
pub(super) fn take_text<'a>(buf: &mut &'a [u8], max: usize, field: &'static str) -> Result<&'a str, WireError> {
    let length = usize::from(buf.try_get_u16()?);
    if length > max {
        return Err(WireError::TooLong(field));
    }
    str::from_utf8(buf.split_off(..length).ok_or(WireError::Short)?).map_err(|_| WireError::NotUtf8)
}

pub(super) fn get_bytes(buf: &mut impl Buf, length: usize) -> Result<Vec<u8>, WireError> {
    if buf.remaining() < length {
        return Err(WireError::Short);
    }
    let mut bytes = vec![0; length];
    buf.copy_to_slice(&mut bytes);
    Ok(bytes)
}
