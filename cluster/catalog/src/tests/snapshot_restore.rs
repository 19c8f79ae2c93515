//! Tests of restoring a snapshot over another catalog: completely or not at all, whichever steps are repeated and
//! whatever happens in between, and without ever using an index twice.

use std::sync::Arc;

use proptest::{collection::vec, prelude::*};
use uuid::Uuid;

use super::*;
use crate::{
    SnapshotRecord, Topic,
    command::CommandRefusal,
    kv::{KvOperation, KvVerb},
    restore::{RestoreStep, SnapshotPiece},
};

const RESTORE: Uuid = Uuid::from_u128(7);

/// A catalog with a removed node, a node with a service and a check, and a key.
fn source() -> TestLog {
    let mut log = TestLog { index: 500, ..TestLog::default() };
    log.register(node("gone", "10.0.0.9").service("g", "gone", &[]));
    log.deregister("gone", "", "");
    log.register(node("n1", "10.0.0.1").service("w", "web", &["a"]).check("c", "w", "critical"));
    log.write("a", "1");
    log.state.set_applied_index(log.index);
    log
}

/// The catalog that is replaced.
fn target() -> TestLog {
    let mut log = TestLog::default();
    log.register(node("other", "10.0.0.2").service("d", "db", &[]));
    log.write("b", "2");
    log.state.set_applied_index(log.index);
    log
}

/// The steps that restore `state`, with `records` records in each piece.
fn steps(state: &CatalogState, restore: Uuid, records: usize) -> Vec<RestoreStep> {
    let all: Vec<SnapshotRecord> = state.portable().records().collect();
    let pieces: Vec<Arc<SnapshotPiece>> =
        all.chunks(records).map(|records| Arc::new(SnapshotPiece::pack(records.to_vec()).unwrap())).collect();
    let checksum = pieces.iter().fold(0, |checksum, piece| piece.extend_checksum(checksum));
    let mut steps = vec![RestoreStep::Begin { restore }];
    let count = pieces.len() as u64;
    steps.extend((0..).zip(pieces).map(|(number, piece)| RestoreStep::Piece { restore, number, piece }));
    steps.push(RestoreStep::Finish {
        restore,
        pieces: count,
        checksum,
        index: state.client_index(),
        keeps_members: false,
        wants_notes: false,
    });
    steps
}

impl TestLog {
    fn write(&mut self, key: &str, value: &str) {
        let value = value.as_bytes().into();
        let operation = KvOperation { verb: KvVerb::Set, key: key.into(), value, ..KvOperation::default() };
        self.apply(Command::Key(operation)).0.unwrap();
    }

    fn step(&mut self, step: &RestoreStep) -> Result<ChangeSet, CommandRefusal> {
        let (outcome, changes) = self.apply(Command::Restore(step.clone()));
        outcome.map(|_| changes)
    }
}

#[test]
fn a_restore_takes_effect_with_its_last_step() {
    let (source, mut target) = (source(), target());
    let steps = steps(&source.state, RESTORE, 2);
    let (last, others) = steps.split_last().unwrap();
    let before = target.state.clone();
    for step in others {
        assert!(target.step(step).unwrap().is_empty(), "nobody wakes for what is not there yet");
        assert!(target.state.node_entry("other").is_found() && target.state.node_entry("n1").is_absent());
    }
    assert_eq!(target.state.restore_progress().map(|it| it.pieces), Some(others.len() as u64 - 1));
    let changes = target.step(last).unwrap();
    assert!(changes.contains(&Topic::Restored) && changes.contains(&Topic::Key("b".into())));
    assert!(target.state.portable() == source.state.portable());
    assert_eq!((target.state.restore_progress(), before.restore_progress()), (None, None));
}

#[test]
fn indexes_continue_above_those_of_both_catalogs() {
    for (from, to) in [(source(), target()), (target(), source())] {
        let (highest, mut to) = (from.index.max(to.index), to);
        for step in steps(&from.state, RESTORE, 3) {
            to.step(&step).unwrap();
        }
        to.state.set_applied_index(to.index);
        let restored = to.state.min_client_index();
        assert!(restored > highest && restored == to.state.client_index(), "{restored} {highest}");
        to.write("after", "x");
        let after = to.state.key("after");
        assert_eq!(after.index, restored + 1);
        // The same again, with its own snapshot.
        for step in steps(&to.state, Uuid::from_u128(8), 3) {
            to.step(&step).unwrap();
        }
        assert!(to.state.min_client_index() > after.index);
        assert_eq!(to.state.key("after").value.unwrap().modify_index, after.index, "what it holds is as it was");
    }
}

#[test]
fn an_invalid_restore_changes_nothing() {
    let source = source();
    let good = steps(&source.state, RESTORE, 4);
    let piece = |records: Vec<SnapshotRecord>| RestoreStep::Piece {
        restore: RESTORE,
        number: 0,
        piece: Arc::new(SnapshotPiece::pack(records).unwrap()),
    };
    let finish = |pieces, checksum| RestoreStep::Finish {
        restore: RESTORE,
        pieces,
        checksum,
        index: 1,
        keeps_members: false,
        wants_notes: false,
    };
    let begin = good[0].clone();
    let check = source.state.records().find(|record| matches!(record, SnapshotRecord::Check(_))).unwrap();
    for (steps, expected) in [
        (vec![good[1].clone()], "another snapshot is being restored, or this restore was aborted"),
        (vec![begin.clone(), good[2].clone()], "piece 1 of the snapshot does not follow the 0 pieces before it"),
        (vec![begin.clone(), good[1].clone(), finish(2, 0)], "the snapshot has 2 pieces, but 1 were received"),
        (
            vec![begin.clone(), good[1].clone(), finish(1, 0)],
            "the snapshot has 1 pieces, but 1 were received, or they were changed",
        ),
        (vec![begin.clone(), finish(0, 0)], "the snapshot cannot be restored: the records end before their last one"),
        (vec![begin.clone(), piece(vec![check])], "the snapshot cannot be restored: check \"c\" is on node \"n1\""),
        (
            vec![begin.clone(), piece(vec![SnapshotRecord::Restoring(RESTORE)])],
            "the snapshot contains data of another cluster's log",
        ),
    ] {
        let mut target = target();
        let before = target.state.clone();
        let outcome = steps.iter().try_for_each(|step| target.step(step).map(drop));
        let refusal = outcome.expect_err(expected).to_string();
        assert!(refusal.starts_with(expected), "{refusal}");
        assert!(target.state == before, "{expected}");
    }
}

#[test]
fn an_abandoned_or_replaced_restore_leaves_nothing() {
    let (source, mut target) = (source(), target());
    let before = target.state.clone();
    let (first, second) = (steps(&source.state, RESTORE, 4), steps(&source.state, Uuid::from_u128(8), 4));
    target.step(&first[0]).unwrap();
    target.step(&first[1]).unwrap();
    target.step(&RestoreStep::Abandon { restore: Uuid::from_u128(9) }).unwrap();
    assert!(target.state.restore_progress().is_some(), "another one was given up");
    target.step(&RestoreStep::Abandon { restore: RESTORE }).unwrap();
    assert!(target.state == before);
    target.step(&first[0]).unwrap();
    target.step(&first[1]).unwrap();
    target.step(&second[0]).unwrap();
    target.step(&first[2]).unwrap_err();
    for step in &second[1..] {
        target.step(step).unwrap();
    }
    assert!(target.state.portable() == source.state.portable());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, ..ProptestConfig::default() })]

    /// Steps are repeated, servers restart from a Raft snapshot, and another one continues from an older version.
    #[test]
    fn all_servers_reach_the_same_state(
        commands in vec(super::random_commands::command(), 0..60),
        records in 1..10usize,
        events in vec((0..4u8, 1..4usize), 0..40),
    ) {
        let mut source = TestLog::default();
        commands.into_iter().for_each(|command| drop(source.apply(command)));
        source.state.set_applied_index(source.index);
        let steps = steps(&source.state, RESTORE, records);
        let mut one = target();
        let mut other = one.clone();
        let mut events = events.into_iter();
        for step in &steps {
            let (event, times) = events.next().unwrap_or((0, 1));
            for _ in 0..times {
                one.step(step).unwrap();
                other.step(step).unwrap();
            }
            match event {
                1 => one.state = CatalogState::from_records(one.state.records()).unwrap(),
                2 => other = one.clone(),
                3 => [&mut one, &mut other].into_iter().for_each(|log| log.write("meanwhile", "x")),
                _ => {}
            }
            prop_assert!(one.state == other.state);
        }
        prop_assert!(one.state.portable() == source.state.portable() || one.state.key("meanwhile").value.is_some());
    }
}
