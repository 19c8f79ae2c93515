//! Runs an HTTP step: sends the request and any concurrent ones, and records the response's status, selected headers
//! and body.

use std::{
    io::{self, Read as _},
    thread,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use flate2::read::GzDecoder;
use serde_json::{Map, Value};

use super::{Observation, body_view, tls, unhex};
use crate::{
    conformance::{
        bindings::{Bindings, SavedValue},
        case::{CaseStep, ConcurrentRequest},
        sandbox::Sandbox,
        text::body_json,
    },
    http::{Request, Response},
};

/// Response headers that are always recorded.
const HEADERS: [&str; 11] = [
    "Content-Type",
    "Content-Encoding",
    "X-Consul-Index",
    "X-Consul-KnownLeader",
    "X-Consul-LastContact",
    "X-Consul-Effective-Consistency",
    "X-Consul-Translate-Addresses",
    "X-Consul-ContentHash",
    "X-Cache",
    "Allow",
    "Location",
];

/// The request header with the token's secret.
pub(crate) const TOKEN: &str = "X-Consul-Token";

/// Maximum size of a decompressed body.
const MAX_UNPACKED: u64 = 64 << 20;

pub(super) fn observe(sandbox: &mut Sandbox, step: &CaseStep, line: &str) -> anyhow::Result<Observation> {
    let mut request = request(&sandbox.bindings, step, line)?;
    request.headers.extend(sandbox.secret_of(step).map(|secret| (TOKEN.to_owned(), secret)));
    let http = sandbox.http();
    let start = Instant::now();
    let answer = thread::scope(|scope| {
        meanwhile(scope, sandbox, &step.during);
        let answer = match &step.tls {
            None => http.send(&request),
            Some(tls) => tls::send(sandbox, tls, &request),
        };
        (answer, start.elapsed())
    });
    match answer {
        (Ok(response), elapsed) => Ok(view(step, response, elapsed)),
        (Err(error), elapsed) => {
            if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) {
                sandbox.shorten_waits();
                return Ok(Observation::error("no answer"));
            }
            Ok(match step.tls.as_ref().and_then(|_| tls::refused(&error)) {
                None => Observation::error(error.to_string()),
                Some(whose) => {
                    let mut seen = Observation { elapsed, ..Observation::default() };
                    seen.set("refused", whose);
                    seen
                }
            })
        }
    }
}

/// Sends the concurrent requests of a step, each after its own delay.
pub(super) fn meanwhile<'scope>(
    scope: &'scope thread::Scope<'scope, '_>,
    sandbox: &Sandbox,
    during: &[ConcurrentRequest],
) {
    let bindings = &sandbox.bindings;
    for later in during {
        let mut request = Request::from_line(&bindings.text(&later.http));
        request.body = later.body.as_ref().map(|body| json_body(bindings, body));
        let (http, pause) = (sandbox.http_of(later.at.as_deref()), Duration::from_secs_f64(later.after));
        scope.spawn(move || {
            thread::sleep(pause); // the recorded delay
            let _ = http.send(&request); // the waiting step sees its effect what the waiting step sees
        });
    }
}

fn request(bindings: &Bindings, step: &CaseStep, line: &str) -> anyhow::Result<Request> {
    let mut request = Request::from_line(&bindings.text(line));
    request.headers = step.headers.iter().map(|(name, value)| (name.clone(), bindings.text(value))).collect();
    request.body = body(bindings, step)?;
    request.chunked = step.chunked;
    request.timeout = step.timeout.map(Duration::from_secs_f64);
    Ok(request)
}

fn body(bindings: &Bindings, step: &CaseStep) -> anyhow::Result<Option<Vec<u8>>> {
    if let Some(name) = &step.body_from {
        return match bindings.vars.get(name) {
            Some(SavedValue::Bytes(bytes)) => Ok(Some(bytes.clone())),
            _ => anyhow::bail!("no body was saved as {name}"),
        };
    }
    if let Some(hex) = &step.body_hex {
        return unhex(hex).map(Some);
    }
    if let Some((text, length)) = &step.body_repeat {
        anyhow::ensure!(!text.is_empty(), "nothing to repeat");
        return Ok(Some(text.bytes().cycle().take(*length).collect()));
    }
    Ok(step.body.as_ref().map(|body| json_body(bindings, body)))
}

/// Encodes a request body: strings unchanged, other values as JSON.
fn json_body(bindings: &Bindings, body: &Value) -> Vec<u8> {
    match bindings.value(body) {
        Value::String(text) => text.into_bytes(),
        other => body_json(&other),
    }
}

fn view(step: &CaseStep, response: Response, elapsed: Duration) -> Observation {
    let mut seen = Observation { elapsed, raw: response.body.clone(), ..Observation::default() };
    let wanted = HEADERS.iter().copied().chain(step.want_headers.iter().map(String::as_str));
    let headers: Map<String, Value> =
        wanted.filter_map(|name| Some((name.to_owned(), response.header(name)?.into()))).collect();
    seen.set("status", response.status);
    seen.set("headers", headers);
    let kind = response.header("Content-Type").unwrap_or_default().to_owned();
    let packed = response.header("Content-Encoding") == Some("gzip");
    seen.headers = response.headers.into_iter().map(|(name, value)| (name.to_lowercase(), value)).collect();
    let body = if packed { unpack(&response.body) } else { Ok(response.body) };
    match body {
        Ok(body) => body_view(&mut seen, &body, &kind, step.view),
        Err(error) => seen.set("error", format!("{error:#}")),
    }
    seen
}

fn unpack(body: &[u8]) -> anyhow::Result<Vec<u8>> {
    let mut unpacked = Vec::new();
    GzDecoder::new(body).take(MAX_UNPACKED).read_to_end(&mut unpacked).context("bad gzip body")?;
    Ok(unpacked)
}
