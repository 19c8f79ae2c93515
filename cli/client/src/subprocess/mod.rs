//! Child processes of commands and of the agent: starting them, ending a whole process group, and handling signals in
//! the meantime.
//!
//! Does not depend on its callers.

mod child_command;
mod signals;

pub use usher_platform::process::{ChildProcess, Signal};

pub use self::{
    child_command::{ChildCommand, describe_exit},
    signals::{end_after, exit_code, listen_for_signals, signal_exit_code},
};
