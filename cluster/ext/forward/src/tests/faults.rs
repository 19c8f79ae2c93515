//! Clients and instances that misbehave.

use socket2::{Domain, SockRef, Socket, Type};

use super::*;

/// A TCP socket with a port, at which it does not listen.
fn bound_socket() -> (Socket, SocketAddr) {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
    let address = socket.local_addr().unwrap().as_socket().unwrap();
    (socket, address)
}

#[test]
fn a_client_that_vanishes_with_full_buffers_frees_its_connection() {
    let server = EchoServer::start("a");
    let fixture = Fixture::new(ForwardOptions::default(), set(vec![server.instance(1)]));
    let (mut stream, _) = fixture.connect();
    // The instance ends up waiting to write, and no longer reads.
    stream.set_write_timeout(Some(Duration::from_millis(300))).unwrap();
    while stream.write_all(&[0; 64 * 1024]).is_ok() {}
    SockRef::from(&stream).set_linger(Some(Duration::ZERO)).unwrap();
    drop(stream);
    eventually("the connection has ended", || fixture.status().instances[0].open == 0);
}

#[test]
fn a_client_that_gives_up_on_a_hung_instance_frees_its_connection() {
    let hung = TcpListener::bind("127.0.0.1:0").unwrap();
    let fixture = Fixture::new(ForwardOptions::default(), set(vec![instance(hung.local_addr().unwrap(), 1)]));
    let mut client = TcpStream::connect(fixture.address).unwrap();
    client.write_all(b"?").unwrap();
    client.shutdown(Shutdown::Write).unwrap();
    let (mut accepted, _) = hung.accept().unwrap();
    assert_eq!(accepted.read_to_end(&mut Vec::new()).unwrap(), 1);
    // A host sends this reset when a keepalive probe finds the client's socket gone.
    SockRef::from(&client).set_linger(Some(Duration::ZERO)).unwrap();
    drop(client);
    eventually("the connection has ended", || fixture.status().instances[0].open == 0);
}

#[test]
fn an_address_that_is_silent_leaves_time_for_the_next_one() {
    // The system ignores attempts to connect while the queue of a listener is full.
    let (silent, address) = bound_socket();
    silent.listen(0).unwrap();
    let _queued = TcpStream::connect(address).unwrap();

    let server = EchoServer::start("a");
    let both = Instance { addresses: vec![address, server.address], ..server.instance(1) };
    assert_eq!(Fixture::new(ForwardOptions::default(), set(vec![both])).connect().1, "a");
}

#[test]
fn an_instance_that_refuses_gets_neither_the_header_nor_early_bytes() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let mut client = TcpStream::connect(address).unwrap();
    client.set_read_timeout(Some(DEADLINE)).unwrap();
    client.write_all(&[b'x'; 3000]).unwrap();
    client.shutdown(Shutdown::Write).unwrap();

    let server = EchoServer::start("a");
    let (_taken, closed) = bound_socket();
    let refusing = Instance { rank: 0, ..instance(closed, 1) };
    let (spec, instances) = (spec(address, "db,send-proxy"), set(vec![refusing, server.instance(1)]));
    let fixture = Fixture::start(spec, ForwardListener::Tcp(listener), ForwardOptions::default(), instances);
    let mut received = String::new();
    client.read_to_string(&mut received).unwrap();
    let ports = format!("{} {}", client.local_addr().unwrap().port(), address.port());
    assert_eq!(received, format!("aPROXY TCP4 127.0.0.1 127.0.0.1 {ports}\r\n{}", "x".repeat(3000)));
    let counted = || fixture.status().instances.iter().map(|it| it.traffic.to_instance).sum::<u64>();
    eventually("the client's bytes are counted", || counted() == 3000);
}

#[test]
#[ignore = "needs the timers in /proc/net/tcp, which gVisor lacks"]
#[cfg(target_os = "linux")]
fn a_connection_that_lasts_gets_keepalive_to_its_instance() {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let fixture = Fixture::new(ForwardOptions::default(), set(vec![instance(server.local_addr().unwrap(), 1)]));
    let _client = TcpStream::connect(fixture.address).unwrap();
    let (accepted, forward) = server.accept().unwrap();
    let ends = [forward, accepted.local_addr().unwrap()].map(|end| format!(":{:04X}", end.port()));
    // proc_net(5): the second and third column are the ends, and the sixth begins with the kind of timer.
    let has_keepalive = |line: &str| {
        let columns: Vec<&str> = line.split_whitespace().collect();
        columns[1].ends_with(&ends[0]) && columns[2].ends_with(&ends[1]) && columns[5].starts_with("02:")
    };
    eventually("it has a timer", || std::fs::read_to_string("/proc/net/tcp").unwrap().lines().any(has_keepalive));
}

#[test]
fn a_forward_is_not_its_own_instance() {
    let fixture = Fixture::new(ForwardOptions { max_connections: 20, ..ForwardOptions::default() }, set(Vec::new()));
    fixture.feed.send(set(vec![instance(fixture.address, 1)]));
    assert!(fixture.is_refused());
    let status = fixture.status();
    assert!(status.instances.is_empty() && status.reason.starts_with("its only instance is the forward itself"));

    let name = format!("localhost:{}", fixture.address.port());
    fixture.feed.send(set(vec![Instance { name, addresses: Vec::new(), rank: 1, weight: 1, group: 0 }]));
    assert!(fixture.is_refused());
    assert_eq!(fixture.status().instances[0].connections, 0);
}
