//! Access tokens of Azure, from the places where its SDK looks for them. The first that is configured decides: if it fails
//! or is not supported, no other is tried.
//!
//! ```text
//!   secret ─► certificate ─► token in a file ─► identity of the app ─► identity of the instance
//! ```

use std::path::Path;

use aws_lc_rs::{digest, rand};
use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use jiff::Timestamp;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use rustls::pki_types::PrivateKeyDer;
use serde_json::json;
use usher_client::settings::EnvLookup;
use usher_net::tls::pem;

use super::super::{
    args::ProviderArgs,
    cloud_api::{AccessToken, CloudApi, form, parse},
    local::read_text,
    lookup_error::LookupError,
};

/// Server that gives an instance the tokens of its identity.
const METADATA: &str = "http://169.254.169.254";
/// Lifetime of the assertion that a certificate's key signs, in seconds.
const ASSERTION_LIFETIME: i64 = 600;
/// Variables of logins that Usher lacks, and their names.
const UNSUPPORTED: [(&str, &str); 3] = [
    ("IDENTITY_SERVER_THUMBPRINT", "the identity of Service Fabric"),
    ("IMDS_ENDPOINT", "the identity of Azure Arc"),
    ("AZURE_PASSWORD", "the login of a user"),
];

pub(super) enum AzureLogin {
    Application {
        token_url: String,
        client_id: String,
        proof: ClientProof,
    },
    /// The identity of this instance or app. `header` admits to the server.
    Managed {
        server: Box<CloudApi>,
        version: &'static str,
        header: (&'static str, String),
        client_id: String,
    },
    /// The environment asks for a login that cannot be made. This does not stop the agent, whose other entries may work.
    Refused(String),
}

/// The proof that an application has.
pub(super) enum ClientProof {
    Secret(String),
    /// A file with certificate and key in PEM.
    Certificate(String),
    /// A file with a token, as pods of AKS have it.
    Federated(String),
}

impl AzureLogin {
    pub(super) fn new(args: &mut ProviderArgs, environment: EnvLookup<'_>) -> Result<Self, String> {
        let mut value = |name, variables: [&str; 2]| args.take_or_variable(name, &variables, environment);
        let tenant = value("tenant_id", ["ARM_TENANT_ID", "AZURE_TENANT_ID"]);
        let client_id = value("client_id", ["ARM_CLIENT_ID", "AZURE_CLIENT_ID"]);
        let proof = value("secret_access_key", ["ARM_CLIENT_SECRET", "AZURE_CLIENT_SECRET"])
            .map(ClientProof::Secret)
            .or_else(|| environment("AZURE_CLIENT_CERTIFICATE_PATH").map(ClientProof::Certificate))
            .or_else(|| environment("AZURE_FEDERATED_TOKEN_FILE").map(ClientProof::Federated));
        let incomplete = |variable| Ok(Self::Refused(format!("{variable} needs tenant_id and client_id")));
        match (proof, tenant, client_id) {
            (Some(proof), Some(tenant), Some(client_id)) => {
                let host = environment("AZURE_AUTHORITY_HOST");
                let host = host.as_deref().unwrap_or("https://login.microsoftonline.com").trim_end_matches('/');
                Ok(Self::Application { token_url: format!("{host}/{tenant}/oauth2/v2.0/token"), client_id, proof })
            }
            (Some(ClientProof::Secret(_)), ..) => Err("secret_access_key needs tenant_id and client_id".to_owned()),
            (Some(ClientProof::Certificate(_)), ..) => incomplete("AZURE_CLIENT_CERTIFICATE_PATH"),
            (Some(ClientProof::Federated(_)), ..) => incomplete("AZURE_FEDERATED_TOKEN_FILE"),
            (None, _, client_id) => Self::managed(client_id.unwrap_or_default(), environment),
        }
    }

    fn managed(client_id: String, environment: EnvLookup<'_>) -> Result<Self, String> {
        let refused = |variable: &str, name: &str| {
            Ok(Self::Refused(format!(
                "{variable} is set, but {name} is not supported: set tenant_id, client_id and secret_access_key"
            )))
        };
        if let Some((variable, name)) = UNSUPPORTED.into_iter().find(|(variable, _)| environment(variable).is_some()) {
            return refused(variable, name);
        }
        let (url, version, header) = match (environment("IDENTITY_ENDPOINT"), environment("IDENTITY_HEADER")) {
            // App Service and Container Apps.
            (Some(url), Some(secret)) => (url, "2019-08-01", ("x-identity-header", secret)),
            (Some(_), None) => return refused("IDENTITY_ENDPOINT", "an identity without IDENTITY_HEADER"),
            _ if environment("MSI_ENDPOINT").is_some() => {
                return refused("MSI_ENDPOINT", "the identity of Cloud Shell or Machine Learning");
            }
            _ => {
                let host = environment("AZURE_POD_IDENTITY_AUTHORITY_HOST").unwrap_or_else(|| METADATA.to_owned());
                let url = format!("{}/metadata/identity/oauth2/token", host.trim_end_matches('/'));
                (url, "2018-02-01", ("metadata", "true".to_owned()))
            }
        };
        Ok(Self::Managed { server: Box::new(CloudApi::metadata_server(&url)?), version, header, client_id })
    }

    /// A token for the API on this host.
    pub(super) async fn token(&self, host: &str) -> Result<String, LookupError> {
        match self {
            Self::Application { token_url, client_id, proof } => {
                let (name, value) = match proof {
                    ClientProof::Secret(secret) => ("client_secret", secret.clone()),
                    ClientProof::Federated(file) => ("client_assertion", read_text(file).await?),
                    ClientProof::Certificate(file) => {
                        let assertion = sign_assertion(Path::new(file), client_id, token_url);
                        ("client_assertion", assertion.map_err(|error| error.in_step(file))?)
                    }
                };
                let scope = format!("https://{host}/.default");
                let mut fields = vec![
                    ("grant_type", "client_credentials"),
                    ("scope", &scope),
                    ("client_id", client_id),
                    (name, &value),
                ];
                if !matches!(proof, ClientProof::Secret(_)) {
                    fields.push(("client_assertion_type", "urn:ietf:params:oauth:client-assertion-type:jwt-bearer"));
                }
                CloudApi::at(token_url).map_err(LookupError::Settings)?.request_token(&fields).await
            }
            Self::Managed { server, version, header: (name, value), client_id } => {
                let resource = format!("https://{host}/");
                let query = form(&[("api-version", version), ("resource", &resource), ("client_id", client_id)]);
                let token: AccessToken = parse(&server.get_text(&format!("?{query}"), &[(name, value)]).await?)?;
                Ok(token.access_token)
            }
            Self::Refused(reason) => Err(LookupError::settings(reason)),
        }
    }
}

/// A token by which an application shows that it has the key of its certificate (RFC 7523 section 2.2).
fn sign_assertion(file: &Path, client_id: &str, audience: &str) -> Result<String, LookupError> {
    let certificates = pem::read_certificates(file)?;
    let key = pem::read_private_key(file)?;
    let label = if matches!(key, PrivateKeyDer::Pkcs1(_)) { "RSA PRIVATE KEY" } else { "PRIVATE KEY" };
    let key = base64::prelude::BASE64_STANDARD.encode(key.secret_der());
    let key = EncodingKey::from_rsa_pem(format!("-----BEGIN {label}-----\n{key}\n-----END {label}-----\n").as_bytes());
    let key = key.map_err(|_| LookupError::settings("its key is not an RSA key"))?;
    let thumbprint = certificates.first().map(|own| digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, own));
    let header =
        Header { x5t: thumbprint.map(|it| BASE64_URL_SAFE_NO_PAD.encode(it)), ..Header::new(Algorithm::RS256) };
    let mut id = [0; 16];
    rand::fill(&mut id)?;
    let now = Timestamp::now().as_second();
    let claims = json!({
        "iss": client_id, "sub": client_id, "aud": audience, "jti": usher_syntax::hex(&id),
        "nbf": now, "exp": now + ASSERTION_LIFETIME,
    });
    Ok(jsonwebtoken::encode(&header, &claims, &key)?)
}
