//! DNS over UDP. Each socket has a thread, which serves it by one of two backends: `batched` on Linux, or [`hickory`].
//!
//! Where the host refuses a call that batches need, hickory-server takes over: before the sockets are bound if a trial shows
//! that, and otherwise on the socket that was refused.
//!
//! Batches use `recvmmsg` and `sendmmsg`. io_uring takes 0.9 to 1.15 of their CPU time, and its idle threads show as
//! iowait. Replies of equal length to one client are one message (`UDP_SEGMENT`), since the kernel's path is most of an
//! answer's cost. hickory-server takes a system call and a task for each datagram, and itself refuses queries that it
//! cannot parse.
//!
//! The age of waiting queries indicates overload, not their number. A queue that is late once results from a pause, and
//! is answered. One that stays late is shortened from its old end, because a late answer costs as much as a timely one.

#[cfg(target_os = "linux")]
mod batched;
mod hickory;
mod stop;

use std::{
    io,
    net::{SocketAddr, UdpSocket},
    sync::Arc,
};

use socket2::Socket;
use tokio::runtime::Handle;
use usher_platform::optional_call::SO_RCVBUF;

pub(super) use self::stop::WorkerStop;
use super::{server_state::DnsServerState, shared_counters::SharedCounters};

/// Receive buffer in bytes, for requests that arrive while the thread is busy. The system counts its overhead as well,
/// so about 2,700 queries fit. It drops those that arrive when the buffer is full.
const RECEIVE_BUFFER: usize = 1 << 20;

/// The system interface for UDP datagrams.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DatagramBackend {
    /// `recvmmsg` and `sendmmsg`.
    #[cfg(target_os = "linux")]
    Mmsg,
    /// hickory-server, one datagram at a time.
    Hickory,
}

impl Default for DatagramBackend {
    fn default() -> Self {
        Self::batched().unwrap_or(Self::Hickory)
    }
}

impl DatagramBackend {
    /// The backend that serves in batches; `None` where the system has none.
    pub fn batched() -> Option<Self> {
        #[cfg(target_os = "linux")]
        if usher_platform::system::IS_LINUX {
            return Some(Self::Mmsg);
        }
        None
    }

    /// This backend if the host lets it serve these addresses, otherwise hickory-server.
    #[cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "only batches can be refused"))]
    pub(super) fn or_fallback(self, addresses: &[SocketAddr]) -> Self {
        #[cfg(target_os = "linux")]
        if self != Self::Hickory && addresses.iter().any(|address| batched::is_refused(address.ip())) {
            return Self::Hickory;
        }
        self
    }

    /// The address of each socket that serves `address`, where each has `threads` if the backend can use them.
    pub(super) fn socket_addresses(self, address: SocketAddr, threads: usize) -> Vec<SocketAddr> {
        if self == Self::Hickory { hickory::addresses_for(address) } else { vec![address; threads] }
    }

    pub(super) fn bind(self, address: SocketAddr) -> io::Result<UdpSocket> {
        #[cfg(target_os = "linux")]
        if self != Self::Hickory {
            return batched::bind(address);
        }
        let socket = unbound_socket(address)?;
        // The socket for the next process shares the address.
        #[cfg(target_os = "linux")]
        usher_platform::optional_call::SO_REUSEPORT.unless_refused(socket.set_reuse_port(true))?;
        socket.bind(&address.into())?;
        Ok(socket.into())
    }

    /// Ends the wait of a socket's thread.
    #[cfg_attr(not(target_os = "linux"), expect(unused_variables, reason = "only batches wait in the socket"))]
    pub(super) fn wake(self, socket: &UdpSocket) {
        #[cfg(target_os = "linux")]
        if self != Self::Hickory {
            batched::wake(socket);
        }
    }
}

fn unbound_socket(address: SocketAddr) -> io::Result<Socket> {
    let socket = usher_platform::net::unbound_udp(address)?;
    SO_RCVBUF.best_effort(socket.set_recv_buffer_size(RECEIVE_BUFFER));
    Ok(socket)
}

/// A thread that serves one socket.
#[cfg_attr(
    not(target_os = "linux"),
    expect(dead_code, reason = "only batches have counters of their own, and share an address")
)]
pub(super) struct UdpWorker {
    pub(super) socket: Arc<UdpSocket>,
    pub(super) address: SocketAddr,
    pub(super) state: Arc<DnsServerState>,
    pub(super) counters: Arc<SharedCounters>,
    pub(super) stop: Arc<WorkerStop>,
    pub(super) runtime: Handle,
    /// Number of workers for the same address.
    pub(super) workers: usize,
    pub(super) backend: DatagramBackend,
}

impl UdpWorker {
    /// Answers requests until `stop` is set. Returns the backend that has done it.
    pub(super) fn run(self) -> DatagramBackend {
        #[cfg(target_os = "linux")]
        if self.backend != DatagramBackend::Hickory && self.run_batches(batched::OverloadLimits::default()).is_ok() {
            return DatagramBackend::Mmsg;
        }
        if let Err(error) = hickory::run(&self) {
            self.state.report_failed_listener("udp", self.address, &error);
        }
        DatagramBackend::Hickory
    }
}
