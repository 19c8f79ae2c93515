//! At most one quorum commits. Two would give one log index to two commands, and one of them would be lost when they meet.
//!
//! Checked on what servers apply ([`super::state_machine`], [`super::one_leader`]), and on what clients are told: the
//! acknowledged writes are in one log, in the order of their times, and all servers have them in the end.

use std::collections::BTreeMap;

use crate::{
    board::SimulationBoard,
    observe,
    splits::machine::{Home, Machine},
};

/// The key of each acknowledged write, by log index.
#[derive(Debug, Default)]
pub(crate) struct OneQuorum(BTreeMap<u64, String>);

impl OneQuorum {
    pub(crate) fn last_index(&self) -> u64 {
        self.0.last_key_value().map_or(0, |(index, _)| *index)
    }

    /// Checks a write that began when the last acknowledged index was `floor`.
    pub(crate) fn acknowledge(&mut self, key: String, index: u64, floor: u64) -> Result<(), String> {
        if index <= floor {
            return Err(format!("one quorum: {key} is committed at {index}, after a write at {floor}"));
        }
        match self.0.insert(index, key.clone()) {
            Some(other) => Err(format!("one quorum: both {other} and {key} are committed at {index}")),
            None => Ok(()),
        }
    }

    /// Checks that each server of the first cluster has the writes up to its applied index.
    pub(crate) fn check_kept(&self, shared: &SimulationBoard, machines: &[Machine]) -> Result<(), String> {
        let agents = shared.agents();
        for (host, agent) in agents.iter().filter(|(host, it)| it.is_server() && machines[**host].home == Home::First) {
            let state = agent.catalog().state();
            let mut applied = self.0.range(..=agent.status().applied_index);
            if let Some((index, key)) = applied.find(|(_, key)| state.key(key).value.is_none()) {
                return Err(format!("one quorum: host {host} lacks {key}, which was committed at {index}"));
            }
        }
        Ok(())
    }
}

/// The violations in the servers' logs and votes since the last call.
pub(crate) fn check_logs() -> impl Iterator<Item = String> {
    observe(|it| it.take_violations()).into_iter().map(|violation| format!("one quorum: {violation}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_have_indexes_of_their_own_after_those_before_them() {
        let mut writes = OneQuorum::default();
        assert_eq!(writes.acknowledge("a".into(), 7, 0), Ok(()));
        assert_eq!(writes.acknowledge("concurrent".into(), 5, 0), Ok(()));
        assert!(writes.acknowledge("same index".into(), 7, 0).is_err());
        assert!(writes.acknowledge("later".into(), 6, writes.last_index()).is_err());
    }
}
