//! Limits of the metadata of instances, which are Consul's.

use crate::Service;

/// Maximum number of metadata pairs of an instance.
const MAX_META_PAIRS: usize = 64;
/// Maximum length of a metadata key, in bytes.
const MAX_META_KEY_BYTES: usize = 128;
/// Maximum length of a metadata value, in bytes.
const MAX_META_VALUE_BYTES: usize = 512;
/// Prefix of metadata keys that are reserved for the system.
const RESERVED_META_PREFIX: &str = "consul-";

impl Service {
    /// Whether this pair may be added to the instance's metadata.
    pub fn may_add_meta(&self, key: &str, value: &str) -> bool {
        let has_room = self.meta.len() < MAX_META_PAIRS || self.meta.contains_key(key);
        has_room && !key.starts_with(RESERVED_META_PREFIX) && validate_meta_pair(key, value).is_ok()
    }
}

pub fn validate_service_meta(service: &Service) -> Result<(), String> {
    if service.meta.len() > MAX_META_PAIRS {
        return Err(format!("Node metadata cannot contain more than {MAX_META_PAIRS} key/value pairs"));
    }
    for (key, value) in &service.meta {
        if key.starts_with(RESERVED_META_PREFIX) {
            let reason = format!("Key prefix '{RESERVED_META_PREFIX}' is reserved for internal use");
            return Err(meta_pair_error(key, value, &reason));
        }
        validate_meta_pair(key, value)?;
    }
    Ok(())
}

fn meta_pair_error(key: &str, value: &str, reason: &str) -> String {
    format!("Couldn't load metadata pair ('{key}', '{value}'): {reason}")
}

/// Checks a metadata pair, apart from the reserved prefix.
pub fn validate_meta_pair(key: &str, value: &str) -> Result<(), String> {
    let refused = |reason: &str| Err(meta_pair_error(key, value, reason));
    if key.is_empty() {
        return refused("Key cannot be blank");
    }
    if !key.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_')) {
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
