//! The data that acts as a register, and how a read shows its value.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::Value as Json;
use usher_tests::{
    http::Response,
    linearizability::{RegisterKey, RegisterValue},
};

/// The value of a pair whose keys differ. No client writes it.
const TORN: RegisterValue = Some(u32::MAX);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RegisterKind {
    Key,
    /// Two keys that transactions change together.
    Pair,
    /// A key whose value counts while a session holds it.
    Lock,
    /// An instance with the value in its metadata.
    Service,
}

impl RegisterKind {
    pub(super) const ALL: [Self; 4] = [Self::Key, Self::Pair, Self::Lock, Self::Service];
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Register {
    pub(super) kind: RegisterKind,
    /// Each generation has new registers, since every write without a result doubles the search for an order.
    pub(super) generation: u8,
}

impl Register {
    pub(super) const GENERATIONS: u8 = 64;

    pub(super) fn key(self) -> RegisterKey {
        self.kind as u8 * Self::GENERATIONS + self.generation
    }

    pub(super) fn name(self) -> String {
        format!("register-{}", self.key())
    }

    pub(super) fn key_path(self, query: &str) -> String {
        format!("/v1/kv/{}?{query}", self.name())
    }

    /// `mode` is the parameter of a consistency mode, or empty.
    pub(super) fn read_path(self, mode: &str) -> String {
        match self.kind {
            RegisterKind::Key | RegisterKind::Lock => self.key_path(mode),
            RegisterKind::Pair => format!("/v1/kv/{}/?recurse&{mode}", self.name()),
            RegisterKind::Service => format!("/v1/health/service/{}?{mode}", self.name()),
        }
    }

    /// The value and the index of its key in the response to a read; `None` for an error.
    pub(super) fn parse(self, response: &Response) -> Option<(RegisterValue, u64)> {
        let items = match response.status {
            200 => response.json(),
            404 => return Some((None, 0)),
            _ => return None,
        };
        let first = &items[0];
        let value = match self.kind {
            RegisterKind::Service => first["Service"]["Meta"]["value"].as_str().map(number),
            RegisterKind::Lock if first["Session"].is_null() => None,
            RegisterKind::Pair if first["Value"] != items[1]["Value"] => TORN,
            RegisterKind::Key | RegisterKind::Lock | RegisterKind::Pair => Some(key_value(first)),
        };
        Some((value, first["ModifyIndex"].as_u64().unwrap_or_default()))
    }
}

fn key_value(pair: &Json) -> u32 {
    let bytes = STANDARD.decode(pair["Value"].as_str().expect("a key has a value")).expect("a value is Base64");
    number(&String::from_utf8_lossy(&bytes))
}

fn number(text: &str) -> u32 {
    text.trim().parse().expect("a value is a number")
}
