//! Limits of the metadata of nodes and instances. They are Consul's, but the keys of instances may have dots.

use std::{borrow::Cow, collections::BTreeMap};

use crate::Service;

pub const MAX_META_PAIRS: usize = 64;
const MAX_META_KEY_BYTES: usize = 128;
const MAX_META_VALUE_BYTES: usize = 512;
/// Prefix of metadata keys that are reserved for the system.
const RESERVED_META_PREFIX: &str = "consul-";
/// Metadata key that lists, with commas, the keys that TXT records have for every client.
pub const PUBLISH_META_KEY: &str = "dns-publish";
/// Metadata key with which an instance chooses the label of its stable name.
pub const LABEL_META_KEY: &str = "dns-label";
/// Metadata key with the name of the program that has registered an instance or a node.
pub const SOURCE_META_KEY: &str = "external-source";
/// Longest DNS label (RFC 1035 section 2.3.4).
pub const MAX_LABEL_BYTES: usize = 63;

/// The kind of entry that has the metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetaOwner {
    Node,
    Instance,
}

impl Service {
    /// Whether this pair may be added to the instance's metadata, whatever the version of the servers.
    pub fn may_add_meta(&self, key: &str, value: &str) -> bool {
        let has_room = self.meta.len() < MAX_META_PAIRS || self.meta.contains_key(key);
        has_room && !key.starts_with(RESERVED_META_PREFIX) && validate_meta_pair(key, value, MetaOwner::Node).is_ok()
    }

    /// The metadata that DNS may return.
    pub fn public_meta(&self) -> Cow<'_, BTreeMap<String, String>> {
        let mut meta = Cow::Borrowed(&self.meta);
        for key in self.private_meta.iter().map(String::as_str).chain([PUBLISH_META_KEY]) {
            if meta.contains_key(key) {
                meta.to_mut().remove(key);
            }
        }
        meta
    }

    /// Whether [`PUBLISH_META_KEY`] lists this key.
    pub fn publishes_meta(&self, key: &str) -> bool {
        self.meta.get(PUBLISH_META_KEY).is_some_and(|keys| keys.split(',').any(|it| it.trim() == key))
    }

    /// The value of [`LABEL_META_KEY`], if it is valid.
    pub fn chosen_label(&self) -> Option<&str> {
        self.meta.get(LABEL_META_KEY).map(String::as_str).filter(|label| is_stable_label(label))
    }
}

/// Whether a text can be the first label of a stable name (RFC 1123 section 2.1).
pub fn is_stable_label(text: &str) -> bool {
    let has_valid_bytes = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    has_valid_bytes && (1..=MAX_LABEL_BYTES).contains(&text.len()) && !text.starts_with('-') && !text.ends_with('-')
}

/// The error names the pair.
pub fn validate_meta(meta: &BTreeMap<String, String>, owner: MetaOwner) -> Result<(), String> {
    if meta.len() > MAX_META_PAIRS {
        return Err(format!("Node metadata cannot contain more than {MAX_META_PAIRS} key/value pairs"));
    }
    for (key, value) in meta {
        if key.starts_with(RESERVED_META_PREFIX) {
            let reason = format!("Key prefix '{RESERVED_META_PREFIX}' is reserved for internal use");
            return Err(meta_pair_error(key, value, &reason));
        }
        validate_meta_pair(key, value, owner)?;
    }
    Ok(())
}

fn meta_pair_error(key: &str, value: &str, reason: &str) -> String {
    format!("Couldn't load metadata pair ('{key}', '{value}'): {reason}")
}

/// Checks a metadata pair, apart from the reserved prefix.
pub fn validate_meta_pair(key: &str, value: &str, owner: MetaOwner) -> Result<(), String> {
    let refused = |reason: &str| Err(meta_pair_error(key, value, reason));
    if key.is_empty() {
        return refused("Key cannot be blank");
    }
    let is_allowed = |byte: u8| {
        byte.is_ascii_alphanumeric() || matches!((byte, owner), (b'-' | b'_', _) | (b'.', MetaOwner::Instance))
    };
    if !key.bytes().all(is_allowed) {
        return refused("Key contains invalid characters");
    }
    if key.len() > MAX_META_KEY_BYTES {
        return refused(&format!("Key is too long (limit: {MAX_META_KEY_BYTES} characters)"));
    }
    if value.len() > MAX_META_VALUE_BYTES {
        return refused(&format!("Value is too long (limit: {MAX_META_VALUE_BYTES} characters)"));
    }
    Ok(())
}
