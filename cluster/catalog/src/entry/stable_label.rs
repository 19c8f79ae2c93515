//! The label of an instance in its stable name, `LABEL.SERVICE.instance.consul`.
//!
//! Clusters store these names for good, and certificates have them. The rule must therefore never change.

use sha2::{Digest as _, Sha256};

use super::ServiceInstance;

/// Longest DNS label (RFC 1035 section 2.3.4).
const MAX_LABEL: usize = 63;
/// Bytes of the `-` and the hash that end a derived label.
const SUFFIX_LEN: usize = 9;

impl ServiceInstance {
    /// Its ID as a host label. If that is merely the name of its service, the name of its node is used instead.
    pub fn stable_label(&self) -> String {
        let has_default_id = self.service.id.eq_ignore_ascii_case(&self.service.name);
        host_label(if has_default_id { &self.node.name } else { &self.service.id })
    }

    /// Its stable name below a domain such as `instance.consul`.
    pub fn stable_name(&self, domain: &str) -> String {
        format!("{}.{}.{domain}", self.stable_label(), self.service.name.to_ascii_lowercase())
    }
}

/// The text in lower case, if it is a host label (RFC 1123 section 2.1). Otherwise its words, and a hash that keeps similar
/// texts apart.
fn host_label(text: &str) -> String {
    let text = text.to_ascii_lowercase();
    let has_valid_bytes = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    if has_valid_bytes && (1..=MAX_LABEL).contains(&text.len()) && !text.starts_with('-') && !text.ends_with('-') {
        return text;
    }
    let words = text.split(|it: char| !it.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let mut head = words.collect::<Vec<_>>().join("-");
    head.truncate(MAX_LABEL - SUFFIX_LEN);
    let [a, b, c, d, ..]: [u8; 32] = Sha256::digest(&text).into();
    let hash = u32::from_be_bytes([a, b, c, d]);
    match head.trim_end_matches('-') {
        "" => format!("{hash:08x}"),
        head => format!("{head}-{hash:08x}"),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The hashes are those of `sha256sum`.
    #[test]
    fn the_rule_is_fixed() {
        for (text, label) in [
            ("DB-1", "db-1"),
            ("a--b", "a--b"),
            ("main/pg1", "main-pg1-d20e8a49"),
            ("Main_pg1", "main-pg1-cc87fe3a"),
            ("db1.example.com", "db1-example-com-fb7c54df"),
            ("-a", "a-c2748917"),
            ("::", "71546855"),
            (
                "_nomad-task-5a8b1c2d-1234-5678-9abc-def012345678-group-api-web-http",
                "nomad-task-5a8b1c2d-1234-5678-9abc-def012345678-group-c3eedb33",
            ),
        ] {
            assert_eq!(host_label(text), label, "{text}");
        }
    }

    proptest! {
        #[test]
        fn any_text_becomes_a_label_that_stays_as_it_is(text in "[a-c._-]{0,80}|.{0,80}") {
            let label = host_label(&text);
            prop_assert!(regex::Regex::new("^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$").unwrap().is_match(&label), "{label}");
            prop_assert_eq!(host_label(&label), label);
        }
    }
}
