//! A cluster that was started with `-secure`, as its operator works with it.

use std::{fs, path::PathBuf};

use serde_json::{Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    binary::usher,
    command::Finished,
    poll::eventually,
    ports::Ports,
};

/// Serf's numbers for the status of a member.
pub(crate) const ALIVE: u64 = 1;
pub(crate) const LEFT: u64 = 3;
pub(crate) const FAILED: u64 = 4;

/// The first server, and the data directories of all hosts.
pub(crate) struct ClosedCluster {
    pub(crate) server: TestAgent,
    /// Starts it again, with the same ports.
    pub(crate) builder: AgentBuilder,
    pub(crate) directory: tempfile::TempDir,
}

/// A secured server. The HTTPS API has no port, so that tests can run in parallel.
pub(super) fn secured(data: PathBuf, node: &str) -> AgentBuilder {
    let settings = json!({"secure": true, "node_name": node, "ports": {"https": -1}});
    AgentBuilder::server(&data).config(settings)
}

impl ClosedCluster {
    pub(crate) fn start() -> Self {
        Self::start_with(usher().to_owned(), json!({}))
    }

    pub(crate) fn start_with(binary: PathBuf, settings: Value) -> Self {
        Self::start_in(tempfile::tempdir().unwrap(), binary, settings)
    }

    pub(crate) fn start_in(directory: tempfile::TempDir, binary: PathBuf, settings: Value) -> Self {
        let builder = secured(directory.path().join("s1"), "s1").config(settings).ports(Ports::free());
        let cluster = Self { server: builder.clone().binary(binary).spawn(), builder, directory };
        cluster.wait_for_leader();
        cluster
    }

    pub(crate) fn wait_for_leader(&self) {
        eventually("the first token counts", || self.is_valid(&self.token()).ok_or_else(|| self.server.output()));
    }

    pub(crate) fn read(&self, file: &str) -> String {
        fs::read_to_string(self.directory.path().join(file)).unwrap_or_default()
    }

    /// The current token with all permissions.
    pub(crate) fn token(&self) -> String {
        self.read("s1/secure/token")
    }

    pub(crate) fn host_token(&self, node: &str) -> String {
        let config: Value = serde_json::from_str(&self.read(&format!("{node}/secure/agent.json"))).unwrap();
        config["acl"]["tokens"]["agent"].as_str().unwrap().to_owned()
    }

    pub(crate) fn is_valid(&self, token: &str) -> bool {
        let response = self.server.http().get(&format!("/v1/acl/token/self?token={token}"));
        !token.is_empty() && response.is_ok_and(|response| response.status == 200)
    }

    /// Runs a command at an agent, with the current token.
    pub(crate) fn run_at(&self, agent: &TestAgent, words: &[&str]) -> Finished {
        let (command, rest) =
            words.split_at(if matches!(words[0], "force-leave" | "event" | "keyring") { 1 } else { 2 });
        agent.cli(&[command, &[&format!("-token={}", self.token())], rest].concat())
    }

    /// Runs a command at the server that has to succeed, and returns all that it prints.
    pub(crate) fn run(&self, words: &[&str]) -> String {
        let ended = self.run_at(&self.server, words);
        assert_eq!(ended.code, 0, "{words:?}: {ended:?}\n{}", self.server.output());
        ended.out() + &ended.err()
    }

    pub(crate) fn get(&self, path: &str) -> Value {
        self.server.get(&format!("{path}?token={}", self.token())).json()
    }

    pub(crate) fn ticket(&self, flags: &[&str]) -> String {
        self.run(&[&["secure", "ticket"], flags].concat()).trim().to_owned()
    }

    /// A further server.
    pub(crate) fn other_server(&self, node: &str) -> AgentBuilder {
        let join = eventually("join-servers", || {
            Some(self.read("s1/secure/join-servers")).filter(|it| !it.is_empty()).ok_or(())
        });
        secured(self.directory.path().join(node), node)
            .flag("-bootstrap-expect=0")
            .env("USHER_JOIN", &join)
            .ports(Ports::free())
    }

    /// A client agent with the data directory of this name.
    pub(crate) fn host(&self, node: &str, ticket: &str) -> AgentBuilder {
        let host = secured(self.directory.path().join(node), node);
        host.flag("-server=false").flag("-bootstrap-expect=0").env("USHER_JOIN", ticket)
    }

    /// Starts a host, and waits until it works.
    pub(crate) fn join(&self, node: &str, ticket: &str) -> TestAgent {
        let host = self.host(node, ticket).spawn();
        self.wait_until_it_works(node, &host);
        host
    }

    pub(crate) fn wait_until_it_works(&self, node: &str, host: &TestAgent) {
        eventually("the node registers itself, and its agent reaches a server", || {
            let found = host.http().get(&format!("/v1/catalog/node/{node}?token={}", self.token()));
            let found = found.ok().filter(|response| response.status == 200).map(|response| response.json());
            // Metadata come from the agent itself, with its own token.
            let is_there = found.is_some_and(|found| found["Node"]["TaggedAddresses"]["lan"].is_string());
            if is_there && self.is_valid(&self.host_token(node)) { Ok(()) } else { Err(host.output()) }
        });
    }

    pub(crate) fn wait_for_voters(&self, count: usize) {
        eventually("the voters", || {
            let peers = self.server.get(&format!("/v1/operator/raft/configuration?token={}", self.token()));
            let is_voter = |server: usize| peers.json()["Servers"][server]["Voter"] == true;
            if peers.status == 200 && (0..count).all(is_voter) { Ok(()) } else { Err(peers.text()) }
        });
    }

    pub(crate) fn wait_for_status(&self, node: &str, status: u64) {
        eventually("a member's status", || {
            let members = self.get("/v1/agent/members");
            let member = members.as_array().into_iter().flatten().find(|member| member["Name"] == node);
            member.is_some_and(|member| member["Status"] == status).ok_or(members)
        });
    }

    pub(crate) fn wait_for_instances(&self, service: &str, count: usize) {
        eventually(service, || match self.server.dns_answers(&format!("{service}.service.consul SRV")) {
            answers if answers.len() == count => Ok(()),
            other => Err(other),
        });
    }

    pub(crate) fn wait_until_all_agree(&self, agents: usize) {
        eventually("all agree", || {
            let checked = self.run_at(&self.server, &["secure", "check"]);
            checked.out().contains(&format!("No differences (agents: {agents})")).ok_or(checked)
        });
    }

    /// Makes a token that may do everything, and returns its accessor id and its secret.
    pub(crate) fn user_token(&self, description: &str) -> [String; 2] {
        let token = json!({"Description": description, "Policies": [{"Name": "global-management"}]});
        let made = self.server.put(&format!("/v1/acl/token?token={}", self.token()), &token).json();
        ["AccessorID", "SecretID"].map(|field| made[field].as_str().unwrap().to_owned())
    }
}
