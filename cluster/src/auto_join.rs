//! Auto-join: addresses from providers (a cloud's API, a program) beside the configured ones, and joining them. The
//! providers themselves are implemented elsewhere.

use std::{collections::BTreeSet, net::SocketAddr, time::Duration};

use usher_gossip::{Gossip, JoinReason};

use super::join::{self, JoinOutcome, MAX_ADDRESSES, TargetError};
use crate::options::RetryJoinOptions;

/// Time limit for one provider's reply.
const ANSWER_TIME: Duration = Duration::from_secs(60);

/// The agents to join.
#[derive(Clone)]
pub(crate) struct JoinTargets {
    pub(crate) options: RetryJoinOptions,
    /// This agent's gossip address, which a cloud's API lists, too. Other ports of its host belong to other agents.
    pub(crate) own: SocketAddr,
}

/// Addresses at which there may be servers.
pub(crate) struct ServerCandidates {
    pub(crate) addresses: Vec<SocketAddr>,
    /// Names and providers that gave no address, each with its error.
    pub(crate) problems: Vec<String>,
}

impl JoinTargets {
    pub(crate) fn is_empty(&self) -> bool {
        self.options.is_empty()
    }

    /// The addresses and the providers' names, for the log.
    pub(crate) fn names(&self) -> String {
        let providers = self.options.providers.iter().map(|provider| provider.name());
        self.options.addresses.iter().map(String::as_str).chain(providers).collect::<Vec<_>>().join(", ")
    }

    /// Joins every address. Those without a port have this agent's.
    pub(crate) async fn join(&self, gossip: &Gossip) -> JoinOutcome {
        let (found, problems) = self.discover().await;
        let addresses = self.options.addresses.iter().cloned().chain(found).collect();
        let mut outcome = join::join_each(gossip, JoinReason::Configured, self.own.port(), addresses).await;
        outcome.errors.extend(problems);
        outcome
    }

    /// The RPC addresses `known`, and after them those of the targets, should they be servers: with the ports of the known
    /// ones, or else with `default_port`.
    pub(crate) async fn with_server_addresses(
        &self,
        mut known: Vec<SocketAddr>,
        default_port: u16,
    ) -> ServerCandidates {
        let mut ports: BTreeSet<u16> = known.iter().map(SocketAddr::port).collect();
        ports.extend(ports.is_empty().then_some(default_port));
        let (found, mut problems) = self.discover().await;
        for target in self.options.addresses.iter().chain(&found) {
            let resolved = join::resolve(target, default_port).await.map_err(|problem| problems.push(problem));
            for address in resolved.into_iter().flatten() {
                let candidates = ports.iter().map(|port| SocketAddr::new(address.ip(), *port));
                let new: Vec<SocketAddr> = candidates.filter(|candidate| !known.contains(candidate)).collect();
                known.extend(new);
            }
        }
        ServerCandidates { addresses: known, problems: problems.iter().map(ToString::to_string).collect() }
    }

    /// Addresses from all providers, and the errors of those that failed.
    async fn discover(&self) -> (BTreeSet<String>, Vec<TargetError>) {
        let mut found = BTreeSet::new();
        let mut problems = Vec::new();
        for provider in &self.options.providers {
            let failed = |source| TargetError::Provider { name: provider.name().to_owned(), source };
            match tokio::time::timeout(ANSWER_TIME, provider.addresses()).await {
                Ok(Ok(addresses)) => found.extend(addresses.into_iter().filter(|it| !self.is_own(it))),
                Ok(Err(error)) => problems.push(failed(error)),
                Err(_) => problems.push(failed("no response in time".into())),
            }
        }
        let room = MAX_ADDRESSES.saturating_sub(self.options.addresses.len());
        while found.len() > room {
            found.pop_last();
        }
        (found, problems)
    }

    fn is_own(&self, address: &str) -> bool {
        let address = join::split_host_port(address, self.own.port());
        address.is_ok_and(|(host, port)| host.parse() == Ok(self.own.ip()) && port == self.own.port())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures_util::{FutureExt, future::BoxFuture};
    use usher_net::AddressProvider;

    use super::*;

    struct FixedAddresses(Result<Vec<String>, String>);

    impl AddressProvider for FixedAddresses {
        fn name(&self) -> &str {
            "a list"
        }

        fn addresses(&self) -> BoxFuture<'_, Result<Vec<String>, usher_net::ProviderError>> {
            std::future::ready(self.0.clone().map_err(Into::into)).boxed()
        }
    }

    #[tokio::test]
    async fn addresses_are_unique_and_exclude_this_agent() {
        let list = |all: &[&str]| {
            Arc::new(FixedAddresses(Ok(all.iter().map(|it| (*it).to_owned()).collect()))) as Arc<dyn AddressProvider>
        };
        let broken = Arc::new(FixedAddresses(Err("it is closed".to_owned()))) as Arc<dyn AddressProvider>;
        let providers =
            vec![list(&["10.0.0.1", "10.0.0.2"]), broken, list(&["10.0.0.1:8301", "10.0.0.1:9301", "10.0.0.2"])];
        let options = RetryJoinOptions { addresses: vec!["a".to_owned()], providers, ..RetryJoinOptions::default() };
        let targets = JoinTargets { options, own: "10.0.0.1:8301".parse().unwrap() };
        let (found, problems) = targets.discover().await;
        assert_eq!(found.into_iter().collect::<Vec<_>>(), ["10.0.0.1:9301", "10.0.0.2"]);
        let problems: Vec<_> = problems.iter().map(ToString::to_string).collect();
        assert_eq!(problems, ["Failed to find agents by a list: it is closed"]);
        assert_eq!(targets.names(), "a, a list, a list, a list");
    }

    #[tokio::test]
    async fn a_target_without_an_address_is_reported() {
        let addresses = vec!["10.0.0.2".to_owned(), "a:port".to_owned()];
        let options = RetryJoinOptions { addresses, ..RetryJoinOptions::default() };
        let targets = JoinTargets { options, own: "10.0.0.1:8301".parse().unwrap() };
        let candidates = targets.with_server_addresses(Vec::new(), 8300).await;
        assert_eq!(candidates.addresses, ["10.0.0.2:8300".parse().unwrap()]);
        assert_eq!(candidates.problems, ["Failed to resolve a:port: invalid port \"port\""]);
    }
}
