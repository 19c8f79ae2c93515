//! An HTTP/2 server with the gRPC health protocol. Tests set the status of each service; the HTTP/2 library answers
//! pings.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use http::{HeaderMap, HeaderValue};
use http_body_util::BodyExt as _;
use hyper::{Request, Response, body::Incoming, server::conn::http2, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use tokio::io::{AsyncRead, AsyncWrite};

use super::{TcpBackend, lock, response_body::BackendBody, tls::TestCa};

/// The protocol's method that health checks call.
const CHECK: &str = "/grpc.health.v1.Health/Check";
/// gRPC's status code NOT_FOUND.
const NOT_FOUND: &str = "5";
const UNIMPLEMENTED: &str = "12";

/// The response for a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GrpcHealth {
    Serving,
    NotServing,
    /// No response.
    Hang,
}

/// The status by service; the empty name is the server itself. Other services are unknown.
type Services = Arc<Mutex<BTreeMap<String, GrpcHealth>>>;

/// A running server.
#[derive(Debug)]
pub struct GrpcBackend {
    services: Services,
    acceptor: TcpBackend,
}

impl GrpcBackend {
    /// Starts a server whose own status is SERVING.
    pub fn start() -> Self {
        let services = services();
        let shared = Arc::clone(&services);
        Self { services, acceptor: TcpBackend::start(move |stream| serve(Arc::clone(&shared), stream)) }
    }

    /// Starts the server with TLS and a certificate of `authority` for `localhost` and 127.0.0.1.
    pub fn start_tls(authority: &TestCa) -> Self {
        let services = services();
        let (shared, tls) = (Arc::clone(&services), authority.acceptor(&[b"h2"]));
        let acceptor = TcpBackend::start(move |stream| {
            let (shared, tls) = (Arc::clone(&shared), tls.clone());
            async move {
                if let Ok(stream) = tls.accept(stream).await {
                    serve(shared, stream).await;
                }
            }
        });
        Self { services, acceptor }
    }

    /// Sets the status of a service; the empty name is the server itself.
    pub fn set(&self, service: &str, health: GrpcHealth) {
        lock(&self.services).insert(service.to_owned(), health);
    }

    /// The TCP port it listens on.
    pub fn acceptor(&self) -> &TcpBackend {
        &self.acceptor
    }
}

fn services() -> Services {
    Arc::new(Mutex::new(BTreeMap::from([(String::new(), GrpcHealth::Serving)])))
}

async fn serve(services: Services, stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) {
    let answer = service_fn(move |request| answer(Arc::clone(&services), request));
    // The client may disconnect at any time.
    let _ = http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), answer).await;
}

async fn answer(services: Services, request: Request<Incoming>) -> Result<Response<BackendBody>, !> {
    if request.uri().path() != CHECK {
        return Ok(refused(UNIMPLEMENTED));
    }
    let body = request.into_body().collect().await.map_or_default(|body| body.to_bytes());
    let health = lock(&services).get(&service_in(&body)).copied();
    let status = match health {
        None => return Ok(refused(NOT_FOUND)),
        Some(GrpcHealth::Hang) => std::future::pending().await,
        Some(GrpcHealth::Serving) => 1,
        Some(GrpcHealth::NotServing) => 2,
    };
    // The gRPC frame header (uncompressed, length 2), then protobuf field 1, an enum.
    let mut trailers = HeaderMap::new();
    trailers.insert("grpc-status", HeaderValue::from_static("0"));
    Ok(response(BackendBody::with_trailers(vec![0, 0, 0, 0, 2, 0x08, status], trailers)))
}

/// The service name in a request: after the 5-byte frame header, protobuf field 1, a string shorter than 128 bytes.
fn service_in(body: &[u8]) -> String {
    match body {
        [_, _, _, _, _, 0x0a, length, name @ ..] => {
            String::from_utf8_lossy(&name[..name.len().min(usize::from(*length))]).into_owned()
        }
        _ => String::new(),
    }
}

fn refused(code: &'static str) -> Response<BackendBody> {
    let mut response = response(BackendBody::Frames(Vec::new().into_iter()));
    response.headers_mut().insert("grpc-status", HeaderValue::from_static(code));
    response.headers_mut().insert("grpc-message", HeaderValue::from_static("unknown service"));
    response
}

fn response(body: BackendBody) -> Response<BackendBody> {
    let mut response = Response::new(body);
    response.headers_mut().insert("content-type", HeaderValue::from_static("application/grpc"));
    response
}

#[cfg(test)]
mod tests {
    use http_body_util::Full;
    use hyper::body::Bytes;
    use tokio::net::TcpStream;

    use super::*;
    use crate::backends::runtime;

    /// The status of a service, as gRPC status code and message bytes.
    async fn check(server: &GrpcBackend, service: &str) -> (String, Vec<u8>) {
        let stream = TcpStream::connect(server.acceptor().address()).await.unwrap();
        let handshake = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream));
        let (mut sender, connection) = handshake.await.unwrap();
        tokio::spawn(connection);
        let length = u8::try_from(service.len()).unwrap();
        let mut body = vec![0, 0, 0, 0, length + 2, 0x0a, length];
        body.extend_from_slice(service.as_bytes());
        let request = Request::post(format!("http://localhost{CHECK}")).body(Full::new(Bytes::from(body))).unwrap();
        let response = sender.send_request(request).await.unwrap();
        let head = response.headers().get("grpc-status").cloned();
        let collected = response.into_body().collect().await.unwrap();
        let code = head.or_else(|| collected.trailers()?.get("grpc-status").cloned()).unwrap();
        (code.to_str().unwrap().to_owned(), collected.to_bytes().to_vec())
    }

    #[test]
    fn says_of_each_service_what_it_is_told() {
        let server = GrpcBackend::start();
        server.set("web", GrpcHealth::NotServing);
        runtime().block_on(async {
            assert_eq!(check(&server, "").await, ("0".to_owned(), vec![0, 0, 0, 0, 2, 8, 1]));
            assert_eq!(check(&server, "web").await, ("0".to_owned(), vec![0, 0, 0, 0, 2, 8, 2]));
            assert_eq!(check(&server, "other").await, ("5".to_owned(), vec![]));
        });
    }
}
