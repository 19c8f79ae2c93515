//! The time for which nodes have had no member. It may take days until such a node is removed, so a server keeps the time
//! through elections. Pure.

use std::{collections::BTreeMap, time::Duration};

use tokio::time::Instant;
use usher_model::NodeName;

/// For each node, the index of its `serfHealth` and the time at which this server first missed its member.
#[derive(Debug, Default)]
pub(crate) struct AbsentNodes(BTreeMap<NodeName, (u64, Instant)>);

impl AbsentNodes {
    /// Takes all absent nodes, each with the index of its `serfHealth`. One with another index has returned meanwhile.
    pub(super) fn observe(&mut self, nodes: impl IntoIterator<Item = (NodeName, u64)>, now: Instant) {
        let before = std::mem::take(&mut self.0);
        for (name, index) in nodes {
            let known = before.get(&name).copied().filter(|(known, _)| *known == index);
            self.0.insert(name, known.unwrap_or((index, now)));
        }
    }

    pub(super) fn absent_for(&self, name: &NodeName, now: Instant) -> Duration {
        self.0.get(name).map_or(Duration::ZERO, |(_, since)| now - *since)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_terms_of_other_leaders_count_unless_the_host_has_returned_in_them() {
        let (mut absent, start, hour) = (AbsentNodes::default(), Instant::now(), Duration::from_secs(3600));
        let names = ["gone", "gone-again", "back"].map(NodeName::from);
        absent.observe(names.clone().into_iter().zip([1, 2, 3]), start);
        absent.observe(names.clone().into_iter().zip([1, 9]), start + 70 * hour);
        assert_eq!(
            names.map(|name| absent.absent_for(&name, start + 72 * hour)),
            [72 * hour, 2 * hour, Duration::ZERO]
        );
    }
}
