//! The state of `-exec`, and the one function that changes it. Pure.
//!
//! ```text
//!   Registering ─► Serving ─ SIGTERM ─► Draining ─ its time, or a second signal ─► Stopping
//!        │            │                    │                                          │
//!     a signal        └────────────────────┴────────── the program ends ──────────────┴─► Leaving
//! ```

use std::{mem, time::Duration};

use usher_client::subprocess::Signal;
use usher_syntax::duration;

/// Number of renewals during a lease, so that a single lost one has no effect.
const RENEWALS: u32 = 3;
/// Number of retries during a lease while requests fail. The pause between them has limits that spare the agent.
const RETRIES: u32 = 20;
const MIN_RETRY: Duration = Duration::from_millis(50);
const MAX_RETRY: Duration = Duration::from_secs(1);
/// Pause between attempts to drain or to deregister.
const LEAVING_RETRY: Duration = Duration::from_millis(100);
/// Shortest time limit of a request.
const MIN_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum time for the deregistration at the end. After that, the lease expires.
const DEREGISTER_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LeaseRequest {
    /// The registration for which the program waits, while the cluster can decide on it.
    RegisterFirst,
    Register,
    Renew,
    Drain,
    Deregister,
}

#[derive(Debug)]
pub(super) enum LeaseOutcome {
    /// With the agent's warnings.
    Done(Vec<String>),
    /// The agent has lost the instance.
    Forgotten,
    /// It was never registered, or somebody has drained and deregistered it.
    Absent,
    Failed(String),
}

#[derive(Debug)]
pub(super) enum ExecEvent {
    Responded(LeaseRequest, LeaseOutcome),
    Signalled(Signal),
    TimeIsUp,
    ProgramEnded,
}

#[derive(Debug)]
pub(super) enum ExecAction {
    /// Send a request after a pause, in place of a pending one.
    Send(LeaseRequest, Duration),
    SetTimer(Duration),
    StartProgram,
    Forward(Signal),
    Tell(String),
    Exit,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ExecPhase {
    #[default]
    Registering,
    Serving,
    Draining,
    Stopping,
    Leaving,
}

#[derive(Debug, Default)]
pub(super) struct ExecMachine {
    name: String,
    id: String,
    lease: Duration,
    drain: Duration,
    phase: ExecPhase,
    /// Whether the agent has confirmed what the phase began with: the registration, or the draining.
    is_confirmed: bool,
    /// The reason why the requests since the last success have failed.
    problem: Option<String>,
    /// The signal by which this command was stopped.
    pub(super) stop_signal: Option<Signal>,
    actions: Vec<ExecAction>,
}

/// An agent that waits for a leader has started the lease already, so attempts follow each other as renewals do.
pub(super) fn request_timeout(lease: Duration) -> Duration {
    (lease / RENEWALS).max(MIN_TIMEOUT)
}

impl ExecMachine {
    /// Its first event is the response to [`LeaseRequest::RegisterFirst`], or a signal.
    pub(super) fn new(name: &str, id: &str, lease: Duration, drain: Duration) -> Self {
        Self { name: name.to_owned(), id: id.to_owned(), lease, drain, ..Self::default() }
    }

    /// The transition function.
    pub(super) fn next(&mut self, event: ExecEvent) -> Vec<ExecAction> {
        use ExecEvent::{ProgramEnded, Responded, Signalled, TimeIsUp};
        use ExecPhase::{Draining, Leaving, Registering, Serving};
        match (self.phase, event) {
            (Registering, Responded(request, outcome)) => {
                self.phase = Serving;
                self.follow(request, outcome);
                self.actions.push(ExecAction::StartProgram);
            }
            (Leaving, Responded(_, LeaseOutcome::Done(_) | LeaseOutcome::Absent)) => {
                self.actions.push(ExecAction::Exit)
            }
            (_, Responded(request, outcome)) => self.follow(request, outcome),
            (Registering, Signalled(signal)) => {
                self.stop_signal = Some(signal);
                self.leave();
            }
            (Serving, Signalled(Signal::Terminate)) => {
                self.stop_signal = Some(Signal::Terminate);
                self.begin(Draining, LeaseRequest::Drain, self.drain.max(MIN_TIMEOUT));
            }
            (Draining, Signalled(Signal::Terminate | Signal::Interrupt | Signal::Quit)) => self.stop_program(),
            // A service manager may signal both processes at once.
            (Leaving, Signalled(signal)) => _ = self.stop_signal.get_or_insert(signal),
            (_, Signalled(signal)) => self.actions.push(ExecAction::Forward(signal)),
            (Draining, TimeIsUp) => {
                if !self.is_confirmed {
                    self.tell(format!("Error draining service \"{}\": {}", self.id, self.reason()));
                }
                self.stop_program();
            }
            (Leaving, TimeIsUp) => {
                let (id, reason) = (&self.id, self.reason());
                self.tell(format!(
                    "Error deregistering service \"{id}\": {reason}. DNS stops returning it when its lease expires."
                ));
                self.actions.push(ExecAction::Exit);
            }
            (_, TimeIsUp) => {}
            (_, ProgramEnded) => self.leave(),
        }
        mem::take(&mut self.actions)
    }

    /// Chooses the request after one with this outcome.
    fn follow(&mut self, request: LeaseRequest, outcome: LeaseOutcome) {
        use LeaseRequest::{Deregister, Drain, Register, RegisterFirst, Renew};
        let (name, id) = (self.name.clone(), self.id.clone());
        let retry_pause = (self.lease / RETRIES).clamp(MIN_RETRY, MAX_RETRY);
        let (next, pause) = match (request, outcome) {
            (_, LeaseOutcome::Done(warnings)) => {
                self.confirm(request, warnings);
                (Renew, self.lease / RENEWALS)
            }
            (_, LeaseOutcome::Absent) if self.phase == ExecPhase::Draining => return self.stop_program(),
            (Drain, LeaseOutcome::Absent) => return,
            (_, LeaseOutcome::Absent) => {
                return self.tell(format!("Service \"{id}\" was drained and deregistered. The process keeps running."));
            }
            (_, LeaseOutcome::Forgotten) => {
                self.report("it is lost", format!("The agent has lost service \"{id}\": registering it again."));
                (Register, Duration::ZERO)
            }
            (Drain | Deregister, LeaseOutcome::Failed(reason)) => {
                self.problem = Some(reason);
                (request, LEAVING_RETRY)
            }
            (RegisterFirst, LeaseOutcome::Failed(reason)) => {
                self.report(
                    &reason,
                    format!("Warning: service \"{name}\" starts now, and is registered as soon as possible: {reason}"),
                );
                (Register, retry_pause)
            }
            (Register | Renew, LeaseOutcome::Failed(reason)) => {
                let doing = if request == Renew { "renewing the lease of" } else { "registering" };
                self.report(&reason, format!("Error {doing} service \"{id}\": {reason}. Trying again."));
                (request, retry_pause)
            }
        };
        self.actions.push(ExecAction::Send(next, pause));
    }

    fn confirm(&mut self, request: LeaseRequest, warnings: Vec<String>) {
        let had_problem = self.problem.take().is_some();
        match (mem::replace(&mut self.is_confirmed, true), request) {
            (true, _) if had_problem => self.tell(format!("The lease of service \"{}\" is renewed again.", self.id)),
            (true, _) => {}
            (false, LeaseRequest::Drain) if self.phase != ExecPhase::Draining => {}
            (false, LeaseRequest::Drain) if self.drain.is_zero() => self.stop_program(),
            (false, LeaseRequest::Drain) => {
                self.tell(format!("Draining service for {}: {}", duration::format(self.drain), self.id));
                self.actions.extend((self.drain < MIN_TIMEOUT).then_some(ExecAction::SetTimer(self.drain)));
            }
            (false, _) => {
                warnings.into_iter().for_each(|warning| self.tell(warning));
                self.tell(format!("Registered service: {}", self.name));
            }
        }
    }

    fn begin(&mut self, phase: ExecPhase, request: LeaseRequest, limit: Duration) {
        (self.phase, self.is_confirmed, self.problem) = (phase, false, None);
        self.actions.extend([ExecAction::Send(request, Duration::ZERO), ExecAction::SetTimer(limit)]);
    }

    fn stop_program(&mut self) {
        self.phase = ExecPhase::Stopping;
        self.actions.push(ExecAction::Forward(Signal::Terminate));
    }

    fn leave(&mut self) {
        self.begin(ExecPhase::Leaving, LeaseRequest::Deregister, self.lease.min(DEREGISTER_TIMEOUT));
    }

    fn reason(&self) -> &str {
        self.problem.as_deref().unwrap_or("no response")
    }

    /// Tells of a failure, unless the one before had the same reason.
    fn report(&mut self, reason: &str, message: String) {
        if self.problem.replace(reason.to_owned()).as_deref() != Some(reason) {
            self.tell(message);
        }
    }

    fn tell(&mut self, message: String) {
        self.actions.push(ExecAction::Tell(message));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plays a story of events, each with the actions that follow. `ok`, `lost`, `absent` and `fails` respond to the last request.
    fn play(drain_ms: u64, story: &[(&str, &str)]) {
        let mut machine = ExecMachine::new("web", "web-80", Duration::from_secs(9), Duration::from_millis(drain_ms));
        let mut pending = LeaseRequest::RegisterFirst;
        for (word, expected) in story {
            let event = match *word {
                "ok" => ExecEvent::Responded(pending, LeaseOutcome::Done(Vec::new())),
                "lost" => ExecEvent::Responded(pending, LeaseOutcome::Forgotten),
                "absent" => ExecEvent::Responded(pending, LeaseOutcome::Absent),
                "fails" => ExecEvent::Responded(pending, LeaseOutcome::Failed("away".to_owned())),
                "TERM" => ExecEvent::Signalled(Signal::Terminate),
                "HUP" => ExecEvent::Signalled(Signal::Hangup),
                "time" => ExecEvent::TimeIsUp,
                "ends" => ExecEvent::ProgramEnded,
                _ => panic!("{word}"),
            };
            let describe = |action| match action {
                ExecAction::Send(request, pause) => {
                    pending = request;
                    format!("{request:?}@{}", pause.as_millis())
                }
                ExecAction::SetTimer(time) => format!("timer@{}", time.as_millis()),
                ExecAction::Forward(signal) => format!("{signal:?}"),
                ExecAction::Tell(message) => format!("'{}'", message.split([' ', ':']).next().unwrap()),
                ExecAction::StartProgram | ExecAction::Exit => format!("{action:?}"),
            };
            assert_eq!(
                Vec::from_iter(machine.next(event).into_iter().map(describe)).join(" "),
                *expected,
                "{word} in {story:?}"
            );
        }
    }

    const START: (&str, &str) = ("ok", "'Registered' Renew@3000 StartProgram");
    const END: (&str, &str) = ("ends", "Deregister@0 timer@5000");

    #[test]
    fn an_instance_drains_before_its_program_stops() {
        let drains = [("TERM", "Drain@0 timer@5000"), ("fails", "Drain@100"), ("ok", "'Draining' Renew@3000")];
        let stops = [("HUP", "Hangup"), ("time", "Terminate"), ("ok", "Renew@3000"), ("TERM", "Terminate")];
        play(5000, &[&[START, ("ok", "Renew@3000")][..], &drains, &stops, &[END, ("ok", "Exit")]].concat());
    }

    #[test]
    fn the_draining_ends_early_if_there_is_nothing_to_wait_for() {
        let begins = ("TERM", "Drain@0 timer@1000");
        play(0, &[START, begins, ("ok", "Terminate Renew@3000"), ("time", "")]);
        play(200, &[START, begins, ("ok", "'Draining' timer@200 Renew@3000")]);
        play(1000, &[START, begins, ("TERM", "Terminate"), ("ok", "Renew@3000")]);
        play(1000, &[START, begins, ("time", "'Error' Terminate")]);
        play(1000, &[START, ("absent", "'Service'"), begins, ("absent", "Terminate"), END, ("absent", "Exit")]);
    }

    #[test]
    fn each_failure_is_retried_often_and_reported_once() {
        let outage = [("fails", "'Error' Renew@450"), ("fails", "Renew@450"), ("ok", "'The' Renew@3000")];
        let loss = [("lost", "'The' Register@0"), ("fails", "'Error' Register@450"), ("ok", "'The' Renew@3000")];
        play(
            0,
            &[&[START][..], &outage, &outage, &loss, &[END, ("fails", "Deregister@100"), ("time", "'Error' Exit")]]
                .concat(),
        );
    }

    #[test]
    fn the_program_starts_without_an_agent_but_not_after_a_signal() {
        play(
            0,
            &[
                ("fails", "'Warning' Register@450 StartProgram"),
                ("fails", "Register@450"),
                ("ok", "'Registered' Renew@3000"),
            ],
        );
        play(0, &[("HUP", "Deregister@0 timer@5000"), ("absent", "Exit")]);
    }
}
