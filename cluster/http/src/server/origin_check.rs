//! Protects against web sites that use a visitor's browser to reach this agent. Pure.
//!
//! - DNS rebinding: a site whose name was pointed at this agent's address is the agent itself to the browser. Only the
//!   `Host` header reveals it.
//! - Cross-site writes: a site may send requests to other hosts without permission to read the response.
//!
//! Clients that are not browsers pass, whatever host name they use.

use std::net::IpAddr;

use http::{
    HeaderMap, HeaderName, Method, StatusCode,
    header::{ACCEPT_LANGUAGE, CONNECTION, HOST, ORIGIN, REFERER, USER_AGENT},
};
use percent_encoding::percent_decode_str;

use crate::{options::Options, reply::ApiError, request_headers};

/// Header set by Usher's web page. Other sites cannot set it without permission (CORS).
const UI_HEADER: HeaderName = HeaderName::from_static("x-usher");
const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// Domain suffixes that nobody can register publicly.
const PRIVATE_SUFFIXES: [&str; 12] = [
    "localhost",
    "local",
    "localdomain",
    "lan",
    "home",
    "home.arpa",
    "corp",
    "internal",
    "intranet",
    "private",
    "svc",
    "test",
];

/// Refuses a browser's request on behalf of a foreign site.
pub(crate) fn reject_cross_site(method: &Method, headers: &HeaderMap, options: &Options) -> Result<(), ApiError> {
    let text = |name: &HeaderName| request_headers::text(headers, name);
    let host = text(&HOST);
    if is_browser(headers) && !is_allowed_host(host_name(host), options) {
        return Err(forbidden(format!(
            "Browsers may use this agent only by an IP address, localhost, or a name in http_config.host_names, not as \
             {:?}",
            host_name(host)
        )));
    }
    let changes = !matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS);
    let origin = text(&ORIGIN);
    if !changes || origin.is_empty() || request_headers::has(headers, &UI_HEADER) {
        return Ok(());
    }
    // Only the browser can set this header.
    let same =
        is_same(origin, host) || request_headers::value(headers, &FETCH_SITE).is_some_and(|site| site == "same-origin");
    if same || is_allowed_origin(origin, options) {
        return Ok(());
    }
    Err(forbidden(format!("Writes from {origin} are refused: http_config.response_headers does not allow this origin")))
}

/// Whether a request comes from a page of this agent, or from the browser's user (`Sec-Fetch-Site: none`). Only then
/// does the agent accept its own cookie. A page of another program on the same host does not qualify.
pub(crate) fn is_same_origin(headers: &HeaderMap) -> bool {
    let text = |name: &HeaderName| request_headers::value(headers, name).and_then(|value| value.to_str().ok());
    match request_headers::value(headers, &FETCH_SITE) {
        Some(site) => site == "same-origin" || site == "none",
        // Over plain HTTP behind a proxy that replaces `Host`, nothing else identifies the page.
        None if request_headers::has(headers, &UI_HEADER) => true,
        None => text(&ORIGIN).is_none_or(|origin| is_same(origin, text(&HOST).unwrap_or_default())),
    }
}

fn is_same(origin: &str, host: &str) -> bool {
    origin.split_once("://").is_some_and(|(_, origin)| origin.eq_ignore_ascii_case(host))
}

fn forbidden(text: String) -> ApiError {
    ApiError::new(StatusCode::FORBIDDEN, text)
}

/// Whether a web page may have sent the request. A page can set some of these headers, but not omit all.
fn is_browser(headers: &HeaderMap) -> bool {
    let has = |name: &HeaderName, test: fn(&[u8]) -> bool| {
        request_headers::value(headers, name).is_some_and(|value| test(value.as_bytes()))
    };
    // The `fetch` of Node and of Deno accepts any language, as a page may say, too. But Node sends `Sec-Fetch-Mode` without
    // HTTPS and Deno neither `Connection` nor `Priority`, and a page can imitate neither.
    let is_runtime = || {
        headers.contains_key("sec-fetch-mode") && !request_headers::has(headers, &FETCH_SITE)
            || !request_headers::has(headers, &CONNECTION) && !headers.contains_key("priority")
    };
    has(&USER_AGENT, |agent| agent.starts_with(b"Mozilla/"))
        || has(&ACCEPT_LANGUAGE, |languages| languages != b"*")
        || request_headers::has(headers, &ACCEPT_LANGUAGE) && !is_runtime()
        || request_headers::has(headers, &ORIGIN)
        || request_headers::has(headers, &REFERER)
}

/// The name in `Host`, without the port and a trailing dot.
fn host_name(host: &str) -> &str {
    let name = match host.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((address, _)) => address,
        None => host.rsplit_once(':').map_or(host, |(name, _)| name),
    };
    name.trim_suffix('.')
}

fn is_allowed_host(name: &str, options: &Options) -> bool {
    let name = percent_decode_str(name).decode_utf8_lossy().to_ascii_lowercase();
    let ends_in = |end: &str| name.strip_suffix(end).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'));
    !name.contains('.')
        || name.parse::<IpAddr>().is_ok()
        || PRIVATE_SUFFIXES.iter().any(|end| ends_in(end))
        || ends_in(&options.ui.domain)
        || options.host_names.iter().any(|own| own.trim_end_matches('.').eq_ignore_ascii_case(&name))
}

/// Whether the configured CORS headers permit the site.
fn is_allowed_origin(origin: &str, options: &Options) -> bool {
    let allows = |(name, value): &(String, String)| {
        name.eq_ignore_ascii_case("access-control-allow-origin") && (value == "*" || value.eq_ignore_ascii_case(origin))
    };
    options.response_headers.iter().any(allows)
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIREFOX: (&str, &str) = ("user-agent", "Mozilla/5.0 (X11; Linux x86_64; rv:128.0)");

    fn rejection(method: &str, headers: &[(&'static str, &str)], options: &Options) -> Option<String> {
        let headers =
            headers.iter().map(|(name, value)| (HeaderName::from_static(name), value.parse().unwrap())).collect();
        reject_cross_site(&method.parse().unwrap(), &headers, options).err().map(|failure| failure.message)
    }

    #[test]
    fn dns_rebinding_is_refused() {
        let options = Options { host_names: vec!["usher.example.com".into()], ..Options::default() };
        for (host, passes) in [
            ("127.0.0.1:8500", true),
            ("[::1]:8500", true),
            ("localhost:8500", true),
            ("app.localhost", true),
            ("db-1:8500", true),
            ("consul.service.consul:8500", true),
            ("Usher.Example.com.:8500", true),
            ("usher.corp", true),
            ("evil.example:8500", false),
            ("127.0.0.1.evil.example", false),
            ("notlocalhost.example", false),
            ("evilconsul.com", false),
        ] {
            assert_eq!(rejection("GET", &[("host", host), FIREFOX], &options).is_none(), passes, "{host}");
            // A page can replace the browser's `User-Agent`, but not omit `Accept-Language`.
            let hidden = [("host", host), ("user-agent", "curl/8"), ("accept-language", "en")];
            assert_eq!(rejection("GET", &hidden, &options).is_none(), passes, "{host}");
            let as_node =
                [("host", host), ("user-agent", "node"), ("accept-language", "*"), ("connection", "keep-alive")];
            assert_eq!(rejection("GET", &as_node, &options).is_none(), passes, "{host}");
        }
        let error = rejection("GET", &[("host", "evil.example"), FIREFOX], &options).unwrap();
        assert!(error.contains("http_config.host_names") && error.ends_with("not as \"evil.example\""), "{error}");
    }

    #[test]
    fn cookies_count_for_same_origin_requests() {
        let same_origin = |headers: &[(&'static str, &str)]| {
            let headers = headers.iter().map(|(name, value)| (HeaderName::from_static(name), value.parse().unwrap()));
            is_same_origin(&headers.collect())
        };
        let host = ("host", "localhost:8500");
        assert!(
            same_origin(&[host])
                && same_origin(&[host, ("sec-fetch-site", "none")])
                && same_origin(&[host, ("sec-fetch-site", "same-origin")])
        );
        assert!(same_origin(&[host, ("origin", "http://localhost:8500")]));
        assert!(same_origin(&[host, ("origin", "http://proxy.example"), ("x-usher", "page")]));
        assert!(!same_origin(&[host, ("sec-fetch-site", "cross-site"), ("x-usher", "page")]));
        assert!(
            !same_origin(&[host, ("origin", "http://localhost:3000")])
                && !same_origin(&[host, ("sec-fetch-site", "same-site")])
        );
    }

    #[test]
    fn other_clients_are_not_restricted() {
        let options = Options::default();
        for headers in [
            &[("host", "consul.example.com"), ("user-agent", "Go-http-client/1.1")][..],
            &[
                ("host", "consul.example.com"),
                ("user-agent", "node"),
                ("accept-language", "*"),
                ("sec-fetch-mode", "cors"),
                ("connection", "keep-alive"),
            ],
            &[("host", "consul.example.com"), ("user-agent", "Deno/2"), ("accept-language", "*")],
            &[],
        ] {
            assert_eq!(rejection("PUT", headers, &options), None);
        }
    }

    #[test]
    fn cross_site_writes_are_refused() {
        let put = |origin: &'static str, more: &[(&'static str, &str)], options: &Options| {
            let headers = [&[("host", "localhost:8500"), FIREFOX, ("origin", origin)], more].concat();
            rejection("POST", &headers, options)
        };
        let plain = Options::default();
        assert_eq!(put("http://localhost:8500", &[], &plain), None);
        assert_eq!(put("https://proxy.example", &[("sec-fetch-site", "same-origin")], &plain), None);
        assert_eq!(put("https://proxy.example", &[("x-usher", "page")], &plain), None);
        for origin in ["https://evil.example", "null", "http://localhost:3000"] {
            assert!(put(origin, &[], &plain).is_some(), "{origin}");
        }
        let header = |value: &str| ("Access-Control-Allow-Origin".to_owned(), value.to_owned());
        for (value, passes) in [("*", true), ("https://tools.example", true), ("https://other.example", false)] {
            let open = Options { response_headers: vec![header(value)], ..Options::default() };
            assert_eq!(put("https://tools.example", &[], &open).is_none(), passes, "{value}");
        }
    }
}
