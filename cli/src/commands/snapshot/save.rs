//! `usher snapshot save`: writes the snapshot to a temporary file, and renames it once it is verified.

use std::{
    ffi::OsStr,
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
    process::ExitCode,
};

use usher_client::{ApiClient, flags::ClusterFlags};
use usher_model::api::AgentSelf;
use usher_platform::{
    datadir::{create_file, sync_directory},
    fs::{rename, sync_all},
};

use crate::{
    commands::{CommandError, error::ErrorContext},
    output::{Output, progress::ProgressLine},
};

/// Save the state of the cluster to a file
///
/// The snapshot is written to a temporary file, verified and then renamed. With -stale any server may
/// respond, even without a leader. It does not replace a snapshot with a higher index, which is newer or of
/// another cluster.
///
/// Examples:
///     usher snapshot save backup.snap
///     usher snapshot save -append-filename=version,dc backup.snap
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, override_usage = "usher snapshot save [OPTIONS] FILE")]
pub struct Args {
    /// File to write.
    #[arg(value_name = "file")]
    files: Vec<String>,
    /// Insert these values of the queried agent before the file's extension: version, dc, node, status.
    #[arg(long, value_name = "parts", value_delimiter = ',')]
    append_filename: Vec<FilenamePart>,
    #[command(flatten)]
    pub(super) cluster: ClusterFlags,
}

/// Value that can be part of the file's name.
#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum FilenamePart {
    Version,
    Dc,
    Node,
    Status,
}

impl FilenamePart {
    /// Value for the queried agent.
    fn text_for(self, agent: &AgentSelf) -> &str {
        let leads = || agent.stats.get("consul").and_then(|stats| stats.get("leader")).is_some_and(|it| it == "true");
        match self {
            Self::Version => &agent.config.version,
            Self::Dc => &agent.config.datacenter,
            Self::Node => &agent.config.node_name,
            Self::Status if leads() => "leader",
            Self::Status => "follower",
        }
    }
}

/// Appends parts to a file's name: `backup.snap` with `a` and `b` becomes `backup-a-b.snap`.
fn append_to_filename(path: &Path, parts: &[&str]) -> PathBuf {
    let mut name = path.file_stem().unwrap_or_default().to_owned();
    parts.iter().for_each(|part| name.push(format!("-{part}")));
    let extension = path.extension().map(OsStr::to_owned);
    let mut path = path.with_file_name(name);
    if let Some(extension) = extension {
        path.as_mut_os_string().push(".");
        path.as_mut_os_string().push(extension);
    }
    path
}

pub(super) async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let mut path = PathBuf::from(super::file(&args.files)?);
    if !args.append_filename.is_empty() {
        let agent = client.agent_self().await.context("Error querying agent")?;
        let parts: Vec<&str> = args.append_filename.iter().map(|part| part.text_for(&agent)).collect();
        path = append_to_filename(&path, &parts);
    }
    let path = path.as_path();
    let mut snapshot = client.stream(client.cluster_request("/v1/snapshot")).await.context("Error saving snapshot")?;
    let failed = |error: io::Error| {
        CommandError::Other(format!("Error writing unverified snapshot file: {}: {error}", path.display()))
    };
    let mut unverified = UnverifiedFile::create_beside(path).map_err(failed)?;
    let mut progress = ProgressLine::new(None, "bytes");
    while let Some(bytes) = snapshot.next().await.context("Error saving snapshot")? {
        unverified.file.write_all(&bytes).map_err(failed)?;
        progress.add(bytes.len() as u64);
    }
    progress.finish();
    sync_all(&unverified.file).map_err(failed)?;
    let mut written = File::open(&unverified.path).map_err(failed)?;
    let info = usher_archive::inspect(&mut written)
        .map_err(|error| CommandError::Other(format!("Error verifying snapshot file: {error}")))?;
    check_replaceable(path, info.index)?;
    rename(&unverified.path, path).map_err(failed)?;
    // The new name is durable once the directory is synced.
    let directory = path.parent().filter(|it| !it.is_empty()).unwrap_or(Path::new("."));
    sync_directory(directory).map_err(failed)?;
    out.line(format!("Saved and verified snapshot to index {}", info.index))?;
    Ok(ExitCode::SUCCESS)
}

/// Protects a backup from `save` in place of `restore`, which is typed when the cluster is empty.
fn check_replaceable(path: &Path, index: u64) -> Result<(), CommandError> {
    let file = Some(path).filter(|path| path.is_file()).and_then(|path| File::open(path).ok());
    match file.and_then(|mut file| usher_archive::inspect(&mut file).ok()) {
        Some(former) if former.index > index => Err(CommandError::Other(format!(
            "{} has a snapshot at index {}, and this cluster is only at index {index}, so the file is unchanged. To restore \
             it, use 'usher snapshot restore'. To replace it, remove it first",
            path.display(),
            former.index
        ))),
        _ => Ok(()),
    }
}

/// A temporary file. It is removed on drop, unless it was renamed.
struct UnverifiedFile {
    path: PathBuf,
    file: File,
}

impl UnverifiedFile {
    fn create_beside(path: &Path) -> io::Result<Self> {
        let mut name = path.as_os_str().to_owned();
        name.push(format!(".unverified.{}", std::process::id()));
        let path = PathBuf::from(name);
        // Only the owner may read the file, because keys may be secrets.
        let file = create_file(&path)?;
        Ok(Self { path, file })
    }
}

impl Drop for UnverifiedFile {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.path);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_are_inserted_before_the_extension() {
        for (path, expected) in
            [("/b/x.snap", "/b/x-1.22.0-dc1.snap"), ("x", "x-1.22.0-dc1"), ("a.b.c", "a.b-1.22.0-dc1.c")]
        {
            assert_eq!(append_to_filename(Path::new(path), &["1.22.0", "dc1"]), Path::new(expected));
        }
    }
}
