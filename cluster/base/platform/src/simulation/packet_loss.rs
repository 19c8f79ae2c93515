//! Datagram loss, firewalls and traffic counters of a simulation. turmoil itself drops either all datagrams of a link or
//! none, and refuses a connection whose first packet is dropped.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeSet, HashMap},
    io,
    net::{IpAddr, SocketAddr},
};

/// Bytes sent, by sender, second byte of the receiver's IPv4 address, and whether over TCP.
pub type Sent = HashMap<(IpAddr, u8, bool), u64>;

/// A rule of a firewall: it drops packets.
#[derive(Clone, Copy, Debug)]
pub struct DropRule {
    pub from: IpAddr,
    pub to: IpAddr,
    /// The port at either end; `None` for all.
    pub port: Option<u16>,
    /// Whether it refuses new connections, instead of ignoring them.
    pub rejects: bool,
}

thread_local! {
    static RULES: RefCell<Vec<DropRule>> = const { RefCell::new(Vec::new()) };
    /// Streams that have lost bytes, by their local and remote address.
    static BROKEN: RefCell<BTreeSet<(SocketAddr, SocketAddr)>> = const { RefCell::new(BTreeSet::new()) };
    static LOSS: Cell<f64> = const { Cell::new(0.0) };
    static SENT: RefCell<Sent> = RefCell::default();
    static CUT: RefCell<BTreeSet<(IpAddr, IpAddr)>> = const { RefCell::new(BTreeSet::new()) };
}

/// Sets the share of datagrams that are lost, 0 to 1.
pub fn set_loss(rate: f64) {
    LOSS.set(rate);
}

/// Sets the cut links: datagrams from the first address of a pair to the second are lost.
pub fn set_cut(pairs: BTreeSet<(IpAddr, IpAddr)>) {
    CUT.set(pairs);
}

/// Sets the rules of all firewalls.
pub fn set_rules(rules: Vec<DropRule>) {
    RULES.set(rules);
}

/// Returns the bytes sent since the last call.
pub fn take_sent() -> Sent {
    SENT.take()
}

pub(super) fn count(from: IpAddr, to: IpAddr, stream: bool, bytes: usize) {
    let IpAddr::V4(to) = to else { return };
    SENT.with_borrow_mut(|sent| *sent.entry((from, to.octets()[1], stream)).or_default() += bytes as u64);
}

/// Decides whether a datagram is lost.
pub(super) fn is_lost(from: IpAddr, to: SocketAddr) -> bool {
    CUT.with_borrow(|cut| cut.contains(&(from, to.ip())))
        || is_dropped(SocketAddr::new(from, 0), to)
        || rand::random::<f64>() < LOSS.get()
}

/// Whether a firewall drops a packet of the handshake of a connection.
pub(crate) fn is_handshake_dropped(from: IpAddr, to: SocketAddr) -> bool {
    let from = SocketAddr::new(from, 0);
    is_dropped(from, to) || is_dropped(to, from) || super::path_faults::is_port_closed(from, to)
}

/// Whether a firewall refuses a connection.
pub(crate) fn is_rejected(from: IpAddr, to: SocketAddr) -> bool {
    RULES.with_borrow(|rules| rules.iter().any(|rule| rule.rejects && rule.matches(SocketAddr::new(from, 0), to)))
}

/// Whether bytes written to a stream are dropped. A stream that has lost some is reset once the firewall is open.
pub(super) fn are_bytes_dropped(from: SocketAddr, to: SocketAddr) -> io::Result<bool> {
    BROKEN.with_borrow_mut(|broken| {
        if is_dropped(from, to) {
            broken.insert((from, to));
            return Ok(true);
        }
        if broken.contains(&(from, to)) { Err(io::ErrorKind::ConnectionReset.into()) } else { Ok(false) }
    })
}

fn is_dropped(from: SocketAddr, to: SocketAddr) -> bool {
    RULES.with_borrow(|rules| rules.iter().any(|rule| rule.matches(from, to)))
}

impl DropRule {
    fn matches(&self, from: SocketAddr, to: SocketAddr) -> bool {
        self.from == from.ip()
            && self.to == to.ip()
            && self.port.is_none_or(|port| port == from.port() || port == to.port())
    }
}
