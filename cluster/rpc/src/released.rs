//! Errors in the two forms that the release before reads. Pure.
//!
//! Every error travels twice: as one of a few kinds that never change, and beside that as it is. The first form also serves
//! for a kind that the receiver does not know.

use serde::{Deserialize, Serialize};
use usher_catalog::{
    command::CommandRefusal,
    proposal::{AppliedCommand, ClusterError},
};

use super::message::{ApiResponse, RpcResponse};

/// The kinds of [`ClusterError`] of the first form.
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
            ReleasedError::Refused(text) => Self::Refused(text),
        }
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
    Some(AppliedCommand { index, outcome: outcome.map_err(|released| refusal.unwrap_or(released)) })
}

impl ApiResponse {
    /// Whether the request is refused because of its token.
    pub fn is_denial(&self) -> bool {
        self.status == 403 && self.denial == Some(true)
    }
}

#[cfg(test)]
mod tests {
    use usher_catalog::command::FailedOperation;
    use usher_model::permission::PermissionDenied;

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
    fn a_refusal_keeps_its_kind() {
        let outdated = CommandRefusal::Outdated("failed to set key \"a\", index is stale".to_owned());
        let transaction = CommandRefusal::Transaction(vec![FailedOperation::of(0, &outdated)]);
        let used = CommandRefusal::BootstrapUsed { reset_index: 5 };
        for refusal in [outdated, transaction, used, CommandRefusal::AccessorInUse] {
            let applied = AppliedCommand { index: 7, outcome: Err(refusal) };
            let sent = encode(&applied_response(applied.clone()), 1024).unwrap();
            assert_eq!(applied_command(decode(&sent).unwrap()), Some(applied));
        }
    }

    #[test]
    fn the_first_form_has_a_text() {
        let released = ReleasedError::Refused("Permission denied: no".to_owned());
        assert_eq!(decode::<ReleasedError>(&encode_error(&denied())).unwrap(), released);
        assert_eq!(&encode_error(&ClusterError::OutcomeUnknown)[..8], b"\x01\xa6Unsure");
    }
}
