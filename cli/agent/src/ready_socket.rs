//! A unix socket on which the agent reports its readiness. An image's health check finds it there, whatever the addresses,
//! the ports and the TLS settings of the API.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tracing::{debug, warn};
use usher_config::SocketPermissions;
use usher_http::ApiState;
use usher_model::api::ReadinessView;
use usher_platform::net::local;

use super::listeners::bind_unix;

/// Variable with the path of the socket, for the agent and for `usher status -ready`.
pub const VARIABLE: &str = "USHER_READY_SOCKET";

/// Reads the readiness of the agent at `path`.
pub async fn request(path: &Path) -> io::Result<ReadinessView> {
    let mut response = Vec::new();
    local::connect(path).await?.read_to_end(&mut response).await?;
    Ok(serde_json::from_slice(&response)?)
}

/// Answers connections until it is dropped. The agent also runs without the socket.
pub(crate) async fn serve(path: PathBuf, api: Arc<ApiState>) {
    let serving = async {
        // The readiness is public.
        let (socket, _file) =
            bind_unix(&path, SocketPermissions { mode: Some(0o666), ..SocketPermissions::default() })?;
        let listener = local::listener(socket)?;
        loop {
            let (mut stream, _) = listener.accept().await?;
            let view = usher_api::readiness(&api.agent, api.options.load().dns_max_stale);
            if let Err(error) = stream.write_all(&serde_json::to_vec(&view)?).await {
                debug!(target: "agent", %error, "a health check was abandoned");
            }
        }
    };
    let Err(error): io::Result<!> = serving.await;
    warn!(target: "agent", path = %path.display(), %error, "The container's health check has to use the HTTP API");
}
