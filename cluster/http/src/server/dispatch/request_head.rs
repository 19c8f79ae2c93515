//! Parses the head of a request: the token, the client's address, and the formats that it accepts. Pure.

use std::net::IpAddr;

use http::{HeaderMap, HeaderName, header::AUTHORIZATION};

use crate::{forward, params::QueryParams, reply::RequestSource, request_headers};

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

/// Whether a query that is not parsed yet, and may be malformed, has `?pretty`.
pub(super) fn wants_pretty(query: &str) -> bool {
    query.split('&').any(|pair| pair.split('=').next() == Some("pretty"))
}

/// The client's address: as reported by a proxy or the forwarding agent, else the peer of the connection.
pub(super) fn client_ip(peer: RequestSource, headers: &HeaderMap) -> Option<IpAddr> {
    let first = |name: HeaderName| {
        request_headers::text(headers, &name).split(',').next().unwrap_or_default().trim().parse().ok()
    };
    match peer {
        RequestSource::Agent => first(forward::CLIENT_IP_HEADER),
        RequestSource::Tcp(address) => Some(first(FORWARDED_FOR).unwrap_or_else(|| address.ip().to_canonical())),
        RequestSource::Unix => first(FORWARDED_FOR),
    }
}

/// The request's token: `?token=`, `X-Consul-Token`, or a bearer token.
pub(super) fn request_token<'a>(params: &'a QueryParams, headers: &'a HeaderMap) -> &'a str {
    let bearer = || {
        let (scheme, token) = request_headers::text(headers, &AUTHORIZATION).trim().split_once(' ')?;
        scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
    };
    let candidates =
        [params.value("token"), request_headers::text(headers, &forward::TOKEN_HEADER), bearer().unwrap_or_default()];
    candidates.into_iter().find(|token| !token.is_empty()).unwrap_or_default()
}

/// Whether `Accept` prefers text to JSON. A client that takes both gets JSON.
pub(super) fn wants_text(accepted: &str) -> bool {
    let kinds = || accepted.split(',').map(|kind| kind.split(';').next().unwrap_or_default().trim());
    let is = |kind: &str, wanted: &[&str]| wanted.iter().any(|wanted| kind.eq_ignore_ascii_case(wanted));
    kinds().any(|kind| is(kind, &["text/plain", "application/openmetrics-text"]))
        && !kinds().any(|kind| is(kind, &["application/json", "text/html"]))
}

#[cfg(test)]
mod tests {
    use http::{HeaderMap, HeaderValue};

    use super::{request_token, wants_pretty, wants_text};
    use crate::params::QueryParams;

    #[test]
    fn tokens() {
        let token = |query: &str, headers: &[(&'static str, &'static str)]| {
            let headers: HeaderMap =
                headers.iter().map(|(name, value)| (name.parse().unwrap(), HeaderValue::from_static(value))).collect();
            request_token(&QueryParams::parse(query).unwrap(), &headers).to_owned()
        };
        assert_eq!(token("", &[]), "");
        assert_eq!(token("", &[("x-consul-token", "a")]), "a");
        assert_eq!(token("token=q", &[("x-consul-token", "a")]), "q");
        assert_eq!(token("", &[("authorization", "Bearer b")]), "b");
        assert_eq!(token("", &[("authorization", "bearer  b ")]), "b");
        assert_eq!(token("", &[("authorization", "Basic b")]), "");
    }

    #[test]
    fn clients_that_want_text() {
        for (accepted, expected) in [
            ("", false),
            ("*/*", false),
            ("text/plain", true),
            ("text/plain;version=0.0.4;q=1,*/*;q=0.1", true),
            ("application/openmetrics-text; version=1.0.0,text/plain;q=0.5", true),
            ("application/json, text/plain, */*", false),
            ("text/html,application/xml;q=0.9,*/*;q=0.8", false),
        ] {
            assert_eq!(wants_text(accepted), expected, "{accepted}");
        }
    }

    #[test]
    fn pretty_by_presence() {
        assert!(wants_pretty("pretty"));
        assert!(wants_pretty("stale&pretty=false"));
        assert!(!wants_pretty("prettyx&a=pretty"));
        assert!(!wants_pretty(""));
    }
}
