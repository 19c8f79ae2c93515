//! `usher acl binding-rule`.

use std::process::ExitCode;

use serde_json::{Map, Value};
use usher_model::api::BindingRuleView;

use super::{
    AclClient,
    client::{AclCommonFlags, AclResource, BINDING_RULE},
    entry::{DeleteEntry, EntrySelector, ReadEntry},
    links, render,
};
use crate::{
    commands::{CommandError, block_on, error::ErrorContext},
    output::Output,
};

/// Manage binding rules, which define what logins may do
///
/// Examples:
///     usher acl binding-rule create -method=corp -bind-name=web -selector='value.team==ops'
#[derive(Debug, clap::Subcommand)]
#[command(verbatim_doc_comment)]
pub enum Command {
    Create(CreateBindingRule),
    /// Delete a binding rule; the tokens of earlier logins remain
    ///
    /// Examples:
    ///     usher acl binding-rule delete -id=43cb72df
    #[command(verbatim_doc_comment)]
    Delete(DeleteEntry<BindingRuleSelector>),
    List(ListBindingRules),
    /// Show a binding rule
    ///
    /// Examples:
    ///     usher acl binding-rule read -id=43cb72df
    #[command(verbatim_doc_comment)]
    Read(ReadEntry<BindingRuleSelector>),
    Update(UpdateBindingRule),
}

/// Selects a binding rule.
#[derive(clap::Args, Clone, Debug, Default)]
pub struct BindingRuleSelector {
    /// ID of the binding rule, or a unique prefix of it.
    #[arg(long, value_name = "id", default_value = "", hide_default_value = true)]
    id: String,
}

/// Fields of a binding rule.
#[derive(clap::Args, Clone, Debug, Default)]
struct BindingRuleFields {
    /// Description of the rule.
    #[arg(long, value_name = "text")]
    description: Option<String>,
    /// Type of the link that the token of a login gets: service (an identity, the default), node, role, policy or
    /// templated-policy.
    #[arg(long, value_name = "type")]
    bind_type: Option<String>,
    /// Name of the linked service, node, role or policy. It may contain claims: 'k8s-${value.team}'.
    #[arg(long, value_name = "name")]
    bind_name: Option<String>,
    /// Variable of a templated policy, such as 'name:${value.team}'. May be given several times.
    #[arg(long, value_name = "name:value")]
    bind_vars: Vec<String>,
    /// Logins to which the rule applies, by the claims of their token: 'value.team==ops'. The default is all.
    #[arg(long, value_name = "expression")]
    selector: Option<String>,
}

/// Create a binding rule
///
/// Examples:
///     usher acl binding-rule create -method=corp -bind-type=service -bind-name='${value.team}-web'
///     usher acl binding-rule create -method=corp -bind-type=role -bind-name=team \
///         -selector='"ops" in list.groups'
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct CreateBindingRule {
    /// Name of the auth method to whose logins the rule applies.
    #[arg(long, value_name = "name", default_value = "", hide_default_value = true)]
    method: String,
    #[command(flatten)]
    fields: BindingRuleFields,
    #[command(flatten)]
    common: AclCommonFlags,
}

/// List all binding rules, or those of one auth method
///
/// Examples:
///     usher acl binding-rule list -method=corp
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct ListBindingRules {
    /// Name of the auth method.
    #[arg(long, value_name = "name")]
    method: Option<String>,
    #[command(flatten)]
    common: AclCommonFlags,
}

/// Update a binding rule; omitted fields stay unchanged
///
/// Examples:
///     usher acl binding-rule update -id=43cb72df -selector='value.team==ops'
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct UpdateBindingRule {
    #[command(flatten)]
    selector: BindingRuleSelector,
    #[command(flatten)]
    fields: BindingRuleFields,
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
            Self::List(args) => block_on(list(&args, &AclClient::new(&args.common.acl)?, out)),
            Self::Read(args) => args.run(out),
            Self::Update(args) => block_on(update(&args, &AclClient::new(&args.common.acl)?, out)),
        }
    }
}

impl EntrySelector for BindingRuleSelector {
    type Entry = BindingRuleView;
    type Listed = BindingRuleView;

    const KIND: AclResource = BINDING_RULE;
    const RENDER: fn(&BindingRuleView, bool) -> String = render::binding_rule;
    const RENDER_LIST: fn(&[BindingRuleView], bool) -> String = render::binding_rules;

    async fn resolve_id(&self, acl: &AclClient) -> Result<String, CommandError> {
        if self.id.is_empty() {
            return Err(CommandError::Usage("Must specify the -id parameter".into()));
        }
        acl.resolve_id(BINDING_RULE, &self.id).await
    }
}

impl BindingRuleFields {
    /// Sets the given fields of a binding rule. It must then have a name to bind.
    fn apply_to(&self, rule: &mut Map<String, Value>) -> Result<(), CommandError> {
        let given = [
            ("Description", &self.description),
            ("BindType", &self.bind_type),
            ("BindName", &self.bind_name),
            ("Selector", &self.selector),
        ];
        for (field, given) in given {
            rule.extend(given.iter().map(|text| (field.to_owned(), Value::from(text.as_str()))));
        }
        if let Some(variables) = links::template_variables(&self.bind_vars)? {
            rule.insert("BindVars".into(), variables);
        }
        rule.entry("BindType").or_insert_with(|| "service".into());
        if rule.get("BindName").and_then(Value::as_str).unwrap_or_default().is_empty() {
            return Err(CommandError::Usage("Missing required '-bind-name' flag".into()));
        }
        Ok(())
    }
}

async fn create(args: &CreateBindingRule, acl: &AclClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    if args.method.is_empty() {
        return Err(CommandError::Usage("Missing required '-method' flag".into()));
    }
    let mut rule = Map::from_iter([("AuthMethod".to_owned(), Value::from(args.method.as_str()))]);
    args.fields.apply_to(&mut rule)?;
    let created = acl.create(BINDING_RULE, &Value::Object(rule)).await?;
    args.common.print_entry::<BindingRuleSelector>(out, created)
}

async fn list(args: &ListBindingRules, acl: &AclClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let mut rules = acl.list(BINDING_RULE).await.context("Failed to retrieve the binding rule list")?;
    rules.retain(|rule| {
        args.method.as_deref().is_none_or(|method| rule.get("AuthMethod").is_some_and(|it| it == method))
    });
    args.common.output.print(out, rules.into(), |rules: &Vec<_>, meta| render::binding_rules(rules, meta))?;
    Ok(ExitCode::SUCCESS)
}

async fn update(args: &UpdateBindingRule, acl: &AclClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    if !args.no_merge && args.fields.selector.as_deref().is_some_and(|selector| selector.trim().is_empty()) {
        return Err(CommandError::Usage(
            "An empty -selector matches every login. To remove the selector, use -no-merge".into(),
        ));
    }
    let id = args.selector.resolve_id(acl).await?;
    let mut rule = acl.fields_to_update(BINDING_RULE, &id, args.no_merge).await?;
    args.fields.apply_to(&mut rule)?;
    let updated = acl.update(BINDING_RULE, &id, &Value::Object(rule)).await?;
    args.common.print_entry::<BindingRuleSelector>(out, updated)
}
