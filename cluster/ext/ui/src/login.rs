//! Login to the UI: the user enters a token, and the browser gets a cookie with the ID of the login
//! ([`crate::logins`]) until it is closed. Scripts cannot read the cookie, other sites cannot cause it to be sent,
//! and it is sent to the paths of this page alone.

use std::{sync::Arc, time::Instant};

use http::StatusCode;
use maud::{Html, html};
use usher_catalog::{
    acl::AclToken,
    authz::{Authorizer, EntryPoint},
};
use usher_http::{
    context::AgentContext,
    options::Options,
    params::QueryParams,
    reply::{ApiError, Reply, ReplyBody},
};
use usher_telemetry::audit::AuditCaller;

use super::{Logins, PATH, frame::UiSection, is_ui_view, link_root, site_for};

/// Label of the link to the login: the token's description or ID, or an invitation. `None` if ACLs are disabled.
pub(super) fn user_label(authorizer: &Authorizer) -> Option<String> {
    authorizer.settings().enabled.then(|| match authorizer.compiled_rules() {
        Some(rules) if rules.token_rules().accessor != AclToken::ANONYMOUS => {
            let token = rules.token_rules();
            let id = token.accessor.to_string();
            if token.description.is_empty() { id } else { token.description.clone() }
        }
        _ => "Log in".to_owned(),
    })
}

/// Whether the caller sees only what everybody may see, in a cluster that hides the rest.
pub(super) fn is_logged_out(authorizer: &Authorizer) -> bool {
    let settings = authorizer.settings();
    settings.enabled && !settings.allow_by_default && is_anonymous(authorizer)
}

pub(super) fn is_anonymous(authorizer: &Authorizer) -> bool {
    authorizer.accessor().is_none_or(|accessor| accessor == AclToken::ANONYMOUS)
}

/// `GET /ui/login`.
pub(crate) async fn login(cx: AgentContext) -> Result<Reply, ApiError> {
    Ok(page(&cx, None).await)
}

/// `POST /ui/login` with `token=SECRET`. An empty token logs out.
pub(crate) async fn submit_login(cx: AgentContext, logins: Arc<Logins>) -> Result<Reply, ApiError> {
    let form = QueryParams::parse(&String::from_utf8_lossy(&cx.body)).map_err(ApiError::bad_request)?;
    let secret = form.value("token").trim();
    if !secret.is_empty() {
        let authorizer = cx.api.agent.resolve_token(secret, EntryPoint::Http).await;
        if let Err(denied) = authorizer.require_known_token() {
            return Ok(page(&cx, Some(&denied.to_string())).await.with_status(StatusCode::FORBIDDEN));
        }
        if let Some(rules) = authorizer.compiled_rules() {
            let token = rules.token_rules();
            cx.access.log_in(AuditCaller {
                accessor: token.accessor,
                description: token.description.clone(),
                created: token.created,
            });
        }
    }
    logins.close(&cx.login);
    let (id, end) = match secret {
        "" => (String::new(), "; Max-Age=0"),
        secret => (logins.open(secret, Instant::now()), ""),
    };
    let secure = if cx.has_https_origin { "; Secure" } else { "" };
    let name = logins.cookie();
    let path = link_root(&cx);
    let cookie = format!("{name}={id}; Path={path}; HttpOnly; SameSite=Strict{secure}{end}");
    Ok(Reply::empty()
        .with_status(StatusCode::SEE_OTHER)
        .with_header("location", path)
        .with_header("set-cookie", &cookie))
}

async fn page(cx: &AgentContext, error: Option<&str>) -> Reply {
    // The route is public, so the token is not resolved yet. A user with an unknown token must be able to open this
    // page.
    let authorizer = cx.api.agent.resolve_token(cx.authorizer.secret(), EntryPoint::Http).await;
    let site = site_for(cx, cx.api.agent.own_datacenter()).with_user(user_label(&authorizer));
    let login_path = format!("{}login", link_root(cx));
    let content = match user_label(&authorizer) {
        None => html! { p.notice { "ACLs are disabled: anyone can read and write everything." } },
        Some(_) => html! {
            @if let Some(error) = error { p.notice.critical role="alert" { (error) "." } }
            section.card.narrow {
                (token_notice(&authorizer))
                (site.login_form())
                p.quiet { "You stay logged in until the browser is closed." }
                @if !cx.login.is_empty() { form method="post" action=(login_path) { button { "Log out" } } }
            }
        },
    };
    site.page(UiSection::Login, "Access", &content)
}

/// Describes the current token.
fn token_notice(authorizer: &Authorizer) -> Html {
    let rules = authorizer.compiled_rules();
    html! {
        @match rules.as_ref().map(|rules| rules.token_rules()) {
            None => p { "There is no such token." },
            Some(token) if token.accessor == AclToken::ANONYMOUS => p { "Not logged in: pages show only public data." },
            Some(token) => p { "Logged in: pages show what this token may read: " code { (token.accessor) } " " (token.description) },
        }
    }
}

/// Renders a 403 that no page has explained, as for an unknown token, as a page that asks for a login. Other outcomes stay as they are.
pub(crate) fn explain_refusal(
    options: &Options,
    datacenter: &str,
    path: &str,
    outcome: Result<Reply, ApiError>,
) -> Result<Reply, ApiError> {
    let reason = match &outcome {
        Err(failure) if failure.status == StatusCode::FORBIDDEN => failure.message.clone(),
        // Another agent refused it.
        Ok(Reply { status: StatusCode::FORBIDDEN, body: ReplyBody::Text(kind, text), .. })
            if kind.starts_with("text/plain") =>
        {
            String::from_utf8_lossy(text).into_owned()
        }
        _ => return outcome,
    };
    if !is_ui_view(options, path) {
        return outcome;
    }
    let at = options.ui.path.as_deref().unwrap_or(PATH);
    let site = super::frame::Site::new(at, datacenter).with_user(Some("Log in".to_owned()));
    Ok(site.with_login_notice(true).not_allowed(&reason))
}
