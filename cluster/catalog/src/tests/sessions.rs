//! Sessions: their indexes, their watches and their lock delays.

use std::time::Duration;

use uuid::Uuid;

use super::*;
use crate::{
    Topic,
    kv::{KvOperation, KvVerb},
    session::{Session, SessionChange},
};

const FIRST: Uuid = Uuid::from_u128(1);
const SECOND: Uuid = Uuid::from_u128(2);

fn log_with_node() -> TestLog {
    let mut log = TestLog::default();
    log.register(node("n", "10.0.0.1"));
    log
}

fn create(id: Uuid) -> Command {
    let session = Session { id, node: "N".into(), lock_delay: Duration::from_secs(1), ..Session::default() };
    Command::Session(SessionChange::Create(session))
}

fn lock(key: &str, session: Uuid) -> Command {
    Command::Key(KvOperation { verb: KvVerb::Lock, key: key.into(), session: Some(session), ..KvOperation::default() })
}

#[test]
fn the_start_and_the_end_of_a_session_wake_its_watchers() {
    let mut log = log_with_node();
    let (_, started) = log.apply(create(FIRST));
    let session = log.state.session(&FIRST).value.unwrap();
    assert_eq!((session.create_index, session.modify_index), (log.index, log.index));
    let (_, ended) = log.apply(Command::Session(SessionChange::Destroy(FIRST)));
    for topic in [Topic::Sessions, Topic::Session(FIRST), Topic::SessionsOfNode("n".into())] {
        assert!(started.contains(&topic) && ended.contains(&topic), "{topic:?}");
    }
}

/// The end of an earlier delay of the same key may reach the log late.
#[test]
fn a_lock_delay_ends_only_by_its_own_index() {
    let mut log = log_with_node();
    for command in [create(FIRST), create(SECOND), lock("k", FIRST), Command::Session(SessionChange::Destroy(FIRST))] {
        log.apply(command).0.unwrap();
    }
    for (since, has_ended) in [(log.index - 1, false), (log.index, true)] {
        let (_, changes) = log.apply(Command::Session(SessionChange::EndDelays(vec![("k".into(), since)])));
        assert_eq!(changes.contains(&Topic::LockDelays), has_ended);
        assert_eq!(log.apply(lock("k", SECOND)).0.is_ok(), has_ended);
    }
}

#[test]
fn the_key_of_a_lock_has_a_limited_length() {
    let mut log = log_with_node();
    log.apply(create(FIRST)).0.unwrap();
    for (length, is_valid) in [(0, false), (KvOperation::MAX_KEY_BYTES, true), (KvOperation::MAX_KEY_BYTES + 1, false)]
    {
        assert_eq!(log.apply(lock(&"k".repeat(length), FIRST)).0.is_ok(), is_valid, "{length}");
    }
}

#[test]
fn a_failed_check_of_a_session_names_the_holder_and_the_caller() {
    let mut log = log_with_node();
    log.apply(create(FIRST)).0.unwrap();
    log.apply(lock("k", FIRST)).0.unwrap();
    let check =
        KvOperation { verb: KvVerb::CheckSession, key: "k".into(), session: Some(SECOND), ..KvOperation::default() };
    let refusal = log.apply(Command::Key(check)).0.unwrap_err().to_string();
    assert!(refusal.ends_with(&format!(r#"current session "{FIRST}" != "{SECOND}""#)), "{refusal}");
}
