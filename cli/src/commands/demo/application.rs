//! The application of the demo's services: an HTTP server that responds to every request with one line.

use std::{future::ready, net::Ipv4Addr, process::ExitCode};

use bytes::Bytes;
use http_body_util::Full;
use hyper::{Response, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;

use super::CommandError;

/// Serves until the process is killed.
pub(super) async fn serve(port: u16, text: &str) -> Result<ExitCode, CommandError> {
    let failed = |error| CommandError::Other(format!("Cannot serve at 127.0.0.1:{port}: {error}"));
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await.map_err(failed)?;
    let body = Full::new(Bytes::from(format!("{text}\n")));
    loop {
        let (stream, _) = listener.accept().await.map_err(failed)?;
        let body = body.clone();
        let respond = service_fn(move |_| ready(Ok::<_, !>(Response::new(body.clone()))));
        // A connection that fails concerns only its client.
        tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), respond));
    }
}
