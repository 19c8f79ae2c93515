//! Tests of one worker with a socket that is filled before it starts.

use std::{
    collections::HashSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
    os::{
        fd::{AsRawFd, OwnedFd},
        unix::net::UnixDatagram,
    },
    sync::Arc,
    thread::{self, JoinHandle},
};

use usher_dns_core::policy::DnsPolicy;
use usher_tests::seccomp::RefusedCall;

use super::*;
use crate::serve::{
    server_state::DnsServerState,
    shared_counters::SharedCounters,
    udp::{DatagramBackend, WorkerStop},
};

const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// Every query that has waited is late, and dropped at once.
const DROP_LATE: OverloadLimits = limits(Duration::from_nanos(1));
const DROP_NONE: OverloadLimits = limits(Duration::MAX);

const fn limits(late: Duration) -> OverloadLimits {
    OverloadLimits { late, grace: Duration::ZERO, memory: Duration::ZERO }
}

fn client() -> UdpSocket {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
    socket.set_read_timeout(Some(REPLY_TIMEOUT)).unwrap();
    socket
}

fn server(address: IpAddr) -> Arc<UdpSocket> {
    Arc::new(bind(SocketAddr::from((address, 0))).unwrap())
}

/// A query for a name of ours that does not exist, `extra` bytes longer than the shortest one.
fn query(id: u16, extra: usize) -> Vec<u8> {
    let mut packet = id.to_be_bytes().to_vec();
    packet.extend(b"\x01\0\0\x01\0\0\0\0\0\0");
    packet.push(u8::try_from(extra + 1).unwrap());
    packet.extend(vec![b'x'; extra + 1]);
    packet.extend(b"\x07service\x06consul\0\0\x01\0\x01");
    packet
}

struct RunningWorker {
    stop: Arc<WorkerStop>,
    socket: Arc<UdpSocket>,
    counters: Arc<SharedCounters>,
    thread: JoinHandle<()>,
    _runtime: tokio::runtime::Runtime,
}

fn worker(socket: &Arc<UdpSocket>, runtime: &tokio::runtime::Runtime) -> UdpWorker {
    let address = socket.local_addr().unwrap();
    let _entered = runtime.enter();
    let state = DnsServerState::new(DnsPolicy::default(), &[address], crate::serve::DnsSources::default()).unwrap();
    UdpWorker {
        socket: socket.clone(),
        address,
        state: Arc::new(state),
        counters: Arc::default(),
        stop: Arc::default(),
        runtime: runtime.handle().clone(),
        workers: 1,
        backend: DatagramBackend::Mmsg,
    }
}

fn start(socket: &Arc<UdpSocket>, limits: OverloadLimits) -> RunningWorker {
    let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
    let worker = worker(socket, &runtime);
    let (stop, counters) = (worker.stop.clone(), worker.counters.clone());
    let thread = thread::spawn(move || worker.run_batches(limits).unwrap());
    RunningWorker { stop, socket: socket.clone(), counters, thread, _runtime: runtime }
}

impl RunningWorker {
    fn stop(self) -> u64 {
        self.stop.set();
        wake(&self.socket);
        self.thread.join().unwrap();
        self.counters.overloaded()
    }
}

/// The id of the next response.
fn reply(client: &UdpSocket) -> u16 {
    let mut packet = [0; 512];
    let length = client.recv(&mut packet).expect("a reply");
    assert!(length > 12 && packet[2] & 0x80 != 0 && packet[3] & 0x0f == 3, "{:?}", &packet[..length]);
    u16::from_be_bytes([packet[0], packet[1]])
}

fn replies(client: &UdpSocket, count: u16) -> HashSet<u16> {
    (0..count).map(|_| reply(client)).collect()
}

#[test]
#[ignore = "needs a kernel with batched UDP, which gVisor lacks"]
fn late_queries_are_dropped_and_the_newest_answered() {
    let (server, client) = (server(Ipv4Addr::LOCALHOST.into()), client());
    let last = 2 * BATCH as u16 + 4;
    for id in 0..=last {
        client.send_to(&query(id, 0), server.local_addr().unwrap()).unwrap();
    }
    let running = start(&server, DROP_LATE);
    let mut answered = HashSet::new();
    while !answered.contains(&last) {
        assert!(answered.insert(reply(&client)));
    }
    let dropped = running.stop();
    client.set_nonblocking(true).unwrap();
    while client.peek(&mut [0; 1]).is_ok() {
        assert!(answered.insert(reply(&client)));
    }
    assert!(dropped >= BATCH as u64 && !answered.contains(&0), "{dropped} dropped, {answered:?}");
    assert_eq!(dropped + answered.len() as u64, u64::from(last) + 1, "each one or the other");
}

#[test]
#[ignore = "needs a kernel with batched UDP, which gVisor lacks"]
fn a_long_queue_that_is_in_time_is_answered_in_full() {
    let (server, client) = (server(Ipv4Addr::LOCALHOST.into()), client());
    // Several batches.
    for id in 0..200 {
        client.send_to(&query(id, 0), server.local_addr().unwrap()).unwrap();
    }
    let running = start(&server, DROP_NONE);
    assert_eq!(replies(&client, 200).len(), 200);
    assert_eq!(running.stop(), 0);
}

#[test]
#[ignore = "needs a kernel with batched UDP, which gVisor lacks"]
fn replies_reach_their_clients() {
    let server = server(Ipv4Addr::UNSPECIFIED.into());
    let port = server.local_addr().unwrap().port();
    // Two clients, one of which uses two server addresses, and mixed lengths. A connected socket receives only from
    // its peer.
    let clients: Vec<_> = [1, 1, 77].map(|last| (client(), Ipv4Addr::new(127, 0, 0, last))).into();
    for (client, server_address) in &clients {
        client.connect((*server_address, port)).unwrap();
    }
    for id in 0..40 {
        for (number, (client, _)) in (0..).zip(&clients) {
            client.send(&query(id * 3 + number, usize::from(id % 3))).unwrap();
        }
    }
    let running = start(&server, DROP_NONE);
    for (number, (client, _)) in (0..).zip(&clients) {
        let want: HashSet<u16> = (0..40).map(|id| id * 3 + number).collect();
        assert_eq!(replies(client, 40), want);
    }
    running.stop();
}

#[test]
#[ignore = "needs a kernel with batched UDP, which gVisor lacks"]
fn replies_are_sent_singly_without_segmentation() {
    let (server, client) = (server(Ipv4Addr::LOCALHOST.into()), client());
    without_checksums(&server);
    let send = |ids: std::ops::Range<u16>| {
        for id in ids {
            client.send_to(&query(id, 0), server.local_addr().unwrap()).unwrap();
        }
    };
    send(0..100);
    let running = start(&server, DROP_NONE);
    assert_eq!(replies(&client, 100).len(), 100);
    send(100..200);
    assert_eq!(replies(&client, 100), (100..200).collect(), "and ever after");
    running.stop();
}

/// The trial at the start has passed, and the calls are refused all the same.
#[test]
#[ignore = "needs a kernel with batched UDP, which gVisor lacks"]
fn a_later_refusal_does_not_stop_the_answers() {
    for (number, expected) in
        [(libc::SYS_recvmmsg, DatagramBackend::Hickory), (libc::SYS_sendmmsg, DatagramBackend::Mmsg)]
    {
        let server = server(Ipv4Addr::LOCALHOST.into());
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let worker = worker(&server, &runtime);
        let stop = worker.stop.clone();
        let thread = thread::spawn(move || {
            RefusedCall { number, arguments: Vec::new(), errno: libc::ENOSYS }.apply_to_this_thread();
            worker.run()
        });
        let client = client();
        client.send_to(&query(7, 0), server.local_addr().unwrap()).unwrap();
        assert_eq!(reply(&client), 7);
        stop.set();
        wake(&server);
        assert_eq!(thread.join().unwrap(), expected);
    }
}

/// Linux refuses to split messages of a socket without checksums.
#[allow(unsafe_code, reason = "SO_NO_CHECK has no safe binding")]
fn without_checksums(socket: &UdpSocket) {
    let on: libc::c_int = 1;
    let length = size_of::<libc::c_int>() as libc::socklen_t;
    let option = (&raw const on).cast();
    // SAFETY: the option takes an int, and its address and size are given.
    let done = unsafe { libc::setsockopt(socket.as_raw_fd(), libc::SOL_SOCKET, libc::SO_NO_CHECK, option, length) };
    assert_eq!(done, 0);
}

fn assert_peer_is_sender(address: IpAddr) {
    let (client, server) = (UdpSocket::bind((address, 0)).unwrap(), server(address));
    client.send_to(b"x", server.local_addr().unwrap()).unwrap();
    let mut batch = MmsgBatch::new(false);
    assert_eq!(batch.receive(&server).unwrap(), 1);
    assert_eq!(batch.peer(0).unwrap().address(), Some(address));
}

#[test]
#[ignore = "needs a kernel with batched UDP, which gVisor lacks"]
fn the_peer_is_the_sender() {
    assert_peer_is_sender(Ipv4Addr::LOCALHOST.into());
}

#[test]
#[ignore = "needs IPv6"]
fn the_peer_is_the_sender_over_ipv6() {
    assert_peer_is_sender(Ipv6Addr::LOCALHOST.into());
}

/// A unix socket refuses the option, as a UDP socket of a kernel before 4.18 does.
#[test]
#[ignore = "needs a kernel with batched UDP, which gVisor lacks"]
fn replies_are_grouped_only_if_the_kernel_knows_segmentation() {
    let (server, client) = (server(Ipv4Addr::LOCALHOST.into()), client());
    client.send_to(b"x", server.local_addr().unwrap()).unwrap();
    let mut batch = MmsgBatch::new(false);
    batch.receive(&server).unwrap();
    let ignorant = UdpSocket::from(OwnedFd::from(UnixDatagram::unbound().unwrap()));
    let mut sender = GsoSender::new(&ignorant);
    assert_eq!(sender.group_replies([(batch.peer(0).unwrap(), &b"reply"[..]); 3].into_iter()).count(), 3);
}
