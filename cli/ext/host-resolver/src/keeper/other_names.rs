//! Judges the relay by its results: it has to answer a real question as well as the host's own name servers do.
//!
//! The questions name nobody's domain. While the relay answers the first, that one query is all that a name server gets.
//! A later server does not make up for an earlier one that the relay cannot reach, since that may have private names.

use std::{
    net::{IpAddr, SocketAddr},
    path::Path,
};

use futures_util::future::{join, join_all};
use hickory_proto::{
    op::Query,
    rr::{Name, RecordType},
};
use usher_net::dns::upstream::{ReplyKind, root_question};

use super::probe;
use crate::{
    detection::{FORWARDER, HostResolver, MAX_SERVERS},
    facts::RESOLV_CONF,
    relay::{RelayPlacement, ServerList, read_server_list},
    route::DNS_PORT,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OtherNames {
    /// The relay does as well as the name servers.
    Relayed,
    /// This name server does better when it is asked directly.
    RelayFails(SocketAddr),
    /// Neither has an answer, as on a host that is offline.
    Unanswered,
}

/// The use of a reply to a client, from the least to the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum ProbeOutcome {
    /// A SERVFAIL may be the relay's own, and a server may take longer for it than the relay waits.
    Nothing,
    Refusal,
    Answer,
}

/// The outcomes of one question.
struct ProbeComparison {
    of_relay: ProbeOutcome,
    of_servers: Vec<(SocketAddr, ProbeOutcome)>,
}

/// Compares the relay of this host with its name servers. `None` if the installation has no relay.
pub async fn check_other_names(installed: HostResolver) -> Option<OtherNames> {
    let own = (FORWARDER, DNS_PORT).into();
    let (placement, relay) = match installed {
        HostResolver { uses_relay: false, .. } => return None,
        HostResolver { is_relay_alone: true, .. } => (RelayPlacement::Alone, probe::relay()),
        HostResolver { is_relay_alone: false, .. } => (RelayPlacement::First, own),
    };
    Some(compare(relay, &read_server_list(Path::new(RESOLV_CONF), placement, own)).await)
}

pub(super) async fn compare(relay: SocketAddr, list: &ServerList) -> OtherNames {
    // The relay may wait for each server in turn, as a client would.
    let ask_relay = async |question| outcome(probe::reply_of(relay, question, list.timeout * MAX_SERVERS as u32).await);
    if ask_relay(root_question()).await == ProbeOutcome::Answer && probe::skipped_by(relay).await.is_empty() {
        return OtherNames::Relayed;
    }
    let ask_both = async |question: Query| {
        let ask = async |server: &SocketAddr| {
            (*server, outcome(probe::reply_of(*server, question.clone(), list.timeout).await))
        };
        let (of_relay, of_servers) = join(ask_relay(question.clone()), join_all(list.servers.iter().map(ask))).await;
        ProbeComparison { of_relay, of_servers }
    };
    // A server without an uplink knows nothing of the root, and most answer this name by themselves (RFC 6761 6.3).
    let localhost = Query::query(Name::from_ascii("localhost.").unwrap_or_default(), RecordType::A);
    let comparisons = join_all([root_question(), localhost].map(ask_both)).await;
    judge(&comparisons, &probe::skipped_by(relay).await)
}

fn outcome(reply: Option<Vec<u8>>) -> ProbeOutcome {
    match reply.as_deref().map(ReplyKind::of) {
        None | Some(ReplyKind::Failure) => ProbeOutcome::Nothing,
        Some(ReplyKind::Refusal) => ProbeOutcome::Refusal,
        Some(ReplyKind::Objection | ReplyKind::Denial | ReplyKind::Answer) => ProbeOutcome::Answer,
    }
}

fn judge(comparisons: &[ProbeComparison], skipped: &[IpAddr]) -> OtherNames {
    let better = comparisons.iter().find_map(|comparison| {
        let relayed = |server: &SocketAddr| {
            if skipped.contains(&server.ip()) { ProbeOutcome::Nothing } else { comparison.of_relay }
        };
        comparison.of_servers.iter().find(|(server, outcome)| *outcome > relayed(server))
    });
    match better {
        Some((server, _)) => OtherNames::RelayFails(*server),
        None if comparisons.iter().all(|it| it.of_relay == ProbeOutcome::Nothing) => OtherNames::Unanswered,
        None => OtherNames::Relayed,
    }
}

#[cfg(test)]
#[cfg(target_os = "linux")]
mod tests {
    use hickory_proto::op::{
        Message,
        ResponseCode::{self, NXDomain, NoError, Refused, ServFail},
    };
    use tokio::net::UdpSocket;
    use usher_tests::ports::free_port;

    use super::*;

    /// A server with these codes for the root and for other names.
    async fn start_server(address: SocketAddr, [for_root, for_others]: [ResponseCode; 2]) {
        let socket = UdpSocket::bind(address).await.unwrap();
        tokio::spawn(async move {
            let mut packet = [0; 512];
            while let Ok((length, client)) = socket.recv_from(&mut packet).await {
                let mut reply = Message::from_vec(&packet[..length]).unwrap().into_response();
                reply.metadata.recursion_available = true;
                reply.metadata.response_code = if reply.queries == [root_question()] { for_root } else { for_others };
                socket.send_to(&reply.to_vec().unwrap(), client).await.unwrap();
            }
        });
    }

    #[test]
    fn a_later_server_does_not_make_up_for_one_that_only_the_relay_misses() {
        let [first, second] = [1, 2].map(|host| SocketAddr::from(([192, 0, 2, host], DNS_PORT)));
        for (of_first, expected) in
            [(ProbeOutcome::Answer, OtherNames::RelayFails(first)), (ProbeOutcome::Nothing, OtherNames::Relayed)]
        {
            let of_servers = vec![(first, of_first), (second, ProbeOutcome::Answer)];
            assert_eq!(
                judge(&[ProbeComparison { of_relay: ProbeOutcome::Answer, of_servers }], &[first.ip()]),
                expected
            );
        }
    }

    #[tokio::test]
    async fn the_relay_fails_only_if_a_server_does_better() {
        let table = [
            ([NoError; 2], [NoError; 2], "Relayed"),
            ([ServFail; 2], [NoError; 2], "RelayFails(127.0.0.3"),
            ([ServFail; 2], [ServFail, NXDomain], "RelayFails"),
            ([ServFail; 2], [Refused; 2], "RelayFails"),
            ([Refused; 2], [NoError; 2], "RelayFails"),
            ([Refused; 2], [Refused; 2], "Relayed"),
            ([ServFail, NXDomain], [ServFail, NoError], "Relayed"),
            ([ServFail; 2], [ServFail; 2], "Unanswered"),
        ];
        for (of_relay, of_server, expected) in table {
            let port = free_port();
            let [relay, server] = [1, 3].map(|host| SocketAddr::from(([127, 0, 0, host], port)));
            start_server(relay, of_relay).await;
            start_server(server, of_server).await;
            // The first server's port is closed.
            let resolv_conf = b"nameserver 127.0.0.2\nnameserver 127.0.0.3\noptions timeout:30\n";
            let list = ServerList::parse(resolv_conf, RelayPlacement::First, relay, |_| Vec::new());
            let result = format!("{:?}", compare(relay, &list).await);
            assert!(result.starts_with(expected), "{of_relay:?} {of_server:?}: {result}");
        }
    }
}
