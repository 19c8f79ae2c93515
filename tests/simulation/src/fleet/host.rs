//! The process on a host of the fleet: an agent with DNS and HTTP, the programs beside it, and clients that ask it.

use std::{
    collections::{BTreeSet, VecDeque},
    net::Ipv4Addr,
    sync::Arc,
    time::Duration,
};

use futures_util::{FutureExt as _, future::BoxFuture};
use hickory_proto::{
    op::{Message, Query, ResponseCode},
    rr::{Name, RData, RecordType},
};
use serde_json::Value;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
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
    board,
    program::{CHECK_INTERVAL, CHECK_TIMEOUT, FAIL_OPEN_PERCENT, Program, ProgramRole, address_in},
    world::AgentCall,
};
use crate::{
    board::{HostCommand, SimulationBoard},
    closed_cluster::{AsManagement as _, MANAGEMENT},
    faults::Host,
    http_api,
    invariants::truth::fleet::{Answer, QUESTIONS, Question, QuestionKind},
};

const DNS_INTERVAL: Duration = Duration::from_millis(500);
const HTTP_INTERVAL: Duration = Duration::from_secs(2);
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
    board(|board| board.agent_started(host, api.clone()));
    for question in QUESTIONS {
        spawn_local(keep_asking(host, question, dns.handle(), api.clone()));
    }
    spawn_local(make_calls(host, agent.clone()));
    spawn_local(send_heartbeats(host, agent.clone()));
    if host == 0 {
        spawn_local(set_fail_open_rule(agent.clone()));
    }
    loop {
        sleep(Duration::from_millis(20)).await;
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
        sleep(HTTP_INTERVAL).await;
    }
}

/// Passes the calls of the host's programs to its agent, in their order. The next agent gets those that have not returned.
async fn make_calls(host: Host, agent: Agent) {
    let mut running: VecDeque<JoinHandle<()>> = VecDeque::new();
    loop {
        let next = board(|board| {
            let state = &mut board.world.hosts[host];
            // An agent that is stopping may have refused a call.
            while state.agent_started.is_some() && running.pop_front_if(|call| call.is_finished()).is_some() {
                state.calls.pop_front();
            }
            state.has_waiting_calls = running.len() < state.calls.len();
            state.calls.get(running.len()).cloned()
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
            let has_no_calls = !board.world.hosts[host].has_waiting_calls;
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

/// A run of the HTTP check with this URL, which reaches the program that has the address.
pub(super) fn probe(url: &str) -> BoxFuture<'static, CheckOutcome> {
    let critical = || CheckOutcome::new(HealthStatus::Critical, String::new());
    let (program, is_exhausted, api) = board(|board| {
        let program = board.world.holder_of(address_in(url)).clone();
        let is_exhausted = board.world.now < board.world.hosts[program.host].disturbed_until;
        let api = board.apis.get(&program.host).cloned();
        (program, is_exhausted, api)
    });
    async move {
        sleep(Duration::from_millis(5)).await;
        let Some(api) = api.filter(|_| !is_exhausted) else {
            return CheckOutcome { inconclusive: true, ..critical() };
        };
        if !program.is_listening() {
            return CheckOutcome { was_refused: true, is_unreachable: true, ..critical() };
        }
        if program.role == ProgramRole::Api && get(&api, "/v1/catalog/services").await.is_none()
            || program.fails_its_check()
        {
            return critical();
        }
        CheckOutcome::new(
            if program.is_degraded { HealthStatus::Warning } else { HealthStatus::Passing },
            String::new(),
        )
    }
    .boxed()
}

async fn keep_asking(host: Host, question: Question, dns: DnsHandle, api: Arc<RoutedApi>) {
    loop {
        let (answer, pause) = match question.kind {
            QuestionKind::Passing => (ask_http(&api, question.name).await, HTTP_INTERVAL),
            _ => (ask_dns(&dns, question.name).await, DNS_INTERVAL),
        };
        board(|board| board.answers.push((host, question, answer)));
        sleep(pause).await;
    }
}

async fn ask_dns(dns: &DnsHandle, name: &str) -> Answer {
    let mut request = Message::query();
    request.add_query(Query::query(Name::from_ascii(name).unwrap(), RecordType::A));
    let response = Message::from_vec(&dns.answer_stream_query(&request.to_vec().unwrap()).await).unwrap();
    if response.metadata.response_code == ResponseCode::ServFail {
        return None;
    }
    let addresses = response.answers.iter().map(|record| match &record.data {
        RData::A(address) => address.0,
        other => panic!("{name} has the record {other:?}"),
    });
    Some(addresses.collect())
}

async fn ask_http(api: &Arc<RoutedApi>, path: &str) -> Answer {
    let entries: Vec<Value> = serde_json::from_str(&get(api, path).await?).unwrap();
    let address_of = |entry: &Value| entry["Service"]["Address"].as_str().unwrap().parse::<Ipv4Addr>().unwrap();
    Some(entries.iter().map(address_of).collect::<BTreeSet<_>>())
}

/// The body of the response, if the request succeeds in time.
async fn get(api: &Arc<RoutedApi>, path: &str) -> Option<String> {
    let (mut client, server) = tokio::io::duplex(64 * 1024);
    tokio::spawn(usher_http::serve_stream(api.clone(), server));
    let request = format!("GET {path} HTTP/1.0\r\nHost: localhost\r\nX-Consul-Token: {MANAGEMENT}\r\n\r\n");
    client.write_all(request.as_bytes()).await.ok()?;
    let mut response = String::new();
    timeout(CHECK_TIMEOUT, client.read_to_string(&mut response)).await.ok()?.ok()?;
    let (head, body) = response.split_once("\r\n\r\n")?;
    head.starts_with("HTTP/1.0 200").then(|| body.to_owned())
}
