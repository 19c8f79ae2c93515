//! Calls over real sockets: responses, cancellation, refusals, and misbehaving peers.

mod cancellation;
mod large_updates;
mod other_cluster;
mod released_messages;
mod resumption;
mod silent_links;
mod trust;

use std::{
    assert_matches,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use futures_util::{FutureExt, StreamExt, future::BoxFuture, stream, stream::BoxStream};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt},
    sync::{mpsc, watch},
    time::Instant,
};
use tokio_util::sync::CancellationToken;
use usher_catalog::{
    Catalog, CatalogState, ChangeSet,
    acl::Secret,
    command::{Command, Registration},
    proposal::ClusterError,
};
use usher_model::{Check, Service};
use usher_net::transport::{
    AgentStream, AgentTransport,
    frame::{self, RpcFrame, write_frame},
    handshake::{self, Handshake, RpcType},
    link::{CANCEL, PONG},
};
use usher_platform::{
    net::{TcpListener, TcpStream},
    tasks::TaskSet,
};
use usher_raft::Consensus;
use usher_tests::poll::until;
use usher_tests::size::small_or_full;

use super::{
    client::UpdateStream,
    message::{ApiRequest, ApiResponse},
    *,
};
use crate::{SnapshotFreshness, SnapshotStream, subscription::SubscriptionSnapshot};

/// Deadline that a starved machine meets, too; no test should need it.
const DEADLINE: Duration = Duration::from_secs(30);

/// Chunks of a long response.
const PIECES: usize = 200;

/// Handler whose response depends on the request's path.
#[derive(Clone)]
struct Echo {
    under_way: Arc<AtomicUsize>,
    produced: Arc<AtomicUsize>,
    /// Responses being written.
    writing: Arc<AtomicUsize>,
    state: watch::Sender<u64>,
}

impl Default for Echo {
    fn default() -> Self {
        Self {
            under_way: Arc::default(),
            produced: Arc::default(),
            writing: Arc::default(),
            state: watch::Sender::new(0),
        }
    }
}

/// Counts a call until it is dropped.
struct UnderWay(Arc<AtomicUsize>);

impl Drop for UnderWay {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

impl RpcHandler for Echo {
    fn check_cluster(&self, cluster_id: Option<&str>) -> Result<(), ClusterError> {
        cluster_id.map_or(Ok(()), |_| Err(ClusterError::OtherCluster))
    }

    fn save_snapshot(&self, token: String, stale: bool) -> BoxFuture<'_, Result<SnapshotStream, ClusterError>> {
        async move {
            if token == "nobody" {
                return Err(ClusterError::NoLeader);
            }
            let freshness = SnapshotFreshness { index: 7, known_leader: !stale, ..SnapshotFreshness::default() };
            let (sender, content) = mpsc::channel(100);
            for _ in 0..50 {
                sender.try_send(Ok(vec![1; 70_000].into())).unwrap();
            }
            if token == "broken" {
                sender.try_send(Err(std::io::Error::other("the disk is gone"))).unwrap();
            }
            Ok(SnapshotStream { freshness, content })
        }
        .boxed()
    }

    fn call(&self, request: RpcRequest) -> BoxFuture<'_, Result<RpcResponse, ClusterError>> {
        self.under_way.fetch_add(1, Ordering::SeqCst);
        let under_way = UnderWay(self.under_way.clone());
        async move {
            let _under_way = under_way;
            match request {
                RpcRequest::Api { request: ApiRequest { uri, .. }, .. } if uri == "never" => {
                    std::future::pending().await
                }
                RpcRequest::Api { request: ApiRequest { uri, .. }, .. } if uri == "no" => {
                    Err(ClusterError::Refused("because".to_owned()))
                }
                RpcRequest::Api { request: ApiRequest { uri, .. }, .. } if uri == "long" || uri == "broken" => {
                    let (sender, pieces) = mpsc::channel(1);
                    let (sent, writing) = (self.produced.clone(), UnderWay(self.writing.clone()));
                    self.writing.fetch_add(1, Ordering::SeqCst);
                    tokio::spawn(async move {
                        let _writing = writing;
                        for _ in 0..PIECES {
                            if sender.send(Ok(vec![7; 50_000].into())).await.is_err() {
                                return;
                            }
                            sent.fetch_add(1, Ordering::SeqCst);
                        }
                        if uri == "broken" {
                            let _ = sender.send(Err(std::io::Error::other("the disk is gone"))).await;
                        }
                    });
                    Ok(RpcResponse::Api(ApiResponse { rest: Some(pieces), ..ApiResponse::default() }))
                }
                RpcRequest::Api { request: ApiRequest { body, .. }, .. } => {
                    Ok(RpcResponse::Api(ApiResponse { body, ..ApiResponse::default() }))
                }
                RpcRequest::BackUp { .. } => Ok(RpcResponse::Backup(Some("x".repeat(48 << 20)))),
                _ => Ok(RpcResponse::Done),
            }
        }
        .boxed()
    }

    fn subscribe(&self, subscription_key: SubscriptionKey, _: Vec<Secret>) -> BoxStream<'static, SubscriptionUpdate> {
        let (mut states, produced) = (self.state.subscribe(), self.produced.clone());
        states.mark_changed();
        stream::unfold(states, move |mut states| {
            let (subscription_key, produced) = (subscription_key.clone(), produced.clone());
            async move {
                states.changed().await.ok()?;
                produced.fetch_add(1, Ordering::SeqCst);
                let applied_index = *states.borrow_and_update();
                let content = service_on_port(applied_index);
                Some((
                    SubscriptionUpdate {
                        key: subscription_key,
                        applied_index,
                        restored: 0,
                        since_leader_contact: None,
                        is_whole: false,
                        content,
                    },
                    states,
                ))
            }
        })
        .boxed()
    }

    fn subscribe_remote(&self, _: &str, _: SubscriptionKey, _: Vec<Secret>) -> BoxStream<'static, SubscriptionUpdate> {
        futures_util::stream::empty().boxed()
    }
}

/// A service with one instance.
fn service_on_port(port: u64) -> SubscriptionSnapshot {
    let service = Some(Service { id: "web".into(), name: "web".into(), port: port as i64, ..Service::default() });
    let checks = vec![Check { id: "alive".into(), service_id: "web".into(), ..Check::default() }];
    let registration =
        Registration { node: "n".into(), address: "192.0.2.1".into(), service, checks, ..Registration::default() };
    let mut state = CatalogState::default();
    state.apply(1, Command::Register(registration), &mut ChangeSet::default()).unwrap();
    state.subscription_snapshot(&SubscriptionKey::service("web"))
}

async fn dial(address: SocketAddr, handshake: Handshake, deadline: Duration) -> std::io::Result<AgentStream> {
    handshake::dial(&AgentTransport::default(), address, handshake, deadline).await
}

/// A server on its own port.
pub(super) struct Served {
    pub(super) address: SocketAddr,
    echo: Echo,
    pub(super) consensus: Consensus,
    stop: CancellationToken,
    tasks: TaskSet,
}

impl Served {
    async fn start() -> Self {
        Self::start_with(AgentTransport::default()).await
    }

    /// Starts a server with that transport.
    pub(super) async fn start_with(transport: AgentTransport) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let options = usher_raft::Options {
            directory: None,
            address,
            node_id: "9a1d6e0c-6f0e-4c7c-9f0d-6d1f0c6e7a10".into(),
            node_name: "n1".to_owned(),
            tuning: usher_raft::RaftTuning { multiplier: 1, ..Default::default() },
            transport: AgentTransport::default(),
            threads: Default::default(),
        };
        let consensus = Consensus::start(options, Arc::new(Catalog::default())).await.unwrap();
        let (echo, stop, tasks) = (Echo::default(), CancellationToken::new(), TaskSet::default());
        serve(
            listener,
            transport,
            Arc::new(echo.clone()),
            consensus.clone(),
            super::SubscriberRegistry::default(),
            &tasks,
            stop.clone(),
        );
        Self { address, echo, consensus, stop, tasks }
    }

    /// Stops the server and waits for all its tasks.
    pub(super) async fn stop(self) {
        self.stop.cancel();
        self.tasks.close();
        tokio::time::timeout(DEADLINE, self.tasks.wait()).await.unwrap();
        self.consensus.shutdown().await;
    }

    /// Opens a connection for calls, to be used without a client.
    async fn connect(&self) -> AgentStream {
        dial(self.address, Handshake::CALLS, DEADLINE).await.unwrap()
    }
}

fn api(uri: &str, body: Vec<u8>) -> RpcRequest {
    RpcRequest::api(ApiRequest { uri: uri.to_owned(), body, ..ApiRequest::default() })
}

/// Waits until the server closes the connection.
async fn is_cut_off(stream: &mut (impl AsyncRead + Unpin)) -> bool {
    let mut rest = Vec::new();
    let ended = tokio::time::timeout(DEADLINE, stream.read_to_end(&mut rest)).await;
    ended.is_ok()
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_are_answered_whatever_their_size_and_order() {
    let served = Served::start().await;
    let connections = ServerConnections::default();
    // Connects first: on one core, the calls below would keep the runtime busy beyond the connect timeout.
    connections.call(served.address, &RpcRequest::Identify, DEADLINE).await.unwrap();
    let calls: Vec<_> = (0..200usize)
        .step_by(small_or_full(9, 1))
        .map(|number| {
            let (connections, address) = (connections.clone(), served.address);
            tokio::spawn(async move {
                let body = vec![number as u8; number * number * 20];
                let answer = connections.call(address, &api("echo", body.clone()), DEADLINE).await.unwrap();
                assert!(collect_body(answer).await.unwrap() == body);
            })
        })
        .collect();
    for call in calls {
        call.await.unwrap();
    }
    assert_matches!(connections.call(served.address, &RpcRequest::Identify, DEADLINE).await, Ok(RpcResponse::Done));
    served.stop().await;
}

/// Collects the body of a response, with all chunks.
async fn collect_body(answer: RpcResponse) -> std::io::Result<Vec<u8>> {
    let RpcResponse::Api(mut answer) = answer else { panic!("{answer:?}") };
    while let Some(rest) = &mut answer.rest
        && let Some(piece) = rest.recv().await
    {
        answer.body.extend(piece?);
    }
    Ok(answer.body)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_chunked_response_arrives_as_it_is_read() {
    let served = Served::start().await;
    let connections = ServerConnections::default();
    let sent = &served.echo.produced;
    let answer = connections.call(served.address, &api("long", Vec::new()), DEADLINE).await.unwrap();
    // Without a reader the chunks in flight fill their window, while other calls still get responses.
    until("some is sent", || sent.load(Ordering::SeqCst) >= chunked_response::CHUNK_WINDOW).await;
    let other = connections.call(served.address, &api("echo", vec![1; 300_000]), DEADLINE).await.unwrap();
    assert_eq!(collect_body(other).await.unwrap().len(), 300_000);
    assert!(sent.load(Ordering::SeqCst) < PIECES / 2);
    assert_eq!(collect_body(answer).await.unwrap().len(), PIECES * 50_000);

    let broken = connections.call(served.address, &api("broken", Vec::new()), DEADLINE).await.unwrap();
    assert_eq!(collect_body(broken).await.unwrap_err().to_string(), "the disk is gone");
    let unread = connections.call(served.address, &api("long", Vec::new()), DEADLINE).await.unwrap();
    until("it alone is being written", || served.echo.writing.load(Ordering::SeqCst) == 1).await;
    drop(unread);
    until("it is given up there", || served.echo.writing.load(Ordering::SeqCst) == 0).await;
    served.stop().await;
}

/// Skips the signs of life that a server sends while a request arrives slowly.
async fn next_reply(frames: &mut frame::FrameReader<impl AsyncRead + Unpin>) -> RpcFrame {
    loop {
        let frame = frames.next().await.unwrap().unwrap().frame;
        if frame.kind != PONG {
            return frame;
        }
    }
}

/// Updates are not chunked, but may be larger than one frame.
#[tokio::test(flavor = "multi_thread")]
async fn an_update_of_any_size_arrives() {
    let served = Served::start().await;
    let connections = ServerConnections::default();
    let subscription_key = SubscriptionKey::Service("x".repeat(3_000_000).into());
    let mut subscription = connections.subscribe(served.address, &subscription_key).unwrap();
    assert!(subscription.next().await.unwrap().key == subscription_key);
    served.echo.state.send_replace(7);
    assert_eq!(subscription.next().await.unwrap().applied_index, 7);
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_say_what_may_have_happened() {
    let served = Served::start().await;
    let connections = ServerConnections::default();
    let refused = connections.call(served.address, &api("no", Vec::new()), DEADLINE).await;
    assert_matches!(refused, Err(ClusterError::Refused(reason)) if reason == "because");
    let late = connections.call(served.address, &api("never", Vec::new()), Duration::from_millis(50)).await;
    assert_matches!(late, Err(error) if error == ClusterError::deadline(served.address));
    let too_large = connections.call(served.address, &api("echo", vec![0; 9 * 1024 * 1024]), DEADLINE).await;
    assert_matches!(too_large, Err(ClusterError::Refused(_)));

    let address = served.address;
    let asking = tokio::spawn({
        let connections = connections.clone();
        async move { connections.call(address, &api("never", Vec::new()), DEADLINE).await }
    });
    let under_way = served.echo.under_way.clone();
    until("it is under way", || under_way.load(Ordering::SeqCst) == 1).await;
    served.stop().await;
    assert_matches!(asking.await.unwrap(), Err(ClusterError::Lost(_)));
    let gone = connections.call(address, &RpcRequest::Identify, DEADLINE).await;
    assert_matches!(gone, Err(ClusterError::Unreachable(_)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_call_nobody_waits_for_is_cancelled() {
    let served = Served::start().await;
    let connections = ServerConnections::default();
    let under_way = &served.echo.under_way;
    let asking: Vec<_> = (0..10)
        .map(|_| {
            let (connections, address) = (connections.clone(), served.address);
            tokio::spawn(async move { connections.call(address, &api("never", Vec::new()), DEADLINE).await })
        })
        .collect();
    until("all are under way", || under_way.load(Ordering::SeqCst) == 10).await;
    for call in &asking[..5] {
        call.abort();
    }
    until("half of them are not any more", || under_way.load(Ordering::SeqCst) == 5).await;
    drop(connections);
    for call in &asking[5..] {
        call.abort();
    }
    until("none is", || under_way.load(Ordering::SeqCst) == 0).await;
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscriber_gets_the_newest_state_and_no_pile_of_old_ones() {
    let served = Served::start().await;
    let connections = ServerConnections::default();
    let subscription_key = SubscriptionKey::Service("web".into());
    let mut subscription = connections.subscribe(served.address, &subscription_key).unwrap();
    let first = subscription.next().await.unwrap();
    assert_eq!((first.applied_index, &first.key), (0, &subscription_key));

    // Without a reader the server sends one window of updates, then stops reading the state.
    let produced = served.echo.produced.clone();
    for state in 1..=1000 {
        served.echo.state.send_replace(state);
        tokio::task::yield_now().await;
    }
    let mut newest = subscription.next().await.unwrap().applied_index;
    while newest < 1000 {
        let next = subscription.next().await.unwrap().applied_index;
        assert!(next > newest);
        newest = next;
    }
    assert!(produced.load(Ordering::SeqCst) <= 1001);
    let before = produced.load(Ordering::SeqCst);
    for state in 1001..=1050 {
        served.echo.state.send_replace(state);
        until("it is seen or there is no credit", || {
            let sent = produced.load(Ordering::SeqCst) - before;
            sent as u64 >= (state - 1000).min(u64::from(super::client::WINDOW))
        })
        .await;
    }
    assert_eq!(produced.load(Ordering::SeqCst) - before, super::client::WINDOW as usize);
    until_newest(&mut subscription, 1050).await;

    // A second subscription beside the first, and the end of both.
    let mut other = connections.subscribe(served.address, &SubscriptionKey::Node("n".into())).unwrap();
    until_newest(&mut other, 1050).await;
    drop(subscription);
    until("it has ended at the server", || served.echo.state.receiver_count() == 1).await;
    served.stop().await;
    assert_matches!(other.next().await, Err(ClusterError::Lost(_)));
}

async fn until_newest(subscription: &mut UpdateStream, newest: u64) {
    while subscription.next().await.unwrap().applied_index != newest {}
}

#[tokio::test(flavor = "multi_thread")]
async fn a_subscription_at_a_server_that_is_not_there_says_so() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    drop(listener);
    let mut subscription = ServerConnections::default().subscribe(address, &SubscriptionKey::Node("n".into())).unwrap();
    assert_matches!(subscription.next().await, Err(ClusterError::Unreachable(_)));
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_requests_fail_and_the_connection_stays_open() {
    let served = Served::start().await;
    let mut stream = served.connect().await;
    let mut unknown = vec![1];
    usher_model::msgpack::encode(&mut unknown, &("Tomorrow", 1)).unwrap();
    for (id, body) in [(1, unknown), (2, Vec::new()), (3, vec![9, 9]), (4, vec![1, 0xc1])] {
        write_frame(&mut stream, &RpcFrame::new(wire::CALL, id, body)).await.unwrap();
    }
    let known = wire::encode(&RpcRequest::Identify, 100).unwrap();
    write_frame(&mut stream, &RpcFrame::new(wire::CALL, 5, known)).await.unwrap();
    let budget = frame::MemoryBudget::of_kib(10);
    let mut frames = frame::FrameReader::new(&mut stream, 1000, budget, DEADLINE);
    for id in 1..=4 {
        let frame = next_reply(&mut frames).await;
        assert_eq!((frame.kind, frame.id), (wire::FAILURE, id));
        assert_eq!(wire::decode_error(&frame.body).unwrap(), ClusterError::UnknownRequest);
    }
    assert_eq!(next_reply(&mut frames).await.kind, wire::ANSWER);
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn too_many_subscriptions_on_a_connection_are_refused_until_one_ends() {
    let served = Served::start().await;
    let mut stream = served.connect().await;
    let subscribe = |id, window| {
        let body = wire::encode_subscription(window, &SubscriptionKey::service("web")).unwrap();
        RpcFrame::new(wire::SUBSCRIBE, id, body)
    };
    let limit = call_connection::MAX_EXCHANGES as u64;
    // Without a window they get no update.
    let silent = (1..=limit).map(|id| subscribe(id, 0));
    for frame in silent.chain([subscribe(limit + 1, 1), RpcFrame::empty(CANCEL, 1), subscribe(limit + 2, 1)]) {
        write_frame(&mut stream, &frame).await.unwrap();
    }
    let mut frames = frame::FrameReader::new(&mut stream, 10_000, frame::MemoryBudget::of_kib(10), DEADLINE);
    let refusal = next_reply(&mut frames).await;
    assert_eq!((refusal.kind, refusal.id), (wire::FAILURE, limit + 1));
    assert_eq!(wire::decode_error(&refusal.body).unwrap(), ClusterError::Busy);
    let update = next_reply(&mut frames).await;
    assert_eq!((update.kind, update.id), (wire::UPDATE, limit + 2));
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn garbage_is_cut_off_and_others_are_served() {
    let served = Served::start().await;
    let connections = ServerConnections::default();
    for garbage in [&b"GET / HTTP/1.1\r\nHost: x\r\n\r\n"[..], &[0; 64], &[0xff; 64], b"\x02USH\x01", b"\x07USH\x01"] {
        let mut stream = TcpStream::connect(served.address).await.unwrap();
        stream.write_all(garbage).await.unwrap();
        stream.shutdown().await.unwrap();
        assert!(is_cut_off(&mut stream).await, "{garbage:?}");
    }
    // After a valid handshake: a length beyond the limit, a length too short, an unknown kind, an id used twice.
    let twice: Vec<u8> = {
        let never = wire::encode(&api("never", Vec::new()), 1000).unwrap();
        let mut bytes = Vec::new();
        for _ in 0..2 {
            write_frame(&mut bytes, &RpcFrame::new(wire::CALL, 1, never.clone())).await.unwrap();
        }
        bytes
    };
    for garbage in [&[0xff; 13][..], &[0, 0, 0, 1, 0], &[0, 0, 0, 9, 99, 0, 0, 0, 0, 0, 0, 0, 0], &twice] {
        let mut stream = served.connect().await;
        stream.write_all(garbage).await.unwrap();
        assert!(is_cut_off(&mut stream).await, "{garbage:?}");
    }
    until("nothing is left of it", || served.echo.under_way.load(Ordering::SeqCst) == 0).await;
    connections.call(served.address, &RpcRequest::Identify, DEADLINE).await.unwrap();
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_is_not_the_one_meant_says_so() {
    let served = Served::start().await;
    let own = served.consensus.raft_id();
    for protocol in [RpcType::Raft, RpcType::Snapshot] {
        let wrong = Handshake { rpc_type: protocol, sender: 1, target: own ^ 1 };
        let error = dial(served.address, wrong, DEADLINE).await.err().unwrap();
        assert_eq!(error.to_string(), format!("this is server {own}, not {}", own ^ 1));
        dial(served.address, Handshake { target: own, ..wrong }, DEADLINE).await.unwrap();
    }
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs 4,096 open files"]
async fn too_many_connections_of_an_address_are_refused_until_some_end() {
    usher_tests::open_files::require_open_files(4096);
    let served = Served::start().await;
    let mut kept = Vec::new();
    let refusal = loop {
        match dial(served.address, Handshake::CALLS, DEADLINE).await {
            Ok(stream) => kept.push(stream),
            Err(error) => break error,
        }
    };
    assert_eq!((refusal.to_string().as_str(), kept.len()), ("too many connections", 1024));
    drop(kept);
    let deadline = Instant::now() + DEADLINE;
    while dial(served.address, Handshake::CALLS, DEADLINE).await.is_err() {
        assert!(Instant::now() < deadline, "no room again");
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    served.stop().await;
}

/// A caller that does not read its responses is not read from, so that the server's memory stays bounded.
#[tokio::test(flavor = "multi_thread")]
async fn a_caller_that_does_not_read_is_not_read_from() {
    let served = Served::start().await;
    let mut stream = served.connect().await;
    let body = wire::encode(&api("echo", vec![7; 100_000]), 1_000_000).unwrap();
    let mut sent = 0u64;
    loop {
        let frame = RpcFrame::new(wire::CALL, sent + 1, body.clone());
        match tokio::time::timeout(Duration::from_millis(500), write_frame(&mut stream, &frame)).await {
            Ok(written) => written.unwrap(),
            Err(_) => break,
        }
        sent += 1;
        assert!(sent < 1000, "whatever is sent is taken");
    }
    served.stop().await;
}

#[tokio::test]
async fn a_call_ends_when_its_server_is_replaced() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let mut open = None;
    let received = std::pin::pin!(async {
        let stream = open.insert(listener.accept().await.unwrap().0);
        handshake::receive(stream).await.unwrap().unwrap();
        handshake::accept(stream).await.unwrap();
        stream.read_u8().await.unwrap();
    });
    let answer = ServerConnections::default().call_until(address, &RpcRequest::Identify, DEADLINE, received).await;
    assert_matches!(&answer, Err(ClusterError::Lost(text)) if text.ends_with("has taken its place"));
}

/// The server sends nothing, and the link ends by itself.
#[tokio::test]
async fn a_server_without_a_sign_of_life_is_given_up() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let silent = tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        handshake::receive(&mut stream).await.unwrap().unwrap();
        handshake::accept(&mut stream).await.unwrap();
        // A paused clock jumps while bytes are in progress, so it runs until the request arrives.
        stream.read_u8().await.unwrap();
        tokio::time::pause();
        std::future::pending::<()>().await;
        drop(stream);
    });
    let connections = ServerConnections::default();
    let call = connections.call(address, &RpcRequest::Identify, Duration::from_secs(600));
    let answer = tokio::time::timeout(Duration::from_secs(300), call).await.unwrap();
    assert_matches!(&answer, Err(ClusterError::Lost(text)) if text.ends_with(": no response"));
    silent.abort();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_comes_whole_or_with_an_error() {
    let served = Served::start().await;
    let fetch = async |token| snapshot_rpc::fetch(&AgentTransport::default(), served.address, token, true).await;
    let refused = fetch("nobody").await.unwrap_err();
    assert_matches!(refused, ClusterError::NoLeader);
    for (token, expected) in [("somebody", None), ("broken", Some("the disk is gone"))] {
        let mut saved = fetch(token).await.unwrap();
        assert_eq!((saved.freshness.index, saved.freshness.known_leader), (7, false));
        let (mut length, mut error) = (0, None);
        while let Some(piece) = saved.content.recv().await {
            match piece {
                Ok(piece) => length += piece.len(),
                Err(failed) => error = Some(failed.to_string()),
            }
        }
        assert_eq!((length, error.as_deref()), (50 * 70_000, expected));
    }
    served.stop().await;
}
