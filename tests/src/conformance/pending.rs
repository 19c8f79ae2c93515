//! The lists of steps that are expected to differ. `testdata/conformance/pending.json` has those that always do, and
//! `testdata/conformance/compat.json` those that pass only in Consul mode (`dns_config { compat = "consul" }`).
//!
//! An entry has a case file (without `.json`) and a reason: `waits_for` names a missing feature, and `differs` an
//! intended difference, which has a row in `docs/consul.md` or `docs/contributing/consul.md`.
//! If most of the file passes, `steps` has the numbers of the steps that do not. Listed steps still run, as later steps
//! depend on them; a listed `wait` runs once. A listed step that passes fails the test, which keeps the lists current.
//! A file listed as a whole is replayed up to its first difference.

use std::{collections::BTreeMap, fs};

use anyhow::{Context as _, bail, ensure};
use serde::Deserialize;

use super::case::{CaseStep, RecordedCase, StepAction};

/// Environment variable. With `off` every step counts, to test another implementation or to see all differences.
pub const USHER_PENDING: &str = "USHER_PENDING";

/// The lists of steps that differ: always, without `compat = "consul"`, and if hickory-server serves UDP.
pub const PENDING_STEPS: &str = "pending.json";
pub const COMPAT_STEPS: &str = "compat.json";
pub const HICKORY_STEPS: &str = "hickory.json";

/// An entry of a list.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PendingEntry {
    /// The case file, without `.json`.
    pub file: String,
    /// The steps that differ. Default: the whole file.
    pub steps: Option<Vec<usize>>,
    /// The missing feature.
    pub waits_for: Option<String>,
    /// The intended difference.
    pub differs: Option<String>,
}

impl PendingEntry {
    /// The reason of the entry. An error unless exactly one of the two is set.
    pub fn reason(&self) -> anyhow::Result<String> {
        match (&self.waits_for, &self.differs) {
            (Some(reason), None) if !reason.trim().is_empty() => Ok(format!("waits for: {reason}")),
            (None, Some(reason)) if !reason.trim().is_empty() => Ok(format!("differs: {reason}")),
            _ => bail!("{}: either `waits_for` or `differs` says why", self.file),
        }
    }
}

/// The steps of a case that are expected to differ.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum PendingSteps {
    /// No step.
    #[default]
    Nothing,
    /// These steps, with the reason of each.
    Steps(BTreeMap<usize, String>),
    Whole(String),
}

impl PendingSteps {
    /// The reason if the step is listed.
    pub fn reason(&self, step: usize) -> Option<&str> {
        match self {
            Self::Steps(steps) => steps.get(&step).map(String::as_str),
            Self::Nothing | Self::Whole(_) => None,
        }
    }
}

/// Reads one of the lists.
pub fn load(name: &str) -> anyhow::Result<Vec<PendingEntry>> {
    let path = super::directory().join(name);
    let text = fs::read_to_string(&path).with_context(|| path.display().to_string())?;
    serde_json::from_str(&text).with_context(|| path.display().to_string())
}

/// The steps of a file that are expected to differ, by these lists.
pub fn pending_steps(file: &str, lists: &[&str]) -> anyhow::Result<PendingSteps> {
    let entries: Vec<Vec<PendingEntry>> =
        lists.iter().filter(|_| !is_off()).map(|name| load(name)).collect::<Result<_, _>>()?;
    pick(&entries.into_iter().flatten().collect::<Vec<_>>(), file)
}

/// Whether a file has steps that pass only with `compat = "consul"`.
pub fn differs_in_rfc_mode(file: &str) -> anyhow::Result<bool> {
    Ok(!is_off() && load(COMPAT_STEPS)?.iter().any(|entry| entry.file == file))
}

fn is_off() -> bool {
    std::env::var(USHER_PENDING).is_ok_and(|value| value == "off")
}

fn pick(list: &[PendingEntry], file: &str) -> anyhow::Result<PendingSteps> {
    let mut steps = BTreeMap::new();
    for entry in list.iter().filter(|entry| entry.file == file) {
        let reason = entry.reason()?;
        match &entry.steps {
            None => return Ok(PendingSteps::Whole(reason)),
            Some(numbers) => steps.extend(numbers.iter().map(|&number| (number, reason.clone()))),
        }
    }
    Ok(if steps.is_empty() { PendingSteps::Nothing } else { PendingSteps::Steps(steps) })
}

/// Checks that every entry has a reason and names a recorded file and counted steps of it, none of them twice.
pub fn check(list: &[PendingEntry]) -> anyhow::Result<()> {
    let mut seen = std::collections::BTreeSet::new();
    for entry in list {
        let file = &entry.file;
        entry.reason()?;
        let case = RecordedCase::load(file)?;
        let Some(steps) = &entry.steps else {
            ensure!(seen.insert((file, None)), "{file}: listed twice");
            continue;
        };
        ensure!(!steps.is_empty(), "{file}: no steps");
        ensure!(!seen.contains(&(file, None)), "{file}: listed as a whole already");
        for &number in steps {
            let known = |step: &CaseStep| step.counted() || matches!(step.action(), StepAction::Wait(_));
            ensure!(case.steps.get(number).is_some_and(known), "{file}: step {number} neither counts nor waits");
            ensure!(seen.insert((file, Some(number))), "{file}: step {number} is listed twice");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(file: &str, steps: Option<Vec<usize>>, waits_for: &str) -> PendingEntry {
        PendingEntry { file: file.to_owned(), steps, waits_for: Some(waits_for.to_owned()), differs: None }
    }

    #[test]
    fn entries_of_a_file_are_put_together() {
        let list = [entry("a", Some(vec![1]), "x"), entry("a", Some(vec![3]), "y"), entry("b", None, "z")];
        let steps = BTreeMap::from([(1, "waits for: x".to_owned()), (3, "waits for: y".to_owned())]);
        assert_eq!(pick(&list, "a").unwrap(), PendingSteps::Steps(steps));
        assert_eq!(pick(&list, "b").unwrap(), PendingSteps::Whole("waits for: z".to_owned()));
        assert_eq!(pick(&list, "c").unwrap(), PendingSteps::Nothing);
    }

    #[test]
    fn a_list_that_names_what_is_not_there_is_refused() {
        let bad = [
            vec![entry("no_such_file", None, "x")],
            vec![entry("dns_soa", None, " ")],
            vec![PendingEntry { differs: Some("y".to_owned()), ..entry("dns_soa", None, "x") }],
            vec![entry("dns_soa", Some(vec![9999]), "x")],
            vec![entry("dns_soa", Some(vec![]), "x")],
            vec![entry("dns_soa", None, "x"), entry("dns_soa", None, "x")],
        ];
        for list in bad {
            assert!(check(&list).is_err(), "{list:?}");
        }
    }
}
