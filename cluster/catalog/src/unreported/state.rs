//! The state of one instance in a host's record, and its encoding.
//!
//! The tag has the states one after the other, in Base64. Numbers are big-endian.
//!
//! | bytes | field |
//! |---|---|
//! | 4 | checksum of the ID |
//! | 4 | checksum of the service's name |
//! | 2 | the lower half of the checksum of its address and port |
//! | 1 | its [`InstanceHealth`], plus 128 if it drains |
//! | 1 | number of tags |
//! | 4 each | checksums of the tags |

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use base64::{Engine as _, engine::general_purpose::STANDARD_NO_PAD};
use usher_model::{Check, HealthStatus, Service};

use super::{InstanceLoss, NameChecksum};
use crate::NodeEntry;

/// Bytes of a state without its tags.
const HEAD_BYTES: usize = 12;
const DRAINING_BIT: u8 = 0x80;

/// The result of all checks that an instance's own agent runs. The numbers are those of the encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InstanceHealth {
    Passing = 0,
    Warning = 1,
    Critical = 4,
    InMaintenance = 5,
    /// It is not registered.
    Gone = 6,
}

/// The present state of an instance. It does not refer to a version of the catalog, so it fits a copy of any age.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InstanceState {
    /// The name of its service.
    pub service: NameChecksum,
    /// Enough to tell that it has moved, and too little to tell where.
    endpoint: u16,
    pub health: InstanceHealth,
    pub(super) is_draining: bool,
    pub(super) tags: BTreeSet<NameChecksum>,
}

impl InstanceHealth {
    const ALL: [Self; 5] = [Self::Passing, Self::Warning, Self::Critical, Self::InMaintenance, Self::Gone];

    /// The health of an instance with these checks. Those that the leader writes do not count.
    pub fn of<'c>(checks: impl Iterator<Item = &'c Arc<Check>>) -> Self {
        let checks: Vec<_> = checks.filter(|check| check.is_from_agent()).collect();
        if checks.iter().any(|check| check.is_maintenance()) {
            return Self::InMaintenance;
        }
        if checks.iter().any(|check| check.is_critical()) {
            return Self::Critical;
        }
        if checks.iter().all(|check| check.status == HealthStatus::Passing) { Self::Passing } else { Self::Warning }
    }

    /// The health of an instance of a node.
    pub fn on(node: &NodeEntry, service: &Service) -> Self {
        Self::of(node.checks_of("").chain(node.checks_of(&service.id)))
    }

    pub fn has_failed(self) -> bool {
        matches!(self, Self::Critical | Self::InMaintenance)
    }
}

impl InstanceState {
    pub fn new(service: &Service, health: InstanceHealth) -> Self {
        // Without `..`, so that each new field needs a decision.
        let Service {
            name,
            draining,
            // The key of the state.
            id: _,
            // As checksums.
            address: _,
            port: _,
            tags: _,
            // Without servers, other hosts keep the catalog's values: a record has to fit into a datagram.
            tagged_addresses: _,
            ports: _,
            meta: _,
            private_meta: _,
            weights: _,
            priority: _,
            locality: _,
            enable_tag_override: _,
            // The servers assign these.
            create_index: _,
            modify_index: _,
            kept_endpoint_index: _,
        } = service;
        let (endpoint, tags) = (endpoint_of(service), tags_of(service));
        Self { service: NameChecksum::of(name), endpoint, health, is_draining: *draining, tags }
    }

    /// The state after its deregistration.
    #[must_use]
    pub fn to_gone(&self) -> Self {
        Self { health: InstanceHealth::Gone, is_draining: false, tags: BTreeSet::new(), ..*self }
    }

    /// Whether the instance is registered with the name, address and port of `known`.
    pub fn is_at(&self, known: &Service) -> bool {
        self.health != InstanceHealth::Gone
            && self.service == NameChecksum::of(&known.name)
            && self.endpoint == endpoint_of(known)
    }

    /// Whether it has other tags than `known`, and its host decides on them.
    pub fn is_retagged(&self, known: &Service) -> bool {
        !known.enable_tag_override && self.tags != tags_of(known)
    }

    /// Whether it differs from `known` in nothing but its health.
    pub fn is_registered_as(&self, known: &Service) -> bool {
        self.is_at(known) && !self.is_retagged(known) && self.is_draining == known.draining
    }

    /// Its loss, if the catalog has it as `known`.
    pub fn loss(&self, known: &Service) -> Option<InstanceLoss> {
        if !self.is_at(known) {
            Some(InstanceLoss::Withdrawn)
        } else if self.health == InstanceHealth::InMaintenance {
            Some(InstanceLoss::InMaintenance)
        } else if self.health == InstanceHealth::Critical {
            Some(InstanceLoss::Failed)
        } else {
            self.is_retagged(known).then_some(InstanceLoss::Retagged)
        }
    }

    /// The most bytes that it adds to the tag.
    pub fn encoded_length(&self) -> usize {
        ((HEAD_BYTES + size_of::<NameChecksum>() * self.tags.len()) * 4).div_ceil(3)
    }
}

fn endpoint_of(service: &Service) -> u16 {
    let [.., high, low] = NameChecksum::of(&format!("{} {}", service.address, service.port)).0.to_be_bytes();
    u16::from_be_bytes([high, low])
}

fn tags_of(service: &Service) -> BTreeSet<NameChecksum> {
    service.tags.iter().map(|tag| NameChecksum::of(tag)).collect()
}

pub(super) fn encode(states: &BTreeMap<NameChecksum, InstanceState>) -> String {
    let mut bytes = Vec::new();
    for (id, state) in states {
        // A state with more tags is larger than any record.
        let Ok(tag_count) = u8::try_from(state.tags.len()) else { continue };
        bytes.extend(id.0.to_be_bytes());
        bytes.extend(state.service.0.to_be_bytes());
        bytes.extend(state.endpoint.to_be_bytes());
        bytes.push(state.health as u8 | if state.is_draining { DRAINING_BIT } else { 0 });
        bytes.push(tag_count);
        bytes.extend(state.tags.iter().flat_map(|tag| tag.0.to_be_bytes()));
    }
    STANDARD_NO_PAD.encode(bytes)
}

pub(super) fn decode(text: &str) -> Option<BTreeMap<NameChecksum, InstanceState>> {
    let bytes = STANDARD_NO_PAD.decode(text).ok()?;
    let rest = &mut bytes.as_slice();
    let mut states = BTreeMap::new();
    while !rest.is_empty() {
        let id = take_checksum(rest)?;
        let service = take_checksum(rest)?;
        let endpoint = u16::from_be_bytes(take(rest)?);
        let [flags, tag_count] = take(rest)?;
        let is_draining = flags & DRAINING_BIT != 0;
        let (health, is_draining) = match flags & !DRAINING_BIT {
            // By these, an agent of 0.7.0 offers an instance only for lack of others.
            2 => (InstanceHealth::Passing, true),
            3 => (InstanceHealth::Warning, true),
            number => (InstanceHealth::ALL.into_iter().find(|health| *health as u8 == number)?, is_draining),
        };
        let tags = (0..tag_count).map(|_| take_checksum(rest)).collect::<Option<_>>()?;
        states.insert(id, InstanceState { service, endpoint, health, is_draining, tags });
    }
    Some(states)
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    let (head, rest) = bytes.split_first_chunk()?;
    *bytes = rest;
    Some(*head)
}

fn take_checksum(bytes: &mut &[u8]) -> Option<NameChecksum> {
    take(bytes).map(|head| NameChecksum(u32::from_be_bytes(head)))
}

/// Stores states in the encoding of the tag.
pub(super) mod as_text {
    use serde::{Deserialize as _, Deserializer, Serializer, de::Error as _};

    use super::{BTreeMap, InstanceState, NameChecksum};

    type InstanceStates = BTreeMap<NameChecksum, InstanceState>;

    pub(in super::super) fn serialize<S: Serializer>(states: &InstanceStates, out: S) -> Result<S::Ok, S::Error> {
        out.serialize_str(&super::encode(states))
    }

    pub(in super::super) fn deserialize<'d, D: Deserializer<'d>>(input: D) -> Result<InstanceStates, D::Error> {
        super::decode(&String::deserialize(input)?).ok_or_else(|| D::Error::custom("invalid states of instances"))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_encoding_is_fixed() {
        let tags = vec!["c".to_owned()];
        let service = Service { name: "b".into(), port: 80, tags, draining: true, ..Service::default() };
        let states = [(NameChecksum::of("a"), InstanceState::new(&service, InstanceHealth::Critical))].into();
        let bytes = STANDARD_NO_PAD.decode(encode(&states)).unwrap();
        assert_eq!(bytes, b"\xe8\xb7\xbe\x43\x71\xbe\xef\xf9\x13\xa5\x84\x01\x06\xb9\xdf\x6f");
    }

    #[test]
    fn the_last_resort_of_an_agent_of_0_7_0_drains() {
        let states = decode(&STANDARD_NO_PAD.encode(b"\0\0\0\0\0\0\0\0\0\0\x02\0")).unwrap();
        let state = states.values().next().unwrap();
        assert_eq!((state.health, state.is_draining), (InstanceHealth::Passing, true));
    }

    proptest! {
        #[test]
        fn states_are_decoded_as_they_were_and_keep_their_length(
            instances in prop::collection::vec((".{0,4}", prop::collection::vec(".{0,4}", 0..5), 0..5usize, any::<bool>()), 0..5),
        ) {
            let state = |(id, tags, health, draining): (String, _, usize, _)| {
                let service = Service { tags, draining, ..Service::default() };
                (NameChecksum::of(&id), InstanceState::new(&service, InstanceHealth::ALL[health]))
            };
            let states: BTreeMap<_, _> = instances.into_iter().map(state).collect();
            let text = encode(&states);
            prop_assert!(text.len() <= states.values().map(InstanceState::encoded_length).sum());
            prop_assert_eq!(decode(&text), Some(states));
        }

        #[test]
        fn any_bytes_are_decoded_or_refused(bytes in prop::collection::vec(any::<u8>(), 0..40)) {
            let states = decode(&STANDARD_NO_PAD.encode(&bytes)).unwrap_or_default();
            prop_assert!(states.len() * HEAD_BYTES <= bytes.len());
        }
    }
}
