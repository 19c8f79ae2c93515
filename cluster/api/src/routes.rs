//! The routes of the core: for each path and method its permission, its handler, and the agents that can answer.

use usher_catalog::SubscriptionKey;
use usher_http::{
    context::AgentContext,
    route::{
        AnsweredBy::{AnyAgent, Leader, LeaderUnlessStale, Server, Subscription},
        Auth, Route, WithoutServer, delete, get, post, put, queued,
    },
};

use crate::v1::{
    agent,
    catalog::{self, fail_open, health, history, internal, traffic, write as catalog_write},
    operator::{self, secrets, security, usage},
    remote_action::{self, AgentlessNode},
    status,
};

/// All routes. Draining and maintenance mode also reach the instances of `agentless`.
pub fn routes(agentless: Option<AgentlessNode>) -> Vec<Route> {
    [agent_routes(agentless), catalog_routes(agentless), operator_routes()].into_iter().flatten().collect()
}

fn agent_routes(agentless: Option<AgentlessNode>) -> Vec<Route> {
    vec![
        get("/v1/agent/self", Auth::AgentRead, agent::self_info::read_self),
        get("/v1/agent/version", Auth::Public, agent::self_info::version),
        get("/v1/agent/host", Auth::OperatorRead, agent::host::host),
        get("/v1/agent/metrics", Auth::AgentRead, agent::metrics::metrics),
        get("/v1/agent/metrics/stream", Auth::AgentRead, agent::metrics::stream),
        get("/v1/agent/monitor", Auth::AgentRead, agent::monitor::monitor),
        get("/v1/agent/dns/explain", Auth::InHandler, agent::dns::explain),
        get("/v1/agent/dns/instances", Auth::AgentRead, agent::dns::instances),
        get("/v1/agent/dns/top", Auth::Filtered, agent::query_stats::top),
        get("/v1/agent/dns/secondaries", Auth::AgentRead, agent::dns::secondaries),
        get("/v1/agent/dns/history", Auth::InHandler, agent::query_stats::history),
        get("/v1/agent/dns/tail", Auth::AgentRead, agent::query_tail::tail),
        get("/v1/agent/forwards", Auth::AgentRead, agent::dns::forwards),
        get("/v1/agent/members", Auth::Filtered, queued(agent::members)),
        put("/v1/agent/join/", Auth::AgentWrite, agent::join),
        put("/v1/agent/force-leave/", Auth::OperatorWrite, agent::force_leave).by(AnyAgent),
        put("/v1/agent/leave", Auth::AgentWrite, agent::leave),
        put("/v1/agent/reload", Auth::AgentWrite, agent::reload),
        get("/v1/agent/services", Auth::Filtered, queued(agent::services::services)).namespaced(),
        get("/v1/agent/service/", Auth::InHandler, agent::services::service).namespaced(),
        get("/v1/agent/definitions", Auth::Filtered, queued(agent::definitions::list)),
        get("/v1/agent/readiness/", Auth::InHandler, agent::readiness::readiness),
        get("/v1/agent/checks", Auth::Filtered, queued(agent::services::checks)).namespaced(),
        get("/v1/agent/health/service/id/", Auth::Filtered, agent::health::by_id).namespaced(),
        get("/v1/agent/health/service/name/", Auth::Filtered, agent::health::by_name).namespaced(),
        put("/v1/agent/service/register", Auth::InHandler, agent::registration::register_service).namespaced(),
        put("/v1/agent/service/deregister/", Auth::InHandler, agent::registration::deregister_service).namespaced(),
        put("/v1/agent/service/maintenance/", Auth::InHandler, move |cx: AgentContext| {
            agent::maintenance::service(cx, agentless)
        })
        .namespaced(),
        put("/v1/agent/service/drain/", Auth::InHandler, move |cx: AgentContext| {
            agent::maintenance::drain(cx, agentless)
        })
        .namespaced(),
        put("/v1/agent/service/renew/", Auth::InHandler, agent::reports::renew).namespaced(),
        put("/v1/agent/maintenance", Auth::InHandler, agent::maintenance::node),
        put("/v1/agent/check/register", Auth::InHandler, agent::registration::register_check).namespaced(),
        put("/v1/agent/check/deregister/", Auth::InHandler, agent::registration::deregister_check).namespaced(),
        put("/v1/agent/check/pass/", Auth::InHandler, agent::reports::pass).namespaced(),
        put("/v1/agent/check/warn/", Auth::InHandler, agent::reports::warn).namespaced(),
        put("/v1/agent/check/fail/", Auth::InHandler, agent::reports::fail).namespaced(),
        put("/v1/agent/check/update/", Auth::InHandler, agent::reports::update).namespaced(),
        put("/v1/agent/token/", Auth::AgentWrite, agent::tokens::set).needs_acls(),
        get(usher_model::api::DiagnosisTokenView::PATH, Auth::Public, agent::tokens::locate_diagnosis_token),
        get("/debug/pprof/", Auth::OperatorRead, agent::pprof::profile),
    ]
}

fn catalog_routes(agentless: Option<AgentlessNode>) -> Vec<Route> {
    vec![
        get("/v1/catalog/datacenters", Auth::Public, catalog::datacenters).by(AnyAgent).cacheable(),
        get("/v1/catalog/nodes", Auth::Filtered, catalog::nodes).by(Server).partitioned().discovery(),
        get("/v1/catalog/services", Auth::Filtered, catalog::services)
            .by(Server)
            .namespaced()
            .discovery()
            .without_server(WithoutServer::LastServiceList),
        get("/v1/catalog/service/", Auth::Filtered, catalog::service)
            .by(Subscription(SubscriptionKey::service))
            .namespaced()
            .discovery(),
        get("/v1/catalog/node/", Auth::Filtered, catalog::node)
            .by(Subscription(SubscriptionKey::node))
            .namespaced()
            .discovery(),
        get("/v1/catalog/node-services/", Auth::Filtered, catalog::node_services)
            .by(Subscription(SubscriptionKey::node))
            .namespaced()
            .discovery(),
        get("/v1/catalog/history/", Auth::Filtered, queued(history::service)).by(Server).cacheable(),
        get("/v1/catalog/dns/top", Auth::Filtered, queued(catalog::query_reports::top)).by(Server).cacheable(),
        get("/v1/catalog/dns/clients", Auth::Filtered, queued(catalog::query_reports::clients)).by(Server).cacheable(),
        get("/v1/catalog/fail-open", Auth::Filtered, fail_open::list).by(Server).cacheable().unlimited(),
        put("/v1/catalog/fail-open/", Auth::InHandler, fail_open::set).by(Server).unlimited(),
        delete("/v1/catalog/fail-open/", Auth::InHandler, fail_open::remove).by(Server).unlimited(),
        get("/v1/catalog/traffic", Auth::Filtered, traffic::list).by(Server).cacheable().unlimited(),
        put("/v1/catalog/traffic/", Auth::InHandler, traffic::set).by(Leader).unlimited(),
        delete("/v1/catalog/traffic/", Auth::InHandler, traffic::remove).by(Leader).unlimited(),
        put("/v1/catalog/register", Auth::InHandler, catalog_write::register).namespaced(),
        put("/v1/catalog/deregister", Auth::InHandler, catalog_write::deregister).namespaced(),
        get("/v1/health/node/", Auth::Filtered, health::node).by(Subscription(SubscriptionKey::node)).namespaced(),
        get("/v1/health/checks/", Auth::Filtered, health::checks).by(Server).namespaced(),
        get("/v1/health/state/", Auth::Filtered, health::state).by(Server).namespaced(),
        get("/v1/health/service/", Auth::Filtered, health::service)
            .by(Subscription(SubscriptionKey::service))
            .namespaced()
            .discovery(),
        get("/v1/health/connect/", Auth::Filtered, health::empty_mesh_list)
            .by(Subscription(SubscriptionKey::service))
            .namespaced()
            .discovery(),
        get("/v1/health/ingress/", Auth::Filtered, health::empty_mesh_list)
            .by(Subscription(SubscriptionKey::service))
            .namespaced()
            .discovery(),
        get("/v1/catalog/connect/", Auth::Filtered, health::empty_mesh_list)
            .by(Subscription(SubscriptionKey::service))
            .discovery(),
        get("/v1/exported-services", Auth::Filtered, health::empty_mesh_list).by(Server),
        get("/v1/imported-services", Auth::Filtered, health::empty_mesh_list).by(Server),
        get("/v1/internal/ui/services", Auth::Filtered, internal::services).by(Server),
        get("/v1/internal/ui/nodes", Auth::Filtered, internal::nodes).by(Server),
        get("/v1/internal/ui/node/", Auth::Filtered, internal::node).by(Server),
        get("/v1/internal/ui/followers/", Auth::Filtered, remote_action::list_subscribers).by(Server),
        get("/v1/internal/ui/answering", Auth::InHandler, remote_action::answering_agents),
        put(usher_model::api::RemoteAction::PATH, Auth::InHandler, move |cx: AgentContext| {
            remote_action::submit_action(cx, agentless)
        })
        .by(AnyAgent),
    ]
}

fn operator_routes() -> Vec<Route> {
    vec![
        get("/v1/status/leader", Auth::Public, status::leader).by(Server).without_server(WithoutServer::Handler),
        get("/v1/status/peers", Auth::Public, status::peers).by(Server),
        get("/v1/status/problems", Auth::Filtered, status::reports::problems).by(AnyAgent),
        get("/v1/status/instances", Auth::Filtered, status::reports::instances).by(AnyAgent),
        get("/v1/status/ready", Auth::Public, status::readiness::ready),
        get("/v1/operator/raft/configuration", Auth::OperatorRead, status::raft_configuration).by(LeaderUnlessStale),
        delete("/v1/operator/raft/peer", Auth::OperatorWrite, operator::remove_peer).by(Leader),
        post("/v1/operator/raft/transfer-leader", Auth::OperatorWrite, operator::transfer_leader).by(Leader),
        post("/v1/operator/raft/accept-renamed", Auth::OperatorWrite, operator::accept_renamed).by(Server),
        post("/v1/operator/start-over", Auth::OperatorWrite, operator::start_over).by(Leader),
        get("/v1/operator/autopilot/configuration", Auth::OperatorRead, operator::autopilot).by(Server),
        put("/v1/operator/autopilot/configuration", Auth::OperatorWrite, operator::set_autopilot),
        get("/v1/operator/autopilot/health", Auth::OperatorRead, operator::health).by(Leader),
        get("/v1/operator/autopilot/state", Auth::OperatorRead, operator::state).by(Leader),
        get("/v1/operator/usage", Auth::OperatorRead, usage::usage).by(Server),
        get("/v1/operator/rotation", Auth::InHandler, secrets::status).by(Leader),
        put("/v1/operator/rotation", Auth::AclWrite, secrets::rotate).by(Leader),
        put("/v1/operator/rotation/gossip", Auth::KeyringWrite, secrets::rotate_gossip).by(Leader),
        put("/v1/operator/rotation/finish", Auth::AclWrite, secrets::finish).by(Leader),
        put("/v1/operator/revoke/", Auth::AclWrite, secrets::revoke).by(Leader),
        get("/v1/operator/security", Auth::OperatorRead, security::security),
        get("/v1/operator/keyring", Auth::KeyringRead, operator::list_keys),
        post("/v1/operator/keyring", Auth::KeyringWrite, operator::install_key),
        put("/v1/operator/keyring", Auth::KeyringWrite, operator::use_key),
        delete("/v1/operator/keyring", Auth::KeyringWrite, operator::remove_key),
    ]
}
