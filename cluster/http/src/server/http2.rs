//! HTTP/2, which clients may negotiate over TLS: the same requests and responses, several at a time on one connection.
//!
//! The limits are equivalent to those of HTTP/1.1: the size of the head is limited, and a connection is closed when it
//! is idle and the agent is not working on a response (see [`IdleTracker`]).

use std::sync::Arc;

use http::{
    HeaderValue, Method, Request, Response, Uri,
    header::{CONTENT_LENGTH, HOST},
};
use hyper::{body::Body as _, server::conn::http2, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};

use super::{
    HttpServer, NoHalfClose, RequestSource, TCP_KEEPALIVE, connection::ClientConnection, idle_tracker::IdleTracker,
    unread_body::drop_if_unread,
};
use crate::{reply::ClientCertificate, response::ResponseBody};

/// Limit of concurrent requests on a connection; more wait.
const MAX_STREAMS: u32 = 100;
/// Flow-control window in bytes: the part of a request body that may arrive before it is read.
const WINDOW: u32 = 64 << 10;

/// Serves a connection until either side closes it.
pub(super) async fn serve_connection<S>(
    server: Arc<HttpServer>,
    stream: S,
    peer: RequestSource,
    certificate: Option<ClientCertificate>,
) where
    S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let (max_head, idle) = {
        let options = server.api.options.load();
        (options.max_header_bytes, options.idle_timeout)
    };
    let idle_tracker = Arc::new(IdleTracker::default());
    let connection = ClientConnection::new(&server, peer, NoHalfClose);
    let tracker = Arc::clone(&idle_tracker);
    let service = service_fn(move |request| {
        let connection = Arc::clone(&connection);
        let work = tracker.start_work();
        let request = ClientCertificate::attach(certificate.as_ref(), to_http1_request(request));
        async move {
            let write_timeout = connection.server.api.options.load().write_timeout;
            let is_head = request.method() == Method::HEAD;
            let response = connection.respond(request).await?;
            let response = if is_head { remove_body(response) } else { drop_if_unread(response, write_timeout) };
            Ok::<_, !>(response.map(|body| work.track_body(body)))
        }
    });
    let mut http = http2::Builder::new(TokioExecutor::new());
    http.timer(TokioTimer::new())
        .max_concurrent_streams(MAX_STREAMS)
        .initial_stream_window_size(WINDOW)
        .max_header_list_size(u32::try_from(max_head).unwrap_or(u32::MAX))
        .keep_alive_interval(TCP_KEEPALIVE);
    tokio::select! {
        () = server.drive(http.serve_connection(TokioIo::new(stream), service)) => {}
        () = idle_tracker.wait_until_idle(idle) => {}
    }
}

/// Makes the response to a HEAD request, which hyper does only for HTTP/1.
fn remove_body(response: Response<ResponseBody>) -> Response<ResponseBody> {
    let (mut head, body) = response.into_parts();
    let length = body.size_hint().exact().filter(|length| *length > 0);
    head.headers.extend(length.map(|length| (CONTENT_LENGTH, length.into())));
    Response::from_parts(head, ResponseBody::default())
}

/// Converts a request to its form in HTTP/1.1: the URI without the host, and the host as a header.
fn to_http1_request<B>(request: Request<B>) -> Request<B> {
    let (mut head, body) = request.into_parts();
    if let Some(host) = head.uri.authority().and_then(|host| HeaderValue::from_str(host.as_str()).ok()) {
        head.headers.insert(HOST, host);
    }
    if let Some(path) = head.uri.path_and_query() {
        head.uri = Uri::from(path.clone());
    }
    Request::from_parts(head, body)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_authority_replaces_the_host_header() {
        let request = Request::get("https://evil.example:8501/v1/kv/a?raw").header(HOST, "localhost").body(()).unwrap();
        let request = to_http1_request(request);
        assert_eq!(
            (request.uri().to_string().as_str(), &request.headers()[HOST]),
            ("/v1/kv/a?raw", &"evil.example:8501".parse().unwrap())
        );
    }
}
