//! Three real servers and two real client agents in an encrypted gossip pool of emulated members.

use std::{net::SocketAddr, ops::Range, time::Duration};

use anyhow::{Context as _, Result, anyhow};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::{Value, json};
use tokio::runtime::Runtime;
use usher_gossip::{
    emulation::{EmulatedPool, PORT},
    membership::{MemberInfo, MemberStatus, MemberTags},
};
use usher_model::{MemberRole, TagKey};
use usher_tests::{
    cluster::{ClusterHost, HostRole, TestCluster},
    isolation::enter_own_network,
    poll::{MAX_WAIT, within},
};

use crate::{api_clients::ApiClient, layout};

const SERVERS: usize = 3;
/// Hosts that are set up at the same time.
const AT_ONCE: usize = 32;
/// Tags that a client agent which is up does not have.
const SERVER_TAGS: [TagKey; 5] =
    [TagKey::Expect, TagKey::ServerPort, TagKey::RaftProtocol, TagKey::WanJoinPort, TagKey::Starting];

pub struct EmulatedDatacenter {
    /// Runs all that is emulated.
    pub(crate) runtime: Runtime,
    pub cluster: TestCluster,
    pub(crate) hosts: EmulatedHosts,
}

/// The means to act as any emulated host.
#[derive(Clone)]
pub(crate) struct EmulatedHosts {
    pub(crate) pool: EmulatedPool,
    pub(crate) api: ApiClient,
    tags: MemberTags,
}

impl EmulatedHosts {
    pub(crate) fn member(&self, host: u32, status: MemberStatus) -> MemberInfo {
        let tags = self.tags.with(TagKey::Id, &layout::node_id(host));
        MemberInfo {
            name: layout::node_name(host),
            address: layout::host_address(host).into(),
            port: PORT,
            tags,
            status,
        }
    }
}

impl EmulatedDatacenter {
    /// Moves the calling thread into a network namespace, and starts the agents of `cluster` there, which has no hosts yet.
    /// `settings` are those of a `server` or a `client`. The emulated hosts are the `live` ones, then the `terminated`.
    pub fn start(cluster: TestCluster, settings: impl Fn(&str) -> Value, live: u32, terminated: u32) -> Result<Self> {
        enter_own_network()?;
        let key = usher_gossip::generate_key();
        let mut cluster = cluster.with(json!({"encrypt": key}));
        for name in ["s1", "s2", "s3"] {
            cluster.add(name, HostRole::Server { bootstrap_expect: SERVERS }, settings("server"));
        }
        cluster.wait_until_formed();
        for name in ["c1", "c2"] {
            cluster.prepare(name, HostRole::Client, settings("client"));
        }
        let (servers, clients) = cluster.hosts().split_at(SERVERS);
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let hosts = EmulatedHosts {
            pool: runtime.block_on(EmulatedPool::start(&key, addresses(servers, 8301), addresses(clients, 8301)))?,
            api: ApiClient::new(addresses(servers, 8500)),
            tags: within(MAX_WAIT, || client_tags(&servers[0]))?,
        };
        for host in 0..live + terminated {
            let status = if host < live { MemberStatus::Alive } else { layout::terminated_status(host) };
            hosts.pool.add(&hosts.member(host, status), Duration::from_secs(3600 + 2 * u64::from(host)));
        }
        runtime.block_on(hosts.pool.introduce())?;
        cluster.hosts_mut()[SERVERS..].iter_mut().for_each(ClusterHost::start);
        let datacenter = Self { runtime, cluster, hosts };
        datacenter.wait_until_alive(live)?;
        Ok(datacenter)
    }

    pub(crate) fn server_addresses(&self, port: u16) -> Vec<SocketAddr> {
        addresses(&self.cluster.hosts()[..SERVERS], port)
    }

    pub(crate) fn clients(&self) -> &[ClusterHost] {
        &self.cluster.hosts()[SERVERS..]
    }

    /// Waits until every real agent lists this many emulated members as alive.
    pub(crate) fn wait_until_alive(&self, emulated: u32) -> Result<()> {
        let expected = emulated as usize + self.cluster.hosts().len();
        let knows_all = |host: &ClusterHost| match alive_members(host) {
            Some(alive) if alive == expected => Ok(()),
            alive => Err(anyhow!("{} lists {alive:?} of {expected} members as alive", host.name)),
        };
        self.cluster.hosts().iter().try_for_each(|host| within(MAX_WAIT, || knows_all(host)))
    }
}

/// Runs a step of the setup for each of the hosts.
pub(crate) async fn for_each_host<T, F>(hosts: Range<u32>, step: impl FnMut(u32) -> F) -> Result<Vec<T>>
where
    F: Future<Output = Result<T>>,
{
    stream::iter(hosts).map(step).buffer_unordered(AT_ONCE).try_collect().await
}

fn addresses(hosts: &[ClusterHost], port: u16) -> Vec<SocketAddr> {
    hosts.iter().map(|host| (host.address, port).into()).collect()
}

/// The tags of a client agent in this server's cluster.
fn client_tags(server: &ClusterHost) -> Result<MemberTags> {
    let own = server.try_json("/v1/agent/self").map_err(anyhow::Error::msg)?;
    let tags = own["Member"]["Tags"].as_object().into_iter().flatten();
    let mut tags = MemberTags::from_texts(tags.filter_map(|(key, value)| Some((key, value.as_str()?))));
    tags.get(TagKey::Cluster).context("the cluster has no id")?;
    for key in SERVER_TAGS {
        tags.set(key, None);
    }
    Ok(tags.with(TagKey::Role, MemberRole::Client.as_str()))
}

fn alive_members(host: &ClusterHost) -> Option<usize> {
    let own = host.try_json("/v1/agent/self").ok()?;
    let count = |key: &str| own["Stats"]["serf_lan"][key].as_str()?.parse::<usize>().ok();
    Some(count("members")? - count("failed")? - count("left")?)
}
