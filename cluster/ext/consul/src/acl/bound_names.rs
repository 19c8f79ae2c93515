//! The names that binding rules compute: which are valid, and which role or policy they stand for. Pure.

use usher_catalog::{CatalogState, acl::BindType};
use uuid::Uuid;

/// Longest name, in bytes.
const MAX_NAME_BYTES: usize = 256;

/// A name that an object of this kind cannot have.
#[derive(Debug, thiserror::Error)]
#[error("the name {name:?} is invalid: it has 1 to {MAX_NAME_BYTES} {expected}")]
pub(super) struct InvalidBoundName {
    name: String,
    expected: &'static str,
}

/// Checks a computed name. That of an identity begins and ends with a letter or a digit, so `${value.a}-${value.b}` gives
/// none if a claim is missing.
pub(super) fn validate(kind: BindType, name: &str) -> Result<(), InvalidBoundName> {
    let (punctuation, is_identity, expected) = match kind {
        BindType::Service => ("-_", true, "letters and digits, with '-' and '_' only between them"),
        BindType::Node => ("-_.", true, "letters and digits, with '-', '_' and '.' only between them"),
        BindType::Role => ("-_", false, "letters, digits, '-' and '_'"),
        BindType::Policy | BindType::TemplatedPolicy => ("-_/", false, "letters, digits, '-', '_' and '/'"),
    };
    let is_punctuation = |c: char| punctuation.contains(c);
    let is_valid = (1..=MAX_NAME_BYTES).contains(&name.len())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || is_punctuation(c))
        && !(is_identity && name.trim_matches(is_punctuation) != name);
    is_valid.ok_or_else(|| InvalidBoundName { name: name.to_owned(), expected })
}

/// The role with this name, or else the only one whose name differs in case alone.
pub(super) fn find_role(state: &CatalogState, name: &str) -> Option<Uuid> {
    let in_any_case = || only_match(state.roles().value.iter().map(|role| (role.name.as_str(), role.id)), name);
    state.role_named(name).value.map(|role| role.id).or_else(in_any_case)
}

/// The same for policies.
pub(super) fn find_policy(state: &CatalogState, name: &str) -> Option<Uuid> {
    let in_any_case =
        || only_match(state.policies().value.iter().map(|policy| (policy.name.as_str(), policy.id)), name);
    state.policy_named(name).value.map(|policy| policy.id).or_else(in_any_case)
}

fn only_match<'a>(objects: impl Iterator<Item = (&'a str, Uuid)>, name: &str) -> Option<Uuid> {
    let mut matches = objects.filter(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, id)| id);
    match (matches.next(), matches.next()) {
        (Some(only), None) => Some(only),
        _ => None,
    }
}
