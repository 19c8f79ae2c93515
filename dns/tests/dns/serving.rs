//! The server's sockets on loopback: start, queries, reconfiguration and shutdown. Each test runs with either
//! backend for UDP.

use std::{
    io::{Read, Write},
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket},
    sync::{Arc, mpsc},
    thread,
    time::Duration,
};

use hickory_proto::{
    op::{Message, OpCode, Query, ResponseCode},
    rr::{DNSClass, Name, Record, RecordType},
};
use usher_catalog::{Catalog, ChangeSet, Freshness, acl::Secret, knowledge::CatalogStaleness};
use usher_dns::serve::{
    DatagramBackend, DeriveUpdate, DnsListeners, DnsServer, DnsSources, InheritedSockets, UpdateRoute, UpdateWriter,
};
use usher_dns_core::{client::DnsClient, policy::DnsPolicy, update::UpdateRefusal};

use crate::common::{DnsFixture, free_address, query, render, service, with_fixed_serial};

/// Maximum time to wait for a response before the test fails.
const MAX_TEST_WAIT: Duration = Duration::from_secs(10);

fn catalog(fixture: &DnsFixture) -> Arc<Catalog> {
    let catalog = Catalog::default();
    catalog.publish(fixture.state.clone(), ChangeSet::default());
    Arc::new(catalog)
}

fn fixture() -> DnsFixture {
    let mut fixture = DnsFixture::new(DnsPolicy::consul_defaults());
    fixture.add("h1", "10.0.0.1", service("web", "", 80));
    fixture.add("h2", "10.0.0.2", service("ext", "www.example.com", 443));
    fixture
}

async fn start(
    backend: DatagramBackend,
    addresses: &[SocketAddr],
    policy: DnsPolicy,
    fixture: &DnsFixture,
) -> DnsServer {
    let listeners = DnsListeners { plain: addresses, ..DnsListeners::default() };
    DnsServer::start_with(backend, listeners, policy, catalog(fixture).into()).await.unwrap()
}

/// Stops the server, and asserts that this backend has run.
async fn stop(server: DnsServer, backend: DatagramBackend) {
    let used = server.shutdown().await;
    assert!(!used.is_empty() && used.iter().all(|used| *used == backend), "{used:?} ran");
}

async fn udp(server: SocketAddr, packet: Vec<u8>) -> Option<Vec<u8>> {
    tokio::task::spawn_blocking(move || {
        let client_address: SocketAddr =
            if server.is_ipv4() { (Ipv4Addr::UNSPECIFIED, 0).into() } else { (Ipv6Addr::UNSPECIFIED, 0).into() };
        let socket = UdpSocket::bind(client_address).unwrap();
        socket.connect(server).unwrap();
        socket.set_read_timeout(Some(MAX_TEST_WAIT)).unwrap();
        socket.send(&packet).unwrap();
        let mut reply = [0; 65_535];
        let length = socket.recv(&mut reply).ok()?;
        Some(reply[..length].to_vec())
    })
    .await
    .unwrap()
}

async fn tcp(server: SocketAddr, packets: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
    tokio::task::spawn_blocking(move || {
        let mut stream = TcpStream::connect(server).unwrap();
        stream.set_read_timeout(Some(MAX_TEST_WAIT)).unwrap();
        for packet in &packets {
            stream.write_all(&u16::try_from(packet.len()).unwrap().to_be_bytes()).unwrap();
            stream.write_all(packet).unwrap();
        }
        let mut replies = Vec::new();
        for _ in &packets {
            let mut length = [0; 2];
            stream.read_exact(&mut length).unwrap();
            let mut reply = vec![0; usize::from(u16::from_be_bytes(length))];
            stream.read_exact(&mut reply).unwrap();
            replies.push(reply);
        }
        replies
    })
    .await
    .unwrap()
}

async fn ask(server: SocketAddr, query_text: &str) -> String {
    let (packet, _) = query(query_text);
    let reply = udp(server, packet.clone()).await.expect("a reply");
    assert_eq!(reply[..2], packet[..2], "the id comes back");
    render(&Message::from_vec(&reply).unwrap())
}

async fn ask_tcp(server: SocketAddr, query_text: &str) -> String {
    let (packet, _) = query(query_text);
    render(&Message::from_vec(&tcp(server, vec![packet]).await[0]).unwrap())
}

const WEB: &str = "NO ERROR aa rd\nan web.service.consul. 0 A 10.0.0.1";

async fn both_transports_answer_alike_and_stop(backend: DatagramBackend) {
    let address = free_address();
    let fixture = fixture();
    let server = start(backend, &[address], DnsPolicy::consul_defaults(), &fixture).await;
    for query_text in [
        "web.service.consul A",
        "web.service.consul SRV edns=1232 ecs=10.1.2.0/24",
        "n1.node.consul ANY",
        "consul SOA",
        "consul AXFR",
        "example.com A",
        "nosuch.service.consul A edns=4096",
        "9.9.9.9.in-addr.arpa PTR",
    ] {
        let (one, other) = (ask(address, query_text).await, ask_tcp(address, query_text).await);
        assert_eq!(with_fixed_serial(&one), with_fixed_serial(&other.replace("tcp", "")), "{query_text}");
    }
    assert_eq!(ask(address, "web.service.consul A").await, WEB);
    stop(server, backend).await;
    let again = start(backend, &[address], DnsPolicy::consul_defaults(), &fixture).await;
    assert_eq!(ask(address, "web.service.consul A").await, WEB, "the port was free again");
    stop(again, backend).await;
}

async fn queries_between_two_processes_are_answered_by_the_second(backend: DatagramBackend) {
    let address = free_address();
    let server = start(backend, &[address], DnsPolicy::consul_defaults(), &fixture()).await;
    let sockets = server.open_successor_sockets().unwrap();
    stop(server, backend).await;

    let (packet, _) = query("web.service.consul A");
    let by_udp = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    by_udp.connect(address).unwrap();
    by_udp.send(&packet).unwrap();
    let mut by_tcp = TcpStream::connect(address).unwrap();
    by_tcp.write_all(&[&u16::try_from(packet.len()).unwrap().to_be_bytes()[..], &packet].concat()).unwrap();

    let inherited = InheritedSockets::new(sockets);
    assert!(inherited.has(address));
    let listeners = DnsListeners { plain: &[address], inherited, ..DnsListeners::default() };
    let policy = DnsPolicy::consul_defaults();
    let next = DnsServer::start_with(backend, listeners, policy, catalog(&fixture()).into()).await.unwrap();
    let replies = tokio::task::spawn_blocking(move || {
        let (mut datagram, mut frame) = ([0; 512], [0; 512]);
        by_udp.set_read_timeout(Some(MAX_TEST_WAIT)).unwrap();
        by_tcp.set_read_timeout(Some(MAX_TEST_WAIT)).unwrap();
        let length = by_udp.recv(&mut datagram).unwrap();
        by_tcp.read_exact(&mut frame[..length + 2]).unwrap();
        [datagram[..length].to_vec(), frame[2..length + 2].to_vec()]
    });
    for reply in replies.await.unwrap() {
        assert_eq!(render(&Message::from_vec(&reply).unwrap()), WEB);
    }
    stop(next, backend).await;
    assert!(TcpListener::bind(address).is_ok(), "no socket is left");
}

async fn both_transports_send_the_same_bytes(backend: DatagramBackend) {
    let mut two_opts = query("web.service.consul SRV edns=4096").0;
    two_opts.extend_from_within(two_opts.len() - 11..);
    two_opts[11] = 2;
    let status = [&[0x12, 0x34, 0x11, 0, 0, 1, 0, 0, 0, 0, 0, 0][..], &two_opts[12..]].concat();
    let packets = [query("web.service.consul SRV edns=4096").0, query("n1.node.consul ANY").0, two_opts, status];
    for disable_compression in [false, true] {
        let address = free_address();
        let server =
            start(backend, &[address], DnsPolicy { disable_compression, ..DnsPolicy::consul_defaults() }, &fixture())
                .await;
        let by_tcp = tcp(address, packets.to_vec()).await;
        for (packet, reply) in packets.iter().zip(by_tcp) {
            // hickory-server refuses by itself what it cannot parse.
            let is_refused = backend == DatagramBackend::Hickory && Message::from_vec(packet).is_err();
            let reply = if is_refused { vec![0x12, 0x34, packet[2] | 0x80, 1, 0, 0, 0, 0, 0, 0, 0, 0] } else { reply };
            assert_eq!(udp(address, packet.clone()).await, Some(reply), "{packet:02x?}");
        }
        stop(server, backend).await;
    }
}

async fn requests_are_pipelined_on_one_connection(backend: DatagramBackend) {
    let address = free_address();
    let server = start(backend, &[address], DnsPolicy::consul_defaults(), &fixture()).await;
    let packets: Vec<Vec<u8>> = (0..20_u8)
        .map(|id| {
            let (mut packet, _) = query("web.service.consul SRV");
            packet[1] = id;
            packet
        })
        .collect();
    let mut ids: Vec<u8> = tcp(address, packets).await.iter().map(|reply| reply[1]).collect();
    ids.sort_unstable();
    assert_eq!(ids, (0..20).collect::<Vec<u8>>());
    stop(server, backend).await;
}

async fn wildcard_replies_come_from_the_queried_address(backend: DatagramBackend) {
    let port = free_address().port();
    let server =
        start(backend, &[(Ipv4Addr::UNSPECIFIED, port).into()], DnsPolicy::consul_defaults(), &fixture()).await;
    // The client's socket is connected, and would not receive a response from another address.
    for last in [1, 2, 77] {
        assert_eq!(ask((Ipv4Addr::new(127, 0, 0, last), port).into(), "web.service.consul A").await, WEB);
    }
    stop(server, backend).await;
}

async fn ipv6_and_several_addresses(backend: DatagramBackend) {
    let port = free_address().port();
    let addresses = [(Ipv6Addr::UNSPECIFIED, port).into(), (Ipv4Addr::LOCALHOST, port).into()];
    let server = start(backend, &addresses, DnsPolicy::consul_defaults(), &fixture()).await;
    assert_eq!(ask((Ipv6Addr::LOCALHOST, port).into(), "web.service.consul A").await, WEB);
    assert_eq!(ask(addresses[1], "web.service.consul A").await, WEB);
    assert_eq!(ask_tcp((Ipv6Addr::LOCALHOST, port).into(), "web.service.consul A").await, WEB);
    stop(server, backend).await;
}

async fn an_address_in_use_starts_nothing(backend: DatagramBackend) {
    let (taken, free) = (free_address(), free_address());
    let first = start(backend, &[taken], DnsPolicy::consul_defaults(), &fixture()).await;
    let error = DnsServer::start(&[free, taken], DnsPolicy::consul_defaults(), catalog(&fixture()).into()).await;
    let error = error.err().expect("the address is taken").to_string();
    assert!(error.starts_with(&format!("cannot listen on tcp {taken}")), "{error}");
    assert!(TcpListener::bind(free).is_ok(), "nothing is left of the other address");
    stop(first, backend).await;
}

async fn settings_are_replaced_while_serving(backend: DatagramBackend) {
    let address = free_address();
    let server = start(backend, &[address], DnsPolicy::consul_defaults(), &fixture()).await;
    assert_eq!(ask(address, "web.service.consul A").await, WEB);
    let policy = DnsPolicy { service_ttl: vec![("*".into(), Duration::from_secs(9))], ..DnsPolicy::consul_defaults() };
    let prepared = server.prepare(policy).unwrap();
    assert_eq!(ask(address, "web.service.consul A").await, WEB);
    server.reconfigure(prepared);
    assert_eq!(ask(address, "web.service.consul A").await, "NO ERROR aa rd\nan web.service.consul. 9 A 10.0.0.1");
    assert!(server.prepare(DnsPolicy { domain: "not..a.name".into(), ..DnsPolicy::consul_defaults() }).is_err());
    stop(server, backend).await;
}

async fn malformed_packets_are_ignored(backend: DatagramBackend) {
    let address = free_address();
    let server = start(backend, &[address], DnsPolicy::consul_defaults(), &fixture()).await;
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    for packet in [&b""[..], b"\xab\xcd\x01", &[0x80; 600], &[0xff; 2000]] {
        socket.send_to(packet, address).unwrap();
    }
    assert_eq!(ask(address, "web.service.consul A").await, WEB);
    socket.set_nonblocking(true).unwrap();
    assert!(socket.recv(&mut [0; 512]).is_err(), "no reply to any of it");
    stop(server, backend).await;
}

/// A recursor that answers each request with the result of `reply`, over UDP and TCP. It ignores loop probes.
fn recursor(reply: fn(Vec<u8>, bool) -> Option<Vec<u8>>) -> (SocketAddr, mpsc::Receiver<bool>) {
    let address = free_address();
    let (sender, requests) = mpsc::channel();
    let udp = UdpSocket::bind(address).unwrap();
    let tcp = TcpListener::bind(address).unwrap();
    let tcp_sender = sender.clone();
    thread::spawn(move || {
        let mut packet = [0; 2000];
        while let Ok((length, from)) = udp.recv_from(&mut packet) {
            if packet[..length].windows(8).any(|bytes| bytes == b"internal") {
                continue;
            }
            let _ = sender.send(false);
            if let Some(reply) = reply(packet[..length].to_vec(), false) {
                udp.send_to(&reply, from).unwrap();
            }
        }
    });
    thread::spawn(move || {
        for stream in tcp.incoming() {
            let mut stream = stream.unwrap();
            let mut length = [0; 2];
            stream.read_exact(&mut length).unwrap();
            let mut packet = vec![0; usize::from(u16::from_be_bytes(length))];
            stream.read_exact(&mut packet).unwrap();
            let _ = tcp_sender.send(true);
            if let Some(reply) = reply(packet, true) {
                stream.write_all(&u16::try_from(reply.len()).unwrap().to_be_bytes()).unwrap();
                stream.write_all(&reply).unwrap();
            }
        }
    });
    (address, requests)
}

/// Every name has the address 192.0.2.80.
fn good(mut packet: Vec<u8>, _tcp: bool) -> Option<Vec<u8>> {
    packet[2] |= 0x80;
    packet[3] |= 0x80;
    packet[7] = 1;
    let end = packet.len() - if packet[11] == 1 { 11 } else { 0 };
    packet.splice(end..end, *b"\xc0\x0c\0\x01\0\x01\0\0\x01\x2c\0\x04\xc0\0\x02\x50");
    Some(packet)
}

fn with_rcode(mut packet: Vec<u8>, code: u8) -> Option<Vec<u8>> {
    packet[2] |= 0x80;
    packet[3] |= code;
    Some(packet)
}

fn refusing(packet: Vec<u8>, _tcp: bool) -> Option<Vec<u8>> {
    with_rcode(packet, 5)
}

fn nxdomain(packet: Vec<u8>, _tcp: bool) -> Option<Vec<u8>> {
    with_rcode(packet, 3)
}

fn silent(_packet: Vec<u8>, _tcp: bool) -> Option<Vec<u8>> {
    None
}

/// Truncates everything over UDP.
fn truncating(packet: Vec<u8>, tcp: bool) -> Option<Vec<u8>> {
    if tcp {
        return good(packet, tcp);
    }
    let mut reply = with_rcode(packet, 0)?;
    reply[2] |= 2;
    Some(reply)
}

/// Replies with another name in the question.
fn forged(packet: Vec<u8>, tcp: bool) -> Option<Vec<u8>> {
    let mut reply = good(packet, tcp)?;
    reply[13] = b'x';
    Some(reply)
}

/// Without a cache, so that every query is forwarded.
fn with_recursors(recursors: &[SocketAddr]) -> DnsPolicy {
    DnsPolicy {
        recursors: recursors.to_vec(),
        recursor_timeout: Duration::from_millis(300),
        recursor_cache_size: 0,
        ..DnsPolicy::consul_defaults()
    }
}

async fn external_names_are_forwarded(backend: DatagramBackend) {
    let address = free_address();
    let (good, queries) = recursor(good);
    let (refusing, refused_queries) = recursor(refusing);
    let server = start(backend, &[address], with_recursors(&[refusing, good]), &fixture()).await;
    let want = "NO ERROR rd ra\nan www.example.com. 300 A 192.0.2.80";
    assert_eq!(ask(address, "www.example.com A").await, want);
    assert!(refused_queries.recv_timeout(MAX_TEST_WAIT).is_ok() && !queries.recv_timeout(MAX_TEST_WAIT).unwrap());
    assert_eq!(ask_tcp(address, "www.example.com A").await, want);
    assert!(queries.recv_timeout(MAX_TEST_WAIT).unwrap(), "as the client asked: by TCP");
    let opt = ask(address, "www.example.com A edns=1232").await;
    assert_eq!(opt, want.replace("ra", "ra opt"));
    assert!(ask(address, "9.9.9.9.in-addr.arpa PTR").await.starts_with("NO ERROR rd ra"));
    assert_eq!(ask(address, "web.service.consul A").await, WEB.replace("rd", "rd ra"), "ours are not");
    stop(server, backend).await;
}

async fn host_names_are_followed(backend: DatagramBackend) {
    let address = free_address();
    let (truncating, queries) = recursor(truncating);
    let server = start(backend, &[address], with_recursors(&[truncating]), &fixture()).await;
    let cname = "NO ERROR aa rd ra
an ext.service.consul. 0 CNAME www.example.com.
an www.example.com. 0 A 192.0.2.80";
    assert_eq!(ask(address, "ext.service.consul A").await, cname);
    let transports: Vec<bool> = (0..2).map(|_| queries.recv_timeout(MAX_TEST_WAIT).unwrap()).collect();
    assert_eq!(transports, [false, true], "cut over UDP, asked again over TCP");
    let srv = "NO ERROR aa rd ra
an ext.service.consul. 0 SRV 1 1 443 www.example.com.
ad www.example.com. 0 A 192.0.2.80";
    assert_eq!(ask(address, "ext.service.consul SRV").await, srv);
    assert_eq!(ask_tcp(address, "ext.service.consul SRV").await, srv);
    stop(server, backend).await;
}

async fn failing_recursors_have_their_response_codes(backend: DatagramBackend) {
    for (reply, want) in [
        (nxdomain as fn(Vec<u8>, bool) -> Option<Vec<u8>>, "NON-EXISTENT DOMAIN rd"),
        (refusing, "SERVER FAILURE rd ra"),
        (silent, "SERVER FAILURE rd ra"),
        (forged, "SERVER FAILURE rd ra"),
    ] {
        let address = free_address();
        let (recursor, _queries) = recursor(reply);
        let server = start(backend, &[address], with_recursors(&[recursor]), &fixture()).await;
        assert_eq!(ask(address, "www.example.com A").await, want);
        assert_eq!(ask_tcp(address, "www.example.com A").await, want);
        let bare = "NO ERROR aa rd ra\nan ext.service.consul. 0 CNAME www.example.com.";
        assert_eq!(ask(address, "ext.service.consul A").await, bare);
        stop(server, backend).await;
    }
}

async fn lookups_are_cancelled_at_shutdown(backend: DatagramBackend) {
    let address = free_address();
    let (silent, queries) = recursor(silent);
    let policy = DnsPolicy { recursor_timeout: Duration::from_secs(3600), ..with_recursors(&[silent]) };
    let server = start(backend, &[address], policy, &fixture()).await;
    let (packet, _) = query("www.example.com A");
    UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap().send_to(&packet, address).unwrap();
    tokio::task::spawn_blocking(move || queries.recv_timeout(MAX_TEST_WAIT)).await.unwrap().unwrap();
    tokio::time::timeout(MAX_TEST_WAIT, stop(server, backend)).await.expect("not an hour");
    // The port is completely free: a socket without SO_REUSEPORT can bind to it.
    UdpSocket::bind(address).unwrap();
}

#[tokio::test]
#[ignore = "needs IPv6"]
#[cfg(target_os = "linux")]
async fn recvmmsg_serves_ipv6_and_several_addresses() {
    ipv6_and_several_addresses(DatagramBackend::Mmsg).await;
}

macro_rules! tests_of_backend {
    (#[$attribute:meta] $backend:ident: $($name:ident),+ $(,)?) => {
        $(#[tokio::test]
        #[$attribute]
        async fn $name() {
            super::$name(super::DatagramBackend::$backend).await;
        })+
    };
}

#[cfg(target_os = "linux")]
mod recvmmsg {
    tests_of_backend! {
        #[ignore = "needs a kernel with batched UDP, which gVisor lacks"]
        Mmsg:
        both_transports_answer_alike_and_stop,
        queries_between_two_processes_are_answered_by_the_second,
        both_transports_send_the_same_bytes,
        requests_are_pipelined_on_one_connection,
        wildcard_replies_come_from_the_queried_address,
        an_address_in_use_starts_nothing,
        settings_are_replaced_while_serving,
        malformed_packets_are_ignored,
        external_names_are_forwarded,
        host_names_are_followed,
        failing_recursors_have_their_response_codes,
        lookups_are_cancelled_at_shutdown,
    }
}

/// hickory-server answers malformed packets itself, and binds no wildcard.
mod hickory {
    tests_of_backend! {
        #[cfg(test)]
        Hickory:
        both_transports_answer_alike_and_stop,
        queries_between_two_processes_are_answered_by_the_second,
        both_transports_send_the_same_bytes,
        an_address_in_use_starts_nothing,
        settings_are_replaced_while_serving,
        external_names_are_forwarded,
        host_names_are_followed,
        failing_recursors_have_their_response_codes,
        lookups_are_cancelled_at_shutdown,
    }
}

/// Accepts every update, and writes nothing.
struct DiscardingWriter;

#[async_trait::async_trait]
impl UpdateWriter for DiscardingWriter {
    async fn write(&self, _: &DnsClient, _: &Secret, derive: DeriveUpdate<'_>) -> Result<(), UpdateRefusal> {
        derive().map(drop)
    }

    fn record_refusal(&self, _: &DnsClient, _: &str, _: &UpdateRefusal) {}
}

#[tokio::test]
async fn an_outdated_server_does_not_report_a_removal_as_done() {
    let (address, catalog) = (free_address(), catalog(&fixture()));
    let updates = Some(UpdateRoute::Catalog(Arc::new(DiscardingWriter)));
    let sources = DnsSources { updates, ..catalog.clone().into() };
    let policy = DnsPolicy { updates: vec!["127.0.0.0/8".parse().unwrap()], ..DnsPolicy::default() };
    let server = DnsServer::start(&[address], policy, sources).await.unwrap();
    let mut removal = Record::update0(Name::from_ascii("db.service.consul.").unwrap(), 0, RecordType::A);
    removal.dns_class = DNSClass::ANY;
    let mut update = Message::query();
    update.metadata.op_code = OpCode::Update;
    update.add_query(Query::query(Name::from_ascii("consul.").unwrap(), RecordType::SOA)).add_authority(removal);
    let rcode = async || {
        let reply = tcp(address, vec![update.to_vec().unwrap()]).await.remove(0);
        Message::from_vec(&reply).unwrap().response_code
    };
    assert_eq!(rcode().await, ResponseCode::NoError);
    let behind = |is_stuck| CatalogStaleness {
        freshness: Freshness::Behind { age: Duration::ZERO, is_stuck },
        ..CatalogStaleness::default()
    };
    catalog.set_staleness(Some(behind(false)));
    assert_eq!(rcode().await, ResponseCode::NoError, "a follower accepts updates during an import");
    catalog.set_staleness(Some(behind(true)));
    assert_eq!(rcode().await, ResponseCode::ServFail);
    server.shutdown().await;
}
