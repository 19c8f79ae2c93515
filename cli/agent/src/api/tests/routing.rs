//! Tests the routes as they are put together, and the server with other routes.

use std::{
    collections::HashSet,
    sync::{
        LazyLock,
        atomic::{AtomicBool, Ordering},
    },
};

use usher_cluster::agent::Agent;
use usher_http::{
    Options, Router,
    context::RequestContext,
    reply::{ApiError, Reply},
    route::{AnsweredBy, Auth, RouteHandler, get, put},
    router::RouteMatch,
};

use super::{agent_options, serve_routes};
use crate::api::ApiExtensions;

pub(super) static ROUTER: LazyLock<Router> = LazyLock::new(|| ApiExtensions::default().router());

fn describe_get(path: &str) -> String {
    describe_match("GET", path)
}

fn describe_match(method: &str, path: &str) -> String {
    match ROUTER.find(path, method) {
        RouteMatch::Route(route, tail) => {
            let method = ROUTER.for_method(route, method).map_or(route.method, |route| route.method);
            format!("{method} {} {tail}", route.pattern)
        }
        RouteMatch::Redirect(path) => format!("to {path}"),
        RouteMatch::NotFound => "nothing".to_owned(),
    }
}

#[test]
fn paths_lead_where_gos_server_leads_them() {
    for (path, expected) in [
        ("/v1/agent/self", "GET /v1/agent/self "),
        ("/v1/agent/self/", "nothing"),
        ("/v1/agent/self/x", "nothing"),
        ("/v1/agent/service/web", "GET /v1/agent/service/ web"),
        ("/v1/agent/service/", "GET /v1/agent/service/ "),
        ("/v1/agent/service", "to /v1/agent/service/"),
        ("/v1/agent/service/register", "PUT /v1/agent/service/register "),
        ("/v1/agent/service/register/", "GET /v1/agent/service/ register/"),
        ("/v1/agent/service/deregister/web", "PUT /v1/agent/service/deregister/ web"),
        ("/v1/agent/service/maintenance/web", "PUT /v1/agent/service/maintenance/ web"),
        ("/v1/agent/maintenance", "PUT /v1/agent/maintenance "),
        ("/v1/agent/maintenance/", "nothing"),
        ("/v1/agent/check/pass/service:web:1", "PUT /v1/agent/check/pass/ service:web:1"),
        ("/v1/agent/check/pass/a/b", "PUT /v1/agent/check/pass/ a/b"),
        ("/v1/agent/service/deregister", "GET /v1/agent/service/ deregister"),
        ("/v1/catalog/service/a/b", "GET /v1/catalog/service/ a/b"),
        ("/v1/health/state/any", "GET /v1/health/state/ any"),
        ("//v1/agent/self", "to /v1/agent/self"),
        ("/v1//catalog/nodes", "to /v1/catalog/nodes"),
        ("/v1/../v1/catalog/nodes", "to /v1/catalog/nodes"),
        ("/v1/catalog/service/../nodes", "to /v1/catalog/nodes"),
        ("/v1/catalog/service/a//", "to /v1/catalog/service/a/"),
        ("/v1", "nothing"),
        ("/v1/", "nothing"),
        ("/v1/catalog", "nothing"),
        ("/v1/catalog/", "nothing"),
        ("/v1/health/bogus/x", "nothing"),
        ("/v2/agent/self", "nothing"),
        ("/", "nothing"),
        ("", "to /"),
        ("*", "to /*"),
    ] {
        assert_eq!(describe_get(path), expected, "{path:?}");
    }
}

#[test]
fn client_agents_forward_catalog_reads() {
    let reads = ROUTER.routes().filter(|it| it.method == "GET" && matches!(it.handler, RouteHandler::Datacenter(_)));
    let own: Vec<&str> =
        reads.filter(|it| matches!(it.answered_by, AnsweredBy::ThisAgent)).map(|it| it.pattern).collect();
    // Snapshots are streamed from a server by the handler.
    assert_eq!(own, ["/v1/snapshot"]);
}

#[test]
fn escaped_characters_belong_to_names() {
    for (method, path, expected) in [
        ("GET", "/v1/kv/a%2F%2Fb", "GET /v1/kv/ a//b"),
        ("GET", "/v1/kv/%2Fa/b%20c", "GET /v1/kv/ /a/b c"),
        ("GET", "/v1/kv/a/%2E%2E/b", "GET /v1/kv/ a/../b"),
        ("GET", "/v1/kv//a%2F%2Fb", "to /v1/kv/a%2F%2Fb"),
        ("GET", "/%761/kv/a", "GET /v1/kv/ a"),
        ("PUT", "/v1/agent/service/deregister/http%3A%2F%2Fa", "PUT /v1/agent/service/deregister/ http://a"),
        ("PUT", "/v1/agent/service/deregister/", "PUT /v1/agent/service/deregister/ "),
        ("GET", "/v1/agent/service/deregister%2Fa", "GET /v1/agent/service/ deregister/a"),
        ("GET", "/v1/agent/self%2F", "nothing"),
        ("GET", "/v1/agent/self%", "nothing"),
        // Escaped slashes within the pattern.
        ("GET", "/v1%2Fcatalog%2Fservice/web", "GET /v1/catalog/service/ web"),
        ("PUT", "/v1/agent/service/deregister%2Fa", "PUT /v1/agent/service/deregister/ a"),
        ("GET", "/v1/agent%2Fself", "GET /v1/agent/self "),
    ] {
        assert_eq!(describe_match(method, path), expected, "{method} {path}");
    }
}

#[test]
fn a_path_may_answer_several_methods() {
    let RouteMatch::Route(route, _) = ROUTER.find("/v1/operator/keyring", "GET") else { panic!("it is a path") };
    assert_eq!(ROUTER.methods(route), ["GET", "POST", "PUT", "DELETE"]);
    assert_eq!(ROUTER.for_method(route, "DELETE").map(|route| route.method), Some("DELETE"));
    assert!(ROUTER.for_method(route, "PATCH").is_none());
}

#[test]
fn patterns_are_distinct_and_well_formed() {
    let mut seen = HashSet::new();
    for route in ROUTER.routes() {
        assert!(
            ["/v1/", "/debug/", "/ui/", "/eureka/"].iter().any(|begin| route.pattern.starts_with(begin)),
            "{}",
            route.pattern
        );
        assert!(seen.insert((route.pattern, route.method)), "{} {} twice", route.method, route.pattern);
    }
}

#[tokio::test]
async fn the_core_serves_discovery_without_the_routes_of_extensions() {
    let agent = Agent::start(agent_options()).await.unwrap();
    let server = serve_routes(agent, Options::default(), None, Some(Router::new(usher_api::routes(None))), None).await;
    server.register("web").await;
    assert_eq!(server.ask("GET", "/v1/health/service/web", "").await.json()[0]["Node"]["Node"], "x");
    assert_eq!(server.ask("PUT", "/v1/kv/a", "").await.status, 404);
}

#[tokio::test]
async fn a_handler_that_panics_costs_its_own_request() {
    let agent = Agent::start(agent_options()).await.unwrap();
    let router = Router::new([get("/v1/broken", Auth::Public, |_: RequestContext| async { panic!("on purpose") })]);
    let server = serve_routes(agent, Options::default(), None, Some(router), None).await;
    assert_eq!(server.ask("GET", "/v1/broken", "").await.status, 500);
    assert_eq!(server.ask("GET", "/", "").await.status, 200);
}

#[tokio::test]
async fn the_leader_gets_a_request_whose_server_lags() {
    let lags_once = |cx: RequestContext| async move {
        static HAS_LAGGED: AtomicBool = AtomicBool::new(false);
        if !HAS_LAGGED.swap(true, Ordering::Relaxed) {
            return Err(ApiError { needs_leader: true, ..ApiError::internal("lagging") });
        }
        Reply::json(&[cx.params.value("a"), &String::from_utf8_lossy(&cx.body)])
    };
    let agent = Agent::start(agent_options()).await.unwrap();
    let router = Router::new([put("/v1/read", Auth::Public, lags_once).by(AnsweredBy::Server)]);
    let server = serve_routes(agent, Options::default(), None, Some(router), None).await;
    assert_eq!(server.ask("PUT", "/v1/read?a=query", "body").await.json(), serde_json::json!(["query", "body"]));
}
