//! Replays the recorded cases of `testdata/conformance` against the binary under test.
//!
//! A case file is a list of steps with the reference's responses. [`case`] reads it, [`sandbox`] starts an agent with
//! the required fixtures, [`observe`] runs a step and records the result, [`compare`] compares it with the expectation,
//! and [`run`] replays the file and returns a [`run::CaseReport`]. [`pending`] has the steps that are expected to
//! differ.
//!
//! The recorded files are never edited. `testdata/conformance/README.md` describes their format and the rules of
//! comparison.

pub mod bindings;
pub mod case;
mod certificate_info;
pub mod compare;
mod diff;
mod http_target;
pub mod mask;
pub mod observe;
pub mod pending;
pub mod run;
pub mod sandbox;
mod text;

use std::path::PathBuf;

/// The directory with the cases, their README and the lists of expected differences.
pub fn directory() -> PathBuf {
    crate::workspace().join("testdata/conformance")
}

/// The sorted names of the recorded files, without `.json`.
pub fn recorded() -> Vec<String> {
    let cases = directory().join("cases");
    let entries = std::fs::read_dir(&cases).unwrap_or_else(|error| panic!("{}: {error}", cases.display()));
    let mut names: Vec<String> =
        entries.filter_map(|entry| Some(entry.ok()?.file_name().to_str()?.strip_suffix(".json")?.to_owned())).collect();
    names.sort();
    names
}
