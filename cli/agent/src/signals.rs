//! Signals that an agent handles.

use std::io;

use usher_platform::process::{Signal, SignalListener};

use super::service_manager::ServiceManager;

/// Tells that the host shuts down, so that its instances leave DNS.
pub(crate) const HOST_SHUTS_DOWN: Signal = Signal::User2;

/// Listens for SIGINT (Ctrl-C) and SIGTERM, which shut the agent down, for SIGHUP, which reloads its configuration, and
/// for [`HOST_SHUTS_DOWN`]. Of several that have arrived, that one comes first.
pub(crate) fn listen(manager: &ServiceManager) -> io::Result<SignalListener> {
    let mut signals = vec![HOST_SHUTS_DOWN, Signal::Interrupt, Signal::Terminate, Signal::Hangup];
    signals.extend(manager.restarts_on_terminate.then_some(Signal::Quit));
    SignalListener::listen(&signals)
}

/// Name of a signal in the log.
pub(crate) fn name(signal: Signal) -> &'static str {
    match signal {
        Signal::Interrupt => "interrupt",
        Signal::Hangup => "hangup",
        Signal::Quit => "quit",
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
