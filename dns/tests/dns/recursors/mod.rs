//! Recursors: scripted ones that answer, fail, truncate, time out, disappear and loop, used by a server with real
//! sockets.

mod loops;

use std::{
    assert_matches,
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use hickory_proto::{op::Message, rr::rdata::opt::EdnsOption};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream, UdpSocket},
    task::JoinSet,
    time::timeout,
};
use usher_catalog::{Catalog, ChangeSet};
use usher_dns::serve::DnsServer;
use usher_dns_core::policy::DnsPolicy;
use usher_tests::poll::until;

use crate::{
    common::{DnsFixture, query, render, service},
    upstream::{self, ReceivedQuery, ScriptedUpstream, a, reply, sections, soa, truncated},
};

/// Maximum time to wait for a response before the test fails.
const MAX_TEST_WAIT: Duration = Duration::from_secs(20);

/// A DNS server with recursors.
pub(crate) struct RecursingAgent {
    address: SocketAddr,
    pub(crate) server: DnsServer,
}

async fn free_address() -> SocketAddr {
    loop {
        let udp = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = udp.local_addr().unwrap();
        if TcpListener::bind(address).await.is_ok() {
            return address;
        }
    }
}

pub(crate) fn policy(recursors: &[SocketAddr]) -> DnsPolicy {
    DnsPolicy { recursors: recursors.to_vec(), recursor_timeout: Duration::from_secs(10), ..DnsPolicy::default() }
}

/// The same with a short timeout for recursors.
fn policy_with_short_timeout(recursors: &[SocketAddr]) -> DnsPolicy {
    DnsPolicy { recursor_timeout: Duration::from_millis(300), ..policy(recursors) }
}

impl RecursingAgent {
    pub(crate) async fn start(policy: DnsPolicy) -> Self {
        Self::start_at(free_address().await, policy).await
    }

    async fn start_at(address: SocketAddr, policy: DnsPolicy) -> Self {
        let mut fixture = DnsFixture::new(DnsPolicy::default());
        fixture.add("h1", "10.0.0.1", service("ext", "www.example.com", 443));
        let catalog = Catalog::default();
        catalog.publish(fixture.state.clone(), ChangeSet::default());
        let server = DnsServer::start(&[address], policy, Arc::new(catalog).into()).await.unwrap();
        Self { address, server }
    }

    /// The response to a query as text.
    pub(crate) async fn ask(&self, query_text: &str) -> String {
        render(&Message::from_vec(&self.packet(&query(query_text).0).await).unwrap())
    }

    async fn packet(&self, packet: &[u8]) -> Vec<u8> {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        socket.connect(self.address).await.unwrap();
        socket.send(packet).await.unwrap();
        let mut reply = vec![0; 65_535];
        let length = timeout(MAX_TEST_WAIT, socket.recv(&mut reply)).await.expect("a reply").unwrap();
        assert_eq!(reply[..2], packet[..2], "the id comes back");
        reply.truncate(length);
        reply
    }

    async fn ask_tcp(&self, query_text: &str) -> String {
        let (packet, _) = query(query_text);
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        stream.write_u16(packet.len().try_into().unwrap()).await.unwrap();
        stream.write_all(&packet).await.unwrap();
        let mut reply = vec![0; timeout(MAX_TEST_WAIT, stream.read_u16()).await.expect("a reply").unwrap().into()];
        stream.read_exact(&mut reply).await.unwrap();
        render(&Message::from_vec(&reply).unwrap())
    }

    /// Repeats the query until the response meets the condition. Returns the last response.
    async fn ask_until(&self, query_text: &str, condition: impl Fn(&str) -> bool) -> String {
        let end = Instant::now() + MAX_TEST_WAIT;
        loop {
            let reply = self.ask(query_text).await;
            if condition(&reply) || Instant::now() > end {
                return reply;
            }
            tokio::task::yield_now().await;
        }
    }
}

/// Every name has the address 192.0.2.80, for five minutes.
pub(crate) fn good(received: &ReceivedQuery) -> Option<Vec<u8>> {
    Some(reply(&received.packet, 0, &[a(80, 300)]))
}

fn failing(received: &ReceivedQuery) -> Option<Vec<u8>> {
    Some(reply(&received.packet, 2, &[]))
}

fn silent(_: &ReceivedQuery) -> Option<Vec<u8>> {
    None
}

const FAILED: &str = "SERVER FAILURE rd ra";

fn www(ttl: u32) -> String {
    format!("NO ERROR rd ra\nan www.example.com. {ttl} A 192.0.2.80")
}

fn with_edns(ttl: u32) -> String {
    www(ttl).replace("ra\n", "ra opt\n")
}

#[tokio::test]
async fn recursors_are_tried_in_order() {
    let (silent, failing, good) =
        (ScriptedUpstream::new(silent), ScriptedUpstream::new(failing), ScriptedUpstream::new(good));
    let agent =
        RecursingAgent::start(policy_with_short_timeout(&[silent.address, failing.address, good.address])).await;
    assert_eq!(agent.ask("www.example.com A").await, www(300));
    // A silent recursor gets a question twice.
    let query_counts = || [&silent, &failing, &good].map(|it| BTreeSet::from_iter(it.received_names()).len());
    assert_eq!(query_counts(), [1, 1, 1]);
    good.set_script(self::failing);
    assert_eq!(agent.ask("ftp.example.com A").await, FAILED);
    assert_eq!(query_counts(), [2, 2, 2]);
    agent.server.shutdown().await;
}

fn denying(received: &ReceivedQuery) -> Option<Vec<u8>> {
    Some(sections(&received.packet, 3, &[], &[soa(900, 900)]))
}

/// Leaves reverse names unanswered.
fn slow_for_a_domain(received: &ReceivedQuery) -> Option<Vec<u8>> {
    if received.name().ends_with(".arpa") { None } else { good(received) }
}

#[tokio::test]
async fn a_silent_recursor_is_not_waited_for_and_the_denials_of_the_next_are_brief() {
    let (first, second) = (ScriptedUpstream::new(silent), ScriptedUpstream::new(denying));
    let agent = RecursingAgent::start(policy_with_short_timeout(&[first.address, second.address])).await;
    let denial = agent.ask("www.example.com A").await;
    assert!(denial.starts_with("NON-EXISTENT DOMAIN rd ra\nau . 5 SOA"), "{denial}");
    // Only a demoted recursor gets a question again.
    let end = Instant::now() + MAX_TEST_WAIT;
    for number in 0.. {
        let name = format!("n{number}.example.com");
        agent.ask(&format!("{name} A")).await;
        if first.received_names().iter().filter(|received| **received == name).count() > 1 {
            break;
        }
        assert!(Instant::now() < end, "it is not demoted");
    }
    first.set_script(good);
    agent
        .server
        .reconfigure(agent.server.prepare(policy_with_short_timeout(&[first.address, second.address])).unwrap());
    assert_eq!(agent.ask_until("www.example.com A", |reply| reply == www(300)).await, www(300));
    agent.server.shutdown().await;
}

#[tokio::test]
async fn a_recursor_that_pauses_for_less_than_its_timeout_keeps_its_place() {
    let (first, second) = (ScriptedUpstream::new(good), ScriptedUpstream::new(denying));
    let agent = RecursingAgent::start(policy(&[first.address, second.address])).await;
    agent.ask("ftp.example.com A").await;
    first.set_script(silent);
    let pause = async {
        // The last name that it has answered is a probe, which is sent the fourth time after about 2 s.
        until("it is probed", || first.message_count("ftp.example.com") > 4).await;
        first.reply_late(|received| good(received).unwrap());
    };
    assert_eq!(tokio::join!(agent.ask("www.example.com A"), pause).0, www(300));
    agent.server.shutdown().await;
}

#[tokio::test]
async fn a_lost_datagram_is_sent_again() {
    let is_lost = AtomicBool::new(true);
    let lossy =
        ScriptedUpstream::new(move |received| good(received).filter(|_| !is_lost.swap(false, Ordering::Relaxed)));
    let patient = DnsPolicy { recursor_timeout: Duration::from_secs(3600), ..policy(&[lossy.address]) };
    let agent = RecursingAgent::start(patient).await;
    assert_eq!(agent.ask("www.example.com A").await, www(300));
    assert_eq!(lossy.received_names(), ["www.example.com"]);
    agent.server.shutdown().await;
}

#[tokio::test]
async fn a_host_name_gets_its_stale_address_while_the_resolver_is_silent() {
    let resolver = ScriptedUpstream::new(good);
    let host_resolvers = Some(vec![resolver.address]);
    let policy = DnsPolicy { host_resolvers, recursor_stale_max: Duration::from_secs(3600), ..policy(&[]) };
    let agent = RecursingAgent::start(policy.clone()).await;
    let has_address = |reply: &str| reply.contains("192.0.2.80");
    assert!(has_address(&agent.ask_until("ext.service.consul A", has_address).await));
    resolver.set_script(silent);
    agent.server.reconfigure(agent.server.prepare(policy).unwrap());
    let reply = agent.ask("ext.service.consul A").await;
    assert!(has_address(&reply), "{reply}");
    agent.server.shutdown().await;
}

#[tokio::test]
async fn host_resolvers_are_used_after_a_reload() {
    let resolver = ScriptedUpstream::new(good);
    let policy = DnsPolicy { host_resolvers: Some(vec![resolver.address]), ..policy(&[]) };
    let agent = RecursingAgent::start(policy.clone()).await;
    agent.server.reconfigure(agent.server.prepare(policy).unwrap());
    let reply = agent.ask("ext.service.consul A").await;
    assert!(reply.contains("192.0.2.80"), "{reply}");
    agent.server.shutdown().await;
}

#[tokio::test]
async fn a_recursor_that_is_slow_for_one_domain_keeps_its_place() {
    let (first, second) = (ScriptedUpstream::new(slow_for_a_domain), ScriptedUpstream::new(denying));
    let recursors = [first.address, second.address];
    let agent =
        RecursingAgent::start(DnsPolicy { recursor_timeout: Duration::from_secs(3), ..policy(&recursors) }).await;
    let questions: Vec<_> = (0..10).map(|number| format!("{number}.0.18.198.in-addr.arpa PTR")).collect();
    futures_util::future::join_all(questions.iter().map(|question| agent.ask(question))).await;
    assert_eq!(agent.ask("www.example.com A").await, www(300));
    assert_eq!(second.received_names().len(), questions.len());
    agent.server.shutdown().await;
}

/// All slow queries have the same name, so that they need one socket.
#[tokio::test]
async fn slow_queries_do_not_starve_other_names() {
    let upstream = ScriptedUpstream::new(slow_for_a_domain);
    let agent = RecursingAgent::start(policy(&[upstream.address])).await;
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let (mut packet, _) = query("1.0.18.198.in-addr.arpa PTR");
    let mut reply = [0; 512];
    let mut id = 0_u16;
    while socket.try_recv(&mut reply).is_err() {
        packet[..2].copy_from_slice(&id.to_be_bytes());
        socket.send_to(&packet, agent.address).await.unwrap();
        // An answer shows that the agent has read the query.
        agent.ask("h1.node.consul A").await;
        id += 1;
    }
    let first_failed = u16::from_be_bytes([reply[0], reply[1]]);
    assert!(first_failed < id - id / 4, "an old one gives way, not {first_failed} of {id}");
    assert_eq!(agent.ask("www.example.com A").await, www(300));
    agent.server.shutdown().await;
}

#[tokio::test]
async fn recursors_can_be_tried_in_random_order() {
    let (one, other) = (ScriptedUpstream::new(good), ScriptedUpstream::new(good));
    let recursors = [one.address, other.address];
    let agent = RecursingAgent::start(DnsPolicy { recursor_random: true, ..policy(&recursors) }).await;
    for number in 0..64 {
        agent.ask(&format!("n{number}.example.com A")).await;
    }
    let query_counts = [one.received_names().len(), other.received_names().len()];
    assert!(
        query_counts.iter().sum::<usize>() == 64 && query_counts.iter().all(|query_counts| *query_counts > 8),
        "{query_counts:?}"
    );
    agent.server.shutdown().await;
}

#[tokio::test]
async fn an_unreachable_recursor_is_noticed_at_once() {
    let (gone, good) = (free_address().await, ScriptedUpstream::new(good));
    let agent = RecursingAgent::start(DnsPolicy {
        recursor_timeout: Duration::from_secs(3600),
        ..policy(&[gone, good.address])
    })
    .await;
    assert_eq!(agent.ask("www.example.com A").await, www(300), "not after an hour");
    agent.server.shutdown().await;
}

/// Forty addresses, truncated over UDP.
fn large(received: &ReceivedQuery) -> Option<Vec<u8>> {
    let records: Vec<_> = (0..40).map(|last| a(last, 300)).collect();
    Some(if received.tcp { reply(&received.packet, 0, &records) } else { truncated(&received.packet) })
}

#[tokio::test]
async fn truncated_replies_are_fetched_over_tcp() {
    let large = ScriptedUpstream::new(large);
    let agent = RecursingAgent::start(policy(&[large.address])).await;
    let is_complete = |reply: &str| reply.lines().count() == 41;
    assert!(is_complete(&agent.ask("www.example.com A edns=4096").await));
    assert_eq!(large.received_names(), ["www.example.com", "www.example.com tcp"]);
    assert_eq!(agent.ask("www.example.com A").await, "NO ERROR tc rd ra", "too much without EDNS");
    assert!(is_complete(&agent.ask_tcp("www.example.com A").await), "kept, so there is no more asking");
    assert_eq!(large.received_names().len(), 4, "once with EDNS, once without");
    // If the reply over TCP is truncated as well, the client gets it, and it is not cached.
    large.set_script(|received| Some(truncated(&received.packet)));
    assert_eq!(agent.ask("ftp.example.com A").await, "NO ERROR tc rd ra");
    assert_eq!(agent.ask("ftp.example.com A").await, "NO ERROR tc rd ra");
    assert_eq!(large.received_names().len(), 8);
    agent.server.shutdown().await;
}

#[tokio::test]
async fn oversized_datagrams_are_fetched_over_tcp() {
    let records: Vec<_> = (0..300).map(|number: u16| a(number.to_be_bytes()[1], 300)).collect();
    let wide = ScriptedUpstream::new(move |received| Some(reply(&received.packet, 0, &records)));
    let agent = RecursingAgent::start(policy(&[wide.address])).await;
    assert_eq!(agent.ask("www.example.com A edns=8192").await.lines().count(), 301);
    assert_eq!(wide.received_names(), ["www.example.com", "www.example.com tcp"]);
    agent.server.shutdown().await;
}

/// The data of an EDNS option in a response.
fn option(reply: &Message, code: u16) -> Option<Vec<u8>> {
    reply.edns.as_ref()?.options().as_ref().iter().find_map(|(_, option)| match option {
        EdnsOption::Unknown(own, data) if *own == code => Some(data.clone()),
        _ => None,
    })
}

// With the limit for other hosts: responses to this host have none by default.
#[tokio::test]
async fn forwarded_replies_have_our_size_limit_and_edns() {
    let records: Vec<_> = (0..100).map(|last| a(last, 300)).collect();
    let wide = ScriptedUpstream::new(move |received| Some(reply(&received.packet, 0, &records)));
    let agent = RecursingAgent::start(DnsPolicy { udp_payload_size: Some(1232), ..policy(&[wide.address]) }).await;
    assert_eq!(agent.ask("www.example.com A edns=4096").await, "NO ERROR tc rd ra opt");
    assert_eq!(agent.ask_tcp("www.example.com A edns=4096").await.lines().count(), 101);

    let with_cookie = async |cookie: &[u8]| {
        let (mut packet, _) = query("www.example.com A edns=4096");
        let length = u8::try_from(cookie.len()).unwrap();
        *packet.last_mut().unwrap() = 4 + length;
        Message::from_vec(&agent.packet(&[&packet, &[0, 10, 0, length][..], cookie].concat()).await).unwrap()
    };
    assert_eq!(option(&with_cookie(b"clientck").await, 10), None);
    let got = with_cookie(b"clientck01234567").await;
    assert_eq!(got.edns.as_ref().map(|edns| edns.max_payload()), Some(1232));
    let cookie = option(&got, 10).unwrap();
    assert_eq!((cookie.len(), &cookie[..8]), (24, &b"clientck"[..]));
    agent.server.shutdown().await;
}

#[tokio::test]
async fn answers_are_cached_and_their_ttls_counted_down() {
    let good = ScriptedUpstream::new(good);
    let agent = RecursingAgent::start(policy(&[good.address])).await;
    assert_eq!(agent.ask("www.example.com A").await, www(300));
    let counted = |reply: &str, name: &str| {
        let ttl = reply.strip_prefix(&format!("NO ERROR rd ra\nan {name}. ")).and_then(|rest| rest.split_once(' '));
        ttl.is_some_and(|(ttl, rest)| rest == "A 192.0.2.80" && (200..300).contains(&ttl.parse().unwrap()))
    };
    let later = agent.ask_until("www.example.com A", |reply| *reply != www(300)).await;
    assert!(counted(&later, "www.example.com"), "{later}");
    let other_letters = agent.ask("WwW.example.com A").await;
    assert!(counted(&other_letters, "WwW.example.com"), "in the letters of who asks: {other_letters}");
    let by_tcp = agent.ask_tcp("www.example.com A").await;
    assert!(counted(&by_tcp, "www.example.com"), "{by_tcp}");
    assert_eq!(good.received_names(), ["www.example.com"], "asked once");
    // Different queries: with EDNS, and for another type.
    assert_eq!(agent.ask("www.example.com A edns=1232").await, www(300).replace("ra", "ra opt"));
    agent.ask("www.example.com AAAA").await;
    assert_eq!(good.received_names().len(), 3);
    // Following a host name in the catalog sends the same query as a client.
    let followed =
        "NO ERROR aa rd ra\nan ext.service.consul. 0 CNAME www.example.com.\nan www.example.com. 0 A 192.0.2.80";
    assert_eq!(agent.ask("ext.service.consul A").await, followed);
    assert_eq!(good.received_names().len(), 3, "known from the first question");
    // An answer for a client subnet is not cached.
    for _ in 0..2 {
        agent.ask("www.example.com A edns=1232 ecs=10.1.2.0/24").await;
    }
    assert_eq!(good.received_names().len(), 5);
    agent.server.shutdown().await;
}

#[tokio::test]
async fn aliases_lead_to_addresses_of_the_requested_family() {
    let by_type = |received: &ReceivedQuery| {
        let kind_at = received.packet.len() - 3;
        let mut aaaa = vec![0xc0, 12, 0, 28, 0, 1, 0, 0, 1, 44, 0, 16, 0x20, 0x01, 0x0d, 0xb8];
        aaaa.extend([0; 11]);
        aaaa.push(80);
        let records = if received.packet[kind_at] == 28 { vec![aaaa] } else { vec![a(80, 300)] };
        Some(reply(&received.packet, 0, &records))
    };
    let upstream = ScriptedUpstream::new(by_type);
    let agent = RecursingAgent::start(policy(&[upstream.address])).await;
    let alias = "NO ERROR aa rd ra\nan ext.service.consul. 0 CNAME www.example.com.";
    let v4 = "www.example.com. 0 A 192.0.2.80";
    let v6 = "www.example.com. 0 AAAA 2001:db8::50";
    assert_eq!(agent.ask("ext.service.consul AAAA").await, format!("{alias}\nan {v6}"));
    assert_eq!(agent.ask("ext.service.consul A").await, format!("{alias}\nan {v4}"));
    let srv = "NO ERROR aa rd ra\nan ext.service.consul. 0 SRV 1 1 443 www.example.com.";
    assert_eq!(agent.ask("ext.service.consul SRV").await, format!("{srv}\nad {v4}\nad {v6}"));
    assert_eq!(upstream.received_names().len(), 2, "each family once");
    agent.server.shutdown().await;
}

#[tokio::test]
async fn negative_answers_are_cached_with_a_soa() {
    let upstream = ScriptedUpstream::new(|received| Some(sections(&received.packet, 3, &[], &[soa(600, 60)])));
    let agent = RecursingAgent::start(policy(&[upstream.address])).await;
    let first = agent.ask("no.example.com A").await;
    assert!(first.starts_with("NON-EXISTENT DOMAIN rd ra\nau . 600 SOA"), "{first}");
    let second = agent.ask("no.example.com A").await;
    let ttl = second.split(' ').nth(5).map(|word| word.parse::<u32>());
    assert_matches!(ttl, Some(Ok(1..=60)), "as long as it is kept: {second}");
    assert_eq!(upstream.received_names().len(), 1);
    upstream.set_script(|received| Some(reply(&received.packet, 3, &[])));
    for _ in 0..2 {
        assert_eq!(agent.ask("gone.example.com A").await, "NON-EXISTENT DOMAIN rd ra");
    }
    assert_eq!(upstream.received_names().len(), 3, "without SOA it is asked again");
    agent.server.shutdown().await;
}

#[tokio::test]
async fn recursors_cannot_deny_parents_of_own_names() {
    let upstream = ScriptedUpstream::new(|received| Some(sections(&received.packet, 3, &[], &[soa(600, 60)])));
    let agent = RecursingAgent::start(DnsPolicy { domain: "eu.corp.test".into(), ..policy(&[upstream.address]) }).await;
    for existing in
        ["0.0.10.in-addr.arpa PTR", "10.in-addr.arpa DS", "corp.test A", "eu.corp.test DS", "TEST NS edns=1232"]
    {
        for source in ["asked", "kept"] {
            let response = agent.ask(existing).await;
            assert!(
                response.starts_with("NO ERROR rd ra") && response.contains("\nau . "),
                "{existing}, {source}: {response}"
            );
        }
    }
    assert_eq!(upstream.received_names().len(), 5);
    for missing in ["9.0.0.10.in-addr.arpa PTR", "www.corp.test A", "us.corp.test A"] {
        assert!(agent.ask(missing).await.starts_with("NON-EXISTENT DOMAIN rd ra"), "{missing}");
    }
    // A client that validates gets the proven answer.
    let (mut packet, _) = query("corp.test A edns=1232");
    let flags = packet.len() - 4;
    packet[flags] = 0x80;
    let checked = Message::from_vec(&agent.packet(&packet).await).unwrap();
    assert!(render(&checked).starts_with("NON-EXISTENT DOMAIN"), "{}", render(&checked));
    agent.server.shutdown().await;
}

#[tokio::test]
async fn aliases_have_the_response_code_of_their_target() {
    let upstream = ScriptedUpstream::new(failing);
    let agent = RecursingAgent::start(policy_with_short_timeout(&[upstream.address])).await;
    let alias = "an ext.service.consul. 0 CNAME www.example.com.";
    assert_eq!(agent.ask("ext.service.consul A").await, format!("SERVER FAILURE aa rd ra\n{alias}"));
    upstream.set_script(|received| Some(reply(&received.packet, 3, &[])));
    let missing = format!("NON-EXISTENT DOMAIN aa rd ra\n{alias}");
    let later = agent.ask_until("ext.service.consul A", |reply| reply.starts_with("NON")).await;
    assert_eq!(later, missing, "once the failure is forgotten");
    agent.server.shutdown().await;
}

#[tokio::test]
async fn failures_are_cached_briefly() {
    let upstream = ScriptedUpstream::new(failing);
    let agent = RecursingAgent::start(policy(&[upstream.address])).await;
    for _ in 0..5 {
        assert_eq!(agent.ask("www.example.com A").await, FAILED);
    }
    let query_count = upstream.received_names().len();
    assert!(query_count <= 2, "asked {query_count} times: not each time");
    upstream.set_script(good);
    assert_eq!(agent.ask_until("www.example.com A", |reply| reply != FAILED).await, www(300), "and no longer");
    agent.server.shutdown().await;
}

fn short_lived(received: &ReceivedQuery) -> Option<Vec<u8>> {
    Some(reply(&received.packet, 0, &[a(80, 1)]))
}

#[tokio::test]
async fn stale_answers_are_served_if_allowed() {
    let upstream = ScriptedUpstream::new(short_lived);
    let stale =
        DnsPolicy { recursor_stale_max: Duration::from_secs(3600), ..policy_with_short_timeout(&[upstream.address]) };
    let (with_stale, without_stale) = (
        RecursingAgent::start(stale).await,
        RecursingAgent::start(policy_with_short_timeout(&[upstream.address])).await,
    );
    for agent in [&with_stale, &without_stale] {
        assert_eq!(agent.ask("www.example.com A").await, www(1));
        assert_eq!(agent.ask("www.example.com A edns=1232").await, with_edns(1));
    }
    upstream.set_script(silent);
    assert_eq!(with_stale.ask_until("www.example.com A", |reply| *reply != www(1)).await, www(30));
    assert_eq!(without_stale.ask_until("www.example.com A", |reply| *reply != www(1)).await, FAILED);
    let queries_before = upstream.received_names().len();
    for _ in 0..20 {
        assert_eq!(with_stale.ask("www.example.com A").await, www(30));
    }
    assert_eq!(upstream.received_names().len(), queries_before, "what failed is not tried at once again");
    // Clients with EDNS get an extended error (RFC 8914 section 4.4).
    let query_text = "www.example.com A edns=1232";
    assert_eq!(with_stale.ask_until(query_text, |reply| *reply != with_edns(1)).await, with_edns(30));
    let response = Message::from_vec(&with_stale.packet(&query(query_text).0).await).unwrap();
    assert_eq!(option(&response, 15).unwrap()[..2], [0, 3]);
    with_stale.server.shutdown().await;
    without_stale.server.shutdown().await;
}

#[tokio::test]
async fn slow_recursors_do_not_delay_stale_answers() {
    let upstream = ScriptedUpstream::new(short_lived);
    let an_hour = Duration::from_secs(3600);
    let stale = DnsPolicy { recursor_stale_max: an_hour, recursor_timeout: an_hour, ..policy(&[upstream.address]) };
    let agent = RecursingAgent::start(stale).await;
    agent.ask("www.example.com A").await;
    upstream.set_script(silent);
    assert_eq!(agent.ask_until("www.example.com A", |reply| *reply != www(1)).await, www(30));
    // A late reply is still cached.
    upstream.reply_late(|received| reply(&received.packet, 0, &[a(81, 300)]));
    let later = agent.ask_until("www.example.com A", |reply| reply.contains("192.0.2.81")).await;
    assert_eq!(later, "NO ERROR rd ra\nan www.example.com. 300 A 192.0.2.81");
    agent.server.shutdown().await;
}

#[tokio::test]
async fn equal_queries_are_sent_once() {
    let upstream = ScriptedUpstream::new(silent);
    let agent =
        Arc::new(RecursingAgent::start(DnsPolicy { recursor_cache_size: 0, ..policy(&[upstream.address]) }).await);
    let mut clients = JoinSet::new();
    for number in 0..40_u8 {
        let agent = agent.clone();
        clients.spawn(async move {
            let name = if number % 2 == 0 { "www.example.com A" } else { "WWW.example.COM A" };
            (agent.ask(name).await, name)
        });
    }
    until("a question comes", || !upstream.received_names().is_empty()).await;
    // One more name, sent last over the same sockets. When it is received, the others are in flight.
    let last = tokio::spawn({
        let agent = agent.clone();
        async move { agent.ask("last.example.com A").await }
    });
    until("the last question comes", || upstream.received_names().contains(&"last.example.com".to_owned())).await;
    while upstream.received_names().len() < 2 || !last.is_finished() || !clients.is_empty() {
        upstream.reply_late(|received| reply(&received.packet, 0, &[a(80, 300)]));
        while let Some(result) = clients.try_join_next() {
            let (reply, name) = result.unwrap();
            assert_eq!(reply, www(300).replace("www.example.com", name.strip_suffix(" A").unwrap()));
        }
        tokio::task::yield_now().await;
    }
    let query_count = upstream.received_names().len();
    assert!(query_count < 10, "{query_count} questions for 41 clients");
    Arc::into_inner(agent).unwrap().server.shutdown().await;
}

#[tokio::test]
async fn the_cache_evicts_the_oldest() {
    let upstream = ScriptedUpstream::new(good);
    let agent = RecursingAgent::start(DnsPolicy { recursor_cache_size: 20, ..policy(&[upstream.address]) }).await;
    for number in 0..200 {
        agent.ask(&format!("n{number}.example.com A")).await;
        agent.ask("www.example.com A").await;
    }
    assert_eq!(upstream.received_names().len(), 201, "what is used stays");
    agent.ask("n199.example.com A").await;
    assert_eq!(upstream.received_names().len(), 201, "the newest is there");
    agent.ask("n1.example.com A").await;
    assert_eq!(upstream.received_names().len(), 202, "the oldest is not");
    agent.server.shutdown().await;
}

#[tokio::test]
async fn a_reload_expires_the_cache_and_new_recursors_start_with_an_empty_one() {
    let (one, other) = (ScriptedUpstream::new(good), ScriptedUpstream::new(good));
    let with_stale = |recursor| DnsPolicy { recursor_stale_max: Duration::from_secs(3600), ..policy(&[recursor]) };
    let agent = RecursingAgent::start(with_stale(one.address)).await;
    agent.ask("www.example.com A").await;
    one.set_script(failing);
    agent.server.reconfigure(agent.server.prepare(with_stale(one.address)).unwrap());
    assert_eq!(agent.ask("www.example.com A").await, www(30), "it is stale");
    assert_eq!(one.received_names().len(), 2);
    agent.server.reconfigure(agent.server.prepare(with_stale(other.address)).unwrap());
    assert_eq!(agent.ask("www.example.com A").await, www(300));
    agent.server.shutdown().await;
}
