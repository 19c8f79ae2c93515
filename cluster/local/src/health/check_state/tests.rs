//! Every phase with every event, and the stories that depend on time or on earlier events.

use std::collections::HashSet;

use usher_model::HealthStatus::{Critical, Passing, Warning};

use super::{CheckEvent::*, *};
use crate::health::outage::OutageTimes;

/// A check with its surroundings and its clock.
struct TestCheck {
    state: CheckState,
    spec: CheckSpec,
    start: Instant,
    now: Instant,
    outage: OutageTimes,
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
        let (outage, catalog_index) = Default::default();
        let mut check = Self { state: CheckState::new(), spec, start, now: start, outage, catalog_index };
        check.send(Defined);
        check
    }

    fn passing(spec: CheckSpec) -> Self {
        let mut check = Self::new(spec);
        assert_eq!(check.find(Passing), "Passing!");
        check
    }

    /// The phase after an event, with its effect: `!` publishes the event's output, `~` the last one.
    fn send(&mut self, event: CheckEvent) -> String {
        let facts = CheckFacts {
            spec: &self.spec,
            now: self.now,
            min_removal_time: Duration::ZERO,
            outage: self.outage,
            catalog_index: self.catalog_index,
        };
        let first_word = |text: String| text.split([' ', '(']).next().unwrap().to_owned();
        let effect = match self.state.next(event, &facts) {
            CheckEffect::None => String::new(),
            CheckEffect::Publish(ResultOutput::New) => "!".to_owned(),
            CheckEffect::Publish(ResultOutput::Kept) => "~".to_owned(),
            CheckEffect::Publish(ResultOutput::Expired) => "!expired".to_owned(),
            CheckEffect::PublishAndStart(task) => format!("!+{}", first_word(format!("{task:?}"))),
            CheckEffect::Start(task) => format!("+{}", first_word(format!("{task:?}"))),
            CheckEffect::RunEarly => "+Run".to_owned(),
        };
        match &self.state.phase {
            CheckPhase::Healthy(status) => format!("{status:?}{effect}"),
            CheckPhase::Excused { .. } if self.state.health().status == Warning => format!("ExcusedWarning{effect}"),
            phase => first_word(format!("{phase:?}")) + &effect,
        }
    }

    fn finding(&self, status: HealthStatus) -> Finding {
        Finding { status, began: self.now, is_unreachable: false, has_evidence: false }
    }

    fn submit(&mut self, finding: Finding) -> String {
        self.send(if self.spec.ttl.is_some() { Reported(finding) } else { Ran(finding) })
    }

    fn find(&mut self, status: HealthStatus) -> String {
        self.submit(self.finding(status))
    }

    fn fail_with_evidence(&mut self) -> String {
        self.submit(Finding { has_evidence: true, ..self.finding(Critical) })
    }

    fn begin_outage(&mut self) -> String {
        self.outage.is_ongoing = true;
        self.send(OutageBegan { is_healthy_in_catalog: true })
    }

    fn end_outage(&mut self, was_brief: bool) {
        self.outage = OutageTimes { is_ongoing: false, ended: Some(self.now) };
        self.send(OutageEnded { was_brief });
    }

    /// Goes on to the next deadline. Returns its milliseconds since the start, and what happens.
    fn wait(&mut self) -> (u128, String) {
        self.now = self.state.next_due().unwrap().max(self.now);
        ((self.now - self.start).as_millis(), self.send(Due))
    }
}

#[derive(Clone, Copy, Debug)]
enum ServerState {
    Up,
    Down,
}

/// The columns are the phases before. `=` is a phase that stays, without an effect.
#[test]
fn every_phase_meets_every_event() {
    use ServerState::*;
    let now = Instant::now() + seconds(1);
    let phases = [
        CheckPhase::Healthy(Passing),
        CheckPhase::Healthy(Warning),
        CheckPhase::Excused { review_at: Some(now) },
        CheckPhase::Failing { removal_at: Some(now) },
        CheckPhase::Overdue { since: now },
        CheckPhase::Removing { since: now },
        CheckPhase::Removed { until: Some(now) },
    ];
    let found = |status| Finding { status, began: now, is_unreachable: false, has_evidence: false };
    let explained = Finding { has_evidence: true, ..found(Critical) };
    let inherited = |time| Inherited { health: Passing.into(), time_left: Some(seconds(time)), until: None };
    let all = |cell: &str| [cell; 7].join(" ");
    let unless_removed = |cell: &str| [cell; 6].join(" ") + " Removed+Return";
    let failed_run = "Failing! Failing! Failing! Failing! Removing!+Remove Removing! =";
    let failure = "Failing! Failing! Failing! Failing! Overdue! Removing! =";
    let table = [
        (Defined, Up, "= = = = Failing = =".to_owned()),
        (Listed(Passing.into()), Up, "= Passing Passing Passing Passing Passing Passing".into()),
        (Listed(Critical.into()), Up, "Failing Failing Failing = Failing Failing Failing".into()),
        (Listed(CheckHealth::excused(true)), Down, all("ExcusedWarning")),
        (Unlisted, Up, "Removed Removed Removed Removed Removed Removed =".into()),
        (inherited(5), Up, all("Passing!")),
        (inherited(0), Up, all("Failing!")),
        (Ran(found(Passing)), Up, unless_removed("Passing!")),
        (Ran(found(Warning)), Up, unless_removed("Warning!")),
        (Ran(found(Critical)), Down, failed_run.into()),
        (
            Ran(explained.clone()),
            Down,
            "Excused! ExcusedWarning! Excused! Failing! Removing!+Remove Removing! =".into(),
        ),
        (Ran(explained.clone()), Up, failed_run.into()),
        (Ran(Finding { is_unreachable: true, ..explained.clone() }), Down, failed_run.into()),
        (Ran(Finding { began: now - seconds(1), ..found(Critical) }), Up, failure.into()),
        (Inconclusive, Up, all("=")),
        (Unrunnable, Up, failure.into()),
        (Reported(found(Passing)), Up, unless_removed("Passing!")),
        (Reported(found(Critical)), Down, failure.into()),
        (Reported(explained), Down, "Excused! ExcusedWarning! Excused! Failing! Overdue! Removing! =".into()),
        (Renewed, Up, all("=")),
        (Derived(Warning.into()), Up, unless_removed("Warning!")),
        (Derived(Critical.into()), Down, failure.into()),
        (Derived(CheckHealth::excused(false)), Down, unless_removed("Excused!")),
        (OutageBegan { is_healthy_in_catalog: true }, Down, all("=")),
        (OutageEnded { was_brief: false }, Up, all("=")),
        (Paused(seconds(1)), Up, all("=")),
        (Due, Up, "= = Excused+Run Overdue = = Removed+Forget".into()),
        (RemovalEnded { has_failed: false }, Up, "= = = = = Failing =".into()),
        (Returned { passed_index: 0 }, Up, all("=")),
        (Reviewed { is_on_probation: true }, Up, all("=")),
    ];
    let kinds: HashSet<_> = table.iter().map(|(event, ..)| std::mem::discriminant(event)).collect();
    assert_eq!(kinds.len(), 17, "every kind of event has a row");
    for (event, servers, expected) in table {
        let cell = |phase: &CheckPhase| {
            let mut check = TestCheck::passing(probed());
            check.now = now;
            check.state.phase = phase.clone();
            check.state.was_warning = *phase == CheckPhase::Healthy(Warning);
            check.outage.is_ongoing = !matches!(servers, Up);
            let before = check.send(Renewed);
            let after = check.send(event.clone());
            if after == before { "=".to_owned() } else { after }
        };
        assert_eq!(phases.each_ref().map(cell).join(" "), expected, "{event:?} with servers {servers:?}");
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
        let (outage, catalog_index) = Default::default();
        let facts = CheckFacts { spec, now: Instant::now(), min_removal_time, outage, catalog_index };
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
        pass_after(6, |check| check.send(Inherited { health: Critical.into(), time_left: None, until: None })),
        Some(0)
    );
}

#[test]
fn a_failure_just_before_an_outage_is_excused_unless_the_catalog_has_it() {
    for (is_healthy_in_catalog, expected) in [(true, "Excused~"), (false, "Failing")] {
        let mut check = TestCheck::passing(probed());
        assert_eq!(check.fail_with_evidence(), "Failing!");
        check.outage.is_ongoing = true;
        assert_eq!(check.send(OutageBegan { is_healthy_in_catalog }), expected);
        assert_eq!(check.fail_with_evidence(), expected.replace('~', "") + "!");
    }
    let mut check = TestCheck::passing(probed());
    check.fail_with_evidence();
    check.find(Critical);
    assert_eq!(check.begin_outage(), "Failing", "a failure without evidence has confirmed it");
}

#[test]
fn an_application_may_restart_in_an_outage_but_not_fail_for_another_reason() {
    let mut check = TestCheck::passing(probed());
    check.begin_outage();
    assert_eq!(check.submit(Finding { is_unreachable: true, ..check.finding(Critical) }), "Failing!");
    assert_eq!(check.fail_with_evidence(), "Excused!");
    assert_eq!(check.state.next_due(), None, "the removal waits");
    assert_eq!(check.find(Critical), "Failing!");
    assert_eq!(check.fail_with_evidence(), "Failing!");
}

#[test]
fn an_excuse_lasts_until_a_run_after_the_outage() {
    let mut check = TestCheck::passing(probed());
    check.begin_outage();
    check.fail_with_evidence();
    check.end_outage(false);
    check.now += seconds(1);
    assert_eq!(check.fail_with_evidence(), "Excused!");
    assert_eq!(check.wait(), (2_000, "Excused+Run".into()));
    assert_eq!(check.fail_with_evidence(), "Failing!");
}

#[test]
fn the_excuse_of_a_ttl_check_waits_for_one_heartbeat_unless_another_outage_begins() {
    let excused = |was_brief| {
        let mut check = TestCheck::passing(with_ttl(3600));
        check.begin_outage();
        check.fail_with_evidence();
        check.end_outage(was_brief);
        check
    };
    assert_eq!(excused(false).wait(), (32_000, "Failing~".into()));
    assert_eq!(excused(true).wait(), (2_000, "Failing~".into()));
    let mut check = excused(false);
    check.begin_outage();
    assert_eq!(check.wait(), (3_600_000, "Failing!expired".into()));
}

#[test]
fn an_excuse_does_not_keep_the_warning_of_a_threshold() {
    let mut check =
        TestCheck::passing(CheckSpec { failures_before_warning: 1, failures_before_critical: 2, ..probed() });
    check.begin_outage();
    assert_eq!([check.fail_with_evidence(), check.fail_with_evidence()], ["Warning!", "Excused!"]);
}

#[test]
fn an_inherited_result_keeps_its_deadline_until_it_is_confirmed() {
    let until = Some(SystemTime::UNIX_EPOCH);
    let inherited = |health| Inherited { health, time_left: Some(seconds(4)), until };
    let mut check = TestCheck::new(CheckSpec { failures_before_critical: 2, ..probed() });
    check.send(inherited(Passing.into()));
    assert_eq!((check.find(Critical), check.state.inherited_until()), ("Passing".into(), until));
    assert_eq!((check.find(Passing), check.state.inherited_until()), ("Passing!".into(), None));

    let mut check = TestCheck::new(with_ttl(100));
    check.send(inherited(Passing.into()));
    assert_eq!(check.wait(), (4_000, "Failing!expired".into()));

    let mut check = TestCheck::new(probed());
    assert_eq!(check.send(inherited(CheckHealth::excused(true))), "ExcusedWarning!");
    assert_eq!(check.wait(), (2_000, "ExcusedWarning+Run".into()));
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
    for second in 1..=20 {
        check.now += seconds(1);
        assert_eq!(check.send(Awaited(check.now)), "Passing+Run");
        assert_eq!(check.find(Critical), if second < 20 { "Passing" } else { "Failing!" }, "after {second} s");
    }
}
