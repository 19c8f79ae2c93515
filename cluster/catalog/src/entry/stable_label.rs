//! The label of an instance in its stable name, `LABEL.SERVICE.instance.consul`.
//!
//! Clusters store these names for good, and certificates have them. The rule must therefore never change.

use sha2::{Digest as _, Sha256};
use usher_model::service::meta::{MAX_LABEL_BYTES, is_stable_label};

use super::ServiceInstance;

/// Bytes of the `-` and the hash that end a derived label.
const SUFFIX_LEN: usize = 9;

impl ServiceInstance {
    /// The label that it has chosen, or else that of its ID.
    pub fn stable_label(&self) -> String {
        host_label(self.label_source())
    }

    /// The label of its ID, if it has chosen another one. That stays a name of it.
    pub fn second_label(&self) -> Option<String> {
        let chosen = self.service.chosen_label()?;
        Some(host_label(self.id_source())).filter(|label| !label.eq_ignore_ascii_case(chosen))
    }

    /// The text that becomes its label. Texts that differ only in case give the same one.
    pub fn label_source(&self) -> &str {
        self.service.chosen_label().unwrap_or_else(|| self.id_source())
    }

    /// Its ID. If that is merely the name of its service, the name of its node is used instead.
    fn id_source(&self) -> &str {
        if self.has_default_id() { &self.node.name } else { &self.service.id }
    }

    pub(crate) fn has_default_id(&self) -> bool {
        self.service.id.eq_ignore_ascii_case(&self.service.name)
    }

    /// The label in the reverse name of its own address, while that cannot be another program's.
    pub fn reverse_label(&self) -> Option<&str> {
        let label = self.service.chosen_label()?;
        (!self.standing.is_withdrawn && !self.standing.is_on_dead_host()).then_some(label)
    }

    /// Its stable name below a domain such as `instance.consul`.
    pub fn stable_name(&self, domain: &str) -> String {
        format!("{}.{}.{domain}", self.stable_label(), self.service.name.to_ascii_lowercase())
    }
}

/// The text in lower case, if it is a host label (RFC 1123 section 2.1). Otherwise its words, and a hash that keeps similar
/// texts apart.
pub fn host_label(text: &str) -> String {
    let text = text.to_ascii_lowercase();
    if is_stable_label(&text) {
        return text;
    }
    let words = text.split(|it: char| !it.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let mut head = words.collect::<Vec<_>>().join("-");
    head.truncate(MAX_LABEL_BYTES - SUFFIX_LEN);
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
