//! `/v1/acl/templated-polic…`: built-in policies for common cases.

use std::collections::BTreeMap;

use http::StatusCode;
use serde::Serialize;
use usher_catalog::acl::{AclTemplatedPolicy, template_rules};
use usher_http::{
    body::{self, BodyError, BodyFields},
    context::RequestContext,
    reply::{ApiError, Reply},
};
use usher_model::api::PolicyTemplateView;

use super::{builtin_templates::TEMPLATES, links::validate_templated_policy};

/// Placeholder for the name in the rules that the API shows.
const NAME_PLACEHOLDER: &str = "${name}";

fn template_views() -> impl Iterator<Item = PolicyTemplateView> {
    TEMPLATES.iter().map(|(template_name, description, takes_name)| PolicyTemplateView {
        template_name: (*template_name).to_owned(),
        description: (*description).to_owned(),
        schema: match takes_name {
            true => r#"{"type":"object","properties":{"name":{"type":"string","minLength":1}},"required":["name"]}"#,
            false => "",
        }
        .to_owned(),
        template: rules_text(template_name, NAME_PLACEHOLDER),
    })
}

fn rules_text(template: &str, name: &str) -> String {
    template_rules(template, name).unwrap_or_default().iter().map(|rule| format!("{rule}\n")).collect()
}

/// `GET /v1/acl/templated-policies`.
pub(crate) async fn list(_: RequestContext) -> Result<Reply, ApiError> {
    Reply::json(&template_views().map(|view| (view.template_name.clone(), view)).collect::<BTreeMap<_, _>>())
}

/// `GET /v1/acl/templated-policy/name/:name`.
pub(crate) async fn read(cx: RequestContext) -> Result<Reply, ApiError> {
    let view = template_views().find(|view| view.template_name == cx.path_param);
    Reply::json(&view.ok_or_else(|| super::not_found("templated policy", &cx.path_param))?)
}

/// `POST /v1/acl/templated-policy/preview/:name` renders the template with the name in the body.
pub(crate) async fn preview(cx: RequestContext) -> Result<Reply, ApiError> {
    let decode = |error: BodyError| ApiError::bad_request(format!("Failed to decode request body: {error}"));
    let mut fields = match cx.body.is_empty() {
        true => BodyFields::default(),
        false => body::parse(&cx.body).and_then(|value| BodyFields::of(value, "body")).map_err(decode)?,
    };
    let name = fields.string("Name").map_err(decode)?;
    fields.finish().map_err(decode)?;
    let templated = AclTemplatedPolicy { template: cx.path_param.clone(), name, datacenters: Vec::new() };
    validate_templated_policy(&templated).map_err(|failure| ApiError { status: StatusCode::BAD_REQUEST, ..failure })?;
    let AclTemplatedPolicy { template, name, .. } = &templated;
    let named = if name.is_empty() { String::new() } else { format!("-{name}") };
    Reply::json(&TemplatePreviewView {
        name: format!("{}{named}", template.replace('/', "-")),
        description: format!("generated from the templated policy {template}"),
        rules: rules_text(template, name),
    })
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct TemplatePreviewView {
    name: String,
    description: String,
    rules: String,
}
