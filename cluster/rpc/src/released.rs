//! Errors to and from agents of 0.1.0, which know most of them only by their text. Pure.
//!
//! Every error travels twice: in the form that those agents read, and beside that as it is. This is the one place that
//! tells errors by their wording, and it does so only if the second form is missing.

use serde::{Deserialize, Serialize};
use usher_catalog::{
    command::CommandRefusal,
    proposal::{AppliedCommand, ClusterError},
};
use usher_model::permission::PermissionDenied;

use super::message::{ApiResponse, RpcResponse};

/// The kinds of [`ClusterError`] that those agents know.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ReleasedError {
    NoLeader,
    NotLeader,
    Unsure,
    Refused(String),
    Busy,
    Unknown,
}

impl ReleasedError {
    pub(super) fn of(error: &ClusterError) -> Self {
        match error {
            ClusterError::NoLeader => Self::NoLeader,
            ClusterError::NotLeader(_) => Self::NotLeader,
            ClusterError::OutcomeUnknown | ClusterError::Lost(_) => Self::Unsure,
            ClusterError::Busy => Self::Busy,
            ClusterError::UnknownRequest => Self::Unknown,
            ClusterError::Stopped(reason) => Self::Refused(reason.clone()),
            error => Self::Refused(error.to_string()),
        }
    }
}

impl From<ReleasedError> for ClusterError {
    fn from(error: ReleasedError) -> Self {
        match error {
            ReleasedError::NoLeader => Self::NoLeader,
            ReleasedError::NotLeader => Self::NotLeader(None),
            ReleasedError::Unsure => Self::OutcomeUnknown,
            ReleasedError::Busy => Self::Busy,
            ReleasedError::Unknown => Self::UnknownRequest,
            ReleasedError::Refused(text) => PermissionDenied::parse(&text).map_or(Self::Refused(text), Self::Denied),
        }
    }
}

/// The error of a host's request to join, which those servers send as a text whatever its kind.
pub(super) fn join_error(text: String) -> ClusterError {
    let transient = [ClusterError::NoLeader, ClusterError::NotLeader(None), ClusterError::OutcomeUnknown];
    match transient.iter().any(|error| error.to_string() == text) || text.starts_with("rpc error: ") {
        true => ClusterError::Unreachable(text),
        false => ClusterError::Refused(text),
    }
}

/// The response to a `Propose` request.
pub fn applied_response(AppliedCommand { index, outcome }: AppliedCommand) -> RpcResponse {
    let refusal = outcome.as_ref().err().cloned();
    let released = |refusal| match refusal {
        CommandRefusal::Outdated(text) => CommandRefusal::Unmet(text),
        CommandRefusal::AccessorInUse | CommandRefusal::BootstrapUsed { .. } => {
            CommandRefusal::Invalid(refusal.to_string())
        }
        refusal => refusal,
    };
    RpcResponse::Applied { index, outcome: outcome.map_err(released), refusal }
}

/// The result in the response to a `Propose` request; `None` for another response.
pub fn applied_command(response: RpcResponse) -> Option<AppliedCommand> {
    let RpcResponse::Applied { index, outcome, refusal } = response else { return None };
    Some(AppliedCommand { index, outcome: outcome.map_err(|released| refusal.unwrap_or_else(|| by_wording(released))) })
}

fn by_wording(refusal: CommandRefusal) -> CommandRefusal {
    let is_outdated = |text: &str| {
        text.ends_with("index is stale")
            || ["Missing node registration", "Missing service registration"].contains(&text)
            || text == CommandRefusal::Stale.to_string()
    };
    match refusal {
        CommandRefusal::Unmet(text) if is_outdated(&text) => CommandRefusal::Outdated(text),
        CommandRefusal::Invalid(text) if text == CommandRefusal::AccessorInUse.to_string() => {
            CommandRefusal::AccessorInUse
        }
        CommandRefusal::Invalid(text) => {
            let reset_index =
                text.split_once("(reset index: ").and_then(|(_, rest)| rest.strip_suffix(')')?.parse().ok());
            reset_index
                .map_or(CommandRefusal::Invalid(text), |reset_index| CommandRefusal::BootstrapUsed { reset_index })
        }
        CommandRefusal::Transaction(mut failed) => {
            failed.iter_mut().for_each(|operation| operation.is_stale = is_outdated(&operation.reason));
            CommandRefusal::Transaction(failed)
        }
        refusal => refusal,
    }
}

impl ApiResponse {
    /// Whether the request is refused because of its token.
    pub fn is_denial(&self) -> bool {
        let by_wording = || PermissionDenied::parse(&String::from_utf8_lossy(&self.body)).is_some();
        self.status == 403 && self.denial.unwrap_or_else(by_wording)
    }
}

#[cfg(test)]
mod tests {
    use usher_catalog::command::{CommandOutcome, FailedOperation};

    use super::*;
    use crate::wire::{decode, decode_error, encode, encode_error};

    fn denied() -> ClusterError {
        PermissionDenied::with_reason("no").into()
    }

    #[test]
    fn an_error_keeps_its_kind_whatever_its_text() {
        let misleading = ClusterError::refused(denied());
        for error in
            [denied(), misleading, ClusterError::RateLimited, ClusterError::UnknownDatacenter, ClusterError::Busy]
        {
            assert_eq!(decode_error(&encode_error(&error)).unwrap(), error);
        }
    }

    #[test]
    fn a_server_that_stopped_may_have_committed() {
        let received = decode_error(&encode_error(&ClusterError::Stopped("the disk failed".to_owned()))).unwrap();
        assert_eq!(received, ClusterError::OutcomeUnknown);
    }

    #[test]
    fn released_agents_get_and_send_texts() {
        let released = ReleasedError::Refused("Permission denied: no".to_owned());
        assert_eq!(decode::<ReleasedError>(&encode_error(&denied())).unwrap(), released);
        assert_eq!(decode_error(&encode(&released, 1024).unwrap()).unwrap(), denied());
        assert_eq!(&encode_error(&ClusterError::OutcomeUnknown)[..8], b"\x01\xa6Unsure");
    }

    #[test]
    fn refusals_survive_the_way_through_a_released_server() {
        #[derive(Serialize, Deserialize)]
        enum ReleasedResponse {
            Applied { index: u64, outcome: CommandOutcome },
        }
        let outdated = CommandRefusal::Outdated("failed to set key \"a\", index is stale".to_owned());
        let unmet = CommandRefusal::Unmet("key \"a\" doesn't exist".to_owned());
        let transaction =
            CommandRefusal::Transaction(vec![FailedOperation::of(0, &outdated), FailedOperation::of(1, &unmet)]);
        let used = CommandRefusal::BootstrapUsed { reset_index: 5 };
        for refusal in [outdated, unmet, transaction, used, CommandRefusal::AccessorInUse] {
            let applied = AppliedCommand { index: 7, outcome: Err(refusal.clone()) };
            let sent = encode(&applied_response(applied.clone()), 1024).unwrap();
            assert_eq!(applied_command(decode(&sent).unwrap()), Some(applied.clone()));

            let ReleasedResponse::Applied { index, mut outcome } = decode(&sent).unwrap();
            match &mut outcome {
                Err(CommandRefusal::Transaction(failed)) => failed.iter_mut().for_each(|it| it.is_stale = false),
                Err(CommandRefusal::Unmet(text) | CommandRefusal::Invalid(text)) => {
                    assert_eq!(*text, refusal.to_string())
                }
                other => panic!("released agents do not know {other:?}"),
            }
            let passed_on = encode(&ReleasedResponse::Applied { index, outcome }, 1024).unwrap();
            assert_eq!(applied_command(decode(&passed_on).unwrap()), Some(applied));
        }
    }
}
