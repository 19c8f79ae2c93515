//! `usher acl role`.

use std::process::ExitCode;

use serde_json::{Map, Value};
use usher_model::api::RoleView;

use super::{
    AclClient,
    client::{AclCommonFlags, AclResource, ROLE},
    entry::{DeleteEntry, EntrySelector, ListEntries, ReadEntry},
    links::LinkFlags,
    render,
};
use crate::{
    commands::{CommandError, block_on},
    output::Output,
};

/// Manage roles, which combine several policies
///
/// Examples:
///     usher acl role create -name=team -policy-name=web -policy-name=db
///     usher acl token create -role-name=team
#[derive(Debug, clap::Subcommand)]
#[command(verbatim_doc_comment)]
pub enum Command {
    Create(CreateRole),
    /// Delete a role; tokens lose its permissions
    ///
    /// Examples:
    ///     usher acl role delete -name=team
    #[command(verbatim_doc_comment)]
    Delete(DeleteEntry<RoleSelector>),
    /// List all roles
    ///
    /// Examples:
    ///     usher acl role list
    #[command(verbatim_doc_comment)]
    List(ListEntries),
    /// Show a role
    ///
    /// Examples:
    ///     usher acl role read -name=team
    #[command(verbatim_doc_comment)]
    Read(ReadEntry<RoleSelector>),
    Update(UpdateRole),
}

/// Selects a role.
#[derive(clap::Args, Clone, Debug, Default)]
pub struct RoleSelector {
    /// ID of the role, or a unique prefix of it.
    #[arg(long, value_name = "id", default_value = "", hide_default_value = true)]
    id: String,
    /// Name of the role.
    #[arg(long, value_name = "name", default_value = "", hide_default_value = true)]
    name: String,
}

/// Create a role
///
/// Examples:
///     usher acl role create -name=team -policy-name=web -service-identity=db
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct CreateRole {
    /// Name of the role.
    #[arg(long, value_name = "name", default_value = "", hide_default_value = true)]
    name: String,
    /// Description of the role.
    #[arg(long, value_name = "text", default_value = "", hide_default_value = true)]
    description: String,
    #[command(flatten)]
    links: LinkFlags,
    #[command(flatten)]
    common: AclCommonFlags,
}

/// Update a role, which changes what its tokens may do
///
/// Given links are added to the existing ones. -name sets a new name.
///
/// Examples:
///     usher acl role update -id=c630d4ef -policy-name=db
///     usher acl role update -id=c630d4ef -name=team -no-merge -policy-name=db
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct UpdateRole {
    #[command(flatten)]
    selector: RoleSelector,
    /// Description of the role.
    #[arg(long, value_name = "text", default_value = "", hide_default_value = true)]
    description: String,
    #[command(flatten)]
    links: LinkFlags,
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
            Self::List(args) => args.run::<RoleSelector>(out),
            Self::Read(args) => args.run(out),
            Self::Update(args) => block_on(update(&args, &AclClient::new(&args.common.acl)?, out)),
        }
    }
}

impl EntrySelector for RoleSelector {
    type Entry = RoleView;
    type Listed = RoleView;

    const KIND: AclResource = ROLE;
    const RENDER: fn(&RoleView, bool) -> String = render::role;
    const RENDER_LIST: fn(&[RoleView], bool) -> String = render::roles;

    async fn resolve_id(&self, acl: &AclClient) -> Result<String, CommandError> {
        acl.resolve_id_or_name(ROLE, &self.id, &self.name).await
    }
}

async fn create(args: &CreateRole, acl: &AclClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    if args.name.is_empty() {
        return Err(CommandError::Usage("Missing required '-name' flag".into()));
    }
    let links = args.links.resolve(acl).await?;
    if links.is_empty() {
        return Err(CommandError::Usage(
            "Cannot create a role without specifying -policy-name, -policy-id, -service-identity, -node-identity, or \
             -templated-policy at least once"
                .into(),
        ));
    }
    let mut role = Map::new();
    role.insert("Name".into(), args.name.as_str().into());
    role.insert("Description".into(), args.description.as_str().into());
    links.apply_to(&mut role, |_| true);
    let created = acl.create(ROLE, &Value::Object(role)).await?;
    args.common.print_entry::<RoleSelector>(out, created)
}

async fn update(args: &UpdateRole, acl: &AclClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    if args.selector.id.is_empty() {
        return Err(CommandError::Usage("Cannot update a role without specifying the -id parameter".into()));
    }
    let id = acl.resolve_id(ROLE, &args.selector.id).await?;
    let links = args.links.resolve(acl).await?;
    let mut role = acl.fields_to_update(ROLE, &id, args.no_merge).await?;
    for (field, given) in [("Name", &args.selector.name), ("Description", &args.description)] {
        if !given.is_empty() {
            role.insert(field.into(), given.as_str().into());
        }
    }
    links.apply_to(&mut role, |_| true);
    let updated = acl.update(ROLE, &id, &Value::Object(role)).await?;
    args.common.print_entry::<RoleSelector>(out, updated)
}
