//! Linearizability: M. Herlihy and J. Wing, "Linearizability: A Correctness Condition for Concurrent Objects" (1990).
//! Covers writes through any agent and consistent reads at any server. A write with an unknown outcome may have
//! happened or not; one reported as not done must not have happened.

use usher_tests::linearizability::{self, Linearizability};

use crate::board::SimulationBoard;

pub(crate) fn check(shared: &SimulationBoard) -> Vec<String> {
    let history = shared.history();
    let judged = history.calls().iter().map(|(key, calls)| (key, linearizability::check(calls)));
    let mut violations = Vec::new();
    for (key, verdict) in judged {
        match verdict {
            Linearizability::Linearizable => {}
            Linearizability::Violated => {
                violations.push(format!("linearizability: the answers of register {key} cannot be"))
            }
            Linearizability::Undecided => shared.note(format_args!("register {key}: too many orders to try them all")),
        }
    }
    violations
}
