//! `usher acl token`.

use std::{path::PathBuf, process::ExitCode, time::Duration};

use serde_json::{Map, Value, json};
use usher_model::api::TokenView;
use usher_syntax::{duration, values::go_duration};

use super::{
    AclClient,
    client::{AclCommonFlags, AclResource, TOKEN},
    entry::{DeleteEntry, EntrySelector, ListEntries},
    links::{AppendFlags, LinkFlags, MergeFlags, RoleLinkFlags},
    render,
};
use crate::{
    commands::{CommandError, block_on, error::ErrorContext, token_sink::TokenSink},
    output::Output,
};

/// Manage tokens
///
/// Examples:
///     usher acl token create -description="web servers" -policy-name=web
///     usher acl token read -accessor-id=4be56c77
#[derive(Debug, clap::Subcommand)]
#[command(verbatim_doc_comment)]
pub enum Command {
    Clone(CloneToken),
    Create(Box<CreateToken>),
    /// Delete a token, which revokes it immediately
    ///
    /// Examples:
    ///     usher acl token delete -accessor-id=4be56c77
    #[command(verbatim_doc_comment)]
    Delete(DeleteEntry<TokenSelector>),
    /// List all tokens
    ///
    /// Examples:
    ///     usher acl token list
    #[command(verbatim_doc_comment)]
    List(ListEntries),
    Read(ReadToken),
    Update(Box<UpdateToken>),
}

/// Selects a token.
#[derive(clap::Args, Clone, Debug, Default)]
pub struct TokenSelector {
    /// Accessor ID of the token, or a unique prefix of it.
    #[arg(long, value_name = "id", alias = "id", default_value = "", hide_default_value = true)]
    accessor_id: String,
}

/// Create a token
///
/// Examples:
///     usher acl token create -description="web servers" -policy-name=web -role-name=team
///     usher acl token create -service-identity=web -expires-ttl=12h -token-sink-file=web.token
///     usher acl token create -templated-policy=builtin/service -var=name:web
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct CreateToken {
    /// Accessor ID, a UUID. By default it is generated.
    #[arg(long, value_name = "id")]
    accessor: Option<String>,
    /// Secret, a UUID. By default it is generated.
    #[arg(long, value_name = "secret")]
    secret: Option<String>,
    /// Description of the token.
    #[arg(long, value_name = "text", default_value = "", hide_default_value = true)]
    description: String,
    /// Time after which the token expires, such as 12h.
    #[arg(long, value_name = "duration", value_parser = go_duration)]
    expires_ttl: Option<Duration>,
    /// Make the token valid in this datacenter only.
    #[arg(long)]
    local: bool,
    /// File for the secret, which is then not printed. Only its owner can read it.
    #[arg(long, value_name = "file")]
    token_sink_file: Option<PathBuf>,
    #[command(flatten)]
    links: LinkFlags,
    #[command(flatten)]
    roles: RoleLinkFlags,
    #[command(flatten)]
    common: AclCommonFlags,
}

/// Show a token
///
/// Examples:
///     usher acl token read -accessor-id=4be56c77
///     usher acl token read -self
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct ReadToken {
    #[command(flatten)]
    selector: TokenSelector,
    /// Show the token that the command itself uses.
    #[arg(long = "self")]
    own: bool,
    /// Show the rules of its policies and roles, too.
    #[arg(long)]
    expanded: bool,
    #[command(flatten)]
    common: AclCommonFlags,
}

/// Update a token
///
/// Given links replace those of the same kind, and -append flags add to them.
/// Other kinds stay unchanged. With -id instead of -accessor-id, as in older
/// scripts, they are removed unless there is an -append flag.
///
/// Examples:
///     usher acl token update -accessor-id=4be56c77 -append-policy-name=web
///     usher acl token update -accessor-id=4be56c77 -description="web servers"
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct UpdateToken {
    /// Accessor ID of the token, or a unique prefix of it.
    #[arg(long, value_name = "id", default_value = "", hide_default_value = true)]
    accessor_id: String,
    /// Accessor ID of the token, as in older scripts.
    #[arg(long, value_name = "id", default_value = "", hide_default_value = true)]
    id: String,
    /// Description of the token.
    #[arg(long, value_name = "text", default_value = "", hide_default_value = true)]
    description: String,
    #[command(flatten)]
    links: LinkFlags,
    #[command(flatten)]
    roles: RoleLinkFlags,
    #[command(flatten)]
    append: AppendFlags,
    #[command(flatten)]
    merge: MergeFlags,
    /// (not supported: legacy tokens are not supported)
    #[arg(long, hide = true)]
    upgrade_legacy: bool,
    #[command(flatten)]
    common: AclCommonFlags,
}

/// Create a token with the same permissions as another
///
/// Examples:
///     usher acl token clone -accessor-id=4be56c77 -description="second rack"
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct CloneToken {
    #[command(flatten)]
    selector: TokenSelector,
    /// Description of the new token. The default is that of the other one.
    #[arg(long, value_name = "text", default_value = "", hide_default_value = true)]
    description: String,
    #[command(flatten)]
    common: AclCommonFlags,
}

impl Command {
    pub(super) fn run(self, out: &mut Output) -> Result<ExitCode, CommandError> {
        match self {
            Self::Clone(args) => block_on(clone(&args, &AclClient::new(&args.common.acl)?, out)),
            Self::Create(args) => block_on(create(&args, &AclClient::new(&args.common.acl)?, out)),
            Self::Delete(args) => args.run(out),
            Self::List(args) => args.run::<TokenSelector>(out),
            Self::Read(args) => block_on(read(&args, &AclClient::new(&args.common.acl)?, out)),
            Self::Update(args) => block_on(update(&args, &AclClient::new(&args.common.acl)?, out)),
        }
    }
}

impl EntrySelector for TokenSelector {
    type Entry = TokenView;
    type Listed = TokenView;

    const KIND: AclResource = TOKEN;
    const RENDER: fn(&TokenView, bool) -> String = render::token;
    const RENDER_LIST: fn(&[TokenView], bool) -> String = render::tokens;

    async fn resolve_id(&self, acl: &AclClient) -> Result<String, CommandError> {
        if self.accessor_id.is_empty() {
            return Err(CommandError::Usage("Must specify the -accessor-id parameter (or -id)".into()));
        }
        acl.resolve_id(TOKEN, &self.accessor_id).await
    }
}

async fn create(args: &CreateToken, acl: &AclClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let links = args.links.resolve(acl).await?.merged_with(args.roles.resolve(acl).await?);
    if links.is_empty() {
        return Err(CommandError::Usage(
            "Cannot create a token without specifying -policy-name, -policy-id, -role-name, -role-id, \
             -service-identity, -node-identity, or -templated-policy at least once"
                .into(),
        ));
    }
    let mut token = Map::new();
    for (field, given) in [("AccessorID", &args.accessor), ("SecretID", &args.secret)] {
        token.extend(given.iter().map(|id| (field.to_owned(), Value::from(id.as_str()))));
    }
    token.insert("Description".into(), args.description.as_str().into());
    token.insert("Local".into(), args.local.into());
    if let Some(time) = args.expires_ttl {
        token.insert("ExpirationTTL".into(), duration::format(time).into());
    }
    links.apply_to(&mut token, |_| true);
    let sink = args.token_sink_file.as_deref().map(TokenSink::open).transpose()?;
    let mut created = acl.create(TOKEN, &Value::Object(token)).await?;
    if let Some(sink) = sink {
        let secret = created.get_mut("SecretID").map(|secret| std::mem::replace(secret, "<hidden>".into()));
        let missing = || CommandError::Other("Failed to create new token: the response has no SecretID".into());
        sink.write(secret.as_ref().and_then(Value::as_str).ok_or_else(missing)?)?;
    }
    args.common.print_entry::<TokenSelector>(out, created)
}

async fn read(args: &ReadToken, acl: &AclClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let id = if args.own { "self".to_owned() } else { args.selector.resolve_id(acl).await? };
    if !args.expanded {
        args.common.output.print(out, acl.read(TOKEN, &id).await?, render::token)?;
        return Ok(ExitCode::SUCCESS);
    }
    let request = acl.read_request("/v1/acl/token").segment(&id).with_flag("expanded");
    let token: Value = acl.client.get(request).await.context(format!("Error reading token \"{id}\""))?;
    args.common.output.print(out, token, render::expanded_token)?;
    Ok(ExitCode::SUCCESS)
}

async fn update(args: &UpdateToken, acl: &AclClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let given = if args.accessor_id.is_empty() { &args.id } else { &args.accessor_id };
    if given.is_empty() {
        return Err(CommandError::Usage("Cannot update a token without specifying the -accessor-id parameter".into()));
    }
    if args.upgrade_legacy {
        return Err(CommandError::Usage(
            "-upgrade-legacy: legacy tokens are not supported. Create one with 'usher acl token create'".into(),
        ));
    }
    let id = acl.resolve_id(TOKEN, given).await?;
    let links = args.links.resolve(acl).await?;
    let roles = args.roles.resolve(acl).await?;
    let links = links.merged_with(roles);
    let added = args.append.resolve(acl).await?;
    let mut token = acl.fields_to_update(TOKEN, &id, false).await?;
    if !args.description.is_empty() {
        token.insert("Description".into(), args.description.as_str().into());
    }
    let keep_others =
        !args.accessor_id.is_empty() || !added.is_empty() || links.is_empty() && !args.description.is_empty();
    let given_links = links.clone();
    let added_links = added.clone();
    links.merged_with(added).apply_to(&mut token, |field| {
        args.merge.keeps_field(field) || added_links.has_field(field) || (keep_others && !given_links.has_field(field))
    });
    let updated = acl.update(TOKEN, &id, &Value::Object(token)).await?;
    args.common.print_entry::<TokenSelector>(out, updated)
}

async fn clone(args: &CloneToken, acl: &AclClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let id = args.selector.resolve_id(acl).await?;
    let request = acl.write_request("/v1/acl/token").segment(&id).segment("clone");
    let body = json!({"Description": args.description});
    let token: Value = acl.client.put_and_read(request, &body).await.context("Error cloning token")?;
    args.common.print_entry::<TokenSelector>(out, token)
}
