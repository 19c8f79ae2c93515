//! The routing table: for each path and method the permission it needs, the agents that can answer, and the handler.
//!
//! Pure. As in Go's server, which Consul's clients know, a pattern that ends in a slash matches everything below it,
//! the longest match wins, and paths are cleaned first (`//` and `..` cause a redirect). Percent-encoded characters are
//! not cleaned: they belong to the names between the slashes, so that any name can be requested.

use std::{borrow::Cow, collections::HashMap, sync::OnceLock};

use RouteHandler::{Agent, Datacenter};
use usher_catalog::{
    SubscriptionKey,
    acl::{AclPolicy, AclRole, AclToken, AuthMethod, BindingRule},
};

use crate::{
    eureka,
    handler::{
        body_limit::BodyLimit,
        params,
        route::{AnsweredBy, Auth, Route, RouteHandler, delete, get, post, put},
    },
    ui,
    v1::{
        acl, agent,
        catalog::{self, fail_open, health, history, internal, traffic, write as catalog_write},
        coordinate, event, kv,
        operator::{self, secrets, security, usage},
        prepared, remote_action, session, snapshot, status, txn,
    },
};

/// No pattern is longer, so a look-up in a path with many slashes tries only the first ones.
const MAX_PATTERN_BYTES: usize = 64;

/// All routes. Each use of a `const` would have its own copy of every handler.
pub(crate) static ROUTES: &[Route] = &[
    get("/v1/agent/self", Auth::AgentRead, Agent(|cx| Box::pin(agent::self_info::read_self(cx)))),
    get("/v1/agent/version", Auth::Public, Agent(|_| Box::pin(agent::self_info::version()))),
    get("/v1/agent/host", Auth::OperatorRead, Agent(|cx| Box::pin(agent::host::host(cx)))),
    get("/v1/agent/metrics", Auth::AgentRead, Agent(|cx| Box::pin(agent::metrics::metrics(cx)))),
    get("/v1/agent/metrics/stream", Auth::AgentRead, Agent(|cx| Box::pin(agent::metrics::stream(cx)))),
    get("/v1/agent/monitor", Auth::AgentRead, Agent(|cx| Box::pin(agent::monitor::monitor(cx)))),
    get("/v1/agent/dns/explain", Auth::AgentRead, Agent(|cx| Box::pin(agent::dns::explain(cx)))),
    get("/v1/agent/dns/instances", Auth::AgentRead, Agent(|cx| Box::pin(agent::dns::instances(cx)))),
    get("/v1/agent/dns/top", Auth::AgentRead, Agent(|cx| Box::pin(agent::query_stats::top(cx)))),
    get("/v1/agent/dns/secondaries", Auth::AgentRead, Agent(|cx| Box::pin(agent::dns::secondaries(cx)))),
    get("/v1/agent/dns/history", Auth::AgentRead, Agent(|cx| Box::pin(agent::query_stats::history(cx)))),
    get("/v1/agent/dns/tail", Auth::AgentRead, Agent(|cx| Box::pin(agent::query_tail::tail(cx)))),
    get("/v1/agent/forwards", Auth::AgentRead, Agent(|cx| Box::pin(agent::dns::forwards(cx)))),
    get("/v1/agent/members", Auth::Filtered, Agent(|cx| Box::pin(agent::members(cx)))),
    put("/v1/agent/join/", Auth::AgentWrite, Agent(|cx| Box::pin(agent::join(cx)))),
    put("/v1/agent/force-leave/", Auth::OperatorWrite, Agent(|cx| Box::pin(agent::force_leave(cx))))
        .by(AnsweredBy::AnyAgent),
    put("/v1/agent/leave", Auth::AgentWrite, Agent(|cx| Box::pin(agent::leave(cx)))),
    put("/v1/agent/reload", Auth::AgentWrite, Agent(|cx| Box::pin(agent::reload(cx)))),
    get("/v1/agent/services", Auth::Filtered, Agent(|cx| Box::pin(agent::services::services(cx)))),
    get("/v1/agent/service/", Auth::InHandler, Agent(|cx| Box::pin(agent::services::service(cx)))),
    get("/v1/agent/checks", Auth::Filtered, Agent(|cx| Box::pin(agent::services::checks(cx)))),
    get("/v1/agent/health/service/id/", Auth::Filtered, Agent(|cx| Box::pin(agent::health::by_id(cx)))),
    get("/v1/agent/health/service/name/", Auth::Filtered, Agent(|cx| Box::pin(agent::health::by_name(cx)))),
    put("/v1/agent/service/register", Auth::InHandler, Agent(|cx| Box::pin(agent::registration::register_service(cx)))),
    put(
        "/v1/agent/service/deregister/",
        Auth::InHandler,
        Agent(|cx| Box::pin(agent::registration::deregister_service(cx))),
    ),
    put("/v1/agent/service/maintenance/", Auth::InHandler, Agent(|cx| Box::pin(agent::maintenance::service(cx)))),
    put("/v1/agent/service/drain/", Auth::InHandler, Agent(|cx| Box::pin(agent::maintenance::drain(cx)))),
    put("/v1/agent/service/renew/", Auth::InHandler, Agent(|cx| Box::pin(agent::reports::renew(cx)))),
    put("/v1/agent/maintenance", Auth::InHandler, Agent(|cx| Box::pin(agent::maintenance::node(cx)))),
    put("/v1/agent/check/register", Auth::InHandler, Agent(|cx| Box::pin(agent::registration::register_check(cx)))),
    put(
        "/v1/agent/check/deregister/",
        Auth::InHandler,
        Agent(|cx| Box::pin(agent::registration::deregister_check(cx))),
    ),
    put("/v1/agent/check/pass/", Auth::InHandler, Agent(|cx| Box::pin(agent::reports::pass(cx)))),
    put("/v1/agent/check/warn/", Auth::InHandler, Agent(|cx| Box::pin(agent::reports::warn(cx)))),
    put("/v1/agent/check/fail/", Auth::InHandler, Agent(|cx| Box::pin(agent::reports::fail(cx)))),
    put("/v1/agent/check/update/", Auth::InHandler, Agent(|cx| Box::pin(agent::reports::update(cx)))),
    put("/v1/agent/token/", Auth::AgentWrite, Agent(|cx| Box::pin(agent::tokens::set(cx)))),
    put("/v1/acl/bootstrap", Auth::Public, Datacenter(|cx| Box::pin(acl::bootstrap(cx)))).by(AnsweredBy::Leader),
    post("/v1/acl/login", Auth::Public, Datacenter(|cx| Box::pin(acl::login(cx)))).by(AnsweredBy::Leader),
    post("/v1/acl/logout", Auth::InHandler, Datacenter(|cx| Box::pin(acl::logout(cx)))).by(AnsweredBy::Leader),
    get("/v1/acl/replication", Auth::Public, Datacenter(|cx| Box::pin(acl::replication(cx)))).by(AnsweredBy::Leader),
    get("/v1/acl/explain/", Auth::InHandler, Datacenter(|cx| Box::pin(acl::explain(cx)))).by(AnsweredBy::Server),
    get("/v1/acl/refused", Auth::AclRead, Agent(|cx| Box::pin(acl::list_denials(cx)))).by(AnsweredBy::AnyAgent),
    get("/v1/acl/tokens", Auth::AclRead, Datacenter(|cx| Box::pin(acl::list_tokens(cx)))).by(AnsweredBy::Server),
    put("/v1/acl/token", Auth::AclWrite, Datacenter(|cx| Box::pin(acl::create_token(cx)))).by(AnsweredBy::Leader),
    put("/v1/acl/ticket", Auth::AclWrite, Agent(|cx| Box::pin(acl::create_ticket(cx)))).by(AnsweredBy::Server),
    get("/v1/acl/tickets", Auth::AclRead, Datacenter(|cx| Box::pin(acl::list_tickets(cx)))).by(AnsweredBy::Server),
    get("/v1/acl/token/self", Auth::InHandler, Datacenter(|cx| Box::pin(acl::own_token(cx)))).by(AnsweredBy::Server),
    get("/v1/acl/token/", Auth::AclRead, Datacenter(|cx| Box::pin(acl::read_token(cx)))).by(AnsweredBy::Server),
    put("/v1/acl/token/", Auth::AclWrite, Datacenter(|cx| Box::pin(acl::update_token(cx)))).by(AnsweredBy::Leader),
    delete("/v1/acl/token/", Auth::AclWrite, Datacenter(|cx| Box::pin(acl::delete_object::<AclToken>(cx))))
        .by(AnsweredBy::Leader),
    get("/v1/acl/policies", Auth::AclRead, Datacenter(|cx| Box::pin(acl::list_policies(cx)))).by(AnsweredBy::Server),
    put("/v1/acl/policy", Auth::AclWrite, Datacenter(|cx| Box::pin(acl::put_policy(cx)))).by(AnsweredBy::Leader),
    get("/v1/acl/policy/", Auth::AclRead, Datacenter(|cx| Box::pin(acl::read_object::<AclPolicy>(cx))))
        .by(AnsweredBy::Server),
    put("/v1/acl/policy/", Auth::AclWrite, Datacenter(|cx| Box::pin(acl::put_policy(cx)))).by(AnsweredBy::Leader),
    delete("/v1/acl/policy/", Auth::AclWrite, Datacenter(|cx| Box::pin(acl::delete_object::<AclPolicy>(cx))))
        .by(AnsweredBy::Leader),
    get("/v1/acl/roles", Auth::AclRead, Datacenter(|cx| Box::pin(acl::list_roles(cx)))).by(AnsweredBy::Server),
    put("/v1/acl/role", Auth::AclWrite, Datacenter(|cx| Box::pin(acl::put_role(cx)))).by(AnsweredBy::Leader),
    get("/v1/acl/role/", Auth::AclRead, Datacenter(|cx| Box::pin(acl::read_object::<AclRole>(cx))))
        .by(AnsweredBy::Server),
    put("/v1/acl/role/", Auth::AclWrite, Datacenter(|cx| Box::pin(acl::put_role(cx)))).by(AnsweredBy::Leader),
    delete("/v1/acl/role/", Auth::AclWrite, Datacenter(|cx| Box::pin(acl::delete_object::<AclRole>(cx))))
        .by(AnsweredBy::Leader),
    get("/v1/acl/auth-methods", Auth::AclRead, Datacenter(|cx| Box::pin(acl::list_methods(cx)))).by(AnsweredBy::Server),
    put("/v1/acl/auth-method", Auth::AclWrite, Datacenter(|cx| Box::pin(acl::put_method(cx)))).by(AnsweredBy::Leader),
    get("/v1/acl/auth-method/", Auth::AclRead, Datacenter(|cx| Box::pin(acl::read_object::<AuthMethod>(cx))))
        .by(AnsweredBy::Server),
    put("/v1/acl/auth-method/", Auth::AclWrite, Datacenter(|cx| Box::pin(acl::put_method(cx)))).by(AnsweredBy::Leader),
    delete("/v1/acl/auth-method/", Auth::AclWrite, Datacenter(|cx| Box::pin(acl::delete_object::<AuthMethod>(cx))))
        .by(AnsweredBy::Leader),
    get("/v1/acl/binding-rules", Auth::AclRead, Datacenter(|cx| Box::pin(acl::list_bindings(cx))))
        .by(AnsweredBy::Server),
    put("/v1/acl/binding-rule", Auth::AclWrite, Datacenter(|cx| Box::pin(acl::put_binding(cx)))).by(AnsweredBy::Leader),
    get("/v1/acl/binding-rule/", Auth::AclRead, Datacenter(|cx| Box::pin(acl::read_object::<BindingRule>(cx))))
        .by(AnsweredBy::Server),
    put("/v1/acl/binding-rule/", Auth::AclWrite, Datacenter(|cx| Box::pin(acl::put_binding(cx))))
        .by(AnsweredBy::Leader),
    delete("/v1/acl/binding-rule/", Auth::AclWrite, Datacenter(|cx| Box::pin(acl::delete_object::<BindingRule>(cx))))
        .by(AnsweredBy::Leader),
    get("/v1/acl/templated-policies", Auth::AclRead, Datacenter(|cx| Box::pin(acl::list_templates(cx))))
        .by(AnsweredBy::Server),
    get("/v1/acl/templated-policy/name/", Auth::AclRead, Datacenter(|cx| Box::pin(acl::read_template(cx))))
        .by(AnsweredBy::Server),
    post("/v1/acl/templated-policy/preview/", Auth::AclRead, Datacenter(|cx| Box::pin(acl::preview_template(cx))))
        .by(AnsweredBy::Server),
    get("/v1/acl/", Auth::Public, Agent(|_| Box::pin(acl::legacy_api()))),
    put("/v1/acl/", Auth::Public, Agent(|_| Box::pin(acl::legacy_api()))),
    post("/v1/acl/", Auth::Public, Agent(|_| Box::pin(acl::legacy_api()))),
    delete("/v1/acl/", Auth::Public, Agent(|_| Box::pin(acl::legacy_api()))),
    get("/debug/pprof/", Auth::OperatorRead, Agent(|cx| Box::pin(agent::pprof::profile(cx)))),
    get("/v1/catalog/datacenters", Auth::Public, Agent(|cx| Box::pin(catalog::datacenters(cx))))
        .by(AnsweredBy::AnyAgent),
    get("/v1/catalog/nodes", Auth::Filtered, Datacenter(|cx| Box::pin(catalog::nodes(cx)))).by(AnsweredBy::Server),
    get("/v1/catalog/services", Auth::Filtered, Datacenter(|cx| Box::pin(catalog::services(cx))))
        .by(AnsweredBy::Server),
    get("/v1/catalog/service/", Auth::Filtered, Datacenter(|cx| Box::pin(catalog::service(cx))))
        .by(AnsweredBy::Subscription(SubscriptionKey::service)),
    get("/v1/catalog/node/", Auth::Filtered, Datacenter(|cx| Box::pin(catalog::node(cx))))
        .by(AnsweredBy::Subscription(SubscriptionKey::node)),
    get("/v1/catalog/node-services/", Auth::Filtered, Datacenter(|cx| Box::pin(catalog::node_services(cx))))
        .by(AnsweredBy::Subscription(SubscriptionKey::node)),
    get("/v1/catalog/history/", Auth::Filtered, Datacenter(|cx| Box::pin(history::service(cx)))).by(AnsweredBy::Server),
    get("/v1/catalog/dns/top", Auth::Filtered, Datacenter(|cx| Box::pin(catalog::query_reports::top(cx))))
        .by(AnsweredBy::Server),
    get("/v1/catalog/dns/clients", Auth::Filtered, Datacenter(|cx| Box::pin(catalog::query_reports::clients(cx))))
        .by(AnsweredBy::Server),
    get("/v1/catalog/fail-open", Auth::Filtered, Datacenter(|cx| Box::pin(fail_open::list(cx)))).by(AnsweredBy::Server),
    put("/v1/catalog/fail-open/", Auth::InHandler, Datacenter(|cx| Box::pin(fail_open::set(cx))))
        .by(AnsweredBy::Server),
    delete("/v1/catalog/fail-open/", Auth::InHandler, Datacenter(|cx| Box::pin(fail_open::remove(cx))))
        .by(AnsweredBy::Server),
    get("/v1/catalog/traffic", Auth::Filtered, Datacenter(|cx| Box::pin(traffic::list(cx)))).by(AnsweredBy::Server),
    put("/v1/catalog/traffic/", Auth::InHandler, Datacenter(|cx| Box::pin(traffic::set(cx)))).by(AnsweredBy::Server),
    delete("/v1/catalog/traffic/", Auth::InHandler, Datacenter(|cx| Box::pin(traffic::remove(cx))))
        .by(AnsweredBy::Server),
    put("/v1/catalog/register", Auth::InHandler, Datacenter(|cx| Box::pin(catalog_write::register(cx)))),
    put("/v1/catalog/deregister", Auth::InHandler, Datacenter(|cx| Box::pin(catalog_write::deregister(cx)))),
    get("/v1/coordinate/nodes", Auth::Filtered, Datacenter(|cx| Box::pin(coordinate::nodes(cx))))
        .by(AnsweredBy::Server),
    get("/v1/coordinate/node/", Auth::Filtered, Datacenter(|cx| Box::pin(coordinate::node(cx)))).by(AnsweredBy::Server),
    get("/v1/coordinate/datacenters", Auth::Public, Agent(|cx| Box::pin(coordinate::datacenters(cx))))
        .by(AnsweredBy::Server),
    put("/v1/coordinate/update", Auth::InHandler, Datacenter(|cx| Box::pin(coordinate::update(cx)))),
    get("/v1/health/node/", Auth::Filtered, Datacenter(|cx| Box::pin(health::node(cx))))
        .by(AnsweredBy::Subscription(SubscriptionKey::node)),
    get("/v1/health/checks/", Auth::Filtered, Datacenter(|cx| Box::pin(health::checks(cx)))).by(AnsweredBy::Server),
    get("/v1/health/state/", Auth::Filtered, Datacenter(|cx| Box::pin(health::state(cx)))).by(AnsweredBy::Server),
    get("/v1/health/service/", Auth::Filtered, Datacenter(|cx| Box::pin(health::service(cx))))
        .by(AnsweredBy::Subscription(SubscriptionKey::service)),
    get("/v1/health/connect/", Auth::Filtered, Datacenter(|cx| Box::pin(health::empty_mesh_list(cx))))
        .by(AnsweredBy::Subscription(SubscriptionKey::service)),
    get("/v1/health/ingress/", Auth::Filtered, Datacenter(|cx| Box::pin(health::empty_mesh_list(cx))))
        .by(AnsweredBy::Subscription(SubscriptionKey::service)),
    get("/v1/catalog/connect/", Auth::Filtered, Datacenter(|cx| Box::pin(health::empty_mesh_list(cx))))
        .by(AnsweredBy::Subscription(SubscriptionKey::service)),
    get("/v1/exported-services", Auth::Filtered, Datacenter(|cx| Box::pin(health::empty_mesh_list(cx))))
        .by(AnsweredBy::Server),
    get("/v1/imported-services", Auth::Filtered, Datacenter(|cx| Box::pin(health::empty_mesh_list(cx))))
        .by(AnsweredBy::Server),
    get("/v1/internal/ui/services", Auth::Filtered, Datacenter(|cx| Box::pin(internal::services(cx))))
        .by(AnsweredBy::Server),
    get("/v1/internal/ui/nodes", Auth::Filtered, Datacenter(|cx| Box::pin(internal::nodes(cx)))).by(AnsweredBy::Server),
    get("/v1/internal/ui/node/", Auth::Filtered, Datacenter(|cx| Box::pin(internal::node(cx)))).by(AnsweredBy::Server),
    get("/v1/internal/ui/followers/", Auth::Filtered, Agent(|cx| Box::pin(remote_action::list_subscribers(cx))))
        .by(AnsweredBy::Server),
    get("/v1/internal/ui/answering", Auth::InHandler, Agent(|cx| Box::pin(remote_action::answering_agents(cx)))),
    put("/v1/internal/ui/order", Auth::InHandler, Agent(|cx| Box::pin(remote_action::submit_action(cx))))
        .by(AnsweredBy::AnyAgent),
    get("/ui/", Auth::Filtered, Datacenter(|cx| Box::pin(ui::view(cx)))).by(AnsweredBy::Server),
    get("/ui/live", Auth::Public, Agent(|cx| Box::pin(ui::stream_changes(cx)))),
    get("/ui/login", Auth::Public, Agent(|cx| Box::pin(ui::login(cx)))),
    post("/ui/login", Auth::Public, Agent(|cx| Box::pin(ui::submit_login(cx)))),
    get("/ui/names", Auth::AgentRead, Agent(|cx| Box::pin(ui::names(cx)))),
    get("/ui/agent", Auth::Public, Agent(|cx| Box::pin(ui::this_agent(cx)))),
    get("/ui/events", Auth::Filtered, Agent(|cx| Box::pin(ui::events(cx)))),
    get("/ui/forwards", Auth::AgentRead, Agent(|cx| Box::pin(ui::forwards(cx)))),
    get("/ui/assets/", Auth::Public, Agent(|cx| Box::pin(ui::asset(cx)))),
    get(eureka::PATH, Auth::Filtered, Agent(|cx| Box::pin(eureka::read(cx)))).by(AnsweredBy::Server),
    post(eureka::PATH, Auth::InHandler, Datacenter(|cx| Box::pin(eureka::register(cx)))).by(AnsweredBy::Leader),
    put(eureka::PATH, Auth::InHandler, Datacenter(|cx| Box::pin(eureka::change(cx)))).by(AnsweredBy::Leader),
    delete(eureka::PATH, Auth::InHandler, Datacenter(|cx| Box::pin(eureka::remove(cx)))).by(AnsweredBy::Leader),
    get("/v1/kv/", Auth::InHandler, Datacenter(|cx| Box::pin(kv::get(cx)))).by(AnsweredBy::Server),
    put("/v1/kv/", Auth::InHandler, Datacenter(|cx| Box::pin(kv::put(cx)))).with_body_limit(BodyLimit::Value),
    delete("/v1/kv/", Auth::InHandler, Datacenter(|cx| Box::pin(kv::delete(cx)))),
    put("/v1/txn", Auth::InHandler, Datacenter(|cx| Box::pin(txn::txn(cx)))).with_body_limit(BodyLimit::Transaction),
    put("/v1/session/create", Auth::InHandler, Datacenter(|cx| Box::pin(session::create(cx)))),
    put("/v1/session/destroy/", Auth::InHandler, Datacenter(|cx| Box::pin(session::destroy(cx)))),
    put("/v1/session/renew/", Auth::InHandler, Datacenter(|cx| Box::pin(session::renew(cx)))).by(AnsweredBy::Leader),
    get("/v1/session/info/", Auth::Filtered, Datacenter(|cx| Box::pin(session::info(cx)))).by(AnsweredBy::Server),
    get("/v1/session/node/", Auth::Filtered, Datacenter(|cx| Box::pin(session::node(cx)))).by(AnsweredBy::Server),
    get("/v1/session/list", Auth::Filtered, Datacenter(|cx| Box::pin(session::list(cx)))).by(AnsweredBy::Server),
    put("/v1/event/fire/", Auth::InHandler, Datacenter(|cx| Box::pin(event::fire(cx)))),
    get("/v1/event/list", Auth::Filtered, Agent(|cx| Box::pin(event::list(cx)))),
    get("/v1/snapshot", Auth::AclWrite, Datacenter(|cx| Box::pin(snapshot::save(cx)))),
    put("/v1/snapshot", Auth::AclWrite, Datacenter(|cx| Box::pin(snapshot::restore(cx))))
        .with_body_limit(BodyLimit::File),
    get("/v1/query", Auth::Filtered, Datacenter(|cx| Box::pin(prepared::list(cx)))).by(AnsweredBy::Server),
    post("/v1/query", Auth::InHandler, Datacenter(|cx| Box::pin(prepared::create(cx)))),
    get("/v1/query/", Auth::Filtered, Datacenter(|cx| Box::pin(prepared::get(cx)))).by(AnsweredBy::Server),
    put("/v1/query/", Auth::InHandler, Datacenter(|cx| Box::pin(prepared::update(cx)))),
    delete("/v1/query/", Auth::InHandler, Datacenter(|cx| Box::pin(prepared::delete(cx)))),
    get("/v1/status/leader", Auth::Public, Datacenter(|cx| Box::pin(status::leader(cx)))).by(AnsweredBy::Server),
    get("/v1/status/peers", Auth::Public, Datacenter(|cx| Box::pin(status::peers(cx)))).by(AnsweredBy::Server),
    get("/v1/status/problems", Auth::Filtered, Agent(|cx| Box::pin(status::reports::problems(cx))))
        .by(AnsweredBy::AnyAgent),
    get("/v1/status/instances", Auth::Filtered, Agent(|cx| Box::pin(status::reports::instances(cx))))
        .by(AnsweredBy::AnyAgent),
    get("/v1/status/ready", Auth::Public, Agent(|cx| Box::pin(status::readiness::ready(cx)))),
    get(
        "/v1/operator/raft/configuration",
        Auth::OperatorRead,
        Datacenter(|cx| Box::pin(status::raft_configuration(cx))),
    )
    .by(AnsweredBy::LeaderUnlessStale),
    delete("/v1/operator/raft/peer", Auth::OperatorWrite, Datacenter(|cx| Box::pin(operator::remove_peer(cx))))
        .by(AnsweredBy::Leader),
    post(
        "/v1/operator/raft/transfer-leader",
        Auth::OperatorWrite,
        Datacenter(|cx| Box::pin(operator::transfer_leader(cx))),
    )
    .by(AnsweredBy::Leader),
    post(
        "/v1/operator/raft/accept-renamed",
        Auth::OperatorWrite,
        Datacenter(|cx| Box::pin(operator::accept_renamed(cx))),
    )
    .by(AnsweredBy::Server),
    get("/v1/operator/autopilot/configuration", Auth::OperatorRead, Datacenter(|cx| Box::pin(operator::autopilot(cx))))
        .by(AnsweredBy::Server),
    put(
        "/v1/operator/autopilot/configuration",
        Auth::OperatorWrite,
        Datacenter(|cx| Box::pin(operator::set_autopilot(cx))),
    ),
    get("/v1/operator/autopilot/health", Auth::OperatorRead, Datacenter(|cx| Box::pin(operator::health(cx))))
        .by(AnsweredBy::Leader),
    get("/v1/operator/autopilot/state", Auth::OperatorRead, Datacenter(|cx| Box::pin(operator::state(cx))))
        .by(AnsweredBy::Leader),
    get("/v1/operator/usage", Auth::OperatorRead, Datacenter(|cx| Box::pin(usage::usage(cx)))).by(AnsweredBy::Server),
    get("/v1/operator/rotation", Auth::InHandler, Agent(|cx| Box::pin(secrets::status(cx)))).by(AnsweredBy::Leader),
    put("/v1/operator/rotation", Auth::AclWrite, Agent(|cx| Box::pin(secrets::rotate(cx)))).by(AnsweredBy::Leader),
    put("/v1/operator/rotation/gossip", Auth::KeyringWrite, Agent(|cx| Box::pin(secrets::rotate_gossip(cx))))
        .by(AnsweredBy::Leader),
    put("/v1/operator/rotation/finish", Auth::AclWrite, Agent(|cx| Box::pin(secrets::finish(cx))))
        .by(AnsweredBy::Leader),
    put("/v1/operator/revoke/", Auth::AclWrite, Agent(|cx| Box::pin(secrets::revoke(cx)))).by(AnsweredBy::Leader),
    put("/v1/operator/secrets", Auth::AclWrite, Agent(|cx| Box::pin(secrets::released_rotate(cx))))
        .by(AnsweredBy::Leader),
    put("/v1/internal/secrets", Auth::AclWrite, Agent(|cx| Box::pin(secrets::released_step(cx))))
        .by(AnsweredBy::AnyAgent),
    get("/v1/operator/security", Auth::OperatorRead, Agent(|cx| Box::pin(security::security(cx)))),
    get("/v1/operator/keyring", Auth::KeyringRead, Agent(|cx| Box::pin(operator::list_keys(cx)))),
    post("/v1/operator/keyring", Auth::KeyringWrite, Agent(|cx| Box::pin(operator::install_key(cx)))),
    put("/v1/operator/keyring", Auth::KeyringWrite, Agent(|cx| Box::pin(operator::use_key(cx)))),
    delete("/v1/operator/keyring", Auth::KeyringWrite, Agent(|cx| Box::pin(operator::remove_key(cx)))),
];

/// The route with the same path as `route` and this method.
pub(crate) fn for_method(route: &Route, method: &str) -> Option<&'static Route> {
    siblings(route).find(|route| route.method == method)
}

/// All methods of a route's path.
pub(crate) fn methods(route: &Route) -> Vec<&'static str> {
    siblings(route).map(|route| route.method).collect()
}

fn siblings(route: &Route) -> impl Iterator<Item = &'static Route> {
    with_pattern(route.pattern).iter().copied()
}

/// The routes with this pattern, in the order of the table.
fn with_pattern(pattern: &str) -> &'static [&'static Route] {
    static BY_PATTERN: OnceLock<HashMap<&str, Vec<&Route>>> = OnceLock::new();
    let by_pattern = BY_PATTERN.get_or_init(|| {
        let mut by_pattern = HashMap::<_, Vec<_>>::new();
        ROUTES.iter().for_each(|route| by_pattern.entry(route.pattern).or_default().push(route));
        by_pattern
    });
    by_pattern.get(pattern).map_or(&[], Vec::as_slice)
}

/// Result of a look-up.
pub(crate) enum RouteMatch<'a> {
    /// A route, and the decoded part of the path after its pattern.
    Route(&'static Route, Cow<'a, str>),
    /// A redirect to the canonical spelling of the path.
    Redirect(String),
    NotFound,
}

/// Looks up an encoded path for a request with this method.
pub(crate) fn find<'a>(path: &'a str, method: &str) -> RouteMatch<'a> {
    let may_be_unclean =
        !path.starts_with('/') || path.as_bytes().array_windows().any(|pair| matches!(pair, b"//" | b"/."));
    if let Some(cleaned) = may_be_unclean.then(|| clean(path)).filter(|cleaned| cleaned != path) {
        return RouteMatch::Redirect(cleaned);
    }
    if let Some((route, tail)) = longest_match(path, method) {
        return RouteMatch::Route(route, tail);
    }
    let below = format!("{path}/");
    if !with_pattern(&below).is_empty() {
        return RouteMatch::Redirect(below);
    }
    RouteMatch::NotFound
}

/// Returns the route with the longest pattern that matches a clean path, and the decoded rest.
fn longest_match<'a>(path: &'a str, method: &str) -> Option<(&'static Route, Cow<'a, str>)> {
    if !path.contains('%') {
        return match_text(path).map(|(route, rest)| (route, Cow::Borrowed(rest)));
    }
    let parts: Vec<Cow<'_, str>> = path.split('/').map(params::decode_path).collect::<Option<_>>()?;
    let matching = ROUTES.iter().filter_map(|route| Some((route, strip_pattern_segments(&parts, route.pattern)?)));
    let by_parts = matching.max_by_key(|(route, _)| route.pattern.len());
    if by_parts.as_ref().is_some_and(|(route, _)| for_method(route, method).is_some()) {
        return by_parts.map(|(route, rest)| (route, Cow::Owned(rest)));
    }
    // Some clients escape the slashes of the pattern, too.
    let whole = parts.join("/");
    let by_text = match_text(&whole).map(|(route, rest)| (route, rest.to_owned()));
    let accepts_method = by_text.as_ref().is_some_and(|(route, _)| for_method(route, method).is_some());
    let found = if accepts_method { by_text } else { by_parts.or(by_text) };
    found.map(|(route, rest)| (route, Cow::Owned(rest)))
}

/// Returns the route with the longest pattern that is the whole path or its start up to a slash, and the rest.
fn match_text(path: &str) -> Option<(&'static Route, &str)> {
    let starts = path.get(..path.floor_char_boundary(MAX_PATTERN_BYTES))?.rmatch_indices('/').map(|(at, _)| at + 1);
    std::iter::once(path.len()).chain(starts).find_map(|length| {
        let (pattern, rest) = path.split_at_checked(length)?;
        Some((*with_pattern(pattern).last()?, rest))
    })
}

/// The part after the pattern of a path that was split at its slashes and then decoded. `None` if the pattern does not
/// match; without a final slash it must match the whole path.
fn strip_pattern_segments(parts: &[Cow<'_, str>], pattern: &str) -> Option<String> {
    let (fixed, has_rest) = pattern.strip_suffix('/').map_or((pattern, false), |fixed| (fixed, true));
    let mut rest = parts.iter();
    fixed.split('/').all(|part| rest.next().is_some_and(|it| it == part)).then_some(())?;
    let rest = rest.as_slice();
    (has_rest != rest.is_empty()).then(|| rest.join("/"))
}

/// Removes empty, `.` and `..` segments from a path. A final slash stays.
fn clean(path: &str) -> String {
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => {
                parts.pop();
            }
            part => parts.push(part),
        }
    }
    let mut cleaned = format!("/{}", parts.join("/"));
    if path.ends_with('/') && cleaned != "/" {
        cleaned.push('/');
    }
    cleaned
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::{AnsweredBy, ROUTES, RouteHandler, RouteMatch, find, for_method, methods};

    fn describe_get(path: &str) -> String {
        describe_match("GET", path)
    }

    fn describe_match(method: &str, path: &str) -> String {
        match find(path, method) {
            RouteMatch::Route(route, tail) => {
                let method = for_method(route, method).unwrap_or(route).method;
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
        let reads = ROUTES.iter().filter(|it| it.method == "GET" && matches!(it.handler, RouteHandler::Datacenter(_)));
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
        let RouteMatch::Route(route, _) = find("/v1/operator/keyring", "GET") else { panic!("it is a path") };
        assert_eq!(methods(route), ["GET", "POST", "PUT", "DELETE"]);
        assert_eq!(for_method(route, "DELETE").map(|route| route.method), Some("DELETE"));
        assert!(for_method(route, "PATCH").is_none());
    }

    #[test]
    fn patterns_are_distinct_and_well_formed() {
        let mut seen = HashSet::new();
        for route in ROUTES {
            assert!(
                ["/v1/", "/debug/", "/ui/", "/eureka/"].iter().any(|begin| route.pattern.starts_with(begin)),
                "{}",
                route.pattern
            );
            assert!(route.pattern.len() <= super::MAX_PATTERN_BYTES, "{}", route.pattern);
            assert!(seen.insert((route.pattern, route.method)), "{} {} twice", route.method, route.pattern);
        }
    }
}
