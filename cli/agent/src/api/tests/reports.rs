//! Tests that reports which take long leave the runtime to other requests. Each test has a runtime with one thread.

use std::{
    sync::{Arc, Mutex, mpsc},
    time::Duration,
};

use tokio::sync::Notify;
use usher_cluster::agent::Agent;
use usher_http::Options;
use usher_model::api::{
    DnsInspector, Explanation, Inspection, InspectionError, InstanceList, QueryFeed, QueryStats, SecondaryStatus,
    TailFilter,
};

use super::{TIMEOUT, TestServer, agent_options, serve_routes, start_default_server};

/// A DNS server whose reports occupy their thread until the test releases them.
struct BusyDns {
    has_begun: Notify,
    release: Mutex<mpsc::Receiver<()>>,
}

impl BusyDns {
    fn report<T>(&self) -> Inspection<'_, Result<T, InspectionError>> {
        Box::pin(async {
            self.has_begun.notify_one();
            let released = self.release.lock().unwrap().recv_timeout(TIMEOUT - Duration::from_secs(1));
            Err(InspectionError::Invalid(format!("released: {}", released.is_ok())))
        })
    }
}

impl DnsInspector for BusyDns {
    fn explain<'a>(&'a self, _: &'a str, _: &'a str, _: bool) -> Inspection<'a, Result<Explanation, InspectionError>> {
        self.report()
    }

    fn instances<'a>(&'a self, _: &'a str) -> Inspection<'a, Result<InstanceList, InspectionError>> {
        self.report()
    }

    fn service_of(&self, _: &str) -> Option<String> {
        None
    }

    fn is_missing_name(&self, _: &str) -> bool {
        false
    }

    fn record_execution(&self, _: &str, _: bool) {}

    fn query_stats(&self) -> Option<QueryStats> {
        None
    }

    fn follow_queries(&self, _: TailFilter) -> Option<Box<dyn QueryFeed>> {
        None
    }

    fn secondaries(&self) -> Vec<SecondaryStatus> {
        Vec::new()
    }

    fn answer_signed<'a>(&'a self, _: &'a [u8], _: bool) -> Inspection<'a, Option<Vec<u8>>> {
        Box::pin(async { None })
    }
}

async fn assert_writes(server: &TestServer) {
    assert_eq!(server.ask("PUT", "/v1/kv/key", "value").await.status, 200);
}

#[tokio::test]
async fn a_write_overtakes_a_report_of_dns() {
    let (release, released) = mpsc::channel();
    let dns = Arc::new(BusyDns { has_begun: Notify::new(), release: Mutex::new(released) });
    let agent = Agent::start(agent_options()).await.unwrap();
    agent.0.linearize().await.unwrap();
    let mut options = Options::default();
    options.ui.path = Some("/ui/".to_owned());
    let server = serve_routes(agent, options, None, None, Some(dns.clone())).await;
    for report in ["/v1/agent/dns/explain", "/v1/agent/dns/instances", "/ui/names"] {
        let write = async {
            dns.has_begun.notified().await;
            assert_writes(&server).await;
            release.send(()).unwrap();
        };
        let target = format!("{report}?name=web.service.consul");
        let both = tokio::time::timeout(2 * TIMEOUT, async { tokio::join!(server.ask("GET", &target, ""), write) });
        let (response, ()) = both.await.unwrap();
        assert!(response.body.contains("released: true"), "{report}: {}", response.body);
    }
}

/// The test above shows that the runtime is free while a queue renders.
#[tokio::test]
async fn other_reports_need_a_place_in_a_queue_and_writes_do_not() {
    let server = start_default_server().await;
    let replies = &server.api.shared_replies;
    replies.queue.permits.close();
    replies.report_queue.permits.close();
    for report in ["/v1/status/problems", "/v1/agent/metrics?format=prometheus", "/v1/catalog/fail-open"] {
        assert_eq!(server.ask("GET", report, "").await.status, 429, "{report}");
    }
    assert_writes(&server).await;
}
