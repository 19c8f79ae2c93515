//! Datagrams for particular members. foca sends its news only to random ones.

use std::net::SocketAddr;

use foca::{Header, Member, Message};

use super::{CoreOutput, GossipCore, MAX_BROADCAST_BYTES};
use crate::{GossipPool, datagram, identity::MemberIdentity, membership::MemberStatus};

/// Servers that are told of news.
const MAX_SERVERS: usize = 16;

impl GossipCore {
    /// Sends a message of foca, with `news` after its header.
    pub(super) fn send_directly(&mut self, dst: MemberIdentity, message: Message<MemberIdentity>, news: &[u8]) {
        let header = Header { src: *self.foca.identity(), src_incarnation: self.effects.incarnation, dst, message };
        let payload = [&datagram::encode_header(&header), news].concat();
        self.outputs.push(CoreOutput::Datagram { to: dst.address(), payload });
    }

    /// Asks the member at this address for an ack.
    pub(crate) fn ping(&mut self, address: SocketAddr) {
        if let Some(member) = self.foca_member(address).map(|member| *member.id()) {
            self.send_directly(member, Message::Ping(0), &[]);
        }
    }

    /// Tells the servers of this member's own news. The catalog waits for them, and gossip takes seconds in a large pool.
    pub(super) fn tell_servers(&mut self, updates: &[Member<MemberIdentity>], records: &[Vec<u8>]) {
        let news = datagram::encode_news(updates, records);
        if self.settings.pool != GossipPool::Lan || !self.is_large() || news.len() > MAX_BROADCAST_BYTES {
            return;
        }
        let others = self.members.servers().iter().filter(|server| server.name != self.settings.name);
        let alive = others.filter(|server| server.status == MemberStatus::Alive).take(MAX_SERVERS);
        let servers: Vec<_> =
            alive.filter_map(|server| Some(*self.foca_member(server.gossip_address())?.id())).collect();
        for server in servers {
            self.send_directly(server, Message::Gossip, &news);
        }
    }
}
