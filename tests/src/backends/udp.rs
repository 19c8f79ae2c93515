//! A UDP port. While it is up it receives datagrams and may reply; while it is down the kernel refuses them.

use std::{
    fmt,
    net::{Ipv4Addr, SocketAddr, UdpSocket},
    sync::{
        Arc, Mutex, Weak,
        atomic::{AtomicUsize, Ordering},
    },
};

use super::{BackendTask, lock};
use crate::ports::free_port;

type Reply = Arc<dyn Fn(&[u8]) -> Option<Vec<u8>> + Send + Sync>;

/// Maximum number of datagrams that are kept for a late reply.
const MAX_UNANSWERED: usize = 10_000;

struct UnansweredDatagram {
    packet: Vec<u8>,
    from: SocketAddr,
    socket: Weak<UdpSocket>,
}

/// A port of 127.0.0.1 that is bound while it is up.
pub struct UdpBackend {
    port: u16,
    reply: Reply,
    count: Arc<AtomicUsize>,
    unanswered: Arc<Mutex<Vec<UnansweredDatagram>>>,
    task: Mutex<Option<BackendTask>>,
}

impl UdpBackend {
    /// Receives datagrams and sends nothing.
    pub fn silent() -> Self {
        Self::start(|_| None)
    }

    /// Sends every datagram back.
    pub fn echo() -> Self {
        Self::start(|datagram| Some(datagram.to_vec()))
    }

    /// Replies to each datagram with the result of `reply`, if any.
    pub fn start(reply: impl Fn(&[u8]) -> Option<Vec<u8>> + Send + Sync + 'static) -> Self {
        Self::start_at(free_port(), reply)
    }

    pub(crate) fn start_at(port: u16, reply: impl Fn(&[u8]) -> Option<Vec<u8>> + Send + Sync + 'static) -> Self {
        let udp = Self {
            port,
            reply: Arc::new(reply),
            count: Arc::default(),
            unanswered: Arc::default(),
            task: Mutex::default(),
        };
        udp.up();
        udp
    }

    /// Binds the port again. Does nothing if it is up.
    pub fn up(&self) {
        let mut task = lock(&self.task);
        if task.is_some() {
            return;
        }
        *task = Some(BackendTask::spawn(|| {
            let socket = UdpSocket::bind(self.address()).unwrap_or_else(|error| panic!("port {}: {error}", self.port));
            socket.set_nonblocking(true).expect("a socket can be made non-blocking");
            let (reply, count) = (Arc::clone(&self.reply), Arc::clone(&self.count));
            let unanswered = Arc::clone(&self.unanswered);
            let sender = Arc::new(socket.try_clone().expect("a socket can be cloned"));
            async move {
                let socket = tokio::net::UdpSocket::from_std(socket).expect("the runtime takes a socket");
                let mut buffer = vec![0; 65_535];
                loop {
                    let Ok((length, from)) = socket.recv_from(&mut buffer).await else { continue };
                    count.fetch_add(1, Ordering::Relaxed);
                    // Locked first: a test that `reply` tells of the datagram may call `reply_late` at once.
                    let mut unanswered = lock(&unanswered);
                    let packet = buffer[..length].to_vec();
                    if let Some(reply) = reply(&packet) {
                        let _ = sender.send_to(&reply, from); // the client may be gone
                    } else if unanswered.len() < MAX_UNANSWERED {
                        unanswered.push(UnansweredDatagram { packet, from, socket: Arc::downgrade(&sender) });
                    }
                }
            }
        }));
    }

    /// Replies to the datagrams that got no reply.
    pub fn reply_late(&self, reply: impl Fn(&[u8]) -> Vec<u8>) {
        for UnansweredDatagram { packet, from, socket } in lock(&self.unanswered).drain(..) {
            socket.upgrade().expect("the port is up").send_to(&reply(&packet), from).expect("a reply can be sent");
        }
    }

    /// Closes the port, so that datagrams are refused.
    pub fn down(&self) {
        let task = lock(&self.task).take();
        if let Some(task) = task {
            task.end();
        }
    }

    /// `127.0.0.1:port`.
    pub fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.port).into()
    }

    /// The number of received datagrams.
    pub fn count(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }
}

impl Drop for UdpBackend {
    fn drop(&mut self) {
        self.down();
    }
}

impl fmt::Debug for UdpBackend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Udp({})", self.port)
    }
}
