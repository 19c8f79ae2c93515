//! Network coordinates of nodes, and sorting by distance.
//!
//! A command updates the coordinates of many nodes at once, and removing a node removes its own. They have their own
//! index and topic, so updates do not wake watches on nodes or services.

use std::{net::IpAddr, sync::Arc};

use imbl::HashMap;
use serde::{Deserialize, Serialize};
use usher_model::{FoldedName, NodeName, coordinate::Coordinate, fold_case};

/// Maximum number of coordinates in one command.
pub const MAX_COORDINATES_PER_COMMAND: usize = 512;

/// The coordinate of a node.
#[derive(Clone, Debug, Default, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CoordinateEntry {
    pub node: NodeName,
    /// The network segment; empty for the whole datacenter's. Segments belong to Consul's enterprise edition, and are
    /// stored for clients that register them.
    pub segment: String,
    pub coordinate: Coordinate,
}

/// Compares the name with its case.
impl PartialEq for CoordinateEntry {
    fn eq(&self, other: &Self) -> bool {
        let Self { node, segment, coordinate } = self;
        node.is_spelled(&other.node) && *segment == other.segment && *coordinate == other.coordinate
    }
}

/// The coordinates of one node, ordered by segment.
pub(super) type SegmentCoordinates = Arc<[Arc<CoordinateEntry>]>;

/// Adds a coordinate to those of a node, or replaces the one of the same segment.
pub(super) fn replace_segment(coordinates: &[Arc<CoordinateEntry>], new: Arc<CoordinateEntry>) -> SegmentCoordinates {
    let segment = |entry: &CoordinateEntry| fold_case(&entry.segment).into_owned();
    let others = coordinates.iter().filter(|other| segment(other) != segment(&new)).cloned();
    let mut coordinates: Vec<_> = others.chain([new.clone()]).collect();
    coordinates.sort_by_cached_key(|entry| segment(entry));
    coordinates.into()
}

/// The point that distances are measured from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Origin<'a> {
    Node(&'a str),
    Address(IpAddr),
}

/// Rank of each node by distance, from 0.
pub(super) type DistanceRanks = HashMap<FoldedName, u32>;
