//! A server's own backups: at an interval while its data changes, and just before each restore.
//!
//! ```text
//!   restore: all pieces are staged ─► each live server saves its state ─► one has done so ─► the last step replaces it
//! ```
//!
//! They are written from an immutable version of the catalog, on a blocking thread, so writes go on.

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt as _, stream::FuturesUnordered};
use tokio::time::{Instant, sleep, timeout_at};
use usher_archive::{BackupDirectory, BackupError};
use usher_catalog::{acl::Secret, proposal::ClusterError};
use usher_platform::{blocking, clock, conditions::ConditionKind};
use usher_rpc::message::{RpcRequest, RpcResponse};
use uuid::Uuid;

use super::replacement;
use crate::{context::NodeContext, role::ServerRole, server_member::ServerMember};

/// Pauses after the start, in which a server has other work, and after a failure.
const START_PAUSE: Duration = Duration::from_mins(1);
const RETRY_PAUSE: Duration = Duration::from_mins(5);
/// Time limit for a backup before a restore, which the leader abandons after two minutes without progress.
const SAVE_TIME: Duration = Duration::from_secs(100);
/// Further time for the other servers once the first has one.
const OTHERS_TIME: Duration = Duration::from_secs(5);

/// The reason why a server has written no backup.
#[derive(Debug, thiserror::Error)]
#[error(transparent)]
enum SaveError {
    Backup(#[from] BackupError),
    Thread(#[from] std::io::Error),
}

/// Runs until it is dropped.
pub(super) async fn run_schedule(server: Arc<ServerRole>) {
    let node = &server.node;
    let interval = node.options.backup_interval;
    let mut pause = START_PAUSE;
    while !interval.is_zero() {
        sleep(pause.min(interval)).await;
        // The empty catalog of a server that waits for its cluster or for a restore must not displace older backups.
        if !node.catalog.is_ready() || replacement::is_unused(node) {
            pause = START_PAUSE;
            continue;
        }
        let archive = server.archive();
        let saved = with_directory(&server, move |it| it.save_if_due(&archive, interval, clock::now())).await;
        node.conditions.set(ConditionKind::BackupFailing, "", saved.as_ref().err().map(ToString::to_string));
        pause = match saved {
            Ok(due_in) => due_in.unwrap_or(interval),
            Err(error) => {
                tracing::error!(target: "agent.server", %error, "The backup has failed");
                RETRY_PAUSE
            }
        };
    }
}

/// `None` on a server without a data directory.
async fn with_directory<T: Send + 'static>(
    server: &ServerRole,
    work: impl FnOnce(&mut BackupDirectory) -> Result<T, BackupError> + Send + 'static,
) -> Result<Option<T>, SaveError> {
    let Some(directory) = &server.backups else { return Ok(None) };
    let mut directory = directory.clone().lock_owned().await;
    Ok(Some(blocking::run(move || work(&mut directory)).await??))
}

/// Saves the state that this restore is about to replace, and returns the path of its file.
pub(super) async fn save_before_restore(server: &ServerRole, restore: Uuid) -> Result<Option<String>, ClusterError> {
    server.linearize().await?;
    let archive = server.archive();
    // Checked afterwards, so the archive is from before the restore's last step.
    if server.node.catalog.load().restore_progress().is_none_or(|staged| staged.restore != restore) {
        return Err(ClusterError::refused("the restore has ended"));
    }
    let saved = with_directory(server, move |directory| directory.save_before_restore(&archive, clock::now())).await;
    let path = saved.map_err(ClusterError::refused)?.map(|path| path.display().to_string());
    if let Some(path) = &path {
        tracing::info!(target: "agent.server", path, "Saved the state from before a restore");
    }
    Ok(path)
}

/// Has the live servers save their state. Returns lines for the operator, or the reasons if no server has done so.
pub(super) async fn request_backups(node: &NodeContext, restore: Uuid, token: Secret) -> Result<Vec<String>, String> {
    let request = RpcRequest::BackUp { restore, token };
    let servers = node.servers.all().into_iter().filter(ServerMember::is_alive);
    let ask =
        async |server: ServerMember| (server.name, node.connections.call(server.address, &request, SAVE_TIME).await);
    let mut calls: FuturesUnordered<_> = servers.map(ask).collect();
    let (mut files, mut failures) = (Vec::new(), Vec::new());
    let mut deadline = Instant::now() + 2 * SAVE_TIME;
    while let Ok(Some((name, response))) = timeout_at(deadline, calls.next()).await {
        match response {
            Ok(RpcResponse::Backup(path)) => {
                files.push(path.map(|path| format!("    on {name}: {path}")));
                deadline = deadline.min(Instant::now() + OTHERS_TIME);
            }
            Ok(_) => failures.push(format!("{name}: the response does not match the request")),
            Err(error) => failures.push(format!("{name}: {error}")),
        }
    }
    if files.is_empty() {
        return Err(if failures.is_empty() { "none is alive".to_owned() } else { failures.join("; ") });
    }
    let mut lines: Vec<String> = files.into_iter().flatten().collect();
    lines.sort_unstable();
    if !lines.is_empty() {
        lines.insert(0, "To undo this, restore the backup of the former state:".to_owned());
    }
    lines.extend(failures.into_iter().map(|failure| format!("No backup on {failure}")));
    Ok(lines)
}
