//! Finds the route of a request, and checks what does not depend on the caller's token: blocked paths, requests from other
//! web sites, methods, and networks that may write. Pure.

use std::{borrow::Cow, sync::Arc};

use http::{Method, StatusCode, request::Parts};

use crate::{
    options::Options,
    params,
    reply::{ApiError, Reply, RequestSource},
    response,
    route::{AnsweredBy, Route, RouteHandler},
    routed_api::RoutedApi,
    router::{RouteMatch, Router},
    server::origin_check,
    web_pages::PathTarget,
};

/// Result of the lookup.
pub(super) enum RouteLookup<'p> {
    Route(RequestedRoute<'p>),
    /// The request needs no handler.
    Reply(Reply),
}

/// The route of a request.
pub(super) struct RequestedRoute<'p> {
    pub(super) route: Arc<Route>,
    /// The encoded path. For the UI, its path in the table of routes.
    pub(super) path: Cow<'p, str>,
    /// The decoded part of the path after the route's pattern.
    pub(super) tail: String,
}

/// Finds the route of a request.
pub(super) fn find_route<'p>(
    api: &RoutedApi,
    options: &Options,
    peer: RequestSource,
    head: &'p Parts,
) -> Result<RouteLookup<'p>, ApiError> {
    let decoded = params::decode_path(head.uri.path()).ok_or_else(|| ApiError::plain_bad_request("400 Bad Request"))?;
    reject_blocked(options, peer, &decoded)?;
    if matches!(peer, RequestSource::Tcp(_)) {
        origin_check::reject_cross_site(&head.method, &head.headers, options)?;
    }
    let target = api.web_pages.as_ref().map(|pages| pages.resolve(options, peer, head)).transpose()?;
    let path = match target {
        Some(PathTarget::Path(path)) => path,
        Some(PathTarget::Reply(reply)) => return Ok(RouteLookup::Reply(reply)),
        None => head.uri.path().into(),
    };
    let router = &api.router;
    // The page has its own paths to the API.
    reject_blocked(options, peer, &params::decode_path(&path).unwrap_or_default())?;
    let (path_route, tail) = match router.find(&path, head.method.as_str()) {
        RouteMatch::Route(route, tail) => (route, tail.into_owned()),
        RouteMatch::Redirect(path) => return Ok(RouteLookup::Reply(redirect_to(&path, head))),
        RouteMatch::NotFound if decoded == "/" => {
            return Ok(RouteLookup::Reply(Reply::text("text/plain; charset=utf-8", "Consul Agent".to_owned())));
        }
        RouteMatch::NotFound => return Err(unknown_path(router, &path, &head.method)),
    };
    if head.method == Method::OPTIONS {
        return Ok(RouteLookup::Reply(response::options_reply(&allow(router, path_route))));
    }
    let Some(route) = router.for_method(path_route, head.method.as_str()) else {
        return Err(method_not_allowed(router, &head.method, path_route));
    };
    if peer == RequestSource::Agent
        && matches!(route.answered_by, AnsweredBy::ThisAgent)
        && !is_cross_datacenter(route, &head.uri)
    {
        return Err(ApiError::new(
            StatusCode::FORBIDDEN,
            "this request cannot be forwarded: send it to the agent itself",
        ));
    }
    if route.method != "GET" && !may_write(options, peer) {
        return Err(ApiError::new(StatusCode::FORBIDDEN, "Access is restricted"));
    }
    Ok(RouteLookup::Route(RequestedRoute { route: route.clone(), path, tail }))
}

/// The error for a path without a route. It names the path below `/v1` if there is one.
fn unknown_path(router: &Router, path: &str, method: &Method) -> ApiError {
    let below = format!("/v1{path}");
    match router.find(&below, method.as_str()) {
        RouteMatch::Route(..) => {
            ApiError::new(StatusCode::NOT_FOUND, format!("There is no {path}: did you mean {below}?"))
        }
        _ => ApiError::not_found(),
    }
}

/// Refuses clients the paths in `http_config.block_endpoints`.
fn reject_blocked(options: &Options, peer: RequestSource, path: &str) -> Result<(), ApiError> {
    let is_blocked = options.block_endpoints.iter().any(|prefix| path.starts_with(prefix.as_str()));
    match is_blocked && peer != RequestSource::Agent {
        true => Err(ApiError::new(StatusCode::FORBIDDEN, "Endpoint is blocked by agent configuration")),
        false => Ok(()),
    }
}

/// Whether the request names a datacenter. An agent of another one may have forwarded it then.
fn is_cross_datacenter(route: &Route, uri: &http::Uri) -> bool {
    let names = |pair: &str| matches!(pair.split_once('='), Some(("dc" | "datacenter", name)) if !name.is_empty());
    matches!(route.handler, RouteHandler::Datacenter(_)) && uri.query().is_some_and(|query| query.split('&').any(names))
}

/// Redirects to the canonical spelling of a path, with the same query.
fn redirect_to(path: &str, head: &Parts) -> Reply {
    let mut location = params::encode_path(path);
    if let Some(query) = head.uri.query() {
        location.push('?');
        location.push_str(query);
    }
    response::redirect(&location, head.method == Method::GET || head.method == Method::HEAD)
}

/// The value of the `Allow` header.
fn allow(router: &Router, route: &Route) -> String {
    format!("OPTIONS,{}", router.methods(route).join(","))
}

fn method_not_allowed(router: &Router, method: &Method, route: &Route) -> ApiError {
    let text = format!("method {method} not allowed");
    let allow = if route.lists_options { allow(router, route) } else { router.methods(route).join(",") };
    ApiError { allowed_methods: Some(allow), ..ApiError::new(StatusCode::METHOD_NOT_ALLOWED, text) }
}

/// Whether `http_config.allow_write_http_from` permits writes from the client. Clients on a Unix socket have no
/// address, so a list of networks excludes them.
fn may_write(options: &Options, peer: RequestSource) -> bool {
    let networks = &options.allow_write_http_from;
    networks.is_empty()
        || match peer {
            RequestSource::Tcp(address) => {
                networks.iter().any(|network| network.contains(&address.ip().to_canonical()))
            }
            RequestSource::Unix => false,
            // The agent that received the request from the client has checked it.
            RequestSource::Agent => true,
        }
}

#[cfg(test)]
mod tests {
    use super::{Options, RequestSource, may_write};

    #[test]
    fn changes_from_listed_networks_alone() {
        let open = Options::default();
        let listed = Options { allow_write_http_from: vec!["10.0.0.0/8".parse().unwrap()], ..Options::default() };
        let tcp = |text: &str| RequestSource::Tcp(text.parse().unwrap());
        assert!(may_write(&open, tcp("1.2.3.4:5")));
        assert!(may_write(&open, RequestSource::Unix));
        assert!(may_write(&listed, tcp("10.2.3.4:5")));
        assert!(!may_write(&listed, tcp("1.2.3.4:5")));
        assert!(!may_write(&listed, RequestSource::Unix));
    }
}
