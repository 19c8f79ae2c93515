//! Updates the coordinates of nodes.

use std::sync::Arc;

use usher_model::FoldedName;

use crate::{
    node_coordinates::{CoordinateEntry, replace_segment},
    state::CatalogState,
    watch::{ChangeSet, Topic},
};

/// Updates coordinates. Unknown nodes are ignored.
pub(crate) fn update_coordinates(
    state: &mut CatalogState,
    index: u64,
    entries: Vec<CoordinateEntry>,
    changes: &mut ChangeSet,
) {
    for entry in entries {
        let node = entry.node.folded();
        let current = state.coordinates.get(&node).map_or(&[][..], |coordinates| coordinates);
        if !state.nodes.contains_key(&node) || current.iter().any(|known| **known == entry) {
            continue;
        }
        let coordinates = replace_segment(current, Arc::new(entry));
        state.coordinates.insert(node, coordinates);
        state.table_indexes.coordinates = index;
        changes.add(Topic::Coordinates);
    }
}

/// Removes the coordinates of a removed node.
pub(super) fn remove_coordinates(state: &mut CatalogState, index: u64, node: &FoldedName, changes: &mut ChangeSet) {
    if state.coordinates.remove(node).is_some() {
        state.table_indexes.coordinates = index;
        changes.add(Topic::Coordinates);
    }
}
