//! A unix socket through which a service manager reloads the agent and learns the result. A signal has no result, and the
//! HTTP API needs an address and a token. Whoever may use the socket may also send the signal.

use std::{
    io,
    path::{Path, PathBuf},
};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    sync::{mpsc, oneshot},
};
use tracing::{debug, warn};
use usher_config::SocketPermissions;
use usher_http::Control;
use usher_model::api::ReloadReport;
use usher_platform::net::local::{self, LocalStream};

use super::listeners::bind_unix;

/// Variable with the path of the socket, for the agent and for `usher reload`.
pub const VARIABLE: &str = "USHER_RELOAD_SOCKET";
const REQUEST: [u8; 7] = *b"reload\n";
/// The first line of the response after a reload, which its report follows as JSON. Any other response is the text of an error.
const DONE: &str = "reloaded\n";

/// Reason why the agent has not reloaded its configuration.
#[derive(Debug, thiserror::Error)]
pub enum ReloadFailure {
    #[error("cannot reach the agent at {}, which may be starting or need a restart: {source}", path.display())]
    Unreachable { path: PathBuf, source: io::Error },
    #[error("the agent is stopping")]
    Stopping,
    #[error("{0}")]
    Refused(String),
    #[error("the agent has reloaded, but its report cannot be parsed: {0}")]
    Report(#[from] serde_json::Error),
}

/// Has the agent at `path` reload its configuration, and waits for the result. An agent of 0.7.0 has no report.
pub async fn request(path: &Path) -> Result<Option<ReloadReport>, ReloadFailure> {
    let mut response = String::new();
    let exchange = async {
        let mut stream = local::connect(path).await?;
        stream.write_all(&REQUEST).await?;
        stream.read_to_string(&mut response).await
    };
    exchange.await.map_err(|source| ReloadFailure::Unreachable { path: path.to_owned(), source })?;
    match response.strip_prefix(DONE) {
        Some("") => Ok(None),
        Some(report) => Ok(Some(serde_json::from_str(report)?)),
        None if response.is_empty() => Err(ReloadFailure::Stopping),
        None => Err(ReloadFailure::Refused(response)),
    }
}

/// Answers requests until it is dropped. The agent also runs without the socket.
pub(crate) async fn serve(path: PathBuf, control: mpsc::Sender<Control>) {
    let serving = async {
        let (socket, _file) =
            bind_unix(&path, SocketPermissions { mode: Some(0o600), ..SocketPermissions::default() })?;
        let listener = local::listener(socket)?;
        loop {
            let (stream, _) = listener.accept().await?;
            if let Err(error) = answer(stream, &control).await {
                debug!(target: "agent", %error, "a request to reload was abandoned");
            }
        }
    };
    let Err(error): io::Result<!> = serving.await;
    warn!(target: "agent", path = %path.display(), %error, "The service manager cannot reload this agent");
}

async fn answer(mut stream: LocalStream, control: &mpsc::Sender<Control>) -> io::Result<()> {
    // Another agent that only tests whether the socket is in use sends nothing.
    stream.read_exact(&mut [0; REQUEST.len()]).await?;
    let (sender, result) = oneshot::channel();
    control.send(Control::Reload(sender)).await.map_err(io::Error::other)?;
    let result = result.await.map_err(io::Error::other)?;
    let response = match result {
        Ok(report) => DONE.to_owned() + &serde_json::to_string(&report)?,
        Err(error) => error.to_string(),
    };
    stream.write_all(response.as_bytes()).await
}
