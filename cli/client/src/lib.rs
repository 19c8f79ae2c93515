//! HTTP client of the command line. It sends requests to one agent over TCP, TLS or a unix socket.
//!
//! ```text
//!   flags + environment ─► settings ─► ApiClient ─► connect ─► one request ─► typed response or one-line error
//! ```
//!
//! - [`flags`]: command-line flags.
//! - [`settings`]: flags override the environment, which overrides the defaults.
//! - [`address`]: address of the agent.
//! - [`tls`], [`connect`]: connections.
//! - [`request_target`]: paths and queries. [`ResultVersion`]: blocking queries.
//! - [`json_list`]: streamed lists.
//! - [`kv_pair`]: keys. The other types of responses are in `usher_model::api`.
//!
//! Does not depend on the commands. Each request opens its own connection, because commands send only a few.

#![forbid(unsafe_code)]

pub mod address;
pub mod connect;
pub mod error;
pub mod flags;
mod json_list;
pub mod kv_pair;
pub mod lock;
pub mod long_wait;
pub mod request_target;
mod result_version;
pub mod settings;
pub mod subprocess;
pub mod tls;
mod token;
pub mod watch;

use std::{
    path::PathBuf,
    sync::{
        Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::{
    Method, StatusCode,
    body::Body,
    header::{AUTHORIZATION, CONTENT_TYPE, HOST, LOCATION, USER_AGENT},
};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::{Instant, timeout};
use usher_model::api::{AgentMember, AgentSelf, CHANGED_HEADER, WARNING_HEADER, WARNING_SEPARATOR};
use usher_net::http::{OWN_USER_AGENT, ResponseBody};

use self::{
    address::ApiAddress, connect::Connector, json_list::JsonListParser, lock::stop_notice::StopObserver,
    long_wait::WaitObserver, request_target::RequestTarget, settings::ClientSettings, token::TokenSource,
};
pub use self::{error::ClientError, result_version::ResultVersion};

/// Maximum time to connect to the agent.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum time to wait for a response. For `join` and `leave` the agent waits for others before it responds.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum time for an upload and its processing.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(3600);
/// Maximum size of a response in bytes. All instances of a catalog of 100,000 take about a quarter of it.
const MAX_ANSWER: usize = 256 << 20;
/// Header with the index of a response.
const INDEX: &str = "x-consul-index";
/// Header with the content hash of a response, if it has one.
const HASH: &str = "x-consul-contenthash";
/// Header of a response that omits what the token may not read.
const FILTERED: &str = "x-consul-results-filtered-by-acls";
/// Maximum size of an error's text in bytes.
const MAX_ERROR: usize = 64 << 10;

/// Body of a request.
#[derive(Clone, Debug)]
enum OutgoingBody<'a> {
    Nothing,
    Json(&'a Value),
    Bytes(Bytes),
}

impl<'a> From<Option<&'a Value>> for OutgoingBody<'a> {
    fn from(json: Option<&'a Value>) -> Self {
        json.map_or(Self::Nothing, Self::Json)
    }
}

/// Client of one agent.
pub struct ApiClient {
    connector: Connector,
    token: TokenSource,
    basic_auth: Option<String>,
    datacenter: String,
    stale: bool,
    wait_observer: Option<WaitObserver>,
    stop_observer: Mutex<StopObserver>,
    is_filtered: AtomicBool,
}

impl ApiClient {
    /// Creates a client. Reads the files that the settings name, but opens no connection.
    pub fn new(settings: ClientSettings) -> Result<Self, ClientError> {
        let token = TokenSource::open(settings.token, settings.token_file)?;
        let tls = match settings.address {
            ApiAddress::Tcp { tls: true, .. } => Some(tls::client_config(&settings.tls)?),
            _ => None,
        };
        Ok(Self {
            connector: Connector::new(settings.address, tls, settings.tls.server_name),
            token,
            basic_auth: settings.basic_auth,
            datacenter: settings.datacenter,
            stale: settings.stale,
            wait_observer: None,
            stop_observer: Mutex::default(),
            is_filtered: AtomicBool::new(false),
        })
    }

    /// Has `observer` called while a response is late. Blocking queries and uploads are expected to take long.
    #[must_use]
    pub fn with_wait_observer(self, observer: WaitObserver) -> Self {
        Self { wait_observer: Some(observer), ..self }
    }

    /// Address of the agent.
    pub fn address(&self) -> &ApiAddress {
        self.connector.address()
    }

    /// The token that the next request carries; empty for none.
    pub fn token(&self) -> String {
        self.token.current()
    }

    /// Takes the token of all further requests from a file.
    pub fn follow_token_file(&mut self, file: PathBuf) -> Result<(), ClientError> {
        TokenSource::open(String::new(), Some(file)).map(|token| self.token = token)
    }

    /// Whether a response has said that it omits what the token may not read.
    pub fn has_filtered_results(&self) -> bool {
        self.is_filtered.load(Ordering::Relaxed)
    }

    /// A request to the agent itself, which refuses a change if the flags name another datacenter than its own.
    pub fn agent_request(&self, path: impl Into<String>) -> RequestTarget {
        RequestTarget::new(path).with_nonempty("only-dc", &self.datacenter)
    }

    /// The same for a read that is the result of its command: the agent refuses that, too.
    pub fn agent_report_request(&self, path: impl Into<String>) -> RequestTarget {
        RequestTarget::new(path).with_nonempty("only-read-dc", &self.datacenter)
    }

    /// A request to the cluster, with the datacenter and the consistency from the flags.
    pub fn cluster_request(&self, path: impl Into<String>) -> RequestTarget {
        self.scoped(RequestTarget::new(path))
    }

    /// Like [`Self::cluster_request`], with `name` as the last segment of the path.
    pub fn cluster_request_for(&self, path: impl Into<String>, name: &str) -> RequestTarget {
        self.scoped(RequestTarget::new(path).segment(name))
    }

    /// A request that only the leader answers: with the datacenter, but without `-stale`.
    pub fn leader_request(&self, path: impl Into<String>) -> RequestTarget {
        self.request_in(&self.datacenter, path)
    }

    /// The same for this datacenter, whichever the flags name.
    pub fn request_in(&self, datacenter: &str, path: impl Into<String>) -> RequestTarget {
        RequestTarget::new(path).with_nonempty("dc", datacenter)
    }

    fn scoped(&self, request: RequestTarget) -> RequestTarget {
        let request = request.with_nonempty("dc", &self.datacenter);
        if self.stale { request.with_flag("stale") } else { request }
    }

    pub async fn agent_self(&self) -> Result<AgentSelf, ClientError> {
        self.get(self.agent_request("/v1/agent/self")).await
    }

    /// The members of the agent's datacenter.
    pub async fn members(&self) -> Result<Vec<AgentMember>, ClientError> {
        self.get(self.agent_request("/v1/agent/members")).await
    }

    /// Sends a GET request and parses the JSON response.
    pub async fn get<T: DeserializeOwned>(&self, request: RequestTarget) -> Result<T, ClientError> {
        let bytes = self.fetch_body(Method::GET, &request, OutgoingBody::Nothing).await?;
        self.parse_json(&request, &bytes)
    }

    /// Like [`Self::get`], but parses on another thread, so that a large response does not hold up the caller's other
    /// work.
    pub async fn get_large<T: DeserializeOwned + Send + 'static>(
        &self,
        request: RequestTarget,
    ) -> Result<T, ClientError> {
        let bytes = self.fetch_body(Method::GET, &request, OutgoingBody::Nothing).await?;
        if bytes.is_empty() {
            return self.parse_json(&request, &bytes);
        }
        let parsed = usher_platform::blocking::run(move || serde_json::from_slice(&bytes)).await;
        let parsed = parsed.unwrap_or_else(|error| Err(serde_json::Error::io(error)));
        parsed.map_err(|source| ClientError::Json { url: self.url(&request), source })
    }

    /// Blocking query: waits up to `wait` for a change after `known`, plus the sixteenth that agents add. Returns the
    /// version of the response.
    pub async fn get_blocking<T: DeserializeOwned>(
        &self,
        request: RequestTarget,
        known: &ResultVersion,
        wait: Duration,
    ) -> Result<(ResultVersion, T), ClientError> {
        let request = known.add_to(request, wait);
        let url = self.url(&request);
        let limit = wait + wait / 16 + ANSWER_TIMEOUT;
        let exchange = async {
            let message = self.message(Method::GET, &request, OutgoingBody::Nothing);
            let message = message.map_err(|source| ClientError::Request { source })?;
            let response = self.send_message(&request, message, || ()).await?;
            let field = |name| response.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
            let version = ResultVersion { index: field(INDEX).parse().unwrap_or(0), hash: field(HASH).to_owned() };
            Ok::<_, ClientError>((version, collect(response.into_body(), MAX_ANSWER, &url).await?))
        };
        let (version, bytes) = match timeout(limit, exchange).await {
            Ok(result) => result?,
            Err(_) => return Err(ClientError::Timeout { url, seconds: limit.as_secs() }),
        };
        Ok((version, self.parse_json(&request, &bytes)?))
    }

    /// Sends a PUT request and ignores the response.
    pub async fn put(&self, request: RequestTarget, body: Option<&Value>) -> Result<(), ClientError> {
        self.fetch_body(Method::PUT, &request, body.into()).await.map(drop)
    }

    /// Sends a PUT request without a body, and parses the JSON response. `None` if the response is empty.
    pub async fn put_for_optional<T: DeserializeOwned>(
        &self,
        request: RequestTarget,
    ) -> Result<Option<T>, ClientError> {
        let bytes = self.fetch_body(Method::PUT, &request, OutgoingBody::Nothing).await?;
        (!bytes.is_empty()).then(|| self.parse_json(&request, &bytes)).transpose()
    }

    /// Like [`Self::put`], with another method.
    pub async fn send_json(
        &self,
        method: Method,
        request: RequestTarget,
        body: Option<&Value>,
    ) -> Result<(), ClientError> {
        self.fetch_body(method, &request, body.into()).await.map(drop)
    }

    /// Sends a PUT request and parses the JSON response.
    pub async fn put_and_read<T: DeserializeOwned>(
        &self,
        request: RequestTarget,
        body: &Value,
    ) -> Result<T, ClientError> {
        let bytes = self.fetch_body(Method::PUT, &request, OutgoingBody::Json(body)).await?;
        self.parse_json(&request, &bytes)
    }

    /// Sends a POST request and parses the JSON response.
    pub async fn post<T: DeserializeOwned>(&self, request: RequestTarget, body: &Value) -> Result<T, ClientError> {
        let bytes = self.fetch_body(Method::POST, &request, OutgoingBody::Json(body)).await?;
        self.parse_json(&request, &bytes)
    }

    /// Sends bytes in a PUT request and parses the JSON response.
    pub async fn put_bytes<T: DeserializeOwned>(&self, request: RequestTarget, bytes: Bytes) -> Result<T, ClientError> {
        let response = self.fetch_body(Method::PUT, &request, OutgoingBody::Bytes(bytes)).await?;
        self.parse_json(&request, &response)
    }

    /// Sends a DELETE request and parses the JSON response.
    pub async fn delete<T: DeserializeOwned>(&self, request: RequestTarget) -> Result<T, ClientError> {
        let response = self.fetch_body(Method::DELETE, &request, OutgoingBody::Nothing).await?;
        self.parse_json(&request, &response)
    }

    /// Uploads a file and returns the response.
    pub async fn upload<B>(&self, request: RequestTarget, body: B) -> Result<Bytes, ClientError>
    where
        B: Body<Data = Bytes, Error: Into<Box<dyn std::error::Error + Send + Sync>>> + Send + 'static,
    {
        let url = self.url(&request);
        let message = self.head(Method::PUT, &request).body(body).map_err(|source| ClientError::Request { source })?;
        let exchange = async {
            let response = self.send_message(&request, message, || ()).await?;
            collect(response.into_body(), MAX_ANSWER, &url).await
        };
        match timeout(UPLOAD_TIMEOUT, exchange).await {
            Ok(result) => result,
            Err(_) => Err(ClientError::Timeout { url: url.clone(), seconds: UPLOAD_TIMEOUT.as_secs() }),
        }
    }

    /// Sends a PUT request, and returns the agent's warnings of it.
    pub async fn put_for_warnings(
        &self,
        request: RequestTarget,
        body: Option<&Value>,
    ) -> Result<Vec<String>, ClientError> {
        Ok(self.put_for_report(request, body).await?.warnings)
    }

    /// Sends a PUT request, and returns what the agent says about the change.
    pub async fn put_for_report(
        &self,
        request: RequestTarget,
        body: Option<&Value>,
    ) -> Result<ChangeReport, ClientError> {
        self.put_observed(request, body, || ()).await
    }

    /// Like [`Self::put_for_report`], and calls `on_connected` before the request is sent. Without that call the agent
    /// has not received it, even if the future is dropped.
    pub async fn put_observed(
        &self,
        request: RequestTarget,
        body: Option<&Value>,
        on_connected: impl FnOnce(),
    ) -> Result<ChangeReport, ClientError> {
        let body = OutgoingBody::from(body);
        let url = self.url(&request);
        let response = with_timeout(&url, self.exchange(Method::PUT, &request, body, on_connected)).await?;
        let header = |name| response.headers().get(name).and_then(|value| value.to_str().ok());
        let warnings = header(WARNING_HEADER).into_iter().flat_map(|header| header.split(WARNING_SEPARATOR));
        let changed = header(CHANGED_HEADER).and_then(|text| text.parse().ok());
        Ok(ChangeReport { changed, warnings: warnings.map(str::to_owned).collect() })
    }

    /// Sends a GET request whose response does not end.
    pub async fn stream(&self, request: RequestTarget) -> Result<ResponseStream, ClientError> {
        let url = self.url(&request);
        let body = self.send(Method::GET, &request, OutgoingBody::Nothing).await?;
        Ok(ResponseStream { body, url })
    }

    /// Requests a list of any length. Its items are parsed as they arrive.
    pub async fn stream_items(&self, request: RequestTarget) -> Result<ItemStream, ClientError> {
        let url = self.url(&request);
        let stream = with_timeout(&url, self.stream(request)).await?;
        Ok(ItemStream { stream, items: JsonListParser::default(), url })
    }

    /// Parses JSON. An empty response counts as `null` if the request allows a missing target.
    fn parse_json<T: DeserializeOwned>(&self, request: &RequestTarget, bytes: &[u8]) -> Result<T, ClientError> {
        let bytes = if bytes.is_empty() && request.may_be_missing() { b"null" } else { bytes };
        serde_json::from_slice(bytes).map_err(|source| ClientError::Json { url: self.url(request), source })
    }

    async fn fetch_body(
        &self,
        method: Method,
        request: &RequestTarget,
        body: OutgoingBody<'_>,
    ) -> Result<Bytes, ClientError> {
        let url = self.url(request);
        let exchange = async {
            let response = self.send(method, request, body).await?;
            collect(response, MAX_ANSWER, &url).await
        };
        match timeout(ANSWER_TIMEOUT, exchange).await {
            Ok(result) => result,
            Err(_) => Err(ClientError::Timeout { url: url.clone(), seconds: ANSWER_TIMEOUT.as_secs() }),
        }
    }

    async fn send(
        &self,
        method: Method,
        request: &RequestTarget,
        body: OutgoingBody<'_>,
    ) -> Result<ResponseBody, ClientError> {
        self.exchange(method, request, body, || ()).await.map(http::Response::into_body)
    }

    /// Sends a request and waits for the head of the response. An error status is returned as an error.
    async fn exchange(
        &self,
        method: Method,
        request: &RequestTarget,
        body: OutgoingBody<'_>,
        on_connected: impl FnOnce(),
    ) -> Result<http::Response<ResponseBody>, ClientError> {
        let message = self.message(method, request, body).map_err(|source| ClientError::Request { source })?;
        let sending = self.send_message(request, message, on_connected);
        let Some(observer) = self.wait_observer else { return sending.await };
        long_wait::observe(&format!("a response from {}", self.address()), observer, sending).await
    }

    /// Sends a complete message and waits for the head of the response.
    async fn send_message<B>(
        &self,
        request: &RequestTarget,
        message: hyper::Request<B>,
        on_connected: impl FnOnce(),
    ) -> Result<http::Response<ResponseBody>, ClientError>
    where
        B: Body<Data = Bytes, Error: Into<Box<dyn std::error::Error + Send + Sync>>> + Send + 'static,
    {
        let url = self.url(request);
        let failed = |source| ClientError::Http { url: url.clone(), source };
        let sent_at = Instant::now();
        let io = match timeout(CONNECT_TIMEOUT, self.connector.connect()).await {
            Ok(io) => io?,
            Err(_) => return Err(ClientError::Timeout { url, seconds: CONNECT_TIMEOUT.as_secs() }),
        };
        on_connected();
        let response = usher_net::http::exchange(io, message).await.map_err(failed)?;
        self.stop_observer().observe(response.headers(), sent_at, Instant::now());
        self.is_filtered.fetch_or(response.headers().contains_key(FILTERED), Ordering::Relaxed);
        let is_missing = response.status() == StatusCode::NOT_FOUND && response.body().is_end_stream();
        if response.status().is_success() || (is_missing && request.may_be_missing()) {
            return Ok(response);
        }
        Err(error_from_response(response, &url).await)
    }

    fn message(
        &self,
        method: Method,
        request: &RequestTarget,
        body: OutgoingBody<'_>,
    ) -> Result<hyper::Request<Full<Bytes>>, http::Error> {
        let message = self.head(method, request);
        match body {
            OutgoingBody::Json(value) => {
                message.header(CONTENT_TYPE, "application/json").body(Full::new(Bytes::from(value.to_string())))
            }
            OutgoingBody::Bytes(bytes) => message.body(Full::new(bytes)),
            OutgoingBody::Nothing => message.body(Full::default()),
        }
    }

    /// Builds the headers that every request has.
    fn head(&self, method: Method, request: &RequestTarget) -> http::request::Builder {
        let target = format!("{}{}", self.connector.address().prefix(), request.target());
        let mut message = hyper::Request::builder()
            .method(method)
            .uri(target)
            .header(HOST, self.connector.address().host_header())
            .header(USER_AGENT, OWN_USER_AGENT);
        let token = self.token();
        if !token.is_empty() {
            message = message.header("X-Consul-Token", token);
        }
        if let Some(credentials) = &self.basic_auth {
            message = message.header(AUTHORIZATION, credentials);
        }
        message
    }

    fn stop_observer(&self) -> MutexGuard<'_, StopObserver> {
        self.stop_observer.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn url(&self, request: &RequestTarget) -> String {
        format!("{}{}", self.connector.address(), request.target())
    }
}

/// A response that arrives in pieces.
pub struct ResponseStream {
    body: ResponseBody,
    url: String,
}

impl ResponseStream {
    /// The next piece. `None` when the agent has ended the response.
    pub async fn next(&mut self) -> Result<Option<Bytes>, ClientError> {
        self.body.next().await.map_err(|source| ClientError::Http { url: self.url.clone(), source })
    }
}

/// A list that arrives in pieces.
pub struct ItemStream {
    stream: ResponseStream,
    items: JsonListParser,
    url: String,
}

impl ItemStream {
    /// The next item. `None` after the last.
    pub async fn next<T: DeserializeOwned>(&mut self) -> Result<Option<T>, ClientError> {
        let wrong = |source| ClientError::Json { url: self.url.clone(), source };
        loop {
            if let Some(item) = self.items.next() {
                return item.map(Some).map_err(wrong);
            }
            match with_timeout(&self.url, self.stream.next()).await? {
                Some(bytes) => self.items.push(&bytes),
                None => return self.items.finish().map(|()| None).map_err(wrong),
            }
        }
    }
}

/// The agent's response to a change.
#[derive(Debug)]
pub struct ChangeReport {
    /// `None` unless the agent tells.
    pub changed: Option<bool>,
    pub warnings: Vec<String>,
}

async fn with_timeout<T>(url: &str, step: impl Future<Output = Result<T, ClientError>>) -> Result<T, ClientError> {
    let timed_out = |_| ClientError::Timeout { url: url.to_owned(), seconds: ANSWER_TIMEOUT.as_secs() };
    timeout(ANSWER_TIMEOUT, step).await.map_err(timed_out)?
}

async fn collect(body: ResponseBody, limit: usize, url: &str) -> Result<Bytes, ClientError> {
    match Limited::new(body, limit).collect().await {
        Ok(collected) => Ok(collected.to_bytes()),
        Err(error) => match error.downcast::<hyper::Error>() {
            Ok(source) => Err(ClientError::Http { url: url.to_owned(), source: *source }),
            Err(_) => Err(ClientError::TooLarge { url: url.to_owned(), limit }),
        },
    }
}

/// Error for a refused request, with the text of the response. For a redirect, the text is its target.
async fn error_from_response(response: http::Response<ResponseBody>, url: &str) -> ClientError {
    let code = response.status().as_u16();
    if let Some(location) = response.headers().get(LOCATION).filter(|_| response.status().is_redirection()) {
        return ClientError::Status {
            code,
            text: format!("moved to {}", String::from_utf8_lossy(location.as_bytes())),
        };
    }
    match collect(response.into_body(), MAX_ERROR, url).await {
        Ok(bytes) => ClientError::Status { code, text: String::from_utf8_lossy(&bytes).into_owned() },
        Err(error) => error,
    }
}

#[cfg(test)]
mod tests {
    use std::{
        io::{Read, Write},
        net::TcpListener,
        thread::{JoinHandle, spawn},
    };

    use serde_json::json;

    use super::{settings::TlsSettings, *};

    pub(crate) fn settings(address: &str) -> ClientSettings {
        ClientSettings {
            address: ApiAddress::parse(address, false).unwrap(),
            token: "secret".into(),
            token_file: None,
            basic_auth: Some("Basic dTpw".into()),
            datacenter: "dc2".into(),
            stale: true,
            tls: TlsSettings::default(),
        }
    }

    /// Reads one request with its body, sends a response and returns the request.
    fn response(mut stream: impl Read + Write, response: &str) -> String {
        let mut request = Vec::new();
        let mut byte = [0];
        while !request.ends_with(b"\r\n\r\n") && stream.read(&mut byte).unwrap() == 1 {
            request.push(byte[0]);
        }
        let head = String::from_utf8(request).unwrap();
        let length = head.lines().find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
        let mut body = vec![0; length.unwrap_or(0)];
        stream.read_exact(&mut body).unwrap();
        stream.write_all(response.as_bytes()).unwrap();
        head + &String::from_utf8(body).unwrap()
    }

    /// An agent on its own port that responds once.
    fn agent(text: &'static str) -> (ApiClient, JoinHandle<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = format!("{}/base", listener.local_addr().unwrap());
        let agent = spawn(move || response(listener.accept().unwrap().0, text));
        (ApiClient::new(settings(&address)).unwrap(), agent)
    }

    const EMPTY: &str = "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n";

    #[tokio::test]
    async fn a_query_carries_what_flags_say() {
        let (client, agent) =
            agent("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n[1\r\n2\r\n,2\r\n1\r\n]\r\n0\r\n\r\n");
        let numbers: Vec<u8> = client.get(client.cluster_request_for("/v1/x", "a b").with("near", "n")).await.unwrap();
        assert_eq!(numbers, [1, 2]);
        let request = agent.join().unwrap();
        assert!(request.starts_with("GET /base/v1/x/a%20b?dc=dc2&stale&near=n HTTP/1.1\r\n"), "{request}");
        for header in ["Host: 127.0.0.1:", "X-Consul-Token: secret\r\n", "Authorization: Basic dTpw\r\n"] {
            assert!(request.contains(header), "{request}");
        }
    }

    #[tokio::test]
    async fn a_command_carries_its_body() {
        let (client, agent) = agent(EMPTY);
        client.put(client.agent_request("/v1/y"), Some(&json!({"Name": "web"}))).await.unwrap();
        let request = agent.join().unwrap();
        assert!(request.starts_with("PUT /base/v1/y?only-dc=dc2 HTTP/1.1\r\n"), "{request}");
        assert!(request.ends_with("\r\n\r\n{\"Name\":\"web\"}"), "{request}");
    }

    #[tokio::test]
    #[cfg(unix)]
    async fn a_unix_socket() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("http.sock");
        let listener = std::os::unix::net::UnixListener::bind(&path).unwrap();
        let agent = spawn(move || response(listener.accept().unwrap().0, EMPTY));
        let client = ApiClient::new(settings(&format!("unix://{}", path.display()))).unwrap();
        client.put(client.agent_request("/v1/z"), None).await.unwrap();
        let request = agent.join().unwrap();
        assert!(
            request.starts_with("PUT /v1/z?only-dc=dc2 HTTP/1.1\r\n") && request.contains("Host: localhost\r\n"),
            "{request}"
        );
    }

    #[tokio::test]
    async fn pieces_come_one_by_one() {
        let (client, agent) =
            agent("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n4\r\none\n\r\n4\r\ntwo\n\r\n0\r\n\r\n");
        let mut stream = client.stream(client.agent_request("/v1/agent/monitor")).await.unwrap();
        let mut text = Vec::new();
        while let Some(bytes) = stream.next().await.unwrap() {
            text.extend_from_slice(&bytes);
        }
        assert_eq!(text, b"one\ntwo\n");
        agent.join().unwrap();
    }

    #[tokio::test]
    async fn a_refusal_has_the_text_of_the_response() {
        let table = [
            ("HTTP/1.1 500 X\r\nContent-Length: 5\r\n\r\na\n\tb\n", "Unexpected response code: 500 (a b)"),
            ("HTTP/1.1 301 X\r\nContent-Length: 0\r\n\r\n", "Unexpected response code: 301 ()"),
            ("HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{]", "unexpected response: "),
            ("SSH-2.0-OpenSSH\r\n", "the response is not HTTP"),
            ("", "connection closed"),
        ];
        for (text, expected) in table {
            let (client, agent) = agent(text);
            let error = client.get::<serde_json::Value>(client.agent_request("/v1/x")).await.unwrap_err().to_string();
            assert!(error.contains(expected) && !error.contains('\n'), "{error}");
            agent.join().unwrap();
        }
    }

    #[tokio::test]
    async fn no_agent_at_the_address() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        drop(listener);
        let client = ApiClient::new(settings(&address.to_string())).unwrap();
        let error = client.put(client.agent_request("/v1/x"), None).await.unwrap_err();
        assert!(error.to_string().starts_with(&format!("no agent responds at http://{address}: ")), "{error}");
    }
}
