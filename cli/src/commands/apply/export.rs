//! `usher apply -export`: writes the stored objects into one file for each kind.

use std::{fs, io, path::Path, process::ExitCode};

use usher_client::ClientError;
use usher_model::permission::PermissionDenied;
use usher_syntax::counted;

use super::{
    cluster::{ACLS_DISABLED, Cluster},
    files,
    kinds::KINDS,
    object::{DeclaredObjects, Owner, StoredObject, StoredObjects},
};
use crate::{commands::CommandError, output::Output};

pub(super) async fn run(directory: &Path, cluster: &Cluster<'_>, out: &mut Output) -> Result<ExitCode, CommandError> {
    let stored = read_permitted(cluster, out).await?;
    let failed =
        |path: &Path, error: io::Error| CommandError::Other(format!("Error writing {}: {error}", path.display()));
    fs::create_dir_all(directory).map_err(|error| failed(directory, error))?;
    if let Some(file) = files::list(directory)?.iter().find(|file| files::is_declaration(file)) {
        let file = file.display();
        return Err(CommandError::Usage(format!(
            "{file} exists. Export into a directory without .hcl and .json files."
        )));
    }
    let exported: Vec<_> = stored.values().filter(|stored| stored.owner == Owner::Files).collect();
    for kind in KINDS {
        let blocks: Vec<_> = exported.iter().filter(|it| it.object.kind == kind).map(|it| block(it)).collect();
        if !blocks.is_empty() {
            let file = directory.join(kind.keyword).with_extension("hcl");
            fs::write(&file, blocks.join("\n")).map_err(|error| failed(&file, error))?;
            out.step(format!("Wrote {} to {}", counted(blocks.len(), "object"), file.display()))?;
        }
    }
    if exported.is_empty() {
        out.step("The cluster has nothing to export that this token may read.")?;
    }
    Ok(ExitCode::SUCCESS)
}

/// The objects of the kinds that the cluster has and the token may read.
async fn read_permitted(cluster: &Cluster<'_>, out: &mut Output) -> Result<StoredObjects, CommandError> {
    let mut all = StoredObjects::new();
    for kind in KINDS {
        match cluster.read(&[kind], &[kind], &DeclaredObjects::new()).await {
            Err(CommandError::Request { source: ClientError::Status { code: ACLS_DISABLED, .. }, .. }) => {}
            Err(CommandError::Request { source: ClientError::Status { code: 403, text }, .. })
                if PermissionDenied::is_for_known_token(&text) =>
            {
                out.problem(format!("Skipping the objects of kind {}: the token may not read them", kind.keyword));
            }
            result => all.extend(result?),
        }
    }
    Ok(all)
}

fn block(stored: &StoredObject) -> String {
    let comment = stored.omitted.map_or_default(|part| format!("# Without {part}, which applying leaves in place.\n"));
    comment + &stored.object.to_hcl()
}
