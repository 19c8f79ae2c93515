//! Signals that an agent handles.

use std::io;

use tokio::signal::unix::{Signal, SignalKind, signal};

/// Action that a signal requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AgentSignal {
    /// SIGINT (Ctrl-C): shut down.
    Interrupt,
    /// SIGTERM: shut down.
    Terminate,
    /// SIGHUP: reload the configuration.
    Reload,
}

impl AgentSignal {
    /// Name of the signal in the log.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Interrupt => "interrupt",
            Self::Terminate => "terminated",
            Self::Reload => "hangup",
        }
    }
}

/// Listens for signals.
pub(crate) struct AgentSignals {
    interrupt: Signal,
    terminate: Signal,
    hangup: Signal,
}

impl AgentSignals {
    /// Starts listening. From then on these signals do not end the process by themselves.
    pub(crate) fn listen() -> io::Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
            hangup: signal(SignalKind::hangup())?,
        })
    }

    /// Waits for the next signal.
    pub(crate) async fn next(&mut self) -> AgentSignal {
        tokio::select! {
            _ = self.interrupt.recv() => AgentSignal::Interrupt,
            _ = self.terminate.recv() => AgentSignal::Terminate,
            _ = self.hangup.recv() => AgentSignal::Reload,
        }
    }

    /// Waits for the next signal that requests a shutdown.
    pub(crate) async fn next_termination(&mut self) -> AgentSignal {
        loop {
            let request = self.next().await;
            if request != AgentSignal::Reload {
                return request;
            }
        }
    }
}
