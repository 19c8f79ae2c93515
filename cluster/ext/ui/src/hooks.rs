//! The steps of the HTTP server in which requests for pages differ from others.

use std::time::Instant;

use http::{HeaderMap, Method, StatusCode, header::ACCEPT, request::Parts};
use usher_http::{
    context::RequestContext,
    options::Options,
    params::QueryParams,
    reply::{ApiError, Reply, RequestSource},
    response,
    route::RouteProtocol,
    web_pages::{PathTarget, WebPages},
};

use super::{DISABLED_NOTICE, Logins, UiRoute, login, resolve_path, this_agent::redirect_to_agent_page};

impl WebPages for Logins {
    fn resolve<'p>(&self, options: &Options, peer: RequestSource, head: &'p Parts) -> Result<PathTarget<'p>, ApiError> {
        let is_browser = || head.headers.get(ACCEPT).is_some_and(|accept| accept.as_bytes().starts_with(b"text/html"));
        match resolve_path(options, peer, head.uri.path()) {
            // Programs get Consul's reply where the UI is disabled.
            UiRoute::Path(path) if path == "/" && is_browser() => {
                Ok(PathTarget::Reply(Reply::text("text/plain; charset=utf-8", DISABLED_NOTICE.to_owned())))
            }
            UiRoute::Path(path) => Ok(PathTarget::Path(path)),
            UiRoute::Redirect(path) => Ok(PathTarget::Reply(response::redirect(&path, head.method == Method::GET))),
            UiRoute::Disabled => Err(ApiError::new(StatusCode::NOT_FOUND, DISABLED_NOTICE)),
            UiRoute::NotFound => Err(ApiError::not_found()),
        }
    }

    fn login(&self, headers: &HeaderMap) -> String {
        self.id_in(headers)
    }

    fn token(&self, login: &str) -> String {
        self.token_at(login, Instant::now())
    }

    fn explain_refusal(
        &self,
        options: &Options,
        datacenter: &str,
        path: &str,
        outcome: Result<Reply, ApiError>,
    ) -> Result<Reply, ApiError> {
        login::explain_refusal(options, datacenter, path, outcome)
    }
}

/// For the pages about a datacenter, which a server renders.
pub(super) struct PageProtocol;

impl RouteProtocol for PageProtocol {
    fn datacenter<'a>(&self, _: &'a QueryParams, path_param: &'a str) -> &'a str {
        path_param.split('/').next().unwrap_or_default()
    }

    fn forwarded_uri(&self, options: &Options, path: &str, head: &Parts) -> String {
        super::forwarded_uri(options, path, head.uri.query())
    }

    fn reply_without_server(&self, cx: &RequestContext) -> Option<Reply> {
        Some(redirect_to_agent_page(cx))
    }
}
