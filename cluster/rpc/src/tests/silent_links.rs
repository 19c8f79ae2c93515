//! Links whose server has stopped responding.

use usher_net::transport::link::PING;

use super::*;

/// The server's side of a link, which responds to nothing by itself.
struct SilentServer(frame::FrameReader<tokio::io::ReadHalf<TcpStream>>, tokio::io::WriteHalf<TcpStream>);

impl SilentServer {
    async fn accept(listener: &TcpListener) -> Self {
        let (mut stream, _) = listener.accept().await.unwrap();
        handshake::receive(&mut stream).await.unwrap().unwrap();
        handshake::accept(&mut stream).await.unwrap();
        let (input, output) = tokio::io::split(stream);
        Self(frame::FrameReader::new(input, 4096, frame::MemoryBudget::of_kib(64), DEADLINE), output)
    }

    async fn next_kind(&mut self) -> u8 {
        self.0.next().await.unwrap().unwrap().frame.kind
    }

    /// Reads a request, and pings until one has been missed.
    async fn miss_ping(&mut self) {
        for kind in [wire::CALL, PING, PING] {
            assert_eq!(self.next_kind().await, kind);
        }
    }
}

fn identify(
    connections: &ServerConnections,
    server: SocketAddr,
) -> tokio::task::JoinHandle<Result<RpcResponse, ClusterError>> {
    let connections = connections.clone();
    tokio::spawn(async move { connections.call(server, &RpcRequest::Identify, DEADLINE).await })
}

#[tokio::test]
async fn a_request_waits_until_its_link_responds_again() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (connections, address) = (ServerConnections::default(), listener.local_addr().unwrap());
    let _first = identify(&connections, address);
    let mut server = SilentServer::accept(&listener).await;
    server.miss_ping().await;

    let _held = identify(&connections, address);
    assert_eq!(server.next_kind().await, PING);
    write_frame(&mut server.1, &RpcFrame::empty(PONG, 0)).await.unwrap();
    while server.next_kind().await != wire::CALL {}
}

#[tokio::test]
async fn a_request_that_has_waited_is_known_to_be_without_effect_when_a_new_connection_works() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let connections = ServerConnections::default().with_failover(|_| None);
    let sent = identify(&connections, address);
    let mut server = SilentServer::accept(&listener).await;
    server.miss_ping().await;

    let held = identify(&connections, address);
    let _new = SilentServer::accept(&listener).await;
    assert!(sent.await.unwrap().unwrap_err().may_have_happened());
    assert!(!held.await.unwrap().unwrap_err().may_have_happened());
}
