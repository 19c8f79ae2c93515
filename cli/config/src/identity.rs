//! Names and IDs: of the node, its datacenter, its metadata, and of users and groups on the host.

use std::{collections::BTreeMap, path::Path};

use usher_model::service::meta::{MetaOwner, validate_meta};
use usher_platform::{datadir::default_node_name, host};

use super::{ConfigError, Warning};

/// Maximum length of a DNS label in bytes.
const MAX_LABEL: usize = 63;

/// Validates a datacenter's name and returns it in lower case.
pub(crate) fn datacenter(name: &str) -> Result<String, ConfigError> {
    if name.is_empty() {
        return Err(ConfigError::Invalid("datacenter cannot be empty".into()));
    }
    datacenter_in("datacenter", name)
}

/// Validates the name of the primary datacenter, which is empty if it is not set, and returns it in lower case.
pub(crate) fn primary_datacenter(name: &str) -> Result<String, ConfigError> {
    datacenter_in("primary_datacenter", name)
}

fn datacenter_in(key: &str, name: &str) -> Result<String, ConfigError> {
    let name = name.to_lowercase();
    if !name.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'_' || b == b'-') {
        return Err(ConfigError::Invalid(format!("{key} cannot be \"{name}\". Please use only [a-z0-9-_]")));
    }
    Ok(name)
}

/// The configured node name, or the default one. A name that DNS cannot return causes a warning.
pub(crate) fn node_name(
    given: &str,
    data_dir: Option<&Path>,
    has_configured_id: bool,
    warnings: &mut Vec<Warning>,
) -> Result<String, ConfigError> {
    let mut name = given.trim().to_owned();
    if name.is_empty() {
        name = default_node_name(data_dir, has_configured_id)?;
    }
    if name.is_empty() {
        return Err(ConfigError::Invalid("node_name cannot be empty".into()));
    }
    if !name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-') {
        warnings.push(Warning(format!(
            "Node name \"{name}\" will not be discoverable via DNS due to invalid characters. \
             Valid characters include all alpha-numerics and dashes."
        )));
    } else if name.len() > MAX_LABEL {
        warnings.push(Warning(format!(
            "Node name \"{name}\" will not be discoverable via DNS due to it being too long. \
             Valid lengths are between 1 and 63 bytes."
        )));
    }
    Ok(name)
}

/// Validates a node ID, which is a UUID, and returns it in lower case. `None` if it is not set.
pub(crate) fn node_id(given: &str) -> Result<Option<String>, ConfigError> {
    if given.is_empty() {
        return Ok(None);
    }
    let id = given.to_ascii_lowercase();
    if id.len() != 36 || uuid::Uuid::try_parse(&id).is_err() {
        return Err(ConfigError::Invalid(format!("node_id \"{given}\" is not a UUID")));
    }
    Ok(Some(id))
}

/// Checks a node's metadata against Consul's limits.
pub(crate) fn check_node_meta(meta: &BTreeMap<String, String>) -> Result<(), ConfigError> {
    validate_meta(meta, MetaOwner::Node)
        .map_err(|problem| ConfigError::Invalid(format!("node_meta invalid: {problem}")))
}

/// ID of a user, given as a number or a name.
pub(crate) fn user(text: &str) -> Result<Option<u32>, ConfigError> {
    account(text, host::user_id, "unix_sockets.user")
}

/// ID of a group, given as a number or a name.
pub(crate) fn group(text: &str) -> Result<Option<u32>, ConfigError> {
    account(text, host::group_id, "unix_sockets.group")
}

fn account(text: &str, id_of: fn(&str) -> Option<u32>, key: &str) -> Result<Option<u32>, ConfigError> {
    if text.is_empty() {
        return Ok(None);
    }
    if let Ok(id) = text.parse() {
        return Ok(Some(id));
    }
    match id_of(text) {
        Some(id) => Ok(Some(id)),
        None => Err(ConfigError::Invalid(format!("{key}: \"{text}\" is not known on this host"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn datacenters() {
        assert_eq!(datacenter("DC-East_1").unwrap(), "dc-east_1");
        for (name, problem) in [
            ("", "datacenter cannot be empty"),
            ("DC One!", "datacenter cannot be \"dc one!\". Please use only [a-z0-9-_]"),
            ("a.b", "datacenter cannot be \"a.b\". Please use only [a-z0-9-_]"),
        ] {
            assert_eq!(datacenter(name).unwrap_err().to_string(), problem);
        }
        assert_eq!(primary_datacenter("").unwrap(), "");
        assert_eq!(primary_datacenter("DC1").unwrap(), "dc1");
        let problem = primary_datacenter("{{ dc }}").unwrap_err().to_string();
        assert_eq!(problem, "primary_datacenter cannot be \"{{ dc }}\". Please use only [a-z0-9-_]");
    }

    #[test]
    fn names_that_dns_cannot_return_cause_warnings() {
        let mut warnings = Vec::new();
        assert_eq!(node_name(" n1 ", None, false, &mut warnings).unwrap(), "n1");
        assert!(warnings.is_empty());
        node_name("a b", None, false, &mut warnings).unwrap();
        node_name(&"x".repeat(64), None, false, &mut warnings).unwrap();
        assert!(warnings[0].0.contains("invalid characters") && warnings[1].0.contains("too long"));
        assert!(!node_name("", None, false, &mut warnings).unwrap().is_empty());
    }

    #[test]
    fn node_ids() {
        let id = "8C258007-15C9-E32C-F9BB-8C82174B630E";
        assert_eq!(node_id(id).unwrap().unwrap(), id.to_lowercase());
        assert_eq!(node_id("").unwrap(), None);
        for bad in ["x", "8c25800715c9e32cf9bb8c82174b630e", "8C258007-15C9-E32C-F9BB-8C82174B630G"] {
            assert!(node_id(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn node_metadata() {
        let problem = |key: &str, value: &str| {
            check_node_meta(&BTreeMap::from([(key.to_owned(), value.to_owned())])).err().map(|error| error.to_string())
        };
        assert_eq!(problem("a-b_C1", "any thing"), None);
        assert_eq!(
            problem("a b", "c").unwrap(),
            "node_meta invalid: Couldn't load metadata pair ('a b', 'c'): Key contains invalid characters"
        );
        assert!(problem("", "c").unwrap().ends_with("Key cannot be blank"));
        assert!(problem("consul-x", "c").unwrap().ends_with("reserved for internal use"));
        assert!(problem(&"k".repeat(129), "c").unwrap().contains("Key is too long"));
        assert!(problem("k", &"v".repeat(513)).unwrap().contains("Value is too long"));
        let many = (0..65).map(|n| (n.to_string(), String::new())).collect();
        assert!(check_node_meta(&many).is_err());
    }

    #[test]
    fn accounts_by_number_or_name() {
        assert_eq!(user("1234").unwrap(), Some(1234));
        assert!(user("no such user").unwrap_err().to_string().starts_with("unix_sockets.user"));
    }
}
