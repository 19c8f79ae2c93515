//! An HTTP server over TCP or TLS with configurable responses. It records the requests it receives.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use http_body_util::BodyExt as _;
use hyper::{Request, Response, body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsAcceptor;

use super::{
    TcpBackend, lock,
    response_body::{BackendBody, ChunkSource},
    tls::TestCa,
};
use crate::ports::free_port;

/// Maximum number of recorded requests. Later ones are not recorded.
const KEPT: usize = 10_000;

/// How the server responds to requests.
#[derive(Clone)]
pub enum HttpBehavior {
    /// This status and body.
    Status(u16, String),
    /// This status, header and body.
    WithHeader(u16, (&'static str, String), String),
    /// 200 and a body that arrives in parts, such as a stream of events.
    Stream(ChunkSource),
    /// These statuses in turn, repeated.
    Cycle(Vec<u16>),
    /// 200 and `ok`, after this time.
    Delay(Duration),
    /// No response.
    Hang,
    /// 200 and an endless body, one byte at a time.
    Slow,
    /// 200 and an endless body, as fast as possible.
    Flood,
    /// 302 to this URL.
    Redirect(String),
    /// 200 with the request in the body: method, target, headers, body.
    Echo,
}

/// A received request.
#[derive(Debug, Clone, Default)]
pub struct ReceivedRequest {
    /// The method, such as GET.
    pub method: String,
    /// Path and query.
    pub target: String,
    /// The headers, with names in lower case. Of repeated headers the last is kept.
    pub headers: BTreeMap<String, String>,
    pub body: Vec<u8>,
}

impl fmt::Display for ReceivedRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "{} {}", self.method, self.target)?;
        for (name, value) in &self.headers {
            writeln!(f, "{name}: {value}")?;
        }
        f.write_str(&String::from_utf8_lossy(&self.body))
    }
}

/// Chooses the response to a request.
type ResponseScript = Box<dyn FnMut(&ReceivedRequest) -> HttpBehavior + Send>;

struct BackendState {
    script: Mutex<ResponseScript>,
    /// Responses for single paths.
    at: Mutex<BTreeMap<String, HttpBehavior>>,
    seen: Mutex<Vec<ReceivedRequest>>,
    count: AtomicUsize,
    under_way: AtomicUsize,
    most_at_once: AtomicUsize,
}

/// A running server.
pub struct HttpBackend {
    state: Arc<BackendState>,
    acceptor: TcpBackend,
    scheme: &'static str,
}

impl fmt::Debug for HttpBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.url(""))
    }
}

impl HttpBackend {
    /// Starts a server that responds with 200.
    pub fn start() -> Self {
        Self::start_at(free_port())
    }

    pub(crate) fn start_at(port: u16) -> Self {
        let state = Arc::new(BackendState::new());
        let shared = Arc::clone(&state);
        let acceptor = TcpBackend::start_at(port, move |stream| serve(Arc::clone(&shared), stream));
        Self { state, acceptor, scheme: "http" }
    }

    /// Starts the server with TLS and a certificate of `authority` for `localhost` and 127.0.0.1.
    pub fn start_tls(authority: &TestCa) -> Self {
        Self::start_with_acceptor(authority.acceptor(&[b"http/1.1"]))
    }

    /// Starts the server with these TLS settings.
    pub fn start_with_acceptor(tls: TlsAcceptor) -> Self {
        let state = Arc::new(BackendState::new());
        let shared = Arc::clone(&state);
        let acceptor = TcpBackend::start(move |stream| {
            let (shared, tls) = (Arc::clone(&shared), tls.clone());
            async move {
                if let Ok(stream) = tls.accept(stream).await {
                    serve(shared, stream).await;
                }
            }
        });
        Self { state, acceptor, scheme: "https" }
    }

    /// Sets the response to all requests without one of their own.
    pub fn set(&self, mode: HttpBehavior) {
        self.set_script(move |_| mode.clone());
    }

    /// Has `script` choose the response to all requests without one of their own.
    pub fn set_script(&self, script: impl FnMut(&ReceivedRequest) -> HttpBehavior + Send + 'static) {
        *lock(&self.state.script) = Box::new(script);
    }

    /// Sets the response for one path and query.
    pub fn set_at(&self, target: &str, mode: HttpBehavior) {
        lock(&self.state.at).insert(target.to_owned(), mode);
    }

    /// Sets the status of all responses without one of their own.
    pub fn status(&self, status: u16) {
        self.set(HttpBehavior::Status(status, format!("answer {status}")));
    }

    /// The URL of a path.
    pub fn url(&self, path: &str) -> String {
        format!("{}://{}{path}", self.scheme, self.acceptor.address())
    }

    /// The TCP port it listens on.
    pub fn acceptor(&self) -> &TcpBackend {
        &self.acceptor
    }

    /// Stops listening and closes open connections.
    pub fn down(&self) {
        self.acceptor.down();
    }

    /// Listens again, on the same port.
    pub fn up(&self) {
        self.acceptor.up();
    }

    /// The recorded requests.
    pub fn requests(&self) -> Vec<ReceivedRequest> {
        lock(&self.state.seen).clone()
    }

    /// The number of recorded requests.
    pub fn count(&self) -> usize {
        self.state.count.load(Ordering::Relaxed)
    }

    /// The highest number of concurrent requests.
    pub fn max_concurrent(&self) -> usize {
        self.state.most_at_once.load(Ordering::Relaxed)
    }
}

impl BackendState {
    fn new() -> Self {
        Self {
            script: Mutex::new(Box::new(|_| HttpBehavior::Status(200, "answer 200".to_owned()))),
            at: Mutex::default(),
            seen: Mutex::default(),
            count: AtomicUsize::new(0),
            under_way: AtomicUsize::new(0),
            most_at_once: AtomicUsize::new(0),
        }
    }

    fn mode_of(&self, request: &ReceivedRequest) -> HttpBehavior {
        let single = lock(&self.at).get(&request.target).cloned();
        single.unwrap_or_else(|| lock(&self.script)(request))
    }
}

async fn serve(state: Arc<BackendState>, stream: impl AsyncRead + AsyncWrite + Unpin + Send + 'static) {
    let answer = service_fn(move |request| answer(Arc::clone(&state), request));
    // The client may disconnect at any time.
    let _ = http1::Builder::new().serve_connection(TokioIo::new(stream), answer).await;
}

async fn answer(state: Arc<BackendState>, request: Request<Incoming>) -> Result<Response<BackendBody>, !> {
    let _under_way = RequestInProgress::enter(&state);
    let seen = seen(request).await;
    let mode = state.mode_of(&seen);
    let turn = state.count.fetch_add(1, Ordering::Relaxed);
    {
        let mut kept = lock(&state.seen);
        if kept.len() < KEPT {
            kept.push(seen.clone());
        }
    }
    let (status, header, body) = match mode {
        HttpBehavior::Status(status, body) => (status, None, BackendBody::whole(body)),
        HttpBehavior::WithHeader(status, header, body) => (status, Some(header), BackendBody::whole(body)),
        HttpBehavior::Stream(source) => (200, None, BackendBody::streamed(source)),
        HttpBehavior::Cycle(statuses) => {
            let turn = turn % statuses.len().max(1);
            (statuses.get(turn).copied().unwrap_or(200), None, BackendBody::whole("in turn"))
        }
        HttpBehavior::Delay(time) => {
            tokio::time::sleep(time).await;
            (200, None, BackendBody::whole("ok"))
        }
        HttpBehavior::Hang => std::future::pending().await,
        HttpBehavior::Slow => (200, None, BackendBody::streamed(ChunkSource::new(|| Some("x".to_owned())))),
        HttpBehavior::Flood => (200, None, BackendBody::Flood),
        HttpBehavior::Redirect(to) => (302, Some(("Location", to)), BackendBody::whole("elsewhere")),
        HttpBehavior::Echo => (200, None, BackendBody::whole(seen.to_string())),
    };
    let mut response = Response::builder().status(status);
    if let Some((name, value)) = header {
        response = response.header(name, value);
    }
    Ok(response.body(body).expect("a test sets statuses and addresses that exist"))
}

async fn seen(request: Request<Incoming>) -> ReceivedRequest {
    let (head, body) = request.into_parts();
    let text = |value: &http::HeaderValue| String::from_utf8_lossy(value.as_bytes()).into_owned();
    ReceivedRequest {
        method: head.method.to_string(),
        target: head.uri.to_string(),
        headers: head.headers.iter().map(|(name, value)| (name.to_string(), text(value))).collect(),
        body: body.collect().await.map_or_default(|body| body.to_bytes().to_vec()),
    }
}

/// Counts a request as concurrent until it is dropped, also if the client disconnects.
struct RequestInProgress(Arc<BackendState>);

impl RequestInProgress {
    fn enter(state: &Arc<BackendState>) -> Self {
        let now = state.under_way.fetch_add(1, Ordering::Relaxed) + 1;
        state.most_at_once.fetch_max(now, Ordering::Relaxed);
        Self(Arc::clone(state))
    }
}

impl Drop for RequestInProgress {
    fn drop(&mut self) {
        self.0.under_way.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        http::{HttpClient as Client, Request},
        poll::eventually,
    };

    #[test]
    fn answers_as_it_is_told_dies_and_comes_back() {
        let server = HttpBackend::start();
        let client = Client::Tcp(server.acceptor().address());
        assert_eq!(client.get("/a").unwrap().status, 200);
        server.status(429);
        assert_eq!(client.get("/a").unwrap().status, 429);
        server.set_at("/b", HttpBehavior::Redirect("/c".to_owned()));
        let redirected = client.get("/b").unwrap();
        assert_eq!((redirected.status, redirected.header("Location")), (302, Some("/c")));
        server.set(HttpBehavior::Echo);
        let mut request = Request::new("PUT", "/x?y").body("body");
        request.headers.push(("X-A".to_owned(), "b".to_owned()));
        let echoed = client.send(&request).unwrap().text();
        assert!(
            echoed.starts_with("PUT /x?y\n") && echoed.contains("\nx-a: b\n") && echoed.ends_with("body"),
            "{echoed}"
        );
        assert_eq!((server.count(), server.requests().len(), server.max_concurrent()), (4, 4, 1));

        server.set(HttpBehavior::Hang);
        let held = client.open(&Request::new("GET", "/")).unwrap();
        eventually("the request is under way", || (server.count() == 5).ok_or_else(|| server.count()));
        server.down();
        assert!(held.response().is_err(), "an open connection breaks");
        assert_eq!(client.get("/").unwrap_err().kind(), std::io::ErrorKind::ConnectionRefused);
        server.up();
        server.status(200);
        assert_eq!(client.get("/").unwrap().status, 200);
    }
}
