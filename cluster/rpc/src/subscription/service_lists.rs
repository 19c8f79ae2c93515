//! The last list of all services that each caller got from a server. No subscription has the tags of all services, and the
//! health endpoints of applications ask for this list, also while no server can be reached.

use std::{
    collections::BTreeMap,
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use usher_catalog::acl::Secret;
use usher_platform::clock;

/// Time for which a list is kept while servers respond, like a subscription without a read.
const IDLE: Duration = Duration::from_mins(10);
/// Limits of all lists together. Equal lists share their memory, but not their room in the file.
const MAX_LISTS: usize = 4096;
const MAX_BYTES: usize = 32 * 1024 * 1024;

/// A server's response.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ServiceList {
    #[serde(with = "usher_model::binary")]
    pub json: Bytes,
    pub index: u64,
    /// Whether there are services that the caller may not read.
    pub is_filtered: bool,
    /// When it was last known to be current.
    pub current_at: SystemTime,
}

/// The lists by the fingerprints of the callers' tokens.
pub(super) type ListsByToken = BTreeMap<String, ServiceList>;

#[derive(Default)]
pub struct ServiceLists(Mutex<KeptLists>);

#[derive(Default)]
struct KeptLists {
    lists: ListsByToken,
    /// Counts the lists that got other contents.
    changes: u64,
}

impl ServiceList {
    /// Zero if the clock was set back.
    pub fn age(&self) -> Duration {
        clock::now().duration_since(self.current_at).unwrap_or_default()
    }
}

impl ServiceLists {
    /// Replaces the list of a token, unless there is no room for it.
    pub fn keep(&self, token: &Secret, mut list: ServiceList) {
        let key = token.fingerprint();
        let KeptLists { lists, changes } = &mut *self.0.lock();
        if let Some(kept) = lists.get_mut(&key).filter(|kept| kept.json == list.json) {
            *kept = ServiceList { json: kept.json.clone(), ..list };
            return;
        }
        *changes += 1;
        lists.retain(|other, kept| *other != key && kept.current_at + IDLE >= list.current_at);
        if let Some(equal) = lists.values().find(|kept| kept.json == list.json) {
            list.json = equal.json.clone();
        }
        let bytes: usize = lists.values().chain([&list]).map(|kept| kept.json.len()).sum();
        if lists.len() < MAX_LISTS && bytes <= MAX_BYTES {
            lists.insert(key, list);
        }
    }

    /// The list of a token, if it was in use when an outage of this length began.
    pub fn get(&self, token: &Secret, outage: Duration) -> Option<ServiceList> {
        self.0.lock().lists.get(&token.fingerprint()).filter(|list| list.age() <= outage + IDLE).cloned()
    }

    pub(super) fn change_count(&self) -> u64 {
        self.0.lock().changes
    }

    pub(super) fn all(&self) -> ListsByToken {
        self.0.lock().lists.clone()
    }

    /// Adds the lists from before a restart.
    pub(super) fn restore(&self, mut saved: ListsByToken) {
        let lists = &mut self.0.lock().lists;
        saved.append(lists);
        *lists = saved;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(json: impl Into<Bytes>, age: Duration) -> ServiceList {
        ServiceList { json: json.into(), index: 1, is_filtered: false, current_at: clock::now() - age }
    }

    #[test]
    fn each_token_gets_its_own_last_list() {
        let lists = ServiceLists::default();
        for (token, json) in [("a", "1"), ("b", "2"), ("a", "3")] {
            lists.keep(&token.into(), list(json, Duration::ZERO));
        }
        let found = ["a", "b", "c"].map(|token| lists.get(&token.into(), Duration::ZERO).map(|list| list.json));
        assert_eq!(found, [Some("3".into()), Some("2".into()), None]);
    }

    #[test]
    fn a_list_counts_only_if_it_was_in_use_before_the_outage() {
        let lists = ServiceLists::default();
        lists.keep(&"a".into(), list("1", 3 * IDLE));
        assert!(lists.get(&"a".into(), IDLE).is_none());
        assert!(lists.get(&"a".into(), 3 * IDLE).is_some());
    }

    #[test]
    fn a_list_without_room_ends_the_former_one() {
        let lists = ServiceLists::default();
        lists.keep(&"a".into(), list("1", Duration::ZERO));
        lists.keep(&"a".into(), list(vec![b' '; MAX_BYTES + 1], Duration::ZERO));
        assert!(lists.get(&"a".into(), Duration::ZERO).is_none());
    }
}
