//! Forwards between real sockets.

mod faults;
mod udp;

use std::{
    assert_matches,
    io::{ErrorKind, Read as _, Write as _},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use usher_model::forward::{ForwardOptions, ForwardSpec, ListenAddress};

use super::*;

/// Maximum wait for something that happens soon.
const DEADLINE: Duration = Duration::from_secs(30);

/// A server that sends its name, and then everything that it gets.
struct EchoServer {
    name: &'static str,
    address: SocketAddr,
}

impl EchoServer {
    fn start(name: &'static str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        thread::spawn(move || {
            for stream in listener.incoming() {
                let mut stream = stream.unwrap();
                thread::spawn(move || {
                    stream.write_all(name.as_bytes())?;
                    std::io::copy(&mut stream.try_clone()?, &mut stream)?;
                    stream.shutdown(Shutdown::Write)
                });
            }
        });
        Self { name, address }
    }

    fn instance(&self, weight: u16) -> Instance {
        instance(self.address, weight)
    }
}

fn instance(address: SocketAddr, weight: u16) -> Instance {
    Instance { name: address.to_string(), addresses: vec![address], rank: 1, weight, group: 0 }
}

fn set(instances: Vec<Instance>) -> InstanceSet {
    InstanceSet { instances, ..InstanceSet::default() }
}

/// A forwarder with one forward.
struct Fixture {
    forwarder: Forwarder,
    feed: InstanceFeed,
    address: SocketAddr,
}

impl Fixture {
    fn new(options: ForwardOptions, instances: InstanceSet) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        Self::start(spec(address, "db"), ForwardListener::Tcp(listener), options, instances)
    }

    fn start(spec: ForwardSpec, listener: ForwardListener, options: ForwardOptions, instances: InstanceSet) -> Self {
        let (ListenAddress::Tcp(address) | ListenAddress::Udp(address)) = spec.listen else { panic!("{spec:?}") };
        let forwarder = Forwarder::default();
        let feeds = forwarder.replace(forwarder.prepare(vec![(spec, vec![listener])], options).unwrap());
        let (_, feed) = feeds.into_iter().next().unwrap();
        feed.send(instances);
        Self { forwarder, feed, address }
    }

    /// A connection, and the name of the instance that it goes to.
    fn connect(&self) -> (TcpStream, String) {
        let mut stream = TcpStream::connect(self.address).unwrap();
        stream.set_read_timeout(Some(DEADLINE)).unwrap();
        let mut name = [0];
        stream.read_exact(&mut name).unwrap();
        (stream, String::from_utf8(name.to_vec()).unwrap())
    }

    /// Whether a new connection is reset, which can happen before `connect` returns.
    fn is_refused(&self) -> bool {
        TcpStream::connect(self.address).map_or_else(|error| error.kind() == ErrorKind::ConnectionReset, is_reset)
    }

    /// Connections of clients, with or without an instance.
    fn open(&self) -> u64 {
        self.status().clients.iter().map(|client| client.open).sum()
    }

    fn status(&self) -> ForwardStatus {
        self.forwarder.status().remove(0)
    }
}

fn spec(address: SocketAddr, target: &str) -> ForwardSpec {
    ForwardSpec::parse(&address.to_string(), target).unwrap()
}

fn eventually(what: &str, is_so: impl Fn() -> bool) {
    let end = Instant::now() + DEADLINE;
    while !is_so() {
        assert!(Instant::now() < end, "{what}");
        thread::sleep(Duration::from_millis(5));
    }
}

/// Whether the connection ends by a reset, so that nobody takes what came for everything.
fn is_reset(mut stream: TcpStream) -> bool {
    stream.read_to_end(&mut Vec::new()).is_err_and(|error| error.kind() == ErrorKind::ConnectionReset)
}

#[test]
fn bytes_arrive_in_both_directions_and_so_do_their_ends() {
    let server = EchoServer::start("a");
    let fixture = Fixture::new(ForwardOptions::default(), set(vec![server.instance(1)]));
    for length in [0, 1, 16 * 1024, 100_000, 20_000_000] {
        let sent: Vec<u8> = (0..length).map(|at: u32| (at % 251) as u8).collect();
        let (mut stream, _) = fixture.connect();
        let (mut writer, to_send) = (stream.try_clone().unwrap(), sent.clone());
        let writing = thread::spawn(move || {
            writer.write_all(&to_send).unwrap();
            writer.shutdown(Shutdown::Write).unwrap();
        });
        let mut received = Vec::new();
        stream.read_to_end(&mut received).unwrap();
        writing.join().unwrap();
        assert!(received == sent, "{length} bytes, {} came back", received.len());
    }
    let total = 1 + 16 * 1024 + 100_000 + 20_000_000;
    eventually("all connections are closed", || fixture.status().instances[0].open == 0);
    let status = fixture.status().instances.remove(0);
    assert_eq!((status.connections, status.errors), (5, 0));
    assert_eq!(status.traffic, Traffic { to_instance: total, to_client: total + 5 });
}

#[test]
fn a_client_that_reads_late_loses_nothing() {
    let server = EchoServer::start("a");
    let fixture = Fixture::new(ForwardOptions::default(), set(vec![server.instance(1)]));
    let (mut stream, _) = fixture.connect();
    let mut writer = stream.try_clone().unwrap();
    let chunk = |number: usize| vec![(number % 251) as u8; 64 * 1024];
    let (sender, written) = mpsc::channel();
    thread::spawn(move || {
        for number in 0..640 {
            writer.write_all(&chunk(number)).unwrap();
            sender.send(()).unwrap();
        }
        writer.shutdown(Shutdown::Write).unwrap();
    });
    // Nobody reads until all buffers on the way are full.
    while written.recv_timeout(Duration::from_millis(300)).is_ok() {}
    let mut received = Vec::new();
    stream.read_to_end(&mut received).unwrap();
    assert!(received == (0..640).flat_map(chunk).collect::<Vec<_>>(), "{} bytes", received.len());
}

#[test]
fn an_instance_that_refuses_is_replaced_before_the_client_notices() {
    let server = EchoServer::start("a");
    let unused = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap();
    let fixture = Fixture::new(ForwardOptions::default(), set(vec![instance(unused, 60_000), server.instance(1)]));
    for _ in 0..5 {
        assert_eq!(fixture.connect().1, server.name);
    }
    let errors = |address: SocketAddr| {
        let instances = fixture.status().instances;
        instances.iter().find(|it| it.name == address.to_string()).map(|it| it.errors)
    };
    assert!(errors(unused).is_some_and(|errors| errors > 0));
    assert_eq!(errors(server.address), Some(0));
}

#[test]
fn without_an_instance_connections_are_refused_or_wait() {
    let none = || InstanceSet { reason: "all are ill".to_owned(), ..InstanceSet::default() };
    let fixture = Fixture::new(ForwardOptions::default(), none());
    assert!(fixture.is_refused());
    assert_eq!((fixture.status().refused, fixture.status().reason.as_str()), (1, "all are ill"));

    let server = EchoServer::start("a");
    let patient = Fixture::new(ForwardOptions { wait_timeout: DEADLINE, ..ForwardOptions::default() }, none());
    thread::scope(|scope| {
        let waiting = scope.spawn(|| patient.connect().1);
        eventually("the client waits", || patient.open() > 0);
        patient.feed.send(set(vec![server.instance(1)]));
        assert_eq!(waiting.join().unwrap(), server.name);
    });
}

#[test]
fn instances_drain_and_leave() {
    let (one, other) = (EchoServer::start("a"), EchoServer::start("b"));
    let fixture = Fixture::new(ForwardOptions::default(), set(vec![one.instance(1), other.instance(1)]));
    let mut open = [fixture.connect(), fixture.connect()];
    open.sort_by(|one, other| one.1.cmp(&other.1));
    assert_eq!([open[0].1.as_str(), &open[1].1], ["a", "b"], "each has one");

    fixture.feed.send(set(vec![one.instance(0), other.instance(1)]));
    assert_eq!([fixture.connect().1, fixture.connect().1], ["b", "b"], "the first one drains");
    let [(mut draining, _), (mut healthy, _)] = open;
    draining.write_all(b"x").unwrap();
    draining.read_exact(&mut [0]).unwrap();

    let unlisted = [(one.address.to_string(), UnlistedState::Left)].into();
    let without_one = InstanceSet { unlisted, ..set(vec![other.instance(1)]) };
    fixture.feed.send(without_one.clone());
    assert!(is_reset(draining), "its instance has left");
    healthy.write_all(b"x").unwrap();
    healthy.read_exact(&mut [0]).unwrap();

    let kept =
        Fixture::new(ForwardOptions { close_failed: false, ..ForwardOptions::default() }, set(vec![one.instance(1)]));
    let (mut stream, _) = kept.connect();
    kept.feed.send(without_one);
    stream.write_all(b"x").unwrap();
    stream.read_exact(&mut [0]).unwrap();
}

#[test]
fn limits_are_kept() {
    let server = EchoServer::start("a");
    for options in [
        ForwardOptions { max_connections: 1, ..ForwardOptions::default() },
        ForwardOptions { max_connections_each: 1, ..ForwardOptions::default() },
    ] {
        let fixture = Fixture::new(options, set(vec![server.instance(1)]));
        let first = fixture.connect();
        assert!(fixture.is_refused());
        drop(first);
        eventually("there is room again", || fixture.open() == 0);
        fixture.connect();
    }
    let idle_timeout = Some(Duration::from_secs(1));
    let fixture =
        Fixture::new(ForwardOptions { idle_timeout, ..ForwardOptions::default() }, set(vec![server.instance(1)]));
    assert!(is_reset(fixture.connect().0), "it is idle");
}

#[test]
#[cfg(unix)]
fn forwards_are_replaced_without_touching_others() {
    let (one, other) = (EchoServer::start("a"), EchoServer::start("b"));
    let fixture = Fixture::new(ForwardOptions::default(), set(vec![one.instance(1)]));
    let (mut stream, _) = fixture.connect();
    let mut is_alive = || {
        stream.write_all(b"x").unwrap();
        stream.read_exact(&mut [0]).is_ok()
    };
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("cache.sock");
    let unix = ForwardSpec::parse(path.to_str().unwrap(), "cache").unwrap();
    let listener = ForwardListener::Unix(usher_platform::net::local::bind(&path).unwrap());
    let same = (spec(fixture.address, "db"), Vec::new());
    let feeds = fixture
        .forwarder
        .replace(fixture.forwarder.prepare(vec![same, (unix, vec![listener])], ForwardOptions::default()).unwrap());
    assert_eq!(feeds.iter().map(|(spec, _)| spec.target.as_str()).collect::<Vec<_>>(), ["cache"]);
    assert!(is_alive());
    feeds[0].1.send(set(vec![other.instance(1)]));
    let mut local = std::os::unix::net::UnixStream::connect(&path).unwrap();
    let mut name = [0];
    local.read_exact(&mut name).unwrap();
    assert_eq!(name, *b"b");

    // Another target at the same address: old connections stay.
    let changed = vec![(spec(fixture.address, "db2"), Vec::new())];
    let feeds = fixture.forwarder.replace(fixture.forwarder.prepare(changed, ForwardOptions::default()).unwrap());
    feeds[0].1.send(set(vec![other.instance(1)]));
    fixture.feed.send(set(vec![one.instance(1)]));
    assert_eq!(fixture.connect().1, "b", "the old feed has ended");
    assert!(is_alive());
    assert_matches!(local.read(&mut name), Ok(0) | Err(_), "its forward is gone");

    fixture.forwarder.replace(PreparedForwards::default());
    assert!(is_reset(stream));
    eventually("the port is free", || TcpListener::bind(fixture.address).is_ok());
}
