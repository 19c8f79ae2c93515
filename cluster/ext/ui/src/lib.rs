//! The UI: the catalog, and how DNS answers. The HTML is rendered here and works without the script, which keeps
//! it current ([`live`]) and saves keys.
//!
//! ```text
//!   /ui/DATACENTER/services, nodes, kv, overview ─► a server ─► one version of its catalog ─► a view
//!   /ui/names?name=…                             ─► the agent that receives the request ─► its own DNS
//!   /ui/agent                                    ─► the same ─► what it knows without a server
//! ```
//!
//! The paths are those of Consul's page, so that bookmarks keep working. Registered data remains text: the templates
//! escape it, and links encode it ([`frame::Site::link`]).

#![forbid(unsafe_code)]

mod acls;
mod actions;
mod changes;
mod chart;
mod clients;
mod dns_view;
mod events;
mod forwards;
mod frame;
mod health;
mod hooks;
mod kv;
mod kv_forms;
mod listing;
mod live;
pub(crate) mod live_pages;
mod locks;
mod login;
pub(crate) mod logins;
mod names;
mod node_list;
mod node_page;
mod overview;
mod page_paths;
mod problems;
mod queries;
mod service_list;
mod service_page;
mod sessions;
mod summary;
mod this_agent;
mod time;
mod traffic_form;
mod widgets;

use std::{borrow::Cow, sync::Arc, time::Instant};

use http::StatusCode;
use usher_consul::EventBuffer;
use usher_http::{
    context::{AgentContext, ItemPermission, RequestContext, render_in_queue},
    options::{Options, is_ui_path},
    query,
    reply::{ApiError, Consistency, Reply, RequestSource},
    response,
    route::{AnsweredBy::Server, Auth, Route, get, post},
};

pub use self::logins::Logins;
use self::{
    events::events,
    forwards::forwards,
    frame::Site,
    hooks::PageProtocol,
    live::stream_changes,
    live_pages::LivePages,
    login::{explain_refusal, login, submit_login},
    names::names,
    this_agent::this_agent,
};

/// Path of the page in the routing table.
const PATH: &str = "/ui/";
/// The API, below the page's path. No datacenter has this name.
const API: &str = "~/v1/";
/// Query parameter of a forwarded request: the path of the page on the agent that forwards it.
const ROOT_PARAM: &str = "at";
/// Another one: the datacenter of that agent.
const ORIGIN_PARAM: &str = "from";
/// Header of a page about a datacenter, with the microseconds that its server took to render it.
const RENDER_TIME_HEADER: &str = "x-usher-render-time";

/// The response to a browser at an agent whose page is off.
const DISABLED_NOTICE: &str =
    "The UI is disabled on this agent. Start it with -ui, or set ui = true in its configuration and run usher reload.";

/// All routes. The server needs the same `logins` as its [`WebPages`](usher_http::web_pages::WebPages).
pub fn routes(logins: Arc<Logins>, buffer: Arc<EventBuffer>) -> Vec<Route> {
    let (pages, logins_of_streams) = (Arc::<LivePages>::default(), logins.clone());
    vec![
        get("/ui/", Auth::Filtered, view).by(Server).with_protocol(&PageProtocol),
        get("/ui/live", Auth::Public, move |cx: AgentContext| {
            stream_changes(cx, pages.clone(), logins_of_streams.clone())
        }),
        get("/ui/login", Auth::Public, login),
        post("/ui/login", Auth::Public, move |cx: AgentContext| submit_login(cx, logins.clone())),
        get("/ui/names", Auth::Filtered, names),
        get("/ui/agent", Auth::Public, this_agent),
        get("/ui/events", Auth::Filtered, move |cx: AgentContext| events(cx, buffer.clone())),
        get("/ui/forwards", Auth::InHandler, forwards),
        get("/ui/assets/", Auth::Public, asset),
    ]
}

/// The target of a request that may be for the page.
enum UiRoute<'p> {
    Path(Cow<'p, str>),
    Redirect(String),
    /// A path of the page, which is off.
    Disabled,
    NotFound,
}

/// Maps a path from the configured location of the page to [`PATH`]. Below it at `~/v1/` is the API, for the page's
/// script: the browser sends the cookie of the login to the page's paths alone.
fn resolve_path<'p>(options: &Options, peer: RequestSource, path: &'p str) -> UiRoute<'p> {
    let is_within = path.starts_with(PATH) || path == PATH.trim_end_matches('/');
    let Some(own) = options.ui.path.as_deref().filter(|_| peer != RequestSource::Agent) else {
        // The agent that received the request from the client has checked whether the page is enabled.
        return match (is_within, peer) {
            (false, _) => UiRoute::Path(path.into()),
            (true, RequestSource::Agent) => UiRoute::Path(page_paths::of_page(path.into())),
            (true, _) => UiRoute::Disabled,
        };
    };
    if path == "/" || path == own.trim_end_matches('/') {
        return UiRoute::Redirect(own.to_owned());
    }
    match path.strip_prefix(own) {
        Some(rest) if rest.starts_with(API) => {
            UiRoute::Path(page_paths::without_dot_mark(rest.trim_start_matches('~').into()))
        }
        Some(rest) => UiRoute::Path(page_paths::of_page(format!("{PATH}{rest}").into())),
        None if is_within => UiRoute::NotFound,
        None => UiRoute::Path(path.into()),
    }
}

/// The path of the page on the agent that received the request from the client, for links.
fn link_root(cx: &RequestContext) -> &str {
    match &cx.options.ui.path {
        _ if is_ui_path(cx.params.value(ROOT_PARAM)) => cx.params.value(ROOT_PARAM),
        Some(path) => path,
        None => PATH,
    }
}

/// The context of a page, with the login label of the caller, and the agents that it may know of.
fn site_for<'a>(cx: &'a RequestContext, datacenter: &'a str) -> Site<'a> {
    let may_read = |node: &str| !node.is_empty() && ItemPermission::node(node).is_granted_to(&cx.authorizer);
    let renderer =
        cx.datacenter().ok().map(|it| it.agent().options()).map(|it| (it.node_name.as_str(), it.version.as_str()));
    Site::new(link_root(cx), datacenter)
        .with_agents(Some(cx.source_node.as_str()).filter(|node| may_read(node)), renderer.filter(|it| may_read(it.0)))
        .with_user(login::user_label(&cx.authorizer))
        .with_login_notice(login::is_logged_out(&cx.authorizer))
}

/// Whether a path is that of a page, rather than of an asset, a stream or the API.
fn is_ui_view(options: &Options, path: &str) -> bool {
    let own = options.ui.path.as_deref().unwrap_or(PATH);
    path.strip_prefix(own).is_some_and(|rest| !["live", "assets", "~"].iter().any(|other| rest.starts_with(other)))
}

/// The URI of a forwarded request.
fn forwarded_uri(options: &Options, path: &str, query: Option<&str>) -> String {
    let query = query.map_or_default(|query| format!("{query}&"));
    let (root, origin) = (options.ui.path.as_deref().unwrap_or(PATH), &options.ui.datacenter);
    format!("{path}?{query}{ROOT_PARAM}={root}&{ORIGIN_PARAM}={origin}")
}

/// `GET /ui/…`, for a page about a datacenter.
async fn view(cx: RequestContext) -> Result<Reply, ApiError> {
    if let Ok(datacenter) = cx.datacenter() {
        query::ensure_consistency(datacenter, Consistency::Stale).await.map_err(ApiError::with_read_headers)?;
    }
    let render_timed = |cx: &RequestContext| {
        let started = Instant::now();
        Ok(render_view(cx)?.with_header(RENDER_TIME_HEADER, started.elapsed().as_micros().to_string()))
    };
    render_in_queue(cx, render_timed).await
}

/// Renders a refusal as a page, which offers a login only to those who have none.
fn refusal_page(cx: &RequestContext, site: Site<'_>, error: ApiError) -> Result<Reply, ApiError> {
    match error.status {
        StatusCode::FORBIDDEN => {
            Ok(site.with_login_notice(login::is_anonymous(&cx.authorizer)).not_allowed(&error.message))
        }
        _ => Err(error),
    }
}

fn render_view(cx: &RequestContext) -> Result<Reply, ApiError> {
    let (name, rest) = cx.path_param.split_once('/').unwrap_or((&cx.path_param, ""));
    let datacenter = match cx.datacenter() {
        Ok(datacenter) => datacenter,
        // The datacenter is another one, and unreachable.
        Err(no_path) => return Ok(site_for(cx, name).unreachable(&format!("{no_path}."))),
    };
    if name.is_empty() {
        let site = site_for(cx, datacenter.name());
        return Ok(response::redirect(&site.link(&["services"]), true));
    }
    if !datacenter.matches_name(name) {
        let site = site_for(cx, datacenter.name());
        return Ok(site.not_found(&format!("There is no datacenter {name}.")));
    }
    let site = site_for(cx, datacenter.name())
        .with_leadership(datacenter.agent().leadership())
        .with_hold_back(datacenter.agent().pools().is_held_back())
        .with_datacenters(datacenter.other_datacenters(), !datacenter.matches_name(cx.params.value(ORIGIN_PARAM)));
    let state = datacenter.catalog().last_known();
    let (section, rest) = rest.split_once('/').unwrap_or((rest, ""));
    let page = match (section, rest) {
        ("" | "services", "") => Ok(service_list::view(cx, &site, &state, datacenter)),
        ("services", name) => Ok(service_page::view(cx, &site, &state, datacenter, name)),
        ("nodes", "") => Ok(node_list::view(cx, &site, &state, datacenter)),
        ("nodes", name) => Ok(node_page::view(cx, &site, &state, datacenter, name)),
        ("acls", _) => acls::view(cx, &site, &state),
        ("queries", _) => Ok(queries::list(cx, &site, &state)),
        ("sessions", _) => Ok(sessions::list(cx, &site, &state)),
        ("kv", folder) if folder.is_empty() || folder.ends_with('/') => Ok(kv::folder(cx, &site, &state, folder)),
        ("kv" | "key", key) => kv::key(cx, &site, &state, key),
        ("overview", _) => overview::view(cx, &site, &state, datacenter),
        _ => Ok(site.not_found("There is no such page.")),
    };
    page.or_else(|error| refusal_page(cx, site, error))
}

/// `GET /ui/assets/…`: the style sheet and the script.
async fn asset(cx: AgentContext) -> Result<Reply, ApiError> {
    match cx.path_param.as_str() {
        "style.css" => Ok(cacheable("text/css; charset=utf-8", frame::STYLE)),
        "page.js" => Ok(cacheable("text/javascript; charset=utf-8", frame::SCRIPT)),
        _ => Err(ApiError::not_found()),
    }
}

/// A reply that browsers may cache for an hour.
fn cacheable(kind: &'static str, text: &str) -> Reply {
    Reply::text(kind, text.to_owned()).with_header("cache-control", "max-age=3600")
}

#[cfg(test)]
mod tests {
    use usher_http::options::UiOptions;

    use super::*;

    fn options(path: Option<&str>) -> Options {
        Options { ui: UiOptions { path: path.map(str::to_owned), ..UiOptions::default() }, ..Options::default() }
    }

    fn describe_route(path: Option<&str>, peer: RequestSource, requested: &str) -> String {
        match resolve_path(&options(path), peer, requested) {
            UiRoute::Path(path) => path.into_owned(),
            UiRoute::Redirect(path) => format!("to {path}"),
            UiRoute::Disabled => "off".to_owned(),
            UiRoute::NotFound => "nothing".to_owned(),
        }
    }

    #[test]
    fn links_lead_nowhere_else() {
        assert!(is_ui_path("/ui/") && is_ui_path("/tools/usher_2/"));
        for path in ["", "/", "ui/", "/ui", "//evil/", "/\\evil.example/", "/a//b/", "/a.b/", "/%2F/", "/a b/"] {
            assert!(!is_ui_path(path), "{path}");
        }
    }

    #[test]
    fn the_page_is_where_it_is_configured_to_be() {
        let client = RequestSource::Unix;
        for (path, requested, expected) in [
            (None, "/", "/"),
            (None, "/ui/", "off"),
            (None, "/ui", "off"),
            (None, "/v1/kv/ui/", "/v1/kv/ui/"),
            (Some("/ui/"), "/", "to /ui/"),
            (Some("/ui/"), "/ui", "to /ui/"),
            (Some("/ui/"), "/ui/dc1/nodes", "/ui/dc1/nodes"),
            (Some("/tools/usher/"), "/", "to /tools/usher/"),
            (Some("/tools/usher/"), "/tools/usher/dc1/nodes", "/ui/dc1/nodes"),
            (Some("/tools/usher/"), "/ui/dc1/nodes", "nothing"),
            (Some("/tools/usher/"), "/v1/agent/self", "/v1/agent/self"),
            (Some("/tools/usher/"), "/tools/usher/~/v1/kv/a%2Fb", "/v1/kv/a%2Fb"),
            (Some("/ui/"), "/ui/~/v1/kv/", "/v1/kv/"),
            (Some("/ui/"), "/ui/~/ui/", "/ui/~/ui/"),
        ] {
            assert_eq!(describe_route(path, client, requested), expected, "{path:?} {requested}");
        }
        assert_eq!(
            describe_route(None, RequestSource::Agent, "/ui/dc1/nodes"),
            "/ui/dc1/nodes",
            "another agent has the page"
        );
        assert_eq!(forwarded_uri(&options(Some("/a/")), "/ui/dc1/kv/", Some("x=1")), "/ui/dc1/kv/?x=1&at=/a/&from=dc1");
    }
}
