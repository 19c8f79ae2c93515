//! The datagrams between one client and its instance, over a socket of their own.
//!
//! UDP has no handshake. An instance refuses by ICMP, which the socket reports as an error; the session then moves to
//! the next instance.

use std::{
    cell::RefCell,
    collections::VecDeque,
    io::{self, Read as _},
    net::SocketAddr,
    pin::pin,
};

use socket2::SockRef;
use tokio::{
    io::Interest,
    net::UdpSocket,
    time::{Instant, sleep_until},
};
use usher_invariant::DebugUnwrap as _;
use usher_platform::{
    error_codes::{is_exhausted, is_too_large},
    net::{discard_icmp_errors, report_icmp_errors},
};

use super::{
    queue::DatagramReceiver,
    socket::{DatagramListener, SessionEndpoints},
};
use crate::{
    Traffic,
    connections::Connection,
    connector::{check_distinct_ends, connect_udp, no_address, resolve},
    forward::{Forward, InstanceSearch, InstanceUsage},
    proxy_protocol::{self, ClientTransport},
};

/// No UDP datagram is larger.
pub(super) const MAX_DATAGRAM_SIZE: usize = 65_535;
/// Maximum size of a datagram that is kept until its reply comes, for the next instance if this one refuses it.
const MAX_REPEATED_SIZE: usize = 2048;

thread_local! {
    static REPLY: RefCell<Box<[u8]>> = RefCell::new(vec![0; MAX_DATAGRAM_SIZE].into_boxed_slice());
}

/// The session of one client.
pub(super) struct UdpSession<'f> {
    forward: &'f Forward,
    connection: &'f Connection,
    listener: &'f DatagramListener,
    endpoints: SessionEndpoints,
    queue: DatagramReceiver,
    /// The PROXY header that precedes each datagram; empty without one.
    header: Vec<u8>,
    /// The last datagram that was sent, until a reply comes.
    unanswered: Option<Vec<u8>>,
    /// Datagrams that an instance has refused, at most two. They go to the next one first.
    refused: VecDeque<Vec<u8>>,
}

impl<'f> UdpSession<'f> {
    pub(super) fn new(
        forward: &'f Forward,
        connection: &'f Connection,
        listener: &'f DatagramListener,
        endpoints: SessionEndpoints,
        queue: DatagramReceiver,
    ) -> Self {
        let addresses = Some([endpoints.client, endpoints.local]);
        let header = forward
            .proxy_protocol()
            .map(|version| proxy_protocol::header(version, ClientTransport::Datagram, addresses));
        let header = header.unwrap_or_default();
        let refused = VecDeque::new();
        Self { forward, connection, listener, endpoints, queue, header, unanswered: None, refused }
    }

    /// Relays until the session is idle. The error is the reason why no instance takes its datagrams.
    pub(super) async fn run(&mut self) -> Result<(), String> {
        let mut attempts = InstanceSearch::new();
        loop {
            let usage = self.forward.next_instance(&mut attempts, self.connection).await?;
            let started = Instant::now();
            let Err(error) = self.relay_to_any(&usage).await else { return Ok(()) };
            // The instance has worked for a while, so the refusals before it are out of date.
            if started.elapsed() > self.forward.options().connect_timeout * 2 {
                attempts = InstanceSearch::new();
            }
            usage.record_error(&error, &mut attempts)?;
        }
    }

    /// Relays to the first address of the instance that does not refuse.
    async fn relay_to_any(&mut self, usage: &InstanceUsage<'_>) -> io::Result<()> {
        let timeout = self.forward.options().connect_timeout;
        let mut last_error = None;
        for address in resolve(&usage.instance, timeout).await?.iter() {
            let Err(error) = self.relay(usage, *address).await else { return Ok(()) };
            if let Some(datagram) = self.unanswered.take() {
                self.refused.push_front(datagram);
            }
            last_error = Some(error);
        }
        Err(last_error.unwrap_or_else(no_address))
    }

    async fn relay(&mut self, usage: &InstanceUsage<'_>, address: SocketAddr) -> io::Result<()> {
        self.forward.check_destination(address)?;
        let socket = connect_udp(address)?;
        check_distinct_ends(socket.local_addr()?, address)?;
        report_icmp_errors(&socket)?;
        socket.set_nonblocking(true)?;
        let socket = UdpSocket::from_std(socket)?;
        if !usage.record_connection() {
            return Err(io::Error::other("it is no longer an instance"));
        }
        while let Some(datagram) = self.refused.pop_front() {
            self.send(&socket, datagram).await?;
        }
        let mut last_active = Instant::now();
        let mut has_reply = false;
        let mut idle_check = pin!(sleep_until(self.idle_at(last_active)));
        loop {
            tokio::select! {
                datagram = self.queue.next() => match datagram {
                    Some(datagram) if self.header.is_empty() => self.send(&socket, datagram).await?,
                    Some(datagram) => self.send(&socket, [self.header.as_slice(), &datagram].concat()).await?,
                    None => return Ok(()),
                },
                length = relay_reply(&socket, self.listener, &self.endpoints) => {
                    self.connection.traffic.add(Traffic { to_instance: 0, to_client: length? as u64 });
                    self.unanswered = None;
                    if !std::mem::replace(&mut has_reply, true) {
                        usage.record_success();
                    }
                }
                () = &mut idle_check => {
                    if self.idle_at(last_active) <= Instant::now() && self.queue.is_empty() {
                        return Ok(());
                    }
                    idle_check.as_mut().reset(self.idle_at(last_active));
                    continue;
                }
            }
            last_active = Instant::now();
        }
    }

    fn idle_at(&self, last_active: Instant) -> Instant {
        last_active + self.forward.options().udp_idle_timeout
    }

    /// Sends a datagram. The error is mostly the refusal of the one before.
    async fn send(&mut self, socket: &UdpSocket, datagram: Vec<u8>) -> io::Result<()> {
        match socket.send(&datagram).await {
            Ok(length) => {
                let to_instance = length.saturating_sub(self.header.len()) as u64;
                self.connection.traffic.add(Traffic { to_instance, to_client: 0 });
                self.unanswered = Some(datagram).filter(|datagram| datagram.len() <= MAX_REPEATED_SIZE);
            }
            Err(error) if is_too_large(&error) => {
                discard_icmp_errors(&SockRef::from(socket));
                self.forward.refuse("a datagram is too large for the instance");
            }
            Err(error) if is_exhausted(&error) => self.forward.refuse("the send buffer is full"),
            Err(error) => {
                self.refused.push_front(datagram);
                return Err(error);
            }
        }
        Ok(())
    }
}

/// Passes the next reply of the instance to the client, and returns its length. It is dropped if it cannot be sent.
async fn relay_reply(
    socket: &UdpSocket,
    listener: &DatagramListener,
    endpoints: &SessionEndpoints,
) -> io::Result<usize> {
    let relay = |buffer: &mut Box<[u8]>| {
        let length = (&*SockRef::from(socket)).read(buffer)?;
        Ok(listener.reply(endpoints, buffer.get(..length).debug_unwrap()).map_or(0, |()| length))
    };
    loop {
        match socket.async_io(Interest::READABLE | Interest::ERROR, || REPLY.with_borrow_mut(relay)).await {
            // A router reports its MTU. The system fragments the next datagrams.
            Err(error) if is_too_large(&error) => discard_icmp_errors(&SockRef::from(socket)),
            relayed => return relayed,
        }
    }
}
