//! Access tokens of Google Cloud for the credentials in a file.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
};

use http::Method;
use jiff::Timestamp;
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use serde::Deserialize;
use serde_json::{Value, json};
use usher_client::settings::EnvLookup;

use super::super::{
    cloud_api::{CloudApi, parse},
    local::{home_directory, read_text},
    lookup_error::LookupError,
};

const TOKEN_URL: &str = "https://oauth2.googleapis.com/token";
/// The permission to list instances.
const SCOPE: &str = "https://www.googleapis.com/auth/compute.readonly";
/// The permission that the impersonation of a service account needs.
const IMPERSONATION_SCOPE: &str = "https://www.googleapis.com/auth/cloud-platform";
/// Lifetime of the assertion that is exchanged for a token, in seconds.
const ASSERTION_LIFETIME: i64 = 600;

#[derive(Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum CredentialsFile {
    ServiceAccount(ServiceAccountKey),
    /// A person who used `gcloud auth application-default login`.
    AuthorizedUser {
        client_id: String,
        client_secret: String,
        refresh_token: String,
        token_uri: Option<String>,
    },
    ExternalAccount(ExternalAccount),
}

#[derive(Deserialize)]
struct ServiceAccountKey {
    client_email: String,
    private_key: String,
    private_key_id: Option<String>,
    project_id: Option<String>,
    token_uri: Option<String>,
}

/// Workload identity federation: the token of another issuer is exchanged (RFC 8693).
#[derive(Deserialize)]
struct ExternalAccount {
    audience: String,
    subject_token_type: String,
    token_url: String,
    service_account_impersonation_url: Option<String>,
    credential_source: SubjectTokenSource,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct SubjectTokenSource {
    file: Option<String>,
    url: Option<String>,
    headers: BTreeMap<String, String>,
    /// Set for identities of AWS, whose `url` gives no token.
    environment_id: Option<String>,
    format: SubjectTokenFormat,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct SubjectTokenFormat {
    /// Set if the token is a field in JSON.
    subject_token_field_name: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ImpersonatedToken {
    access_token: String,
}

/// The file with the login of `gcloud`, if it exists.
pub(super) fn file_of_gcloud(environment: EnvLookup<'_>) -> Option<PathBuf> {
    let directory = environment("CLOUDSDK_CONFIG")
        .map(PathBuf::from)
        .or_else(|| Some(PathBuf::from(environment("APPDATA")?).join("gcloud")))
        .or_else(|| Some(home_directory(environment)?.join(".config/gcloud")));
    Some(directory?.join("application_default_credentials.json")).filter(|file| file.exists())
}

/// Returns an access token, and the project that the file names.
pub(super) async fn log_in(file: &Path) -> Result<(String, Option<String>), LookupError> {
    let text = read_text(file).await?;
    exchange(&text).await.map_err(|error| error.in_step(file.display().to_string()))
}

async fn exchange(text: &str) -> Result<(String, Option<String>), LookupError> {
    // The parser's message could contain a part of the key.
    let credentials = serde_json::from_str(text).map_err(|_| {
        LookupError::settings(
            "expected complete credentials of the type service_account, authorized_user or external_account",
        )
    })?;
    match credentials {
        CredentialsFile::ServiceAccount(key) => Ok((key.token().await?, key.project_id)),
        CredentialsFile::ExternalAccount(account) => Ok((account.token().await?, None)),
        CredentialsFile::AuthorizedUser { client_id, client_secret, refresh_token, token_uri } => {
            let fields = [
                ("grant_type", "refresh_token"),
                ("client_id", &client_id),
                ("client_secret", &client_secret),
                ("refresh_token", &refresh_token),
            ];
            Ok((api_at(token_uri.as_deref().unwrap_or(TOKEN_URL))?.request_token(&fields).await?, None))
        }
    }
}

fn api_at(url: &str) -> Result<CloudApi, LookupError> {
    CloudApi::at(url).map_err(LookupError::Settings)
}

impl ServiceAccountKey {
    async fn token(&self) -> Result<String, LookupError> {
        let url = self.token_uri.as_deref().unwrap_or(TOKEN_URL);
        let now = Timestamp::now().as_second();
        let claims = json!({
            "iss": self.client_email, "scope": SCOPE, "aud": url, "iat": now, "exp": now + ASSERTION_LIFETIME,
        });
        let key = EncodingKey::from_rsa_pem(self.private_key.as_bytes());
        let key = key.map_err(|_| LookupError::settings("private_key is not an RSA key in PEM"))?;
        let header = Header { kid: self.private_key_id.clone(), ..Header::new(Algorithm::RS256) };
        let assertion = jsonwebtoken::encode(&header, &claims, &key)?;
        let fields = [("grant_type", "urn:ietf:params:oauth:grant-type:jwt-bearer"), ("assertion", &assertion)];
        api_at(url)?.request_token(&fields).await
    }
}

impl ExternalAccount {
    async fn token(&self) -> Result<String, LookupError> {
        let subject_token = self.credential_source.token().await?;
        let impersonation = self.service_account_impersonation_url.as_deref();
        let fields = [
            ("grant_type", "urn:ietf:params:oauth:grant-type:token-exchange"),
            ("audience", &self.audience),
            ("scope", if impersonation.is_some() { IMPERSONATION_SCOPE } else { SCOPE }),
            ("requested_token_type", "urn:ietf:params:oauth:token-type:access_token"),
            ("subject_token_type", &self.subject_token_type),
            ("subject_token", &subject_token),
        ];
        let token = api_at(&self.token_url)?.request_token(&fields).await?;
        let Some(url) = impersonation else { return Ok(token) };
        let bearer = format!("Bearer {token}");
        let request = json!({"scope": [SCOPE]}).to_string();
        let headers = [("authorization", bearer.as_str()), ("content-type", "application/json")];
        let response = api_at(url)?.send(Method::POST, "", &headers, &request).await?;
        parse(&response).map(|token: ImpersonatedToken| token.access_token)
    }
}

impl SubjectTokenSource {
    async fn token(&self) -> Result<String, LookupError> {
        let text = match (&self.file, &self.url, &self.environment_id) {
            (Some(file), _, None) => read_text(file).await?,
            (None, Some(url), None) => {
                let headers: Vec<_> = self.headers.iter().map(|(name, value)| (&**name, &**value)).collect();
                CloudApi::metadata_server(url).map_err(LookupError::Settings)?.get_text("", &headers).await?
            }
            _ => {
                return Err(LookupError::settings(
                    "this credential_source is not supported: use one with a token in a file or at a url",
                ));
            }
        };
        let Some(field) = &self.format.subject_token_field_name else { return Ok(text.trim().to_owned()) };
        let fields: Value = serde_json::from_str(&text).unwrap_or_default();
        let token = fields.get(field).and_then(Value::as_str);
        token
            .map(str::to_owned)
            .ok_or_else(|| LookupError::Content(format!("credential_source gives no JSON with the field {field:?}")))
    }
}
