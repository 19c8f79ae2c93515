//! The memory of the large responses that are being sent. Every body that is not streamed passes here, whatever its route:
//! equal ones share their memory and their encodings, and each is charged to its client until the last byte has left.
//!
//! A client may hold a multiple of the memory that is free, so some always remains for the others.

use std::{
    collections::HashMap,
    net::{IpAddr, SocketAddr},
    sync::{Arc, Weak},
};

use bytes::Bytes;
use parking_lot::Mutex;

use super::shared_body::SharedBody;

/// Memory of all large responses. Above it, readers of further ones get status 429.
pub const MAX_BYTES: usize = 256 << 20;
/// A smaller body is not charged, and never refused.
pub const MIN_LARGE_BYTES: usize = 64 << 10;

/// A party to which responses are charged.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum MemoryHolder {
    Everybody,
    /// `None` for Unix sockets.
    Address(Option<IpAddr>),
    Connection(SocketAddr),
    /// The node that forwards the request.
    Agent(String),
}

impl MemoryHolder {
    /// Alone, a connection gets half of the memory, and a host three quarters.
    fn limit(&self, free_bytes: usize) -> usize {
        match self {
            Self::Everybody => MAX_BYTES,
            Self::Address(_) | Self::Agent(_) => 3 * free_bytes,
            Self::Connection(_) => free_bytes,
        }
    }
}

/// Clones share it.
#[derive(Clone, Default)]
pub(crate) struct ResponseMemory(Arc<Mutex<MemoryLedger>>);

#[derive(Default)]
struct MemoryLedger {
    accounts: HashMap<MemoryHolder, MemoryAccount>,
    /// The last body of each length that is being sent.
    by_length: HashMap<usize, Weak<SharedBody>>,
}

#[derive(Default)]
struct MemoryAccount {
    bytes: usize,
    /// The number of responses with each buffer, by its address.
    responses: HashMap<usize, usize>,
}

/// Counts a body for its holders until it is dropped.
pub struct MemoryCharge {
    memory: ResponseMemory,
    holders: Vec<MemoryHolder>,
    body: Arc<SharedBody>,
    /// The form in which the body is sent.
    encoded: Option<Bytes>,
}

impl ResponseMemory {
    /// An equal body that is being sent, or else this one.
    pub(crate) fn share(&self, body: SharedBody) -> Arc<SharedBody> {
        let known = self.0.lock().by_length.get(&body.plain.len()).and_then(Weak::upgrade);
        known.filter(|known| known.has_content_of(&body)).unwrap_or_else(|| Arc::new(body))
    }

    /// Bytes of the responses that are being sent.
    pub(crate) fn used_bytes(&self) -> usize {
        self.0.lock().used_bytes()
    }

    /// Charges a body to the `holders` of a client. `None` if one of them is at its limit, and does not hold it yet.
    pub(crate) fn charge(&self, body: &Arc<SharedBody>, mut holders: Vec<MemoryHolder>) -> Option<MemoryCharge> {
        holders.push(MemoryHolder::Everybody);
        let address = body.plain.as_ptr().addr();
        let mut ledger = self.0.lock();
        let used_bytes = ledger.used_bytes();
        let is_at_limit = |holder: &MemoryHolder| {
            let limit = holder.limit(MAX_BYTES.saturating_sub(used_bytes));
            ledger.accounts.get(holder).is_some_and(|it| it.bytes >= limit && !it.responses.contains_key(&address))
        };
        if holders.iter().any(is_at_limit) {
            return None;
        }
        holders.iter().for_each(|holder| ledger.add(holder, &body.plain));
        ledger.by_length.insert(body.plain.len(), Arc::downgrade(body));
        Some(MemoryCharge { memory: self.clone(), holders, body: body.clone(), encoded: None })
    }
}

impl MemoryLedger {
    fn used_bytes(&self) -> usize {
        self.accounts.get(&MemoryHolder::Everybody).map_or(0, |account| account.bytes)
    }

    fn add(&mut self, holder: &MemoryHolder, buffer: &Bytes) {
        let account = self.accounts.entry(holder.clone()).or_default();
        let responses = account.responses.entry(buffer.as_ptr().addr()).or_default();
        if *responses == 0 {
            account.bytes += buffer.len();
        }
        *responses += 1;
    }

    fn release(&mut self, holder: &MemoryHolder, buffer: &Bytes) {
        let address = buffer.as_ptr().addr();
        let Some(account) = self.accounts.get_mut(holder) else { return };
        if let Some(responses @ 2..) = account.responses.get_mut(&address) {
            *responses -= 1;
            return;
        }
        account.responses.remove(&address);
        account.bytes -= buffer.len();
        if account.responses.is_empty() {
            self.accounts.remove(holder);
        }
        if *holder == MemoryHolder::Everybody {
            self.by_length.remove(&buffer.len());
        }
    }
}

impl MemoryCharge {
    /// Also counts the form in which the body is sent. The charge lasts as long as the returned bytes.
    pub(crate) fn attach_to(mut self, encoded: Bytes) -> Bytes {
        self.holders.iter().for_each(|holder| self.memory.0.lock().add(holder, &encoded));
        self.encoded = Some(encoded);
        Bytes::from_owner(self)
    }
}

impl AsRef<[u8]> for MemoryCharge {
    fn as_ref(&self) -> &[u8] {
        self.encoded.as_ref().unwrap_or(&self.body.plain)
    }
}

impl Drop for MemoryCharge {
    fn drop(&mut self) {
        let mut ledger = self.memory.0.lock();
        for buffer in self.encoded.iter().chain([&self.body.plain]) {
            self.holders.iter().for_each(|holder| ledger.release(holder, buffer));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn body(content: Vec<u8>) -> SharedBody {
        SharedBody::new("text/plain".into(), false, content)
    }

    fn client(host: u8, port: u16) -> Vec<MemoryHolder> {
        let address = SocketAddr::from(([10, 0, 0, host], port));
        vec![MemoryHolder::Address(Some(address.ip())), MemoryHolder::Connection(address)]
    }

    #[test]
    fn a_client_that_does_not_read_leaves_memory_for_others() {
        let memory = ResponseMemory::default();
        let sixteenth = || Arc::new(body(vec![0; MAX_BYTES / 16]));
        let hoard =
            |(host, port)| Vec::from_iter((0..20).map_while(|_| memory.charge(&sixteenth(), client(host, port))));
        let unread = [(1, 1), (1, 2), (1, 3), (2, 1), (3, 1), (4, 1), (5, 1)].map(hoard);
        assert_eq!(unread.each_ref().map(Vec::len), [8, 4, 0, 2, 1, 1, 0]);
        assert!(memory.charge(&unread[0][0].body, client(5, 1)).is_some(), "it needs no more memory");
        drop(unread);
        let ledger = memory.0.lock();
        assert!(ledger.accounts.is_empty() && ledger.by_length.is_empty());
    }

    #[test]
    fn equal_bodies_are_shared_and_counted_once() {
        let memory = ResponseMemory::default();
        let send = |text: &str| memory.charge(&memory.share(body(text.into())), client(1, 1)).unwrap();
        let [first, second, other] = ["one", "one", "two"].map(send);
        assert!(Arc::ptr_eq(&first.body, &second.body) && other.body.plain == "two");
        drop(first);
        assert_eq!(memory.used_bytes(), 6);
        let indented = second.attach_to("  one".into());
        assert_eq!((&*indented, memory.used_bytes()), (b"  one".as_slice(), 11));
        drop(indented);
        assert_eq!(memory.used_bytes(), 3);
    }
}
