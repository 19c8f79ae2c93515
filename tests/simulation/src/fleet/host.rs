//! The process on a host of the fleet: an agent with DNS and HTTP, the programs beside it, and clients that ask it.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use futures_util::{FutureExt as _, future::BoxFuture};
use tokio::{
    task::{JoinHandle, spawn_local},
    time::{sleep, timeout},
};
use usher_catalog::{command::Command, fail_open::FailOpenRule, service_rules::RuleChange};
use usher_cluster::agent::{Agent, Options};
use usher_dns::serve::{DnsHandle, DnsServer, DnsSources};
use usher_dns_core::policy::DnsPolicy;
use usher_http::RoutedApi;
use usher_model::HealthStatus;
use usher_probe::CheckOutcome;

use super::{
    board, lookup,
    program::{CHECK_INTERVAL, FAIL_OPEN_PERCENT, Program, ProgramRole, parse_check_url},
    question::Question,
    world::AgentCall,
};
use crate::{
    board::{HostCommand, SimulationBoard},
    closed_cluster::{AsManagement as _, MANAGEMENT},
    faults::Host,
    http_api,
};

/// The default timeout of a check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(10);
/// The reads of Spring Cloud Consul's health endpoint. It is down if one of them fails.
const HEALTH_READS: [&str; 2] = ["/v1/status/leader", "/v1/catalog/services"];
/// A program does not wait for a call, since that returns late without a leader.
const CALL_INTERVAL: Duration = Duration::from_millis(100);

/// Runs until the agent is stopped.
pub(crate) async fn run(shared: SimulationBoard, host: Host, mut options: Options) -> turmoil::Result {
    options.acl.agent_tokens.dns = MANAGEMENT.into();
    let (agent, server_port) = Agent::start(options).await?;
    let api = http_api::routed(agent.clone(), http_api::quiet_log(), usher_api::routes(None));
    tokio::spawn(usher_http::serve(Vec::new(), server_port, api.clone(), api.stopping.clone()));
    let sources = DnsSources {
        catalog: agent.catalog().clone(),
        acl_resolver: agent.acl_resolver().clone(),
        subscriptions: agent.role().subscription_source(),
        ..DnsSources::default()
    };
    let dns = DnsServer::start(&[], DnsPolicy::default(), sources).await?;
    shared.agent_started(host, agent.clone());
    board(|board| board.apis.insert(host, api.clone()));
    spawn_local(make_calls(host, agent.clone()));
    spawn_local(send_heartbeats(host, agent.clone()));
    if host == 0 {
        spawn_local(set_fail_open_rule(agent.clone()));
    }
    loop {
        sleep(Duration::from_millis(20)).await;
        for question in board(|board| board.questions.remove(&host)).unwrap_or_default() {
            spawn_local(ask(host, question, dns.handle(), api.clone()));
        }
        if let Some(command @ (HostCommand::Stop | HostCommand::Shutdown)) = shared.next_command(host) {
            agent.announce_stop(matches!(command, HostCommand::Shutdown)).await;
            agent.shutdown().await;
            return Ok(());
        }
    }
}

async fn set_fail_open_rule(agent: Agent) {
    let rule = FailOpenRule { pattern: "shop".to_owned(), below: FAIL_OPEN_PERCENT, until: None };
    while agent.local_datacenter().write(Command::FailOpen(RuleChange::Set(rule.clone()))).await.is_err() {
        sleep(CHECK_INTERVAL).await;
    }
}

/// Passes the calls of the host's programs to its agent, in their order. The next agent gets those that have not returned.
async fn make_calls(host: Host, agent: Agent) {
    let mut running: VecDeque<JoinHandle<()>> = VecDeque::new();
    loop {
        let next = board(|board| {
            let calls = &mut board.world.calls[host];
            // An agent that is stopping may have refused a call.
            while board.apis.contains_key(&host) && running.pop_front_if(|call| call.is_finished()).is_some() {
                calls.queue.pop_front();
            }
            calls.has_unsent = running.len() < calls.queue.len();
            calls.queue.get(running.len()).cloned()
        });
        running.extend(next.map(|call| spawn_local(make_call(agent.clone(), call))));
        sleep(CALL_INTERVAL).await;
    }
}

async fn make_call(agent: Agent, call: AgentCall) {
    let local = agent.local();
    let result = match &call {
        AgentCall::Register(definition) => {
            agent.registrations().register_service(*definition.clone(), true).await.map(drop)
        }
        AgentCall::Deregister(id) => local.deregister_service(id).await.map(drop),
        AgentCall::Drain(id, enable) => local.set_draining(&id.as_str().into(), *enable, None).await,
        AgentCall::Maintenance(id, enable) => local.set_maintenance(Some(id), *enable, "", MANAGEMENT).await,
        AgentCall::Flap(id) => {
            for status in [HealthStatus::Critical, HealthStatus::Passing].iter().cycle().take(30) {
                report(&agent, id, status.clone()).await;
            }
            Ok(())
        }
    };
    if let Err(error) = result {
        tracing::info!(target: "simulation", "{call:?} fails: {error}");
    }
}

async fn send_heartbeats(host: Host, agent: Agent) {
    loop {
        let services: Vec<String> = board(|board| {
            let is_sending =
                |program: &&Program| program.host == host && program.role == ProgramRole::Db && program.is_listening();
            let has_no_calls = !board.world.calls[host].has_unsent;
            let sending = board.world.programs.iter().filter(|program| has_no_calls && is_sending(program));
            sending.map(|program| program.service_id("db")).collect()
        });
        for service in services {
            report(&agent, &service, HealthStatus::Passing).await;
        }
        sleep(CHECK_INTERVAL).await;
    }
}

async fn report(agent: &Agent, service: &str, status: HealthStatus) {
    if let Err(error) = agent.registrations().report_check(&format!("service:{service}"), status, String::new()).await {
        tracing::info!(target: "simulation", "a heartbeat of {service} fails: {error}");
    }
}

/// A run of the HTTP check with this URL. It reaches whichever program listens there.
pub(super) fn probe(url: &str) -> BoxFuture<'static, CheckOutcome> {
    let (endpoint, host) = parse_check_url(url);
    let (listener, is_exhausted, api) = board(|board| {
        let world = &board.world;
        let listener = world.listener_at(endpoint).filter(|program| world.connects(host, program.host));
        (listener.cloned(), world.faults.is_exhausted(host, world.now), board.apis.get(&host).cloned())
    });
    async move {
        let outcome = |status| CheckOutcome::new(status, String::new());
        sleep(Duration::from_millis(5)).await;
        let Some(api) = api.filter(|_| !is_exhausted) else {
            return CheckOutcome { inconclusive: true, ..outcome(HealthStatus::Critical) };
        };
        let Some(program) = listener else {
            return CheckOutcome { was_refused: true, ..outcome(HealthStatus::Critical) };
        };
        let lacks_its_agent = program.role == ProgramRole::Api && !health_reads_succeed(&api).await;
        if lacks_its_agent || program.fails_its_check() {
            return outcome(HealthStatus::Critical);
        }
        outcome(if program.is_degraded { HealthStatus::Warning } else { HealthStatus::Passing })
    }
    .boxed()
}

async fn health_reads_succeed(api: &Arc<RoutedApi>) -> bool {
    let reads = async {
        for path in HEALTH_READS {
            if lookup::get(api, path).await.is_none() {
                return false;
            }
        }
        true
    };
    timeout(CHECK_TIMEOUT, reads).await.unwrap_or(false)
}

async fn ask(host: Host, question: Question, dns: DnsHandle, api: Arc<RoutedApi>) {
    let answer = lookup::ask(question, &dns, &api).await;
    board(|board| board.answers.push((host, question, answer)));
}
