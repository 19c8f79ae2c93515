//! A server's copies of another datacenter for callers with their own tokens: client agents, and prepared queries by HTTP.
//!
//! The other datacenter sends only what the subscriber's tokens may read, so the server's own copy may lack what a caller is
//! allowed to see. Callers with equal permissions there share one copy. It subscribes with the tokens of the first few, its
//! *sponsors*, so that it stays complete when one of these is deleted.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures_util::future::select_all;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use usher_catalog::{Catalog, RemoteCatalog, acl::Secret, authz::AclResolver};
use usher_platform::{supervisor, tasks::TaskSet};
use usher_rpc::subscription::{ReadRules, SubscriberAcl, SubscriberTokens, SubscriptionCache};

/// Maximum number of callers whose tokens a copy subscribes with.
const MAX_SPONSORS: usize = 3;
/// Interval at which a copy ends if it has no subscription left.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// The copies of one datacenter.
pub(super) struct SharedCopies {
    datacenter: Arc<str>,
    copies: Mutex<HashMap<ReadRules, SharedCopy>>,
}

struct SharedCopy {
    catalog: RemoteCatalog,
    /// The tokens of each sponsor.
    sponsors: watch::Sender<Vec<Vec<Secret>>>,
}

/// The dependencies for keeping a copy up to date.
pub(super) struct CopyContext<'c> {
    /// The catalog of the server's own datacenter, which has the tokens.
    pub(super) own: &'c Arc<Catalog>,
    pub(super) acl_resolver: &'c Arc<AclResolver>,
    pub(super) tasks: &'c TaskSet,
    pub(super) stop: &'c CancellationToken,
}

/// Keeps the sponsors of one copy valid, and ends it.
struct CopyKeeper {
    copies: Arc<SharedCopies>,
    rules: ReadRules,
    cache: Arc<SubscriptionCache>,
    sponsors: watch::Sender<Vec<Vec<Secret>>>,
    /// The tokens that the copy subscribes with.
    tokens: watch::Sender<Vec<Secret>>,
    own: Arc<Catalog>,
    acl_resolver: Arc<AclResolver>,
    stop: CancellationToken,
}

impl SharedCopies {
    pub(super) fn new(datacenter: Arc<str>) -> Self {
        Self { datacenter, copies: Mutex::default() }
    }

    /// The copy for a caller with these permissions. `start` makes a new one.
    pub(super) fn copy_for(
        self: &Arc<Self>,
        acl: &SubscriberAcl,
        context: &CopyContext<'_>,
        start: impl FnOnce(SubscriberTokens, &CancellationToken) -> (Arc<Catalog>, Arc<SubscriptionCache>),
    ) -> RemoteCatalog {
        let (rules, secrets) = acl.read_rules();
        let mut copies = self.copies.lock();
        if let Some(copy) = copies.get(&rules) {
            copy.sponsors.send_if_modified(|sponsors| {
                let is_needed = sponsors.len() < MAX_SPONSORS && !sponsors.contains(&secrets);
                sponsors.extend(is_needed.then_some(secrets));
                is_needed
            });
            return copy.catalog.clone();
        }
        let tokens = watch::Sender::new(secrets.clone());
        let sponsors = watch::Sender::new(vec![secrets]);
        let stop = context.stop.child_token();
        let (catalog, cache) = start(SubscriberTokens::Borrowed(tokens.subscribe()), &stop);
        let catalog = RemoteCatalog { catalog, source: cache.clone() };
        copies.insert(rules.clone(), SharedCopy { catalog: catalog.clone(), sponsors: sponsors.clone() });
        let keeper = CopyKeeper {
            copies: self.clone(),
            rules,
            cache,
            sponsors,
            tokens,
            own: context.own.clone(),
            acl_resolver: context.acl_resolver.clone(),
            stop,
        };
        context.tasks.spawn_until(context.stop, supervisor::essential("datacenter-copy", keeper.run()));
        catalog
    }
}

impl CopyKeeper {
    async fn run(self) {
        let mut sponsor_changes = self.sponsors.subscribe();
        loop {
            sponsor_changes.mark_unchanged();
            let mut valid = self.drop_invalid_sponsors();
            if valid.is_empty() {
                break;
            }
            tokio::select! {
                _ = select_all(valid.iter_mut().map(|acl| Box::pin(acl.changed(&self.own)))) => {}
                _ = sponsor_changes.changed() => {}
                () = tokio::time::sleep(IDLE_CHECK_INTERVAL) => if self.cache.subscription_count() == 0 { break },
            }
        }
        // Callers whose subscriptions end here get a new copy.
        self.copies.copies.lock().remove(&self.rules);
        self.stop.cancel();
    }

    /// Drops the sponsors whose permissions have changed. Returns those of the others.
    fn drop_invalid_sponsors(&self) -> Vec<SubscriberAcl> {
        let mut valid = Vec::new();
        self.sponsors.send_if_modified(|sponsors| {
            sponsors.retain(|tokens| {
                let acl = SubscriberAcl::in_datacenter(&self.acl_resolver, &self.own, tokens, &self.copies.datacenter);
                let is_valid = acl.read_rules().0 == self.rules;
                valid.extend(is_valid.then_some(acl));
                is_valid
            });
            let current = sponsors.concat();
            if !sponsors.is_empty() {
                self.tokens.send_if_modified(|tokens| std::mem::replace(tokens, current.clone()) != current);
            }
            false
        });
        valid
    }
}
