//! Lookups by name or address, in a complete or a partial state. They carry no index, and allocate only for data that is
//! not loaded. Each counts as a use of its subscription.

use std::{borrow::Cow, net::IpAddr, sync::Arc};

use usher_model::AnyCase;

use crate::{
    entry::{NodeEntry, ServiceEntry, ServiceInstance},
    prepared_query::PreparedQuery,
    state::CatalogState,
    subscription::{AddressNames, LabelledMember, SubscriptionKey, SubscriptionMeta},
};

/// The result of a lookup.
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
pub enum Lookup<T> {
    Found(T),
    /// The catalog does not have it.
    Absent,
    /// This partial state cannot tell without that subscription.
    NotLoaded(SubscriptionKey),
}

impl<T> Lookup<T> {
    /// The value if it exists, or the subscription that is needed to tell.
    pub fn loaded(self) -> Result<Option<T>, SubscriptionKey> {
        match self {
            Self::Found(value) => Ok(Some(value)),
            Self::Absent => Ok(None),
            Self::NotLoaded(key) => Err(key),
        }
    }

    pub fn is_found(&self) -> bool {
        matches!(self, Self::Found(_))
    }

    pub fn is_absent(&self) -> bool {
        matches!(self, Self::Absent)
    }

    /// Whether the state can tell if it exists.
    pub fn is_loaded(&self) -> bool {
        !matches!(self, Self::NotLoaded(_))
    }

    fn of_loaded(value: Option<T>) -> Self {
        value.map_or(Self::Absent, Self::Found)
    }
}

/// Lookups in the state of a server, in which `None` proves absence as of the applied index.
impl CatalogState {
    pub fn stored_service(&self, name: &str) -> Option<&Arc<ServiceEntry>> {
        self.assert_stored();
        self.services.get(&AnyCase(name))
    }

    pub fn stored_node(&self, name: &str) -> Option<&Arc<NodeEntry>> {
        self.assert_stored();
        self.nodes.get(&AnyCase(name))
    }

    /// Until a server is ready, its state is partial and empty, like the catalog at index 0.
    #[track_caller]
    pub(super) fn assert_stored(&self) {
        debug_assert!(self.is_complete() || self.applied_index() == 0, "subscribed data needs a `Lookup`");
    }
}

/// Lookups in any state.
impl CatalogState {
    /// The service with that name.
    pub fn service_entry(&self, name: &str) -> Lookup<&Arc<ServiceEntry>> {
        if let Some(subscribed) = &self.subscribed
            && !touch(subscribed.services.get(&AnyCase(name)))
            // The list of all names denies a service without a subscription of its own.
            && subscribed.service_names.as_ref().is_none_or(|(_, names)| names.mentions(name))
        {
            return Lookup::NotLoaded(SubscriptionKey::service(name));
        }
        Lookup::of_loaded(self.services.get(&AnyCase(name)))
    }

    /// The node with that name.
    pub fn node_entry(&self, name: &str) -> Lookup<&Arc<NodeEntry>> {
        if self.subscribed.as_ref().is_some_and(|subscribed| !touch(subscribed.nodes.get(&AnyCase(name)))) {
            return Lookup::NotLoaded(SubscriptionKey::node(name));
        }
        Lookup::of_loaded(self.nodes.get(&AnyCase(name)))
    }

    /// The first node, by name, with that address.
    pub fn node_by_address(&self, address: IpAddr) -> Lookup<&Arc<NodeEntry>> {
        match self.subscribed_names(address) {
            Ok(names) => Lookup::of_loaded(self.nodes_by_address(address).next().or_else(|| names?.node.as_ref())),
            Err(key) => Lookup::NotLoaded(key),
        }
    }

    /// The first instance, by service name, node and id, that registered that address itself.
    pub fn instance_by_address(&self, address: IpAddr) -> Lookup<&Arc<ServiceInstance>> {
        match self.subscribed_names(address) {
            Ok(names) => {
                Lookup::of_loaded(self.instances_by_address(address).next().or_else(|| names?.instance.as_ref()))
            }
            Err(key) => Lookup::NotLoaded(key),
        }
    }

    /// The instance whose stable name is the reverse name of a loaded address: of the first service whose instances there have
    /// chosen labels, the one that has come last.
    pub fn member_by_address(&self, address: IpAddr) -> Option<LabelledMember> {
        if let Ok(Some(names)) = self.subscribed_names(address) {
            return names.member.clone();
        }
        let mut labelled = self.instances_by_address(address).filter(|it| it.reverse_label().is_some()).peekable();
        let service = &labelled.peek().copied()?.service.name;
        let last =
            labelled.take_while(|it| it.service.name == *service).max_by_key(|it| it.service.endpoint_index())?;
        Some(LabelledMember { node: last.node.name.clone(), service: service.clone(), label: last.stable_label() })
    }

    /// Resolves a name or an id to a query, which may be rendered from a template. The id of a template resolves to nothing.
    pub fn resolve_prepared_query(&self, name: &str) -> Lookup<Cow<'_, PreparedQuery>> {
        let Some(subscribed) = &self.subscribed else { return Lookup::of_loaded(self.resolve_stored_query(name)) };
        let Some((meta, held)) = subscribed.queries.get(&AnyCase(name)) else {
            return Lookup::NotLoaded(SubscriptionKey::query(name));
        };
        meta.usage.touch();
        Lookup::of_loaded(held.query.as_deref().map(Cow::Borrowed))
    }

    /// The names that a server has sent for an address; `None` in a complete state.
    pub(crate) fn subscribed_names(&self, address: IpAddr) -> Result<Option<&AddressNames>, SubscriptionKey> {
        let Some(subscribed) = &self.subscribed else { return Ok(None) };
        let (meta, names) = subscribed.addresses.get(&address).ok_or(SubscriptionKey::Address(address))?;
        meta.usage.touch();
        Ok(Some(names))
    }
}

/// Records a use of a subscription, and returns whether it is held.
fn touch(subscription: Option<&SubscriptionMeta>) -> bool {
    subscription.inspect(|meta| meta.usage.touch()).is_some()
}
