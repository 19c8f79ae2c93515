//! Recovery from a lost quorum: an operator's file names the servers that form the cluster from then on.
//!
//! `peers.json` beside the log, in Consul's format, is read at the start, and renamed to `peers.json.applied` after the
//! recovery. While all servers are stopped, every remaining one gets the same file. An invalid file stops the start
//! before anything is written; an interrupted recovery starts again from the beginning. `peers.info` explains the file
//! to operators.
//!
//! ```text
//!   before:   snapshot │ committed entries │ entries not known to be committed here
//!   after:         snapshot, with the      │ the same entries, to be committed or replaced by the first leader
//!                  named configuration     │ (membership entries among them become blank)
//! ```
//!
//! The servers reach one state in whatever order they start, because only plain Raft follows the recovery:
//! - Only committed entries count as committed. The rest is an ordinary end of a log: the most up-to-date log wins the
//!   election, and the leader overwrites the others.
//! - The first leader has every acknowledged entry that is still on a named server. If a majority of the named servers
//!   might not include one that has it, all of them have to vote ([`quorums`]).
//! - No entry made after the recovery has the log id of another: terms continue from a number that only servers share
//!   that read the same voters in the file ([`skipped_terms`]), and a majority of these agrees on each leader.
//! - The named configuration is a joint one, like a change that a leader did not complete. The next leader completes it
//!   by writing it to the log, and so it also reaches servers that never saw the file.
//!
//! This does not cover servers that were in different clusters in between. `inbound` refuses a leader whose log
//! contradicts the entries committed here.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    fs, io,
    ops::Range,
    path::Path,
    sync::Arc,
};

use openraft::EntryPayload;
use serde::Deserialize;
use serde_json::Value;
use usher_catalog::{CatalogState, ChangeSet};
use usher_invariant::DebugUnwrap as _;
use usher_model::AnyCase;
use usher_platform::{
    datadir::{sync_directory, write_atomically},
    fs::rename,
};

use super::{
    RaftStartError, codec,
    entry_locations::EntryRecord,
    snapshot::SnapshotStore,
    types::{LogEntry, LogId, Membership, RaftNode, SnapshotMeta, StoredMembership, Vote, term_of},
    wal::{LogChange, RecoveredLog, Wal, WalBatch},
};

/// Entries read at once.
const ENTRIES_PER_READ: u64 = 1024;
/// The largest `peers.json` accepted, in bytes.
const MAX_PEERS_FILE_BYTES: u64 = 1024 * 1024;

const INFO: &str = r#"This file explains "peers.json". Usher does not read it.

If so many servers are lost for good that the others cannot elect a leader, list the
servers that are left:

1. Stop all servers.
2. On each server to keep, write the same file "peers.json" to this directory:

   [
     {"id": "11111111-2222-3333-4444-555555555555", "address": "10.1.0.1:8300", "non_voter": false},
     {"id": "4611686018427387904", "address": "10.1.0.2:8300"}
   ]

   "id" is the server's node id (in the file "node-id" of its data directory) or its
   Raft id, a number that "operator raft list-peers" and the log at the start show.
   Use the number for servers that this one has never known. "address" is the address
   and port for RPC. "non_voter" is optional.
3. Start the servers, in any order. Each renames the file to "peers.json.applied" once
   it is applied.

A majority of these servers elects a leader. If so many servers were lost that an
acknowledged write may exist on a single server, the leader is elected when all of them
run. If one of them cannot be started, stop all and write a new file without it. The data
of the leader is kept, including writes that may never have been acknowledged. Data that
only lost servers had is lost.

Do not start a server that is not listed with its old data: remove the directory "raft" in
its data directory first.
"#;

/// One server in `peers.json`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct PeersFileEntry {
    id: String,
    address: String,
    #[serde(default)]
    non_voter: bool,
}

/// The servers named by the operator.
#[derive(Debug)]
pub(super) struct PeersFile(Vec<PeersFileEntry>);

/// Writes the explanation file if it is missing.
pub(super) fn write_peers_info(path: &Path) -> Result<(), RaftStartError> {
    let explained = path.try_exists().and_then(|is_there| match is_there {
        true => Ok(()),
        false => write_atomically(path, INFO.as_bytes()),
    });
    explained.map_err(|error| RaftStartError::io(path, error))
}

/// Reads and checks `peers.json`; `None` if there is none. Reads no other file.
pub(super) fn read_peers_file(path: &Path) -> Result<Option<PeersFile>, RaftStartError> {
    let length = match fs::metadata(path) {
        Ok(metadata) => metadata.len(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(RaftStartError::io(path, error)),
    };
    if length > MAX_PEERS_FILE_BYTES {
        return Err(RaftStartError::damaged(
            path,
            format!("is larger than {MAX_PEERS_FILE_BYTES} bytes: it is not a list of servers"),
        ));
    }
    let bytes = fs::read(path).map_err(|error| RaftStartError::io(path, error))?;
    let named = parse(&bytes).map_err(|reason| RaftStartError::damaged(path, reason))?;
    Ok(Some(PeersFile(named)))
}

fn parse(bytes: &[u8]) -> Result<Vec<PeersFileEntry>, String> {
    let entries: Vec<Value> =
        serde_json::from_slice(bytes).map_err(|error| format!("is not a JSON list of servers: {error}"))?;
    let mut named: Vec<PeersFileEntry> = Vec::new();
    for (position, entry) in entries.into_iter().enumerate() {
        let number = position + 1;
        let server: PeersFileEntry =
            serde_json::from_value(entry).map_err(|error| format!("server {number}: {error}"))?;
        if server.id.is_empty() {
            return Err(format!("server {number}: id: is empty"));
        }
        if server.address.parse::<std::net::SocketAddr>().is_err() {
            return Err(format!("server {number}: address: {:?} is not an address with a port", server.address));
        }
        if named.iter().any(|other| other.address == server.address) {
            return Err(format!("server {number}: address: {} is repeated", server.address));
        }
        named.push(server);
    }
    match named.iter().any(|server| !server.non_voter) {
        true => Ok(named),
        false => Err("has no voting server".to_owned()),
    }
}

/// Log and snapshots of the server to recover.
pub(super) struct RecoveryContext<'a> {
    pub(super) wal: &'a mut Wal,
    pub(super) recovered: RecoveredLog,
    pub(super) restored: Option<(SnapshotMeta, CatalogState)>,
    pub(super) snapshots: &'a SnapshotStore,
}

/// Makes the named servers the configuration. Returns the state that Raft starts from.
pub(super) fn recover(
    path: &Path,
    peers_file: &PeersFile,
    own_node_id: &str,
    context: RecoveryContext<'_>,
) -> Result<(RecoveredLog, Option<(SnapshotMeta, CatalogState)>), RaftStartError> {
    let RecoveryContext { wal, recovered, restored, snapshots } = context;
    let reader = wal.reader();
    let input = RecoveryInput { raft_id: wal.raft_id(), node_id: own_node_id, recovered, restored };
    let RecoveryPlan { meta, state, batch, recovered } =
        plan_recovery(path, peers_file, input, |range| reader.read(range))?;
    snapshots.save(&meta, state.clone()).map_err(|error| RaftStartError::io(path, error))?;
    wal.commit(batch).map_err(|error| RaftStartError::io(path, error))?;
    let done =
        rename(path, path.with_extension("json.applied")).and_then(|()| path.parent().map_or(Ok(()), sync_directory));
    done.map_err(|error| RaftStartError::io(path, error))?;
    Ok((recovered, Some((meta, state))))
}

/// The server to recover, with its state except the entries of the log.
pub(super) struct RecoveryInput<'a> {
    pub(super) raft_id: u64,
    pub(super) node_id: &'a str,
    pub(super) recovered: RecoveredLog,
    pub(super) restored: Option<(SnapshotMeta, CatalogState)>,
}

/// The state to store in its place.
pub(super) struct RecoveryPlan {
    pub(super) meta: SnapshotMeta,
    pub(super) state: CatalogState,
    pub(super) batch: WalBatch,
    pub(super) recovered: RecoveredLog,
}

/// Computes the recovered state without writing anything. `path` is used in messages.
pub(super) fn plan_recovery(
    path: &Path,
    peers_file: &PeersFile,
    input: RecoveryInput<'_>,
    read: impl Fn(Range<u64>) -> io::Result<Vec<EntryRecord>>,
) -> Result<RecoveryPlan, RaftStartError> {
    let RecoveryInput { raft_id, node_id, recovered, restored } = input;
    let (meta, state) = restored.unwrap_or_default();
    let mut replayed = LocalRaftState { base: meta.last_log_id, state, ..LocalRaftState::default() };
    replayed.known.add_configuration(meta.last_membership.membership());
    replayed.replay_log(read, &recovered)?;
    let LocalRaftState { base: Some(base), state, known, tail } = replayed else {
        let reason = "there is nothing to recover: this server has never been part of a cluster";
        return Err(RaftStartError::damaged(path, reason));
    };

    let membership =
        resolve(peers_file, &known, node_id, raft_id).map_err(|reason| RaftStartError::damaged(path, reason))?;
    tracing::warn!(target: "agent.server.raft", "{}: {}", path.display(), describe(&membership));
    let last = recovered.last.max(Some(base));
    let term = recovered.vote.map_or(0, |vote| vote.leader_id.term).max(last.as_ref().map_or(0, term_of));
    let vote = Vote::new(term.saturating_add(skipped_terms(&membership)), raft_id);
    let record = codec::encode_vote(&vote).map_err(|error| RaftStartError::Stopped(error.to_string()))?;
    Ok(RecoveryPlan {
        meta: SnapshotMeta { last_log_id: Some(base), last_membership: StoredMembership::new(Some(base), membership) },
        state,
        batch: WalBatch { changes: tail.changes, vote: Some(record), committed: Some(base), purge: Some(base) },
        recovered: RecoveredLog {
            vote: Some(vote),
            committed: Some(base),
            purged: Some(base),
            last,
            entry_sizes: tail.sizes,
        },
    })
}

/// State replayed from snapshot and log.
#[derive(Default)]
struct LocalRaftState {
    /// Last entry known to be committed.
    base: Option<LogId>,
    /// The catalog at that entry.
    state: CatalogState,
    known: KnownMembers,
    tail: UncommittedTail,
}

/// All servers of any configuration, and the voter sets of the last one, of which a joint configuration has two.
#[derive(Default)]
struct KnownMembers {
    servers: BTreeMap<u64, RaftNode>,
    voters: Vec<BTreeSet<u64>>,
}

/// Entries after the last one known to be committed.
#[derive(Default)]
struct UncommittedTail {
    /// Bytes of each entry.
    sizes: VecDeque<u32>,
    /// Changes that rewrite entries where needed.
    changes: Vec<LogChange>,
}

impl LocalRaftState {
    /// Replays the entries after the snapshot.
    fn replay_log(
        &mut self,
        read: impl Fn(Range<u64>) -> io::Result<Vec<EntryRecord>>,
        recovered: &RecoveredLog,
    ) -> Result<(), RaftStartError> {
        let stopped = |error: io::Error| RaftStartError::Stopped(error.to_string());
        let mut start = self.base.map_or(0, |base| base.index + 1);
        let end = recovered.last.map_or(0, |last| last.index + 1);
        while start < end {
            let step = start.saturating_add(ENTRIES_PER_READ).min(end);
            for (index, record) in read(start..step).map_err(stopped)? {
                let entry = codec::decode_entry(index, record.clone()).map_err(|error| stopped(error.into()))?;
                self.replay_entry(entry, record, recovered.committed).map_err(|error| stopped(error.into()))?;
            }
            start = step;
        }
        Ok(())
    }

    fn replay_entry(
        &mut self,
        entry: LogEntry,
        record: Arc<[u8]>,
        committed: Option<LogId>,
    ) -> Result<(), codec::CodecError> {
        if let EntryPayload::Membership(membership) = &entry.payload {
            self.known.add_configuration(membership);
        }
        // The first entry, the initial configuration, is the same on all servers and counts as committed.
        if entry.log_id.index != 0 && Some(entry.log_id) > committed {
            return self.tail.add(entry, record);
        }
        self.base = Some(entry.log_id);
        if let EntryPayload::Normal(proposal) = entry.payload {
            // A command that the catalog refused before is refused again.
            let _ = self.state.apply(entry.log_id.index, proposal.into_command(), &mut ChangeSet::default());
        }
        Ok(())
    }
}

impl KnownMembers {
    fn add_configuration(&mut self, membership: &Membership) {
        self.servers.extend(membership.nodes().map(|(id, server)| (*id, server.clone())));
        self.voters.clone_from(membership.get_joint_config());
    }
}

impl UncommittedTail {
    /// Keeps an entry. A membership entry becomes blank, so that it is the same on all servers that read the file.
    fn add(&mut self, entry: LogEntry, mut record: Arc<[u8]>) -> Result<(), codec::CodecError> {
        let index = entry.log_id.index;
        if matches!(entry.payload, EntryPayload::Membership(_)) {
            record = codec::encode_entry(&LogEntry { payload: EntryPayload::Blank, ..entry })?;
            if self.changes.is_empty() {
                self.changes.push(LogChange::TruncateFrom(index));
            }
        }
        self.sizes.push_back(u32::try_from(record.len()).debug_unwrap_or(u32::MAX));
        if !self.changes.is_empty() {
            self.changes.push(LogChange::Append(index, record));
        }
        Ok(())
    }
}

/// Resolves the named servers to a configuration with Raft ids.
fn resolve(
    peers_file: &PeersFile,
    known: &KnownMembers,
    own_node_id: &str,
    own_raft_id: u64,
) -> Result<Membership, String> {
    let mut servers = BTreeMap::new();
    let mut voters = BTreeSet::new();
    for (position, named) in peers_file.0.iter().enumerate() {
        let number = position + 1;
        let raft_id = match named.id.parse::<u64>() {
            Ok(raft_id) => raft_id,
            Err(_) if AnyCase(&named.id) == AnyCase(own_node_id) => own_raft_id,
            Err(_) => raft_id_of_node(&known.servers, &named.id).ok_or_else(|| {
                format!(
                    "server {number}: id: {} does not match exactly one known server; give its Raft id, a number",
                    named.id
                )
            })?,
        };
        let known = known.servers.get(&raft_id).cloned().unwrap_or_default();
        let mut server = RaftNode { address: named.address.clone(), ..known };
        if raft_id == own_raft_id {
            server.node_id = own_node_id.into();
        }
        if servers.insert(raft_id, server).is_some() {
            return Err(format!("server {number}: id: {} is repeated", named.id));
        }
        if !named.non_voter {
            voters.insert(raft_id);
        }
    }
    if !servers.contains_key(&own_raft_id) {
        return Err(format!("does not contain this server, whose id is {own_node_id} (Raft id {own_raft_id})"));
    }
    let named = servers.keys().copied().collect();
    Membership::new(quorums(&named, &voters, &known.voters), servers).map_err(|error| error.to_string())
}

/// Describes the configuration for the log.
fn describe(membership: &Membership) -> String {
    let server = |(id, server): (&u64, &RaftNode)| format!("{id} {} at {}", server.name, server.address);
    let servers: Vec<_> = membership.nodes().map(server).collect();
    let first = match membership.get_joint_config().len() {
        0..=2 => "a majority elects the first leader",
        _ => {
            "the first leader is elected when all of them run, because the last acknowledged writes may be on a single \
             one"
        }
    };
    format!("the new Raft configuration is {}; {first}", servers.join(", "))
}

/// Voter sets that must each give a majority until the first leader has completed the change. The last set is the final
/// one.
fn quorums(named: &BTreeSet<u64>, voters: &BTreeSet<u64>, before: &[BTreeSet<u64>]) -> Vec<BTreeSet<u64>> {
    let mut sets = vec![voters.clone()];
    for old in before.iter().filter(|old| may_miss(named, voters, old)) {
        sets.extend(old.intersection(named).map(|id| BTreeSet::from([*id])));
    }
    sets.push(voters.clone());
    sets
}

/// Whether a majority of `voters` may lack an entry that a majority of `old` acknowledged and that one of `named` may
/// have.
fn may_miss(named: &BTreeSet<u64>, voters: &BTreeSet<u64>, old: &BTreeSet<u64>) -> bool {
    let left = old.intersection(named).count();
    let lost = old.len() - left;
    // At least so many of the remaining servers have it; the lost ones may be the others.
    let holders = (old.len() / 2 + 1).saturating_sub(lost).max(1).min(left);
    let may_not_vote = old.intersection(named).filter(|id| !voters.contains(id)).count();
    let without = voters.len() - holders.saturating_sub(may_not_vote);
    left > 0 && without > voters.len() / 2
}

/// Number of terms to skip, derived from the voters in the file.
fn skipped_terms(membership: &Membership) -> u64 {
    let mut sum = crc32fast::Hasher::new();
    for id in membership.get_joint_config().last().into_iter().flatten() {
        sum.update(&id.to_be_bytes());
    }
    u64::from(sum.finalize()) + 1
}

/// Raft id of a node, if it is the only one: a node that was wiped has had more than one.
fn raft_id_of_node(known: &BTreeMap<u64, RaftNode>, node_id: &str) -> Option<u64> {
    let mut ids = known.iter().filter(|(_, server)| server.node_id == node_id).map(|(id, _)| *id);
    match (ids.next(), ids.next()) {
        (Some(only), None) => Some(only),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_name_the_server_and_the_field() {
        for (text, expected) in [
            ("{", "is not a JSON list of servers"),
            ("{}", "is not a JSON list of servers"),
            ("[]", "has no voting server"),
            (r#"["10.1.0.1:8300"]"#, "server 1: invalid type"),
            (r#"[{"id": "a"}]"#, "server 1: missing field `address`"),
            (r#"[{"id": "", "address": "10.1.0.1:1"}]"#, "server 1: id: is empty"),
            (
                r#"[{"id": "a", "address": "nonsense"}]"#,
                r#"server 1: address: "nonsense" is not an address with a port"#,
            ),
            (r#"[{"id": "a", "address": "10.1.0.1:1", "voter": true}]"#, "server 1: unknown field `voter`"),
            (r#"[{"id": "a", "address": "10.1.0.1:1", "non_voter": true}]"#, "has no voting server"),
            (
                r#"[{"id": "a", "address": "10.1.0.1:1"}, {"id": "b", "address": "10.1.0.1:1"}]"#,
                "server 2: address: 10.1.0.1:1 is repeated",
            ),
        ] {
            let reason = parse(text.as_bytes()).unwrap_err();
            assert!(reason.starts_with(expected), "{text}: {reason}");
        }
    }

    #[test]
    fn servers_are_named_by_node_or_raft_id() {
        let server = |node_id: &str| RaftNode { node_id: node_id.into(), ..RaftNode::default() };
        let servers = [(1, server("own")), (2, server("other")), (3, server("twice")), (4, server("TWICE"))];
        let known = KnownMembers { servers: BTreeMap::from(servers), voters: vec![BTreeSet::from([1, 2])] };
        let resolve_ids = |ids: &[&str]| {
            let named = ids.iter().zip(1..).map(|(id, port)| PeersFileEntry {
                id: (*id).to_owned(),
                address: format!("10.0.0.1:{port}"),
                non_voter: port > 2,
            });
            resolve(&PeersFile(named.collect()), &known, "own", 1)
        };
        let membership = resolve_ids(&["OWN", "2", "77"]).unwrap();
        assert_eq!(membership.voter_ids().collect::<Vec<_>>(), [1, 2]);
        assert_eq!(membership.get_node(&2).unwrap(), &RaftNode { address: "10.0.0.1:2".to_owned(), ..server("other") });
        assert_eq!(membership.get_node(&77).unwrap().address, "10.0.0.1:3");
        for (ids, expected) in [
            (&["own", "nobody"][..], "server 2: id: nobody does not match exactly one"),
            (&["own", "twice"][..], "server 2: id: twice does not match exactly one"),
            (&["own", "1"][..], "server 2: id: 1 is repeated"),
            (&["2"][..], "does not contain this server, whose id is own (Raft id 1)"),
        ] {
            let reason = resolve_ids(ids).unwrap_err();
            assert!(reason.starts_with(expected), "{ids:?}: {reason}");
        }
    }

    /// Tries every combination of lost voters, named servers and holders of an acknowledged entry: no first leader may
    /// lack the entry, unless no named server has it.
    #[test]
    fn the_first_leader_has_what_was_acknowledged() {
        let subsets = |size: u64| (0_u64..1 << size).map(move |bits| (0..size).filter(move |id| bits >> id & 1 == 1));
        let is_quorum = |sets: &[BTreeSet<u64>], ids: &BTreeSet<u64>| {
            sets.iter().all(|set| set.intersection(ids).count() > set.len() / 2)
        };
        let mut strict_cases = 0;
        for size in 1..=5 {
            let old: BTreeSet<u64> = (0..size).collect();
            for named in subsets(size + 2).map(BTreeSet::from_iter).filter(|named| !named.is_disjoint(&old)) {
                for voters in [named.clone(), named.iter().copied().skip(1).collect()] {
                    if voters.is_empty() {
                        continue;
                    }
                    let sets = quorums(&named, &voters, std::slice::from_ref(&old));
                    assert_eq!(sets.last(), Some(&voters));
                    assert!(is_quorum(&sets, &named), "all together can always go on");
                    strict_cases += usize::from(sets.len() > 2);
                    let majorities = subsets(size).map(BTreeSet::from_iter);
                    for holders in majorities.filter(|holders| is_quorum(std::slice::from_ref(&old), holders)) {
                        let left: BTreeSet<u64> = holders.intersection(&named).copied().collect();
                        let without: BTreeSet<u64> = named.difference(&left).copied().collect();
                        assert!(
                            left.is_empty() || !is_quorum(&sets, &without),
                            "{old:?} {named:?} {voters:?} {left:?}"
                        );
                    }
                }
            }
        }
        assert!(strict_cases > 0);
        // Without losses a majority is enough.
        let three = BTreeSet::from([1, 2, 3]);
        assert_eq!(quorums(&three, &three, std::slice::from_ref(&three)), [three.clone(), three]);
    }
}
