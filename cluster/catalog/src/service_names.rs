//! The names of all services. A partial state that has them knows which services do not exist.

use std::sync::Arc;

use imbl::{OrdMap, ordmap::DiffItem};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use usher_model::{AnyCase, FoldedName};

use super::name_ancestors::NameAncestors;
use crate::name_ancestors::ancestor_names;

/// A set of service names, encoded as a list. Versions share their memory, so comparing two costs what differs.
#[derive(Clone, Debug, Default)]
pub struct ServiceNames {
    /// The spelling of each name.
    spellings: OrdMap<FoldedName, Arc<str>>,
    ancestors: NameAncestors,
}

/// A difference between two sets of names.
pub(crate) enum NameChange<'n> {
    /// A name is new, or has another spelling.
    Put(&'n str),
    Removed(&'n str),
}

impl ServiceNames {
    /// Adds a name, or changes its spelling. Returns whether the set changed.
    pub(crate) fn put(&mut self, name: &str) -> bool {
        let folded = FoldedName::new(name);
        if self.spellings.get(&folded).is_some_and(|known| **known == *name) {
            return false;
        }
        self.ancestors.add(&folded);
        let spelling = if *folded == *name { folded.clone().into() } else { name.into() };
        self.spellings.insert(folded, spelling);
        true
    }

    /// Removes a name in any spelling. Returns whether the set changed.
    pub(crate) fn remove(&mut self, name: &str) -> bool {
        let folded = FoldedName::new(name);
        self.ancestors.remove(&folded);
        self.spellings.remove(&folded).is_some()
    }

    /// The names as they are spelled, in case-insensitive order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &str> {
        self.spellings.values().map(|name| &**name)
    }

    pub fn len(&self) -> usize {
        self.spellings.len()
    }

    pub fn is_empty(&self) -> bool {
        self.spellings.is_empty()
    }

    /// Whether a service has this name, or one that ends in a dot and this name.
    pub(crate) fn mentions(&self, name: &str) -> bool {
        self.spellings.contains_key(&AnyCase(name)) || self.ancestors.has_below(name)
    }

    /// The changes that turn `earlier` into this set.
    pub(crate) fn changes_since<'n>(&'n self, earlier: &'n Self) -> impl Iterator<Item = NameChange<'n>> {
        earlier.spellings.diff(&self.spellings).map(|change| match change {
            DiffItem::Add(_, name) | DiffItem::Update { new: (_, name), .. } => NameChange::Put(name),
            DiffItem::Remove(_, name) => NameChange::Removed(name),
        })
    }

    /// The names that this set [mentions](Self::mentions) and `earlier` does not.
    pub(crate) fn mentioned_since(&self, earlier: &Self) -> Vec<FoldedName> {
        let mut names = Vec::new();
        for change in self.changes_since(earlier) {
            if let NameChange::Put(name) = change {
                let name = FoldedName::new(name);
                names.extend(ancestor_names(&name));
                names.push(name);
            }
        }
        names.retain(|name| !earlier.mentions(name));
        names
    }
}

/// Ignores the ancestors, which follow from the names.
impl PartialEq for ServiceNames {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.changes_since(other).next().is_none()
    }
}

impl<T: AsRef<str>> FromIterator<T> for ServiceNames {
    fn from_iter<I: IntoIterator<Item = T>>(names: I) -> Self {
        let mut set = Self::default();
        for name in names {
            set.put(name.as_ref());
        }
        set
    }
}

impl Serialize for ServiceNames {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.iter().collect::<Vec<_>>().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for ServiceNames {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Vec::<String>::deserialize(deserializer)?.into_iter().collect())
    }
}

#[cfg(test)]
mod tests {
    use usher_model::msgpack;

    use super::*;
    use crate::SubscriptionSnapshot;

    #[test]
    fn a_new_name_is_sent_alone_and_completes_the_list() {
        let earlier: ServiceNames = (0..5000).map(|number| format!("service-{number}")).collect();
        let mut later = earlier.clone();
        assert!(later.put("API.shop") && later.put("Service-7") && later.remove("SERVICE-9"));
        assert!(!later.put("service-8"));
        assert_eq!(later.mentioned_since(&earlier), ["shop", "api.shop"]);

        let [earlier, later] = [earlier, later].map(SubscriptionSnapshot::Services);
        let (changed, removed) = later.changes_since(&earlier).unwrap();
        assert_eq!(changed, SubscriptionSnapshot::Services(["API.shop", "Service-7"].into_iter().collect()));
        assert!(msgpack::encoded_length(&(&changed, &removed)) < 100);
        assert_eq!(changed.completed_by(earlier, &removed), Some(later));
    }

    #[test]
    fn the_encoding_is_a_list_in_case_insensitive_order() {
        let names: ServiceNames = ["Web", "db"].into_iter().collect();
        let mut bytes = Vec::new();
        msgpack::encode(&mut bytes, &names).unwrap();
        assert_eq!(msgpack::decode::<Vec<String>>(&bytes).unwrap(), ["db", "Web"]);
    }
}
