//! Credentials of AWS, from the places where AWS's own tools look for them.
//!
//! ```text
//!   arguments ─► environment ─► ~/.aws/credentials ─► the container's role ─► the instance's role
//! ```

use std::{collections::BTreeMap, fs, io, path::PathBuf};

use http::{HeaderName, Method, header::AUTHORIZATION};
use serde::Deserialize;

use super::super::{
    ProviderArgs,
    cloud_api::{CloudApi, arg_or_variable, parse},
};
use crate::{request_target::RequestTarget, settings::EnvLookup};

/// Metadata server of an instance.
const METADATA: &str = "http://169.254.169.254";
const METADATA_TOKEN: &str = "x-aws-ec2-metadata-token";
/// Server of credentials for containers of ECS.
const CONTAINER: &str = "http://169.254.170.2";

/// An access key. That of a role has a session token.
#[derive(Clone, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Credentials {
    pub(super) access_key_id: String,
    pub(super) secret_access_key: String,
    #[serde(default, rename = "Token")]
    pub(super) session_token: String,
}

/// Where to look for credentials and the region.
pub(super) struct Sources {
    given: Option<Credentials>,
    profile: String,
    credentials_file: Option<PathBuf>,
    config_file: Option<PathBuf>,
    container: Option<ContainerRole>,
    metadata: Option<CloudApi>,
}

/// Server of a container's credentials.
struct ContainerRole {
    api: CloudApi,
    authorization: Option<String>,
    authorization_file: Option<String>,
}

impl Sources {
    pub(super) fn new(args: &mut ProviderArgs, environment: EnvLookup<'_>) -> Result<Self, String> {
        let key = arg_or_variable(args, "access_key_id", &["AWS_ACCESS_KEY_ID"], environment);
        let secret = arg_or_variable(args, "secret_access_key", &["AWS_SECRET_ACCESS_KEY"], environment);
        let session_token = arg_or_variable(args, "session_token", &["AWS_SESSION_TOKEN"], environment);
        let given = match (key, secret) {
            (Some(access_key_id), Some(secret_access_key)) => {
                Some(Credentials { access_key_id, secret_access_key, session_token: session_token.unwrap_or_default() })
            }
            (None, None) => None,
            (Some(_), None) => return Err("access_key_id needs secret_access_key".to_owned()),
            (None, Some(_)) => return Err("secret_access_key needs access_key_id".to_owned()),
        };
        let file = |variable, name| {
            let default = || Some(PathBuf::from(environment("HOME")?).join(".aws").join(name));
            environment(variable).map(PathBuf::from).or_else(default)
        };
        let is_disabled = environment("AWS_EC2_METADATA_DISABLED").is_some_and(|it| it.eq_ignore_ascii_case("true"));
        let metadata = environment("AWS_EC2_METADATA_SERVICE_ENDPOINT").unwrap_or_else(|| METADATA.to_owned());
        Ok(Self {
            given,
            profile: environment("AWS_PROFILE").unwrap_or_else(|| "default".to_owned()),
            credentials_file: file("AWS_SHARED_CREDENTIALS_FILE", "credentials"),
            config_file: file("AWS_CONFIG_FILE", "config"),
            container: ContainerRole::new(environment)?,
            metadata: if is_disabled { None } else { Some(CloudApi::at(&metadata)?) },
        })
    }

    /// The first credentials that there are. Those of a role change every few hours.
    pub(super) async fn find(&self) -> Result<Credentials, String> {
        if let Some(credentials) = &self.given {
            return Ok(credentials.clone());
        }
        let mut profile = read_profile(self.credentials_file.as_ref(), &[&self.profile])?;
        if let (Some(access_key_id), Some(secret_access_key)) =
            (profile.remove("aws_access_key_id"), profile.remove("aws_secret_access_key"))
        {
            let session_token = profile.remove("aws_session_token").unwrap_or_default();
            return Ok(Credentials { access_key_id, secret_access_key, session_token });
        }
        if let Some(container) = &self.container {
            return container.credentials().await.map_err(|problem| format!("the container's role: {problem}"));
        }
        let role = async {
            let roles = "/latest/meta-data/iam/security-credentials/";
            let name = self.metadata(roles).await?;
            parse(&self.metadata(&format!("{roles}{}", name.lines().next().unwrap_or_default())).await?)
        };
        role.await.map_err(|problem| format!("no access key is set, and the instance's role has none: {problem}"))
    }

    /// The region of the profile, or else of the instance.
    pub(super) async fn region(&self) -> Result<String, String> {
        let section = format!("profile {}", self.profile);
        if let Some(region) = read_profile(self.config_file.as_ref(), &[&section, &self.profile])?.remove("region") {
            return Ok(region);
        }
        let region = self.metadata("/latest/meta-data/placement/region").await;
        region.map_err(|problem| format!("region is missing, and the instance does not know it: {problem}"))
    }

    /// Requests data of this instance. Each request needs a token (IMDSv2).
    async fn metadata(&self, path: &str) -> Result<String, String> {
        let api = self.metadata.as_ref().ok_or("AWS_EC2_METADATA_DISABLED is set")?;
        let lifetime = (HeaderName::from_static("x-aws-ec2-metadata-token-ttl-seconds"), "60".to_owned());
        let token = api.send(Method::PUT, RequestTarget::new("/latest/api/token"), &[lifetime], String::new()).await?;
        api.metadata(path, METADATA_TOKEN, &token).await
    }
}

impl ContainerRole {
    /// `None` outside of containers that have a role.
    fn new(environment: EnvLookup<'_>) -> Result<Option<Self>, String> {
        let relative = environment("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI").map(|path| format!("{CONTAINER}{path}"));
        let Some(url) = relative.or_else(|| environment("AWS_CONTAINER_CREDENTIALS_FULL_URI")) else {
            return Ok(None);
        };
        Ok(Some(Self {
            api: CloudApi::at(&url)?,
            authorization: environment("AWS_CONTAINER_AUTHORIZATION_TOKEN"),
            authorization_file: environment("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"),
        }))
    }

    async fn credentials(&self) -> Result<Credentials, String> {
        let authorization = match &self.authorization_file {
            Some(file) => {
                let token = fs::read_to_string(file).map_err(|error| format!("{file}: {error}"))?;
                Some(token.trim().to_owned())
            }
            None => self.authorization.clone(),
        };
        let authorization = authorization.map(|token| (AUTHORIZATION, token));
        let request = RequestTarget::new("");
        parse(&self.api.send(Method::GET, request, authorization.as_slice(), String::new()).await?)
    }
}

/// Reads the settings of the first of these sections that a file has. A missing file is empty.
fn read_profile(file: Option<&PathBuf>, sections: &[&str]) -> Result<BTreeMap<String, String>, String> {
    let Some(file) = file else { return Ok(BTreeMap::new()) };
    match fs::read_to_string(file) {
        Ok(text) => Ok(sections.iter().map(|name| section(&text, name)).find(|it| !it.is_empty()).unwrap_or_default()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeMap::new()),
        Err(error) => Err(format!("{}: {error}", file.display())),
    }
}

fn section(text: &str, name: &str) -> BTreeMap<String, String> {
    let mut settings = BTreeMap::new();
    let mut is_wanted = false;
    for line in text.lines().map(str::trim) {
        if let Some(heading) = line.strip_prefix('[').and_then(|line| line.strip_suffix(']')) {
            is_wanted = heading.trim() == name;
        } else if let Some((key, value)) = line.split_once('=').filter(|_| is_wanted && !line.starts_with('#')) {
            settings.insert(key.trim().to_owned(), value.trim().to_owned());
        }
    }
    settings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_profile_has_its_own_section() {
        let text = "[default]\nregion = a\n# region = b\n\n[ profile x ]\nregion=c=d\r\n";
        for (name, expected) in [("default", Some("a")), ("profile x", Some("c=d")), ("x", None)] {
            assert_eq!(section(text, name).get("region").map(String::as_str), expected, "{name}");
        }
    }
}
