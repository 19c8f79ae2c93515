//! Explains why a token has a permission or not, and lists the denials that `acl.enforce = false` lets pass. Consul has
//! neither.

use http::StatusCode;
use usher_catalog::{
    acl::AclToken,
    authz::{EntryPoint, LoggedDenial},
};
use usher_http::{
    context::{AgentContext, RequestContext},
    reply::{ApiError, Reply},
};
use usher_model::{
    api::{DenialView, PermissionExplanation, TokenSummary},
    permission::{AccessLevel, Permission, Resource},
};
use usher_rpc::message::ApiRequest;

use super::{not_found, parse_id};

/// Query parameter: return only this agent's denials.
const OWN: &str = "own";

/// `GET /v1/acl/explain/:accessor?permission=service:write&name=web`. `…/explain/self` explains the caller's own token;
/// any other needs `acl:read`.
pub(crate) async fn explain(cx: RequestContext) -> Result<Reply, ApiError> {
    let requested = cx.params.value("permission");
    let permission = parse_permission(requested, cx.params.value("name")).map_err(ApiError::bad_request)?;
    let own = cx.authorizer.accessor().unwrap_or(AclToken::ANONYMOUS);
    let accessor = match cx.path_param.as_str() {
        "self" => own,
        "anonymous" => AclToken::ANONYMOUS,
        other => parse_id(other)?,
    };
    if accessor != own {
        cx.authorize(&Permission::read(Resource::Acl, ""))?;
    }
    let datacenter = cx.datacenter()?;
    let token = datacenter.catalog().load().token(&accessor).value;
    let token = token.ok_or_else(|| not_found("token", &accessor.to_string()))?;
    let reason = datacenter.resolve_token(token.secret.reveal()).await.explain(&permission);
    let default = if cx.authorizer.settings().allow_by_default { "allow" } else { "deny" };
    let by_rule = reason.rule.as_ref().map(|rule| format!("{rule} of {}", reason.sources.join(" and ")));
    let because = by_rule.unwrap_or_else(|| match permission.resource {
        Resource::Acl => "no rule applies, and permissions for ACLs are denied by default".to_owned(),
        _ => format!("no rule applies, so default_policy = \"{default}\" does"),
    });
    let verdict = if reason.allowed { "allowed" } else { "refused" };
    Reply::json(&PermissionExplanation {
        allowed: reason.allowed,
        permission: requested.to_owned(),
        name: permission.name.to_owned(),
        token: TokenSummary { accessor_id: token.accessor.to_string(), description: token.description.clone() },
        rule: reason.rule.map_or_default(|rule| rule.to_string()),
        sources: reason.sources,
        words: format!("{permission} is {verdict}: {because}"),
    })
}

fn parse_permission<'a>(text: &str, name: &'a str) -> Result<Permission<'a>, String> {
    let parsed = text.split_once(':').and_then(|(resource, access)| {
        let access = AccessLevel::parse(access).filter(|access| *access != AccessLevel::Deny)?;
        Some((Resource::parse(resource)?, access))
    });
    match parsed {
        None => Err(format!("invalid permission {text:?}: expected one such as service:read or key:write")),
        Some((resource, _)) if resource.is_named() && name.is_empty() => {
            Err(format!("the permission {text} needs a name"))
        }
        Some((resource, access)) => Ok(Permission::new(resource, access, if resource.is_named() { name } else { "" })),
    }
}

/// `GET /v1/acl/refused`: requests that would be denied if denials were enforced, as counted by this agent and every
/// server. The most frequent come first.
pub(crate) async fn list_denials(cx: AgentContext) -> Result<Reply, ApiError> {
    let agent = &cx.api.agent;
    let mut all: Vec<DenialView> = agent.acl_resolver().denials().iter().map(denial_view).collect();
    if !cx.params.has(OWN) {
        let request = ApiRequest {
            method: "GET".to_owned(),
            uri: format!("/v1/acl/refused?{OWN}"),
            token: cx.authorizer.secret().to_owned(),
            ..ApiRequest::default()
        };
        let own = &agent.options().node_name;
        for (server, response) in
            agent.pools().query_each_server(request).await.into_iter().filter(|(server, _)| server != own)
        {
            let reported = response.filter(|response| response.status == StatusCode::OK.as_u16());
            let reported: Option<Vec<DenialView>> =
                reported.and_then(|response| serde_json::from_slice(&response.body).ok());
            match reported {
                Some(reported) => reported.into_iter().for_each(|denial| merge_denial(&mut all, denial)),
                None => tracing::warn!(target: "agent", server, "Cannot read the refused requests of a server"),
            }
        }
    }
    all.sort_by(|a, b| b.times.cmp(&a.times).then_with(|| a.name.cmp(&b.name)));
    Reply::json(&all)
}

fn merge_denial(all: &mut Vec<DenialView>, denial: DenialView) {
    let key = |it: &DenialView| (it.accessor_id.clone(), it.permission.clone(), it.name.clone());
    match all.iter_mut().find(|known| key(known) == key(&denial)) {
        Some(known) => {
            known.times += denial.times;
            if denial.last > known.last {
                (known.last, known.way) = (denial.last, denial.way);
            }
        }
        None => all.push(denial),
    }
}

fn denial_view(denial: &LoggedDenial) -> DenialView {
    let way = match denial.entry_point {
        EntryPoint::Http | EntryPoint::AgentHttp => "HTTP",
        EntryPoint::Dns => "DNS",
        EntryPoint::Rpc => "another agent",
    };
    let last = jiff::Timestamp::try_from(denial.last_at).map_or_else(|_| String::new(), |last| last.to_string());
    DenialView {
        accessor_id: denial.accessor.to_string(),
        description: denial.description.clone(),
        permission: format!("{}:{}", denial.resource.as_str(), denial.access.as_str()),
        name: denial.name.clone(),
        times: denial.count,
        last,
        way: way.to_owned(),
    }
}
