//! The wrong seconds of the scenario `fleet` stay within `budgets.txt`.

use std::{collections::BTreeMap, env, fmt, ops::Range, process::Command, thread};

use parking_lot::Mutex;

use super::{child, text};
use crate::{Scenario, SimulationRun, for_each_seed};

/// Together they have each kind of outage, with access control and without.
const SEEDS: Range<u64> = 0..4;
const BUDGETS: &str = include_str!("../../budgets.txt");
/// Any change to Usher shifts the timing of a run, and so its counts. A count may exceed its budget by this share, and by
/// these seconds on top.
const HEADROOM_PERCENT: u64 = 2;
const HEADROOM_SECONDS: u64 = 200;
/// Variable with a number for [`SimulationRun::timing`], which shows how far the counts vary by chance.
const TIMING: &str = "USHER_TEST_TIMING";

#[derive(Debug, Default)]
struct BudgetAccount {
    budget: u64,
    seconds: u64,
    /// The longest mistake of each seed.
    examples: BTreeMap<u64, String>,
}

impl BudgetAccount {
    fn limit(&self) -> u64 {
        self.budget + self.budget * HEADROOM_PERCENT / 100 + HEADROOM_SECONDS
    }

    fn is_overdrawn(&self) -> bool {
        self.seconds > self.limit()
    }
}

/// The accounts by their names, such as `dns dead`.
#[derive(Debug)]
pub(super) struct BudgetAccounts(BTreeMap<String, BudgetAccount>);

impl BudgetAccounts {
    /// Runs all seeds, each by the `command` for its run.
    pub(super) fn count(command: impl Fn(SimulationRun) -> Command + Sync) -> Self {
        let timing = env::var(TIMING).map_or(0, |number| number.parse().unwrap());
        let outputs = Mutex::new(BTreeMap::new());
        let workers = thread::available_parallelism().map_or(1, usize::from);
        let run = |seed| command(SimulationRun { timing, ..SimulationRun::new(Scenario::Fleet, seed) });
        for_each_seed(SEEDS, workers, run, |seed, output| {
            outputs.lock().insert(seed, output);
            true
        });
        let mut accounts = Self::with_budgets();
        for (seed, output) in outputs.into_inner() {
            let text = text(&output);
            // A child that has run no test succeeds, too.
            assert!(output.status.success() && text.contains("\nwrong "), "{text}");
            accounts.add(seed, &text);
        }
        accounts
    }

    pub(super) fn is_overdrawn(&self, name: &str) -> bool {
        self.0[name].is_overdrawn()
    }

    fn with_budgets() -> Self {
        let mut rows = BUDGETS.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
        let channels: Vec<&str> = rows.next().unwrap().split_whitespace().skip(1).collect();
        let mut accounts = BTreeMap::new();
        for mut cells in rows.map(str::split_whitespace) {
            let kind = cells.next().unwrap();
            for (channel, budget) in channels.iter().zip(cells) {
                let account = BudgetAccount { budget: budget.parse().unwrap(), ..BudgetAccount::default() };
                accounts.insert(format!("{channel} {kind}"), account);
            }
        }
        Self(accounts)
    }

    fn add(&mut self, seed: u64, output: &str) {
        for line in output.lines().filter_map(|line| line.strip_prefix("wrong ")) {
            let [channel, kind, seconds, example] = line.splitn(4, ' ').collect::<Vec<_>>().try_into().unwrap();
            let account = self.0.entry(format!("{channel} {kind}")).or_default();
            account.seconds += seconds.parse::<u64>().unwrap();
            account.examples.insert(seed, format!("{seconds} {example}"));
        }
    }
}

impl fmt::Display for BudgetAccounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{:14}{:>8}{:>8}{:>8}", "wrong seconds", "count", "budget", "limit")?;
        for (name, account) in &self.0 {
            let mark = if account.is_overdrawn() { "  EXCEEDED" } else { "" };
            writeln!(f, "{name:14}{:8}{:8}{:8}{mark}", account.seconds, account.budget, account.limit())?;
        }
        for (name, account) in self.0.iter().filter(|(_, account)| account.is_overdrawn()) {
            writeln!(f, "{name}:")?;
            for (seed, example) in &account.examples {
                writeln!(f, "  seed {seed}: {example}")?;
            }
        }
        Ok(())
    }
}

#[test]
fn wrong_seconds_stay_within_their_budgets() {
    let accounts = BudgetAccounts::count(|run| child(&run));
    assert!(
        !accounts.0.values().any(BudgetAccount::is_overdrawn),
        "\n{accounts}list all events and mistakes of a seed with\n  \
         cargo run --example simulate -- run fleet --seed=0 --log=simulation=debug"
    );
    println!("\n{accounts}");
}
