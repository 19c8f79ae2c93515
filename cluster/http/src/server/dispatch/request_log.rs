//! The log lines of a request, without secrets.

use std::{fmt::Display, sync::Once, time::Instant};

use http::{Method, Request, uri::PathAndQuery};
use usher_syntax::duration;
use uuid::Uuid;

use crate::{
    params,
    reply::{ApiError, Reply},
};

/// The log lines of a request.
pub(super) struct RequestLog {
    method: Method,
    pub(super) url: String,
}

impl RequestLog {
    pub(super) fn of<B>(request: &Request<B>) -> Self {
        let url = request.uri().path_and_query().map_or_default(PathAndQuery::as_str);
        Self { method: request.method().clone(), url: url.to_owned() }
    }

    pub(super) fn path(&self) -> &str {
        self.url.split('?').next().unwrap_or_default()
    }

    /// `accessor` is the ID of the caller's token.
    pub(super) fn log(
        &self,
        from: impl Display,
        accessor: Option<Uuid>,
        outcome: &Result<Reply, ApiError>,
        started: Instant,
    ) {
        let failure = outcome.as_ref().err();
        let is_refused = failure.is_some() || outcome.as_ref().is_ok_and(|reply| !reply.status.is_success());
        let redacted = || redact(&self.url, is_refused.then(|| failure.map_or("", |failure| &failure.message)));
        let method = &self.method;
        let accessor_id = accessor.map(tracing::field::display);
        let url = || redacted().0;
        let error = || redacted().1;
        match failure {
            Some(failure) if failure.status.is_server_error() => {
                tracing::error!(%method, url = url(), %from, accessor_id, error = error(), "Request error");
            }
            Some(failure) if !failure.message.is_empty() => {
                tracing::debug!(%method, url = url(), %from, accessor_id, error = error(), "Request error");
            }
            _ => {}
        }
        tracing::debug!(
            method = %method,
            url = url(),
            from = %from,
            accessor_id,
            latency = duration::format(started.elapsed()),
            "Request finished"
        );
    }
}

/// The URL and the `error` of a failed request without secrets. What stands for the id of a token may be its secret unless
/// the request has succeeded.
pub(super) fn redact(url: &str, error: Option<&str>) -> (String, String) {
    let url = redact_token(url);
    let below_acl = url.split('?').next().and_then(|path| path.split_once("/v1/acl/")).filter(|_| error.is_some());
    let id = below_acl.and_then(|(_, rest)| {
        let mut segments = rest.split('/').filter(|segment| !segment.is_empty());
        let kind = segments.next()?;
        let id = segments.next()?;
        (matches!(kind, "token" | "explain") && id != "self" || Uuid::try_parse(id).is_ok()).then_some(id)
    });
    let hide = |text: &str| match id {
        None => text.to_owned(),
        // Errors have an id as it was parsed.
        Some(id) => text.replace(id, "<hidden>").replace(&id.to_ascii_lowercase(), "<hidden>"),
    };
    let path = id.map_or_else(|| url.clone(), |id| url.replace(&format!("/{id}"), "/<hidden>"));
    (path, hide(error.unwrap_or_default()))
}

fn redact_token(url: &str) -> String {
    let Some((path, query)) = url.split_once('?') else { return url.to_owned() };
    let is_token = |name: &str| params::decode_path(name).is_none_or(|name| name.trim() == "token");
    let hidden = |pair: &'_ str| match pair.split_once('=') {
        Some((name, _)) if is_token(name) => "token=<hidden>".to_owned(),
        _ => pair.to_owned(),
    };
    let query: Vec<String> = query.split('&').map(hidden).collect();
    format!("{path}?{}", query.join("&"))
}

/// Logs a warning once per process: a client that does this does it always.
pub(super) fn warn_about_token_param(path: &str) {
    static WARNED: Once = Once::new();
    WARNED.call_once(|| {
        tracing::warn!(path, "A token in ?token= is visible in logs and proxies: send it in the header X-Consul-Token");
    });
}

#[cfg(test)]
mod tests {
    use super::redact_token;

    #[test]
    fn secrets_stay_out_of_the_log() {
        for (uri, expected) in [
            ("/v1/agent/self", "/v1/agent/self"),
            ("/v1/agent/self?pretty&token=abc&wait=5s", "/v1/agent/self?pretty&token=<hidden>&wait=5s"),
            ("/v1/agent/self?token=abc", "/v1/agent/self?token=<hidden>"),
        ] {
            assert_eq!(redact_token(uri), expected);
        }
    }
}
