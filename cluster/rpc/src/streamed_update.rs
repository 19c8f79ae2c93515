//! Encodes a large update of a service piece by piece, as its link takes it. So a slow transfer holds no more than one chunk of
//! instances beside the catalog's own memory. Pure.

use std::{iter, mem};

use bytes::Bytes;
use usher_catalog::{InstanceChunk, InstanceList, SubscriptionSnapshot};
use usher_invariant::DebugUnwrap as _;
use usher_model::msgpack;
use usher_net::transport::{
    frame::RpcFrame,
    link::{FRAGMENT, into_fragments},
};

use super::{
    shared_updates::OutgoingUpdate,
    wire::{self, WireError},
};

/// The MessagePack marker of a list whose length follows in four bytes.
const LONG_LIST: u8 = 0xdd;

/// The frames of an update of a service, which together are its usual encoding.
pub(super) fn parts(
    id: u64,
    mut outgoing: OutgoingUpdate,
) -> Result<impl Iterator<Item = RpcFrame> + use<>, WireError> {
    let instances = swap_instances(&mut outgoing, InstanceList::default());
    let mut before = wire::encode(&outgoing, outgoing.limit)?;
    // The list begins where the encodings without an instance and with one differ.
    swap_instances(&mut outgoing, instances.first().cloned().into_iter().collect());
    let position = iter::zip(&before, &wire::encode(&outgoing, outgoing.limit)?).position(|(one, other)| one != other);
    let after = before.split_off(position.ok_or(WireError::Empty)?).slice(1..);
    let length = u32::try_from(instances.len()).debug_unwrap_or(u32::MAX);
    let head = Bytes::from([&*before, &[LONG_LIST], &length.to_be_bytes()].concat());
    let chunks = Vec::from(instances.chunks());
    let pieces = iter::once(head).chain(chunks.into_iter().map(|chunk| encode_chunk(&chunk)));
    let last = RpcFrame::new(outgoing.frame_kind(), id, after);
    Ok(pieces.map(move |piece| RpcFrame::new(FRAGMENT, id, piece)).chain([last]).flat_map(into_fragments))
}

/// Returns the former instances; none if the update is not of a service.
fn swap_instances(outgoing: &mut OutgoingUpdate, new: InstanceList) -> InstanceList {
    match &mut outgoing.update.content {
        SubscriptionSnapshot::Service { instances, .. } => mem::replace(instances, new),
        _ => InstanceList::default(),
    }
}

fn encode_chunk(chunk: &InstanceChunk) -> Bytes {
    let mut bytes = Vec::new();
    chunk.instances.iter().for_each(|instance| msgpack::encode(&mut bytes, &instance.wire_form()).debug_unwrap());
    bytes.into()
}

#[cfg(test)]
mod tests {
    use usher_catalog::{
        CatalogState, ChangeSet, RemovedItems, SubscriptionKey,
        command::{Command, Registration},
    };
    use usher_model::Service;

    use super::*;
    use crate::{message::SubscriptionUpdate, wire::LONG_LIMIT};

    #[test]
    fn the_parts_are_small_and_together_the_update() {
        let mut state = CatalogState::default();
        for number in 1..=200 {
            let tags = vec!["x".repeat(number * 10)];
            let service =
                Some(Service { id: number.to_string().into(), name: "web".into(), tags, ..Service::default() });
            let registration =
                Registration { node: "n".into(), address: "192.0.2.1".into(), service, ..Registration::default() };
            state.apply(number as u64, Command::Register(registration), &mut ChangeSet::default()).unwrap();
        }
        let key = SubscriptionKey::service("web");
        let content = state.subscription_snapshot(&key);
        let update = SubscriptionUpdate {
            key,
            applied_index: 200,
            restored: 0,
            since_leader_contact: None,
            is_whole: true,
            content,
        };
        let joined = |removed, kind| {
            let parts = Vec::from_iter(
                parts(7, OutgoingUpdate { update: update.clone(), removed, limit: LONG_LIMIT }).unwrap(),
            );
            let (last, others) = parts.split_last().unwrap();
            assert!(
                last.kind == kind && others.iter().all(|part| part.kind == FRAGMENT && part.body.len() < 16 * 1024)
            );
            Vec::from_iter(parts.into_iter().flat_map(|part| part.body))
        };
        assert_eq!(wire::decode::<SubscriptionUpdate>(&joined(None, wire::UPDATE)).unwrap(), update);
        let changes = joined(Some(RemovedItems::default()), wire::CHANGES);
        assert_eq!(
            wire::decode::<(SubscriptionUpdate, RemovedItems)>(&changes).unwrap(),
            (update, RemovedItems::default())
        );
    }
}
