//! The clients of the servers' HTTP API in a fleet: blocking watchers, Eureka clients, and an operator.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    time::sleep,
};
use usher_tests::http::{Response, read_response};

use crate::layout::{self, EUREKA_TOKEN, MANAGEMENT_TOKEN};

/// Pause after a failed request.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Eureka's default interval of renewals and of polls.
const EUREKA_INTERVAL: Duration = Duration::from_secs(30);
const EUREKA_APPLICATIONS: u32 = 50;

/// The HTTP API of the servers. A client moves to the next one when a request fails.
#[derive(Clone)]
pub(crate) struct ApiClient {
    servers: Arc<[SocketAddr]>,
    current: usize,
    /// Successful requests of all clones.
    pub(crate) responses: Arc<AtomicU64>,
}

impl ApiClient {
    pub(crate) fn new(servers: Vec<SocketAddr>) -> Self {
        Self { servers: servers.into(), current: 0, responses: Arc::default() }
    }

    /// Another client, which begins with the server of that number.
    pub(crate) fn at(&self, server: u32) -> Self {
        Self { current: server as usize, ..self.clone() }
    }

    /// Sends a write with the management token. Returns the JSON of the response.
    pub(crate) async fn write(&mut self, method: &str, target: &str, body: &Value) -> Result<Value> {
        let body = self.send(method, target, MANAGEMENT_TOKEN, &body.to_string()).await?.decoded()?.body;
        Ok(if body.is_empty() { Value::Null } else { serde_json::from_slice(&body)? })
    }

    /// Watches the health of a service, as a load balancer does.
    pub(crate) async fn watch(mut self, service: String, token: String) {
        let mut index = String::new();
        loop {
            match self.send("GET", &format!("/v1/health/service/{service}?stale&index={index}"), &token, "").await {
                Ok(response) => index = response.header("X-Consul-Index").unwrap_or_default().to_owned(),
                Err(_) => sleep(RETRY_PAUSE).await,
            }
        }
    }

    /// Registers an instance with Eureka's API, then renews it and polls for changes.
    pub(crate) async fn use_eureka(mut self, number: u32) {
        let application = format!("/eureka/apps/EUREKA-{}", number % EUREKA_APPLICATIONS);
        let address = layout::host_address(number).to_string();
        let instance = json!({"instance": {"instanceId": number.to_string(), "ipAddr": address, "status": "UP"}});
        while self.send("POST", &application, EUREKA_TOKEN, &instance.to_string()).await.is_err() {
            sleep(RETRY_PAUSE).await;
        }
        sleep(EUREKA_INTERVAL.mul_f64(rand::random())).await;
        let renewal = format!("{application}/{number}");
        loop {
            for (method, target) in [("PUT", renewal.as_str()), ("GET", "/eureka/apps/delta")] {
                while self.send(method, target, EUREKA_TOKEN, "").await.is_err() {
                    sleep(RETRY_PAUSE).await;
                }
            }
            sleep(EUREKA_INTERVAL).await;
        }
    }

    /// Returns a successful response, which may be compressed.
    async fn send(&mut self, method: &str, target: &str, token: &str, body: &str) -> Result<Response> {
        let server = self.servers[self.current % self.servers.len()];
        let request = format!(
            "{method} {target} HTTP/1.1\r\nHost: {server}\r\nX-Consul-Token: {token}\r\nAccept: application/json\r\n\
             Accept-Encoding: gzip\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        let response = exchange(server, &request).await.with_context(|| format!("{method} {target} at {server}"));
        match response {
            Ok(_) => _ = self.responses.fetch_add(1, Ordering::Relaxed),
            Err(_) => self.current += 1,
        }
        response
    }
}

async fn exchange(server: SocketAddr, request: &str) -> Result<Response> {
    let mut stream = TcpStream::connect(server).await?;
    stream.write_all(request.as_bytes()).await?;
    let mut received = Vec::new();
    stream.read_to_end(&mut received).await?;
    let response = read_response(&mut received.as_slice(), false)?;
    let status = response.status;
    ensure!((200..300).contains(&status), "{status}: {}", response.decoded()?.text());
    Ok(response)
}
