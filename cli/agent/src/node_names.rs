//! Gives the node a resolver for the names of nodes, with the current settings of DNS.

use std::sync::Arc;

use arc_swap::ArcSwap;
use usher_cluster::agent::Agent;
use usher_config::Config;
use usher_dns::NameResolver;

pub(crate) struct NodeNameResolver(Arc<ArcSwap<NameResolver>>);

impl NodeNameResolver {
    /// Starts the agent's lookups.
    pub(crate) fn start(agent: &Agent, config: &Config) -> Self {
        let current = Arc::new(ArcSwap::from_pointee(NameResolver::new(&config.dns.policy)));
        let shared = current.clone();
        agent.start_node_name_lookups(Arc::new(move |name| {
            let resolver = shared.load_full();
            Box::pin(async move { resolver.addresses(&name).await })
        }));
        Self(current)
    }

    pub(crate) fn reconfigure(&self, config: &Config) {
        self.0.store(Arc::new(NameResolver::new(&config.dns.policy)));
    }
}
