//! The processes of a secured cluster: each starts from its directory `secure/`, as the program does.

use std::{fs, time::Duration};

use futures_util::FutureExt as _;
use serde_json::Value;
use tokio::time::sleep;
use usher_catalog::{
    acl::Secret,
    authz::{AclSettings, AgentTokens},
};
use usher_cluster::{
    agent::{Agent, Options, PoolOptions, RaftTuning, SecureOptions, acl},
    secure::{FirstStart, SecureDirectory, SecureError},
};
use usher_model::ServiceDefinition;
use usher_net::tls::{
    CertificateAuthorities, Options as TlsOptions, TlsConfig, TlsConfigurator, certificate::CertificateFiles,
};

use super::{
    audited_api::AuditedApi,
    board::{SERVERS, board, name},
    operator,
};
use crate::{
    faults::Host,
    hosts::node_id,
    layout::{address, directory, own_service},
};

const POLL: Duration = Duration::from_millis(20);

/// Whether the host's service is registered with the first token, and not by the right that its ticket gives.
pub(super) fn registers_with_first_token(host: Host) -> bool {
    host.is_multiple_of(2) || host < SERVERS
}

/// The token with all permissions, as this server has it.
pub(super) fn first_token(server: Host) -> String {
    fs::read_to_string(directory(server).join("secure/token")).unwrap_or_default()
}

pub(super) fn secure_directory(host: Host) -> SecureDirectory {
    SecureDirectory::new(&directory(host), "dc1", "consul")
}

pub(super) async fn run(host: Host) -> turmoil::Result {
    let secure = secure_directory(host);
    if secure.exists()? {
        secure.resume()?;
    } else if let Err(SecureError::Refused(reason)) = start_first(host, &secure).await {
        board(|board| board.note(format_args!("host {host} is refused: {reason}")));
        board(|board| board.tickets.remove(&host));
        return Ok(());
    }
    let (agent, server_port) = Agent::start(options(host)).await?;
    let mut api = AuditedApi::start(host, agent.clone(), server_port);
    board(|board| board.agents.insert(host, agent.clone()));
    if !agent.local().has_service(&own_service(&name(host))) {
        let token = if registers_with_first_token(host) { first_token(0) } else { String::new() };
        let service =
            ServiceDefinition { name: own_service(&name(host)).into(), token, port: 80, ..Default::default() };
        let agent = agent.clone();
        tokio::task::spawn_local(async move {
            while agent.registrations().register_service(service.clone(), false).await.is_err() {
                sleep(Duration::from_secs(1)).await;
            }
        });
    }
    while !board(|board| board.stopping.contains(&host)) {
        let actions: Vec<_> = board(|board| board.actions.extract_if(.., |(server, _)| *server == host).collect());
        for (_, action) in actions {
            tokio::task::spawn_local(operator::act(host, agent.clone(), action));
        }
        if let Some(reason) = agent.wait_for_failure().now_or_never() {
            return Err(format!("host {host}: {reason}").into());
        }
        if board(|board| board.is_storm) && rand::random_ratio(1, 100) {
            api.write_key();
        }
        sleep(POLL).await;
    }
    board(|board| board.agents.remove(&host));
    agent.leave().await;
    api.stop().await;
    Ok(())
}

async fn start_first(host: Host, secure: &SecureDirectory) -> Result<(), SecureError> {
    let join_string = loop {
        match host {
            0 => break None,
            _ if host < SERVERS => match fs::read_to_string(directory(0).join("secure/join-servers")) {
                Ok(text) => break Some(text),
                Err(_) => sleep(POLL).await,
            },
            _ => match board(|board| board.tickets.get(&host).cloned()) {
                Some(ticket) => break Some(ticket),
                None => sleep(POLL).await,
            },
        }
    };
    let first_start = FirstStart {
        directory: secure,
        node: &name(host),
        is_server: host < SERVERS,
        join_string: join_string.as_deref(),
        retry_join: PoolOptions::default().retry_join,
        report: &|_| {},
    };
    secure.create(&first_start.obtain_secrets().await?, host < SERVERS)
}

/// The options that `agent.json` stands for.
fn options(host: Host) -> Options {
    let (secure, server) = (secure_directory(host), host < SERVERS);
    let config: Value = serde_json::from_slice(&fs::read(secure.config_file()).unwrap()).unwrap();
    let token = |name: &str| config["acl"]["tokens"][name].as_str().map(Secret::new);
    let path = |name: &str| secure.path().join(name);
    let files = CertificateFiles {
        certificate: path("server.pem"),
        key: path("server-key.pem"),
        setting_names: Default::default(),
    };
    let tls_options = TlsOptions {
        identity: server.then_some(files),
        authorities: CertificateAuthorities { file: Some(path("ca.pem")), ..CertificateAuthorities::default() },
        verify_incoming: server,
        verify_outgoing: true,
        verify_server_hostname: true,
        domain: "consul".to_owned(),
        signing_key: server.then(|| path("ca-key.pem")),
        signing_requires_token: true,
        auto_encrypt: !server,
        ..TlsOptions::default()
    };
    let tls = TlsConfigurator::default();
    tls.replace(TlsConfig::read(&tls_options).unwrap());
    let join = config["retry_join"].as_array().unwrap().iter().map(|it| it.as_str().unwrap().to_owned());
    let join_string = board(|board| board.tickets.get(&host).map(Secret::new));
    Options {
        node_name: name(host),
        node_id: Some(node_id(host)),
        data_dir: Some(directory(host)),
        server,
        bootstrap_expect: if server { u32::try_from(SERVERS).unwrap() } else { 0 },
        lan: PoolOptions::joining(join.collect(), Duration::from_secs(2)),
        encrypt: config["encrypt"].as_str().map(str::to_owned),
        bind: address(host),
        advertise: address(host),
        advertise_wan: address(host),
        raft: RaftTuning { multiplier: 1, snapshot_threshold: 40, trailing_logs: 10 },
        version: "0.1.0".to_owned(),
        acl: acl::Options {
            settings: AclSettings { enabled: true, allow_by_default: false, ..AclSettings::default() },
            agent_tokens: AgentTokens {
                agent: token("agent").unwrap(),
                dns: token("dns").unwrap(),
                ..Default::default()
            },
            initial_management: token("initial_management"),
            agents: token("initial_agents"),
            ..acl::Options::default()
        },
        tls,
        secure: Some(SecureOptions { data_dir: directory(host), join_string, has_foreign_join_string: false }),
        ..Options::default()
    }
}
