//! Who holds each Raft id (see `holder`), and where that server is: at its configured address, or where gossip knows it.
//!
//! openraft passes an address once, when it creates a client, but a server may move later. And if most servers move at
//! once, as hosts do that get new addresses at their start, there is no leader to update the configuration. Then they
//! find each other by gossip, and the first leader updates it.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use parking_lot::Mutex;

use super::{
    holder::{Holder, renaming::Renaming},
    types::{LogId, RaftNode, Recipient, StoredMembership, term_of},
};

/// The servers as one of them knows them. Clones share it.
#[derive(Clone)]
pub(super) struct ServerLookup {
    raft_id: u64,
    own: Arc<RaftNode>,
    own_recipient: Recipient,
    state: Arc<Mutex<LookupState>>,
}

/// The holder of a Raft id is being replaced, so that no server counts under it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("another server is taking its place")]
pub(super) struct HolderChanging;

/// This server has the data directory of another one, and has not been accepted in its place.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this server has another name or node id than the one in the Raft configuration")]
pub(super) struct NotHolder;

/// Keeps a Raft id without a holder until it is dropped.
pub(super) struct HolderChange<'a>(&'a ServerLookup);

#[derive(Default)]
struct LookupState {
    effective: Arc<StoredMembership>,
    committed: Arc<StoredMembership>,
    /// Servers that gossip knows to be alive.
    live: Vec<RaftNode>,
    /// The id to which this leader is giving another holder. The configuration shows that only after it is replicated.
    changing: Option<u64>,
    /// The proposal that this server has accepted.
    renaming: Option<Renaming>,
    /// Ids that a confirmed renaming gives to others, while they have this holder in the committed configuration.
    former_holders: BTreeMap<u64, Holder>,
    /// Follows from all the above.
    contacts: BTreeMap<u64, Contact>,
}

/// How requests for a Raft id are sent.
struct Contact {
    address: String,
    recipient: Result<Option<Recipient>, HolderChanging>,
}

impl ServerLookup {
    pub(super) fn new(raft_id: u64, own: RaftNode) -> Self {
        Self { raft_id, own_recipient: Holder::of(&own).recipient(), own: Arc::new(own), state: Arc::default() }
    }

    /// This server as it runs.
    pub(super) fn own(&self) -> &RaftNode {
        &self.own
    }

    pub(super) fn set_configured(&self, effective: Arc<StoredMembership>, committed: Arc<StoredMembership>) {
        self.change(|state| {
            state.effective = effective;
            state.committed = committed;
            state.drop_committed_renames();
        });
    }

    /// Takes over the servers that gossip knows to be alive.
    pub(super) fn set_live(&self, servers: Vec<RaftNode>) {
        self.change(|state| state.live = servers);
    }

    /// Stops addressing a Raft id, before the entry that changes its holder is proposed.
    pub(super) fn begin_holder_change(&self, raft_id: u64) -> HolderChange<'_> {
        self.change(|state| state.changing = Some(raft_id));
        HolderChange(self)
    }

    pub(super) fn renaming(&self) -> Option<Renaming> {
        self.state.lock().renaming.clone()
    }

    /// Replaces the accepted proposal. The holders of a confirmed one are addressed from here on.
    pub(super) fn update_renaming(&self, update: impl FnOnce(Option<Renaming>) -> Option<Renaming>) {
        let mut state = self.state.lock();
        let renaming = update(state.renaming.clone());
        if renaming != state.renaming {
            state.accept(renaming);
            state.resolve_all();
        }
    }

    /// The entries that a confirmed renaming replaces in the configuration.
    pub(super) fn uncommitted_renames(&self) -> BTreeMap<u64, RaftNode> {
        let state = self.state.lock();
        state.former_holders.keys().filter_map(|id| Some((*id, state.renamed(*id)?.clone()))).collect()
    }

    /// Address of a server, if it is known.
    pub(super) fn address_of(&self, raft_id: u64) -> Option<String> {
        self.state.lock().contacts.get(&raft_id).map(|contact| contact.address.clone())
    }

    /// To whom requests for a Raft id are addressed; `None` if the configuration names no holder.
    pub(super) fn recipient(&self, raft_id: u64) -> Result<Option<Recipient>, HolderChanging> {
        self.state.lock().contacts.get(&raft_id).map_or(Ok(None), |contact| contact.recipient)
    }

    /// Refuses a request that is addressed to another holder of this server's Raft id.
    pub(super) fn check_recipient(&self, to: Option<Recipient>) -> Result<(), NotHolder> {
        to.is_none_or(|to| to == self.own_recipient).ok_or(NotHolder)
    }

    /// Refuses to act under a Raft id that this server's configuration gives to another holder.
    pub(super) fn check_own_holder(&self) -> Result<(), NotHolder> {
        self.check_recipient(self.recipient(self.raft_id).map_err(|HolderChanging| NotHolder)?)
    }

    /// Whether a log that ends with `last` lacks entries that another server of the confirmed renaming has.
    pub(super) fn is_behind_renaming(&self, last: Option<LogId>) -> bool {
        let log_end = last.map_or((0, 0), |last| (term_of(&last), last.index));
        self.state.lock().renaming.as_ref().is_some_and(|it| it.is_confirmed && log_end < it.log_end)
    }

    /// Log index of the committed configuration.
    pub(super) fn configuration_index(&self) -> u64 {
        self.state.lock().committed.log_id().map_or(0, |id| id.index)
    }

    pub(super) fn committed_entry(&self, raft_id: u64) -> Option<RaftNode> {
        self.state.lock().committed_entry(raft_id).cloned()
    }

    /// The entry of a Raft id, if it names a holder and is not being changed.
    pub(super) fn settled_entry(&self, raft_id: u64) -> Option<RaftNode> {
        let state = self.state.lock();
        let entry = state.committed_entry(raft_id).filter(|entry| Holder::listed(entry).is_some())?;
        let is_settled = state.effective.get_node(&raft_id) == Some(entry) && state.renamed(raft_id).is_none();
        is_settled.then(|| entry.clone())
    }

    /// Whether the configuration has this holder at this address.
    pub(super) fn lists(&self, server: &RaftNode) -> bool {
        self.state.lock().effective.nodes().any(|(_, entry)| entry.is_same_server(server))
    }

    /// The voters, each with its committed entry.
    pub(super) fn voters(&self) -> BTreeMap<u64, RaftNode> {
        let state = self.state.lock();
        state.effective.voter_ids().filter_map(|id| Some((id, state.committed_entry(id)?.clone()))).collect()
    }

    /// Raft ids with the addresses at which a server may have them, under any name. Without this server's address.
    pub(super) fn possible_places(&self) -> BTreeSet<(u64, String)> {
        let state = self.state.lock();
        let places = state.effective.nodes().flat_map(|(id, entry)| {
            let moved = state.live.iter().filter(|live| live.node_id == entry.node_id);
            moved.chain([entry]).map(|server| (*id, server.address.clone()))
        });
        places.filter(|(_, address)| *address != self.own.address).collect()
    }

    fn change(&self, change: impl FnOnce(&mut LookupState)) {
        let mut state = self.state.lock();
        change(&mut state);
        state.resolve_all();
    }
}

impl Drop for HolderChange<'_> {
    fn drop(&mut self) {
        self.0.change(|state| state.changing = None);
    }
}

impl LookupState {
    /// The entry in the committed configuration; for a server that is being added, in the effective one.
    fn committed_entry(&self, raft_id: u64) -> Option<&RaftNode> {
        self.committed.get_node(&raft_id).or_else(|| self.effective.get_node(&raft_id))
    }

    /// The server to which a confirmed renaming gives a Raft id.
    fn renamed(&self, raft_id: u64) -> Option<&RaftNode> {
        if !self.former_holders.contains_key(&raft_id) {
            return None;
        }
        self.renaming.as_ref()?.servers.get(&raft_id)
    }

    fn accept(&mut self, renaming: Option<Renaming>) {
        self.former_holders.clear();
        for (id, server) in renaming.iter().filter(|it| it.is_confirmed).flat_map(|it| &it.servers) {
            let Some(former) = self.committed_entry(*id).filter(|it| Holder::of(it) != Holder::of(server)) else {
                continue;
            };
            tracing::info!(target: "agent.server.raft", "{server} is accepted in place of {former}: server={id}");
            self.former_holders.insert(*id, Holder::of(former));
        }
        self.renaming = renaming;
        self.drop_committed_renames();
    }

    fn drop_committed_renames(&mut self) {
        let mut former_holders = std::mem::take(&mut self.former_holders);
        former_holders.retain(|id, former| self.committed_entry(*id).is_some_and(|it| Holder::of(it) == *former));
        self.renaming.take_if(|renaming| renaming.is_confirmed && former_holders.is_empty());
        self.former_holders = former_holders;
    }

    fn resolve_all(&mut self) {
        let mut contacts = BTreeMap::new();
        for (id, entry) in self.effective.nodes() {
            let contact = self.resolve(*id, entry);
            let address = &contact.address;
            if *address != entry.address && self.contacts.get(id).is_none_or(|before| before.address != *address) {
                tracing::info!(
                    target: "agent.server.raft",
                    "server is reached where gossip knows it: server={id} name={} address={address} configured={}",
                    entry.name, entry.address
                );
            }
            contacts.insert(*id, contact);
        }
        self.contacts = contacts;
    }

    fn resolve(&self, raft_id: u64, effective: &RaftNode) -> Contact {
        let renamed = self.renamed(raft_id);
        let server = renamed.unwrap_or(effective);
        let holder = Holder::listed(server);
        let committed = self.committed_entry(raft_id).and_then(Holder::listed);
        let is_changing = self.changing == Some(raft_id) || committed.is_some_and(|it| Some(it) != holder);
        let recipient = match is_changing && renamed.is_none() {
            true => Err(HolderChanging),
            false => Ok(holder.map(|holder| holder.recipient())),
        };
        Contact { address: resolve_address(server, &self.live), recipient }
    }
}

/// Resolves a server's address. Gossip's address counts if exactly one live server is that holder: servers may have
/// exchanged their addresses.
fn resolve_address(server: &RaftNode, live: &[RaftNode]) -> String {
    let mut same = live.iter().filter(|it| Holder::of(it) == Holder::of(server));
    match (same.next(), same.next()) {
        (Some(only), None) => only.address.clone(),
        _ => server.address.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{Membership, log_id};

    fn server(name: &str, address: &str) -> RaftNode {
        RaftNode { node_id: format!("id-of-{}", &name[..1]).into(), name: name.to_owned(), address: address.to_owned() }
    }

    /// A configuration in which these servers have the Raft ids 1 and 2.
    fn configuration(index: u64, names: [&str; 2]) -> Arc<StoredMembership> {
        let servers: BTreeMap<u64, RaftNode> = (1..).zip(names.map(|name| server(name, name))).collect();
        let membership = Membership::new(vec![BTreeSet::from([1, 2])], servers).unwrap();
        Arc::new(StoredMembership::new(Some(log_id(1, index)), membership))
    }

    fn addressed_to(name: &str) -> Result<Option<Recipient>, HolderChanging> {
        Ok(Some(Holder::of(&server(name, "")).recipient()))
    }

    #[test]
    fn a_server_that_moved_is_found_and_nobody_is_taken_for_another() {
        let listed = RaftNode { node_id: "ID-of-a".into(), ..server("a", "listed") };
        let at = |live: &[RaftNode]| resolve_address(&listed, live);
        assert_eq!(at(&[]), "listed", "gossip knows nobody yet");
        assert_eq!(at(&[server("a", "new"), server("b", "other")]), "new");
        assert_eq!(at(&[server("a", "new"), server("b", "listed")]), "new", "another server has its former address");
        assert_eq!(at(&[server("a", "new"), server("a", "other")]), "listed", "which one is it");
        assert_eq!(at(&[server("a2", "new")]), "listed", "it may be a copy");
    }

    #[test]
    fn nobody_is_addressed_until_a_new_holder_is_committed() {
        let lookup = ServerLookup::new(1, server("a", "a"));
        lookup.set_configured(configuration(1, ["a", "b"]), configuration(1, ["a", "b"]));
        assert_eq!(lookup.recipient(2), addressed_to("b"));
        let change = lookup.begin_holder_change(2);
        assert_eq!(lookup.recipient(2), Err(HolderChanging));
        lookup.set_configured(configuration(2, ["a", "b2"]), configuration(1, ["a", "b"]));
        drop(change);
        assert_eq!(lookup.recipient(2), Err(HolderChanging));
        lookup.set_configured(configuration(2, ["a", "b2"]), configuration(2, ["a", "b2"]));
        assert_eq!(lookup.recipient(2), addressed_to("b2"));
    }

    #[test]
    fn a_renaming_counts_from_its_confirmation_until_the_log_has_it() {
        let lookup = ServerLookup::new(1, server("a2", "a2"));
        lookup.set_configured(configuration(1, ["a", "b"]), configuration(1, ["a", "b"]));
        let servers = BTreeMap::from([(1, server("a2", "a2")), (2, server("b2", "b2"))]);
        lookup.update_renaming(|_| {
            Some(Renaming { servers, configuration_index: 1, log_end: (1, 9), is_confirmed: false })
        });
        assert_eq!((lookup.check_own_holder(), lookup.recipient(2)), (Err(NotHolder), addressed_to("b")));
        lookup.update_renaming(|accepted| accepted.map(|it| Renaming { is_confirmed: true, ..it }));
        assert_eq!((lookup.check_own_holder(), lookup.recipient(2)), (Ok(()), addressed_to("b2")));
        assert_eq!([8, 9].map(|index| lookup.is_behind_renaming(Some(log_id(1, index)))), [true, false]);
        lookup.set_configured(configuration(2, ["a2", "b2"]), configuration(1, ["a", "b"]));
        assert_eq!((lookup.uncommitted_renames().len(), lookup.recipient(2)), (2, addressed_to("b2")));
        lookup.set_configured(configuration(3, ["a2", "b3"]), configuration(3, ["a2", "b3"]));
        assert_eq!((lookup.renaming(), lookup.recipient(2)), (None, addressed_to("b3")));
    }
}
