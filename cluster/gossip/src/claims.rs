//! Counts how many members claim each name and id, so that conflicts are looked for only where there can be some.

use std::hash::{DefaultHasher, Hash, Hasher};

use hashbrown::HashMap;

use super::record::MemberRecord;

/// Number of claims for the hash of each name and id.
#[derive(Debug, Default)]
pub(super) struct ClaimCounts {
    counts: HashMap<u32, u32>,
    /// Names and ids that more than one member claims.
    contested: usize,
    /// Whether a contested name or id has got or lost a claim since this was last taken.
    contests_changed: bool,
}

impl ClaimCounts {
    pub(super) fn add(&mut self, record: &MemberRecord) {
        for claim in claims(record) {
            let count = self.counts.entry(claim).or_default();
            *count += 1;
            self.contested += usize::from(*count == 2);
            self.contests_changed |= *count > 1;
        }
    }

    pub(super) fn remove(&mut self, record: &MemberRecord) {
        for claim in claims(record) {
            let Some(count) = self.counts.get_mut(&claim) else { continue };
            *count -= 1;
            self.contested -= usize::from(*count == 1);
            self.contests_changed |= *count > 0;
            if *count == 0 {
                self.counts.remove(&claim);
            }
        }
    }

    /// Whether [`ClaimCounts::is_contested`] may have changed for any member since the last call.
    pub(super) fn take_contests_changed(&mut self) -> bool {
        std::mem::take(&mut self.contests_changed)
    }

    /// Whether a member other than the one with the `former` record may have claimed this name or id before.
    pub(super) fn has_rival(&self, record: &MemberRecord, former: Option<&MemberRecord>) -> bool {
        let former: Vec<u32> = former.into_iter().flat_map(claims).collect();
        let of_others = |claim: u32| {
            let count = self.counts.get(&claim).copied().unwrap_or_default();
            count > u32::from(former.contains(&claim))
        };
        claims(record).any(of_others)
    }

    /// Whether another member may claim the name or id of this one.
    pub(super) fn is_contested(&self, record: &MemberRecord) -> bool {
        self.contested > 0 && claims(record).any(|claim| self.counts.get(&claim).is_some_and(|count| *count > 1))
    }
}

/// Hashes of the name and the id. Equal hashes of different texts only cause a search that finds nothing.
fn claims(record: &MemberRecord) -> impl Iterator<Item = u32> {
    let texts = [("name", record.name()), ("id", &*record.node_id)].into_iter().filter(|(_, text)| !text.is_empty());
    texts.map(|claim| {
        let mut hasher = DefaultHasher::new();
        claim.hash(&mut hasher);
        hasher.finish() as u32
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(name: &str, node_id: &str) -> MemberRecord {
        MemberRecord::new("10.0.0.1:8301".parse().unwrap(), 1, name.to_owned(), node_id.to_owned(), Default::default())
    }

    #[test]
    fn only_shared_names_and_ids_are_contested() {
        let (one, two, renamed) = (record("a", "1"), record("b", "2"), record("c", "1"));
        let mut counts = ClaimCounts::default();
        counts.add(&one);
        counts.add(&two);
        counts.add(&record("2", ""));
        assert!(!counts.is_contested(&one) && !counts.is_contested(&two), "a name equal to an id is no conflict");
        counts.add(&renamed);
        assert!(counts.is_contested(&one) && counts.is_contested(&renamed) && !counts.is_contested(&two));
        counts.remove(&renamed);
        assert!(!counts.is_contested(&one));
        assert!(counts.has_rival(&renamed, None) && counts.has_rival(&renamed, Some(&two)));
        assert!(!counts.has_rival(&renamed, Some(&one)), "its former name");
        assert_eq!((counts.contested, counts.counts.len()), (0, 5));
    }
}
