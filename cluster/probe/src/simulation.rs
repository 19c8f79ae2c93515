//! Lets a simulation, which has no real sockets, decide the outcomes of HTTP checks.

use std::cell::Cell;

use async_trait::async_trait;
use futures_util::future::BoxFuture;
use usher_model::check::CheckSpec;
use usher_net::dial::TimeLimit;

use crate::{CheckOutcome, ProbeRunner};

/// Runs the check with this URL, within its timeout.
pub type SimulatedRun = fn(&str) -> BoxFuture<'static, CheckOutcome>;

thread_local! {
    static RUN: Cell<Option<SimulatedRun>> = const { Cell::new(None) };
}

/// Applies to the probes that this thread creates from now on.
pub fn install(run: SimulatedRun) {
    RUN.set(Some(run));
}

pub(crate) struct SimulatedProbe {
    url: String,
    run: SimulatedRun,
}

impl SimulatedProbe {
    /// `None` outside of a simulation.
    pub(crate) fn of(spec: &CheckSpec) -> Option<Self> {
        RUN.get().map(|run| Self { url: spec.http.clone(), run })
    }
}

#[async_trait]
impl ProbeRunner for SimulatedProbe {
    async fn run(&self, _: TimeLimit) -> CheckOutcome {
        (self.run)(&self.url).await
    }
}
