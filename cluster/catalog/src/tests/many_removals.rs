//! Indexes after more removals than the tables remember.

use proptest::{collection::vec, prelude::*};
use usher_model::msgpack;
use usher_tests::size::small_or_full;

use super::*;
use crate::{
    SnapshotRecord,
    kv::{KvOperation, KvVerb},
    tombstones::MAX_TOMBSTONES,
};

impl TestLog {
    fn change_key(&mut self, verb: KvVerb, key: &str) {
        let value = self.index.to_be_bytes().to_vec();
        self.apply(Command::Key(KvOperation { verb, key: key.to_owned(), value, ..KvOperation::default() })).0.unwrap();
    }

    /// Adds and removes a key, a node and a service with this name.
    fn come_and_go(&mut self, name: &str) {
        self.change_key(KvVerb::Set, name);
        self.change_key(KvVerb::Delete, name);
        self.register(node(name, "10.0.0.1").service(name, name, &[]));
        self.deregister(name, "", "");
    }
}

fn indexes_of(state: &CatalogState, name: &str) -> [u64; 4] {
    [
        state.key(name).index,
        state.keys_with_prefix(name).index,
        state.service(name).index,
        state.node_services(name).index,
    ]
}

fn encoded_and_decoded(record: SnapshotRecord) -> SnapshotRecord {
    let mut bytes = Vec::new();
    msgpack::encode(&mut bytes, &record).unwrap();
    msgpack::decode(&bytes).unwrap()
}

#[test]
fn removals_of_other_names_change_no_index() {
    let mut log = TestLog::default();
    log.change_key(KvVerb::Set, "config/shop");
    log.change_key(KvVerb::Set, "job-17/state");
    ["a", "gone", "old", "z"].iter().for_each(|name| log.come_and_go(name));
    let watched = |state: &CatalogState| {
        let unrelated = ["config/", "gone", "never", "old"].map(|name| indexes_of(state, name));
        (unrelated, state.keys_with_prefix("job-17/").index)
    };
    let before = watched(&log.state);
    let mut removed = Vec::new();
    for name in (0..2 * MAX_TOMBSTONES).map(|number| format!("job-{number}")) {
        log.come_and_go(&name);
        removed.push((indexes_of(&log.state, &name), name));
    }
    let state = &log.state;
    assert_eq!(watched(state), before);
    let counts = [
        state.kv.tombstones.iter().count(),
        state.node_tombstones.iter().count(),
        state.service_tombstones.iter().count(),
    ];
    assert_eq!(counts, [MAX_TOMBSTONES; 3]);

    let mut restored = CatalogState::from_records(state.records().map(encoded_and_decoded)).unwrap();
    restored.set_applied_index(log.index);
    assert!(restored == *state);
    for (first, name) in removed {
        let later = indexes_of(state, &name);
        assert!(first.iter().zip(later).all(|(first, later)| *first <= later), "{name}: {first:?}, {later:?}");
    }
}

#[test]
fn servers_agree_whichever_snapshot_of_the_release_before_they_begin_with() {
    let mut log = TestLog::default();
    log.change_key(KvVerb::Set, "config/shop");
    let mut records: Vec<_> = log.state.records().collect();
    if let Some(SnapshotRecord::Indexes { unknown_key, unknown_service, unknown_node, .. }) = records.last_mut() {
        (*unknown_key, *unknown_service, *unknown_node) = (70, 80, 90);
    }
    assert_eq!(indexes_of(&CatalogState::from_records(records).unwrap(), "config/"), indexes_of(&log.state, "config/"));
}

/// A key of up to eight letters, two of which begin with the same byte.
fn key_of(number: u16) -> String {
    let length = 8 - number % 3;
    (0..length).map(|place| ['/', 'a', 'ä', 'ö'][usize::from((number >> (2 * place)) & 3)]).collect()
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: small_or_full(1, 2), max_shrink_iters: 0, failure_persistence: None, ..ProptestConfig::default()
    })]

    #[test]
    fn indexes_are_those_of_a_model_that_forgets_nothing(steps in vec((any::<u16>(), 0..40), 4 * MAX_TOMBSTONES)) {
        let mut log = TestLog::default();
        // The index of the last change below each prefix.
        let mut model = BTreeMap::<String, u64>::new();
        let mut reported = BTreeMap::<String, u64>::new();
        for round in steps.chunks(MAX_TOMBSTONES) {
            for (number, chance) in round {
                let key = key_of(*number);
                log.change_key(KvVerb::Set, &key);
                if *chance > 0 {
                    log.change_key(KvVerb::Delete, &key);
                }
                model.extend((0..=key.len()).filter_map(|end| Some((key.get(..end)?.to_owned(), log.index))));
            }
            for (prefix, exact) in &model {
                let found = log.state.keys_with_prefix(prefix);
                prop_assert!(found.index == *exact || (found.index > *exact && found.value.is_empty()), "{prefix}");
                prop_assert!(reported.insert(prefix.clone(), found.index) <= Some(found.index), "{prefix}");
            }
            prop_assert!(log.state.kv.tombstones.iter().count() <= MAX_TOMBSTONES + log.state.key_count());
        }
    }
}
