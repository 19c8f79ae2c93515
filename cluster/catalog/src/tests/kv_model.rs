//! Compares keys, sessions and transactions with a plain map on random commands. Both give the same results and
//! refusals; each index moves, and each topic wakes, with its result; a restored state equals its original.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use proptest::{collection::vec, prelude::*, sample::select};
use usher_tests::size::small_or_full;
use uuid::Uuid;

use super::*;
use crate::{
    Topic,
    command::{CommandRefusal, OperationResult},
    kv::{KvOperation, KvVerb},
    session::{Session, SessionBehavior, SessionChange},
    transaction::{CatalogVerb, TxnOp},
};

const KEYS: [&str; 8] = ["a", "a/", "a/b", "a/b/c", "a/c", "ab", "ä/x", "b"];
const PREFIXES: [&str; 8] = ["", "a", "a/", "a/b", "a/b/", "ä", "b", "zz"];
const SESSIONS: [u128; 4] = [1, 2, 3, 4];

/// A key in the model.
#[derive(Clone, Debug, PartialEq)]
struct PlainPair {
    value: Vec<u8>,
    flags: u64,
    locks: u64,
    holder: Option<Uuid>,
    created: u64,
    changed: u64,
}

/// The model: keys, sessions with whether they delete their keys, and keys with a lock delay.
#[derive(Clone, Debug, Default, PartialEq)]
struct KvModel {
    keys: BTreeMap<String, PlainPair>,
    sessions: BTreeMap<Uuid, bool>,
    waiting: BTreeMap<String, u64>,
}

impl KvModel {
    /// Applies a command. Returns whether it succeeds.
    fn apply(&mut self, index: u64, command: &Command) -> bool {
        match command {
            Command::Key(operation) => self.apply_operation(index, operation),
            Command::Session(SessionChange::Create(session)) => {
                let is_new = !self.sessions.contains_key(&session.id);
                self.sessions.entry(session.id).or_insert(session.behavior == SessionBehavior::Delete);
                is_new
            }
            Command::Session(SessionChange::Destroy(id)) => {
                self.end(index, *id);
                true
            }
            Command::Session(SessionChange::EndDelays(keys)) => {
                keys.iter().for_each(|(key, _)| _ = self.waiting.remove(&**key));
                true
            }
            // Only one registration is generated here: a node whose check fails, which ends all sessions.
            Command::Register(_) => {
                self.sessions.clone().into_keys().for_each(|id| self.end(index, id));
                true
            }
            Command::Transaction(operations) => {
                let mut next = self.clone();
                let done = operations.iter().all(|operation| match operation {
                    TxnOp::Key(operation) => next.apply_operation(index, operation),
                    other => panic!("{other:?}"),
                });
                if done {
                    *self = next;
                }
                done
            }
            other => panic!("{other:?}"),
        }
    }

    fn end(&mut self, index: u64, id: Uuid) {
        let Some(deletes) = self.sessions.remove(&id) else { return };
        for (key, plain) in self.keys.clone() {
            if plain.holder == Some(id) {
                self.waiting.insert(key.clone(), index);
                if deletes {
                    self.keys.remove(&key);
                } else {
                    self.keys.insert(key, PlainPair { holder: None, changed: index, ..plain });
                }
            }
        }
    }

    fn apply_operation(&mut self, index: u64, it: &KvOperation) -> bool {
        let known = self.keys.get(&it.key).cloned();
        let changed = known.as_ref().map_or(0, |plain| plain.changed);
        let holder = known.as_ref().and_then(|plain| plain.holder);
        let locks = known.as_ref().map_or(0, |plain| plain.locks);
        let (holder, locks) = match it.verb {
            KvVerb::Cas if changed != it.index => return false,
            KvVerb::Set | KvVerb::Cas => (holder, 0),
            KvVerb::Lock => {
                let lives = it.session.is_some_and(|id| self.sessions.contains_key(&id));
                if !lives || self.waiting.contains_key(&it.key) || (holder.is_some() && holder != it.session) {
                    return false;
                }
                (it.session, if holder == it.session { locks } else { locks + 1 })
            }
            KvVerb::Unlock if holder.is_none() || holder != it.session => return false,
            KvVerb::Unlock => (None, locks),
            KvVerb::DeleteCas if known.is_some() && changed != it.index => return false,
            KvVerb::Delete | KvVerb::DeleteCas => {
                self.keys.remove(&it.key);
                return true;
            }
            KvVerb::DeleteTree => {
                self.keys.retain(|key, _| !key.starts_with(&it.key));
                return true;
            }
            KvVerb::Get => return known.is_some(),
            KvVerb::GetTree | KvVerb::GetOrEmpty => return true,
            KvVerb::CheckIndex => return known.is_some() && changed == it.index,
            KvVerb::CheckSession => return known.is_some() && holder == it.session,
            KvVerb::CheckNotExists => return known.is_none(),
        };
        let created = known.as_ref().map_or(index, |plain| plain.created);
        let plain = PlainPair { value: it.value.clone(), flags: it.flags, locks, holder, created, changed };
        if known.as_ref() != Some(&plain) {
            self.keys.insert(it.key.clone(), PlainPair { changed: index, ..plain });
        }
        true
    }

    fn below(&self, prefix: &str) -> Vec<(&String, &PlainPair)> {
        self.keys.iter().filter(|(key, _)| key.starts_with(prefix)).collect()
    }
}

fn operation() -> impl Strategy<Value = KvOperation> {
    const VERBS: [KvVerb; 15] = [
        KvVerb::Set,
        KvVerb::Set,
        KvVerb::Cas,
        KvVerb::Lock,
        KvVerb::Lock,
        KvVerb::Unlock,
        KvVerb::Get,
        KvVerb::GetOrEmpty,
        KvVerb::GetTree,
        KvVerb::CheckIndex,
        KvVerb::CheckSession,
        KvVerb::CheckNotExists,
        KvVerb::Delete,
        KvVerb::DeleteCas,
        KvVerb::DeleteTree,
    ];
    let session = prop_oneof![1 => Just(None), 5 => select(&SESSIONS[..]).prop_map(|id| Some(Uuid::from_u128(id)))];
    (select(&VERBS[..]), select(&KEYS[..]), 0..2_u8, 0..2_u64, 0..40_u64, session).prop_map(
        |(verb, key, value, flags, index, session)| {
            let value = vec![value; usize::from(value)];
            KvOperation { verb, key: key.into(), value, flags, index, session }
        },
    )
}

fn command() -> impl Strategy<Value = Command> {
    let session = |id| Uuid::from_u128(id);
    prop_oneof![
        12 => operation().prop_map(Command::Key),
        4 => vec(operation(), 0..4).prop_map(|all| Command::Transaction(all.into_iter().map(TxnOp::Key).collect())),
        4 => (select(&SESSIONS[..]), any::<bool>()).prop_map(move |(id, deletes)| {
            let behavior = if deletes { SessionBehavior::Delete } else { SessionBehavior::Release };
            Command::Session(SessionChange::Create(a_session(session(id), behavior)))
        }),
        2 => select(&SESSIONS[..]).prop_map(move |id| Command::Session(SessionChange::Destroy(session(id)))),
        1 => Just(Command::Register(node("n1", "10.0.0.1").check("c", "", "critical"))),
    ]
}

fn a_session(id: Uuid, behavior: SessionBehavior) -> Session {
    let lock_delay = std::time::Duration::from_secs(1);
    Session { id, node: "N1".into(), behavior, lock_delay, node_checks: vec!["C".into()], ..Session::default() }
}

fn stored_pairs(state: &CatalogState, prefix: &str) -> Vec<(String, PlainPair)> {
    let pairs = state.keys_with_prefix(prefix).value;
    let plain = |pair: &Arc<crate::kv::KvPair>| PlainPair {
        value: pair.value.to_vec(),
        flags: pair.flags,
        locks: pair.lock_index,
        holder: pair.session,
        created: pair.create_index,
        changed: pair.modify_index,
    };
    pairs.iter().map(|pair| (pair.key.to_string(), plain(pair))).collect()
}

fn run(commands: Vec<Command>) {
    let mut log = TestLog::default();
    let mut model = KvModel::default();
    log.register(node("n1", "10.0.0.1").check("c", "", "passing"));
    let mut indexes: HashMap<&str, u64> = PREFIXES.iter().map(|prefix| (*prefix, 1)).collect();
    for mut command in commands {
        // Lock delays that the leader would end. Even indexes of key operations are replaced by the matching one.
        let delays: Vec<_> = log.state.lock_delays().iter().map(|(key, delay)| (key.clone(), delay.since)).collect();
        assert_eq!(delays.len(), model.waiting.len());
        if let Command::Key(operation) = &mut command
            && operation.index % 2 == 0
        {
            operation.index = model.keys.get(&operation.key).map_or(0, |plain| plain.changed);
        }
        let (before, model_before) = (log.state.clone(), model.clone());
        let (outcome, changes) = log.apply(command.clone());
        let done = model.apply(log.index, &command);
        assert_eq!(outcome.is_ok(), done, "{command:?}: {outcome:?}");
        if !done {
            assert!(log.state == before && changes.is_empty(), "a refused command changes nothing: {command:?}");
        }
        for prefix in PREFIXES {
            let expected: Vec<_> =
                model.below(prefix).into_iter().map(|(key, plain)| (key.clone(), plain.clone())).collect();
            assert_eq!(stored_pairs(&log.state, prefix), expected, "{prefix:?} after {command:?}");
            let woken = changes.contains(&Topic::KeyPrefix(prefix.into()));
            if model_before.below(prefix) != model.below(prefix) {
                assert!(woken, "missed: {prefix:?} {command:?}");
            }
            if woken {
                indexes.insert(prefix, log.index);
            }
            assert_eq!(log.state.keys_with_prefix(prefix).index, indexes[prefix], "{prefix:?} after {command:?}");
            assert_eq!(log.state.key_names(prefix, "/", |_| true, |_| false).index, indexes[prefix]);
        }
        for key in KEYS {
            let (was, is) = (model_before.keys.get(key), model.keys.get(key));
            assert!(was == is || changes.contains(&Topic::Key(key.into())), "missed: {key:?} {command:?}");
            if let Some(plain) = is {
                assert_eq!(log.state.key(key).index, plain.changed);
            }
        }
        let sessions: Vec<_> = log.state.sessions().value.iter().map(|session| session.id).collect();
        assert_eq!(sessions, model.sessions.keys().copied().collect::<Vec<_>>());
        assert_eq!(log.state.sessions_of_node("n1").value.len(), sessions.len());
        if matches!(command, Command::Register(_)) {
            log.register(node("n1", "10.0.0.1").check("c", "", "passing"));
        }
        if log.index % 5 == 0 {
            let ended = Command::Session(SessionChange::EndDelays(delays));
            assert!(log.apply(ended.clone()).0.is_ok() && model.apply(log.index, &ended));
            // Delays that began after the list was made continue.
            let left = log.state.lock_delays();
            model.waiting = left.iter().map(|(key, delay)| (key.to_string(), delay.since)).collect();
        }
    }
    let restored = CatalogState::from_records(log.state.records()).expect("its own records");
    assert!(restored == log.state, "restored: {restored:#?}\noriginal: {:#?}", log.state);
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: small_or_full(100, 300), failure_persistence: None, ..ProptestConfig::default()
    })]

    #[test]
    fn keys_and_sessions_match_the_model(commands in vec(command(), 1..50)) {
        run(commands);
    }
}

fn key(verb: KvVerb, key: &str, value: &str) -> KvOperation {
    KvOperation { verb, key: key.into(), value: value.into(), ..KvOperation::default() }
}

#[test]
fn names_up_to_a_separator() {
    let mut log = TestLog::default();
    for name in ["dir/one", "dir/sub/three", "dir/two", "dirx", "a"] {
        log.apply(Command::Key(key(KvVerb::Set, name, ""))).0.unwrap();
    }
    for (prefix, separator, expected) in [
        ("", "/", vec!["a", "dir/", "dirx"]),
        ("dir/", "/", vec!["dir/one", "dir/sub/", "dir/two"]),
        ("dir", "/", vec!["dir/", "dirx"]),
        ("dir", "", vec!["dir/one", "dir/sub/three", "dir/two", "dirx"]),
        ("dir/", "o", vec!["dir/o", "dir/sub/three", "dir/two"]),
        ("none", "/", vec![]),
    ] {
        assert_eq!(
            log.state.key_names(prefix, separator, |_| true, |_| false).value,
            expected,
            "{prefix:?} {separator:?}"
        );
    }
}

#[test]
fn a_folder_is_read_only_until_it_is_decided() {
    let mut log = TestLog::default();
    for folder in ["all", "hidden", "one"] {
        let set = |number| TxnOp::Key(key(KvVerb::Set, &format!("{folder}/{number:03}"), "v"));
        assert!(log.apply(Command::Transaction((0..300).map(set).collect())).0.is_ok());
    }
    let read = std::cell::RefCell::new(Vec::new());
    let include = |key: &str| {
        read.borrow_mut().push(key.to_owned());
        key.starts_with("all/") || key == "one/002"
    };
    let found = log.state.key_names("", "/", include, |folder| folder == "one/");
    assert_eq!((found.index, found.value), (3, vec!["all/".to_owned(), "one/".to_owned()]));
    assert_eq!(read.take(), ["all/000", "hidden/000", "one/000", "one/001", "one/002"]);
    assert_eq!(log.state.key_names("h", "/", |_| true, |_| false).index, 2);
}

#[test]
fn a_transaction_is_atomic_and_reports_all_failures() {
    let mut log = TestLog::default();
    let set = |name: &str| TxnOp::Key(key(KvVerb::Set, name, "v"));
    let get = |name: &str| TxnOp::Key(key(KvVerb::Get, name, ""));
    let outcome = log.apply(Command::Transaction(vec![set("a"), get("x"), get("a"), get("y")])).0;
    let Err(CommandRefusal::Transaction(failed)) = outcome else { panic!("{outcome:?}") };
    let reasons: Vec<_> = failed.iter().map(|failed| (failed.operation, failed.reason.as_str())).collect();
    assert_eq!(reasons, [(1, "key \"x\" doesn't exist"), (3, "key \"y\" doesn't exist")]);
    assert_eq!(log.state.key_count(), 0);
    let found = log.apply(Command::Transaction(vec![set("a"), get("a")])).0.unwrap();
    let values: Vec<_> =
        found.iter().map(|it| if let OperationResult::Key(pair) = it { pair.value.len() } else { 9 }).collect();
    assert_eq!(values, [0, 1], "what was written comes without its value");
}

#[test]
fn transactions_of_the_catalog() {
    let mut log = TestLog::default();
    let node = |address: &str, modify_index| {
        let (name, address) = ("m1".to_owned(), address.to_owned());
        Box::new(usher_model::Node { name: name.into(), address, modify_index, ..Default::default() })
    };
    let service = |id: &str| Box::new(Service { id: id.into(), name: "s".into(), ..Service::default() });
    let check = |id: &str, service: &str| {
        Box::new(Check { node: "m1".into(), id: id.into(), service_id: service.into(), ..Check::default() })
    };
    let (set, cas, get) = (CatalogVerb::Set, CatalogVerb::Cas, CatalogVerb::Get);
    let (delete, delete_cas) = (CatalogVerb::Delete, CatalogVerb::DeleteCas);
    let on = |verb, id: &str| TxnOp::Service(verb, "m1".into(), service(id));
    for (operation, expected) in [
        (on(set, "s1"), Err("Missing node registration")),
        (TxnOp::Check(set, check("c", "")), Err("Missing node registration")),
        (TxnOp::Node(get, node("", 0)), Err("node \"m1\" doesn't exist")),
        (TxnOp::Node(delete_cas, node("", 0)), Err("failed to delete node \"m1\", index is stale")),
        (TxnOp::Node(delete, node("", 0)), Ok(0)),
        (TxnOp::Node(cas, node("10.0.0.1", 0)), Ok(1)),
        (TxnOp::Node(cas, node("10.0.0.2", 0)), Err("failed to set node \"m1\", index is stale")),
        (TxnOp::Node(cas, node("10.0.0.2", 6)), Ok(1)),
        (TxnOp::Check(set, check("c", "s1")), Err("Missing service registration")),
        (on(get, "s1"), Err("service \"s1\" on node \"m1\" doesn't exist")),
        (on(set, "s1"), Ok(1)),
        (on(cas, "s1"), Err("failed to set service \"s1\" on node \"m1\", index is stale")),
        (TxnOp::Check(set, check("c", "s1")), Ok(1)),
        (TxnOp::Check(get, check("c", "")), Ok(1)),
        (TxnOp::Check(delete_cas, check("c", "")), Err("failed to delete check \"c\" on node \"m1\", index is stale")),
        (TxnOp::Check(delete, check("c", "")), Ok(0)),
        (on(delete, "s1"), Ok(0)),
        (on(get, "s1"), Err("service \"s1\" on node \"m1\" doesn't exist")),
    ] {
        let description = format!("{operation:?}");
        match (log.apply(Command::Transaction(vec![operation])).0, expected) {
            (Ok(found), Ok(count)) => assert_eq!(found.len(), count, "{description}"),
            (Err(CommandRefusal::Transaction(failed)), Err(reason)) => {
                assert_eq!(failed[0].reason, reason, "{description}")
            }
            (outcome, expected) => panic!("{description}: {outcome:?}, not {expected:?}"),
        }
    }
}
