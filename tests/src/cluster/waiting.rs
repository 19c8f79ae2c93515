//! Waits for cluster states: a leader, members, voters, or a service on every host.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::{ClusterHost, TestCluster};
use crate::poll::eventually;

impl TestCluster {
    /// Waits until every server is a voter, all agree on one leader, and every host is healthy in the catalog, known
    /// to the others and ready.
    pub fn wait_until_formed(&self) {
        eventually("the servers that run vote and one leads", || self.all_vote());
        eventually("every host is in the catalog and healthy", || self.healthy());
        eventually("every host knows the others", || self.all_know_each_other());
        eventually("every host knows the cluster of each server", || self.all_know_the_cluster());
        eventually("every client agent is ready", || self.clients_are_ready());
    }

    /// Waits for a leader and returns its name.
    pub fn wait_for_leader(&self) -> String {
        eventually("a leader", || self.try_leader())
    }

    /// Waits for a leader and returns its name and that of a follower. Both are from one observation: with an election
    /// between two, they could be the same server.
    pub fn wait_for_roles(&self) -> (String, String) {
        let leader = self.wait_for_leader();
        let follower = self.running_servers().into_iter().find(|name| *name != leader);
        (leader, follower.expect("there are several servers"))
    }

    /// The name of the leader, if it runs and all running servers agree on it.
    pub fn try_leader(&self) -> Result<String, String> {
        let mut told = BTreeMap::new();
        for name in self.running_servers() {
            let leader = self[&name].try_json("/v1/status/leader")?;
            told.insert(name, leader.as_str().unwrap_or_default().to_owned());
        }
        let all: BTreeSet<&String> = told.values().collect();
        let [one] = Vec::from_iter(all).try_into().map_err(|_| format!("no agreement on the leader: {told:?}"))?;
        let address = one.split(':').next().unwrap_or_default();
        let leader = self.hosts().iter().find(|host| host.is_running() && host.address.to_string() == address);
        leader.map(|host| host.name.clone()).ok_or_else(|| format!("no leader: {told:?}"))
    }

    /// Checks that the voters are exactly the running servers. Compares ids, since a server that lost its disk returns
    /// with a new one.
    fn all_vote(&self) -> Result<(), String> {
        let leader = self.try_leader()?;
        let configuration = self[&leader].try_json("/v1/operator/raft/configuration")?;
        let mut running = BTreeSet::new();
        for name in self.running_servers() {
            let id = self[&name].try_json("/v1/agent/self")?["Config"]["NodeID"].clone();
            running.insert(id.as_str().unwrap_or_default().to_owned());
        }
        let voters: BTreeSet<String> = voters(&configuration, "ID").into_iter().collect();
        if voters != running {
            return Err(format!("{leader} counts these voters: {configuration}"));
        }
        self.all_applied(&leader)?;
        // A membership change has two steps. The second follows once a quorum has the first.
        match self[&leader].try_json("/v1/operator/raft/configuration")? {
            again if again["Index"] == configuration["Index"] => Ok(()),
            _ => Err("the voters are about to change".to_owned()),
        }
    }

    /// Checks that every running server has applied all entries that the leader has.
    fn all_applied(&self, leader: &str) -> Result<(), String> {
        let figure = |name: &str, key: &str| -> Result<u64, String> {
            let stats = self[name].try_json("/v1/agent/self")?["Stats"]["raft"][key].clone();
            stats.as_str().and_then(|text| text.parse().ok()).ok_or_else(|| format!("{name} tells no {key}: {stats}"))
        };
        let last = figure(leader, "last_log_index")?;
        for name in self.running_servers() {
            let applied = figure(&name, "applied_index")?;
            if applied < last {
                return Err(format!("{name} has applied {applied} of {last} entries"));
            }
        }
        Ok(())
    }

    fn votes(&self, expected: usize) -> Result<(), String> {
        let leader = self.try_leader()?;
        let configuration = self[&leader].try_json("/v1/operator/raft/configuration")?;
        let voters = voters(&configuration, "Node");
        (voters.len() == expected).ok_or_else(|| format!("{leader} counts these voters: {voters:?}"))
    }

    /// Waits until the cluster has this number of voters.
    pub fn wait_for_voters(&self, expected: usize) {
        eventually("that many servers vote", || self.votes(expected));
    }

    fn healthy(&self) -> Result<(), String> {
        let leader = self.try_leader()?;
        let checks = self[&leader].try_json("/v1/health/state/passing")?;
        let healthy = |host: &&ClusterHost| {
            checks.as_array().is_some_and(|checks| {
                checks.iter().any(|check| check["Node"] == host.name.as_str() && check["CheckID"] == "serfHealth")
            })
        };
        let missing: Vec<&str> = self
            .hosts()
            .iter()
            .filter(|host| host.is_running() && !healthy(host))
            .map(|host| host.name.as_str())
            .collect();
        missing.is_empty().ok_or_else(|| format!("not healthy yet: {missing:?}"))
    }

    /// The catalog has a new host before gossip has told all others of it.
    fn all_know_each_other(&self) -> Result<(), String> {
        let running = || self.hosts().iter().filter(|host| host.is_running());
        for host in running() {
            let members = host.try_members()?;
            if let Some(other) = running().find(|it| members.get(&it.name).is_none_or(|state| state != "alive")) {
                return Err(format!("{} does not have {} as alive: {members:?}", host.name, other.name));
            }
        }
        Ok(())
    }

    /// Client agents ignore a server until gossip has told them its cluster. One that awaits a restore has no id at all.
    fn all_know_the_cluster(&self) -> Result<(), String> {
        let servers = self.running_servers();
        let mut has_id = BTreeMap::new();
        for host in self.hosts().iter().filter(|host| host.is_running()) {
            let members = host.try_json("/v1/agent/members")?;
            for server in &servers {
                let member = members.as_array().into_iter().flatten().find(|member| member["Name"] == *server);
                has_id.insert((&host.name, server), member.is_some_and(|it| it["Tags"]["cluster"].is_string()));
            }
        }
        let is_agreed = has_id.values().min() == has_id.values().max();
        is_agreed.ok_or_else(|| format!("by host and server: {has_id:?}"))
    }

    /// A client agent can answer for a service before it has the data that a denial needs. An outage that begins then turns
    /// each denial into SERVFAIL. Programs without this route count as ready.
    fn clients_are_ready(&self) -> Result<(), String> {
        for host in self.hosts().iter().filter(|host| host.is_running() && !host.is_server()) {
            let response = host.try_get("/v1/status/ready")?;
            if response.status == 503 {
                return Err(format!("{}: {}", host.name, response.text()));
            }
        }
        Ok(())
    }

    /// Waits until each of these hosts sees the members in these states, by name.
    pub fn wait_for_members(&self, seen_by: &[&str], expected: &[(&str, &str)]) {
        let expected: BTreeMap<String, String> =
            expected.iter().map(|(name, state)| ((*name).to_owned(), (*state).to_owned())).collect();
        for name in seen_by {
            eventually("members as expected", || {
                let seen = self[name].try_members()?;
                (seen == expected).ok_or_else(|| format!("{name} sees {seen:?}"))
            });
        }
    }

    /// Waits until all running hosts answer a DNS query with these records.
    pub fn wait_for_answer_everywhere(&self, question: &str, expected: &[&str]) {
        for host in self.hosts().iter().filter(|host| host.is_running()) {
            host.wait_for_answer(question, expected);
        }
    }
}

impl ClusterHost {
    /// The members this host knows, with their states.
    pub fn try_members(&self) -> Result<BTreeMap<String, String>, String> {
        const STATES: [&str; 5] = ["none", "alive", "leaving", "left", "failed"];
        let members = self.try_json("/v1/agent/members")?;
        let state = |member: &Value| {
            let number = usize::try_from(member["Status"].as_u64().unwrap_or(0)).unwrap_or(0);
            STATES.get(number).copied().unwrap_or("unknown").to_owned()
        };
        let members = members.as_array().map_or_default(Vec::as_slice);
        Ok(members
            .iter()
            .map(|member| (member["Name"].as_str().unwrap_or_default().to_owned(), state(member)))
            .collect())
    }

    /// Waits until this host answers a DNS query with this record data, such as addresses.
    pub fn wait_for_answer(&self, question: &str, expected: &[&str]) {
        eventually("an answer of DNS", || {
            let lines = self.answers(question)?;
            let mut found: Vec<&str> = lines.iter().filter_map(|line| line.splitn(4, ' ').nth(3)).collect();
            found.sort_unstable();
            let mut expected = expected.to_vec();
            expected.sort_unstable();
            (found == expected).ok_or_else(|| format!("{}: {question}: {found:?}", self.name))
        });
    }

    /// Waits until this host sees passing instances of the service on exactly these nodes.
    pub fn wait_for_service(&self, service: &str, nodes: &[&str]) {
        eventually("instances of a service", || {
            let found = self.try_json(&format!("/v1/health/service/{service}?passing&stale"))?;
            let mut found: Vec<String> = found
                .as_array()
                .map_or_default(Vec::as_slice)
                .iter()
                .map(|entry| entry["Node"]["Node"].as_str().unwrap_or_default().to_owned())
                .collect();
            found.sort();
            let mut nodes = nodes.to_vec();
            nodes.sort_unstable();
            (found == nodes).ok_or_else(|| format!("{}: {service}: {found:?}", self.name))
        });
    }
}

fn voters(configuration: &Value, key: &str) -> Vec<String> {
    let servers = configuration["Servers"].as_array().map_or_default(Vec::as_slice);
    let voting = servers.iter().filter(|server| server["Voter"] == true);
    voting.map(|server| server[key].as_str().unwrap_or_default().to_owned()).collect()
}
