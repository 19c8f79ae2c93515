//! Lookups of a name at the agent's DNS, and through the system's resolver.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    time::Duration,
};

use hickory_proto::{
    op::{Message, Query, ResponseCode},
    rr::{Name, RData, RecordType},
};
use serde_json::Value;
use tokio::time::timeout;
use usher_client::{ApiClient, address::ApiAddress};
use usher_net::dns::{DnsQuerier, ExchangeError, QueryTransport, ResendPauses};
use usher_platform::net::resolver;

/// Port of an agent that does not tell its settings.
pub(super) const DEFAULT_PORT: u16 = 8600;
/// A query is sent three times within its timeout.
const RESEND: ResendPauses = ResendPauses::every(Duration::from_secs(2));
const QUERY_TIMEOUT: Duration = Duration::from_secs(6);
/// Maximum time for the system's resolver: glibc tries three servers twice, for 5 s each.
const SYSTEM_TIMEOUT: Duration = Duration::from_secs(35);

/// Records of a name.
#[derive(Clone, Debug, Default)]
pub(super) struct NameRecords {
    pub(super) addresses: Vec<IpAddr>,
    /// Target of a CNAME record.
    pub(super) alias: Option<String>,
    /// Ports of the SRV records, in order and each once.
    pub(super) ports: Vec<u16>,
}

impl NameRecords {
    /// Whether an application gets nothing to connect to.
    pub(super) fn is_empty(&self) -> bool {
        self.addresses.is_empty() && self.alias.is_none()
    }
}

/// Address of the host whose HTTP API the client uses.
pub(super) async fn agent_host(client: &ApiClient) -> IpAddr {
    let addresses = match client.address() {
        ApiAddress::Tcp { host, .. } => system_lookup(host).await.unwrap_or_default(),
        ApiAddress::Unix(_) => Vec::new(),
    };
    // IPv4 sorts first, and is what agents listen on by default.
    addresses.into_iter().min().unwrap_or(Ipv4Addr::LOCALHOST.into())
}

/// Address at which an agent on `host` takes queries, by its settings. `None` if its DNS is off.
pub(super) fn dns_address(settings: &Value, host: IpAddr) -> Option<SocketAddr> {
    let Some(listeners) = settings.get("DNSAddrs").and_then(Value::as_array) else {
        return Some((host, DEFAULT_PORT).into());
    };
    let listeners = listeners.iter().filter_map(|it| it.as_str()?.strip_prefix("udp://")?.parse::<SocketAddr>().ok());
    let reachable = listeners.map(|it| if it.ip().is_unspecified() { (host, it.port()).into() } else { it });
    reachable.min_by_key(|address| address.ip() != host)
}

/// The records that a name server has for a name.
pub(super) async fn records_at(server: SocketAddr, name: &str) -> io::Result<NameRecords> {
    let mut records = NameRecords::default();
    for qtype in [RecordType::A, RecordType::AAAA, RecordType::SRV] {
        for record in query(server, name, qtype).await?.answers {
            match record.data {
                RData::CNAME(target) => records.alias = Some(target.to_string()),
                RData::SRV(srv) if srv.port != 0 => records.ports.push(srv.port),
                data => records.addresses.extend(data.ip_addr()),
            }
        }
    }
    records.ports.sort_unstable();
    records.ports.dedup();
    Ok(records)
}

/// Whether a name server says that the name has no address. A failure or a refusal is no denial: clients go on to the next server.
pub(super) async fn denies(server: SocketAddr, name: &str) -> bool {
    for qtype in [RecordType::A, RecordType::AAAA] {
        let Ok(Message { metadata, answers, .. }) = query(server, name, qtype).await else { return false };
        let is_denial = matches!(metadata.response_code, ResponseCode::NXDomain | ResponseCode::NoError);
        if !is_denial || metadata.truncation || !answers.is_empty() {
            return false;
        }
    }
    true
}

/// Whether a name server returns a SOA record for the name.
pub(super) async fn has_zone(server: SocketAddr, name: &str) -> bool {
    let response = query(server, name, RecordType::SOA).await;
    response.is_ok_and(|response| response.answers.iter().any(|record| matches!(record.data, RData::SOA(_))))
}

/// Whether a server on loopback responds to this host, but not to a query from its address `source`.
pub(super) async fn is_unreachable_from(source: IpAddr, server: SocketAddr) -> bool {
    let is_dropped = async |source| {
        let querier = DnsQuerier { source, ..DnsQuerier::new(server) }.resending(RESEND);
        // A server answers a query without a question by itself.
        match querier.ask(QueryTransport::Udp, &Message::query().to_vec().unwrap_or_default(), QUERY_TIMEOUT).await {
            Err(ExchangeError::Io(error)) => error.kind() == io::ErrorKind::PermissionDenied,
            result => matches!(result, Err(ExchangeError::Timeout(_))),
        }
    };
    server.is_ipv4() && server.ip().is_loopback() && !is_dropped(None).await && is_dropped(Some(source)).await
}

async fn query(server: SocketAddr, name: &str, qtype: RecordType) -> io::Result<Message> {
    let mut message = Message::query();
    message.metadata.recursion_desired = true;
    message.add_query(Query::query(Name::from_ascii(format!("{name}.")).map_err(io::Error::other)?, qtype));
    let packet = message.to_vec().map_err(io::Error::other)?;
    let reply = match DnsQuerier::new(server).resending(RESEND).ask(QueryTransport::Udp, &packet, QUERY_TIMEOUT).await {
        // The records in a truncated reply show that the name resolves.
        Ok(reply) | Err(ExchangeError::Truncated { reply, .. }) => reply,
        Err(ExchangeError::Io(error)) => return Err(error),
        Err(ExchangeError::Timeout(_)) => return Err(io::ErrorKind::TimedOut.into()),
    };
    Message::from_vec(&reply).map_err(io::Error::other)
}

/// Resolves a name as other applications do.
pub(super) async fn system_lookup(name: &str) -> Result<Vec<IpAddr>, String> {
    match timeout(SYSTEM_TIMEOUT, resolver::resolve(name, 0)).await {
        Ok(Ok(addresses)) => Ok(addresses.iter().map(SocketAddr::ip).collect()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("no response within {} s", SYSTEM_TIMEOUT.as_secs())),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[tokio::test]
    async fn a_query_that_is_lost_is_sent_again() {
        let server = tokio::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = server.local_addr().unwrap();
        let responding = async {
            let mut packet = [0; 512];
            server.recv_from(&mut packet).await.unwrap();
            let (length, client) = server.recv_from(&mut packet).await.unwrap();
            let reply = Message::from_vec(&packet[..length]).unwrap().into_response();
            server.send_to(&reply.to_vec().unwrap(), client).await.unwrap();
            std::future::pending().await
        };
        tokio::select! {
            reply = query(address, "web.service.consul", RecordType::A) => assert!(reply.is_ok(), "{reply:?}"),
            () = responding => {}
        }
    }

    #[test]
    fn the_agent_is_queried_where_it_listens() {
        let address = |settings: Value| dns_address(&settings, [10, 0, 0, 5].into()).map(|it| it.to_string());
        let at = |listeners: &[&str]| address(json!({"DNSAddrs": listeners}));
        assert_eq!(at(&["tcp://0.0.0.0:1", "udp://0.0.0.0:53"]).as_deref(), Some("10.0.0.5:53"));
        assert_eq!(at(&["udp://127.0.0.1:53", "udp://10.0.0.5:53"]).as_deref(), Some("10.0.0.5:53"));
        assert_eq!(at(&[]), None);
        assert_eq!(address(Value::Null).as_deref(), Some("10.0.0.5:8600"));
    }
}
