//! Names and ids of the catalog. As in Consul, they ignore ASCII case, and are shown as they were registered.
//!
//! | type | use |
//! |---|---|
//! | [`NodeName`], [`ServiceId`] and the like | fields, which keep their spelling |
//! | [`FoldedName`] | keys that are stored or sent, and so must not depend on which spelling came first |
//! | [`AnyCase`] | a string in place of one of these, to search a table without a copy |
//!
//! All are plain strings in stored data. They dereference to `str`, whose methods do not ignore case. Records such as
//! [`Node`](crate::Node) differ if their names are spelled differently, because a new spelling is a change.

use std::{
    borrow::Cow,
    cmp::Ordering,
    fmt,
    hash::{Hash, Hasher},
    ops::Deref,
    sync::Arc,
};

use equivalent::{Comparable, Equivalent};
use serde::{Deserialize, Deserializer, Serialize};

/// `name` in lower case; copied only if it has upper-case letters.
#[inline]
pub fn fold_case(name: &str) -> Cow<'_, str> {
    if name.bytes().any(|byte| byte.is_ascii_uppercase()) {
        return Cow::Owned(name.to_ascii_lowercase());
    }
    Cow::Borrowed(name)
}

/// A borrowed name that is compared, ordered and hashed like its lower-case form.
#[derive(Clone, Copy, Debug, Eq)]
pub struct AnyCase<'a>(pub &'a str);

impl PartialEq for AnyCase<'_> {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        self.0.eq_ignore_ascii_case(other.0)
    }
}

impl Ord for AnyCase<'_> {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        let (mut left, mut right) = (self.0.as_bytes(), other.0.as_bytes());
        while let ([one, left_rest @ ..], [other, right_rest @ ..]) = (left, right) {
            // Neighbours in a table have long common prefixes, which need no folding.
            if *one != *other && !one.eq_ignore_ascii_case(other) {
                return one.to_ascii_lowercase().cmp(&other.to_ascii_lowercase());
            }
            (left, right) = (left_rest, right_rest);
        }
        left.len().cmp(&right.len())
    }
}

impl PartialOrd for AnyCase<'_> {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Hash for AnyCase<'_> {
    fn hash<H: Hasher>(&self, state: &mut H) {
        fold_case(self.0).hash(state);
    }
}

/// Lets a name be compared with these types of strings, on either side.
macro_rules! compare_with_strings {
    ($name:ident: $($string:ty),+) => {$(
        impl PartialEq<$string> for $name {
            #[inline]
            fn eq(&self, other: &$string) -> bool {
                AnyCase(self) == AnyCase(other)
            }
        }

        impl PartialEq<$name> for $string {
            #[inline]
            fn eq(&self, other: &$name) -> bool {
                other == self
            }
        }
    )+};
}

/// The traits of all owned names. `Borrow<str>` is not among them: a search by `str` would depend on case.
macro_rules! string_traits {
    ($name:ident) => {
        impl $name {
            #[inline]
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl Deref for $name {
            type Target = str;

            #[inline]
            fn deref(&self) -> &str {
                &self.0
            }
        }

        impl AsRef<str> for $name {
            fn as_ref(&self) -> &str {
                self
            }
        }

        impl From<String> for $name {
            fn from(name: String) -> Self {
                name.as_str().into()
            }
        }

        impl From<$name> for Arc<str> {
            fn from(name: $name) -> Self {
                name.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, formatter)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&self.0, formatter)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
                String::deserialize(deserializer).map(Self::from)
            }
        }

        impl Equivalent<$name> for AnyCase<'_> {
            #[inline]
            fn equivalent(&self, key: &$name) -> bool {
                *self == AnyCase(key)
            }
        }

        impl Comparable<$name> for AnyCase<'_> {
            #[inline]
            fn compare(&self, key: &$name) -> Ordering {
                self.cmp(&AnyCase(key))
            }
        }

        compare_with_strings!($name: str, &str, String);
    };
}

/// A name or id in lower case. Every way to make one folds its case.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(transparent)]
pub struct FoldedName(Arc<str>);

impl FoldedName {
    pub fn new(name: &str) -> Self {
        Self(shared(&fold_case(name)))
    }
}

impl From<&str> for FoldedName {
    fn from(name: &str) -> Self {
        Self::new(name)
    }
}

string_traits!(FoldedName);

macro_rules! spelled_names {
    ($($(#[$doc:meta])+ $name:ident;)+) => {$(
        $(#[$doc])+
        #[derive(Clone, Default, Eq, Serialize)]
        #[serde(transparent)]
        pub struct $name(Arc<str>);

        impl $name {
            /// Whether it equals `other` in case, too.
            pub fn is_spelled(&self, other: &str) -> bool {
                self.as_str() == other
            }

            /// The name as a key. One that is in lower case is shared, not copied.
            pub fn folded(&self) -> FoldedName {
                match fold_case(self) {
                    Cow::Borrowed(_) => FoldedName(self.0.clone()),
                    Cow::Owned(folded) => FoldedName(folded.into()),
                }
            }
        }

        impl From<&str> for $name {
            fn from(name: &str) -> Self {
                Self(shared(name))
            }
        }

        impl PartialEq for $name {
            #[inline]
            fn eq(&self, other: &Self) -> bool {
                AnyCase(self) == AnyCase(other)
            }
        }

        impl Ord for $name {
            #[inline]
            fn cmp(&self, other: &Self) -> Ordering {
                AnyCase(self).cmp(&AnyCase(other))
            }
        }

        impl PartialOrd for $name {
            fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
                Some(self.cmp(other))
            }
        }

        impl Hash for $name {
            fn hash<H: Hasher>(&self, state: &mut H) {
                AnyCase(self).hash(state);
            }
        }

        string_traits!($name);
    )+};
}

spelled_names! {
    /// The name of a node, unique in its datacenter.
    NodeName;
    /// The UUID of an agent; empty for a node without one.
    NodeId;
    /// The name that the instances of a service share.
    ServiceName;
    /// The id of an instance, unique on its node.
    ServiceId;
    /// The id of a check, unique on its node.
    CheckId;
    /// The name or id by which a prepared query is asked for.
    PreparedQueryName;
}

/// Many ids are empty, and these take no memory.
fn shared(name: &str) -> Arc<str> {
    if name.is_empty() { Arc::default() } else { name.into() }
}

#[cfg(test)]
mod tests {
    use std::hash::{BuildHasher, RandomState};

    use super::*;
    use crate::{Check, Node, Service, ServiceDefinition, check::CheckSpec};

    const NAMES: [&str; 14] = ["", "a", "A", "ab", "aB", "b", "B-1", "b-1", "b_1", "Ä", "ä", "[", "z", "Z"];

    #[test]
    fn all_forms_compare_like_the_lower_case_string() {
        for (left, right) in NAMES.into_iter().flat_map(|left| NAMES.map(|right| (left, right))) {
            let expected = left.to_ascii_lowercase().cmp(&right.to_ascii_lowercase());
            let (one, other) = (NodeName::from(left), NodeName::from(right));
            let orders = [one.cmp(&other), one.folded().cmp(&right.into()), AnyCase(left).compare(&other.folded())];
            assert_eq!(orders, [expected; 3], "{left:?} {right:?}");
            let equalities = [one == other, one == right, left == other, AnyCase(left).equivalent(&other)];
            assert_eq!(equalities, [expected.is_eq(); 4], "{left:?} {right:?}");
            assert_eq!(one.is_spelled(right), left == right);
        }
    }

    #[test]
    fn all_forms_have_the_same_hash() {
        let hasher = RandomState::new();
        for name in NAMES {
            let hashes = [hasher.hash_one(AnyCase(name)), hasher.hash_one(CheckId::from(name))];
            assert_eq!(hashes, [hasher.hash_one(FoldedName::new(name)); 2], "{name:?}");
        }
    }

    #[test]
    fn names_are_stored_as_strings_and_only_keys_lose_their_case() {
        let stored = rmp_serde::to_vec("Web-Ä").unwrap();
        let name: ServiceName = rmp_serde::from_slice(&stored).unwrap();
        assert_eq!(rmp_serde::to_vec(&name).unwrap(), stored);
        assert_eq!(format!("{name:6}{name:?}"), r#"Web-Ä "Web-Ä""#);
        assert_eq!(rmp_serde::from_slice::<FoldedName>(&stored).unwrap().as_str(), "web-Ä");
    }

    #[test]
    fn a_record_changes_with_the_spelling_of_any_name() {
        fn assert_differs<T: serde::de::DeserializeOwned + PartialEq + fmt::Debug>(fields: &[&str]) {
            for &field in fields {
                let record = |name| serde_json::from_value::<T>(serde_json::json!({field: name})).unwrap();
                assert_eq!(record("A"), record("A"));
                assert_ne!(record("A"), record("a"), "{field}");
            }
        }
        assert_differs::<Node>(&["id", "name"]);
        assert_differs::<Service>(&["id", "name"]);
        assert_differs::<ServiceDefinition>(&["id", "name"]);
        assert_differs::<Check>(&["node", "id", "service_id", "service_name"]);
        assert_differs::<CheckSpec>(&["id", "service_id", "alias_node", "alias_service"]);
    }
}
