//! Access keys of roles, from AWS's Security Token Service.

use super::{
    super::{
        cloud_api::{FORM_TYPE, form},
        lookup_error::LookupError,
    },
    endpoint::{ServiceEndpoint, child_text, parse_xml},
    signature::AccessKey,
};

/// Name of the session in AWS's audit log.
const DEFAULT_SESSION_NAME: &str = "usher-auto-join";

/// A role to assume.
#[derive(Clone)]
pub(super) struct IamRole {
    pub(super) arn: String,
    pub(super) session_name: Option<String>,
    pub(super) external_id: Option<String>,
}

impl IamRole {
    /// Exchanges a key that may assume the role.
    pub(super) async fn assume(&self, sts: &ServiceEndpoint, key: &AccessKey) -> Result<AccessKey, LookupError> {
        let external_id = ("ExternalId", self.external_id.as_deref().unwrap_or_default());
        self.request_key(sts, "AssumeRole", Some(key), external_id).await
    }

    /// Exchanges a token of an issuer that the role trusts, such as a cluster of Kubernetes.
    pub(super) async fn assume_with_token(&self, sts: &ServiceEndpoint, token: &str) -> Result<AccessKey, LookupError> {
        self.request_key(sts, "AssumeRoleWithWebIdentity", None, ("WebIdentityToken", token)).await
    }

    async fn request_key(
        &self,
        sts: &ServiceEndpoint,
        action: &str,
        key: Option<&AccessKey>,
        field: (&str, &str),
    ) -> Result<AccessKey, LookupError> {
        let session = ("RoleSessionName", self.session_name.as_deref().unwrap_or(DEFAULT_SESSION_NAME));
        let body = form(&[("Action", action), ("Version", "2011-06-15"), ("RoleArn", &self.arn), session, field]);
        let key = sts.post(key, &[FORM_TYPE], &body).await.and_then(|response| key_in(&response));
        key.map_err(|error| error.in_step(format!("{action} for {}", self.arn)))
    }
}

fn key_in(response: &str) -> Result<AccessKey, LookupError> {
    let document = parse_xml(response)?;
    let credentials = document.descendants().find(|node| node.has_tag_name("Credentials"));
    let text = |name: &str| {
        let text = credentials.and_then(|node| child_text(node, name));
        text.map(|text| text.trim().to_owned())
            .ok_or_else(|| LookupError::Content(format!("the response has no {name}")))
    };
    Ok(AccessKey {
        access_key_id: text("AccessKeyId")?,
        secret_access_key: text("SecretAccessKey")?,
        session_token: Some(text("SessionToken")?),
    })
}
