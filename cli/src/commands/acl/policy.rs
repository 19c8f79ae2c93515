//! `usher acl policy`.

use std::process::ExitCode;

use clap::builder::NonEmptyStringValueParser;
use serde_json::{Map, Value, json};
use usher_model::api::{PolicySummaryView, PolicyView};

use super::{
    AclClient,
    client::{AclCommonFlags, AclResource, POLICY},
    entry::{DeleteEntry, EntrySelector, ListEntries, ReadEntry},
    render,
};
use crate::{
    commands::{CommandError, block_on, data_arg},
    output::Output,
};

/// Manage policies, which define what tokens may do
///
/// Examples:
///     usher acl policy create -name=web -rules='service "web" { policy = "write" }'
///     usher acl policy read -name=web
#[derive(Debug, clap::Subcommand)]
#[command(verbatim_doc_comment)]
pub enum Command {
    Create(CreatePolicy),
    /// Delete a policy; tokens and roles lose its permissions
    ///
    /// Examples:
    ///     usher acl policy delete -name=web
    #[command(verbatim_doc_comment)]
    Delete(DeleteEntry<PolicySelector>),
    /// List all policies
    ///
    /// Examples:
    ///     usher acl policy list
    #[command(verbatim_doc_comment)]
    List(ListEntries),
    /// Show a policy with its rules
    ///
    /// Examples:
    ///     usher acl policy read -name=web
    #[command(verbatim_doc_comment)]
    Read(ReadEntry<PolicySelector>),
    Update(UpdatePolicy),
}

/// Selects a policy.
#[derive(clap::Args, Clone, Debug, Default)]
pub struct PolicySelector {
    /// ID of the policy, or a unique prefix of it.
    #[arg(long, value_name = "id", default_value = "", hide_default_value = true)]
    id: String,
    /// Name of the policy.
    #[arg(long, value_name = "name", default_value = "", hide_default_value = true)]
    name: String,
}

/// Fields of a policy besides its name.
#[derive(clap::Args, Clone, Debug, Default)]
struct PolicyFields {
    /// Description of the policy.
    #[arg(long, value_name = "text")]
    description: Option<String>,
    /// Rules in HCL or JSON: the text itself, @file, or - for standard input.
    #[arg(long, value_name = "rules")]
    rules: Option<String>,
    /// Datacenter in which the policy applies. The default is all. May be given several times.
    #[arg(long, value_name = "name", value_parser = NonEmptyStringValueParser::new())]
    valid_datacenter: Vec<String>,
}

/// Create a policy
///
/// A rule applies to one name or, with _prefix, to all names that begin with it.
/// Its policy is read, write or deny.
///
/// Examples:
///     usher acl policy create -name=web -rules='service "web" { policy = "write" }'
///     usher acl policy create -name=web -rules=@web.hcl -valid-datacenter=dc1
///
/// where web.hcl is for example:
///     service "web" { policy = "write" }
///     node_prefix "" { policy = "read" }
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct CreatePolicy {
    /// Name of the policy.
    #[arg(long, value_name = "name", default_value = "", hide_default_value = true)]
    name: String,
    #[command(flatten)]
    fields: PolicyFields,
    /// (not supported: legacy tokens are not supported)
    #[arg(long, hide = true)]
    from_token: Option<String>,
    /// (not supported: legacy tokens are not supported)
    #[arg(long, hide = true)]
    token_secret: bool,
    #[command(flatten)]
    common: AclCommonFlags,
}

/// Update a policy, which changes what its tokens may do
///
/// Omitted fields stay unchanged. With -id, -name sets a new name.
///
/// Examples:
///     usher acl policy update -name=web -rules=@web.hcl
///     usher acl policy update -id=b52fc3de -name=web-servers
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct UpdatePolicy {
    #[command(flatten)]
    selector: PolicySelector,
    #[command(flatten)]
    fields: PolicyFields,
    /// Clear the fields that are not given.
    #[arg(long)]
    no_merge: bool,
    #[command(flatten)]
    common: AclCommonFlags,
}

impl Command {
    pub(super) fn run(self, out: &mut Output) -> Result<ExitCode, CommandError> {
        match self {
            Self::Create(args) => block_on(create(&args, &AclClient::new(&args.common.acl)?, out)),
            Self::Delete(args) => args.run(out),
            Self::List(args) => args.run::<PolicySelector>(out),
            Self::Read(args) => args.run(out),
            Self::Update(args) => block_on(update(&args, &AclClient::new(&args.common.acl)?, out)),
        }
    }
}

impl EntrySelector for PolicySelector {
    type Entry = PolicyView;
    type Listed = PolicySummaryView;

    const KIND: AclResource = POLICY;
    const RENDER: fn(&PolicyView, bool) -> String = render::policy;
    const RENDER_LIST: fn(&[PolicySummaryView], bool) -> String = render::policies;

    async fn resolve_id(&self, acl: &AclClient) -> Result<String, CommandError> {
        acl.resolve_id_or_name(POLICY, &self.id, &self.name).await
    }
}

impl PolicyFields {
    /// Sets the given fields of a policy.
    fn apply_to(&self, policy: &mut Map<String, Value>) -> Result<(), CommandError> {
        if let Some(description) = &self.description {
            policy.insert("Description".into(), description.as_str().into());
        }
        if let Some(rules) = &self.rules {
            policy.insert("Rules".into(), data_arg::load_text(rules)?.into());
        }
        if !self.valid_datacenter.is_empty() {
            policy.insert("Datacenters".into(), json!(self.valid_datacenter));
        }
        Ok(())
    }
}

async fn create(args: &CreatePolicy, acl: &AclClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    if args.from_token.is_some() || args.token_secret {
        return Err(CommandError::Usage(
            "-from-token: legacy tokens are not supported. Give the rules with -rules".into(),
        ));
    }
    if args.name.is_empty() {
        return Err(CommandError::Usage("Missing required '-name' flag".into()));
    }
    let mut policy = Map::from_iter([("Name".to_owned(), Value::from(args.name.as_str()))]);
    args.fields.apply_to(&mut policy)?;
    let created = acl.create(POLICY, &Value::Object(policy)).await?;
    args.common.print_entry::<PolicySelector>(out, created)
}

async fn update(args: &UpdatePolicy, acl: &AclClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let id = acl.resolve_id_or_name(POLICY, &args.selector.id, &args.selector.name).await?;
    let mut policy = acl.fields_to_update(POLICY, &id, args.no_merge).await?;
    if !args.selector.name.is_empty() {
        policy.insert("Name".into(), args.selector.name.as_str().into());
    }
    args.fields.apply_to(&mut policy)?;
    let is_blank = policy.get("Rules").and_then(Value::as_str).is_some_and(|rules| rules.trim().is_empty());
    if is_blank && args.fields.rules.is_some() && !args.no_merge {
        return Err(CommandError::Usage("The rules are empty. To remove all rules, use -no-merge".into()));
    }
    let updated = acl.update(POLICY, &id, &Value::Object(policy)).await?;
    args.common.print_entry::<PolicySelector>(out, updated)
}
