//! Tests which requests the audit log records.

use std::{sync::Arc, time::Duration};

use serde_json::Value;
use usher_http::Options;
use usher_telemetry::{
    audit::{AuditLog, AuditOptions, AuditSink},
    logging::LogRotation,
};

use super::start_server;

#[tokio::test]
async fn changes_and_refusals_are_recorded_and_reads_if_configured() {
    let directory = tempfile::tempdir().unwrap();
    let options = Options { block_endpoints: vec!["/v1/agent".to_owned()], ..Options::default() };
    let server = start_server(options, None).await;
    let changes = ["PUT /v1/kv/a?token=<hidden> 200", "GET /v1/agent/self 403"];
    let all = ["PUT /v1/kv/a?token=<hidden> 200", "GET /v1/kv/a 200", "GET /v1/agent/self 403"];
    for (reads, expected) in [(false, &changes[..]), (true, &all[..])] {
        let path = directory.path().join(reads.to_string());
        let rotation =
            LogRotation { path: path.display().to_string(), max_bytes: 0, max_age: Duration::MAX, max_files: 0 };
        let sinks = vec![AuditSink { name: "all".to_owned(), rotation, mode: 0o600 }];
        server.api.log.set_audit_log(Some(AuditLog::open(&AuditOptions { sinks, reads }, &Arc::default()).unwrap()));
        server.ask("PUT", "/v1/kv/a?token=secret", "x").await;
        server.ask("GET", "/v1/kv/a", "").await;
        server.ask("GET", "/v1/agent/self", "").await;
        server.api.log.audit_log().unwrap().flush().unwrap();
        let text = std::fs::read_to_string(&path).unwrap();
        let events = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        let events: Vec<String> = events
            .map(|event| {
                let (request, response) = (&event["payload"]["request"], &event["payload"]["response"]);
                [&request["operation"], &request["endpoint"], &response["status"]]
                    .map(|it| it.as_str().unwrap())
                    .join(" ")
            })
            .collect();
        assert_eq!(events, expected);
    }
}
