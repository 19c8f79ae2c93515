//! Runs the steps of a command for several instances, so that one that fails does not keep the others from their turn.

use std::process::ExitCode;

use serde::Serialize;
use usher_client::ClientError;

use crate::{
    commands::{error::CommandError, format::FormatFlags, report_result},
    output::Output,
};

/// The instances of a command, each with what has become of it.
pub(super) struct InstanceBatch<'a, T> {
    instances: Vec<(&'a T, InstanceOutcome)>,
    format: FormatFlags,
    code: ExitCode,
}

/// An entry of the result with `-format=json`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct InstanceOutcome {
    #[serde(rename = "ID")]
    id: String,
    /// `None` if an older agent does not tell.
    pub(super) changed: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
}

impl<'a, T> InstanceBatch<'a, T> {
    pub(super) fn new(instances: &'a [T], id_of: fn(&T) -> String, format: FormatFlags, out: &mut Output) -> Self {
        if format.is_json() {
            out.omit_steps();
        }
        let outcome = |instance| InstanceOutcome { id: id_of(instance), changed: Some(false), error: None };
        Self {
            instances: instances.iter().map(|instance| (instance, outcome(instance))).collect(),
            format,
            code: ExitCode::SUCCESS,
        }
    }

    /// Takes a step for those that have not failed, and prints each refusal. Any other error, as without an agent, ends
    /// the command.
    pub(super) async fn for_each(
        &mut self,
        out: &mut Output,
        step: impl AsyncFn(&T, &mut InstanceOutcome, &mut Output) -> Result<(), CommandError>,
    ) -> Result<(), CommandError> {
        for (instance, outcome) in self.instances.iter_mut().filter(|(_, outcome)| outcome.error.is_none()) {
            match step(instance, outcome, out).await {
                Err(
                    error @ (CommandError::Request { source: ClientError::Status { .. }, .. } | CommandError::Other(_)),
                ) => {
                    outcome.error = Some(error.to_string());
                    self.code = report_result(Err(error), out);
                }
                result => result?,
            }
        }
        Ok(())
    }

    /// Whether an instance has not failed.
    pub(super) fn has_any_left(&self) -> bool {
        self.instances.iter().any(|(_, outcome)| outcome.error.is_none())
    }

    /// Prints the result, and fails if an instance has.
    pub(super) fn finish(self, out: &mut Output) -> Result<ExitCode, CommandError> {
        let outcomes = Vec::from_iter(self.instances.into_iter().map(|(_, outcome)| outcome));
        self.format.print_if_json(out, &outcomes)?;
        Ok(self.code)
    }
}
