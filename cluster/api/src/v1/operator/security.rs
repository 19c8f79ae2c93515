//! `/v1/operator/security`: how each agent is secured, and in what it differs from the rest of the cluster.
//!
//! Most servers agree on the right value. A client agent needs fewer settings of TLS than a server.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use jiff::Timestamp;
use usher_cluster::{agent::EXPIRY_NOTICE, secure::MemberSecurity};
use usher_http::{
    context::AgentContext,
    reply::{ApiError, Reply, ReplyBody},
};
use usher_model::{
    AnyCase,
    api::{AgentSecurity, RotationStatus, SecurityDifference, SecuritySettings},
};
use usher_platform::clock;

/// Difference between clocks that is reported, in milliseconds.
const MAX_CLOCK_DIFFERENCE: i64 = 1000;
/// Setting that only servers need.
const SERVERS_SETTING: &str = "verify_incoming";

/// `GET /v1/operator/security`.
pub(crate) async fn security(cx: AgentContext) -> Result<Reply, ApiError> {
    let (members, status) = tokio::join!(cx.api.agent.secrets().security_of_members(), rotation_status(&cx));
    let mut differences = differences(&members, SystemTime::now());
    add_membership(&members, &status, &cx.api.agent.options().node_name, &mut differences);
    let view = |(member, differences): (MemberSecurity, _)| AgentSecurity {
        node: member.name,
        server: member.is_server,
        settings: member.settings.ok(),
        clock_ahead_ms: member.clock_ahead,
        differences,
    };
    let views: Vec<_> = members.into_iter().zip(differences).map(view).collect();
    Reply::json(&views)
}

/// The leader's status, or else this agent's, which is empty on a client agent.
async fn rotation_status(cx: &AgentContext) -> RotationStatus {
    let of_leader = match cx.ask_this_agent("/v1/operator/rotation").await {
        Ok(Reply { body: ReplyBody::Json(json), .. }) => serde_json::from_slice(&json).ok(),
        _ => None,
    };
    of_leader.unwrap_or_else(|| cx.api.agent.secrets().rotation_status())
}

/// Adds revocations, and a rotation that is in progress, which counts for the agent that was `asked`.
fn add_membership(
    members: &[MemberSecurity],
    status: &RotationStatus,
    asked: &str,
    differences: &mut [Vec<SecurityDifference>],
) {
    let difference =
        |subject: &str, problem, advice| SecurityDifference { subject: subject.to_owned(), problem, advice };
    for (MemberSecurity { name, .. }, found) in members.iter().zip(differences) {
        if status.revoked.iter().any(|revoked| AnyCase(revoked) == AnyCase(name)) {
            let advice = format!("disconnect it from the network, and run usher force-leave {name}");
            *found = vec![difference("membership", "it is revoked, and still a member".to_owned(), advice)];
        }
        if name == asked && !status.phase.is_empty() {
            let problem = format!("the cluster's secrets are being replaced since {}", status.started);
            found.push(difference("rotation", problem, "see usher secure rotate -status".to_owned()));
        }
    }
}

/// The value that most have; of several the first in their order.
fn most_common<T: Ord>(values: impl Iterator<Item = T>) -> Option<T> {
    let mut counts: BTreeMap<T, usize> = BTreeMap::new();
    values.for_each(|value| *counts.entry(value).or_default() += 1);
    let most = counts.values().copied().max()?;
    counts.into_iter().find(|(_, count)| *count == most).map(|(value, _)| value)
}

/// The differences of each member, in the order of `members`.
fn differences(members: &[MemberSecurity], now: SystemTime) -> Vec<Vec<SecurityDifference>> {
    let known = || members.iter().filter_map(|member| Some((member, member.settings.as_ref().ok()?)));
    let has_server = known().any(|(member, _)| member.is_server);
    let servers: Vec<&SecuritySettings> =
        known().filter(|(member, _)| member.is_server || !has_server).map(|(_, settings)| settings).collect();
    let Some(expected) = ExpectedSettings::of(&servers, &clocks(known().map(|(member, _)| member))) else {
        return members.iter().map(|member| vec![silence(member)]).collect();
    };
    let differences = |member: &MemberSecurity| match &member.settings {
        Ok(settings) => expected.compare(member, settings, now),
        Err(_) => vec![silence(member)],
    };
    members.iter().map(differences).collect()
}

fn silence(member: &MemberSecurity) -> SecurityDifference {
    let reason = member.settings.as_ref().err().cloned().unwrap_or_default();
    SecurityDifference {
        subject: "agent".to_owned(),
        problem: format!("it does not report its settings: {reason}"),
        advice: "start it, set the cluster's gossip key there (encrypt), or upgrade it if its version is older"
            .to_owned(),
    }
}

fn clocks<'a>(members: impl Iterator<Item = &'a MemberSecurity>) -> Vec<i64> {
    let mut clocks: Vec<i64> = members.map(|member| member.clock_ahead).collect();
    clocks.sort_unstable();
    clocks
}

/// The settings that agents are compared with.
struct ExpectedSettings<'a> {
    access_control: &'a str,
    tls: &'a BTreeSet<String>,
    authorities: &'a str,
    authority_keys: &'a str,
    gossip_key: &'a str,
    gossip_keys: usize,
    /// The middle one of all clocks.
    clock_ahead: i64,
}

impl<'a> ExpectedSettings<'a> {
    fn of(servers: &[&'a SecuritySettings], clocks: &[i64]) -> Option<Self> {
        let all = || servers.iter().copied();
        Some(Self {
            access_control: most_common(all().map(|it| it.access_control.as_str()))?,
            tls: most_common(all().map(|it| &it.tls))?,
            authorities: most_common(all().map(|it| it.authorities.as_str()))?,
            authority_keys: most_common(all().map(|it| it.authority_keys.as_str()))?,
            gossip_key: most_common(all().map(|it| it.gossip_key.as_str()))?,
            gossip_keys: most_common(all().map(|it| it.gossip_keys))?,
            clock_ahead: *clocks.get(clocks.len() / 2)?,
        })
    }

    fn compare(
        &self,
        member: &MemberSecurity,
        settings: &SecuritySettings,
        now: SystemTime,
    ) -> Vec<SecurityDifference> {
        let mut found = Vec::new();
        let mut add = |subject: &str, problem: String, advice: &str| {
            found.push(SecurityDifference { subject: subject.to_owned(), problem, advice: advice.to_owned() });
        };
        if settings.access_control != self.access_control {
            let own = &settings.access_control;
            let others = self.access_control;
            add(
                "access control",
                format!("{own}, in the cluster {others}"),
                "give it the settings acl.enabled, acl.default_policy and acl.enforce of the others, and restart it",
            );
        }
        let is_needed = |name: &&String| member.is_server || *name != SERVERS_SETTING;
        let switches = |all: &BTreeSet<String>| all.iter().filter(is_needed).cloned().collect::<Vec<_>>();
        let own = switches(&settings.tls);
        let others = switches(self.tls);
        if own != others {
            let name = |switches: &[String]| if switches.is_empty() { "off".to_owned() } else { switches.join(", ") };
            add(
                "TLS",
                format!("{}, in the cluster {}", name(&own), name(&others)),
                "give it the TLS settings of the others (docs/tls.md), and reload it",
            );
        }
        let has_same_keys = !self.authority_keys.is_empty() && settings.authority_keys == self.authority_keys;
        if settings.authorities != self.authorities && !has_same_keys {
            add("TLS", "it trusts other CAs".to_owned(), "give it the ca_file of the others");
        }
        let ends = settings.certificate_ends.and_then(|ends| UNIX_EPOCH.checked_add(Duration::from_secs(ends)));
        if let Some(ends) = ends.filter(|ends| *ends <= now + EXPIRY_NOTICE) {
            let date = Timestamp::try_from(ends).map_or_default(|date| date.to_string());
            add("TLS", format!("its certificate or its CA expires on {date}"), "replace it");
        }
        if settings.signed_until.is_some_and(|ends| Duration::from_secs(ends) <= clock::since_1970(now)) {
            let advice = "it gets a new one as soon as it reaches a server: see its log";
            add("TLS", "its certificate has expired".to_owned(), advice);
        }
        if !settings.problem.is_empty() {
            add("membership", settings.problem.clone(), "see its log");
        }
        if settings.gossip_key != self.gossip_key {
            let problem = match (settings.gossip_key.is_empty(), self.gossip_key.is_empty()) {
                (true, _) => "its gossip is not encrypted",
                (false, true) => "its gossip is encrypted, that of the cluster is not",
                (false, false) => "it encrypts gossip with another key",
            };
            add("gossip", problem.to_owned(), "run usher keyring -use with the cluster's key, or set encrypt there");
        } else if settings.gossip_keys != self.gossip_keys {
            let own = settings.gossip_keys;
            let others = self.gossip_keys;
            add(
                "gossip",
                format!("it has {own} keys, the cluster {others}"),
                "repeat usher keyring -install or -remove with the key in question",
            );
        }
        let ahead = member.clock_ahead.saturating_sub(self.clock_ahead);
        if ahead.saturating_abs() >= MAX_CLOCK_DIFFERENCE {
            let seconds = Duration::from_millis(ahead.unsigned_abs()).as_secs_f64();
            let direction = if ahead > 0 { "ahead" } else { "behind" };
            add("clock", format!("{seconds:.1} s {direction}"), "synchronise it by NTP, for example with chrony");
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use usher_gossip::membership::MemberStatus;

    use super::*;

    fn member(name: &str, is_server: bool, change: impl FnOnce(&mut MemberSecurity)) -> MemberSecurity {
        let switches = ["verify_outgoing", SERVERS_SETTING];
        let settings = SecuritySettings {
            access_control: "deny".to_owned(),
            tls: switches.into_iter().filter(|it| is_server || *it != SERVERS_SETTING).map(str::to_owned).collect(),
            authorities: "a".to_owned(),
            gossip_key: "k".to_owned(),
            gossip_keys: 1,
            ..SecuritySettings::default()
        };
        let (name, status) = (name.to_owned(), MemberStatus::Alive);
        let mut member = MemberSecurity { name, is_server, status, settings: Ok(settings), clock_ahead: 0 };
        change(&mut member);
        member
    }

    fn found(members: &[MemberSecurity]) -> Vec<String> {
        let name = |(member, differences): (&MemberSecurity, Vec<SecurityDifference>)| {
            let one = |it: &SecurityDifference| format!("{}: {}: {}", member.name, it.subject, it.problem);
            differences.iter().map(one).collect::<Vec<_>>()
        };
        members.iter().zip(differences(members, UNIX_EPOCH)).flat_map(name).collect()
    }

    #[test]
    fn each_difference_is_named_with_its_agent() {
        let same = || vec![member("s1", true, |_| ()), member("s2", true, |_| ()), member("c1", false, |_| ())];
        assert!(found(&same()).is_empty());
        type Change = fn(&mut SecuritySettings);
        let table: [(Change, &str); 9] = [
            (|it| it.signed_until = Some(0), "TLS: its certificate has expired"),
            (|it| it.problem = "it is refused".into(), "membership: it is refused"),
            (|it| it.access_control = "off".into(), "access control: off, in the cluster deny"),
            (|it| it.tls.clear(), "TLS: off, in the cluster verify_outgoing"),
            (|it| it.authorities = "b".into(), "TLS: it trusts other CAs"),
            (|it| it.certificate_ends = Some(0), "TLS: its certificate or its CA expires on 1970-01-01T00:00:00Z"),
            (|it| it.gossip_key = "l".into(), "gossip: it encrypts gossip with another key"),
            (|it| it.gossip_key.clear(), "gossip: its gossip is not encrypted"),
            (|it| it.gossip_keys = 2, "gossip: it has 2 keys, the cluster 1"),
        ];
        for (change, expected) in table {
            let other = member("c2", false, |it| change(it.settings.as_mut().unwrap()));
            assert_eq!(found(&[same(), vec![other]].concat()), [format!("c2: {expected}")]);
        }
    }

    #[test]
    fn the_agent_that_is_asked_may_have_the_wrong_clock() {
        let ahead = |name, clock_ahead| member(name, true, |it| it.clock_ahead = clock_ahead);
        assert_eq!(found(&[ahead("s1", 0), ahead("s2", 4000), ahead("s3", 4500)]), ["s1: clock: 4.0 s behind"]);
    }

    #[test]
    fn an_agent_that_says_nothing_is_named() {
        let silent = member("s1", true, |it| it.settings = Err("it is down".to_owned()));
        assert_eq!(found(&[silent]), ["s1: agent: it does not report its settings: it is down"]);
    }
}
