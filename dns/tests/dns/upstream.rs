//! A scripted recursor: the test decides its replies, and sees the queries it received.

#![allow(
    dead_code,
    unreachable_pub,
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::indexing_slicing,
    reason = "for tests alone"
)]

use std::{
    collections::HashSet,
    net::SocketAddr,
    sync::{Arc, Mutex},
};

use usher_tests::backends::dns::DnsBackend;
pub use usher_tests::backends::dns::{ReceivedQuery, question_name as name};

type ReplyScript = dyn Fn(&ReceivedQuery) -> Option<Vec<u8>> + Send + Sync;

/// A recursor with its own port for UDP and TCP. It stops when it is dropped.
pub struct ScriptedUpstream {
    pub address: SocketAddr,
    script: Arc<Mutex<Arc<ReplyScript>>>,
    received: Arc<Mutex<Vec<ReceivedQuery>>>,
    backend: DnsBackend,
}

impl ScriptedUpstream {
    /// Replies with the result of `script`. Loop probes get NXDOMAIN.
    pub fn new(script: impl Fn(&ReceivedQuery) -> Option<Vec<u8>> + Send + Sync + 'static) -> Self {
        let script: Arc<Mutex<Arc<ReplyScript>>> = Arc::new(Mutex::new(Arc::new(script)));
        let received = Arc::<Mutex<Vec<ReceivedQuery>>>::default();
        let (current_script, log) = (script.clone(), received.clone());
        let backend = DnsBackend::scripted(move |query| {
            if is_probe(&query.packet) {
                return Some(reply(&query.packet, 3, &[]));
            }
            let reply = current_script.lock().unwrap()(&query);
            log.lock().unwrap().push(query);
            reply
        });
        Self { address: backend.udp().address(), script, received, backend }
    }

    /// Replaces the script.
    pub fn set_script(&self, script: impl Fn(&ReceivedQuery) -> Option<Vec<u8>> + Send + Sync + 'static) {
        *self.script.lock().unwrap() = Arc::new(script);
    }

    /// Replies to all queries over UDP that got no reply.
    pub fn reply_late(&self, script: impl Fn(&ReceivedQuery) -> Vec<u8>) {
        self.backend.udp().reply_late(|packet| script(&ReceivedQuery { packet: packet.to_vec(), tcp: false }));
    }

    /// The names queried so far, without the root of probes and without resent datagrams. Those over TCP are followed by `tcp`.
    pub fn received_names(&self) -> Vec<String> {
        let name = |query: &ReceivedQuery| if query.tcp { format!("{} tcp", query.name()) } else { query.name() };
        let received = self.received.lock().unwrap();
        let mut seen = HashSet::new();
        received
            .iter()
            .filter(|query| !query.name().is_empty() && (query.tcp || seen.insert(&query.packet)))
            .map(name)
            .collect()
    }

    /// The number of messages that have asked for a name.
    pub fn message_count(&self, name: &str) -> usize {
        self.received.lock().unwrap().iter().filter(|query| query.name() == name).count()
    }

    /// The last query.
    pub fn last_query(&self) -> ReceivedQuery {
        self.received.lock().unwrap().last().unwrap().clone()
    }
}

/// Whether a packet is the agent's loop probe.
pub fn is_probe(packet: &[u8]) -> bool {
    packet.len() > 12 && name(packet).contains(".usher-loop.")
}

/// A reply to `packet`: its question, a response code, encoded answers, and the query's OPT record.
pub fn reply(packet: &[u8], code: u8, answers: &[Vec<u8>]) -> Vec<u8> {
    sections(packet, code, answers, &[])
}

/// The same with records in the authority section.
pub fn sections(packet: &[u8], code: u8, answers: &[Vec<u8>], authority: &[Vec<u8>]) -> Vec<u8> {
    let name: usize = name(packet).split_terminator('.').map(|label| label.len() + 1).sum();
    let (question, opt) = packet.split_at(12 + name + 1 + 4);
    let mut reply = question.to_vec();
    reply[2] |= 0x80;
    reply[3] |= 0x80 | code;
    reply[6..8].copy_from_slice(&u16::try_from(answers.len()).unwrap().to_be_bytes());
    reply[9] = authority.len().try_into().unwrap();
    [reply, answers.concat(), authority.concat(), opt.to_vec()].concat()
}

/// An address record of the query's name.
pub fn a(last: u8, ttl: u32) -> Vec<u8> {
    [&[0xc0, 12, 0, 1, 0, 1][..], &ttl.to_be_bytes(), &[0, 4, 192, 0, 2, last]].concat()
}

/// The root's SOA record. It allows negative answers to be cached for `minimum` seconds.
pub fn soa(ttl: u32, minimum: u32) -> Vec<u8> {
    let timers = [1, 2, 3, 4, minimum].map(u32::to_be_bytes).concat();
    [&[0, 0, 6, 0, 1][..], &ttl.to_be_bytes(), &[0, 22, 0, 0], &timers].concat()
}

/// A truncated reply: the question with TC.
pub fn truncated(packet: &[u8]) -> Vec<u8> {
    let mut reply = reply(packet, 0, &[]);
    reply[2] |= 2;
    reply
}
