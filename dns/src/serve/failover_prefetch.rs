//! Subscribes in advance to services in the datacenters they may fail over to. When the last instance here is gone, the
//! next query is answered at once.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
    time::Duration,
};

use tokio::task::JoinSet;
use usher_catalog::{CatalogState, SubscriptionKey, SubscriptionPin};
use usher_dns_core::answer_config::AnswerConfig;
use usher_platform::ticks::sleep_to_tick;

use super::server_state::DnsServerState;

/// Interval at which the list of these services is updated.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The interval while no other datacenter is known, which spares most idle agents a wake-up each second.
const IDLE_POLL_INTERVAL: Duration = Duration::from_secs(4);
/// Maximum number of subscriptions, each for one service in one datacenter.
const MAX_PREFETCHED: usize = 1024;
/// Service and datacenter.
type FailoverService = (String, String);

/// Keeps the subscriptions until the future is dropped.
pub(super) async fn run(state: Arc<DnsServerState>) {
    let mut subscribed: HashMap<FailoverService, SubscriptionPin> = HashMap::new();
    loop {
        let is_federated = state.datacenters().is_some_and(|known| !known.names_by_distance().is_empty());
        sleep_to_tick(if is_federated { POLL_INTERVAL } else { IDLE_POLL_INTERVAL }).await;
        let Some(datacenters) = state.datacenters().filter(|datacenters| datacenters.may_exist()) else { continue };
        let others = datacenters.names_by_distance();
        let services = {
            let snapshot = state.snapshot();
            let context = snapshot.context();
            failover_services(context.catalog, context.config, &others)
        };
        subscribed.retain(|key, _| services.contains(key));
        let room = MAX_PREFETCHED - subscribed.len();
        let mut subscriptions = JoinSet::new();
        for (service, datacenter) in services.into_iter().filter(|key| !subscribed.contains_key(key)).take(room) {
            let source = datacenters.catalog(&datacenter).map(|catalog| catalog.source);
            subscriptions.spawn(async move {
                let lease = source?.subscribe(SubscriptionKey::service(&service)).await.ok()?;
                Some(((service, datacenter), lease))
            });
        }
        while let Some(subscription) = subscriptions.join_next().await {
            subscribed.extend(subscription.ok().flatten());
        }
    }
}

/// The services that settings and prepared queries let fail over to one of `others`.
fn failover_services(state: &CatalogState, config: &AnswerConfig, others: &[String]) -> BTreeSet<FailoverService> {
    let mut found = BTreeSet::new();
    for (pattern, datacenters) in &config.policy.failover {
        let candidates = || datacenters.iter().filter(|datacenter| others.contains(datacenter));
        let services: Vec<String> = match pattern.strip_suffix('*') {
            None => vec![pattern.to_lowercase()],
            Some(_) if candidates().next().is_none() => Vec::new(),
            Some(prefix) => {
                let names = state.service_entries().map(|entry| entry.name().to_lowercase());
                names.filter(|name| name.starts_with(prefix)).take(MAX_PREFETCHED).collect()
            }
        };
        found.extend(
            services.iter().flat_map(|service| candidates().map(|datacenter| (service.clone(), datacenter.clone()))),
        );
    }
    for query in state.prepared_queries().value {
        let service = &query.service;
        let targets = service.failover.select_datacenters(others);
        found.extend(
            targets.into_iter().map(|datacenter| (service.folded_service_name().into_owned(), datacenter.to_owned())),
        );
    }
    found
}

#[cfg(test)]
mod tests {
    use usher_catalog::{
        ChangeSet,
        command::{Command, Registration},
        prepared_query::{PreparedQuery, QueryChange, QueryFailover, ServiceQuery},
    };
    use usher_dns_core::policy::DnsPolicy;
    use usher_model::Service;

    use super::*;

    #[test]
    fn settings_and_prepared_queries_name_the_services() {
        let mut state = CatalogState::default();
        let service = |name: &str| Service { id: name.into(), name: name.into(), ..Service::default() };
        for (index, name) in (1..).zip(["web-a", "web-b", "db"]) {
            let registration = Registration {
                node: "n".into(),
                address: "10.0.0.1".to_owned(),
                service: Some(service(name)),
                ..Registration::default()
            };
            state.apply(index, Command::Register(registration), &mut ChangeSet::default()).unwrap();
        }
        let query = PreparedQuery {
            name: "q".to_owned(),
            service: ServiceQuery {
                name: "Far".to_owned(),
                failover: QueryFailover {
                    nearest: 1,
                    first_target: None,
                    datacenters: vec!["dc3".to_owned(), "none".to_owned()],
                },
                ..ServiceQuery::default()
            },
            ..PreparedQuery::default()
        };
        state.apply(9, Command::Query(QueryChange::Create(Box::new(query))), &mut ChangeSet::default()).unwrap();
        let failover = [("web-*", vec!["dc3", "none"]), ("gone", vec!["dc2"]), ("x*", vec!["none"])]
            .map(|(name, others)| (name.to_owned(), others.into_iter().map(str::to_owned).collect()))
            .to_vec();
        let config = AnswerConfig::new(DnsPolicy { failover, ..DnsPolicy::default() }).unwrap();
        let others = ["dc2", "dc3"].map(str::to_owned);
        let expected = [("far", "dc2"), ("far", "dc3"), ("gone", "dc2"), ("web-a", "dc3"), ("web-b", "dc3")];
        let found: Vec<_> = failover_services(&state, &config, &others).into_iter().collect();
        assert_eq!(found, expected.map(|(service, datacenter)| (service.to_owned(), datacenter.to_owned())));
    }
}
