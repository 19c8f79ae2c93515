//! Changes of commands for the bugs that a simulation reintroduces.

use usher_catalog::{command::Command, transaction::TxnOp};
use usher_platform::simulation::Bug;

/// Returns the command, without its conditions if that bug is reintroduced.
pub(crate) fn without_conditions(command: Command) -> Command {
    strip_conditions(command, Bug::UnconditionalWrites)
}

/// Returns the command for an expired lease, without its conditions if that bug is reintroduced.
pub(crate) fn without_expiry_conditions(command: Command) -> Command {
    strip_conditions(command, Bug::UnconditionalExpiry)
}

fn strip_conditions(command: Command, with: Bug) -> Command {
    match command {
        Command::Transaction(mut operations) if with.is_reintroduced() => {
            operations.retain(|operation| matches!(operation, TxnOp::Register(_) | TxnOp::Deregister(_)));
            Command::Transaction(operations)
        }
        command => command,
    }
}
