//! Page with the tokens, roles and policies. It shows no secret, and changes nothing.

use std::time::{Duration, UNIX_EPOCH};

use maud::{Html, html};
use usher_catalog::{
    CatalogState,
    acl::{AclTemplatedPolicy, NodeIdentity, ServiceIdentity},
};
use usher_http::{
    context::RequestContext,
    reply::{ApiError, Reply},
};
use usher_model::{
    api::format_time,
    permission::{Permission, Resource},
};
use usher_syntax::counted;
use uuid::Uuid;

use super::{
    frame::{Site, UiSection},
    listing::ListQuery,
    time, widgets,
};

/// Tokens on a page; also the roles and policies that are shown.
const MAX_ROWS: usize = 200;

/// Renders the page. Requires `acl:read`. `?filter=` has words to find in descriptions, names and accessor IDs.
pub(super) fn view(cx: &RequestContext, site: &Site<'_>, state: &CatalogState) -> Result<Reply, ApiError> {
    if !cx.authorizer.settings().enabled {
        return Ok(site.not_found("ACLs are disabled, so there are no tokens."));
    }
    cx.authorize(&Permission::read(Resource::Acl, ""))?;
    let query = ListQuery::new(cx, site.link(&["acls"]), MAX_ROWS);
    let content = html! { (tokens(state, &query)) (roles(state, &query)) (policies(state, &query)) };
    Ok(site.page(UiSection::Acls, "Tokens and policies", &content))
}

fn tokens(state: &CatalogState, query: &ListQuery<'_>) -> Html {
    let mut tokens = state.tokens().value;
    let all = tokens.len();
    tokens.retain(|it| query.matches(&[it.description.as_str(), &it.accessor.to_string()].into_iter()));
    tokens.sort_by_key(|token| std::cmp::Reverse(token.created));
    let moment = |milliseconds| UNIX_EPOCH + Duration::from_millis(milliseconds);
    let body = html! {
        @for it in query.page_of(&tokens) {
            tr data-key=(it.accessor) {
                th scope="row" { (it.description) small { code { (it.accessor) } } }
                td {
                    @for role in it.roles.iter().filter_map(|id| state.role(id).value) { span.tag { "role " (role.name) } " " }
                    (grants(state, &it.policies, &it.services, &it.nodes, &it.templates))
                }
                td.quiet { @if it.created > 0 { (time::since(moment(it.created), " ago")) } }
                td.quiet { @if let Some(until) = it.until { time { (format_time(moment(until))) } } }
            }
        }
    };
    html! {
        section.card {
            div.head { h2 { (counted(all, "token")) } (widgets::filter_form(Some(("Name or accessor ID", query.filter)), "", &[])) }
            div.stacks { (widgets::table("Tokens", &widgets::columns(&["Token", "Grants", "Created", "Expires"]), &body)) }
            (query.pager(tokens.len()))
        }
    }
}

fn roles(state: &CatalogState, query: &ListQuery<'_>) -> Html {
    let mut roles = state.roles().value;
    roles.retain(|it| query.matches(&[it.name.as_str(), &it.description].into_iter()));
    roles.sort_by(|one, other| one.name.cmp(&other.name));
    let list = html! {
        dl { @for it in roles.iter().take(MAX_ROWS) {
            dt { (it.name) }
            dd { (grants(state, &it.policies, &it.services, &it.nodes, &it.templates)) (it.description) }
        } }
        (widgets::cut_notice(MAX_ROWS, roles.len()))
    };
    html! { @if !roles.is_empty() { (widgets::card("Roles", "", &list)) } }
}

fn policies(state: &CatalogState, query: &ListQuery<'_>) -> Html {
    let mut policies = state.policies().value;
    policies.retain(|it| query.matches(&[it.name.as_str(), &it.description].into_iter()));
    policies.sort_by(|one, other| one.name.cmp(&other.name));
    let list = html! {
        @for it in policies.iter().take(MAX_ROWS) {
            details.row data-key=(it.id) {
                summary { b { (it.name) } " " span.quiet { (it.description) } }
                div.body { pre { (it.text.trim()) } }
            }
        }
        (widgets::cut_notice(MAX_ROWS, policies.len()))
    };
    html! { @if !policies.is_empty() { (widgets::card("Policies", "", &list)) } }
}

/// The policies and identities of a token or role.
fn grants(
    state: &CatalogState,
    policies: &[Uuid],
    services: &[ServiceIdentity],
    nodes: &[NodeIdentity],
    templates: &[AclTemplatedPolicy],
) -> Html {
    html! {
        @for policy in policies.iter().filter_map(|id| state.policy(id).value) { span.tag { (policy.name) } " " }
        @for service in services { span.tag { "service " (service.name) } " " }
        @for node in nodes { span.tag { "node " (node.name) } " " }
        @for it in templates { span.tag { (it.template) " " (it.name) } " " }
    }
}
