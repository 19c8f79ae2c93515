//! Replays a case file step by step and reports the differences.

use std::{
    collections::BTreeSet,
    fmt,
    path::Path,
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use regex::Regex;
use serde_json::Value;

use super::{
    bindings::SavedValue,
    case::{CaseStep, RecordedCase, StepAction},
    compare::{compare, compare_until},
    observe::{Observation, observe, observe_at},
    pending::PendingSteps,
    sandbox::{Sandbox, SandboxError},
    text::plain,
};

/// Time limit of one file.
const FILE_BUDGET: Duration = Duration::from_secs(600);
/// Factor from the time in which a change shows on an idle host to the deadline on a busy one.
const BUSY_HOST_FACTOR: f64 = 10.0;
/// Pause between two attempts of a read that follows a change.
const PAUSE: Duration = Duration::from_millis(50);
/// Maximum time for which a step that is expected to differ is repeated.
const PENDING_LAG: Duration = Duration::from_millis(300);
/// Attempts to start the agent. Another program may take a port before it is bound.
const START_TRIES: usize = 3;
/// Maximum number of differences reported per step.
const MAX_DIFFERENCES: usize = 6;

/// The result of a file.
#[derive(Debug, Default)]
pub struct CaseReport {
    /// The number of counted steps that passed.
    pub passed: usize,
    /// Steps that differed unexpectedly.
    pub failures: Vec<FailedStep>,
    /// Steps, or the file, that pass although they are on the pending list.
    pub stale: Vec<String>,
    /// The end of the agent's log, if any step failed.
    pub log: String,
    /// The backends that have served DNS over UDP, by the agent's log.
    pub udp_backends: BTreeSet<String>,
}

/// A step that differed.
#[derive(Debug)]
pub struct FailedStep {
    /// The step's number, from 0.
    pub step: usize,
    /// A short description of its action.
    pub label: String,
    /// A description of the expected behaviour.
    pub note: String,
    pub differences: Vec<String>,
}

impl CaseReport {
    /// Whether all results agree with the recording and the pending list.
    pub fn is_good(&self) -> bool {
        self.failures.is_empty() && self.stale.is_empty()
    }
}

impl fmt::Display for CaseReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for failure in &self.failures {
            let note = if failure.note.is_empty() { String::new() } else { format!("  -- {}", failure.note) };
            writeln!(f, "step {} {}{note}", failure.step, failure.label)?;
            for difference in failure.differences.iter().take(MAX_DIFFERENCES) {
                writeln!(f, "    {difference}")?;
            }
            if failure.differences.len() > MAX_DIFFERENCES {
                writeln!(f, "    ... {} more", failure.differences.len() - MAX_DIFFERENCES)?;
            }
        }
        for stale in &self.stale {
            writeln!(f, "{stale}: passes; remove it from pending.json")?;
        }
        if !self.log.is_empty() {
            writeln!(f, "the end of the agent's log:\n{}", self.log)?;
        }
        Ok(())
    }
}

/// Replays a file against a binary.
pub fn run(binary: &Path, case: &RecordedCase, pending: &PendingSteps) -> CaseReport {
    let mut report = CaseReport::default();
    let mut sandbox = match start(binary, case) {
        Ok(sandbox) => sandbox,
        Err(reason) => {
            if !matches!(pending, PendingSteps::Whole(_)) {
                report.not_run(case, 0, pending, &reason.to_string());
            }
            return report;
        }
    };
    let ended =
        Replay { sandbox: &mut sandbox, case, pending, report: &mut report, lag: Lag::default(), setup: None }.run();
    if let Err((number, reason)) = ended {
        report.not_run(case, number, pending, &format!("{reason:#}"));
    }
    if let PendingSteps::Whole(_) = pending {
        if report.failures.is_empty() {
            report.stale.push("the whole file".to_owned());
        }
        report.failures.clear();
    }
    report.udp_backends = udp_backends(&sandbox.log_tail(usize::MAX));
    if !report.is_good() {
        report.log = sandbox.log_tail(25);
    }
    report
}

fn udp_backends(log: &str) -> BTreeSet<String> {
    let backend =
        |line: &str| Some(line.split_once("serving DNS ")?.1.split_once("backend=")?.1.split(' ').next()?.to_owned());
    log.lines().filter_map(backend).collect()
}

fn start(binary: &Path, case: &RecordedCase) -> Result<Sandbox, SandboxError> {
    let mut tries = 0;
    loop {
        tries += 1;
        match Sandbox::start(binary, case) {
            Err(SandboxError::Ended(..)) if tries < START_TRIES => {}
            other => return other,
        }
    }
}

impl CaseReport {
    /// Fails all counted steps from `from` on for the same reason, which is reported once.
    fn not_run(&mut self, case: &RecordedCase, from: usize, pending: &PendingSteps, reason: &str) {
        let mut reason = format!("not run: {reason}");
        for (number, step) in case.steps.iter().enumerate().skip(from) {
            if step.counted() && pending.reason(number).is_none() {
                let told = std::mem::replace(&mut reason, "not run".to_owned());
                self.failures.push(FailedStep::of(number, step, vec![told]));
            }
        }
    }
}

impl FailedStep {
    fn of(number: usize, step: &CaseStep, differences: Vec<String>) -> Self {
        Self { step: number, label: step.label(), note: step.note.clone(), differences }
    }
}

/// Time for which reads may still return data from before earlier changes.
#[derive(Debug, Default)]
struct Lag {
    end: Option<Instant>,
    length: Duration,
}

impl Lag {
    fn after(&mut self, step: &CaseStep) {
        let seconds = step.lag() * BUSY_HOST_FACTOR;
        if seconds > 0.0 {
            self.length = Duration::from_secs_f64(seconds);
            let end = Instant::now() + self.length;
            self.end = Some(self.end.map_or(end, |earlier| earlier.max(end)));
        }
    }

    fn until(&self, wait_factor: f64) -> Option<Instant> {
        Some(self.end?.min(Instant::now() + self.length.mul_f64(wait_factor)))
    }
}

struct Replay<'a> {
    sandbox: &'a mut Sandbox,
    case: &'a RecordedCase,
    pending: &'a PendingSteps,
    report: &'a mut CaseReport,
    lag: Lag,
    /// The error of a failed preparation, reported with later differences.
    setup: Option<String>,
}

impl Replay<'_> {
    fn run(mut self) -> Result<(), (usize, anyhow::Error)> {
        let start = Instant::now();
        for (number, step) in self.case.steps.iter().enumerate() {
            if start.elapsed() > FILE_BUDGET {
                return Err((number, anyhow::anyhow!("the file's time is used up")));
            }
            self.step(number, step).map_err(|reason| (number, reason))?;
            self.lag.after(step);
            if matches!(self.pending, PendingSteps::Whole(_)) && !self.report.failures.is_empty() {
                return Ok(());
            }
        }
        Ok(())
    }

    fn step(&mut self, number: usize, step: &CaseStep) -> anyhow::Result<()> {
        match step.action() {
            StepAction::Sleep(seconds) => sleep(Duration::from_secs_f64(seconds)), // the recorded delay
            StepAction::Config(config) => {
                self.sandbox.write_config(config.as_object().context("a configuration is an object")?);
            }
            StepAction::Kill(name) => self.sandbox.other(name)?.kill(),
            StepAction::Start(name) => {
                let started = self.sandbox.other(name)?.start_again();
                self.note_setup(number, step, started.err().map(|error| error.to_string()));
            }
            StepAction::Wait(inner) => self.wait(number, step, inner)?,
            StepAction::Setup(_) => self.set_up(number, step)?,
            _ => self.counted(number, step)?,
        }
        Ok(())
    }

    fn wait(&mut self, number: usize, step: &CaseStep, inner: &CaseStep) -> anyhow::Result<()> {
        self.sandbox.prepares(true);
        let waited = self.wait_for(number, step, inner);
        self.sandbox.prepares(false);
        waited
    }

    fn wait_for(&mut self, number: usize, step: &CaseStep, inner: &CaseStep) -> anyhow::Result<()> {
        let seconds = step.timeout.unwrap_or(8.0) * self.sandbox.wait_factor().max(0.5);
        let waits = self.pending.reason(number);
        let end = Instant::now() + if waits.is_some() { PENDING_LAG } else { Duration::from_secs_f64(seconds) };
        loop {
            let seen = observe_at(self.sandbox, inner, inner.at.as_deref().or(step.at.as_deref()))?;
            let differences = compare_until(&self.sandbox.bindings, inner, &step.until, &seen);
            if differences.is_empty() || Instant::now() > end {
                save(self.sandbox, step, &seen);
                if let (true, Some(reason)) = (differences.is_empty(), waits) {
                    self.report.stale.push(format!("step {number} {} ({reason})", step.label()));
                }
                self.note_setup(number, step, differences.first().cloned());
                return Ok(());
            }
            sleep(step.every.map_or(PAUSE, Duration::from_secs_f64));
        }
    }

    fn set_up(&mut self, number: usize, step: &CaseStep) -> anyhow::Result<()> {
        let mut seen = Observation::default();
        for count in 1..=step.times.unwrap_or(1) {
            if step.times.is_some() {
                for (name, value) in
                    [("i", format!("{count}")), ("ii", format!("{count:02}")), ("iii", format!("{count:03}"))]
                {
                    self.sandbox.bindings.vars.insert(name.to_owned(), SavedValue::Value(value.into()));
                }
            }
            seen = observe(self.sandbox, step)?;
            if seen.view.get("status") != Some(&200.into()) {
                break;
            }
        }
        save(self.sandbox, step, &seen);
        let good = seen.view.get("status").and_then(Value::as_u64).is_some_and(|status| (200..300).contains(&status));
        let what = || {
            let parts = ["error", "status", "text", "json"];
            parts.iter().filter_map(|part| seen.view.get(*part)).map(plain).collect::<Vec<_>>().join(" ")
        };
        self.note_setup(number, step, (!good).then(what));
        Ok(())
    }

    fn note_setup(&mut self, number: usize, step: &CaseStep, problem: Option<String>) {
        if let Some(problem) = problem {
            self.setup = Some(format!("step {number} {}: {problem}", step.label()));
        }
    }

    fn counted(&mut self, number: usize, step: &CaseStep) -> anyhow::Result<()> {
        let waits = self.pending.reason(number);
        let (seen, mut differences) = self.look(step, waits.is_some())?;
        save(self.sandbox, step, &seen);
        match (differences.is_empty(), waits) {
            (true, None) => self.report.passed += 1,
            (true, Some(reason)) => {
                self.report.stale.push(format!("step {number} {} ({reason})", step.label()));
            }
            (false, Some(_)) => {}
            (false, None) => {
                differences
                    .extend(self.setup.iter().map(|setup| format!("(before that, a preparation failed: {setup})")));
                self.report.failures.push(FailedStep::of(number, step, differences));
            }
        }
        Ok(())
    }

    /// Runs a step. A read that follows a change is repeated until it agrees or the change's time is over.
    fn look(&mut self, step: &CaseStep, expected_to_differ: bool) -> anyhow::Result<(Observation, Vec<String>)> {
        let mut seen = observe(self.sandbox, step)?;
        let mut differences = compare(&self.sandbox.bindings, step, &seen);
        if differences.is_empty() || !step.is_read() {
            return Ok((seen, differences));
        }
        let Some(mut until) = self.lag.until(self.sandbox.wait_factor()) else { return Ok((seen, differences)) };
        if expected_to_differ {
            until = until.min(Instant::now() + PENDING_LAG);
        }
        let waited = Instant::now() < until;
        while !differences.is_empty() && Instant::now() < until && self.sandbox.alive() {
            sleep(PAUSE);
            seen = observe(self.sandbox, step)?;
            differences = compare(&self.sandbox.bindings, step, &seen);
        }
        if waited && !differences.is_empty() && !expected_to_differ {
            self.sandbox.shorten_waits();
        }
        Ok((seen, differences))
    }
}

/// Saves the values that later steps use. A missing value gets a descriptive placeholder, so that later steps fail with
/// a clear message.
fn save(sandbox: &mut Sandbox, step: &CaseStep, seen: &Observation) {
    for (name, source) in &step.save {
        match pick(source, seen) {
            Some(value) => _ = sandbox.bindings.vars.insert(name.clone(), value),
            None => {
                _ = sandbox
                    .bindings
                    .vars
                    .entry(name.clone())
                    .or_insert_with(|| SavedValue::Value(format!("unset-{name}").into()))
            }
        }
    }
}

fn pick(source: &str, seen: &Observation) -> Option<SavedValue> {
    let text = || match (seen.view.get("text"), seen.view.get("stdout")) {
        (Some(text), _) => Some(plain(text)),
        (None, Some(lines)) => Some(super::diff::strings(Some(lines)).join("\n")),
        (None, None) => None,
    };
    if source == "raw" {
        return Some(SavedValue::Bytes(seen.raw.clone()));
    }
    let value = if source == "text" {
        text()?.into()
    } else if let Some(name) = source.strip_prefix("header:") {
        seen.header(name)?.into()
    } else if let Some(pattern) = source.strip_prefix("find:") {
        Regex::new(pattern).ok()?.captures(&text()?)?.get(1)?.as_str().into()
    } else {
        let path = source.strip_prefix("json:")?;
        path.split('.')
            .try_fold(seen.view.get("json")?, |value, part| match value {
                Value::Array(list) => list.get(part.parse::<usize>().ok()?),
                other => other.get(part),
            })?
            .clone()
    };
    Some(SavedValue::Value(value))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn values_are_saved_from_where_the_step_says() {
        let mut seen = Observation { raw: b"raw".to_vec(), ..Observation::default() };
        seen.headers.insert("x-consul-index".to_owned(), "7".to_owned());
        seen.view.insert("json".to_owned(), json!([{"ModifyIndex": 12}]));
        seen.view.insert("text".to_owned(), json!("id is abc."));
        let table = [
            ("header:X-Consul-Index", Some("7")),
            ("json:0.ModifyIndex", Some("12")),
            ("json:1.ModifyIndex", None),
            ("raw", Some("raw")),
            ("text", Some("id is abc.")),
            (r"find:id is (\w+)", Some("abc")),
            ("else", None),
        ];
        for (source, wanted) in table {
            let found = pick(source, &seen).map(|var| var.text());
            assert_eq!(found.as_deref(), wanted, "{source}");
        }
    }
}
