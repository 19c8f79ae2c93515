//! `grpc`: calls the gRPC health protocol (`grpc.health.v1.Health/Check`) of `host:port` or `host:port/service`, with
//! `grpc_use_tls` over TLS. SERVING passes, anything else is critical.

use std::{
    future::Future,
    sync::Arc,
    task::{Context, Poll},
};

use async_trait::async_trait;
use futures_util::{FutureExt, future::BoxFuture};
use http::{Request, Response, Uri, uri::PathAndQuery};
use hyper::{
    body::Incoming,
    client::conn::http2::{Builder, SendRequest},
    rt::Executor,
};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::{
    task::JoinSet,
    time::{Instant, timeout_at},
};
use tonic::{Code, Status, body::Body, client::GrpcService, metadata::MetadataValue};
use tonic_prost::ProstCodec;
use usher_model::check::CheckSpec;
use usher_net::{
    dial::{
        ClientStream, HostPort, TimeLimit, connect,
        tls_client::{Alpn, TlsClient},
    },
    error_text,
};

use super::{CheckOutcome, ProbeError, ProbeOptions, ProbeRunner, critical, error_outcome, passing, tls_client};

const METHOD: PathAndQuery = PathAndQuery::from_static("/grpc.health.v1.Health/Check");
/// Maximum size of a response, which is only a number.
const MAX_ANSWER_BYTES: usize = 4096;
/// Flow-control window in bytes: the smallest that HTTP/2 servers expect.
const WINDOW: u32 = 65_535;

/// `grpc.health.v1.HealthCheckRequest`
#[derive(Clone, PartialEq, prost::Message)]
struct HealthCheckRequest {
    #[prost(string, tag = "1")]
    service: String,
}

/// `grpc.health.v1.HealthCheckResponse`
#[derive(Clone, PartialEq, prost::Message)]
struct HealthCheckResponse {
    #[prost(enumeration = "ServingStatus", tag = "1")]
    status: i32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, prost::Enumeration)]
#[repr(i32)]
enum ServingStatus {
    Unknown = 0,
    Serving = 1,
    NotServing = 2,
    ServiceUnknown = 3,
}

/// A gRPC check.
pub(super) struct GrpcProbe {
    target: HostPort,
    origin: Uri,
    service: Box<str>,
    address: Box<str>,
    tls: Option<TlsClient>,
}

impl GrpcProbe {
    pub(super) fn parse(spec: &CheckSpec, options: &ProbeOptions) -> Result<Self, ProbeError> {
        let invalid = |reason: String| ProbeError::field("GRPC", &spec.grpc, reason);
        let (address, service) = spec.grpc.split_once('/').unwrap_or((&spec.grpc, ""));
        let target = HostPort::parse(address).map_err(|error| invalid(error.to_string()))?;
        let tls = spec.grpc_use_tls.then(|| tls_client(spec, options, Alpn::Http2)).transpose()?;
        // Go, and so Consul, sends the name for TLS as `:authority`: gateways choose the server by it.
        let authority = tls.as_ref().and_then(TlsClient::server_name).unwrap_or_else(|| target.to_string());
        let origin = Uri::builder()
            .scheme(if tls.is_some() { "https" } else { "http" })
            .authority(authority)
            .path_and_query("/")
            .build()
            .map_err(|error| invalid(error.to_string()))?;
        Ok(Self { target, origin, service: service.into(), address: spec.grpc.as_str().into(), tls })
    }

    async fn call_health(&self, stream: ClientStream, limit: TimeLimit) -> Result<i32, Status> {
        let tasks = ConnectionTasks::default();
        let (sender, connection) = Builder::new(tasks.clone())
            .initial_stream_window_size(WINDOW)
            .initial_connection_window_size(WINDOW)
            .handshake(TokioIo::new(stream))
            .await
            .map_err(|error| unavailable(&error))?;
        let _abort_on_drop = tasks.abort_on_drop();
        tasks.execute(async move { drop(connection.await) });
        let mut client = tonic::client::Grpc::with_origin(GrpcConnection(sender), self.origin.clone())
            .max_decoding_message_size(MAX_ANSWER_BYTES);
        client.ready().await.map_err(|error| unavailable(&error))?;
        let mut request = tonic::Request::new(HealthCheckRequest { service: self.service.to_string() });
        request.metadata_mut().insert("user-agent", MetadataValue::from_static("Consul Health Check"));
        request.set_timeout(limit.deadline.saturating_duration_since(Instant::now()));
        let codec = ProstCodec::<HealthCheckRequest, HealthCheckResponse>::default();
        Ok(client.unary(request, METHOD, codec).await?.into_inner().status)
    }
}

#[async_trait]
impl ProbeRunner for GrpcProbe {
    async fn run(&self, limit: TimeLimit) -> CheckOutcome {
        let result = match connect(&self.target, self.tls.as_ref(), limit).await {
            Ok(stream) => timeout_at(limit.deadline, self.call_health(stream, limit)).await,
            Err(error) => {
                let reason = format!("connection error: desc = \"transport: Error while dialing {error}\"");
                return error_outcome(rpc_error_text(Code::Unavailable, &reason), &error);
            }
        };
        match result {
            Ok(Ok(status)) if status == ServingStatus::Serving as i32 => {
                passing(format!("gRPC check {}: success", self.address))
            }
            Ok(Ok(status)) => critical(format!("gRPC {} serving status: {}", self.address, status_name(status))),
            Ok(Err(status)) => critical(rpc_error_text(status.code(), &reason(&status))),
            Err(_) => critical(rpc_error_text(Code::DeadlineExceeded, "context deadline exceeded")),
        }
    }
}

fn unavailable(error: &hyper::Error) -> Status {
    Status::unavailable(error_text::chain(error))
}

/// The server's message, or the error on the way to it.
fn reason(status: &Status) -> String {
    match std::error::Error::source(status) {
        Some(source) => format!("{}: {}", status.message(), error_text::chain(source)),
        None => status.message().to_owned(),
    }
}

/// An error in the format of Go's gRPC.
fn rpc_error_text(code: Code, message: &str) -> String {
    let code = if code == Code::Cancelled { "Canceled".to_owned() } else { format!("{code:?}") };
    format!("rpc error: code = {code} desc = {message}")
}

fn status_name(status: i32) -> String {
    match ServingStatus::try_from(status) {
        Ok(ServingStatus::Unknown) => "UNKNOWN".to_owned(),
        Ok(ServingStatus::Serving) => "SERVING".to_owned(),
        Ok(ServingStatus::NotServing) => "NOT_SERVING".to_owned(),
        Ok(ServingStatus::ServiceUnknown) => "SERVICE_UNKNOWN".to_owned(),
        Err(_) => status.to_string(),
    }
}

/// Adapts the connection of a run to tonic.
struct GrpcConnection(SendRequest<Body>);

impl GrpcService<Body> for GrpcConnection {
    type ResponseBody = Incoming;
    type Error = hyper::Error;
    type Future = BoxFuture<'static, Result<Response<Incoming>, hyper::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), hyper::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        Box::pin(self.0.send_request(request))
    }
}

/// Executor for the tasks that hyper spawns for HTTP/2.
#[derive(Clone, Default)]
struct ConnectionTasks(Arc<Mutex<JoinSet<()>>>);

impl ConnectionTasks {
    /// Aborts the tasks when dropped. They own each other through their futures, so they would not end by themselves.
    fn abort_on_drop(&self) -> AbortOnDrop {
        AbortOnDrop(self.clone())
    }
}

impl<F: Future<Output = ()> + Send + 'static> Executor<F> for ConnectionTasks {
    fn execute(&self, future: F) {
        self.0.lock().spawn(future.boxed());
    }
}

struct AbortOnDrop(ConnectionTasks);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.0.lock().abort_all();
    }
}

#[cfg(test)]
mod tests;
