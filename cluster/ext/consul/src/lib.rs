//! Consul's APIs beyond discovery: keys, transactions, sessions, prepared queries, events, coordinates, snapshots, and the
//! management of access control. Their data is in the catalog.

#![forbid(unsafe_code)]

mod acl;
mod coordinate;
mod event;
mod event_buffer;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod jwt;
pub mod kv;
pub mod prepared;
pub mod preview;
mod session;
mod snapshot;
mod txn;

use std::sync::Arc;

use usher_catalog::acl::{AclPolicy, AclRole, AclToken, AuthMethod, BindingRule};
use usher_http::{
    body_limit::BodyLimit,
    context::AgentContext,
    route::{
        AnsweredBy::{AnyAgent, Leader, Server},
        Auth, Route, delete, get, post, put,
    },
};

pub use self::{event::collect_events, event_buffer::EventBuffer};

/// All routes. [`collect_events`] fills `events`.
pub fn routes(events: Arc<EventBuffer>) -> Vec<Route> {
    let mut routes = vec![
        get("/v1/coordinate/nodes", Auth::Filtered, coordinate::nodes).by(Server),
        get("/v1/coordinate/node/", Auth::Filtered, coordinate::node).by(Server),
        get("/v1/coordinate/datacenters", Auth::Public, coordinate::datacenters).by(Server),
        put("/v1/coordinate/update", Auth::InHandler, coordinate::update),
        get("/v1/kv/", Auth::InHandler, kv::get).by(Server).namespaced(),
        put("/v1/kv/", Auth::InHandler, kv::put).with_body_limit(BodyLimit::Value).namespaced(),
        delete("/v1/kv/", Auth::InHandler, kv::delete).namespaced(),
        put("/v1/txn", Auth::InHandler, txn::txn).with_body_limit(BodyLimit::Transaction),
        put("/v1/session/create", Auth::InHandler, session::create).namespaced(),
        put("/v1/session/destroy/", Auth::InHandler, session::destroy).namespaced(),
        put("/v1/session/renew/", Auth::InHandler, session::renew).by(Leader).namespaced().unlimited(),
        get("/v1/session/info/", Auth::Filtered, session::info).by(Server).namespaced(),
        get("/v1/session/node/", Auth::Filtered, session::node).by(Server).namespaced(),
        get("/v1/session/list", Auth::Filtered, session::list).by(Server).namespaced(),
        put("/v1/event/fire/", Auth::InHandler, event::fire),
        get("/v1/event/list", Auth::Filtered, move |cx: AgentContext| event::list(cx, events.clone())),
        get("/v1/snapshot", Auth::AclWrite, snapshot::save),
        put("/v1/snapshot", Auth::AclWrite, snapshot::restore).with_body_limit(BodyLimit::File),
        get("/v1/query", Auth::Filtered, prepared::list).by(Server),
        post("/v1/query", Auth::InHandler, prepared::create),
        get("/v1/query/", Auth::Filtered, prepared::get)
            .by(Server)
            .discovery_if(prepared::is_execution)
            .omits_options(),
        put("/v1/query/", Auth::InHandler, prepared::update).omits_options(),
        delete("/v1/query/", Auth::InHandler, prepared::delete).omits_options(),
    ];
    routes.extend(acl_routes().into_iter().map(Route::needs_acls));
    routes
}

fn acl_routes() -> Vec<Route> {
    vec![
        put("/v1/acl/bootstrap", Auth::Public, acl::bootstrap).by(Leader),
        post("/v1/acl/login", Auth::Public, acl::login).by(Leader),
        post("/v1/acl/logout", Auth::InHandler, acl::logout).by(Leader),
        get("/v1/acl/replication", Auth::Public, acl::replication).by(Leader),
        get("/v1/acl/explain/", Auth::InHandler, acl::explain).by(Server),
        get("/v1/acl/refused", Auth::AclRead, acl::list_denials).by(AnyAgent),
        get("/v1/acl/tokens", Auth::AclRead, acl::list_tokens).by(Server),
        put("/v1/acl/token", Auth::AclWrite, acl::create_token).by(Leader),
        put("/v1/acl/ticket", Auth::AclWrite, acl::create_ticket).by(Server),
        get("/v1/acl/tickets", Auth::AclRead, acl::list_tickets).by(Server),
        get("/v1/acl/token/self", Auth::InHandler, acl::own_token).by(Server),
        get("/v1/acl/token/", Auth::AclRead, acl::read_token).by(Server),
        put("/v1/acl/token/", Auth::AclWrite, acl::update_token).by(Leader),
        delete("/v1/acl/token/", Auth::AclWrite, acl::delete_object::<AclToken>).by(Leader),
        get("/v1/acl/policies", Auth::AclRead, acl::list_policies).by(Server),
        put("/v1/acl/policy", Auth::AclWrite, acl::put_policy).by(Leader),
        get("/v1/acl/policy/", Auth::AclRead, acl::read_object::<AclPolicy>).by(Server),
        put("/v1/acl/policy/", Auth::AclWrite, acl::put_policy).by(Leader),
        delete("/v1/acl/policy/", Auth::AclWrite, acl::delete_object::<AclPolicy>).by(Leader),
        get("/v1/acl/roles", Auth::AclRead, acl::list_roles).by(Server),
        put("/v1/acl/role", Auth::AclWrite, acl::put_role).by(Leader),
        get("/v1/acl/role/", Auth::AclRead, acl::read_object::<AclRole>).by(Server),
        put("/v1/acl/role/", Auth::AclWrite, acl::put_role).by(Leader),
        delete("/v1/acl/role/", Auth::AclWrite, acl::delete_object::<AclRole>).by(Leader),
        get("/v1/acl/auth-methods", Auth::AclRead, acl::list_methods).by(Server),
        put("/v1/acl/auth-method", Auth::AclWrite, acl::put_method).by(Leader),
        get("/v1/acl/auth-method/", Auth::AclRead, acl::read_object::<AuthMethod>).by(Server),
        put("/v1/acl/auth-method/", Auth::AclWrite, acl::put_method).by(Leader),
        delete("/v1/acl/auth-method/", Auth::AclWrite, acl::delete_object::<AuthMethod>).by(Leader),
        get("/v1/acl/binding-rules", Auth::AclRead, acl::list_bindings).by(Server),
        put("/v1/acl/binding-rule", Auth::AclWrite, acl::put_binding).by(Leader),
        get("/v1/acl/binding-rule/", Auth::AclRead, acl::read_object::<BindingRule>).by(Server),
        put("/v1/acl/binding-rule/", Auth::AclWrite, acl::put_binding).by(Leader),
        delete("/v1/acl/binding-rule/", Auth::AclWrite, acl::delete_object::<BindingRule>).by(Leader),
        get("/v1/acl/templated-policies", Auth::AclRead, acl::list_templates).by(Server),
        get("/v1/acl/templated-policy/name/", Auth::AclRead, acl::read_template).by(Server),
        post("/v1/acl/templated-policy/preview/", Auth::AclRead, acl::preview_template).by(Server),
        get("/v1/acl/", Auth::Public, acl::legacy_api),
        put("/v1/acl/", Auth::Public, acl::legacy_api),
        post("/v1/acl/", Auth::Public, acl::legacy_api),
        delete("/v1/acl/", Auth::Public, acl::legacy_api),
    ]
}
