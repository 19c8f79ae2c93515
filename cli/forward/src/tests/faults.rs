//! Clients and instances that misbehave.

use socket2::{Domain, SockRef, Socket, Type};

use super::*;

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
fn an_address_that_is_silent_leaves_time_for_the_next_one() {
    // The system ignores attempts to connect while the queue of a listener is full.
    let silent = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    silent.bind(&SocketAddr::from(([127, 0, 0, 1], 0)).into()).unwrap();
    silent.listen(0).unwrap();
    let address = silent.local_addr().unwrap().as_socket().unwrap();
    let _queued = TcpStream::connect(address).unwrap();

    let server = EchoServer::start("a");
    let both = Instance { addresses: vec![address, server.address], ..server.instance(1) };
    assert_eq!(Fixture::new(ForwardOptions::default(), set(vec![both])).connect().1, "a");
}

#[test]
fn a_forward_is_not_its_own_instance() {
    let fixture = Fixture::new(ForwardOptions { max_connections: 20, ..ForwardOptions::default() }, set(Vec::new()));
    fixture.feed.send(set(vec![instance(fixture.address, 1)]));
    assert!(fixture.is_refused());
    let status = fixture.status();
    assert_eq!((status.instances, status.reason.as_str()), (Vec::new(), "its only instance is the forward itself"));
}
