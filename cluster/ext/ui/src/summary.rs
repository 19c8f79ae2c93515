//! The numbers at the head of the first page: services, instances, hosts and servers. Pure.

use maud::{Html, html};
use usher_model::api::StatusReport;

use super::{
    frame::Site,
    health::{InstanceCounts, ServiceState},
    widgets,
};

/// Renders a tile for each. `services` are those that the caller may read.
pub(super) fn tiles(site: &Site<'_>, report: &StatusReport, services: &[(ServiceState, InstanceCounts)]) -> Html {
    let count = |state: ServiceState| (state.as_str(), services.iter().filter(|it| it.0 == state).count());
    let faults =
        [ServiceState::Down, ServiceState::FailsOpen, ServiceState::Degraded, ServiceState::NotInDns].map(count);
    let up = services.iter().filter(|(state, counts)| *state != ServiceState::Down && counts.healthy() > 0).count();
    let instances = services.iter().fold(InstanceCounts::default(), |sum, (_, counts)| sum.plus(*counts));
    let hosts = &report.hosts;
    let silent = [("failed", hosts.critical), ("no server", hosts.warning)];
    let list = site.link(&["services"]);
    html! {
        div.tiles {
            // Without its nodes a service has no state.
            @if instances.total() > 0 {
                (tile(&format!("{list}#services"), "Services up", Some(up), services.len(), &remarks(faults)))
                (tile(&format!("{list}?sort=critical#services"), "Healthy instances", Some(instances.healthy()), instances.total(), &remarks(instances.exceptions())))
            }
            @if hosts.total() > 0 {
                (tile(&site.link(&["nodes"]), "Hosts alive", Some(hosts.passing + hosts.warning), hosts.total(), &remarks(silent)))
            }
            (tile(&site.link(&["overview"]), "Voting servers", report.living_voters, report.voters, &servers(report)))
        }
    }
}

/// A tile that says `good of all`, or only `all` if the other is not known.
fn tile(link: &str, title: &str, good: Option<usize>, all: usize, remarks: &Html) -> Html {
    html! {
        a.tile href=(link) {
            span.quiet { (title) }
            span { b { (good.unwrap_or(all)) } @if good.is_some() { span.quiet { " of " (all) } } }
            span.remarks { (remarks) }
        }
    }
}

/// The states that occur with their numbers, or else that all is well.
fn remarks(states: impl IntoIterator<Item = (&'static str, usize)>) -> Html {
    let mut states = states.into_iter().filter(|(_, count)| *count > 0).peekable();
    html! {
        @if states.peek().is_none() { (widgets::marked("passing", "none failing")) }
        @for (state, count) in states { (widgets::state_count(state, count)) " " }
    }
}

fn servers(report: &StatusReport) -> Html {
    let failed = report.living_voters.map_or(0, |living| report.voters.saturating_sub(living));
    html! { @if failed > 0 { (widgets::state_count("failed", failed)) " " } (leader(report)) }
}

fn leader(report: &StatusReport) -> Html {
    match report.leader.as_str() {
        "" => widgets::marked("critical", "no leader"),
        leader => widgets::marked("passing", &format!("{leader} leads")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_voter_is_shown_beside_the_leader() {
        let shown = |living_voters| {
            servers(&StatusReport { leader: "s1".into(), voters: 3, living_voters, ..StatusReport::default() })
                .into_string()
        };
        assert!(shown(Some(2)).contains("1 failed") && shown(Some(2)).contains("s1 leads"));
        assert!(!shown(Some(3)).contains("failed") && !shown(None).contains("failed"));
    }
}
