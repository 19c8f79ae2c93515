//! `usher acl templated-policy`.

use std::{collections::BTreeMap, process::ExitCode};

use serde_json::{Value, json};
use usher_model::api::PolicyTemplateView;

use super::{AclClient, client::AclCommonFlags, links, render};
use crate::{
    commands::{CommandError, block_on, error::ErrorContext},
    output::Output,
};

/// Show policies that are generated from a template
///
/// Examples:
///     usher acl token create -templated-policy=builtin/service -var=name:web
#[derive(Debug, clap::Subcommand)]
#[command(verbatim_doc_comment)]
pub enum Command {
    List(ListTemplatedPolicies),
    Preview(PreviewTemplatedPolicy),
    Read(ReadTemplatedPolicy),
}

/// List the templated policies
///
/// Examples:
///     usher acl templated-policy list
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct ListTemplatedPolicies {
    #[command(flatten)]
    common: AclCommonFlags,
}

/// Show a templated policy and its variables; with -meta, its template
///
/// Examples:
///     usher acl templated-policy read -name=builtin/service
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct ReadTemplatedPolicy {
    /// Name of the templated policy.
    #[arg(long, value_name = "name", default_value = "", hide_default_value = true)]
    name: String,
    #[command(flatten)]
    common: AclCommonFlags,
}

/// Show the policy that is generated from a template
///
/// Examples:
///     usher acl templated-policy preview -name=builtin/service -var=name:web
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct PreviewTemplatedPolicy {
    /// Name of the templated policy.
    #[arg(long, value_name = "name", default_value = "", hide_default_value = true)]
    name: String,
    /// Variable of the templated policy, such as name:web. May be given several times.
    #[arg(long, value_name = "name:value")]
    var: Vec<String>,
    #[command(flatten)]
    common: AclCommonFlags,
}

impl Command {
    pub(super) fn run(self, out: &mut Output) -> Result<ExitCode, CommandError> {
        match self {
            Self::List(args) => block_on(list(&args, &AclClient::new(&args.common.acl)?, out)),
            Self::Preview(args) => block_on(preview(&args, &AclClient::new(&args.common.acl)?, out)),
            Self::Read(args) => block_on(read(&args, &AclClient::new(&args.common.acl)?, out)),
        }
    }
}

async fn list(args: &ListTemplatedPolicies, acl: &AclClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let request = acl.read_request("/v1/acl/templated-policies");
    let policies = acl.client.get(request).await.context("Failed to retrieve the templated policies list")?;
    let names = |all: &BTreeMap<String, PolicyTemplateView>, _| all.keys().cloned().collect::<Vec<_>>().join("\n");
    args.common.output.print(out, policies, names)?;
    Ok(ExitCode::SUCCESS)
}

async fn read(args: &ReadTemplatedPolicy, acl: &AclClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let request = acl.read_request("/v1/acl/templated-policy/name").segment(named(&args.name)?);
    let failed = format!("Error reading templated policy \"{}\"", args.name);
    let policy: Value = acl.client.get(request).await.context(failed)?;
    args.common.output.print(out, policy, render_template)?;
    Ok(ExitCode::SUCCESS)
}

async fn preview(args: &PreviewTemplatedPolicy, acl: &AclClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let request = acl.read_request("/v1/acl/templated-policy/preview").segment(named(&args.name)?);
    let variables = links::template_variables(&args.var)?.unwrap_or_else(|| json!({}));
    let failed = "Failed to generate the templated policy preview";
    let policy: Value = acl.client.post(request, &variables).await.context(failed)?;
    args.common.output.print(out, policy, render::policy)?;
    Ok(ExitCode::SUCCESS)
}

fn named(name: &str) -> Result<&str, CommandError> {
    if name.is_empty() { Err(CommandError::Usage("Must specify the -name parameter".into())) } else { Ok(name) }
}

/// Formats a templated policy with the variables in its schema.
fn render_template(policy: &PolicyTemplateView, meta: bool) -> String {
    let PolicyTemplateView { template_name: name, description, schema, template } = policy;
    let mut lines = vec![format!("Name:            {name}")];
    if !description.is_empty() {
        lines.push(format!("Description:     {description}"));
    }
    let variables = schema_variables(schema);
    let shown_variables = if variables.is_empty() { "none".to_owned() } else { variables.join(", ") };
    lines.push(format!("Input variables: {shown_variables}"));
    let var_flags: String = variables.iter().map(|variable| format!(" -var={variable}:VALUE")).collect();
    lines.push(format!("Example usage:   usher acl token create -templated-policy={name}{var_flags}"));
    if meta {
        lines.push(format!("Schema:\n{}", schema.trim()));
        lines.push(format!("Raw Template:\n{}", template.trim()));
    }
    lines.join("\n")
}

/// Names of the variables that a JSON schema describes.
fn schema_variables(schema: &str) -> Vec<String> {
    let schema: Value = serde_json::from_str(schema).unwrap_or_default();
    let properties = schema.get("properties").and_then(Value::as_object);
    properties.into_iter().flat_map(|properties| properties.keys().cloned()).collect()
}
