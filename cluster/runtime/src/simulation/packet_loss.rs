//! Datagram loss and traffic counters of a simulation. turmoil itself drops either all datagrams or none.

use std::{
    cell::{Cell, RefCell},
    collections::{BTreeSet, HashMap},
    net::IpAddr,
};

/// Bytes sent, by sender, second byte of the receiver's IPv4 address, and whether over TCP.
pub type Sent = HashMap<(IpAddr, u8, bool), u64>;

thread_local! {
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

/// Returns the bytes sent since the last call.
pub fn take_sent() -> Sent {
    SENT.take()
}

pub(super) fn count(from: IpAddr, to: IpAddr, stream: bool, bytes: usize) {
    let IpAddr::V4(to) = to else { return };
    SENT.with_borrow_mut(|sent| *sent.entry((from, to.octets()[1], stream)).or_default() += bytes as u64);
}

/// Decides whether a datagram is lost.
pub(super) fn is_lost(from: IpAddr, to: IpAddr) -> bool {
    CUT.with_borrow(|cut| cut.contains(&(from, to))) || rand::random::<f64>() < LOSS.get()
}
