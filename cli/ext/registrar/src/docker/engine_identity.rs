//! The ID of an engine.

use serde::Deserialize;
use usher_client::{ApiClient, ClientError, request_target::RequestTarget};

use super::engine_error::EngineError;

#[derive(Default, Deserialize)]
#[serde(default)]
struct EngineInfo {
    #[serde(rename = "ID")]
    id: String,
    /// The name of its host.
    #[serde(rename = "Name")]
    name: String,
}

/// The engine's ID, or else the name of its host: Podman has another ID in each response. `None` behind a proxy that allows
/// only requests for containers.
pub(super) async fn identify(docker: &ApiClient) -> Result<Option<String>, EngineError> {
    let info = || docker.get::<EngineInfo>(RequestTarget::new("/info"));
    match tokio::try_join!(info(), info()) {
        Ok((one, other)) if one.id == other.id && !one.id.is_empty() => Ok(Some(one.id)),
        Ok((one, _)) => Ok(Some(one.name).filter(|name| !name.is_empty())),
        Err(ClientError::Status { code: 400..500, .. }) => Ok(None),
        Err(error) => Err(error.into()),
    }
}
