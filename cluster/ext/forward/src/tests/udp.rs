//! Sessions of UDP.

use std::net::UdpSocket;

use super::*;

/// A socket of a client or an instance.
struct TestSocket(UdpSocket);

impl TestSocket {
    fn new() -> Self {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        socket.set_read_timeout(Some(DEADLINE)).unwrap();
        usher_platform::net::allow_large_datagrams(&socket2::SockRef::from(&socket));
        Self(socket)
    }

    fn address(&self) -> SocketAddr {
        self.0.local_addr().unwrap()
    }

    fn instance(&self, rank: u64) -> Instance {
        Instance { rank, ..instance(self.address(), 1) }
    }

    /// From now on the system refuses the datagrams of others, while the port stays taken.
    fn refuse(&self) {
        self.0.connect(self.address()).unwrap();
    }

    fn send(&self, datagram: &[u8], to: SocketAddr) {
        self.0.send_to(datagram, to).unwrap();
    }

    /// Receives this datagram, and returns its sender.
    #[track_caller]
    fn expect(&self, datagram: &[u8]) -> SocketAddr {
        let mut buffer = vec![0; 65_535];
        let (length, from) = self.0.recv_from(&mut buffer).unwrap();
        assert_eq!(&buffer[..length], datagram);
        from
    }
}

/// Options with which no session ends by itself during a test.
fn options() -> ForwardOptions {
    ForwardOptions { udp_idle_timeout: DEADLINE * 10, ..ForwardOptions::default() }
}

fn forward(listen: &str, target: &str, options: ForwardOptions, instances: Vec<Instance>) -> Fixture {
    let socket = UdpSocket::bind(listen).unwrap();
    let spec = ForwardSpec::parse(&format!("udp://{}", socket.local_addr().unwrap()), target).unwrap();
    Fixture::start(spec, ForwardListener::Udp(socket), options, set(instances))
}

fn local_forward(options: ForwardOptions, instances: Vec<Instance>) -> Fixture {
    forward("127.0.0.1:0", "log", options, instances)
}

#[test]
fn each_client_has_a_session_with_its_own_replies() {
    let [server, one, other] = [(); 3].map(|()| TestSocket::new());
    let fixture = local_forward(options(), vec![server.instance(1)]);
    one.send(b"one", fixture.address);
    let first = server.expect(b"one");
    other.send(b"other", fixture.address);
    let second = server.expect(b"other");
    for datagram in [&[][..], &[7; 65_507]] {
        one.send(datagram, fixture.address);
        assert_eq!(server.expect(datagram), first);
        server.send(datagram, second);
        assert_eq!(other.expect(datagram), fixture.address);
    }
    server.send(b"1", first);
    one.expect(b"1");
    let traffic = Traffic { to_instance: 65_507 + 8, to_client: 65_507 + 1 };
    eventually("the traffic is counted", || fixture.status().instances[0].traffic == traffic);
    assert_eq!(fixture.open(), 2);
}

/// Windows has no forward of UDP on all addresses.
#[test]
#[ignore = "needs IP_PKTINFO for sending, which gVisor lacks"]
#[cfg(unix)]
fn replies_leave_from_the_address_that_the_client_sent_to() {
    let (server, client) = (TestSocket::new(), TestSocket::new());
    let fixture = forward("0.0.0.0:0", "log", options(), vec![server.instance(1)]);
    // The loopback interface of other systems has only 127.0.0.1.
    for last in if cfg!(target_os = "linux") { 1..=3 } else { 1..=1 } {
        let address = SocketAddr::from(([127, 0, 0, last], fixture.address.port()));
        client.send(b"request", address);
        server.send(b"reply", server.expect(b"request"));
        assert_eq!(client.expect(b"reply"), address);
    }
}

#[test]
fn a_refused_datagram_goes_to_the_next_instance() {
    let [first, second, third, client] = [(); 4].map(|()| TestSocket::new());
    let fixture = local_forward(options(), vec![first.instance(1), second.instance(2), third.instance(3)]);
    first.refuse();
    client.send(b"early", fixture.address);
    second.expect(b"early");
    second.refuse();
    client.send(b"late", fixture.address);
    third.expect(b"late");
    third.refuse();
    client.send(b"lost", fixture.address);
    eventually("the session is refused", || fixture.status().refused == 1);
    assert!(fixture.status().last_refusal.starts_with("no instance accepts it"));
    assert!(fixture.status().instances.iter().all(|instance| instance.errors > 0));
}

#[test]
fn sessions_stay_with_a_draining_instance_and_leave_one_that_is_gone() {
    let [old, new, client] = [(); 3].map(|()| TestSocket::new());
    let fixture = local_forward(options(), vec![old.instance(1)]);
    client.send(b"1", fixture.address);
    old.expect(b"1");
    fixture.feed.send(set(vec![instance(old.address(), 0), new.instance(1)]));
    client.send(b"2", fixture.address);
    old.expect(b"2");
    fixture.feed.send(set(vec![new.instance(1)]));
    eventually("the session has ended", || fixture.open() == 0);
    client.send(b"3", fixture.address);
    new.expect(b"3");
}

#[test]
fn sessions_are_limited_and_end_when_they_are_idle() {
    let [server, one, other] = [(); 3].map(|()| TestSocket::new());
    let full = local_forward(ForwardOptions { max_connections_each: 1, ..options() }, vec![server.instance(1)]);
    one.send(b"1", full.address);
    server.expect(b"1");
    other.send(b"dropped", full.address);
    eventually("the second client is refused", || full.status().refused == 1);
    one.send(b"2", full.address);
    server.expect(b"2");

    let brief = ForwardOptions { udp_idle_timeout: Duration::from_millis(50), ..options() };
    let brief = local_forward(brief, vec![server.instance(1)]);
    for _ in 0..2 {
        one.send(b"3", brief.address);
        server.expect(b"3");
        eventually("the session has ended", || brief.open() == 0);
    }
    assert_eq!(brief.status().instances[0].connections, 2);
}

#[test]
fn datagrams_wait_for_an_instance_and_keep_their_order() {
    let (server, client) = (TestSocket::new(), TestSocket::new());
    let fixture = local_forward(ForwardOptions { wait_timeout: DEADLINE, ..options() }, Vec::new());
    (0..20).for_each(|number| client.send(&[number], fixture.address));
    eventually("the session waits", || fixture.open() > 0);
    fixture.feed.send(set(vec![server.instance(1)]));
    (0..20).for_each(|number| _ = server.expect(&[number]));
}

#[test]
#[cfg(target_os = "linux")]
fn each_datagram_has_the_proxy_header() {
    let (server, client) = (TestSocket::new(), TestSocket::new());
    let fixture = forward("127.0.0.2:0", "log,send-proxy-v2", options(), vec![server.instance(1)]);
    let ports = [client.address().port(), fixture.address.port()].map(u16::to_be_bytes).concat();
    let header = [&b"\r\n\r\n\0\r\nQUIT\n\x21\x12\0\x0c\x7f\0\0\x01\x7f\0\0\x02"[..], &ports].concat();
    client.send(&[0; 65_507], fixture.address);
    for datagram in [b"one", b"two"] {
        client.send(datagram, fixture.address);
        server.expect(&[&header[..], datagram].concat());
    }
    assert_eq!(fixture.status().last_refusal, "a datagram is too large for the instance");
}
