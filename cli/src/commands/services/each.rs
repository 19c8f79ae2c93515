//! Runs a command for several services, so that one that fails does not keep the others from their turn.

use std::process::ExitCode;

use usher_client::ClientError;

use crate::{
    commands::{error::CommandError, report_result},
    output::Output,
};

/// Prints each refusal, and fails at the end if there was one. Any other error, as without an agent, ends it at once.
pub(super) async fn for_each_service<T>(
    services: &[T],
    out: &mut Output,
    action: impl AsyncFn(&T, &mut Output) -> Result<(), CommandError>,
) -> Result<ExitCode, CommandError> {
    let mut code = ExitCode::SUCCESS;
    for service in services {
        match action(service, out).await {
            Err(
                error @ (CommandError::Request { source: ClientError::Status { .. }, .. } | CommandError::Other(_)),
            ) => {
                code = report_result(Err(error), out);
            }
            result => result?,
        }
    }
    Ok(code)
}
