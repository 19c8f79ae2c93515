//! The datagrams of foca. Its [`Codec`] leaves their headers and members to us, but their layout is foca's own:
//!
//! ```text
//!   header │ number of updates (u16) │ updates │ for each broadcast: its length (u16), its bytes
//! ```
//!
//! foca has no interface to read the news of a datagram before they take effect, or to send news to a particular member.
//! So this module, and no other, knows that layout, and the version of foca is pinned.

use std::sync::Arc;

use bytes::{Buf, BufMut};
use foca::{Codec, Header, Member, Message, State};
use parking_lot::Mutex;
use usher_invariant::DebugUnwrap as _;
use usher_model::coordinate::{Coordinate, DIMENSIONS};

use super::{
    codec::{
        MAX_IDENTITY_BYTES, MAX_MEMBER_BYTES, WireError, get_identity, get_member, put_identity, put_member, put_packet,
    },
    identity::MemberIdentity,
};

/// Codec of foca's datagrams. Acks also carry the network coordinate of their sender.
#[derive(Clone, Debug, Default)]
pub(super) struct DatagramCodec(Arc<Mutex<CodecState>>);

#[derive(Debug, Default)]
struct CodecState {
    /// The coordinates of acks sent and received. foca knows nothing of them.
    own: Coordinate,
    received: Option<Coordinate>,
    withheld_verdicts: Vec<MemberIdentity>,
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

    /// Until the next call, an update that declares one of these members dead is decoded as one without news.
    pub(super) fn withhold_verdicts(&self, members: Vec<MemberIdentity>) {
        self.0.lock().withheld_verdicts = members;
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
        let update = get_member(&mut buf)?;
        let is_withheld = update.state() == State::Down && self.0.lock().withheld_verdicts.contains(update.id());
        Ok(if is_withheld { Member::alive(*update.id()) } else { update })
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
    bytes.put_u16(u16::try_from(updates.len()).debug_unwrap_or(u16::MAX));
    updates.iter().for_each(|update| put_member(&mut bytes, update));
    broadcasts.iter().for_each(|broadcast| put_packet(&mut bytes, broadcast));
    bytes
}

/// A whole message of foca.
pub(super) struct Datagram<'m> {
    pub(super) header: Header<MemberIdentity>,
    pub(super) updates: Vec<Member<MemberIdentity>>,
    pub(super) broadcasts: Vec<&'m [u8]>,
}

impl<'m> Datagram<'m> {
    pub(super) fn decode(mut message: &'m [u8]) -> Result<Self, WireError> {
        let (header, _) = get_header(&mut message)?;
        let count =
            if header.message == Message::Broadcast || message.is_empty() { 0 } else { message.try_get_u16()? };
        let updates = (0..count).map(|_| get_member(&mut message)).collect::<Result<_, _>>()?;
        let mut broadcasts = Vec::new();
        while !message.is_empty() {
            let length = usize::from(message.try_get_u16()?);
            broadcasts.push(message.split_off(..length).ok_or(WireError::Short)?);
        }
        Ok(Self { header, updates, broadcasts })
    }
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
    use std::net::{IpAddr, SocketAddr};

    use proptest::prelude::*;

    use super::*;
    use crate::codec::get_text;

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

    #[test]
    fn a_verdict_is_withheld_until_the_next_call() {
        let identity = MemberIdentity::new("10.0.0.1:8301".parse().unwrap(), 1);
        let (mut codec, mut verdict) = (DatagramCodec::default(), Vec::new());
        put_member(&mut verdict, &Member::down(identity));
        for (withheld, expected) in [(vec![identity], State::Alive), (Vec::new(), State::Down)] {
            codec.withhold_verdicts(withheld);
            assert_eq!(codec.decode_member(verdict.as_slice()).unwrap().state(), expected);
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
