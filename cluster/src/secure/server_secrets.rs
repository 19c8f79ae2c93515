//! A secured server's files follow the rotations in the catalog.

use std::{sync::Arc, time::Duration};

use usher_catalog::Topic;
use usher_platform::backoff::Backoff;

use crate::{
    role::ServerRole,
    secure::{SecureDirectory, SecureError, own_secrets::OwnSecrets},
};

/// Pauses after a failure.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(250), Duration::from_secs(5));

/// Runs until it is dropped.
pub(super) async fn follow_rotations(server: Arc<ServerRole>, own: OwnSecrets) {
    let mut changes = own.node.catalog.watch(Topic::Rotation);
    let mut pauses = PAUSES;
    loop {
        let table = own.node.catalog.state().rotations().clone();
        if table.replaced.is_empty() {
            own.node.secrets_problem.lock().clear();
            changes.changed().await;
        // A server that replays the log passes rotations whose secrets are older than its own.
        } else if server.linearize().await.is_err() {
            pauses.wait().await;
        } else if let Err(error) = follow(&own).await {
            let problem = format!("it cannot install new secrets: {error}");
            if std::mem::replace(&mut *own.node.secrets_problem.lock(), problem.clone()) != problem {
                tracing::error!(target: "agent.server", %error, "This server cannot install new secrets, retrying");
            }
            pauses.wait().await;
        } else {
            own.node.secrets_problem.lock().clear();
            pauses.reset();
            changes.changed().await;
        }
    }
}

async fn follow(own: &OwnSecrets) -> Result<(), SecureError> {
    let table = own.node.catalog.state().rotations().clone();
    let has_former = own.with_directory(SecureDirectory::trusts_former_authorities).await?;
    if let Some(secrets) = table.current.as_ref().and_then(|rotation| rotation.secrets.clone()) {
        return own.change(move |directory| directory.use_secrets(&secrets)).await;
    }
    if table.last.is_some() && has_former {
        own.change(SecureDirectory::finish_rotation).await?;
        tracing::info!(target: "agent.server", "The secrets are replaced: this server trusts only the new CA");
    }
    Ok(())
}
