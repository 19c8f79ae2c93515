//! `usher acl auth-method`.

use std::{process::ExitCode, time::Duration};

use serde_json::{Map, Value};
use usher_model::api::AuthMethodView;
use usher_syntax::{duration, values::go_duration};

use super::{
    AclClient,
    client::{AUTH_METHOD, AclCommonFlags, AclResource},
    entry::{DeleteEntry, EntrySelector, ListEntries, ReadEntry},
    render,
};
use crate::{
    commands::{CommandError, block_on, data_arg},
    output::Output,
};

/// Manage the auth methods of 'usher login'
///
/// An auth method validates tokens that another system has signed. Binding rules
/// define what their owners may do.
///
/// Examples:
///     usher acl auth-method create -type=jwt -name=corp -config=@corp.json
#[derive(Debug, clap::Subcommand)]
#[command(verbatim_doc_comment)]
pub enum Command {
    Create(CreateAuthMethod),
    /// Delete an auth method, with its binding rules and the tokens of its logins
    ///
    /// Examples:
    ///     usher acl auth-method delete -name=corp
    #[command(verbatim_doc_comment)]
    Delete(DeleteEntry<AuthMethodSelector>),
    /// List all auth methods
    ///
    /// Examples:
    ///     usher acl auth-method list
    #[command(verbatim_doc_comment)]
    List(ListEntries),
    /// Show an auth method with its configuration
    ///
    /// Examples:
    ///     usher acl auth-method read -name=corp
    #[command(verbatim_doc_comment)]
    Read(ReadEntry<AuthMethodSelector>),
    Update(UpdateAuthMethod),
}

/// Selects an auth method.
#[derive(clap::Args, Clone, Debug, Default)]
pub struct AuthMethodSelector {
    /// Name of the auth method.
    #[arg(long, value_name = "name", default_value = "", hide_default_value = true)]
    name: String,
}

/// Fields of an auth method.
#[derive(clap::Args, Clone, Debug, Default)]
struct AuthMethodFields {
    /// Description of the auth method.
    #[arg(long, value_name = "text")]
    description: Option<String>,
    /// Name to display instead of the name.
    #[arg(long, value_name = "text")]
    display_name: Option<String>,
    /// Time after which the tokens of logins expire, such as 8h.
    #[arg(long, value_name = "duration", value_parser = go_duration)]
    max_token_ttl: Option<Duration>,
    /// Scope of the tokens of logins: local (this datacenter, the default) or global.
    #[arg(long, value_name = "where")]
    token_locality: Option<String>,
    /// Configuration in JSON: the text itself, @file, or - for standard input.
    #[arg(long, value_name = "json")]
    config: Option<String>,
    #[command(flatten)]
    kubernetes: KubernetesFlags,
}

/// Flags of Consul for fields of the configuration.
#[derive(clap::Args, Clone, Debug, Default)]
struct KubernetesFlags {
    /// Address of the Kubernetes API, for the type kubernetes.
    #[arg(long, value_name = "address", hide = true)]
    kubernetes_host: Option<String>,
    /// CA certificate of this API, or @file.
    #[arg(long, value_name = "pem", hide = true)]
    kubernetes_ca_cert: Option<String>,
    /// Token of the service account that uses this API.
    #[arg(long, value_name = "jwt", hide = true)]
    kubernetes_service_account_jwt: Option<String>,
}

/// Create an auth method
///
/// Examples:
///     usher acl auth-method create -type=jwt -name=corp -max-token-ttl=8h -config=@corp.json
///
/// where corp.json is for example:
///     {"JWTValidationPubKeys": ["-----BEGIN PUBLIC KEY-----..."], "BoundAudiences": ["usher"],
///      "ClaimMappings": {"team": "team"}}
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct CreateAuthMethod {
    #[command(flatten)]
    selector: AuthMethodSelector,
    /// Type of the auth method, such as jwt.
    #[arg(long, value_name = "type", default_value = "", hide_default_value = true)]
    r#type: String,
    #[command(flatten)]
    fields: AuthMethodFields,
    #[command(flatten)]
    common: AclCommonFlags,
}

/// Update an auth method; omitted fields stay unchanged
///
/// Examples:
///     usher acl auth-method update -name=corp -config=@corp.json
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct UpdateAuthMethod {
    #[command(flatten)]
    selector: AuthMethodSelector,
    #[command(flatten)]
    fields: AuthMethodFields,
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
            Self::List(args) => args.run::<AuthMethodSelector>(out),
            Self::Read(args) => args.run(out),
            Self::Update(args) => block_on(update(&args, &AclClient::new(&args.common.acl)?, out)),
        }
    }
}

impl EntrySelector for AuthMethodSelector {
    type Entry = AuthMethodView;
    type Listed = AuthMethodView;

    const KIND: AclResource = AUTH_METHOD;
    const RENDER: fn(&AuthMethodView, bool) -> String = render::auth_method;
    const RENDER_LIST: fn(&[AuthMethodView], bool) -> String = render::auth_methods;

    async fn resolve_id(&self, _acl: &AclClient) -> Result<String, CommandError> {
        match self.name.as_str() {
            "" => Err(CommandError::Usage("Must specify the -name parameter".into())),
            name => Ok(name.to_owned()),
        }
    }
}

impl AuthMethodFields {
    /// Sets the given fields of an auth method.
    fn apply_to(&self, method: &mut Map<String, Value>) -> Result<(), CommandError> {
        let texts = [
            ("Description", &self.description),
            ("DisplayName", &self.display_name),
            ("TokenLocality", &self.token_locality),
        ];
        for (field, given) in texts {
            method.extend(given.iter().map(|text| (field.to_owned(), Value::from(text.as_str()))));
        }
        if let Some(time) = self.max_token_ttl {
            method.insert("MaxTokenTTL".into(), duration::format(time).into());
        }
        if let Some(config) = &self.config {
            // The error has only the position, because the text may contain secrets.
            let config: Map<String, Value> = serde_json::from_str(&data_arg::load_text(config)?).map_err(|error| {
                let (line, column) = (error.line(), error.column());
                CommandError::Usage(format!("Error parsing JSON configuration: no JSON object at {line}:{column}"))
            })?;
            method.insert("Config".into(), config.into());
        }
        self.kubernetes.apply_to(method)
    }
}

impl KubernetesFlags {
    fn apply_to(&self, method: &mut Map<String, Value>) -> Result<(), CommandError> {
        let given = [
            ("Host", &self.kubernetes_host),
            ("CACert", &self.kubernetes_ca_cert),
            ("ServiceAccountJWT", &self.kubernetes_service_account_jwt),
        ];
        for (field, text) in given {
            let Some(text) = text else { continue };
            let value = if field == "CACert" { data_arg::load_text(text)? } else { text.clone() };
            let config = method.entry("Config").or_insert_with(|| Value::Object(Map::new()));
            if let Value::Object(config) = config {
                config.insert(field.into(), value.into());
            }
        }
        Ok(())
    }
}

async fn create(args: &CreateAuthMethod, acl: &AclClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let mut method = Map::new();
    for (field, flag, given) in [("Type", "-type", &args.r#type), ("Name", "-name", &args.selector.name)] {
        if given.is_empty() {
            return Err(CommandError::Usage(format!("Missing required '{flag}' flag")));
        }
        method.insert(field.into(), given.as_str().into());
    }
    args.fields.apply_to(&mut method)?;
    let created = acl.create(AUTH_METHOD, &Value::Object(method)).await?;
    args.common.print_entry::<AuthMethodSelector>(out, created)
}

async fn update(args: &UpdateAuthMethod, acl: &AclClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let name = args.selector.resolve_id(acl).await?;
    let mut method = acl.fields_to_update(AUTH_METHOD, &name, args.no_merge).await?;
    args.fields.apply_to(&mut method)?;
    let updated = acl.update(AUTH_METHOD, &name, &Value::Object(method)).await?;
    args.common.print_entry::<AuthMethodSelector>(out, updated)
}
