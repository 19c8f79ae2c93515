//! Connections of DNS over TCP (RFC 7766): queries, order of responses, and timeouts. The module `tls` runs the same
//! tests over TLS (RFC 7858).
//!
//! Where timeouts matter the clock is paused: it advances to the next deadline when all tasks are idle.

use std::{
    io::{self, ErrorKind},
    net::{Ipv4Addr, SocketAddr},
    sync::{Arc, mpsc as blocking},
    time::Duration,
};

use hickory_proto::op::Message;
use rustls::pki_types::ServerName;
use socket2::SockRef;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpListener, TcpSocket, TcpStream},
    sync::mpsc,
    task::{spawn_blocking, yield_now},
    time::{Instant, sleep, timeout},
};
use tokio_rustls::{TlsConnector, rustls::server::NoClientAuth};
use usher_catalog::{Catalog, ChangeSet};
use usher_dns::serve::{DatagramBackend, DnsListeners, DnsServer, EncryptedListeners, TlsIdentity};
use usher_dns_core::policy::DnsPolicy;
use usher_net::tls::certificate::{CertificateFiles, ReloadableCertificate};
use usher_platform::net::ClientTcpStream;
use usher_tests::backends::tls::TestCa;

use crate::common::{DnsFixture, free_address, instance, query, render, service};

/// Maximum time to wait for anything before the test fails.
pub(crate) const MAX_TEST_WAIT: Duration = Duration::from_secs(60);
/// The idle timeout of a connection.
pub(crate) const IDLE: Duration = Duration::from_secs(10);

/// A running server.
struct TcpTestServer {
    address: SocketAddr,
    /// The issuer of its certificate, if it uses TLS.
    authority: Option<TestCa>,
}

trait TestStream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send> TestStream for S {}

struct TcpTestClient(Box<dyn TestStream>);

impl TcpTestClient {
    async fn connect(test_server: &TcpTestServer) -> Self {
        Self::on(TcpStream::connect(test_server.address).await.unwrap(), test_server).await
    }

    async fn on(stream: TcpStream, test_server: &TcpTestServer) -> Self {
        stream.set_nodelay(true).unwrap();
        let stream = ClientTcpStream::from(stream);
        let Some(authority) = &test_server.authority else { return Self(Box::new(stream)) };
        let connector = TlsConnector::from(Arc::new(authority.client(&[b"dot"])));
        let name = ServerName::try_from("localhost").unwrap();
        Self(Box::new(with_running_clock(connector.connect(name, stream)).await.unwrap()))
    }

    async fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.0.write_all(bytes).await?;
        self.0.flush().await
    }

    async fn send(&mut self, packets: &[Vec<u8>]) {
        self.write(&framed(packets)).await.unwrap();
    }

    /// The next response; `None` at the end of the connection.
    async fn reply(&mut self) -> Option<Vec<u8>> {
        timeout(MAX_TEST_WAIT, read_message(&mut self.0)).await.expect("a reply or the end")
    }

    async fn ask(&mut self, query_text: &str) -> String {
        self.send(&[query(query_text).0]).await;
        render(&Message::from_vec(&self.reply().await.expect("a reply")).unwrap())
    }

    /// Waits until the server closes the connection, over TLS with a close_notify.
    async fn end(&mut self) {
        let read = timeout(MAX_TEST_WAIT, self.0.read(&mut [0])).await.expect("the end");
        assert_eq!(read.unwrap(), 0, "the end, without another reply");
    }
}

/// Stops the paused clock from advancing while `steps` runs, by a blocking task.
pub(crate) async fn with_running_clock<F: Future>(steps: F) -> F::Output {
    let (done, wait) = blocking::channel::<()>();
    let blocked = spawn_blocking(move || wait.recv());
    let output = steps.await;
    drop(done);
    blocked.await.unwrap().unwrap_err();
    output
}

async fn read_message(stream: &mut (impl AsyncRead + Unpin)) -> Option<Vec<u8>> {
    let length = match stream.read_u16().await {
        Ok(length) => length,
        Err(error) if [ErrorKind::UnexpectedEof, ErrorKind::ConnectionReset].contains(&error.kind()) => return None,
        Err(error) => panic!("{error}"),
    };
    let mut message = vec![0; usize::from(length)];
    stream.read_exact(&mut message).await.unwrap();
    Some(message)
}

pub(crate) fn framed(packets: &[Vec<u8>]) -> Vec<u8> {
    let mut stream = Vec::new();
    for packet in packets {
        stream.extend_from_slice(&u16::try_from(packet.len()).unwrap().to_be_bytes());
        stream.extend_from_slice(packet);
    }
    stream
}

/// The query with this id.
pub(crate) fn numbered(query_text: &str, id: u16) -> Vec<u8> {
    let (mut packet, _) = query(query_text);
    packet[..2].copy_from_slice(&id.to_be_bytes());
    packet
}

fn id(reply: &[u8]) -> u16 {
    u16::from_be_bytes([reply[0], reply[1]])
}

/// `web` has one instance. `many` has more SRV records than fit into a message of 65,535 bytes.
pub(crate) fn fixture() -> DnsFixture {
    let mut fixture = DnsFixture::new(DnsPolicy::consul_defaults());
    fixture.add("h1", "10.0.0.1", service("web", "", 80));
    for number in 0..2500 {
        fixture.add(&format!("host-{number}"), "10.0.0.2", instance(&format!("many-{number}"), "many", number));
    }
    fixture
}

async fn start(policy: DnsPolicy, fixture: &DnsFixture) -> (DnsServer, TcpTestServer) {
    let address = free_address();
    let authority = module_path!().ends_with("tls").then(TestCa::new);
    let encrypted =
        authority.as_ref().map(|authority| EncryptedListeners { tls: vec![address], ..encrypted(authority) });
    let plain = if encrypted.is_some() { vec![] } else { vec![address] };
    (serve(&plain, encrypted.as_ref(), policy, fixture).await, TcpTestServer { address, authority })
}

/// Settings for encrypted DNS with a certificate of this authority, without listeners.
pub(crate) fn encrypted(authority: &TestCa) -> EncryptedListeners {
    let [certificate, key] = authority.leaf_files();
    let files = CertificateFiles { certificate, key, setting_names: ["cert_file", "key_file"] };
    let certificate = Arc::new(ReloadableCertificate::read(&files).unwrap());
    let identity = TlsIdentity { certificate, client_verifier: Arc::new(NoClientAuth) };
    EncryptedListeners { tls: Vec::new(), https: Vec::new(), quic: Vec::new(), identity }
}

pub(crate) async fn serve(
    plain: &[SocketAddr],
    encrypted: Option<&EncryptedListeners>,
    policy: DnsPolicy,
    fixture: &DnsFixture,
) -> DnsServer {
    let catalog = Catalog::default();
    catalog.publish(fixture.state.clone(), ChangeSet::default());
    let listeners = DnsListeners { plain, encrypted, ..DnsListeners::default() };
    DnsServer::start_with(DatagramBackend::default(), listeners, policy, Arc::new(catalog).into()).await.unwrap()
}

/// A recursor that reports each query, and holds the reply back until the test sends it.
pub(crate) struct SilentRecursor {
    address: SocketAddr,
    queries: mpsc::UnboundedReceiver<TcpStream>,
}

impl SilentRecursor {
    pub(crate) async fn start() -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let (sender, queries) = mpsc::unbounded_channel();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                if sender.send(stream).is_err() {
                    return;
                }
            }
        });
        Self { address, queries }
    }

    pub(crate) fn policy(&self) -> DnsPolicy {
        // Longer than any lookup, so that the lookup's own timeout applies.
        DnsPolicy {
            recursors: vec![self.address],
            recursor_timeout: Duration::from_secs(3600),
            ..DnsPolicy::consul_defaults()
        }
    }

    pub(crate) async fn next(&mut self) -> TcpStream {
        timeout(MAX_TEST_WAIT, self.queries.recv()).await.expect("the recursor is asked").unwrap()
    }
}

/// Answers a query that was held back with NXDOMAIN.
pub(crate) async fn send_nxdomain(mut stream: TcpStream) {
    let mut reply = read_message(&mut stream).await.unwrap();
    reply[2] |= 0x80;
    reply[3] |= 3;
    stream.write_all(&framed(&[reply])).await.unwrap();
}

#[tokio::test]
async fn a_connection_carries_any_number_of_queries() {
    let (server, test_server) = start(DnsPolicy::consul_defaults(), &fixture()).await;
    let mut client = TcpTestClient::connect(&test_server).await;
    let first = client.ask("web.service.consul SRV").await;
    for _ in 0..300 {
        assert_eq!(client.ask("web.service.consul SRV").await, first);
    }
    let packets: Vec<_> = (0..20_000).map(|id| numbered("web.service.consul SRV", id)).collect();
    let (mut reading, mut writing) = tokio::io::split(client.0);
    // The client reads nothing until it has written everything, which is more than all buffers hold.
    let sending = tokio::spawn(async move {
        writing.write_all(&framed(&packets)).await.unwrap();
        writing.flush().await.unwrap();
        writing
    });
    for expected_id in 0..20_000 {
        let mut reply = vec![0; usize::from(reading.read_u16().await.unwrap())];
        reading.read_exact(&mut reply).await.unwrap();
        assert_eq!(id(&reply), expected_id, "in order, as none has to wait");
    }
    let _writing = sending.await.unwrap();
    server.shutdown().await;
}

#[tokio::test]
async fn messages_may_be_split_anywhere() {
    let (server, test_server) = start(DnsPolicy::consul_defaults(), &fixture()).await;
    let mut client = TcpTestClient::connect(&test_server).await;
    let stream = framed(&[numbered("web.service.consul A", 1), Vec::new(), numbered("web.service.consul A", 2)]);
    for cut in 0..=stream.len() {
        let (head, tail) = stream.split_at(cut);
        client.write(head).await.unwrap();
        yield_now().await;
        client.write(tail).await.unwrap();
        let ids = [client.reply().await.unwrap(), client.reply().await.unwrap()].map(|reply| id(&reply));
        assert_eq!(ids, [1, 2], "cut at {cut}");
    }
    server.shutdown().await;
}

#[tokio::test]
async fn the_largest_messages_go_both_ways() {
    let (server, test_server) = start(DnsPolicy::consul_defaults(), &fixture()).await;
    let mut client = TcpTestClient::connect(&test_server).await;
    // Bytes after the question are ignored.
    let mut largest = numbered("many.service.consul SRV", 7);
    largest.resize(65_535, 0);
    client.send(&[largest.clone(), largest]).await;
    for _ in 0..2 {
        let reply = client.reply().await.unwrap();
        assert!((65_000..=65_535).contains(&reply.len()), "{}", reply.len());
        let message = Message::from_vec(&reply).unwrap();
        assert!(message.answers.len() > 400 && !message.metadata.truncation);
    }
    server.shutdown().await;
}

#[tokio::test]
#[cfg(unix)]
async fn a_client_that_reads_slowly_gets_everything() {
    let (server, test_server) = start(DnsPolicy::consul_defaults(), &fixture()).await;
    // With small segments and a small window the system buffers less than one of these responses.
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(4 << 10).unwrap();
    SockRef::from(&socket).set_tcp_mss(536).unwrap();
    let mut client = TcpTestClient::on(socket.connect(test_server.address).await.unwrap(), &test_server).await;
    for number in 0..3 {
        client.send(&[numbered("many.service.consul SRV", number)]).await;
        // The server runs on this thread, and writes until the socket accepts no more.
        for _ in 0..100 {
            yield_now().await;
        }
        let reply = client.reply().await.unwrap();
        assert!(id(&reply) == number && reply.len() > 65_000, "{number}: {} bytes", reply.len());
    }
    assert!(client.ask("web.service.consul A").await.contains("10.0.0.1"), "the connection goes on");
    server.shutdown().await;
}

#[tokio::test]
async fn slow_lookups_are_overtaken() {
    let mut recursor = SilentRecursor::start().await;
    let (server, test_server) = start(recursor.policy(), &fixture()).await;
    let mut client = TcpTestClient::connect(&test_server).await;
    client.send(&[numbered("a.example A", 1), numbered("b.example A", 2), numbered("web.service.consul A", 3)]).await;
    assert_eq!(id(&client.reply().await.unwrap()), 3);
    let held = [recursor.next().await, recursor.next().await];
    client.send(&[numbered("web.service.consul A", 4)]).await;
    assert_eq!(id(&client.reply().await.unwrap()), 4);
    for stream in held {
        send_nxdomain(stream).await;
    }
    let mut ids = [client.reply().await.unwrap(), client.reply().await.unwrap()].map(|reply| id(&reply));
    ids.sort_unstable();
    assert_eq!(ids, [1, 2]);
    server.shutdown().await;
}

#[tokio::test]
async fn lookups_of_a_connection_are_limited() {
    let mut recursor = SilentRecursor::start().await;
    let (server, test_server) = start(recursor.policy(), &fixture()).await;
    let mut client = TcpTestClient::connect(&test_server).await;
    let mut packets: Vec<_> = (0..128).map(|id| numbered(&format!("a{id}.example A"), id)).collect();
    packets.extend([numbered("last.example A", 128), numbered("web.service.consul A", 129)]);
    client.send(&packets).await;
    let mut held = Vec::new();
    for _ in 0..128 {
        held.push(recursor.next().await);
    }
    let mut other = TcpTestClient::connect(&test_server).await;
    assert!(other.ask("web.service.consul A").await.contains("10.0.0.1"), "others are not held up");
    assert_eq!(recursor.queries.try_recv().err(), Some(mpsc::error::TryRecvError::Empty), "no more than 128");
    send_nxdomain(held.pop().unwrap()).await;
    assert!(id(&client.reply().await.unwrap()) < 128);
    assert_eq!(id(&client.reply().await.unwrap()), 129, "read on as soon as there is room");
    send_nxdomain(recursor.next().await).await;
    assert_eq!(id(&client.reply().await.unwrap()), 128);
    server.shutdown().await;
}

#[tokio::test]
async fn a_half_closed_connection_gets_its_responses() {
    let mut recursor = SilentRecursor::start().await;
    let (server, test_server) = start(recursor.policy(), &fixture()).await;
    let mut client = TcpTestClient::connect(&test_server).await;
    client.send(&[numbered("a.example A", 1), numbered("web.service.consul A", 2)]).await;
    client.0.shutdown().await.unwrap();
    assert_eq!(id(&client.reply().await.unwrap()), 2);
    send_nxdomain(recursor.next().await).await;
    assert_eq!(id(&client.reply().await.unwrap()), 1);
    client.end().await;
    server.shutdown().await;
}

#[tokio::test]
async fn pending_responses_are_sent_before_shutdown() {
    let mut recursor = SilentRecursor::start().await;
    let (server, test_server) = start(recursor.policy(), &fixture()).await;
    let (mut waiting, mut idle) =
        (TcpTestClient::connect(&test_server).await, TcpTestClient::connect(&test_server).await);
    idle.ask("web.service.consul A").await;
    waiting.send(&[numbered("a.example A", 1)]).await;
    let held = recursor.next().await;
    let ending = tokio::spawn(server.shutdown());
    idle.end().await;
    send_nxdomain(held).await;
    let reply = waiting.reply().await.unwrap();
    assert_eq!((id(&reply), reply[3] & 15), (1, 3), "what the recursor said");
    waiting.end().await;
    timeout(MAX_TEST_WAIT, ending).await.unwrap().unwrap();
    assert_eq!(
        TcpStream::connect(test_server.address).await.err().map(|error| error.kind()),
        Some(ErrorKind::ConnectionRefused)
    );
}

#[tokio::test(start_paused = true)]
#[ignore = "needs a synchronous loopback for its paused clock, which gVisor lacks"]
async fn lookups_do_not_delay_shutdown() {
    let mut recursor = SilentRecursor::start().await;
    let (server, test_server) = start(recursor.policy(), &fixture()).await;
    let mut client = TcpTestClient::connect(&test_server).await;
    client.send(&[numbered("a.example A", 1)]).await;
    let _held = recursor.next().await;
    timeout(IDLE, server.shutdown()).await.expect("not as long as an errand may take");
    // Whether the client still gets a response, or only the end of the connection, depends on timing.
    if let Some(reply) = client.reply().await {
        assert_eq!(reply[3] & 15, 2, "SERVFAIL");
        client.end().await;
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "needs a synchronous loopback for its paused clock, which gVisor lacks"]
async fn idle_connections_are_closed() {
    let (server, test_server) = start(DnsPolicy::consul_defaults(), &fixture()).await;
    let mut client = TcpTestClient::connect(&test_server).await;
    for _ in 0..5 {
        client.ask("web.service.consul A").await;
        sleep(IDLE - Duration::from_secs(1)).await;
    }
    let last = Instant::now();
    client.ask("web.service.consul A").await;
    client.end().await;
    assert!(last.elapsed() >= IDLE, "{:?}", last.elapsed());
    let mut silent = TcpStream::connect(test_server.address).await.unwrap();
    let began = Instant::now();
    assert_eq!(silent.read(&mut [0]).await.unwrap(), 0);
    assert!(began.elapsed() >= IDLE, "{:?}", began.elapsed());
    server.shutdown().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "needs a synchronous loopback for its paused clock, which gVisor lacks"]
async fn incomplete_requests_time_out() {
    let (server, test_server) = start(DnsPolicy::consul_defaults(), &fixture()).await;
    let stream = framed(&[numbered("web.service.consul A", 1)]);
    let mut slow = TcpTestClient::connect(&test_server).await;
    // One complete request arrives slowly, but in time. Then the bytes arrive too slowly.
    for part in stream.chunks(stream.len() / 4) {
        slow.write(part).await.unwrap();
        sleep(Duration::from_secs(2)).await;
    }
    assert_eq!(id(&slow.reply().await.unwrap()), 1);
    let began = Instant::now();
    let dripped: io::Result<()> = async {
        for byte in stream {
            slow.write(&[byte]).await?;
            sleep(Duration::from_secs(3)).await;
        }
        Ok(())
    }
    .await;
    assert!(dripped.is_err(), "closed before the last byte");
    assert!(began.elapsed() < 3 * IDLE, "{:?}", began.elapsed());
    server.shutdown().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "needs a synchronous loopback for its paused clock, which gVisor lacks"]
async fn clients_that_do_not_read_are_closed() {
    let (server, test_server) = start(DnsPolicy::consul_defaults(), &fixture()).await;
    let mut greedy = TcpTestClient::connect(&test_server).await;
    let packets = framed(&vec![numbered("many.service.consul SRV", 1); 100]);
    let began = Instant::now();
    // Writes until the server reads no more, and never reads.
    let written: io::Result<()> = async {
        loop {
            greedy.write(&packets).await?;
        }
    }
    .await;
    assert!(written.is_err());
    assert!((IDLE..2 * IDLE).contains(&began.elapsed()), "{:?}", began.elapsed());
    let mut other = TcpTestClient::connect(&test_server).await;
    other.ask("web.service.consul A").await;
    server.shutdown().await;
}

#[tokio::test(start_paused = true)]
#[ignore = "needs a synchronous loopback for its paused clock, which gVisor lacks"]
async fn a_lookup_keeps_its_connection_open() {
    let mut recursor = SilentRecursor::start().await;
    let (server, test_server) = start(recursor.policy(), &fixture()).await;
    let mut client = TcpTestClient::connect(&test_server).await;
    let began = Instant::now();
    client.send(&[numbered("a.example A", 1)]).await;
    let _held = recursor.next().await;
    let reply = Message::from_vec(&client.reply().await.unwrap()).unwrap();
    assert_eq!(render(&reply), "SERVER FAILURE rd ra");
    assert!(began.elapsed() > IDLE, "an errand may take longer than silence");
    client.end().await;
    server.shutdown().await;
}
