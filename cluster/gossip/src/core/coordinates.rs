//! Network coordinates: every ack of a probe measures a round trip and carries the coordinate of the probed member.

use tokio::time::Instant;
use usher_model::coordinate::Coordinate;

use super::GossipCore;
use crate::{membership::MemberStatus, table::is_active};

/// Network coordinates of a pool's members, as one member knows them.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PoolCoordinates {
    /// Coordinate of that member itself.
    pub own: Coordinate,
    /// Mean round-trip time to other members, in seconds.
    pub round_trip: f64,
    /// Coordinates of other live members that have acknowledged a probe, by name.
    pub others: Vec<(String, Coordinate)>,
}

impl GossipCore {
    /// Coordinates of this member and of live ones.
    pub(crate) fn coordinates(&self) -> PoolCoordinates {
        let table = self.table.lock();
        let alive = table.entries().filter(|entry| entry.status == MemberStatus::Alive).map(|entry| &entry.record);
        let others = alive.filter_map(|record| {
            let coordinate = *self.coordinates.peer_coordinate(&record.address)?;
            Some((record.name().to_owned(), coordinate))
        });
        PoolCoordinates {
            own: *self.coordinates.own_coordinate(),
            round_trip: self.coordinates.mean_round_trip(),
            others: others.collect(),
        }
    }

    /// Updates this member's coordinate if the last datagram acknowledged the current probe.
    pub(super) fn observe_round_trip(&mut self, now: Instant) {
        let received = self.codec.take_received_coordinate();
        if !std::mem::take(&mut self.effects.acknowledged) {
            return;
        }
        let probe = self.effects.probe.as_ref().and_then(|probe| Some((probe.target.address(), probe.sent?)));
        let (Some((peer, sent)), Some(coordinate)) = (probe, received) else { return };
        let time = now.saturating_duration_since(sent);
        self.coordinates.observe_round_trip(peer, coordinate, time, &mut self.rng);
        self.codec.set_own_coordinate(*self.coordinates.own_coordinate());
    }

    /// Drops the coordinates of members that are gone.
    pub(super) fn prune_coordinates(&mut self) {
        let table = self.table.lock();
        self.coordinates.retain_peers(|address| table.entry(*address).is_some_and(|it| is_active(it.status)));
    }
}
