//! `usher snapshot restore`: uploads a snapshot to the agent, which replaces the state of the cluster.

use std::process::ExitCode;

use futures_util::stream;
use http_body_util::StreamBody;
use hyper::body::Frame;
use tokio::io::AsyncReadExt;
use usher_client::{ApiClient, flags::ClusterFlags};

use crate::{
    commands::{CommandError, error::ErrorContext},
    output::{Output, progress::ProgressLine},
};

/// Maximum size of a chunk in bytes.
const CHUNK: usize = 64 * 1024;

/// Replace the state of the cluster with a snapshot
///
/// All changes since the snapshot are lost, except that agents register the
/// services of their hosts again. Either all servers get the new state or, after
/// an error, none. A secured cluster keeps its own tokens, its hosts and its
/// tickets. Deleted tokens that the restore brings back are listed.
///
/// Each server first saves the present state. The command names these files, with
/// which you can undo the restore.
///
/// Examples:
///     usher snapshot restore backup.snap
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, override_usage = "usher snapshot restore [OPTIONS] FILE")]
pub struct Args {
    /// Restore the snapshot of a cluster with ACLs even if this cluster has none.
    #[arg(long)]
    force: bool,
    /// Do not save the present state, for example on a full disk. The restore is then final.
    #[arg(long)]
    skip_backup: bool,
    /// Snapshot file.
    #[arg(value_name = "file")]
    files: Vec<String>,
    #[command(flatten)]
    pub(super) cluster: ClusterFlags,
}

pub(super) async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let file = super::open(super::file(&args.files)?)?;
    let progress = ProgressLine::new(file.metadata().ok().map(|it| it.len()), "bytes");
    let chunks = stream::unfold((tokio::fs::File::from_std(file), progress), async |(mut file, mut progress)| {
        let mut chunk = bytes::BytesMut::with_capacity(CHUNK);
        match file.read_buf(&mut chunk).await {
            Ok(0) => {
                progress.finish();
                None
            }
            Ok(length) => {
                progress.add(length as u64);
                Some((Ok(Frame::data(chunk.freeze())), (file, progress)))
            }
            Err(error) => Some((Err(error), (file, progress))),
        }
    });
    let mut request = client.leader_request("/v1/snapshot").with_flag("backups");
    for (flag, is_set) in [("force", args.force), ("skip-backup", args.skip_backup)] {
        if is_set {
            request = request.with_flag(flag);
        }
    }
    let response = client.upload(request, StreamBody::new(chunks)).await.context("Error restoring snapshot")?;
    out.line("Restored snapshot")?;
    let message = String::from_utf8_lossy(&response);
    if !message.trim().is_empty() {
        out.problem(message.trim());
    }
    Ok(ExitCode::SUCCESS)
}
