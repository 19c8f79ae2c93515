//! Thousands of emulated members around a few real ones, for measurements. They share one table and one port, which
//! listens on all addresses: the caller needs a network of its own.
//!
//! In a pool of equal members each receives as much as it sends. So every probe, round of gossip and pull of a real member
//! is answered, and comes back to it from another emulated one. That holds for any version and any pace.
//!
//! Emulated members exchange nothing with each other. The times in which they find a dead host and spread news are a model,
//! which the simulation checks.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a panic fails a measurement")]

mod responder;
mod shared_table;

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use foca::{Member, State};
use tokio::{
    io::AsyncReadExt as _,
    net::{TcpListener, UdpSocket},
    time::{Instant, sleep, timeout},
};
use usher_model::TagKey;

use self::responder::{EXCHANGE_TIME, PoolResponder};
pub use self::shared_table::PORT;
use crate::{
    EncryptionPolicy, GossipPool, GossipTuning, JoinReason, Keyring, datagram,
    envelope::{Envelope, OVERHEAD},
    exchange::{ExchangeReply, ExchangeRequest, PushPullState},
    identity::MemberIdentity,
    membership::{MemberInfo, MemberStatus},
    record::{LeaveIntent, MemberRecord},
    stream::StreamTransport,
    timing::foca_config,
};

/// Start time of all their processes.
const STARTED: u64 = 1;

/// The emulated members of the datacenter `dc1`. Clones share them.
#[derive(Clone)]
pub struct EmulatedPool(Arc<PoolResponder>);

impl EmulatedPool {
    /// Starts a pool without members beside these real ones. It runs as long as the current runtime.
    pub async fn start(key: &str, servers: Vec<SocketAddr>, clients: Vec<SocketAddr>) -> io::Result<Self> {
        let keyring = Keyring::load(Some(key), None).map_err(io::Error::other)?;
        let envelope = Envelope::new("dc1", keyring.into(), EncryptionPolicy::default());
        let transport = StreamTransport::new(envelope, Ipv4Addr::LOCALHOST.into(), &[]);
        let udp = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, PORT)).await?;
        let listener = TcpListener::bind((Ipv4Addr::UNSPECIFIED, PORT)).await?;
        let responder = Arc::new(PoolResponder { table: Default::default(), transport, udp, servers, clients });
        tokio::spawn(responder.clone().serve_datagrams());
        tokio::spawn(responder.clone().serve_requests(listener));
        tokio::spawn(responder.clone().spread_news());
        Ok(Self(responder))
    }

    /// Adds a member that has had its status for this long. The first one must be alive.
    pub fn add(&self, member: &MemberInfo, age: Duration) {
        let identity = MemberIdentity::new(member.gossip_address(), STARTED);
        let mut record = first_record(member);
        if member.status == MemberStatus::Left {
            record.leave_intent = LeaveIntent::Leaving;
        }
        let mut table = self.0.table.lock();
        if member.status != MemberStatus::Alive {
            return table.insert(Member::down(identity), Instant::now() - age, record);
        }
        table.running.insert(record.address);
        table.founders.push(record.address);
        table.insert(Member::alive(identity), Instant::now() - age, record);
    }

    /// Gives the servers all members that were added.
    pub async fn introduce(&self) -> io::Result<()> {
        let state = self.0.table.lock().state_without(&[]);
        let request = ExchangeRequest::PushPull { join: Some(JoinReason::Operator), state };
        for server in &self.0.servers {
            let reply = self.0.transport.exchange(*server, &request, 6 * EXCHANGE_TIME).await;
            if let ExchangeReply::PushPull(state) = reply.map_err(io::Error::other)? {
                self.0.table.lock().merge_state(&state);
            }
        }
        Ok(())
    }

    /// Has a starting member join a random server. It reads the server's state, but does not decode it.
    pub async fn join(&self, member: &MemberInfo) -> io::Result<()> {
        let mut record = first_record(member);
        record.set_tags(member.tags.with(TagKey::Starting, "1m0s"));
        let members = vec![(Member::alive(MemberIdentity::new(record.address, STARTED)), 0)];
        let state = PushPullState { members, records: vec![record.into()], ..PushPullState::default() };
        let request = ExchangeRequest::PushPull { join: Some(JoinReason::Configured), state: state.clone() };
        let PoolResponder { transport, servers, table, .. } = &*self.0;
        let server = servers[rand::random_range(..servers.len())];
        let exchange = async {
            let mut stream = usher_platform::net::connect_from(member.address, server).await?;
            transport.write(&mut stream, transport.envelope.seal(request.encode())).await?;
            let length = stream.read_u32().await?;
            {
                let mut table = table.lock();
                table.merge_state(&state);
                table.running.insert(member.gossip_address());
            }
            let mut reply = tokio::io::BufReader::with_capacity(1 << 18, stream);
            let read = tokio::io::copy_buf(&mut reply, &mut tokio::io::sink()).await?;
            if read < length.into() { Err(io::ErrorKind::UnexpectedEof.into()) } else { Ok(()) }
        };
        timeout(EXCHANGE_TIME, exchange).await?
    }

    /// Ends the start of a member that has joined.
    pub fn come_up(&self, member: &MemberInfo) {
        self.publish(MemberRecord { version: 2, ..first_record(member) });
    }

    /// Gives a running member the tags of `member`. The real members hear of that as gossip spreads.
    pub fn retag(&self, member: &MemberInfo) {
        let mut table = self.0.table.lock();
        let version = table.record(member.gossip_address()).version + 1;
        table.merge_record(MemberRecord { version, ..first_record(member) }.into());
    }

    /// Has a member leave gracefully.
    pub fn leave(&self, member: &MemberInfo) {
        self.publish(MemberRecord { version: 3, leave_intent: LeaveIntent::Leaving, ..first_record(member) });
        self.0.table.lock().running.remove(&member.gossip_address());
        self.judge(member.gossip_address(), State::Down);
    }

    /// Ends a host without any notice. Returns when the first emulated member has declared it failed.
    pub async fn terminate(&self, address: SocketAddr) {
        let members = self.0.table.lock().running.len();
        self.0.table.lock().running.remove(&address);
        let [small_pool, config] =
            [1, members].map(|size| foca_config(GossipPool::Lan, GossipTuning::default(), size, OVERHEAD));
        // Probes of a member arrive at random, one in each period on average.
        let first_probe = config.probe_period.mul_f64(-(1.0 - rand::random::<f64>()).ln());
        sleep(first_probe + config.probe_period).await;
        self.judge(address, State::Suspect);
        sleep(small_pool.suspect_to_down_after).await;
        if self.0.table.lock().has_common_fault() {
            sleep(config.suspect_to_down_after - small_pool.suspect_to_down_after).await;
        }
        self.judge(address, State::Down);
    }

    /// Has a random running member suspected, as after a lost probe. It refutes that.
    pub fn suspect_any(&self) {
        let address = self.0.table.lock().sender().id().address();
        self.judge(address, State::Suspect);
    }

    /// The number of times that a real member has declared a running one failed.
    pub fn false_alarms(&self) -> usize {
        self.0.table.lock().false_alarms
    }

    fn publish(&self, record: MemberRecord) {
        self.0.gossip(&self.0.servers, &datagram::encode_news(&[], &[record.encode()]));
        self.0.table.lock().merge_record(record.into());
    }

    fn judge(&self, address: SocketAddr, state: State) {
        let known = self.0.table.lock().member(address).unwrap();
        let update = Member::new(*known.id(), known.incarnation(), state);
        if state == State::Down {
            self.0.gossip(&self.0.servers, &datagram::encode_news(std::slice::from_ref(&update), &[]));
        }
        self.0.table.lock().merge_update(update);
    }
}

fn first_record(member: &MemberInfo) -> MemberRecord {
    MemberRecord::new(
        member.gossip_address(),
        STARTED,
        member.name.clone(),
        member.id().to_owned(),
        member.tags.clone(),
    )
}
