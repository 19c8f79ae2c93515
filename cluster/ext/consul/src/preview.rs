//! Checks the body of a request as its route does, as far as that needs no cluster. Pure.
//!
//! `usher apply` finds the errors of all its files by these before it writes anything.

use serde_json::{Map, Value};
use usher_api::v1::catalog::write::parse_registration;
use usher_catalog::{
    CatalogState, ChangeSet,
    command::{Command, Registration},
    prepared_query::QueryChange,
};
use usher_http::reply::ApiError;

pub use crate::acl::{HIDDEN, policy_hash};
use crate::{acl, prepared};

pub fn policy(body: &Value) -> Result<(), String> {
    check(body, acl::check_policy)
}

/// Does not look for its policies.
pub fn role(body: &Value) -> Result<(), String> {
    check(body, acl::check_role)
}

/// Does not ask its key server.
pub fn auth_method(body: &Value) -> Result<(), String> {
    check(body, acl::check_method)
}

/// `config` is that of its auth method.
pub fn binding_rule(body: &Value, config: &Map<String, Value>) -> Result<(), String> {
    check(body, |body| acl::check_binding_rule(body, config))
}

pub fn prepared_query(body: &Value) -> Result<(), String> {
    let (_, mut query) = check(body, prepared::parse_body)?;
    query.template.has_go_rules = true;
    try_on_empty_catalog(Command::Query(QueryChange::Create(Box::new(query))))
}

/// Returns the registration with its defaults.
pub fn registration(body: &Value) -> Result<Registration, String> {
    let registration = check(body, parse_registration)?;
    try_on_empty_catalog(Command::Register(registration.clone()))?;
    Ok(registration)
}

fn check<T>(body: &Value, parse: impl FnOnce(&[u8]) -> Result<T, ApiError>) -> Result<T, String> {
    parse(body.to_string().as_bytes()).map_err(|error| error.message)
}

fn try_on_empty_catalog(command: Command) -> Result<(), String> {
    let mut state = CatalogState::default();
    let outcome = state.check_limits(&command).and_then(|()| state.apply(1, command, &mut ChangeSet::default()));
    outcome.map(drop).map_err(|refusal| refusal.to_string())
}
