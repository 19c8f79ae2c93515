//! `GET /v1/agent/self`: configuration and state of the agent, with the statistics that `usher info` prints.

use std::collections::BTreeMap;

use serde_json::json;
use usher_cluster::agent::{Agent, Options};
use usher_gossip::membership::{API_VERSION, Member, MemberStatus};
use usher_http::{
    context::AgentContext,
    reply::{ApiError, Reply},
};
use usher_local::LocalState;
use usher_model::api::{AgentConfig, AgentSelf, ApiCoordinate};
use usher_raft::RaftStatus;

use super::views::member_view;

/// Consul's value for a build without a date. Clients parse it as a time.
const BUILD_DATE: &str = "1970-01-01T00:00:01Z";

/// `GET /v1/agent/self`.
pub(crate) async fn read_self(cx: AgentContext) -> Result<Reply, ApiError> {
    let agent = &cx.api.agent;
    let options = agent.options();
    let members = agent.pools().members_lan();
    // Only servers report the number of datacenters, which they know without an RPC.
    let datacenters = if options.server { agent.datacenters().await.len() } else { 0 };
    let own = members.iter().find(|member| member.node_name() == options.node_name);
    Reply::json(&AgentSelf {
        config: AgentConfig {
            datacenter: options.datacenter.clone(),
            node_name: options.node_name.clone(),
            node_id: agent.node_id().to_owned(),
            revision: String::new(),
            build_date: BUILD_DATE.to_owned(),
            server: options.server,
            version: API_VERSION.to_owned(),
        },
        debug_config: cx.api.debug_config.clone(),
        coord: agent.pools().coordinate().await.map(ApiCoordinate::from),
        member: own.cloned().map(member_view),
        stats: stats(agent, &members, datacenters)
            .into_iter()
            .map(|(name, section)| (name.to_owned(), owned(section)))
            .collect(),
        meta: owned(meta(&options.node_meta)),
    })
}

/// `GET /v1/agent/version`: the version of Consul whose API this is, since clients of Consul compare it.
pub(crate) async fn version(_: AgentContext) -> Result<Reply, ApiError> {
    Reply::json(&json!({"SHA": "", "BuildDate": BUILD_DATE, "HumanVersion": API_VERSION, "FIPS": ""}))
}

fn owned(map: BTreeMap<&str, impl Into<String>>) -> BTreeMap<String, String> {
    map.into_iter().map(|(key, value)| (key.to_owned(), value.into())).collect()
}

/// The configured node metadata, and the key that Consul adds.
fn meta(own: &BTreeMap<String, String>) -> BTreeMap<&str, &str> {
    let own = own.iter().map(|(key, value)| (key.as_str(), value.as_str()));
    std::iter::once(("consul-network-segment", "")).chain(own).collect()
}

/// Statistics by section; all values are strings.
type Stats = BTreeMap<&'static str, BTreeMap<&'static str, String>>;

fn stats(agent: &Agent, members: &[Member], datacenters: usize) -> Stats {
    let local = agent.local().state();
    let status = demote_lost_leader(agent.status());
    let options = agent.options();
    let mut stats = BTreeMap::from([
        (
            "agent",
            BTreeMap::from([
                ("check_monitors", count_checks(&local, &["script", "docker"])),
                ("check_ttls", count_checks(&local, &["ttl"])),
                ("checks", local.checks.len().to_string()),
                ("services", local.services.len().to_string()),
            ]),
        ),
        (
            "build",
            BTreeMap::from([
                ("prerelease", String::new()),
                ("revision", String::new()),
                ("version", API_VERSION.to_owned()),
                ("usher", options.version.clone()),
            ]),
        ),
        ("runtime", runtime_stats()),
        ("serf_lan", pool_stats(members)),
    ]);
    if options.server {
        stats.insert("consul", server_stats(options, &status, datacenters));
        stats.insert("raft", raft_stats(&status));
        stats.insert("serf_wan", pool_stats(&agent.pools().members_wan()));
    } else {
        stats.insert("consul", client_stats(members));
    }
    stats
}

/// Number of checks of the given kinds.
fn count_checks(local: &LocalState, kinds: &[&str]) -> String {
    local.checks.values().filter(|check| kinds.contains(&check.kind.as_str())).count().to_string()
}

/// A client agent knows its servers from gossip.
fn client_stats(members: &[Member]) -> BTreeMap<&'static str, String> {
    let is_server = |member: &&Member| member.status == MemberStatus::Alive && member.is_server();
    BTreeMap::from([
        ("known_servers", members.iter().filter(is_server).count().to_string()),
        ("server", "false".to_owned()),
    ])
}

/// Reports a leader without a quorum as a candidate: another server may have replaced it without its knowledge.
fn demote_lost_leader(status: RaftStatus) -> RaftStatus {
    match status.is_leader && status.leader.is_none() {
        true => RaftStatus { is_leader: false, role: "Candidate", ..status },
        false => status,
    }
}

fn server_stats(options: &Options, status: &RaftStatus, datacenters: usize) -> BTreeMap<&'static str, String> {
    BTreeMap::from([
        ("bootstrap", (options.bootstrap_expect == 1).to_string()),
        ("known_datacenters", datacenters.to_string()),
        ("leader", status.is_leader.to_string()),
        ("leader_addr", status.leader.clone().unwrap_or_default()),
        ("server", options.server.to_string()),
    ])
}

fn raft_stats(status: &RaftStatus) -> BTreeMap<&'static str, String> {
    let servers: Vec<String> = status
        .peers
        .iter()
        .map(|peer| {
            let suffrage = if peer.voter { "Voter" } else { "Nonvoter" };
            format!("{{Suffrage:{suffrage} ID:{} Address:{}}}", peer.node_id, peer.address)
        })
        .collect();
    let others = status.peers.iter().filter(|peer| peer.voter).count().saturating_sub(1);
    BTreeMap::from([
        ("applied_index", status.applied_index.to_string()),
        ("commit_index", status.commit_index.to_string()),
        ("last_log_index", status.last_log_index.to_string()),
        ("last_log_term", status.last_log_term.to_string()),
        ("last_snapshot_index", status.last_snapshot_index.to_string()),
        ("latest_configuration", format!("[{}]", servers.join(" "))),
        ("num_peers", others.to_string()),
        ("state", status.role.to_owned()),
        ("term", status.term.to_string()),
    ])
}

fn runtime_stats() -> BTreeMap<&'static str, String> {
    let threads = std::thread::available_parallelism().map_or(1, std::num::NonZero::get).to_string();
    BTreeMap::from([
        ("arch", std::env::consts::ARCH.to_owned()),
        ("cpu_count", threads.clone()),
        ("max_procs", threads),
        ("os", std::env::consts::OS.to_owned()),
    ])
}

fn pool_stats(members: &[Member]) -> BTreeMap<&'static str, String> {
    let count = |status| members.iter().filter(|member| member.status == status).count().to_string();
    BTreeMap::from([
        ("failed", count(MemberStatus::Failed)),
        ("left", count(MemberStatus::Left)),
        ("members", members.len().to_string()),
    ])
}

#[cfg(test)]
mod tests {
    use usher_raft::{RaftPeer, RaftStatus};

    use super::{demote_lost_leader, raft_stats};

    #[test]
    fn a_leader_without_a_quorum_does_not_say_that_it_leads() {
        let leads = RaftStatus { is_leader: true, role: "Leader", ..RaftStatus::default() };
        let demoted = demote_lost_leader(leads.clone());
        assert_eq!((demoted.is_leader, demoted.role), (false, "Candidate"));
        let confirmed = RaftStatus { leader: Some("10.0.0.1:8300".to_owned()), ..leads };
        assert_eq!(demote_lost_leader(confirmed.clone()), confirmed);
    }

    #[test]
    fn consensus_in_texts() {
        let peer = |id: u64, voter| RaftPeer {
            raft_id: id,
            node_id: format!("n{id}").into(),
            node_name: String::new(),
            address: format!("10.0.0.{id}:8300"),
            leader: id == 1,
            voter,
        };
        let status =
            RaftStatus { peers: vec![peer(1, true), peer(2, true), peer(3, false)], term: 7, ..RaftStatus::default() };
        let stats = raft_stats(&status);
        assert_eq!(stats["term"], "7");
        assert_eq!(stats["num_peers"], "1");
        assert_eq!(
            stats["latest_configuration"],
            "[{Suffrage:Voter ID:n1 Address:10.0.0.1:8300} {Suffrage:Voter ID:n2 Address:10.0.0.2:8300} {Suffrage:Nonvoter ID:n3 Address:10.0.0.3:8300}]"
        );
    }
}
