//! The parts of other datacenters' catalogs that are held here, with the settings and permissions that apply to them.

use std::{cell::OnceCell, collections::HashMap, sync::Arc};

use parking_lot::Mutex;
use usher_catalog::{KnownCatalog, RemoteDatacenters, SubscriptionSource};
use usher_dns_core::{answer::read_scope::DnsAuthorizer, answer_config::AnswerConfig, policy::DnsPolicy};

/// Access to other datacenters.
pub(super) struct RemoteSources {
    pub(super) datacenters: Option<Arc<dyn RemoteDatacenters>>,
    /// By datacenter: the agent's settings, and those that were derived from them.
    configs: Mutex<HashMap<String, [Arc<AnswerConfig>; 2]>>,
}

/// Other datacenters at one point in time. Each is loaded when a query first needs it.
pub(super) struct RemoteSnapshots {
    /// The nearest first.
    pub(super) names: Vec<String>,
    snapshots: Vec<OnceCell<Option<RemoteSnapshot>>>,
}

pub(super) struct RemoteSnapshot {
    pub(super) catalog: KnownCatalog,
    pub(super) source: Arc<dyn SubscriptionSource>,
    /// The settings with which an agent there would answer.
    pub(super) config: Arc<AnswerConfig>,
    /// The permissions there, for each token of DNS clients.
    pub(super) authorizers: Vec<OnceCell<DnsAuthorizer>>,
}

impl RemoteSources {
    pub(super) fn new(datacenters: Option<Arc<dyn RemoteDatacenters>>) -> Self {
        Self { datacenters, configs: Mutex::default() }
    }

    pub(super) fn snapshots(&self) -> RemoteSnapshots {
        let names = self.datacenters.as_ref().map_or_default(|datacenters| datacenters.names_by_distance());
        RemoteSnapshots { snapshots: names.iter().map(|_| OnceCell::new()).collect(), names }
    }

    /// The agent's settings for another datacenter; `None` if its name cannot be part of a DNS name.
    fn config(&self, datacenter: &str, own: &Arc<AnswerConfig>) -> Option<Arc<AnswerConfig>> {
        if let Some([_, config]) = self.configs.lock().get(datacenter).filter(|[from, _]| Arc::ptr_eq(from, own)) {
            return Some(config.clone());
        }
        let mut config =
            AnswerConfig::new(DnsPolicy { datacenter: datacenter.to_owned(), ..own.policy.clone() }).ok()?;
        config.transferable_zones = own.transferable_zones.clone();
        let config = Arc::new(config);
        self.configs.lock().insert(datacenter.to_owned(), [own.clone(), config.clone()]);
        Some(config)
    }
}

impl RemoteSnapshots {
    /// The datacenter with that name, if it is known. `tokens` is the number of tokens of DNS clients.
    pub(super) fn get(
        &self,
        name: &str,
        sources: &RemoteSources,
        own_config: &Arc<AnswerConfig>,
        tokens: usize,
    ) -> Option<&RemoteSnapshot> {
        let (name, snapshot) =
            self.names.iter().zip(&self.snapshots).find(|(known, _)| known.eq_ignore_ascii_case(name))?;
        let load = || {
            let remote = sources.datacenters.as_ref()?.catalog(name)?;
            Some(RemoteSnapshot {
                catalog: KnownCatalog::uncorrected(remote.state()),
                source: remote.source,
                config: sources.config(name, own_config)?,
                authorizers: (0..tokens).map(|_| OnceCell::new()).collect(),
            })
        };
        snapshot.get_or_init(load).as_ref()
    }
}
