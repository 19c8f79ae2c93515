//! Targets for what clients of the HTTP API send: request lines, JSON, Eureka's registrations, and tokens.

use std::{
    io,
    pin::Pin,
    sync::LazyLock,
    task::{Context, Poll},
    time::{Duration, UNIX_EPOCH},
};

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use futures_util::FutureExt as _;
use serde::de::IgnoredAny;
use tokio::io::{AsyncRead, AsyncReadExt as _, ReadBuf};
use usher_consul::{fuzzing as api, fuzzing::JwtLogin};
use usher_eureka::fuzzing as eureka;
use usher_http::fuzzing::{decode_target, json_body, repair_request_line};
use usher_model::definition;
use usher_syntax::schema::InputSource;

use crate::{
    catalog::{self, SMALL_CATALOG},
    input::first_parts,
};

/// JSON after a byte that says what it is: a `c`onfiguration file, a `d`efinition for an agent, or any other body.
pub(crate) fn json(input: &[u8]) {
    match input {
        [b'c', file @ ..] => usher_config::fuzzing::json_file(&String::from_utf8_lossy(file)),
        [b'd', body @ ..] => {
            let Some((value, pretty)) = json_body(body) else { return };
            serde_json::from_slice::<IgnoredAny>(&pretty).expect("`?pretty` writes JSON");
            if let Ok(service) = definition::service_from_json(&value, InputSource::Api) {
                let _ = usher_local::validate_declared_service(&service, true);
                definition::service_to_json(&service);
            }
            if let Ok(check) = definition::check_from_json(&value, InputSource::Api) {
                let _ = usher_local::validate_declared_check(&check, true);
                definition::check_to_json(&check);
            }
        }
        [_, body @ ..] => _ = catalog::apply(api::commands_of_body(body)),
        [] => {}
    }
}

/// A registration in XML or JSON. Whatever it says, all other clients can parse the list of applications.
pub(crate) fn eureka(input: &[u8]) {
    let Some(command) = eureka::registration(input, &SMALL_CATALOG) else { return };
    let [json, xml] = eureka::listings(&catalog::apply([command])).map(|it| String::from_utf8(it).unwrap());
    serde_json::from_str::<IgnoredAny>(&json).unwrap_or_else(|error| panic!("{error}: {json}"));
    roxmltree::Document::parse(&xml).unwrap_or_else(|error| panic!("{error}: {xml}"));
}

static ISSUER_KEY: LazyLock<Ed25519KeyPair> = LazyLock::new(|| Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap());

/// An auth method's configuration, a token's header and claims, a binding rule's selector and name, and the issuer's
/// keys. Without keys it has the one that signs the token. Without a header the claims are the whole token.
pub(crate) fn jwt(input: &[u8]) {
    let [config, header, claims, selector, bind_name, key_set] = first_parts(input);
    let token = if header.is_empty() {
        String::from_utf8_lossy(claims).into_owned()
    } else {
        let message = format!("{}.{}", BASE64.encode(header), BASE64.encode(claims));
        format!("{message}.{}", BASE64.encode(ISSUER_KEY.sign(message.as_bytes())))
    };
    let public_key = BASE64.encode(ISSUER_KEY.public_key().as_ref());
    let own_key_set = format!(r#"{{"keys":[{{"kty":"OKP","crv":"Ed25519","x":"{public_key}"}}]}}"#);
    let login = JwtLogin {
        config,
        key_set: if key_set.is_empty() { own_key_set.as_bytes() } else { key_set },
        token: &token,
        selector: &String::from_utf8_lossy(selector),
        bind_name: &String::from_utf8_lossy(bind_name),
        now: UNIX_EPOCH + Duration::from_secs(1000),
    };
    login.bound_name();
}

/// A stream that arrives in chunks of one size.
struct ChunkedStream<'a> {
    rest: &'a [u8],
    chunk_size: usize,
}

impl AsyncRead for ChunkedStream<'_> {
    fn poll_read(mut self: Pin<&mut Self>, _: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let (chunk, rest) = self.rest.split_at(self.rest.len().min(self.chunk_size).min(buffer.remaining()));
        buffer.put_slice(chunk);
        self.rest = rest;
        Poll::Ready(Ok(()))
    }
}

fn repaired(stream: &[u8], chunk_size: usize) -> Vec<u8> {
    let (mut reader, mut read) = (repair_request_line(ChunkedStream { rest: stream, chunk_size }), Vec::new());
    reader.read_to_end(&mut read).now_or_never().unwrap().unwrap();
    read
}

/// The size of chunks in one byte, then the bytes of a connection. The repair does not depend on the chunks, changes
/// nothing after the first line, and nothing that the target means.
pub(crate) fn request_line(input: &[u8]) {
    // Of TLS, which begins with this byte, only the first chunk is looked at.
    let Some((chunk_size, stream)) = input.split_first().filter(|(_, stream)| !stream.starts_with(&[0x16])) else {
        return;
    };
    let read = repaired(stream, usize::from(*chunk_size).max(1));
    assert_eq!(read, repaired(stream, usize::MAX), "as if it came at once");
    assert_eq!(read, repaired(&read, usize::MAX), "there is nothing left to repair");
    let ((line, rest), (repaired_line, repaired_rest)) = (split_line(stream), split_line(&read));
    assert_eq!(rest, repaired_rest);
    let meaning = |line| decode_target(str::from_utf8(line).ok()?);
    if let Some(meant) = meaning(line) {
        assert_eq!(Some(meant), meaning(repaired_line));
    }
}

/// The first line that is not empty, and the rest.
fn split_line(stream: &[u8]) -> (&[u8], &[u8]) {
    let start = stream.iter().take_while(|byte| matches!(byte, b'\r' | b'\n')).count();
    stream.split_at(start + stream[start..].iter().take_while(|byte| **byte != b'\n').count())
}
