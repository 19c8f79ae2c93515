//! The keys of issuers that publish them: fetched over HTTP and kept in memory, for all logins of this process.
//!
//! | a login | the keys |
//! |---|---|
//! | the first one | are fetched |
//! | its token is signed with none of them | are fetched again, unless that was less than [`MIN_INTERVAL`] ago |
//! | they are older than [`MAX_AGE`] | are fetched again, because the issuer may have withdrawn some |
//!
//! If the issuer cannot be reached, its last keys stay valid. Those that it has withdrawn do not, even if none remains.

use std::{
    sync::Arc,
    time::{Duration, Instant, SystemTime},
};

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, header::ACCEPT};
use parking_lot::Mutex;
use usher_net::{
    dial::{
        TimeLimit,
        tls_client::{Alpn, ClientTlsOptions, TlsClient},
    },
    http::{FailedRequest, HttpClient, UrlError, UrlRequest, parse_url, status_line, without_secrets},
};

use crate::jwt::{Claims, JwtConfig, JwtError, KeyServer, KeySet};

/// Age of the keys at which the next login fetches them again.
const MAX_AGE: Duration = Duration::from_secs(300);
/// Time between two attempts to fetch keys. Anybody can cause one, with a token that names an unknown key.
const MIN_INTERVAL: Duration = Duration::from_secs(5);
/// Time until outdated keys are fetched again after a failure: the login has to wait for it.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// Timeout for one document.
const TIMEOUT: Duration = Duration::from_secs(3);
/// Largest document, in bytes.
const MAX_BYTES: usize = 256 * 1024;
/// Issuers whose keys are kept. A further one takes the place of the oldest.
const MAX_ISSUERS: usize = 64;

/// The issuers with keys in memory, the oldest first.
static ISSUERS: Mutex<Vec<Arc<Issuer>>> = Mutex::new(Vec::new());

struct Issuer {
    server: KeyServer,
    keys: ArcSwapOption<FetchedKeys>,
    /// Held while the keys are fetched, so that several logins cause one request.
    last_attempt: tokio::sync::Mutex<Option<Attempt>>,
}

struct FetchedKeys {
    set: KeySet,
    fetched: Instant,
}

struct Attempt {
    at: Instant,
    /// Reason if it failed.
    problem: Option<KeyFetchError>,
}

/// Verifies the token of a login, and returns its claims.
pub(super) async fn verify(config: &JwtConfig, bearer: &str) -> Result<Claims, JwtError> {
    let Some(server) = config.key_server() else { return config.verify(None, bearer, SystemTime::now()) };
    let issuer = Issuer::of(server);
    let keys = issuer.current_keys().await.map_err(|error| JwtError::NoKeys(error.to_string()))?;
    match config.verify(Some(&keys.set), bearer, SystemTime::now()) {
        Err(JwtError::UnknownKey) => {
            let newer = issuer.fetch_newer(Some(&keys), MIN_INTERVAL).await;
            let newer = newer.map_err(|problem| format!("{}: {problem}", JwtError::UnknownKey))?;
            config.verify(Some(&newer.set), bearer, SystemTime::now())
        }
        verified => verified,
    }
}

/// The reason why the keys of an issuer are not available.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum KeyFetchError {
    #[error("{url}: {source}")]
    Url { url: String, source: Arc<UrlError> },
    #[error(transparent)]
    Request(Arc<FailedRequest>),
    /// The response is not the expected document.
    #[error("{url}: {problem}")]
    Response { url: String, problem: String },
    #[error("the keys at {0} were fetched just now; try again soon")]
    TooSoon(String),
}

impl KeyFetchError {
    fn response(url: &str, problem: impl Into<String>) -> Self {
        Self::Response { url: for_messages(url), problem: problem.into() }
    }
}

fn for_messages(url: &str) -> String {
    parse_url(url).map_or_else(|_| "the URL".to_owned(), |url| without_secrets(&url))
}

/// Checks that the issuer publishes its keys where the configuration says.
pub(super) async fn check_server(server: &KeyServer) -> Result<(), KeyFetchError> {
    let issuer = Issuer::of(server);
    let known = issuer.keys.load_full();
    if issuer.fetch_newer(known.as_ref(), Duration::ZERO).await?.set.is_empty() {
        return Err(KeyFetchError::response(&server.url, "the key set has no public key that verifies signatures"));
    }
    Ok(())
}

impl Issuer {
    fn of(server: &KeyServer) -> Arc<Self> {
        let mut issuers = ISSUERS.lock();
        if let Some(known) = issuers.iter().find(|known| known.server == *server) {
            return known.clone();
        }
        if issuers.len() >= MAX_ISSUERS {
            issuers.remove(0);
        }
        let issuer =
            Self { server: server.clone(), keys: ArcSwapOption::empty(), last_attempt: tokio::sync::Mutex::new(None) };
        let issuer = Arc::new(issuer);
        issuers.push(issuer.clone());
        issuer
    }

    /// The keys in memory, or those of the issuer if there are none or they are outdated.
    async fn current_keys(&self) -> Result<Arc<FetchedKeys>, KeyFetchError> {
        let Some(known) = self.keys.load_full() else { return self.fetch_newer(None, MIN_INTERVAL).await };
        if known.fetched.elapsed() < MAX_AGE {
            return Ok(known);
        }
        Ok(self.fetch_newer(Some(&known), RETRY_INTERVAL).await.unwrap_or(known))
    }

    /// Fetches the keys, unless another login has replaced the `known` ones meanwhile. Fails if the last attempt was
    /// less than `min_interval` ago.
    async fn fetch_newer(
        &self,
        known: Option<&Arc<FetchedKeys>>,
        min_interval: Duration,
    ) -> Result<Arc<FetchedKeys>, KeyFetchError> {
        let mut last_attempt = self.last_attempt.lock().await;
        if let Some(current) = self.keys.load_full()
            && known.is_none_or(|known| !Arc::ptr_eq(known, &current))
        {
            return Ok(current);
        }
        if let Some(Attempt { at, problem }) = &*last_attempt
            && at.elapsed() < min_interval
        {
            let just_fetched = || KeyFetchError::TooSoon(for_messages(&self.server.url));
            return Err(problem.clone().unwrap_or_else(just_fetched));
        }
        let fetched = fetch(&self.server).await;
        *last_attempt = Some(Attempt { at: Instant::now(), problem: fetched.as_ref().err().cloned() });
        match fetched {
            Ok(set) => {
                let keys = Arc::new(FetchedKeys { set, fetched: Instant::now() });
                self.keys.store(Some(keys.clone()));
                Ok(keys)
            }
            Err(problem) => {
                let kept = if known.is_some() { ", the last ones stay valid" } else { "" };
                tracing::warn!(target: "agent.server", %problem, "The keys of an issuer cannot be fetched{kept}");
                Err(problem)
            }
        }
    }
}

async fn fetch_document(url: &str, authorities: &str) -> Result<Vec<u8>, KeyFetchError> {
    // Kubernetes has its keys only in their own type.
    let types = HeaderValue::from_static("application/json, application/jwk-set+json, */*;q=0.1");
    let headers = HeaderMap::from_iter([(ACCEPT, types)]);
    let request = parse_url(url).and_then(|url| UrlRequest::new(url, Method::GET, headers, Bytes::new()));
    let request = request.map_err(|source| KeyFetchError::Url { url: for_messages(url), source: source.into() })?;
    let client = HttpClient::new(TlsClient::new(ClientTlsOptions::default(), Alpn::Http1).trusting(authorities));
    let client = HttpClient { may_leave_tls: false, ..client };
    let response = client.fetch(&request, MAX_BYTES + 1, TimeLimit::after(TIMEOUT)).await;
    match response.map_err(|error| KeyFetchError::Request(error.into()))? {
        response if !response.status().is_success() => Err(KeyFetchError::response(url, status_line(&response))),
        response if response.body().len() > MAX_BYTES => {
            Err(KeyFetchError::response(url, format!("the document is larger than {MAX_BYTES} bytes")))
        }
        response => Ok(response.into_body()),
    }
}

async fn fetch(server: &KeyServer) -> Result<KeySet, KeyFetchError> {
    let get = |url: String| async move {
        let document = fetch_document(&url, &server.authorities).await?;
        Ok::<_, KeyFetchError>((url, document))
    };
    let url = match server.discovery_url() {
        None => server.url.clone(),
        Some(url) => {
            let (url, document) = get(url).await?;
            server.key_set_url(&document).map_err(|problem| KeyFetchError::response(&url, problem))?
        }
    };
    let (url, document) = get(url).await?;
    KeySet::parse(&document).map_err(|problem| KeyFetchError::response(&url, problem))
}
