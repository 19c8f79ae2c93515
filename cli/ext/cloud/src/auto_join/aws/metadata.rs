//! The servers that tell an instance of EC2 or a container its region and the access key of its role.

use std::time::Duration;

use http::Method;
use serde::Deserialize;
use usher_client::settings::EnvLookup;

use super::{
    super::{
        cloud_api::{CloudApi, parse},
        local::read_text,
        lookup_error::LookupError,
    },
    signature::AccessKey,
};

/// Metadata server of an instance (IMDS).
const INSTANCE_SERVER: &str = "http://169.254.169.254";
const INSTANCE_SERVER_V6: &str = "http://[fd00:ec2::254]";
/// Server of credentials for containers of ECS.
const CONTAINER_SERVER: &str = "http://169.254.170.2";
/// IMDS is on the same host: it answers at once or never.
const INSTANCE_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) struct MetadataServers {
    /// `None` if it is disabled.
    instance: Option<CloudApi>,
    /// Whether the instance is never asked without a token (IMDSv1).
    needs_token: bool,
    task: Option<CloudApi>,
    container_role: Option<CloudApi>,
    authorization: Option<String>,
    authorization_file: Option<String>,
}

#[derive(Deserialize)]
struct TaskMetadata {
    #[serde(rename = "TaskARN")]
    arn: String,
}

impl MetadataServers {
    pub(super) fn new(environment: EnvLookup<'_>) -> Result<Self, String> {
        let is = |name, value: &str| environment(name).is_some_and(|it| it.eq_ignore_ascii_case(value));
        let server = |url: Option<String>| url.as_deref().map(CloudApi::metadata_server).transpose();
        let is_v6 = is("AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE", "IPv6");
        let instance = environment("AWS_EC2_METADATA_SERVICE_ENDPOINT")
            .or_else(|| Some(if is_v6 { INSTANCE_SERVER_V6 } else { INSTANCE_SERVER }.to_owned()))
            .filter(|_| !is("AWS_EC2_METADATA_DISABLED", "true"));
        let container_role = environment("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")
            .map(|path| format!("{CONTAINER_SERVER}{path}"))
            .or_else(|| environment("AWS_CONTAINER_CREDENTIALS_FULL_URI"));
        Ok(Self {
            instance: server(instance)?.map(|api| api.with_timeout(INSTANCE_TIMEOUT)),
            needs_token: is("AWS_EC2_METADATA_V1_DISABLED", "true"),
            task: server(environment("ECS_CONTAINER_METADATA_URI_V4"))?,
            container_role: server(container_role)?,
            authorization: environment("AWS_CONTAINER_AUTHORIZATION_TOKEN"),
            authorization_file: environment("AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"),
        })
    }

    /// The region of this task of ECS, or else of this instance.
    pub(super) async fn region(&self) -> Result<String, LookupError> {
        let (asked, region) = match &self.task {
            Some(server) => ("task", region_of_task(server).await),
            None => ("instance", async { self.session().await?.get("placement/region").await }.await),
        };
        region.map_err(|error| error.in_step(format!("region is missing, and the {asked} does not know it")))
    }

    pub(super) fn has_container_role(&self) -> bool {
        self.container_role.is_some()
    }

    pub(super) async fn container_key(&self) -> Result<AccessKey, LookupError> {
        let key = async {
            let server = self.container_role.as_ref();
            let server =
                server.ok_or_else(|| LookupError::settings("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI is not set"))?;
            let token = match &self.authorization_file {
                Some(file) => Some(read_text(file).await?),
                None => self.authorization.clone(),
            };
            parse(&server.get_text("", token.as_deref().map(|token| ("authorization", token)).as_slice()).await?)
        };
        key.await.map_err(|error| error.in_step("the container's role"))
    }

    pub(super) async fn instance_key(&self) -> Result<AccessKey, LookupError> {
        let key = async {
            let session = self.session().await?;
            let roles = "iam/security-credentials/";
            let names = session.get(roles).await?;
            parse(&session.get(&format!("{roles}{}", names.lines().next().unwrap_or_default())).await?)
        };
        key.await.map_err(|error| error.in_step("no access key is set, and the instance's role has none"))
    }

    /// Asks the instance for a token (IMDSv2). Its response has a hop limit, by default 1, and then never reaches a container
    /// behind a bridge. Such a container may still ask without a token.
    async fn session(&self) -> Result<InstanceSession<'_>, LookupError> {
        let server = self.instance.as_ref().ok_or_else(|| LookupError::settings("AWS_EC2_METADATA_DISABLED is set"))?;
        let lifetime = [("x-aws-ec2-metadata-token-ttl-seconds", "60")];
        match server.send(Method::PUT, "/latest/api/token", &lifetime, "").await {
            Ok(token) => Ok(InstanceSession { server, token: Ok(token) }),
            Err(error) if self.needs_token || error.is_unreachable() => Err(error),
            Err(error @ LookupError::Status { code, .. }) if !(403..=405).contains(&code) => Err(error),
            Err(error) => Ok(InstanceSession { server, token: Err(error) }),
        }
    }
}

async fn region_of_task(server: &CloudApi) -> Result<String, LookupError> {
    let TaskMetadata { arn } = parse(&server.get_text("/task", &[]).await?)?;
    // arn:aws:ecs:REGION:ACCOUNT:task/…
    let region = arn.split(':').nth(3).filter(|region| !region.is_empty());
    region.map(str::to_owned).ok_or_else(|| LookupError::Content(format!("its ARN is {arn:?}")))
}

struct InstanceSession<'a> {
    server: &'a CloudApi,
    token: Result<String, LookupError>,
}

impl InstanceSession<'_> {
    async fn get(&self, path: &str) -> Result<String, LookupError> {
        let token = self.token.as_deref().ok().map(|token| ("x-aws-ec2-metadata-token", token));
        match (self.server.get_text(&format!("/latest/meta-data/{path}"), token.as_slice()).await, &self.token) {
            (Err(LookupError::Status { code: 401, .. }), Err(reason)) => Err(LookupError::Settings(format!(
                "the metadata server requires a token, but did not issue one ({reason}). For containers, set the \
                 instance's HttpPutResponseHopLimit to 2"
            ))),
            (response, _) => response,
        }
    }
}
