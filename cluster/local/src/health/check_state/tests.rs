//! Every phase with every event, and the stories that depend on time or on earlier events.

use std::collections::HashSet;

use usher_model::HealthStatus::{Critical, Passing, Warning};

use super::{CheckEvent::*, *};

/// A check with its surroundings and its clock.
struct TestCheck {
    state: CheckState,
    spec: CheckSpec,
    start: Instant,
    now: Instant,
    catalog_index: u64,
}

fn seconds(count: u64) -> Duration {
    Duration::from_secs(count)
}

/// Both kinds remove their service after 10 s.
fn probed() -> CheckSpec {
    CheckSpec { tcp: "a:1".to_owned(), interval: Some(seconds(1)), ttl: None, ..with_ttl(0) }
}

fn with_ttl(ttl: u64) -> CheckSpec {
    let deregister_critical_service_after = Some(seconds(10));
    CheckSpec {
        service_id: "s".into(),
        ttl: Some(seconds(ttl)),
        deregister_critical_service_after,
        ..CheckSpec::default()
    }
}

impl TestCheck {
    fn new(spec: CheckSpec) -> Self {
        let start = Instant::now();
        let mut check = Self { state: CheckState::new(), spec, start, now: start, catalog_index: 0 };
        check.send(Defined);
        check
    }

    fn passing(spec: CheckSpec) -> Self {
        let mut check = Self::new(spec);
        assert_eq!(check.find(Passing), "Passing!");
        check
    }

    /// The phase after an event, with its effect: `!` publishes the event's output.
    fn send(&mut self, event: CheckEvent) -> String {
        let facts = CheckFacts {
            spec: &self.spec,
            now: self.now,
            min_removal_time: Duration::ZERO,
            catalog_index: self.catalog_index,
        };
        let first_word = |text: String| text.split([' ', '(']).next().unwrap().to_owned();
        let effect = match self.state.next(event, &facts) {
            CheckEffect::None => String::new(),
            CheckEffect::Publish => "!".to_owned(),
            CheckEffect::PublishExpiry => "!expired".to_owned(),
            CheckEffect::Start(task) => format!("+{}", first_word(format!("{task:?}"))),
            CheckEffect::RunEarly => "+Run".to_owned(),
        };
        match &self.state.phase {
            CheckPhase::Healthy(status) => format!("{status:?}{effect}"),
            phase => first_word(format!("{phase:?}")) + &effect,
        }
    }

    fn find(&mut self, status: HealthStatus) -> String {
        let finding = Finding { status, began: self.now, is_early: false };
        self.send(if self.spec.ttl.is_some() { Reported(finding) } else { Ran(finding) })
    }

    /// Goes on to the next deadline. Returns its milliseconds since the start, and what happens.
    fn wait(&mut self) -> (u128, String) {
        self.now = self.state.next_due().unwrap().max(self.now);
        ((self.now - self.start).as_millis(), self.send(Due))
    }
}

/// The columns are the phases before. `=` is a phase that stays, without an effect.
#[test]
fn every_phase_meets_every_event() {
    let now = Instant::now() + seconds(1);
    let phases = [
        CheckPhase::Healthy(Passing),
        CheckPhase::Healthy(Warning),
        CheckPhase::Failing { removal_at: Some(now) },
        CheckPhase::Overdue { since: now },
        CheckPhase::Removing { since: now },
        CheckPhase::Removed { until: Some(now) },
    ];
    let found = |status| Finding { status, began: now, is_early: false };
    let inherited = |time| Inherited { status: Passing, has_run: true, time_left: Some(seconds(time)), until: None };
    let all = |cell: &str| [cell; 6].join(" ");
    let unless_removed = |cell: &str| [cell; 5].join(" ") + " Removed+Return";
    let failure = "Failing! Failing! Failing! Overdue! Removing! =";
    let table = [
        (Defined, "= = = Failing = =".to_owned()),
        (Listed(Passing), "= Passing Passing Passing Passing Passing".into()),
        (Listed(Critical), "Failing Failing = Failing Failing Failing".into()),
        (Unlisted, "Removed Removed Removed Removed Removed =".into()),
        (inherited(5), all("Passing!")),
        (inherited(0), all("Failing!")),
        (Ran(found(Passing)), unless_removed("Passing!")),
        (Ran(found(Warning)), unless_removed("Warning!")),
        (Ran(found(Critical)), "Failing! Failing! Failing! Removing+Remove Removing! =".into()),
        (Ran(Finding { began: now - seconds(1), ..found(Critical) }), failure.into()),
        (Inconclusive, all("=")),
        (Unrunnable, failure.into()),
        (Reported(found(Passing)), unless_removed("Passing!")),
        (Reported(found(Critical)), failure.into()),
        (Renewed, all("=")),
        (Derived(Warning), unless_removed("Warning!")),
        (Derived(Critical), failure.into()),
        (Paused(seconds(1)), all("=")),
        (Due, "= = Overdue = = Removed+Forget".into()),
        (RemovalEnded { has_failed: false }, "= = = = Failing =".into()),
        (Returned { passed_index: 0 }, all("=")),
        (Reviewed { is_on_probation: true }, all("=")),
    ];
    let kinds: HashSet<_> = table.iter().map(|(event, ..)| std::mem::discriminant(event)).collect();
    assert_eq!(kinds.len(), 15, "every kind of event has a row");
    for (event, expected) in table {
        let cell = |phase: &CheckPhase| {
            let mut check = TestCheck::passing(probed());
            check.now = now;
            check.state.phase = phase.clone();
            let before = check.send(Renewed);
            let after = check.send(event.clone());
            if after == before { "=".to_owned() } else { after }
        };
        assert_eq!(phases.each_ref().map(cell).join(" "), expected, "{event:?}");
    }
}

#[test]
fn a_missed_ttl_leads_to_a_removal_that_is_final_after_a_minute() {
    let mut check = TestCheck::passing(with_ttl(5));
    check.now += seconds(3);
    check.send(Renewed);
    assert_eq!(check.wait(), (8_000, "Failing!expired".into()));
    assert_eq!(check.wait(), (18_000, "Removing+Remove".into()));
    check.now += seconds(7);
    assert_eq!(check.send(Unlisted), "Removed");
    assert_eq!(check.wait(), (68_000, "Removed+Forget".into()));
    assert_eq!(check.state.next_due(), None);
}

#[test]
fn a_pause_extends_the_ttl_and_the_time_until_a_removal() {
    let mut check = TestCheck::passing(with_ttl(5));
    check.send(Paused(seconds(30)));
    assert_eq!(check.wait().0, 35_000);
    check.send(Paused(seconds(2)));
    assert_eq!(check.wait().0, 47_000);
}

#[test]
fn a_removal_that_does_not_take_place_is_tried_again() {
    for (has_failed, expected) in [(true, 11_000), (false, 20_000)] {
        let mut check = TestCheck::new(with_ttl(3600));
        assert_eq!(check.wait(), (10_000, "Removing+Remove".into()));
        check.send(RemovalEnded { has_failed });
        assert_eq!(check.wait(), (expected, "Removing+Remove".into()));
    }
}

#[test]
fn the_time_until_a_removal_has_minimums_and_needs_a_service() {
    let time = |spec: &CheckSpec, min_removal_time| {
        let facts = CheckFacts { spec, now: Instant::now(), min_removal_time, catalog_index: 0 };
        (removal_time(&facts), return_time(&facts))
    };
    let after = |time| CheckSpec { deregister_critical_service_after: Some(time), ..probed() };
    assert_eq!(time(&after(Duration::from_millis(1)), Duration::ZERO), (Some(seconds(1)), seconds(59)));
    assert_eq!(time(&probed(), seconds(90)), (Some(seconds(90)), Duration::ZERO));
    assert_eq!(time(&after(Duration::ZERO), seconds(1)).0, None);
    assert_eq!(time(&CheckSpec { service_id: "".into(), ..probed() }, seconds(1)).0, None);
}

#[test]
fn a_return_is_reviewed_until_its_probation_ends() {
    let mut check = TestCheck::passing(probed());
    check.send(Returned { passed_index: 7 });
    for expected in (0..60_000).step_by(500) {
        assert_eq!(check.wait(), (expected, "Passing+Review".into()));
        assert_eq!(check.state.next_due(), None, "one review at a time");
        check.send(Reviewed { is_on_probation: true });
    }
    assert_eq!(check.wait(), (60_000, "Passing+EndProbation".into()));
    for end in [Reviewed { is_on_probation: false }, Unlisted] {
        check.send(Returned { passed_index: 7 });
        check.send(end);
        assert!(check.state.probation.is_none());
    }
}

#[test]
fn only_a_success_of_a_registered_service_tells_who_shares_its_program() {
    let mut check = TestCheck::new(CheckSpec { failures_before_warning: 1, failures_before_critical: 2, ..probed() });
    let mut pass_after = |index, step: fn(&mut TestCheck) -> String| {
        check.catalog_index = index;
        step(&mut check);
        check.state.last_pass.map(|pass| pass.catalog_index)
    };
    assert_eq!(pass_after(1, |check| check.find(Critical)), None);
    assert_eq!(pass_after(2, |check| check.find(Passing)), Some(2));
    assert_eq!(pass_after(3, |check| check.find(Critical)), Some(2));
    assert_eq!(pass_after(4, |check| check.send(Unlisted)), Some(2));
    assert_eq!(pass_after(5, |check| check.find(Passing)), Some(2));
    assert_eq!(
        pass_after(6, |check| check.send(Inherited { status: Critical, has_run: true, time_left: None, until: None })),
        Some(0)
    );
}

#[test]
fn an_inherited_result_keeps_its_deadline_until_it_is_confirmed() {
    let until = Some(SystemTime::UNIX_EPOCH);
    let inherited = |status| Inherited { status, has_run: true, time_left: Some(seconds(4)), until };
    let mut check = TestCheck::new(CheckSpec { failures_before_critical: 2, ..probed() });
    check.send(inherited(Passing));
    assert_eq!((check.find(Critical), check.state.inherited_until()), ("Passing".into(), until));
    assert_eq!((check.find(Passing), check.state.inherited_until()), ("Passing!".into(), None));

    let mut check = TestCheck::new(with_ttl(100));
    check.send(inherited(Passing));
    assert_eq!(check.wait(), (4_000, "Failing!expired".into()));
}

#[test]
fn an_inconclusive_run_is_published_only_before_the_first_result() {
    let mut check = TestCheck::new(probed());
    assert_eq!(
        [check.send(Inconclusive), check.find(Critical), check.send(Inconclusive)],
        ["Failing!", "Failing!", "Failing"]
    );
}

#[test]
fn awaited_runs_do_not_use_up_the_tolerated_failures_sooner() {
    let mut check =
        TestCheck::passing(CheckSpec { interval: Some(seconds(10)), failures_before_critical: 2, ..probed() });
    for expected in ["Passing", "Failing!"] {
        for _ in 0..10 {
            check.now += seconds(1);
            assert_eq!(check.send(Awaited(check.now)), "Passing+Run");
            assert_eq!(check.send(Ran(Finding { status: Critical, began: check.now, is_early: true })), "Passing");
        }
        assert_eq!(check.find(Critical), expected);
    }
}
