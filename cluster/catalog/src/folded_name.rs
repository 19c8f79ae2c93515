//! Names as table keys, compared without regard to ASCII case.
//!
//! Tables hold folded (lower-case) keys that entries share; values keep the case they were registered with. Comparing
//! two unfolded names copies neither.

use std::{borrow::Cow, cmp::Ordering, sync::Arc};

/// A folded name, shared by all entries that refer to it.
pub(super) type FoldedName = Arc<str>;

/// `name` in lower case; copied only if it has upper-case letters.
pub(super) fn fold_case(name: &str) -> Cow<'_, str> {
    if name.bytes().any(|byte| byte.is_ascii_uppercase()) {
        return Cow::Owned(name.to_ascii_lowercase());
    }
    Cow::Borrowed(name)
}

/// `name` as a table key.
pub(super) fn folded_name(name: &str) -> FoldedName {
    Arc::from(fold_case(name))
}

/// Compares two names in the order of their folded keys.
pub(super) fn cmp_ignore_case(left: &str, right: &str) -> Ordering {
    let lower = |byte: u8| byte.to_ascii_lowercase();
    left.bytes().map(lower).cmp(right.bytes().map(lower))
}

/// The longest name that DNS can ask for, in bytes.
const MAX_DOMAIN_BYTES: usize = 255;

/// The parent domains of a name: the rest behind each dot, if DNS can ask for it. All of them would take memory by the
/// square of the name's length.
pub(super) fn ancestor_names(name: &FoldedName) -> impl Iterator<Item = FoldedName> {
    let ancestors = name.match_indices('.').filter_map(|(dot, _)| name.get(dot + 1..));
    ancestors.filter(|ancestor| ancestor.len() <= MAX_DOMAIN_BYTES).map(FoldedName::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folding_and_comparing_agree() {
        let names = ["", "a", "A", "ab", "aB", "b", "B-1", "b-1", "b_1", "Ä", "ä", "[", "z", "Z"];
        for left in names {
            for right in names {
                assert_eq!(cmp_ignore_case(left, right), fold_case(left).cmp(&fold_case(right)), "{left:?} {right:?}");
            }
        }
    }

    #[test]
    fn a_folded_name_is_not_copied() {
        assert!(matches!(fold_case("web-1"), Cow::Borrowed("web-1")));
        assert_eq!(fold_case("Web-1Ä"), "web-1Ä");
    }
}
