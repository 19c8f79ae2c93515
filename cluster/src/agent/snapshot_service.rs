//! Takes and restores snapshots of the catalog, as archive files.
//!
//! ```text
//!   save:     server: its own catalog, after a linearizable read     client agent: streams a server's
//!   restore:  the agent that has the file checks it and has its pieces committed one by one; the last one activates them
//! ```
//!
//! A follower saves as well as the leader. Restoring is a series of ordinary commands, so the file need not travel to
//! another server. Hosts may have new node ids since the snapshot: their nodes get the ids of the live agents with
//! the same names, and keep their sessions and locks ([`LiveNodeIds`]).

use std::{
    collections::BTreeMap,
    fs::File,
    io::{self, Write},
    sync::Arc,
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use tokio::sync::{OwnedSemaphorePermit, mpsc};
use usher_archive::{Archive, ArchiveError, CheckedArchive, SkippedRecords};
use usher_catalog::{
    SnapshotRecord,
    acl::Secret,
    command::{Command, CommandRefusal, OperationResult},
    proposal::ClusterError,
    restore::{RestoreStep, SnapshotPiece},
};
use usher_gossip::membership::{Member, MemberStatus};
use usher_local::Proposer;
use usher_model::{NodeId, NodeName};
use usher_platform::{
    backoff::{Backoff, Retries},
    tasks::{self},
};
use usher_rpc::{SnapshotFreshness, SnapshotStream};
use uuid::Uuid;

use super::{Inner, backups, replacement};
use crate::role::{LeaderForwarder, ServerRole};

/// Bytes per chunk.
const CHUNK: usize = 64 * 1024;
/// Chunks, or pieces to be committed, that are queued.
const WAITING: usize = 4;
/// How long one step of a restore is retried while the leader changes.
const STEP_RETRY_TIMEOUT: Duration = Duration::from_secs(60);
/// Pause between attempts.
const PAUSE: Duration = Duration::from_millis(200);
/// Follows the notes about tokens.
const LOCKED_OUT: &str = "If no management token is left, see docs/access-control.md#reset-a-lost-management-token";

/// A snapshot could not be taken.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SnapshotError {
    /// No leader confirmed that this server's state is current.
    #[error(transparent)]
    NoLeader(#[from] ClusterError),
    #[error("too many snapshots are being taken already")]
    Busy,
}

/// A snapshot was not restored. The catalog is unchanged, except perhaps with `OutcomeUnknown`.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SnapshotRestoreError {
    #[error(transparent)]
    Archive(#[from] ArchiveError),
    #[error("{0}")]
    Refused(#[from] CommandRefusal),
    #[error(
        "the snapshot is of a cluster with ACLs, and this cluster has none, so anybody could read its keys and tokens. \
         Enable ACLs first, or add -force (?force)"
    )]
    WouldBeOpen,
    #[error("this agent does not use the servers of the new cluster yet. Restore the snapshot on one of them")]
    AgentWaits,
    /// With the reasons of the servers.
    #[error(
        "the snapshot was not restored, because no server has saved the present state ({0}). To restore without a way \
         back, add -skip-backup (?skip-backup)"
    )]
    NoBackup(String),
    /// Its pieces could not be committed.
    #[error("{0}: the snapshot was not restored")]
    Propose(ClusterError),
    /// The last step may have been committed.
    #[error("{0}: whether the snapshot was restored is not known")]
    OutcomeUnknown(ClusterError),
}

/// The safeguards that a restore does without.
#[derive(Clone, Copy, Debug)]
pub struct RestoreOptions {
    /// Whether a cluster without access control takes the snapshot of one with it.
    pub is_forced: bool,
    pub skips_backup: bool,
}

/// What the operator has to know about a restore.
#[derive(Debug)]
pub struct RestoreReport {
    /// The kinds of Consul's records that were skipped.
    pub skipped: SkippedRecords,
    /// Lines about the saved former state.
    pub backups: Vec<String>,
    /// Lines about tokens and hosts.
    pub notes: Vec<String>,
}

/// Takes a snapshot of a server's catalog.
pub(super) async fn save(server: &ServerRole, stale: bool) -> Result<SnapshotStream, SnapshotError> {
    let permit = server.snapshot_permits.clone().try_acquire_owned().map_err(|_| SnapshotError::Busy)?;
    if !stale {
        server.linearize().await?;
    } else if !server.node.catalog.is_ready() {
        return Err(SnapshotError::NoLeader(ClusterError::NoLeader));
    }
    let status = server.consensus.status();
    let archive = server.archive();
    let freshness = SnapshotFreshness {
        index: archive.index().max(1),
        known_leader: status.leader.is_some(),
        last_contact: if stale { status.last_contact.unwrap_or_default() } else { Duration::ZERO },
    };
    let (sender, content) = mpsc::channel(WAITING);
    server.node.tasks.spawn(write(archive, sender, permit));
    Ok(SnapshotStream { freshness, content })
}

async fn write(archive: Archive, to: mpsc::Sender<io::Result<Bytes>>, _permit: OwnedSemaphorePermit) {
    let output = ChunkWriter { to: to.clone(), chunk: BytesMut::with_capacity(CHUNK) };
    let result = usher_platform::blocking::run(move || archive.write(output)?.flush()).await;
    if let Err(error) = result.and_then(|result| result) {
        // Fails if the receiver is gone, which is then the cause of this error.
        let _ = to.send(Err(error)).await;
    }
}

/// Sends the written bytes in chunks, as fast as the receiver takes them.
struct ChunkWriter {
    to: mpsc::Sender<io::Result<Bytes>>,
    chunk: BytesMut,
}

impl Write for ChunkWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.chunk.extend_from_slice(bytes);
        if self.chunk.len() >= CHUNK {
            self.flush()?;
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        let chunk = self.chunk.split().freeze();
        if chunk.is_empty() {
            return Ok(());
        }
        self.to.blocking_send(Ok(chunk)).map_err(|_| io::Error::from(io::ErrorKind::BrokenPipe))
    }
}

/// Node ids of the live agents.
struct LiveNodeIds(BTreeMap<NodeName, NodeId>);

impl LiveNodeIds {
    fn of(members: &[Member]) -> Self {
        let alive = members.iter().filter(|member| member.status == MemberStatus::Alive && !member.id().is_empty());
        Self(alive.map(|member| (member.node_name(), member.id().into())).collect())
    }

    /// Gives a node the id of the live agent with its name.
    fn remap_node_id(&self, record: &mut SnapshotRecord) {
        if let SnapshotRecord::Node { node, .. } = record
            && let Some(id) = self.0.get(&node.name)
            && !node.id.is_empty()
            && node.id != *id
        {
            Arc::make_mut(node).id.clone_from(id);
        }
    }
}

/// Replaces the catalog by that of a snapshot. `token` is the caller's.
pub(super) async fn restore(
    agent: &Inner,
    forwarder: &LeaderForwarder,
    token: Secret,
    file: File,
    options: RestoreOptions,
) -> Result<RestoreReport, SnapshotRestoreError> {
    if !agent.node.options.server && replacement::is_waiting(&agent.node) {
        return Err(SnapshotRestoreError::AgentWaits);
    }
    let file = Arc::new(file);
    let checked = file.clone();
    let read = |error: io::Error| ArchiveError::File(error);
    let CheckedArchive { info, skipped, has_tokens } =
        usher_platform::blocking::run(move || usher_archive::check(&mut FileFromStart::of(&checked)))
            .await
            .map_err(read)??;
    if has_tokens && !agent.pools.has_access_control() && !options.is_forced {
        return Err(SnapshotRestoreError::WouldBeOpen);
    }
    let restore = Uuid::new_v4();
    let replacing = async {
        let last = stage(forwarder, LiveNodeIds::of(&agent.pools.members_lan()), file, restore, info.index).await?;
        let backups = match options.skips_backup {
            true => Vec::new(),
            false => {
                backups::request_backups(&agent.node, restore, token).await.map_err(SnapshotRestoreError::NoBackup)?
            }
        };
        let notes = commit(forwarder, last).await.map_err(|failure| match failure {
            RestoreStepError::Refused(refusal) => SnapshotRestoreError::Refused(refusal),
            RestoreStepError::Propose(error) => SnapshotRestoreError::OutcomeUnknown(error),
        })?;
        let may_be_locked_out = !backups.is_empty() && !notes.is_empty() && agent.node.options.secure.is_none();
        Ok((backups, [notes, Vec::from_iter(may_be_locked_out.then(|| LOCKED_OUT.to_owned()))].concat()))
    };
    let restored = replacing.await;
    if let Err(error) = &restored {
        tracing::warn!(target: "agent.server", %error, "A snapshot was not restored");
        // If this fails the leader abandons the restore later.
        let _ = forwarder.propose_within(Command::Restore(RestoreStep::Abandon { restore }), Duration::ZERO).await;
    } else {
        tracing::info!(target: "agent.server", index = info.index, without = %skipped, "A snapshot was restored");
    }
    restored.map(|(backups, notes)| RestoreReport { skipped, backups, notes })
}

/// Commits all pieces, and returns the step that activates them.
async fn stage(
    forwarder: &LeaderForwarder,
    node_ids: LiveNodeIds,
    file: Arc<File>,
    restore: Uuid,
    index: u64,
) -> Result<RestoreStep, SnapshotRestoreError> {
    commit(forwarder, RestoreStep::Begin { restore }).await.map_err(not_done)?;
    let (sender, mut pieces) = mpsc::channel::<Arc<SnapshotPiece>>(WAITING);
    let reading = tasks::spawn(usher_platform::blocking::run(move || {
        let closed = |_| io::Error::from(io::ErrorKind::BrokenPipe);
        let adapt = |record: &mut SnapshotRecord| node_ids.remap_node_id(record);
        usher_archive::read_pieces(&mut FileFromStart::of(&file), adapt, |piece| {
            sender.blocking_send(piece).map_err(closed)
        })
    }));
    let mut number = 0;
    let mut checksum = 0;
    while let Some(piece) = pieces.recv().await {
        checksum = piece.extend_checksum(checksum);
        commit(forwarder, RestoreStep::Piece { restore, number, piece }).await.map_err(not_done)?;
        number += 1;
    }
    let read = reading.await.map_err(io::Error::other).and_then(|read| read);
    read.map_err(ArchiveError::File)??;
    Ok(RestoreStep::Finish { restore, pieces: number, checksum, index, keeps_members: false, wants_notes: true })
}

enum RestoreStepError {
    Refused(CommandRefusal),
    Propose(ClusterError),
}

fn not_done(failure: RestoreStepError) -> SnapshotRestoreError {
    match failure {
        RestoreStepError::Refused(refusal) => SnapshotRestoreError::Refused(refusal),
        RestoreStepError::Propose(error) => SnapshotRestoreError::Propose(error),
    }
}

/// Commits a step, and returns its notes. One that may have been committed is repeated, which then changes nothing.
async fn commit(forwarder: &LeaderForwarder, step: RestoreStep) -> Result<Vec<String>, RestoreStepError> {
    let note = |result| if let OperationResult::Note(note) = result { Some(note) } else { None };
    let notes = |results: Vec<OperationResult>| results.into_iter().filter_map(note).collect();
    let mut retries = Retries::within(STEP_RETRY_TIMEOUT, Backoff::constant(PAUSE));
    loop {
        let error = match forwarder.propose(Command::Restore(step.clone())).await {
            Ok(applied) => return applied.outcome.map(notes).map_err(RestoreStepError::Refused),
            Err(error) => error,
        };
        // A step may be repeated: the catalog knows it by its number.
        // A restore that finds no leader must not begin long after its caller has given up.
        let is_late = matches!(step, RestoreStep::Begin { .. })
            && matches!(error, ClusterError::NoLeader | ClusterError::Unreachable(_));
        if is_late || !error.is_transient() || !retries.wait().await {
            return Err(RestoreStepError::Propose(error));
        }
    }
}

/// Reads a file from its beginning, independent of its shared offset.
struct FileFromStart<'a> {
    file: &'a File,
    at: u64,
}

impl<'a> FileFromStart<'a> {
    fn of(file: &'a File) -> Self {
        Self { file, at: 0 }
    }
}

impl io::Read for FileFromStart<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = usher_platform::fs::FileExt::read_at(self.file, buffer, self.at)?;
        self.at += read as u64;
        Ok(read)
    }
}
