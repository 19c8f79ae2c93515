//! Asks a list of upstream servers, for the relay and for the agent's recursors. [`policy`] has the rules.
//!
//! Clients such as musl and c-ares do not wait for a dead server. But a server that is silent for one name may be the only one that
//! has the next. So a late server is probed with queries of its own, and even a silent one gets each query first.

mod inflight_limit;
mod log_throttle;
mod policy;

use std::{
    net::SocketAddr,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::{
    Stream, StreamExt as _,
    future::{join, pending},
    stream::FuturesUnordered,
};
use hickory_proto::{
    op::{Message, Query},
    rr::{Name, RecordType},
};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use usher_invariant::DebugUnwrap as _;
use usher_platform::tasks;

use self::policy::{DENIAL_WAIT, PROBE_COUNT, PROBE_INTERVAL, ReplyChoice, UpstreamHealth};
pub use self::{
    inflight_limit::InflightLimit,
    log_throttle::LogThrottle,
    policy::{FAILURE_TTL, ReplyKind, UpstreamFailure},
};
use super::{DnsQuerier, QueryTransport, ResendPauses};

/// The second datagram is in time for a client that waits for half a second.
const RESEND: ResendPauses = ResendPauses { first: Duration::from_millis(300), max: Duration::MAX };

/// The way to a server that answers the queries of clients. It sends a query again after a loss (RFC 1035 4.2.1).
pub fn querier(server: SocketAddr) -> DnsQuerier {
    DnsQuerier::new(server).resending(RESEND)
}

/// One question for a list of servers.
#[derive(Clone, Debug)]
pub struct UpstreamSearch {
    pub question: Query,
    /// That of the caller's exchanges. Probes use it, too.
    pub transport: QueryTransport,
    /// Longest time for which the next server waits.
    pub patience: Duration,
    /// Shortest time without any response after which a server is silent.
    pub min_silence: Duration,
    /// The least useful kind of reply that ends the search.
    pub least_final: ReplyKind,
    /// Whether the client goes on to other servers after a failure, so that it need not wait for the last one either.
    pub has_client_more_servers: bool,
}

impl UpstreamSearch {
    /// Asks the servers in their order. `exchange` sends the query to one, and returns `None` at its own timeout.
    pub async fn run<'s, S, F>(
        &self,
        servers: &'s [S],
        exchange: impl Fn(&'s S) -> F,
    ) -> Result<Vec<u8>, UpstreamFailure>
    where
        S: AsRef<Arc<UpstreamServer>>,
        F: Future<Output = Option<Vec<u8>>>,
    {
        let mut choice = ReplyChoice::new(servers.len(), self.least_final);
        let mut exchanges = FuturesUnordered::new();
        for (position, entry) in servers.iter().enumerate() {
            let server = entry.as_ref();
            let reply = server.observe(&self.question, exchange(entry));
            exchanges.push(async move { (position, reply.await) });
            let has_next = position + 1 < servers.len() || self.has_client_more_servers;
            let mut given_up = pin!(timeout(self.patience, server.wait_for_demotion(self)));
            loop {
                tokio::select! {
                    biased;
                    finished = exchanges.next() => {
                        let Some((replier, reply)) = finished else { break };
                        if let Some(chosen) = reply.and_then(|reply| choice.offer(replier, reply)) {
                            let earlier = || servers.iter().take(replier).map(AsRef::as_ref);
                            self.note_overtaken(earlier(), &choice, &chosen);
                            if ReplyKind::of(&chosen) != ReplyKind::Denial || !earlier().any(|it| it.may_have_privately(self)) {
                                return Ok(chosen);
                            }
                            let late = timeout(DENIAL_WAIT, first_answer(&mut exchanges)).await;
                            return Ok(late.ok().flatten().unwrap_or(chosen));
                        }
                        if replier == position && has_next {
                            break;
                        }
                    }
                    _ = &mut given_up, if has_next => break,
                }
            }
        }
        choice.finish()
    }

    /// Tells the `earlier` servers without a reply that the name can be resolved.
    fn note_overtaken<'s>(
        &self,
        earlier: impl Iterator<Item = &'s Arc<UpstreamServer>>,
        choice: &ReplyChoice,
        chosen: &[u8],
    ) {
        for (position, server) in earlier.enumerate() {
            if !choice.has_reply_of(position) && ReplyKind::of(chosen) == ReplyKind::Answer {
                server.update(|health, _| health.record_answer_of_other(&self.question));
            }
        }
    }
}

/// The next reply that is an answer.
async fn first_answer(exchanges: &mut (impl Stream<Item = (usize, Option<Vec<u8>>)> + Unpin)) -> Option<Vec<u8>> {
    while let Some((_, reply)) = exchanges.next().await {
        if let Some(answer) = reply.filter(|reply| ReplyKind::of(reply) == ReplyKind::Answer) {
            return Some(answer);
        }
    }
    None
}

/// A server, with what is known of it.
pub struct UpstreamServer {
    pub address: SocketAddr,
    /// Receivers are woken when the server becomes or ceases to be demoted.
    health: watch::Sender<UpstreamHealth>,
    is_probed: AtomicBool,
}

impl UpstreamServer {
    pub fn new(address: SocketAddr) -> Arc<Self> {
        Arc::new(Self { address, health: watch::Sender::default(), is_probed: AtomicBool::new(false) })
    }

    /// Whether the recent queries have all failed, and one slow domain does not explain that.
    pub fn is_down(&self) -> bool {
        self.health.borrow().is_down(Instant::now())
    }

    pub fn has_responded_within(&self, time: Duration) -> bool {
        self.health.borrow().last_response.is_some_and(|last| last.elapsed() <= time)
    }

    /// Records the result of a probe that the caller has sent.
    pub fn record_probe(&self, has_replied: bool) {
        self.update(|health, _| health.has_failed_probe = !has_replied);
    }

    fn is_demoted(&self, search: &UpstreamSearch) -> bool {
        self.health.borrow().is_demoted_for(&search.question)
    }

    fn may_have_privately(&self, search: &UpstreamSearch) -> bool {
        self.health.borrow().may_have_privately(&search.question)
    }

    fn update(&self, change: impl FnOnce(&mut UpstreamHealth, Instant)) {
        let now = Instant::now();
        let mut is_new = false;
        self.health.send_if_modified(|health| {
            let before = (health.is_demoted(), health.is_silent);
            change(health, now);
            is_new = health.is_demoted() && !before.0;
            (health.is_demoted(), health.is_silent) != before
        });
        if is_new {
            tracing::warn!(target: "agent.dns", server = %self.address, "A name server misses queries: not waiting for it");
        }
    }

    async fn observe(&self, question: &Query, exchange: impl Future<Output = Option<Vec<u8>>>) -> Option<Vec<u8>> {
        let sent = Instant::now();
        let reply = exchange.await;
        self.update(|health, now| match &reply {
            Some(reply) => health.record_reply(question, reply, sent, now),
            None => health.record_failure(question, now),
        });
        reply
    }

    /// Resolves when the next server is not to wait for this one, which has just got a query.
    async fn wait_for_demotion(self: &Arc<Self>, search: &UpstreamSearch) {
        if self.is_demoted(search) {
            self.start_probes(search);
            let head_start = self.health.borrow().head_start();
            sleep(head_start).await;
        }
        loop {
            let began = Instant::now();
            if timeout(PROBE_INTERVAL, self.wait_until_demoted_is(true, search)).await.is_ok() {
                return;
            }
            if !self.health.borrow().has_responded_since(began) {
                self.start_probes(search);
            }
        }
    }

    async fn wait_until_demoted_is(&self, wanted: bool, search: &UpstreamSearch) {
        let _sender_lives =
            self.health.subscribe().wait_for(|it| it.is_demoted_for(&search.question) == wanted).await.is_ok();
    }

    /// The probes outlast the query that has started them, so that a late response is noticed.
    fn start_probes(self: &Arc<Self>, search: &UpstreamSearch) {
        if self.is_probed.swap(true, Ordering::Relaxed) {
            return;
        }
        let server = self.clone();
        let search = search.clone();
        tasks::spawn(async move {
            if !server.is_demoted(&search) {
                server.probe_for_silence(&search).await;
            }
            if server.is_demoted(&search) {
                let _stays_demoted = timeout(search.patience, server.probe_for_recovery(&search)).await;
            }
            server.is_probed.store(false, Ordering::Relaxed);
        });
    }

    async fn probe_for_silence(&self, search: &UpstreamSearch) {
        let began = Instant::now();
        let limit = self.health.borrow().silence_limit().unwrap_or(search.patience).max(search.min_silence);
        let send = async |number: u32| {
            sleep(PROBE_INTERVAL * number).await;
            let cached = if number.is_multiple_of(2) { None } else { self.health.borrow().last_answered.clone() };
            self.wait_for_contact(cached.unwrap_or_else(root_question), search.transport).await;
        };
        let mut probes: FuturesUnordered<_> = (0..PROBE_COUNT).map(send).collect();
        if timeout(limit, probes.next()).await.is_err() {
            self.update(|health, _| health.is_silent = !health.has_responded_since(began));
        }
    }

    /// A client's own exchange ends with the reply of the next server, so this one gets the question again, and more time.
    async fn probe_for_recovery(&self, search: &UpstreamSearch) {
        let repetition = async {
            let sent = Instant::now();
            let reply = self.wait_for_reply(search.question.clone(), search.transport).await;
            self.update(|health, now| health.record_reply(&search.question, &reply, sent, now));
        };
        tokio::select! {
            _ = join(repetition, self.wait_for_contact(root_question(), search.transport)) => {}
            () = self.wait_until_demoted_is(false, search) => {}
        }
    }

    async fn wait_for_contact(&self, question: Query, transport: QueryTransport) {
        let sent = Instant::now();
        self.wait_for_reply(question, transport).await;
        self.update(|health, now| health.record_contact(sent, now));
    }

    /// Never resolves after an error.
    async fn wait_for_reply(&self, question: Query, transport: QueryTransport) -> Vec<u8> {
        let query = recursive_query(question).to_vec().debug_unwrap();
        match querier(self.address).ask_only(transport, &query).await {
            Ok(reply) => reply,
            Err(_) => pending().await,
        }
    }
}

/// A question that nearly every resolver answers from its cache or its settings, and that names nobody's domain: `. NS`.
pub fn root_question() -> Query {
    Query::query(Name::root(), RecordType::NS)
}

pub fn recursive_query(question: Query) -> Message {
    let mut query = Message::query();
    query.metadata.recursion_desired = true;
    query.add_query(question);
    query
}

#[cfg(test)]
mod tests {
    use hickory_proto::op::ResponseCode;
    use tokio::net::UdpSocket;
    use usher_tests::poll::MAX_WAIT;

    use super::*;

    /// The server ignores the root, so only the repeated question can end its demotion.
    #[tokio::test]
    async fn a_server_is_demoted_and_recovers_again_and_again() {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let server = UpstreamServer::new(socket.local_addr().unwrap());
        let search = UpstreamSearch {
            question: Query::query(Name::from_ascii("db.").unwrap(), RecordType::A),
            transport: QueryTransport::Udp,
            patience: Duration::from_millis(300),
            min_silence: Duration::ZERO,
            least_final: ReplyKind::Denial,
            has_client_more_servers: false,
        };
        for _outage in 0..2 {
            timeout(MAX_WAIT, server.wait_for_demotion(&search)).await.unwrap();
            assert!(server.is_demoted(&search));
            let respond = async {
                let mut packet = [0; 512];
                while let Ok((length, client)) = socket.recv_from(&mut packet).await {
                    // The flag QR.
                    packet[2] |= 0x80;
                    if Message::from_vec(&packet[..length]).unwrap().queries != [root_question()] {
                        socket.send_to(&packet[..length], client).await.unwrap();
                    }
                }
            };
            let query_again = async {
                loop {
                    server.wait_for_demotion(&search).await;
                }
            };
            tokio::select! {
                biased;
                recovery = timeout(MAX_WAIT, server.wait_until_demoted_is(false, &search)) => recovery.unwrap(),
                _ = join(respond, query_again) => panic!("the socket has failed"),
            }
        }
    }

    /// A server with the delay and the code of its replies.
    struct ScriptedServer(Arc<UpstreamServer>, Duration, ResponseCode);

    impl AsRef<Arc<UpstreamServer>> for ScriptedServer {
        fn as_ref(&self) -> &Arc<UpstreamServer> {
            &self.0
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_denial_waits_for_a_server_without_an_uplink_only_in_an_unknown_domain() {
        let question = |name: &str| Query::query(name.parse().unwrap(), RecordType::A);
        let sockets = [(); 2].map(|()| std::net::UdpSocket::bind("127.0.0.1:0").unwrap());
        for (name, expected) in [("host.private.", ReplyKind::Answer), ("host.a.example.", ReplyKind::Denial)] {
            let [first, second] = sockets.each_ref().map(|socket| UpstreamServer::new(socket.local_addr().unwrap()));
            for public in ["a.example.", "b.example.", "c.example."] {
                first.update(|health, _| health.record_answer_of_other(&question(public)));
            }
            let servers = [
                ScriptedServer(first, DENIAL_WAIT / 2, ResponseCode::NoError),
                ScriptedServer(second, Duration::ZERO, ResponseCode::NXDomain),
            ];
            let search = UpstreamSearch {
                question: question(name),
                transport: QueryTransport::Udp,
                patience: MAX_WAIT,
                min_silence: MAX_WAIT,
                least_final: ReplyKind::Denial,
                has_client_more_servers: false,
            };
            let exchange = async |ScriptedServer(_, delay, code): &ScriptedServer| {
                sleep(*delay).await;
                let mut reply = recursive_query(question(name)).into_response();
                (reply.metadata.response_code, reply.metadata.recursion_available) = (*code, true);
                reply.to_vec().ok()
            };
            assert_eq!(ReplyKind::of(&search.run(&servers, &exchange).await.unwrap()), expected, "{name}");
        }
    }
}
