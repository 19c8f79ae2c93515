//! The HTTP API of a host with its audit log, and clients that write keys through it. Some do not wait for the reply.

use std::{fs, path::PathBuf, sync::Arc, time::Duration};

use serde_json::Value;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    task::JoinHandle,
    time::timeout,
};
use usher_cluster::agent::{Agent, ServerPort};
use usher_http::RoutedApi;
use usher_telemetry::{
    audit::{AuditGaps, AuditLog, AuditOptions, AuditSink},
    logging::LogRotation,
};

use super::{board::board, hosts::first_token};
use crate::{faults::Host, http_api, layout::directory};

/// The clients' keys are `written/HOST/PROCESS/NUMBER`.
pub(super) const KEY_PREFIX: &str = "written/";

/// The API of one process.
pub(super) struct AuditedApi {
    host: Host,
    /// Number of the process on its host, from 0. Each has its own file.
    process: usize,
    writes: usize,
    state: Arc<RoutedApi>,
    gaps: Arc<AuditGaps>,
    serving: JoinHandle<()>,
}

fn audit_file(host: Host, process: usize) -> PathBuf {
    directory(host).join(format!("audit-{process}.json"))
}

/// The payloads of the lines that the audit log of a process has.
pub(super) fn read_audit_log(host: Host, process: usize, log: &AuditLog) -> Vec<Value> {
    log.flush().unwrap();
    let text = fs::read_to_string(audit_file(host, process)).unwrap();
    text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()["payload"].take()).collect()
}

impl AuditedApi {
    pub(super) fn start(host: Host, agent: Agent, server_port: ServerPort) -> Self {
        let process = board(|board| board.audit_logs.entry(host).or_default().len());
        let path = audit_file(host, process).display().to_string();
        let rotation = LogRotation { path, max_bytes: 0, max_age: Duration::MAX, max_files: 0 };
        let sinks = vec![AuditSink { name: "file".to_owned(), rotation, mode: 0o600 }];
        let gaps = Arc::default();
        let audit_log = AuditLog::open(&AuditOptions { sinks, reads: false }, &gaps).unwrap();
        audit_log.keep_gaps_in(&directory(host).join("audit-gaps")).unwrap();
        board(|board| board.audit_logs.entry(host).or_default().push(audit_log.clone()));

        let log = http_api::quiet_log();
        log.set_audit_log(Some(audit_log));
        let state = http_api::routed(agent, log, usher_consul::routes(Arc::default()));
        let serving = tokio::spawn(usher_http::serve(Vec::new(), server_port, state.clone(), state.stopping.clone()));
        Self { host, process, writes: 0, state, gaps, serving }
    }

    /// Has a client write a new key.
    pub(super) fn write_key(&mut self) {
        self.writes += 1;
        let request = format!(
            "PUT /v1/kv/{KEY_PREFIX}{}/{}/{} HTTP/1.1\r\nHost: a\r\nX-Consul-Token: {}\r\nContent-Length: 0\r\n\r\n",
            self.host,
            self.process,
            self.writes,
            first_token(0)
        );
        let time_limit = Duration::from_millis(if rand::random() { rand::random_range(1..60) } else { 10_000 });
        let (mut client, server) = tokio::io::duplex(4096);
        tokio::spawn(usher_http::serve_stream(self.state.clone(), server));
        tokio::spawn(timeout(time_limit, async move {
            client.write_all(request.as_bytes()).await?;
            client.read_u8().await
        }));
    }

    /// Stops the API and the agent, and ends the audit log, in the order of the program.
    pub(super) async fn stop(self) {
        self.state.stopping.cancel();
        self.serving.await.unwrap();
        self.state.agent.shutdown().await;
        self.state.log.audit_log().unwrap().flush().unwrap();
        self.gaps.close().unwrap();
    }
}
