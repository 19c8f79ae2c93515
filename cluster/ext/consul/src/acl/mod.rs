//! `/v1/acl/…`: tokens, policies, roles and auth methods. Reads take one version of the catalog; the leader, which has
//! the newest, makes the changes.
//!
//! ```text
//!   body ─► decode ─► links, acl_rules (validation) ─► leader ─► one AclChange ─► views ─► reply
//!              └─► the primary datacenter, where policies, roles and global tokens are written
//! ```

mod auth_methods;
mod bound_names;
mod builtin_templates;
mod explain;
mod issuer_keys;
mod links;
mod login;
mod object;
mod policies;
mod roles;
mod templates;
mod tickets;
mod tokens;
mod views;

use std::time::Duration;

use http::StatusCode;
use usher_catalog::{CatalogState, Indexed, Topic, acl::AclChange, command::Command};
use usher_cluster::agent::Datacenter;
use usher_http::{
    context::{AgentContext, RequestContext},
    forward, list_read, query,
    reply::{ApiError, QueryMeta, Reply},
};
use uuid::Uuid;

pub use self::views::{HIDDEN, policy_hash};
pub(crate) use self::{
    auth_methods::{check_binding_rule, check_method, list_bindings, list_methods, put_binding, put_method},
    explain::{explain, list_denials},
    login::{login, logout},
    object::{delete as delete_object, read as read_object},
    policies::{check as check_policy, list as list_policies, put as put_policy},
    roles::{check as check_role, list as list_roles, put as put_role},
    templates::{list as list_templates, preview as preview_template, read as read_template},
    tickets::{create as create_ticket, list as list_tickets},
    tokens::{
        bootstrap, create as create_token, list as list_tokens, read as read_token, read_own as own_token,
        update as update_token,
    },
};

/// Replies 404 to requests for the older API, which had no policies.
pub(crate) async fn legacy_api(_: AgentContext) -> Result<Reply, ApiError> {
    let text = "There is no such ACL endpoint. The legacy API (create, update, info, list, clone, destroy, rules) is \
                not supported: use /v1/acl/token, /v1/acl/policy and /v1/acl/role";
    Err(ApiError::new(StatusCode::NOT_FOUND, text))
}

/// `GET /v1/acl/replication`: the state of replication from the primary datacenter.
pub(crate) async fn replication(cx: RequestContext) -> Result<Reply, ApiError> {
    let datacenter = cx.datacenter()?;
    Reply::json(&views::ReplicationView::new(datacenter.remote_primary(), datacenter.acl_replication()))
}

/// Reads an ACL object with the consistency and blocking options of the request.
async fn read<T>(cx: &RequestContext, read: impl Fn(&CatalogState) -> Indexed<T>) -> Result<(T, QueryMeta), ApiError> {
    let (found, meta) = query::read(cx, Topic::Acl, read).await?;
    Ok((found, meta.without_cache()))
}

/// The same for a list.
async fn read_list(
    cx: RequestContext,
    render: impl Fn(&RequestContext, &CatalogState) -> Result<Reply, ApiError> + Send + Sync + 'static,
) -> Result<Reply, ApiError> {
    // All ACL data has one index.
    let index_of = |state: &CatalogState| state.token(&Uuid::nil()).index;
    Ok(list_read::read(cx, Topic::Acl, index_of, render).await?.without_cache())
}

/// Commits a change. An invalid one gets status 500, as from Consul.
async fn write(datacenter: &Datacenter, change: AclChange) -> Result<(), ApiError> {
    datacenter.write_and_apply(Command::Access(change)).await?.outcome.map(drop).map_err(ApiError::from)
}

/// Forwards the request if another datacenter is the primary: policies, roles and global tokens are written there.
/// `None` if this datacenter is the primary.
async fn forward_to_primary(cx: &RequestContext, method: &str, path: &str) -> Result<Option<Reply>, ApiError> {
    let datacenter = cx.datacenter()?;
    let Some(primary) = datacenter.remote_primary() else { return Ok(None) };
    Ok(Some(forward::ask_datacenter(cx, datacenter, primary, method, path).await?))
}

/// Parses an ID from the path.
fn parse_id(text: &str) -> Result<Uuid, ApiError> {
    let wrong = || ApiError::internal(format!("invalid ID {text:?}: expected a UUID")).with_read_headers();
    Uuid::try_parse(text).ok().filter(|_| text.len() == 36).ok_or_else(wrong)
}

/// Validates the name of a policy, role or auth method. `kind` appears in error messages.
fn check_name(name: &str, kind: &str) -> Result<(), ApiError> {
    if name.is_empty() {
        return Err(ApiError::internal(format!("Invalid {kind}: no Name is set")));
    }
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    if name.len() > 128 || !is_plain {
        let allowed = "Only alphanumeric characters, '-' and '_' are allowed";
        return Err(ApiError::internal(format!("Invalid {kind}: invalid Name. {allowed}")));
    }
    Ok(())
}

/// Terraform creates an object again only if the text has Consul's words.
fn not_found(kind: &str, name: &str) -> ApiError {
    ApiError::new(StatusCode::NOT_FOUND, format!("There is no {kind} {name:?}: ACL not found"))
}

fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
