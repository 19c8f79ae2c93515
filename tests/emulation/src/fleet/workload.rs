//! Fills the catalog of a fleet, starts its emulated agents and API clients, and keeps changing it.

use std::{sync::Arc, time::Duration};

use anyhow::{Context as _, Result};
use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::emulated_agent::{EmulatedAgent, FleetContext, InstanceChange};
use crate::{
    api_clients::ApiClient,
    datacenter::for_each_host,
    layout::{self, APPLICATIONS, EUREKA_TOKEN, INSTANCES_PER_HOST},
};

/// Changes per second, without the 20 that the probes make.
const CHANGES_PER_SECOND: u32 = 80;

/// The paths at which an application's policy and prepared query are changed.
#[derive(Clone)]
struct ApplicationPaths {
    policy: String,
    query: String,
}

/// A fleet that is set up.
pub(super) struct FleetWorkload {
    api: ApiClient,
    applications: Vec<ApplicationPaths>,
    agents: Vec<mpsc::Sender<InstanceChange>>,
}

impl FleetWorkload {
    /// Creates the tokens and prepared queries, and starts the emulated agents.
    pub(super) async fn set_up(context: Arc<FleetContext>, mut api: ApiClient) -> Result<Self> {
        let rules = r#"node_prefix "" { policy = "read" } service_prefix "" { policy = "write" }"#;
        api.write("PUT", "/v1/acl/policy", &json!({"Name": "agents", "Rules": rules})).await?;
        let rules = r#"node_prefix "" { policy = "read" } service_prefix "eureka-" { policy = "write" }"#;
        api.write("PUT", "/v1/acl/policy", &json!({"Name": "eureka", "Rules": rules})).await?;
        api.write("PUT", "/v1/acl/token", &json!({"SecretID": EUREKA_TOKEN, "Policies": [{"Name": "eureka"}]})).await?;
        let mut applications = Vec::new();
        for application in 0..APPLICATIONS {
            let policy = api.write("PUT", "/v1/acl/policy", &new_policy(application)).await?;
            let query = api.write("POST", "/v1/query", &new_query(application)).await?;
            let token = json!({"SecretID": layout::application_token(application), "Policies": [{"ID": policy["ID"]}]});
            api.write("PUT", "/v1/acl/token", &token).await?;
            applications.push(ApplicationPaths {
                policy: format!("/v1/acl/policy/{}", policy["ID"].as_str().context("a policy has no ID")?),
                query: format!("/v1/query/{}", query["ID"].as_str().context("a query has no ID")?),
            });
        }
        let hosts = context.layout.hosts;
        for_each_host(0..hosts, |host| create_agent_token(api.at(host), host)).await?;
        // All services exist before the first subscription, as in a cluster that has been running for a while.
        let registered = for_each_host(0..hosts, |host| {
            let mut agent = EmulatedAgent::new(context.clone(), host);
            async move { Ok((agent.register().await?, agent)) }
        });
        let mut agents = Vec::new();
        for (connection, agent) in registered.await? {
            let (sender, changes) = mpsc::channel(4);
            tokio::spawn(agent.run(connection, changes));
            agents.push(sender);
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        Ok(Self { api, applications, agents })
    }

    /// Each second: 64 check results, 12 new tags, 2 changed policies and 2 changed prepared queries.
    pub(super) async fn keep_changing(self) {
        let mut ticks = tokio::time::interval(Duration::from_secs(1) / CHANGES_PER_SECOND);
        for step in (0..CHANGES_PER_SECOND / 2).cycle() {
            ticks.tick().await;
            let application = rand::random_range(0..APPLICATIONS);
            let ApplicationPaths { policy, query } = self.applications[application as usize].clone();
            match step {
                0 => self.write_later(policy, new_policy(application)),
                22 => self.write_later(query, new_query(application)),
                _ => {
                    // The other half stays healthy, so that DNS has an answer for every service.
                    let instance = rand::random_range(0..INSTANCES_PER_HOST / 2);
                    let change =
                        if step % 6 == 0 { InstanceChange::NewTag(instance) } else { InstanceChange::Health(instance) };
                    // An agent without a server falls behind.
                    let _full = self.agents[rand::random_range(0..self.agents.len())].try_send(change);
                }
            }
        }
    }

    fn write_later(&self, target: String, body: Value) {
        let mut api = self.api.at(rand::random());
        // It fails at the server that was killed.
        tokio::spawn(async move { api.write("PUT", &target, &body).await });
    }
}

async fn create_agent_token(mut api: ApiClient, host: u32) -> Result<Value> {
    let identity = json!({"NodeName": layout::node_name(host), "Datacenter": "dc1"});
    let token =
        json!({"SecretID": layout::agent_token(host), "Policies": [{"Name": "agents"}], "NodeIdentities": [identity]});
    api.write("PUT", "/v1/acl/token", &token).await
}

/// A version of an application's policy that differs from all others.
fn new_policy(application: u32) -> Value {
    let rules = format!(
        r#"node_prefix "" {{ policy = "read" }} service_prefix "shop-" {{ policy = "read" }}
           key_prefix "build-{}/" {{ policy = "write" }}"#,
        rand::random::<u32>()
    );
    json!({"Name": layout::application_name(application), "Rules": rules})
}

fn new_query(application: u32) -> Value {
    let ttl = format!("{}s", rand::random_range(1..10_000));
    let service = json!({"Service": layout::service_name(application)});
    json!({"Name": layout::application_name(application), "Service": service, "DNS": {"TTL": ttl}})
}
