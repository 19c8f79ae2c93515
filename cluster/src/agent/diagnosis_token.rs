//! The token with which the host's administrator reads this agent, also without a server.
//!
//! It is in a file of the data directory. Whoever can read that can also read the agent's own tokens and its catalog, so the
//! token gives nobody more data. Each start replaces it, so that the copies of a machine image do not share one.

use std::path::{PathBuf, absolute};

use futures_util::future::BoxFuture;
use usher_catalog::acl::Secret;
use usher_model::api::DiagnosisTokenView;
use usher_platform::datadir::StateFile;
use uuid::Uuid;

use super::Agent;

impl Agent {
    /// Writes a new token, if the agent has access control and a data directory. On a disk that fails, the former one stays.
    pub fn issue_diagnosis_token(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if !self.acl_resolver().settings().enabled {
                return;
            }
            let file = StateFile::unsynced(self.options().data_dir.as_deref(), DiagnosisTokenView::FILE_NAME);
            if let Err(error) = file.set(Some(Uuid::new_v4().to_string())).await {
                tracing::warn!(target: "agent", %error, "Cannot write a new token for the diagnosis of this host");
            }
            if let Some(secret) = file.read::<Uuid>().await {
                self.acl_resolver().accept_diagnosis_token(Secret::new(secret.to_string()));
            }
        })
    }

    /// The file with the token, and the fingerprint by which its reader knows that it is this agent's.
    pub fn diagnosis_token_file(&self) -> Option<(PathBuf, String)> {
        let file = absolute(self.options().data_dir.as_ref()?.join(DiagnosisTokenView::FILE_NAME)).ok()?;
        Some((file, self.acl_resolver().diagnosis_token()?.fingerprint()))
    }
}
