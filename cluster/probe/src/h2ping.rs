//! `h2ping`: passes if an HTTP/2 server acknowledges a PING (RFC 9113 section 6.7). Over TLS, unless `h2ping_use_tls`
//! is false: then HTTP/2 with prior knowledge. No request is sent.

use async_trait::async_trait;
use h2::{Ping, client};
use tokio::time::timeout_at;
use usher_model::check::CheckSpec;
use usher_net::{
    dial::{
        ClientStream, HostPort, TimeLimit, connect,
        tls_client::{Alpn, TlsClient},
    },
    error_text,
};

use super::{CheckOutcome, ProbeError, ProbeOptions, ProbeRunner, critical, error_outcome, passing, tls_client};

/// An HTTP/2 ping check.
pub(super) struct H2PingProbe {
    target: HostPort,
    tls: Option<TlsClient>,
}

impl H2PingProbe {
    pub(super) fn parse(spec: &CheckSpec, options: &ProbeOptions) -> Result<Self, ProbeError> {
        let target = HostPort::parse(&spec.h2ping).map_err(|error| ProbeError::field("H2PING", &spec.h2ping, error))?;
        let tls = spec.h2ping_use_tls.unwrap_or(true);
        let tls = tls.then(|| tls_client(spec, options, Alpn::Http2)).transpose()?;
        Ok(Self { target, tls })
    }
}

#[async_trait]
impl ProbeRunner for H2PingProbe {
    async fn run(&self, limit: TimeLimit) -> CheckOutcome {
        let stream = match connect(&self.target, self.tls.as_ref(), limit).await {
            Ok(stream) => stream,
            Err(error) => return error_outcome(format!("Failed to dial to {}: {error}", self.target), &error),
        };
        match timeout_at(limit.deadline, ping(stream)).await {
            Ok(Ok(())) => passing("HTTP2 ping was successful".to_owned()),
            Ok(Err(error)) => critical(format!("HTTP2 ping failed: {error}")),
            Err(_) => critical("HTTP2 ping failed: context deadline exceeded".to_owned()),
        }
    }
}

/// The ping was not acknowledged.
#[derive(Debug, thiserror::Error)]
enum PingError {
    #[error("{}", error_text::chain(.0))]
    Http2(#[from] h2::Error),
    #[error("the connection was closed")]
    Closed,
}

async fn ping(stream: ClientStream) -> Result<(), PingError> {
    // The request sender keeps the connection open.
    let (_requests, mut connection) = client::handshake(stream).await?;
    // `ping_pong` returns `None` only after a first call.
    let mut pings = connection.ping_pong().ok_or(PingError::Closed)?;
    tokio::select! {
        biased;
        acknowledged = pings.ping(Ping::opaque()) => Ok(acknowledged.map(drop)?),
        ended = connection => Err(ended.err().map_or(PingError::Closed, PingError::from)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Authority, SHORT, failure, request, run, run_with, server};

    fn spec(target: impl ToString) -> CheckSpec {
        CheckSpec { h2ping: target.to_string(), ..CheckSpec::default() }
    }

    async fn serve(stream: impl tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin) {
        let Ok(mut connection) = h2::server::handshake(stream).await else { return };
        while let Some(Ok(_)) = connection.accept().await {}
    }

    #[tokio::test]
    async fn an_acknowledged_ping_passes_over_tls_and_without() {
        let success = passing("HTTP2 ping was successful".to_owned());
        let open = server(serve).await;
        assert_eq!(run(CheckSpec { h2ping_use_tls: Some(false), ..spec(open) }).await, success);

        let authority = Authority::new();
        let acceptor = authority.acceptor(b"h2", false);
        let secure = server(move |stream| {
            let acceptor = acceptor.clone();
            async move {
                if let Ok(stream) = acceptor.accept(stream).await {
                    serve(stream).await;
                }
            }
        })
        .await;
        assert_eq!(run_with(spec(secure), &authority.trusted()).await, success);
        let outcome = run_with(spec(secure), &Authority::unrelated().trusted()).await;
        let reason =
            format!("Failed to dial to {secure}: tls: invalid peer certificate: it is signed by an unknown authority");
        assert_eq!(outcome, critical(reason));
    }

    #[tokio::test]
    async fn a_missing_acknowledgement_is_critical() {
        let silent = server(|mut stream| async move {
            request(&mut stream).await;
            std::future::pending::<()>().await;
        })
        .await;
        let other = server(|mut stream| async move {
            let _ = tokio::io::AsyncWriteExt::write_all(&mut stream, b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
        })
        .await;
        let without_tls = |target: String| CheckSpec { h2ping_use_tls: Some(false), ..spec(target) };
        let limited = CheckSpec { timeout: Some(SHORT), ..without_tls(silent.to_string()) };
        assert_eq!(run(limited).await, critical("HTTP2 ping failed: context deadline exceeded".to_owned()));
        let outcome = run(without_tls(other.to_string())).await;
        assert!(outcome.output.starts_with("HTTP2 ping failed: "), "{}", outcome.output);
        let outcome = run(without_tls("127.0.0.1:1".to_owned())).await;
        let refused = "Failed to dial to 127.0.0.1:1: dial tcp 127.0.0.1:1: connect: connection refused";
        assert_eq!(outcome, failure(refused.to_owned()));
    }

    #[tokio::test]
    async fn tls_without_http2_is_critical() {
        let authority = Authority::new();
        let acceptor = authority.acceptor(b"h3", false);
        let address = server(move |stream| {
            let acceptor = acceptor.clone();
            async move { drop(acceptor.accept(stream).await) }
        })
        .await;
        let outcome = run_with(spec(address), &authority.trusted()).await;
        assert!(outcome.output.starts_with(&format!("Failed to dial to {address}: tls: ")), "{}", outcome.output);
    }
}
