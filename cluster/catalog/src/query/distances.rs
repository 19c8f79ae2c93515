//! Reads of coordinates, and sorting by distance.

use std::{
    hash::{Hash, Hasher},
    sync::Arc,
};

use usher_model::{AnyCase, coordinate::Coordinate};

use super::Indexed;
use crate::{
    Lookup,
    node_coordinates::{CoordinateEntry, DistanceRanks, Origin},
    state::{CatalogState, sorted_by_name},
};

impl CatalogState {
    /// The coordinates of all nodes, ordered by name (`Topic::Coordinates`).
    pub fn coordinates(&self) -> Indexed<Vec<Arc<CoordinateEntry>>> {
        let all =
            sorted_by_name(&self.coordinates).into_iter().flat_map(|(_, coordinates)| coordinates.iter().cloned());
        Indexed::new(self.table_indexes.coordinates, all.collect())
    }

    /// The coordinates of one node, ordered by segment (`Topic::Coordinates`).
    pub fn node_coordinates(&self, node: &str) -> Indexed<Vec<Arc<CoordinateEntry>>> {
        let coordinates =
            self.coordinates.get(&AnyCase(node)).map_or_else(Vec::new, |coordinates| coordinates.to_vec());
        Indexed::new(self.table_indexes.coordinates, coordinates)
    }

    /// The coordinate of a node, in the datacenter's segment if it has one there.
    pub fn coordinate_of(&self, node: &str) -> Option<&Coordinate> {
        self.coordinates.get(&AnyCase(node))?.first().map(|entry| &entry.coordinate)
    }

    /// Sorts items by the distance of their node from `from`. Items on `from` itself come first, those on nodes without
    /// a coordinate last. The sort is stable, and leaves the order as it is if `from` has no coordinate.
    pub fn sort_by_distance<T>(&self, from: Origin<'_>, items: &mut [T], node_of: impl Fn(&T) -> &str) {
        let Some(distances) = self.distances_from(from) else { return };
        items.sort_by_cached_key(|item| SortableDistance(distances.distance_to(node_of(item))));
    }

    /// Distances from `origin`, if it has a coordinate.
    pub(crate) fn distances_from<'a>(&'a self, origin: Origin<'a>) -> Option<NodeDistances<'a>> {
        let measured =
            |from: &'a str| Some(NodeDistances::Measured { state: self, from, coordinate: self.coordinate_of(from)? });
        match origin {
            Origin::Node(node) => measured(node),
            Origin::Address(address) => self.nodes_by_address(address).find_map(|entry| measured(&entry.node.name)),
        }
    }

    /// The nodes of a service at a known distance from `origin`, the nearest first.
    pub(crate) fn nodes_by_distance(&self, service: &str, origin: Origin<'_>) -> Vec<String> {
        let (Some(distances), Lookup::Found(entry)) = (self.distances_from(origin), self.service_entry(service)) else {
            return Vec::new();
        };
        let mut nodes: Vec<_> = entry.instances.iter().map(|instance| instance.node.name.as_str()).collect();
        nodes.dedup();
        let mut nodes: Vec<_> =
            nodes.into_iter().map(|node| (SortableDistance(distances.distance_to(node)), node)).collect();
        nodes.retain(|(distance, _)| distance.0 < f64::INFINITY);
        nodes.sort_unstable();
        nodes.into_iter().map(|(_, node)| node.to_owned()).collect()
    }
}

/// Distances of nodes from one origin.
#[derive(Clone, Copy, Debug)]
pub enum NodeDistances<'a> {
    /// Computed from coordinates.
    #[doc(hidden)]
    Measured { state: &'a CatalogState, from: &'a str, coordinate: &'a Coordinate },
    /// Ranked by a server.
    #[doc(hidden)]
    Ranked { ranks: &'a DistanceRanks, origin: Origin<'a>, applied_index: u64 },
}

/// Hashes the origin and the version of the data. Within one catalog, equal input means equal distances.
impl Hash for NodeDistances<'_> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        match self {
            Self::Measured { state, from, .. } => (Origin::Node(from), state.table_indexes.coordinates).hash(hasher),
            Self::Ranked { origin, applied_index, .. } => (origin, applied_index).hash(hasher),
        }
    }
}

impl NodeDistances<'_> {
    /// A number that grows with the distance of `node`: lowest for the origin itself, infinite for nodes without a
    /// coordinate.
    pub fn distance_to(&self, node: &str) -> f64 {
        match self {
            Self::Measured { from, .. } if AnyCase(node) == AnyCase(from) => f64::NEG_INFINITY,
            Self::Measured { state, coordinate, .. } => {
                state.coordinate_of(node).map_or(f64::INFINITY, |other| coordinate.seconds_to(other))
            }
            Self::Ranked { ranks, .. } => ranks.get(&AnyCase(node)).map_or(f64::INFINITY, |rank| f64::from(*rank)),
        }
    }
}

/// A distance with a total order.
#[derive(Clone, Copy, Debug)]
struct SortableDistance(f64);

impl Ord for SortableDistance {
    fn cmp(&self, other: &Self) -> std::cmp::Ordering {
        self.0.total_cmp(&other.0)
    }
}

impl PartialOrd for SortableDistance {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for SortableDistance {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for SortableDistance {}
