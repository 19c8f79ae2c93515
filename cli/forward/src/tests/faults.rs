//! Clients and instances that misbehave.

use socket2::SockRef;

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
