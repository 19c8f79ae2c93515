//! DNS over HTTPS (RFC 8484) on HTTP/2: one task for each connection, and one for each request.
//!
//! ```text
//!   TLS ─► HTTP/2 ─► GET /dns-query?dns=…  |  POST /dns-query ─► message ─► answer_request ─► 200, or an error status
//! ```
//!
//! | request | status |
//! |---|---|
//! | another path; another method | 404; 405 |
//! | POST with another content type; a message over 65,535 bytes; one that takes longer than 10 s | 415; 413; 408 |
//! | GET without `dns`, or with invalid base64url; a message that gets no response | 400 |
//! | too many bytes buffered for slow clients | 503 |
//!
//! HTTP/1.1 is not supported: the RFC recommends HTTP/2 as the minimum (5.2).

use std::{future::poll_fn, io, sync::Arc};

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use h2::{
    RecvStream, SendStream,
    server::{Connection, SendResponse},
};
use hickory_proto::{op::Message, rr::RData};
use http::{
    HeaderValue, Method, Request, Response, StatusCode, Uri,
    header::{ALLOW, CACHE_CONTROL, CONTENT_LENGTH, CONTENT_TYPE},
};
use tokio::{
    net::TcpStream,
    task::JoinSet,
    time::{Instant, sleep_until, timeout},
};
use tokio_rustls::server::TlsStream;
use usher_dns_core::client::DnsClient;

use super::tls::TlsHandshaker;
use crate::serve::{
    connection_limits::{BufferedBytes, ConnectionPermit, DRAIN, Eviction, IDLE},
    server_state::DnsServerState,
    single_request,
};

/// The path of the URI template `https://host/dns-query{?dns}`.
const PATH: &str = "/dns-query";
/// The media type of DNS messages (RFC 8484 6).
const MESSAGE: &str = "application/dns-message";
/// Maximum size of a message in bytes.
const MAX_MESSAGE: usize = 65_535;
/// Maximum number of concurrent requests of one connection; the client waits with further ones. Clients assume a limit
/// of at least 100 until they receive ours (RFC 9113 6.5.2).
const MAX_STREAMS: u32 = 100;
/// Maximum size of a request's headers in bytes, including the message of a GET. HTTP/2 refuses larger ones with 431.
const MAX_HEAD: u32 = 16 << 10;
/// Maximum number of bytes of a response buffered by HTTP/2. The rest stays with the request's task.
const MAX_SEND: usize = 16 << 10;

/// Serves one connection until it closes.
pub(super) async fn serve(
    stream: TcpStream,
    client: DnsClient,
    handshaker: &TlsHandshaker,
    state: &Arc<DnsServerState>,
    mut permit: ConnectionPermit,
) -> io::Result<()> {
    let (mut connection, client) = permit.await_handshake(open(stream, client, handshaker)).await?;
    let mut requests = JoinSet::new();
    let mut last = Instant::now();
    // The client has been told to close, and may still read pending responses for a moment.
    let mut finishing = false;
    loop {
        permit.set_last_use(last, !requests.is_empty());
        let wait = if finishing { DRAIN } else { IDLE };
        tokio::select! {
            eviction = &mut permit.eviction, if !finishing => {
                if eviction != Ok(Eviction::Shutdown) {
                    return Ok(());
                }
                (finishing, last) = (true, Instant::now());
                connection.graceful_shutdown();
            }
            accepted = connection.accept() => {
                let Some(accepted) = accepted else { return Ok(()) };
                let (request, respond) = accepted.map_err(io::Error::other)?;
                let state = state.clone();
                let client = client.clone();
                let buffered = permit.buffered.another();
                requests.spawn(async move {
                    if let Err(error) = exchange(&state, &client, request, respond, buffered).await {
                        tracing::debug!(%error, "DNS request over HTTPS failed");
                    }
                });
            }
            Some(_) = requests.join_next() => if !finishing { last = Instant::now() },
            () = sleep_until(last + wait), if finishing || requests.is_empty() => {
                if finishing {
                    return Ok(());
                }
                (finishing, last) = (true, Instant::now());
                connection.graceful_shutdown();
            }
        }
    }
}

async fn open(
    stream: TcpStream,
    client: DnsClient,
    handshaker: &TlsHandshaker,
) -> io::Result<(Connection<TlsStream<TcpStream>, Bytes>, DnsClient)> {
    let (stream, client) = handshaker.handshake(stream, client).await?;
    let mut http = h2::server::Builder::new();
    http.max_concurrent_streams(MAX_STREAMS).max_header_list_size(MAX_HEAD).max_send_buffer_size(MAX_SEND);
    Ok((http.handshake(stream).await.map_err(io::Error::other)?, client))
}

/// Answers one request. An error means that the connection or the client is gone.
async fn exchange(
    state: &Arc<DnsServerState>,
    client: &DnsClient,
    request: Request<RecvStream>,
    respond: SendResponse<Bytes>,
    mut buffered: BufferedBytes,
) -> Result<(), h2::Error> {
    let message = match message(request, &mut buffered).await {
        Ok(message) => message,
        Err(status) => return refuse(respond, status),
    };
    let Some(reply) = single_request::answer_request(state, &message, client).await else {
        return refuse(respond, StatusCode::BAD_REQUEST);
    };
    if !buffered.set(reply.len()) {
        return refuse(respond, StatusCode::SERVICE_UNAVAILABLE);
    }
    let sending = send(respond, reply);
    // After the timeout the stream is dropped, which resets it.
    timeout(IDLE, sending).await.unwrap_or(Ok(()))
}

/// The DNS message of a request.
async fn message(request: Request<RecvStream>, buffered: &mut BufferedBytes) -> Result<Vec<u8>, StatusCode> {
    if request.uri().path() != PATH {
        return Err(StatusCode::NOT_FOUND);
    }
    match *request.method() {
        Method::GET => message_in_query(request.uri()).ok_or(StatusCode::BAD_REQUEST),
        Method::POST => {
            let is_message = |value: &HeaderValue| value.as_bytes().eq_ignore_ascii_case(MESSAGE.as_bytes());
            if !request.headers().get(CONTENT_TYPE).is_some_and(is_message) {
                return Err(StatusCode::UNSUPPORTED_MEDIA_TYPE);
            }
            timeout(IDLE, body(request.into_body(), buffered)).await.unwrap_or(Err(StatusCode::REQUEST_TIMEOUT))
        }
        _ => Err(StatusCode::METHOD_NOT_ALLOWED),
    }
}

/// The message in `?dns=`, in base64url without padding (RFC 8484 6).
fn message_in_query(uri: &Uri) -> Option<Vec<u8>> {
    let text = uri.query()?.split('&').find_map(|pair| pair.strip_prefix("dns="))?;
    URL_SAFE_NO_PAD.decode(text).ok()
}

async fn body(mut body: RecvStream, buffered: &mut BufferedBytes) -> Result<Vec<u8>, StatusCode> {
    let mut message = Vec::new();
    while let Some(part) = body.data().await {
        let part = part.map_err(|_| StatusCode::BAD_REQUEST)?;
        if message.len() + part.len() > MAX_MESSAGE {
            return Err(StatusCode::PAYLOAD_TOO_LARGE);
        }
        if !buffered.set(message.len() + part.len()) {
            return Err(StatusCode::SERVICE_UNAVAILABLE);
        }
        message.extend_from_slice(&part);
        let _ = body.flow_control().release_capacity(part.len());
    }
    Ok(message)
}

async fn send(mut respond: SendResponse<Bytes>, reply: Vec<u8>) -> Result<(), h2::Error> {
    let mut response = Response::new(());
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(MESSAGE));
    headers.insert(CONTENT_LENGTH, reply.len().into());
    if let Ok(value) = HeaderValue::try_from(format!("max-age={}", lifetime(&reply))) {
        headers.insert(CACHE_CONTROL, value);
    }
    let stream = respond.send_response(response, false)?;
    send_body(stream, reply.into()).await
}

/// Sends the body as fast as the client reads it.
async fn send_body(mut stream: SendStream<Bytes>, mut rest: Bytes) -> Result<(), h2::Error> {
    while !rest.is_empty() {
        stream.reserve_capacity(rest.len());
        let Some(room) = poll_fn(|cx| stream.poll_capacity(cx)).await.transpose()? else { return Ok(()) };
        let part = rest.split_to(room.min(rest.len()));
        stream.send_data(part, rest.is_empty())?;
    }
    Ok(())
}

fn refuse(mut respond: SendResponse<Bytes>, status: StatusCode) -> Result<(), h2::Error> {
    let mut response = Response::new(());
    *response.status_mut() = status;
    if status == StatusCode::METHOD_NOT_ALLOWED {
        response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, POST"));
    }
    respond.send_response(response, true).map(drop)
}

/// How long the response may be cached, in seconds: the shortest TTL of its answers, or that of a negative answer (RFC
/// 8484 5.1, RFC 2308 5).
fn lifetime(reply: &[u8]) -> u32 {
    let Ok(reply) = Message::from_vec(reply) else { return 0 };
    let negative_ttls = reply.authorities.iter().filter_map(|record| match &record.data {
        RData::SOA(soa) => Some(record.ttl.min(soa.minimum)),
        _ => None,
    });
    reply.answers.iter().map(|record| record.ttl).min().or_else(|| negative_ttls.min()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn get_requests_are_decoded() {
        let cases: [(&str, Option<&[u8]>); 7] = [
            ("/dns-query?dns=AAEC", Some(&[0, 1, 2])),
            ("/dns-query?ct=x&dns=_-8", Some(&[0xff, 0xef])),
            ("/dns-query?dns=", Some(b"")),
            ("/dns-query?dns=AAE=", None),
            ("/dns-query?dns=+/8", None),
            ("/dns-query?dnsx=AAEC", None),
            ("/dns-query", None),
        ];
        for (uri, message) in cases {
            assert_eq!(message_in_query(&uri.parse().unwrap()).as_deref(), message, "{uri}");
        }
    }

    #[test]
    fn the_lifetime_is_the_shortest_ttl() {
        let reply = |records: &[&[u8]], counts: [u8; 2]| {
            let mut reply = b"\0\0\x80\0\0\0\0\0\0\0\0\0".to_vec();
            [reply[7], reply[9]] = counts;
            reply.extend(records.concat());
            lifetime(&reply)
        };
        let a = |ttl: u8| [&b"\0\0\x01\0\x01\0\0\0"[..], &[ttl], b"\0\x04\x0a\0\0\x01"].concat();
        let soa = |ttl: u8, minimum: u8| {
            [&b"\0\0\x06\0\x01\0\0\0"[..], &[ttl], b"\0\x16\0\0", &[0; 16], &[0, 0, 0, minimum]].concat()
        };
        assert_eq!(reply(&[&a(30), &a(20), &soa(9, 9)], [2, 1]), 20);
        assert_eq!(reply(&[&soa(60, 10)], [0, 1]), 10);
        assert_eq!(reply(&[&soa(5, 10)], [0, 1]), 5);
        assert_eq!(reply(&[], [0, 0]), 0);
    }
}
