//! TLS connections: the handshake with its timeout, and an error for clients that speak plain HTTP.

use std::{io, sync::Arc, time::Duration};

use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use sha2::{Digest as _, Sha256};
use tokio::{
    io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _},
    time::timeout,
};
use tokio_rustls::{
    rustls::{self, pki_types::CertificateDer},
    server::TlsStream,
};
use usher_net::tls::{FIRST_BYTE, TlsConfigurator, certificate};

use super::{
    ClientSlot, ClientSocket, HttpServer, NoHalfClose, RequestLineRepair, RequestSource, SharedSocket,
    WriteTimeoutStream, connection::ClientConnection, http2,
};
use crate::reply::ClientCertificate;

/// Protocols offered by ALPN, in order of preference.
pub const PROTOCOLS: &[&[u8]] = &[HTTP2, b"http/1.1"];
const HTTP2: &[u8] = b"h2";

/// Response to a client that speaks plain HTTP. Clients match Consul's text.
const PLAIN_HTTP_RESPONSE: &[u8] = b"HTTP/1.1 400 Bad Request\r\nContent-Type: text/plain\r\nConnection: close\r\n\
    Content-Length: 48\r\n\r\nClient sent an HTTP request to an HTTPS server.\n";
/// Limits for reading on after that response, in bytes and in time, so that the client can read it before the
/// connection closes.
const MAX_UNREAD_BYTES: u64 = 64 << 10;
const MAX_UNREAD_TIME: Duration = Duration::from_secs(1);

/// Serves a connection until either side closes it.
pub(super) async fn serve_connection(
    server: Arc<HttpServer>,
    stream: impl ClientSocket,
    tls: TlsConfigurator,
    peer: RequestSource,
    slot: ClientSlot,
) {
    let limit = slot.limit;
    let options = server.api.options.load_full();
    let stream = WriteTimeoutStream::new(SharedSocket::new(stream), options.write_timeout);
    let handshake = timeout(options.https_handshake_timeout, accept(stream, &tls));
    let stream = match server.shutdown.run_until_cancelled(handshake).await {
        Some(Ok(Ok(stream))) => stream,
        Some(Ok(Err(error))) => {
            if is_about_certificate(&error) {
                server.record_refusal(peer, "403", &format!("TLS: {error}"));
            }
            return tracing::debug!(%peer, %error, "TLS handshake failed");
        }
        Some(Err(_)) => return tracing::debug!(%peer, "TLS handshake timeout"),
        None => return,
    };
    let certificate = stream.get_ref().1.peer_certificates().and_then(<[_]>::first).map(describe_certificate);
    if stream.get_ref().1.alpn_protocol() == Some(HTTP2) {
        return http2::serve_connection(server, stream, peer, certificate).await;
    }
    let connection = ClientConnection::new(&server, peer, NoHalfClose);
    let service = service_fn(move |request| {
        Arc::clone(&connection).respond_within(limit, ClientCertificate::attach(certificate.as_ref(), request))
    });
    server.drive(server.http1().serve_connection(TokioIo::new(RequestLineRepair::new(stream)), service)).await;
}

/// Whether a client has no certificate that is accepted.
fn is_about_certificate(error: &io::Error) -> bool {
    let tls_error = error.get_ref().and_then(|error| error.downcast_ref::<rustls::Error>());
    matches!(tls_error, Some(rustls::Error::InvalidCertificate(_) | rustls::Error::NoCertificatesPresented))
}

/// Names a client's certificate for the audit log.
fn describe_certificate(certificate: &CertificateDer<'_>) -> ClientCertificate {
    let names = certificate::dns_names(certificate).join(", ");
    let fingerprint: String = usher_syntax::hex(&Sha256::digest(certificate));
    ClientCertificate(format!("{names} (sha256 {fingerprint})").trim_start().into())
}

async fn accept<S: AsyncRead + AsyncWrite + Unpin>(mut stream: S, tls: &TlsConfigurator) -> io::Result<TlsStream<S>> {
    let first = stream.read_u8().await?;
    if first == FIRST_BYTE {
        return tls.accept(first, stream).await;
    }
    stream.write_all(PLAIN_HTTP_RESPONSE).await?;
    stream.shutdown().await?;
    let _drained =
        timeout(MAX_UNREAD_TIME, tokio::io::copy(&mut stream.take(MAX_UNREAD_BYTES), &mut tokio::io::sink())).await;
    Err(io::Error::new(io::ErrorKind::InvalidData, "the client does not use TLS"))
}

#[cfg(test)]
mod tests {
    use super::PLAIN_HTTP_RESPONSE;

    #[test]
    fn content_length_is_correct() {
        let (head, body) = std::str::from_utf8(PLAIN_HTTP_RESPONSE).unwrap().split_once("\r\n\r\n").unwrap();
        assert!(head.contains(&format!("Content-Length: {}", body.len())));
    }
}
