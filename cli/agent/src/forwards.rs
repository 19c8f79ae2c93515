//! Forwarded ports of the agent: their sockets, and the instances that the agent's DNS finds for them.

use std::{
    collections::{BTreeMap, HashMap},
    io,
    net::SocketAddr,
    sync::Arc,
};

use arc_swap::ArcSwap;
use tracing::{debug, error, info, warn};
use usher_config::Config;
use usher_dns::serve::{DnsHandle, DnsServer};
use usher_forward::{
    ClientStatus, ForwardStatus, Forwarder, Instance, InstanceFeed, InstanceOrigin, InstanceSet, InstanceStatus,
    PreparedForwards, UnlistedState,
};
use usher_model::{
    api::{ForwardClient, ForwardReport, ForwardedInstance, InstanceList, ListedInstance, UnlistedReason},
    forward::{ForwardSpec, ListenAddress},
};
use usher_platform::{
    conditions::{ConditionKind, ConditionRegistry},
    supervisor, tasks,
};

use super::{
    forward_sockets::{ForwardSockets, InheritedForwardSockets},
    listeners::BindError,
};

/// The forwards of an agent.
#[derive(Default)]
pub(crate) struct AgentForwards {
    forwarder: Arc<Forwarder>,
    sockets: BTreeMap<ListenAddress, ForwardSockets>,
    /// Forwards whose port was in use. Only a reload tries them again: a retry of its own would take the port from a program
    /// that restarts.
    blocked: Arc<ArcSwap<BTreeMap<ListenAddress, ForwardReport>>>,
    has_started: bool,
}

/// Sockets of new forwards. Nothing accepts connections on them yet.
#[derive(Default)]
pub(crate) struct OpenedSockets {
    opened: BTreeMap<ListenAddress, ForwardSockets>,
    blocked: BTreeMap<ListenAddress, ForwardReport>,
}

impl AgentForwards {
    /// For the agent's API.
    pub(crate) fn reporter(&self) -> Box<dyn Fn() -> Vec<ForwardReport> + Send + Sync> {
        let forwarder = self.forwarder.clone();
        let blocked = self.blocked.clone();
        Box::new(move || forwarder.status().into_iter().map(report).chain(blocked.load().values().cloned()).collect())
    }

    /// Opens the sockets of the forwards that are new in `config`, unless they are among those `inherited` from the
    /// previous process. A port in use is an error only for a forward that a reload adds: its author is there to read it.
    pub(crate) fn open(&self, config: &Config, inherited: Vec<socket2::Socket>) -> Result<OpenedSockets, BindError> {
        let new = config.forward.forwards.iter().filter(|forward| !self.sockets.contains_key(&forward.listen));
        let mut inherited = InheritedForwardSockets::new(inherited);
        let mut sockets = OpenedSockets::default();
        for ForwardSpec { listen, target, .. } in new {
            let may_be_blocked = !self.has_started || self.blocked.load().contains_key(listen);
            match ForwardSockets::open(listen, config.http.sockets, &mut inherited) {
                Ok(opened) => _ = sockets.opened.insert(listen.clone(), opened),
                Err(error) if error.source.kind() == io::ErrorKind::AddrInUse && may_be_blocked => {
                    let reason = format!("{error}; free it or set a different one with forward, and reload");
                    let report = ForwardReport {
                        listen: listen.to_string(),
                        target: target.clone(),
                        reason,
                        ..Default::default()
                    };
                    sockets.blocked.insert(listen.clone(), report);
                }
                Err(error) => return Err(error),
            }
        }
        Ok(sockets)
    }

    /// Closes all connections. New ones wait for the next process, if a service manager keeps the sockets.
    pub(crate) fn stop(self) {
        self.forwarder.replace(PreparedForwards::default());
        self.sockets.into_values().for_each(ForwardSockets::hand_over);
    }

    /// Prepares the forwards in `config`, for which `sockets` has the new sockets.
    pub(crate) fn prepare(&self, config: &Config, sockets: &OpenedSockets) -> io::Result<PreparedForwards> {
        let with_listeners = |forward: &ForwardSpec| {
            let listeners = sockets.opened.get(&forward.listen).map(ForwardSockets::listeners).transpose()?;
            Ok((forward.clone(), listeners.unwrap_or_default()))
        };
        let forwards = config.forward.forwards.iter().filter(|forward| !sockets.blocked.contains_key(&forward.listen));
        self.forwarder.prepare(forwards.map(with_listeners).collect::<io::Result<_>>()?, config.forward.options.clone())
    }

    /// Replaces the forwards by those that are prepared from `config` and these sockets.
    pub(crate) fn replace(
        &mut self,
        config: &Config,
        OpenedSockets { opened, blocked }: OpenedSockets,
        prepared: PreparedForwards,
        dns: Option<&DnsServer>,
        conditions: &ConditionRegistry,
    ) {
        let feeds = self.forwarder.replace(prepared);
        self.sockets.retain(|listen, _| config.forward.forwards.iter().any(|forward| forward.listen == *listen));
        self.sockets.extend(opened);
        conditions.retain(ConditionKind::ForwardDown, |_| false);
        for ForwardReport { listen, target, reason, .. } in blocked.values() {
            conditions.raise(ConditionKind::ForwardDown, listen, reason);
            error!(target: "agent", to = target, "Not forwarding: {reason}");
        }
        self.blocked.store(Arc::new(blocked));
        self.has_started = true;
        for (forward, feed) in feeds {
            info!(target: "agent", listen = %forward.listen, to = forward.target, "Forwarding");
            // Without DNS the configuration has no forwards.
            if let Some(dns) = dns {
                tasks::spawn(supervisor::essential("forward-targets", follow(dns.handle(), forward.target, feed)));
            }
        }
    }
}

/// Tells the forward the instances of its target as long as it wants to know.
async fn follow(dns: DnsHandle, target: String, feed: InstanceFeed) {
    let query = match dns.instance_query(&target) {
        Ok(query) => query,
        Err(error) => return warn!(target: "agent", %error, "Cannot forward"),
    };
    let mut instances = dns.follow_instances(query);
    loop {
        let found = tokio::select! {
            found = instances.next() => found,
            () = feed.ended() => return,
        };
        match found {
            Ok(found) => feed.send(instance_set(found)),
            // The instances so far are the best guess.
            Err(reason) => debug!(target: "agent", name = target, %reason, "Cannot find the instances of a forward"),
        }
    }
}

/// Instances in the order in which DNS clients use them: by priority, then by distance if the name asks for the nearest.
pub fn instance_set(found: InstanceList) -> InstanceSet {
    let is_nearest_first = found.is_nearest_first;
    let instance = |(position, listed): (u64, ListedInstance)| {
        let addresses: Vec<SocketAddr> =
            listed.addresses.iter().map(|address| SocketAddr::new(*address, listed.port)).collect();
        Instance {
            name: match addresses.first() {
                Some(address) if !listed.has_host_name => address.to_string(),
                _ => format!("{}:{}", listed.host, listed.port),
            },
            addresses,
            rank: u64::from(listed.priority) << 32 | if is_nearest_first { position } else { 0 },
            weight: listed.weight,
            group: listed.traffic_group.unwrap_or(0),
        }
    };
    let mut unlisted: HashMap<String, UnlistedState> = HashMap::new();
    for other in found.unlisted {
        let state = match other.state {
            UnlistedReason::Spare | UnlistedReason::Unchecked => UnlistedState::Sound,
            UnlistedReason::Failing => UnlistedState::Failing,
            UnlistedReason::Left => UnlistedState::Left,
        };
        unlisted.entry(other.address).and_modify(|known| *known = state.min(*known)).or_insert(state);
    }
    InstanceSet {
        instances: (0..).zip(found.instances).map(instance).collect(),
        unlisted,
        origin: InstanceOrigin { service: found.service, failover: found.failover },
        reason: found.reason,
    }
}

fn report(
    ForwardStatus { listen, target, refused, last_refusal, reason, instances, clients }: ForwardStatus,
) -> ForwardReport {
    let client = |it: ClientStatus| ForwardClient { address: it.name(), open: it.open, connections: it.connections };
    let instance = |it: InstanceStatus| ForwardedInstance {
        state: it.state().to_owned(),
        address: it.name,
        open: it.open.into(),
        connections: it.connections,
        errors: it.errors,
        bytes_to_instance: it.traffic.to_instance,
        bytes_to_clients: it.traffic.to_client,
    };
    let instances = instances.into_iter().map(instance).collect();
    let clients = clients.into_iter().map(client).collect();
    ForwardReport { listen, target, refused, last_refusal, reason, instances, clients }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn priority_decides_before_distance() {
        let listed = |address: &str, host: &str, priority| ListedInstance {
            traffic_group: None,
            addresses: address.parse().into_iter().collect(),
            host: host.to_owned(),
            has_host_name: !host.is_empty(),
            port: 80,
            priority,
            weight: 1,
        };
        let instances = vec![listed("10.0.0.2", "", 1), listed("::1", "", 1), listed("", "db.example", 2)];
        let ranks = |is_nearest_first| {
            let list = InstanceList { instances: instances.clone(), is_nearest_first, ..InstanceList::default() };
            instance_set(list).instances.into_iter().map(|it| (it.name, it.rank)).collect::<Vec<_>>()
        };
        let names = ["10.0.0.2:80", "[::1]:80", "db.example:80"].map(str::to_owned);
        let expected = |ranks: [u64; 3]| names.clone().into_iter().zip(ranks).collect::<Vec<_>>();
        assert_eq!(ranks(false), expected([1 << 32, 1 << 32, 2 << 32]));
        assert_eq!(ranks(true), expected([1 << 32, (1 << 32) + 1, (2 << 32) + 2]));
    }
}
