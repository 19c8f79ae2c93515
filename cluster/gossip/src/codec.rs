//! Wire format of gossip: explicit fields in network byte order, texts with their length first. The envelope has the
//! version.
//!
//! Decoding takes any bytes and returns a value or [`WireError`]. It never allocates more than the size of its input.

use std::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::Arc,
};

use bytes::{Buf, BufMut};
use foca::{Codec, Header, Member, Message, State};
use parking_lot::Mutex;
use usher_model::coordinate::{Coordinate, DIMENSIONS};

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
const MAX_IDENTITY_BYTES: usize = 1 + 16 + 2 + 8 + 4;
/// Largest encoded member.
const MAX_MEMBER_BYTES: usize = MAX_IDENTITY_BYTES + 2 + 1;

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

/// Writes a text of at most 65,535 bytes. The caller must have refused longer ones.
pub(super) fn put_text(buf: &mut impl BufMut, text: &str) {
    let length = u16::try_from(text.len()).unwrap_or(u16::MAX);
    buf.put_u16(length);
    buf.put_slice(text.as_bytes().get(..usize::from(length)).unwrap_or_default());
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

/// Codec of foca's datagrams. Acks also carry the network coordinate of their sender.
#[derive(Clone, Debug, Default)]
pub(super) struct DatagramCodec(Arc<Mutex<AckCoordinates>>);

/// Coordinates of acks sent and received. foca knows nothing of them.
#[derive(Debug, Default)]
struct AckCoordinates {
    own: Coordinate,
    received: Option<Coordinate>,
}

impl DatagramCodec {
    /// Sets the coordinate that acks carry from now on.
    pub(super) fn set_own_coordinate(&self, coordinate: Coordinate) {
        self.0.lock().own = coordinate;
    }

    /// Takes the coordinate of the last ack received.
    pub(super) fn take_received_coordinate(&self) -> Option<Coordinate> {
        self.0.lock().received.take()
    }
}

impl Codec<MemberIdentity> for DatagramCodec {
    type Error = WireError;

    fn encode_header(&mut self, header: &Header<MemberIdentity>, mut buf: impl BufMut) -> Result<(), WireError> {
        let mut bytes = Vec::with_capacity(3 * MAX_IDENTITY_BYTES + 4 + COORDINATE_BYTES);
        put_header(&mut bytes, header);
        if matches!(header.message, Message::Ack(_)) {
            put_coordinate(&mut bytes, &self.0.lock().own);
        }
        put_whole(&mut buf, &bytes)
    }

    fn decode_header(&mut self, mut buf: impl Buf) -> Result<Header<MemberIdentity>, WireError> {
        let (header, coordinate) = get_header(&mut buf)?;
        if coordinate.is_some() {
            self.0.lock().received = coordinate;
        }
        Ok(header)
    }

    fn encode_member(&mut self, member: &Member<MemberIdentity>, mut buf: impl BufMut) -> Result<(), WireError> {
        let mut bytes = Vec::with_capacity(MAX_MEMBER_BYTES);
        put_member(&mut bytes, member);
        put_whole(&mut buf, &bytes)
    }

    fn decode_member(&mut self, mut buf: impl Buf) -> Result<Member<MemberIdentity>, WireError> {
        get_member(&mut buf)
    }
}

/// A message of foca that has only a header.
pub(super) fn encode_header(header: &Header<MemberIdentity>) -> Vec<u8> {
    let mut bytes = Vec::new();
    put_header(&mut bytes, header);
    bytes
}

/// The part of a message of foca that follows its header: updates, then broadcasts.
pub(super) fn encode_news(updates: &[Member<MemberIdentity>], broadcasts: &[Vec<u8>]) -> Vec<u8> {
    let mut bytes = Vec::new();
    bytes.put_u16(u16::try_from(updates.len()).unwrap_or(u16::MAX));
    updates.iter().for_each(|update| put_member(&mut bytes, update));
    for broadcast in broadcasts {
        bytes.put_u16(u16::try_from(broadcast.len()).unwrap_or(u16::MAX));
        bytes.put_slice(broadcast);
    }
    bytes
}

/// An update in a message of foca that declares a member dead.
pub(super) struct DeathVerdict {
    pub(super) member: MemberIdentity,
    /// Offset of the update's end in the message.
    end: usize,
}

impl DeathVerdict {
    /// Neutralises the update: alive, in the first incarnation.
    pub(super) fn withdraw(&self, message: &mut [u8]) {
        if let Some(incarnation_and_state) = message.get_mut(self.end - 3..self.end) {
            incarnation_and_state.fill(0);
        }
    }
}

/// The header of a message of foca, and its verdicts. `None` if it cannot be decoded.
pub(super) fn find_verdicts(message: &[u8]) -> Option<(Header<MemberIdentity>, Vec<DeathVerdict>)> {
    let mut rest = message;
    let (header, _) = get_header(&mut rest).ok()?;
    let updates = if header.message == Message::Broadcast { 0 } else { rest.try_get_u16().unwrap_or(0) };
    let mut verdicts = Vec::new();
    for _ in 0..updates {
        let update = get_member(&mut rest).ok()?;
        if update.state() == State::Down {
            verdicts.push(DeathVerdict { member: *update.id(), end: message.len() - rest.len() });
        }
    }
    Some((header, verdicts))
}

/// The updates and the broadcasts in a message of foca.
type DatagramNews<'m> = (Vec<Member<MemberIdentity>>, Vec<&'m [u8]>);

/// Reads the news of a whole message.
pub(super) fn decode_news(mut message: &[u8]) -> Result<DatagramNews<'_>, WireError> {
    let (header, _) = get_header(&mut message)?;
    let count = if header.message == Message::Broadcast || message.is_empty() { 0 } else { message.try_get_u16()? };
    let updates = (0..count).map(|_| get_member(&mut message)).collect::<Result<_, _>>()?;
    let mut broadcasts = Vec::new();
    while !message.is_empty() {
        let length = usize::from(message.try_get_u16()?);
        broadcasts.push(message.split_off(..length).ok_or(WireError::Short)?);
    }
    Ok((updates, broadcasts))
}

/// Reads a header, and the coordinate that follows that of an ack.
fn get_header(buf: &mut impl Buf) -> Result<(Header<MemberIdentity>, Option<Coordinate>), WireError> {
    let kind = buf.try_get_u8()?;
    let src = get_identity(buf)?;
    let src_incarnation = buf.try_get_u16()?;
    let dst = get_identity(buf)?;
    let message = get_message(kind, buf)?;
    let coordinate = matches!(message, Message::Ack(_)).then(|| get_coordinate(buf)).transpose()?;
    Ok((Header { src, src_incarnation, dst, message }, coordinate))
}

/// Size of a coordinate in single precision, which exceeds the precision of any clock.
const COORDINATE_BYTES: usize = (DIMENSIONS + 3) * 4;

fn put_coordinate(buf: &mut impl BufMut, coordinate: &Coordinate) {
    let Coordinate { vec, error, adjustment, height } = coordinate;
    for part in vec.iter().chain([error, adjustment, height]) {
        #[expect(clippy::cast_possible_truncation, reason = "the precision that is sent")]
        buf.put_f32(*part as f32);
    }
}

fn get_coordinate(buf: &mut impl Buf) -> Result<Coordinate, WireError> {
    let mut coordinate = Coordinate::default();
    for part in &mut coordinate.vec {
        *part = f64::from(buf.try_get_f32()?);
    }
    coordinate.error = f64::from(buf.try_get_f32()?);
    coordinate.adjustment = f64::from(buf.try_get_f32()?);
    coordinate.height = f64::from(buf.try_get_f32()?);
    Ok(coordinate)
}

/// Writes all bytes or none. If they do not fit, foca sends what was written before.
fn put_whole(buf: &mut impl BufMut, bytes: &[u8]) -> Result<(), WireError> {
    if buf.remaining_mut() < bytes.len() {
        return Err(WireError::NoRoom);
    }
    buf.put_slice(bytes);
    Ok(())
}

fn put_header(buf: &mut Vec<u8>, header: &Header<MemberIdentity>) {
    let (kind, probe) = match &header.message {
        Message::Ping(number) => (0, Some((None, *number))),
        Message::Ack(number) => (1, Some((None, *number))),
        Message::PingReq { target, probe_number } => (2, Some((Some(target), *probe_number))),
        Message::IndirectPing { origin, probe_number } => (3, Some((Some(origin), *probe_number))),
        Message::IndirectAck { target, probe_number } => (4, Some((Some(target), *probe_number))),
        Message::ForwardedAck { origin, probe_number } => (5, Some((Some(origin), *probe_number))),
        Message::Announce => (6, None),
        Message::Feed => (7, None),
        Message::Gossip => (8, None),
        Message::Broadcast => (9, None),
        Message::TurnUndead => (10, None),
    };
    buf.put_u8(kind);
    put_identity(buf, &header.src);
    buf.put_u16(header.src_incarnation);
    put_identity(buf, &header.dst);
    if let Some((peer, number)) = probe {
        buf.put_u8(number);
        if let Some(peer) = peer {
            put_identity(buf, peer);
        }
    }
}

fn get_message(kind: u8, buf: &mut impl Buf) -> Result<Message<MemberIdentity>, WireError> {
    Ok(match kind {
        0 => Message::Ping(buf.try_get_u8()?),
        1 => Message::Ack(buf.try_get_u8()?),
        2..=5 => {
            let probe_number = buf.try_get_u8()?;
            let peer = get_identity(buf)?;
            match kind {
                2 => Message::PingReq { target: peer, probe_number },
                3 => Message::IndirectPing { origin: peer, probe_number },
                4 => Message::IndirectAck { target: peer, probe_number },
                _ => Message::ForwardedAck { origin: peer, probe_number },
            }
        }
        6 => Message::Announce,
        7 => Message::Feed,
        8 => Message::Gossip,
        9 => Message::Broadcast,
        10 => Message::TurnUndead,
        _ => return Err(WireError::Unknown("message", kind)),
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn identity() -> impl Strategy<Value = MemberIdentity> {
        let ip = prop_oneof![any::<[u8; 4]>().prop_map(IpAddr::from), any::<[u8; 16]>().prop_map(IpAddr::from)];
        (ip, any::<u16>(), any::<u64>(), any::<u32>()).prop_map(|(ip, port, started, renewals)| {
            let mut identity = MemberIdentity::new(SocketAddr::new(ip, port), started);
            identity.renewals = renewals;
            identity
        })
    }

    fn message() -> impl Strategy<Value = Message<MemberIdentity>> {
        (0..=10u8, any::<u8>(), identity()).prop_map(|(kind, probe_number, peer)| {
            let mut bytes = vec![probe_number];
            put_identity(&mut bytes, &peer);
            get_message(kind, &mut bytes.as_slice()).unwrap()
        })
    }

    #[test]
    fn acks_carry_the_coordinate_of_their_sender() {
        let identity = MemberIdentity::new("10.0.0.1:8301".parse().unwrap(), 1);
        let own = Coordinate { vec: [0.5, -0.25, 0.0, 0.0, 0.0, 0.0, 0.0, 1.0], ..Coordinate::default() };
        let (mut sender, mut receiver) = (DatagramCodec::default(), DatagramCodec::default());
        sender.set_own_coordinate(own);
        for (message, has_coordinate) in [(Message::Ack(1), true), (Message::Ping(1), false), (Message::Gossip, false)]
        {
            let header = Header { src: identity, src_incarnation: 0, dst: identity, message };
            let mut bytes = Vec::new();
            sender.encode_header(&header, &mut bytes).unwrap();
            receiver.decode_header(bytes.as_slice()).unwrap();
            assert_eq!(
                receiver.take_received_coordinate().map(|it| it.vec),
                has_coordinate.then_some(own.vec),
                "{header:?}"
            );
            assert_eq!(receiver.take_received_coordinate(), None, "told once");
        }
    }

    proptest! {
        #[test]
        fn headers_round_trip(src in identity(), dst in identity(), src_incarnation: u16, message in message()) {
            let header = Header { src, src_incarnation, dst, message };
            let mut bytes = Vec::new();
            let mut codec = DatagramCodec::default();
            codec.encode_header(&header, &mut bytes).unwrap();
            let mut rest = bytes.as_slice();
            prop_assert_eq!(codec.decode_header(&mut rest).unwrap(), header);
            prop_assert!(rest.is_empty());
            for end in 0..bytes.len() {
                prop_assert_eq!(codec.decode_header(&bytes[..end]), Err(WireError::Short));
            }
        }

        #[test]
        fn members_round_trip(id in identity(), incarnation: u16, state in 0..3usize) {
            let member = Member::new(id, incarnation, [State::Alive, State::Suspect, State::Down][state]);
            let mut bytes = Vec::new();
            let mut codec = DatagramCodec::default();
            codec.encode_member(&member, &mut bytes).unwrap();
            prop_assert!(bytes.len() <= MAX_MEMBER_BYTES);
            prop_assert_eq!(codec.decode_member(bytes.as_slice()).unwrap(), member.clone());
            let mut narrow = [0u8; 5];
            prop_assert_eq!(codec.encode_member(&member, narrow.as_mut_slice()), Err(WireError::NoRoom));
            prop_assert_eq!(narrow, [0; 5], "a member that does not fit leaves nothing behind");
        }

        #[test]
        fn garbage_never_panics(bytes: Vec<u8>) {
            let _ = DatagramCodec::default().decode_header(bytes.as_slice());
            let _ = DatagramCodec::default().decode_member(bytes.as_slice());
            let _ = get_text(&mut bytes.as_slice(), 10, "text");
        }
    }
}
