//! Lets the host's administrator run the commands for diagnosis without a token: they use the one in the agent's data directory.

use std::{path::Path, process::ExitCode, time::Duration};

use tokio::time::timeout;
use usher_catalog::acl::Secret;
use usher_client::ApiClient;
use usher_model::api::DiagnosisTokenView;

use super::{CommandError, block_on};

/// The agent responds without asking a server. If it hangs, the command's own request reports that.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs a command that only reads, with the diagnosis token if the user has given no other.
pub(super) fn run(
    mut client: ApiClient,
    command: impl AsyncFnOnce(&ApiClient) -> Result<ExitCode, CommandError>,
) -> Result<ExitCode, CommandError> {
    block_on(async move {
        if client.token().is_empty()
            && let Ok(Ok(view)) =
                timeout(LOOKUP_TIMEOUT, client.get(client.agent_request(DiagnosisTokenView::PATH))).await
            && is_readable_token(&view)
        {
            client.follow_token_file(view.file.into()).map_err(CommandError::Client)?;
        }
        command(&client).await
    })
}

/// Whether this user can read the token. The fingerprint keeps any other server from having a file sent to it.
fn is_readable_token(DiagnosisTokenView { file, fingerprint }: &DiagnosisTokenView) -> bool {
    let file = Path::new(file);
    file.ends_with(DiagnosisTokenView::FILE_NAME)
        && file.is_file()
        && std::fs::read_to_string(file).is_ok_and(|secret| Secret::new(secret).fingerprint() == *fingerprint)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_gets_only_a_token_that_it_knows() {
        let directory = tempfile::tempdir().unwrap();
        let is_sent = |name: &str, known: &str| {
            let file = directory.path().join(name);
            std::fs::write(&file, "secret").unwrap();
            let fingerprint = Secret::from(known).fingerprint();
            is_readable_token(&DiagnosisTokenView { file: file.display().to_string(), fingerprint })
        };
        assert!(is_sent("diagnosis-token", "secret"));
        assert!(!is_sent("diagnosis-token", "other") && !is_sent("token", "secret"));
    }
}
