//! The leader, the quorum, and the problems of servers. Pure.

use usher_gossip::membership::{Member, MemberPhase, MemberStatus};
use usher_model::{
    TagKey,
    api::{
        ProblemKind,
        ProblemSeverity::{Critical, Notice, Warning},
        StatusReport,
    },
};
use usher_platform::conditions::ConditionKind;
use usher_raft::RaftPeer;
use usher_syntax::counted;
use usher_syntax::shortened;

use super::{
    conditions::explains_lag,
    facts::{ClusterFacts, RaftFacts},
    group::ProblemGroups,
    wording::by_number,
};

/// Characters of the error of a call to a server.
const MAX_ERROR_CHARS: usize = 300;

/// Sets leader and voters of the report, and adds the problems of servers and of the way to them.
pub(super) fn examine<'a>(facts: &'a ClusterFacts<'_>, report: &mut StatusReport, groups: &mut ProblemGroups<'a>) {
    if let Some(error) = &facts.server_error {
        let cause = if facts.may_read_node(&facts.node) { shortened(error, MAX_ERROR_CHARS) } else { String::new() };
        groups.entry(Critical, ProblemKind::NoServer, "", &cause);
    }
    if facts.is_held_back {
        groups.entry(Critical, ProblemKind::HeldBack, "", "");
    }
    let Some(raft) = &facts.raft else { return };
    let voters: Vec<&RaftPeer> = raft.peers.iter().filter(|peer| peer.voter).collect();
    let living = voters.iter().filter(|peer| is_alive(facts, peer)).count();
    let may_count = facts.caller.is_operator() || voters.iter().all(|peer| facts.may_read_node(&peer.node_name));
    (report.voters, report.living_voters) = (voters.len(), may_count.then_some(living));
    if !raft.has_leader {
        let cause = if may_count { no_leader_cause(facts, voters.len(), living) } else { String::new() };
        let is_explained = facts.conditions.iter().any(|condition| condition.kind == ConditionKind::JoinStringUnused);
        if !(is_explained && facts.may_read_node(&facts.node)) {
            groups.entry(Critical, ProblemKind::NoLeader, "", &cause);
        }
        return;
    }
    if let Some(leader) = raft.peers.iter().find(|peer| peer.leader) {
        // The addresses of servers are public.
        report.leader.clone_from(if facts.may_read_node(&leader.node_name) {
            &leader.node_name
        } else {
            &leader.address
        });
    }
    if may_count && voters.len() > 1 && living <= quorum(voters.len()) {
        groups.entry(Warning, ProblemKind::NoSpareServer, "", &describe_quorum(voters.len(), living));
    }
    if facts.caller.is_operator() {
        add_lagging(facts, raft, groups);
        if !raft.exposures.is_empty() {
            let cause = Vec::from_iter(raft.exposures.iter().map(|exposure| exposure.describe())).join("; ");
            groups.entry(Notice, ProblemKind::OpenCluster, "", &cause);
        }
    }
}

fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

fn is_alive(facts: &ClusterFacts<'_>, peer: &RaftPeer) -> bool {
    let mut servers = facts.members.iter().filter(|member| member.is_server());
    let is_running = |member: &Member| member.status == MemberStatus::Alive && member.phase() != MemberPhase::Looping;
    servers.any(|member| is_running(member) && peer.node_id == member.id())
}

fn describe_quorum(voters: usize, living: usize) -> String {
    let verb = by_number(living, "is", "are");
    format!("{living} of {} {verb} alive, and a leader needs {}", counted(voters, "voter"), quorum(voters))
}

fn no_leader_cause(facts: &ClusterFacts<'_>, voters: usize, living: usize) -> String {
    if voters == 0 {
        let own = facts.members.iter().find(|member| member.name == facts.node);
        return match own.and_then(|member| member.tags.get(TagKey::Expect)) {
            Some(expected) => format!("this server is in no cluster yet, and waits for {expected} servers to join"),
            None => "this server is in no cluster yet".to_owned(),
        };
    }
    match living < quorum(voters) {
        true => describe_quorum(voters, living),
        false => "a quorum is alive in gossip, so an election is in progress or the server port is blocked".to_owned(),
    }
}

/// Servers that have failed are among the hosts.
fn add_lagging<'a>(facts: &ClusterFacts<'_>, raft: &'a RaftFacts, groups: &mut ProblemGroups<'a>) {
    let lagging = raft.health.iter().filter(|server| !server.healthy && server.status == MemberStatus::Alive);
    for server in lagging.filter(|server| !explains_lag(facts, &server.name)) {
        let group = groups.entry(Warning, ProblemKind::LaggingServers, "", "");
        group.nodes.insert(&server.name);
        group.add_time(Some(server.stable_since));
    }
}
