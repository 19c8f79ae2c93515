//! The ways to an operation: plain routes, transactions, Eureka's API, DNS updates and prepared queries.

use std::time::{SystemTime, UNIX_EPOCH};

use aws_lc_rs::hmac;
use serde_json::{Value, json};

/// Secret of the TSIG key `k`.
pub(super) const TSIG_SECRET: &[u8] = b"01234567890123456789012345678901";

#[derive(Clone, Debug)]
pub(super) struct AccessPath {
    /// The variant of the product's enum that it uses, such as `Node Set`. Empty for a plain route.
    pub(super) covers: String,
    pub(super) request: PathRequest,
}

#[derive(Clone, Debug)]
pub(super) enum PathRequest {
    Http {
        line: String,
        body: Value,
    },
    DnsUpdate {
        change: &'static str,
        record: &'static str,
    },
    /// The prepared query `q` over DNS.
    DnsQuery,
    /// A prepared query with a token of its own, beside the caller's. The one that must not count permits all or nothing.
    QueryWithToken {
        is_over_dns: bool,
        is_other_permitted: bool,
    },
}

pub(super) fn route(line: &str, body: Value) -> AccessPath {
    AccessPath { covers: String::new(), request: PathRequest::Http { line: line.to_owned(), body } }
}

pub(super) fn transaction(kind: &str, verb: &str, mut fields: Value) -> AccessPath {
    let dashed: String = verb.chars().flat_map(|it| it.is_uppercase().then_some('-').into_iter().chain([it])).collect();
    fields["Verb"] = dashed[1..].to_lowercase().into();
    AccessPath { covers: format!("{kind} {verb}"), ..route("PUT /v1/txn", json!([{kind: fields}])) }
}

pub(super) fn eureka(path: &str, line: &str, body: Value) -> AccessPath {
    AccessPath { covers: format!("Eureka {path}"), ..route(line, body) }
}

/// `record` is `NAME TYPE`, without the domain.
pub(super) fn dns_update(change: &'static str, record: &'static str) -> AccessPath {
    AccessPath { covers: format!("DNS {change}"), request: PathRequest::DnsUpdate { change, record } }
}

pub(super) fn query_executions() -> Vec<AccessPath> {
    let with_token = [false, true].into_iter().flat_map(|is_over_dns| {
        [false, true].map(|is_other_permitted| PathRequest::QueryWithToken { is_over_dns, is_other_permitted })
    });
    with_token.chain([PathRequest::DnsQuery]).map(|request| AccessPath { covers: String::new(), request }).collect()
}

impl AccessPath {
    /// The same transaction with a write, which takes it through the Raft log. `None` for other ways.
    pub(super) fn beside_a_write(&self) -> Option<Self> {
        let PathRequest::Http { line, body: Value::Array(operations) } = &self.request else { return None };
        Some(route(line, json!([{"KV": {"Verb": "set", "Key": "scratch"}}, operations[0]])))
    }
}

/// A signed UPDATE with one change (RFC 2136 2.5). `Create` and `Remove` have the fixture's data, and `Add` has other data.
pub(super) fn update_message(change: &str, record: &str) -> Vec<u8> {
    let (name, rtype) = record.split_once(' ').unwrap();
    // Valid both as an address and as a string of three bytes.
    let (class, data): (u8, &[u8]) = match change {
        "Create" => (1, b"\x03old"),
        "Add" => (1, b"\x03new"),
        "Remove" => (254, b"\x03old"),
        "Clear" => (255, b""),
        other => panic!("unknown change {other}"),
    };
    let header = b"\x12\x34\x28\0\0\x01\0\0\0\x01\0\0";
    let zone = b"\x06consul\0\0\x06\0\x01";
    let labels: Vec<u8> = name.split('.').flat_map(|label| [&[label.len() as u8], label.as_bytes()].concat()).collect();
    let fields = [0, if rtype == "A" { 1 } else { 16 }, 0, class, 0, 0, 0, 0, 0, data.len() as u8];
    sign([&header[..], zone, &labels, b"\x06consul\0", &fields, data].concat())
}

/// Appends a TSIG record (RFC 8945 4.2 and 4.3.3).
fn sign(mut message: Vec<u8>) -> Vec<u8> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs().to_be_bytes();
    let key_name = b"\x01k\0";
    let class_and_ttl = b"\0\xff\0\0\0\0";
    let algorithm_and_time = [b"\x0bhmac-sha256\0", &now[2..], &300_u16.to_be_bytes()].concat();
    let no_error = [0; 4];
    let signed = [&message[..], key_name, class_and_ttl, &algorithm_and_time, &no_error].concat();
    let mac = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, TSIG_SECRET), &signed);
    let data = [&algorithm_and_time[..], &[0, 32], mac.as_ref(), &message[..2], &no_error].concat();
    message[11] = 1; // ARCOUNT
    [&message[..], key_name, &[0, 250], class_and_ttl, &[0, data.len() as u8], &data].concat()
}
