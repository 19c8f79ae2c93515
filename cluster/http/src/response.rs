//! Converts replies and errors to HTTP responses, with bodies in the requested format ([`super::body_encoding`]).
//!
//! All of it is pure except for endless streams and the compression of large bodies.

use std::{borrow::Cow, io, time::Duration};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream, stream::BoxStream};
use http::{
    HeaderMap, HeaderName, HeaderValue, Response, StatusCode,
    header::{ACCEPT, ACCEPT_ENCODING, AGE, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, VARY},
};
use http_body_util::{BodyExt, Full, StreamBody, combinators::UnsyncBoxBody};
use hyper::body::Frame;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use usher_platform::blocking;
use usher_rpc::message::ApiResponse;

use super::{
    body_encoding::{self, BodyEncoder, pretty_print},
    gzip::compress,
    limits::COMPRESS_INLINE,
    options::Options,
    reply::{ApiError, INDEX, KNOWN_LEADER, LAST_CONTACT, QueryMeta, Reply, ReplyBody},
    request_headers,
    response_memory::{MIN_LARGE_BYTES, MemoryCharge},
    shared_body::pieces_of,
};

/// The body of every response.
pub(crate) type ResponseBody = UnsyncBoxBody<Bytes, io::Error>;

const JSON: &str = "application/json";
const TEXT: &str = "text/plain; charset=utf-8";
const CONSISTENCY: HeaderName = HeaderName::from_static("x-consul-effective-consistency");
/// Header that names the kind of read; newer clients look for it.
const BACKEND: HeaderName = HeaderName::from_static("x-consul-query-backend");
const CACHE: HeaderName = HeaderName::from_static("x-cache");
const TRANSLATE: HeaderName = HeaderName::from_static("x-consul-translate-addresses");

/// The format that the client requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ResponseFormat {
    /// Indented JSON.
    pub(crate) pretty: bool,
    pub(crate) gzip: bool,
}

/// Whether the client accepts gzip.
pub(crate) fn accepts_gzip(headers: &HeaderMap) -> bool {
    let values = headers.get_all(ACCEPT_ENCODING);
    let mut codings = values.iter().filter_map(|value| value.to_str().ok()).flat_map(|value| value.split(','));
    codings.any(|coding| {
        let mut parts = coding.split(';').map(str::trim);
        let named = parts.next().is_some_and(|name| name.eq_ignore_ascii_case("gzip") || name == "*");
        let refused = parts.any(|part| {
            let quality = part.strip_prefix("q=").or_else(|| part.strip_prefix("Q="));
            quality.is_some_and(|quality| quality.trim().parse::<f32>().is_ok_and(|quality| quality <= 0.0))
        });
        named && !refused
    })
}

/// Builds the response.
pub(crate) async fn build(
    outcome: Result<Reply, ApiError>,
    format: ResponseFormat,
    options: &Options,
    shutdown: &CancellationToken,
) -> Response<ResponseBody> {
    let mut reply = outcome.unwrap_or_else(error_reply);
    // Enough for those of a read.
    let mut headers = HeaderMap::with_capacity(12);
    headers.insert(VARY, HeaderValue::from_static("Accept-Encoding"));
    if let Some(meta) = reply.meta {
        insert_query_meta(&mut headers, &meta);
    }
    if options.translate_wan_addrs {
        headers.insert(TRANSLATE, HeaderValue::from_static("true"));
    }
    for (name, value) in std::mem::take(&mut reply.headers) {
        insert(&mut headers, &name, &value);
    }
    let body = match reply.body {
        ReplyBody::Empty => whole(Vec::new()),
        ReplyBody::Json(json) => {
            set_content_type(&mut headers, JSON);
            compressed_body(if format.pretty { pretty_print(&json) } else { json }, format.gzip, &mut headers).await
        }
        ReplyBody::Text(content_type, text) => {
            set_content_type(&mut headers, &content_type);
            compressed_body(text, format.gzip, &mut headers).await
        }
        ReplyBody::Shared(body, charge) => {
            set_content_type(&mut headers, &body.content_type);
            let encoded = body.encoded(format.pretty, format.gzip).await;
            full(charged_bytes(encoded_or_plain(encoded, format.gzip, &body.plain, &mut headers), charge))
        }
        ReplyBody::Pieces(content_type, content) => {
            set_content_type(&mut headers, &content_type);
            if format.gzip {
                headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
            }
            let encoder = BodyEncoder::new(format.pretty && content_type == JSON, format.gzip);
            StreamBody::new(body_encoding::encode_chunks(content, encoder)).boxed_unsync()
        }
        ReplyBody::Stream(content_type, content) => {
            set_content_type(&mut headers, &content_type);
            disable_proxy_buffering(&mut headers);
            streamed(content)
        }
        ReplyBody::Endless(content) => {
            disable_proxy_buffering(&mut headers);
            endless(content, shutdown.clone())
        }
    };
    for (name, value) in &options.response_headers {
        insert(&mut headers, name, value);
    }
    let mut response = Response::new(body);
    *response.status_mut() = reply.status;
    *response.headers_mut() = headers;
    response
}

/// By default nginx holds a response back until its buffer is full.
fn disable_proxy_buffering(headers: &mut HeaderMap) {
    headers.insert("x-accel-buffering", HeaderValue::from_static("no"));
}

/// Sets `Content-Type`, unless the value is invalid.
fn set_content_type(headers: &mut HeaderMap, content_type: &str) {
    let value = if content_type == JSON { Ok(HeaderValue::from_static(JSON)) } else { content_type.parse() };
    if let Ok(value) = value {
        headers.insert(CONTENT_TYPE, value);
    }
}

/// Sets a header, unless its name or value is invalid.
fn insert(headers: &mut HeaderMap, name: &str, value: &str) {
    if let (Ok(name), Ok(value)) = (HeaderName::from_bytes(name.as_bytes()), HeaderValue::from_str(value)) {
        headers.insert(name, value);
    }
}

/// Converts an error to a reply.
pub(crate) fn error_reply(failure: ApiError) -> Reply {
    let body = if failure.message.is_empty() {
        ReplyBody::Empty
    } else {
        ReplyBody::Text(Cow::Borrowed(TEXT), failure.message.into_bytes())
    };
    let mut reply = Reply { body, ..Reply::empty() }.with_status(failure.status);
    if failure.has_read_headers {
        reply.headers.extend([
            (Cow::Borrowed("x-consul-index"), "1".to_owned()),
            (Cow::Borrowed("x-consul-knownleader"), "false".to_owned()),
            (Cow::Borrowed("x-consul-lastcontact"), "0".to_owned()),
        ]);
    }
    if let Some(allow) = failure.allowed_methods {
        reply.headers.push((Cow::Borrowed("allow"), allow));
    }
    reply
}

/// Adds the headers that a client continues from.
fn insert_query_meta(headers: &mut HeaderMap, meta: &QueryMeta) {
    headers.insert(INDEX, HeaderValue::from(meta.index));
    headers.insert(KNOWN_LEADER, HeaderValue::from_static(if meta.known_leader { "true" } else { "false" }));
    let last_contact = milliseconds(meta.last_contact);
    headers.insert(LAST_CONTACT, if last_contact == 0 { HeaderValue::from_static("0") } else { last_contact.into() });
    headers.insert(CONSISTENCY, HeaderValue::from_static(meta.consistency.as_str()));
    headers.insert(BACKEND, HeaderValue::from_static("blocking-query"));
    if let Some(cached) = meta.cache {
        headers.insert(CACHE, HeaderValue::from_static(if cached.hit { "HIT" } else { "MISS" }));
        headers.insert(AGE, HeaderValue::from(cached.age.as_secs()));
    }
}

fn milliseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Converts an outcome for another agent, without this agent's configured headers and format.
pub(crate) fn to_api_response(outcome: Result<Reply, ApiError>) -> ApiResponse {
    let denial =
        outcome.as_ref().err().filter(|error| error.status == StatusCode::FORBIDDEN).map(|error| error.is_denial);
    let mut reply = outcome.unwrap_or_else(error_reply);
    let mut headers = HeaderMap::new();
    if let Some(meta) = reply.meta {
        insert_query_meta(&mut headers, &meta);
    }
    for (name, value) in std::mem::take(&mut reply.headers) {
        insert(&mut headers, &name, &value);
    }
    let mut rest = None;
    let body = match reply.body {
        // Routes with endless replies are never forwarded.
        ReplyBody::Empty | ReplyBody::Endless(_) => Vec::new(),
        ReplyBody::Json(json) => {
            set_content_type(&mut headers, JSON);
            json
        }
        ReplyBody::Text(content_type, text) => {
            set_content_type(&mut headers, &content_type);
            text
        }
        ReplyBody::Shared(body, charge) => {
            set_content_type(&mut headers, &body.content_type);
            if body.plain.len() < MIN_LARGE_BYTES {
                body.plain.to_vec()
            } else {
                headers.insert(CONTENT_LENGTH, body.plain.len().into());
                rest = Some(pieces_of(&charged_bytes(body.plain.clone(), charge)));
                Vec::new()
            }
        }
        ReplyBody::Pieces(content_type, content) | ReplyBody::Stream(content_type, content) => {
            set_content_type(&mut headers, &content_type);
            rest = Some(content);
            Vec::new()
        }
    };
    let to_pair =
        |(name, value): (&HeaderName, &HeaderValue)| Some((name.to_string(), value.to_str().ok()?.to_owned()));
    let headers = headers.iter().filter_map(to_pair).collect();
    ApiResponse { status: reply.status.as_u16(), headers, body, rest, denial, ..ApiResponse::default() }
}

/// A buffered body, compressed if the client accepts it.
async fn compressed_body(bytes: Vec<u8>, gzip: bool, headers: &mut HeaderMap) -> ResponseBody {
    if !gzip || bytes.is_empty() {
        return whole(bytes);
    }
    let plain = Bytes::from(bytes);
    let source = plain.clone();
    let compressed = if plain.len() <= COMPRESS_INLINE {
        compress(&source)
    } else {
        blocking::run(move || compress(&source)).await.flatten()
    };
    full(encoded_or_plain(compressed.map(Bytes::from), true, &plain, headers))
}

/// The encoded body, or the plain one if encoding has failed.
fn encoded_or_plain(encoded: io::Result<Bytes>, gzip: bool, plain: &Bytes, headers: &mut HeaderMap) -> Bytes {
    match encoded {
        Ok(encoded) => {
            if gzip {
                headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
            }
            encoded
        }
        Err(error) => {
            tracing::warn!(%error, "cannot encode a response, sending it as it is");
            plain.clone()
        }
    }
}

fn charged_bytes(bytes: Bytes, charge: Option<Box<MemoryCharge>>) -> Bytes {
    match charge {
        Some(charge) => charge.attach_to(bytes),
        None => bytes,
    }
}

fn whole(bytes: Vec<u8>) -> ResponseBody {
    full(Bytes::from(bytes))
}

fn full(bytes: Bytes) -> ResponseBody {
    Full::new(bytes).map_err(|never| never).boxed_unsync()
}

/// A streamed body.
fn streamed(content: mpsc::Receiver<io::Result<Bytes>>) -> ResponseBody {
    let frames = stream::unfold(content, async |mut content| {
        let frame = content.recv().await?.map(Frame::data);
        Some((frame, content))
    });
    StreamBody::new(frames).boxed_unsync()
}

/// A stream that ends by itself, when the client disconnects, or when the agent stops.
fn endless(content: BoxStream<'static, Bytes>, shutdown: CancellationToken) -> ResponseBody {
    let frames = content.map(|bytes| Ok(Frame::data(bytes))).take_until(shutdown.cancelled_owned());
    StreamBody::new(frames).boxed_unsync()
}

/// Redirects to another spelling of the path.
pub fn redirect(location: &str, get: bool) -> Reply {
    let reply = Reply::empty().with_status(StatusCode::MOVED_PERMANENTLY).with_header("location", location);
    if !get {
        return reply;
    }
    let escaped = location.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&#34;");
    let page = format!("<a href=\"{escaped}\">Moved Permanently</a>.\n\n");
    Reply { body: ReplyBody::Text(Cow::Borrowed("text/html; charset=utf-8"), page.into_bytes()), ..reply }
}

/// The reply to an `OPTIONS` request.
pub(crate) fn options_reply(methods: &str) -> Reply {
    Reply::empty().with_header("allow", methods)
}

/// Whether the client accepts JSON.
pub fn accepts_json(headers: &HeaderMap) -> bool {
    request_headers::text(headers, &ACCEPT).contains("json")
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use http::{HeaderMap, HeaderValue, header::ACCEPT_ENCODING};
    use http_body_util::BodyExt;
    use serde_json::json;
    use tokio::sync::mpsc;
    use tokio_util::sync::CancellationToken;

    use super::{ReplyBody, ResponseFormat, accepts_gzip, build};
    use crate::{
        Options,
        reply::{ApiError, CacheStatus, Consistency, QueryMeta, Reply},
    };

    #[test]
    fn who_takes_gzip() {
        for (header, expected) in [
            ("gzip", true),
            ("deflate, GZIP;q=0.5", true),
            ("*", true),
            ("identity", false),
            ("gzip;q=0", false),
            ("gzip; q=0.0", false),
            ("x-gzip", false),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(ACCEPT_ENCODING, HeaderValue::from_static(header));
            assert_eq!(accepts_gzip(&headers), expected, "{header}");
        }
        assert!(!accepts_gzip(&HeaderMap::new()));
    }

    async fn response_parts(
        outcome: Result<Reply, ApiError>,
        gzip: bool,
        options: &Options,
    ) -> (u16, HeaderMap, Vec<u8>) {
        let format = ResponseFormat { pretty: false, gzip };
        let response = build(outcome, format, options, &CancellationToken::new()).await;
        let (head, body) = response.into_parts();
        (head.status.as_u16(), head.headers, body.collect().await.unwrap().to_bytes().to_vec())
    }

    #[tokio::test]
    async fn a_read_carries_its_headers() {
        let meta = QueryMeta {
            index: 7,
            known_leader: true,
            last_contact: Duration::from_millis(1500),
            consistency: Consistency::Stale,
            cache: Some(CacheStatus { hit: true, age: Duration::from_secs(3) }),
        };
        let reply = Reply::json(&json!([])).unwrap().with_meta(meta);
        let options = Options {
            response_headers: vec![("X-Extra".into(), "yes".into()), ("bad name".into(), "x".into())],
            translate_wan_addrs: true,
            ..Options::default()
        };
        let (status, headers, body) = response_parts(Ok(reply), false, &options).await;
        assert_eq!((status, body.as_slice()), (200, b"[]".as_slice()));
        for (name, value) in [
            ("content-type", "application/json"),
            ("vary", "Accept-Encoding"),
            ("x-consul-index", "7"),
            ("x-consul-knownleader", "true"),
            ("x-consul-lastcontact", "1500"),
            ("x-consul-effective-consistency", "stale"),
            ("x-cache", "HIT"),
            ("age", "3"),
            ("x-extra", "yes"),
            ("x-consul-translate-addresses", "true"),
        ] {
            assert_eq!(headers[name], value);
        }
    }

    #[tokio::test]
    async fn failures() {
        let (status, headers, body) = response_parts(
            Err(ApiError::internal("No path to datacenter").with_read_headers()),
            false,
            &Options::default(),
        )
        .await;
        assert_eq!((status, body.as_slice()), (500, b"No path to datacenter".as_slice()));
        assert_eq!(headers["content-type"], "text/plain; charset=utf-8");
        assert_eq!(headers["x-consul-index"], "1");
        assert_eq!(headers["x-consul-knownleader"], "false");
        let (status, headers, body) = response_parts(Err(ApiError::not_found()), true, &Options::default()).await;
        assert_eq!((status, body.len(), headers.get("content-type")), (404, 0, None));
        assert_eq!(headers.get("content-encoding"), None);
    }

    #[tokio::test]
    async fn a_file_that_cannot_be_read_to_its_end_does_not_look_whole() {
        for (last, is_whole) in [(Ok("b".into()), true), (Err(std::io::Error::other("the disk is gone")), false)] {
            let (sender, content) = mpsc::channel(2);
            sender.send(Ok("a".into())).await.unwrap();
            sender.send(last).await.unwrap();
            drop(sender);
            let reply = Reply { body: ReplyBody::Stream("application/x-gzip".into(), content), ..Reply::empty() };
            let format = ResponseFormat { pretty: true, gzip: true };
            let response = build(Ok(reply), format, &Options::default(), &CancellationToken::new()).await;
            assert_eq!(response.headers()["content-type"], "application/x-gzip");
            assert_eq!(response.headers().get("content-encoding"), None);
            assert_eq!(response.into_body().collect().await.is_ok(), is_whole);
        }
    }

    #[tokio::test]
    async fn small_and_large_answers_are_compressed() {
        use std::io::Read as _;
        for size in [10, 200_000] {
            let value = json!("x".repeat(size));
            let (_, headers, body) = response_parts(Reply::json(&value), true, &Options::default()).await;
            assert_eq!(headers["content-encoding"], "gzip");
            let mut text = String::new();
            flate2::read::GzDecoder::new(body.as_slice()).read_to_string(&mut text).unwrap();
            assert_eq!(text, value.to_string());
        }
    }
}
