//! Signals that an agent handles.

use std::io;

use usher_platform::process::{Signal, SignalListener};

/// Tells that the next stop is part of the host's shutdown, and no restart.
pub(crate) const HOST_SHUTS_DOWN: Signal = Signal::User2;

/// Listens for SIGINT (Ctrl-C) and SIGTERM, which shut the agent down, for SIGHUP, which reloads its configuration, and
/// for [`HOST_SHUTS_DOWN`]. Of several that have arrived, that one comes first.
pub(crate) fn listen() -> io::Result<SignalListener> {
    SignalListener::listen(&[HOST_SHUTS_DOWN, Signal::Interrupt, Signal::Terminate, Signal::Hangup])
}

/// Name of a signal in the log.
pub(crate) fn name(signal: Signal) -> &'static str {
    match signal {
        Signal::Interrupt => "interrupt",
        Signal::Hangup => "hangup",
        _ => "terminated",
    }
}

/// Waits for the next signal that requests a shutdown.
pub(crate) async fn next_termination(signals: &mut SignalListener) -> Signal {
    loop {
        let request = signals.next().await;
        if !matches!(request, Signal::Hangup | HOST_SHUTS_DOWN) {
            return request;
        }
    }
}
