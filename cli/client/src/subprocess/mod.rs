//! Child processes of commands and of the agent: starting them, ending a whole process group, and handling signals in
//! the meantime.
//!
//! Does not depend on its callers.

mod child_command;
mod child_process;
mod signals;

pub use self::{
    child_command::{ChildCommand, describe_exit},
    child_process::ChildProcess,
    signals::{CommandSignals, SIGNAL_EXIT_BASE, signal_exit_code},
};
