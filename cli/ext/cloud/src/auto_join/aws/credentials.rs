//! Credentials of AWS, from the places where its SDK for Go looks for them. The first that is configured decides: if it
//! fails, no other is tried.
//!
//! ```text
//!   entry ─► key in the environment ─► web identity ─► profile ─► the container's role ─► the instance's role
//! ```

use usher_client::settings::EnvLookup;

use super::{
    super::{
        args::ProviderArgs,
        local::{output_of, read_text},
        lookup_error::LookupError,
    },
    chain::{CredentialChain, KeySource},
    endpoint::ServiceEndpoint,
    metadata::MetadataServers,
    profile::AwsProfiles,
    signature::AccessKey,
    sts::IamRole,
};

/// The sources of credentials that the entry and the environment name.
pub(super) struct CredentialFinder {
    key: Option<AccessKey>,
    token_file: Option<String>,
    /// The role of the web identity.
    role: Option<IamRole>,
}

impl CredentialFinder {
    pub(super) fn new(args: &mut ProviderArgs, environment: EnvLookup<'_>) -> Result<Self, String> {
        let session_name = environment("AWS_ROLE_SESSION_NAME");
        Ok(Self {
            key: given_key(args, environment)?,
            token_file: environment("AWS_WEB_IDENTITY_TOKEN_FILE"),
            role: environment("AWS_ROLE_ARN").map(|arn| IamRole { arn, session_name, external_id: None }),
        })
    }

    pub(super) fn chain(&self, profiles: Result<AwsProfiles, LookupError>) -> Result<CredentialChain, LookupError> {
        let source = match (self.key.clone(), self.token_file.clone()) {
            (Some(key), _) => KeySource::Given(key),
            (None, Some(token_file)) => {
                let role = self.role.clone();
                let role = role.ok_or_else(|| {
                    LookupError::settings("AWS_WEB_IDENTITY_TOKEN_FILE is set, but AWS_ROLE_ARN is not")
                })?;
                KeySource::WebIdentity { role, token_file }
            }
            (None, None) => return CredentialChain::of_profile(&profiles?).map_err(LookupError::Settings),
        };
        Ok(CredentialChain { source, roles: Vec::new() })
    }
}

/// The key of the entry or of the environment. The environment completes the entry only if it has no other key.
fn given_key(args: &mut ProviderArgs, environment: EnvLookup<'_>) -> Result<Option<AccessKey>, String> {
    let id = args.take("access_key_id");
    let secret = args.take("secret_access_key");
    let token = args.take("session_token");
    let is_in_entry = id.is_some() || secret.is_some();
    let id_variable = environment("AWS_ACCESS_KEY_ID").or_else(|| environment("AWS_ACCESS_KEY"));
    let secret_variable = environment("AWS_SECRET_ACCESS_KEY").or_else(|| environment("AWS_SECRET_KEY"));
    let differ = |given: &Option<String>, other: &Option<String>| given.is_some() && other.is_some() && given != other;
    let is_same_key = !differ(&id, &id_variable) && !differ(&secret, &secret_variable);
    let (id_variable, secret_variable) = if is_same_key { (id_variable, secret_variable) } else { (None, None) };
    let session_token = token.or_else(|| secret_variable.as_ref().and_then(|_| environment("AWS_SESSION_TOKEN")));
    match (id.or(id_variable), secret.or(secret_variable)) {
        (Some(access_key_id), Some(secret_access_key)) => {
            Ok(Some(AccessKey { access_key_id, secret_access_key, session_token }))
        }
        (None, None) => Ok(None),
        // Like the SDKs, it passes over half a key that is left in the environment.
        _ if !is_in_entry => Ok(None),
        (Some(_), None) => Err("access_key_id needs secret_access_key".to_owned()),
        (None, Some(_)) => Err("secret_access_key needs access_key_id".to_owned()),
    }
}

/// Follows a chain. Keys of roles expire within hours, so each lookup gets a new one.
pub(super) async fn access_key(
    chain: CredentialChain,
    metadata: &MetadataServers,
    sts: &ServiceEndpoint,
) -> Result<AccessKey, LookupError> {
    let mut key = match chain.source {
        KeySource::Given(key) => key,
        KeySource::WebIdentity { role, token_file } => {
            role.assume_with_token(sts, &read_text(token_file).await?).await?
        }
        KeySource::Process(command) => {
            key_of_process(&command).await.map_err(|error| error.in_step("credential_process"))?
        }
        KeySource::Container => metadata.container_key().await?,
        KeySource::Host if metadata.has_container_role() => metadata.container_key().await?,
        KeySource::Host | KeySource::Instance => metadata.instance_key().await?,
    };
    for role in chain.roles {
        key = role.assume(sts, &key).await?;
    }
    Ok(key)
}

async fn key_of_process(command: &str) -> Result<AccessKey, LookupError> {
    let output = output_of(usher_platform::process::shell(command)).await?;
    // The parser's message could contain the secret.
    serde_json::from_str(&output)
        .map_err(|_| LookupError::Content("it printed no JSON with AccessKeyId and SecretAccessKey".to_owned()))
}
