//! Gives agents another date, by libfaketime. Their monotonic clocks stay, as if the machines had been suspended.

use std::fs;

use tempfile::TempDir;

use crate::{agent::AgentBuilder, programs::find_program};

/// The date of some processes. At first it is the true one.
pub struct FakeDate(TempDir);

impl Default for FakeDate {
    fn default() -> Self {
        find_program("faketime");
        let date = Self(tempfile::tempdir().expect("a directory can be made"));
        date.set_hours(0);
        date
    }
}

impl FakeDate {
    /// Sets the distance from the true date. Running processes follow within a second.
    pub fn set_hours(&self, hours: i64) {
        let next = self.0.path().join("next");
        fs::write(&next, format!("{hours:+}h\n")).expect("the date can be written");
        fs::rename(next, self.0.path().join("date")).expect("the date can be replaced");
    }

    pub fn set_days(&self, days: i64) {
        self.set_hours(24 * days);
    }

    /// The environment of a process with this date.
    pub fn variables(&self) -> [(&'static str, String); 5] {
        [
            // The library itself, since the program `faketime` would stay as the agent's parent.
            ("LD_PRELOAD", "/usr/$LIB/faketime/libfaketimeMT.so.1".to_owned()),
            ("FAKETIME_TIMESTAMP_FILE", self.0.path().join("date").display().to_string()),
            ("FAKETIME_CACHE_DURATION", "1".to_owned()),
            ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
            ("FAKETIME_DISABLE_SHM", "1".to_owned()),
        ]
    }

    /// The same agent with this date.
    pub fn apply_to(&self, builder: AgentBuilder) -> AgentBuilder {
        self.variables().iter().fold(builder, |builder, (name, value)| builder.env(name, value))
    }
}
