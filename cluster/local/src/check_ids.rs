//! The ids of checks that share the id of their definition with others. Pure.

use usher_model::{CheckId, ServiceId, fold_case, lease_check_id};

/// Stands between the id of a definition and its owner. Users' ids rarely have it, and a URL needs no escape for it.
pub(crate) const SEPARATOR: char = '~';

/// The id of a check of `owner`, which is empty for the node, if another owner has `id`.
pub(crate) fn derived_id(id: &str, owner: &ServiceId) -> CheckId {
    format!("{id}{SEPARATOR}{}", if owner.is_empty() { "node" } else { owner.as_str() }).into()
}

/// The id of a check at this position in its instance, if a later one there has `id`.
pub(crate) fn repeated_id(id: &str, owner: &ServiceId, position: usize) -> CheckId {
    format!("{}{SEPARATOR}{position}", derived_id(id, owner)).into()
}

/// The id in the definition of a check of `owner`.
pub fn defined_id(id: &CheckId, owner: &ServiceId) -> CheckId {
    let is_suffix = |rest: &str| {
        let start = format!("{}{SEPARATOR}", derived_id("", owner).folded());
        format!("{}{SEPARATOR}", fold_case(rest)).starts_with(&start)
    };
    let mut parts = id.match_indices(SEPARATOR).filter_map(|(at, _)| id.split_at_checked(at));
    parts.find(|(_, rest)| is_suffix(rest)).map_or_else(|| id.clone(), |(defined, _)| defined.into())
}

/// Whether a check of `owner` represents its lease.
pub(crate) fn is_lease(id: &CheckId, owner: &ServiceId) -> bool {
    let lease = CheckId::from(lease_check_id(owner));
    *id == lease || *id == derived_id(&lease, owner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_suffixes_of_its_owner_are_removed_from_an_id() {
        for (id, owner, expected) in [
            ("x~web", "Web", "x"),
            ("a~b~web~web", "web", "a~b"),
            ("x~web~2", "web", "x"),
            ("x~node", "", "x"),
            ("x~web2", "web", "x~web2"),
            ("x~web", "wiki", "x~web"),
        ] {
            assert_eq!(defined_id(&id.into(), &owner.into()).as_str(), expected);
        }
    }
}
