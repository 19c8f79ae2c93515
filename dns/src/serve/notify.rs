//! Sends NOTIFY (RFC 1996) to a secondary when zones change, and repeats it until the secondary accepts it.
//!
//! A secondary that restarts refuses the datagram or answers with an error. It would then keep the old zone until its
//! next refresh, which may be an hour away. So attempts go on at growing intervals as long as the newest version is not
//! accepted. Then it is queried for its SOA record until it has this version, so that one that stays behind is noticed.

use std::{
    collections::HashMap,
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::{Duration, SystemTime},
};

use hickory_proto::{
    op::{Message, OpCode, Query, ResponseCode},
    rr::{RData, Record, RecordType},
    serialize::binary::BinDecodable as _,
};
use tokio::{
    net::UdpSocket,
    sync::watch,
    time::{sleep, timeout},
};
use usher_dns_core::wire::name::display_name;
use usher_net::dns::DnsQuerier;
use usher_platform::conditions::ConditionKind;

use super::{secondaries::has_version, server_state::DnsServerState};

/// How long a response is waited for.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// Pause after the first failed attempt. Each further one is twice as long.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
/// Maximum pause (RFC 1996 3.6).
const MAX_PAUSE: Duration = Duration::from_secs(60);

/// Notifies `server` of every new version until the future is dropped. `published` signals that there may be one.
pub(super) async fn run(server: SocketAddr, state: Arc<DnsServerState>, mut published: watch::Receiver<()>) {
    let mut accepted_serials: HashMap<Vec<u8>, u32> = HashMap::new();
    let mut was_accepted = true;
    let mut pause = FIRST_PAUSE;
    let subject = server.to_string();
    let failing = state.conditions().guard(ConditionKind::NotifyFailing, &subject);
    loop {
        published.borrow_and_update();
        let mut reason = None;
        let mut is_behind = false;
        for zone in state.transferable_zones().iter() {
            let Some(version) = state.zone_version(&zone.origin) else { continue };
            let serial = version.serial();
            let was_notified = accepted_serials.get(&zone.origin) == Some(&serial);
            if !was_notified {
                if let Err(error) = notify(server, &state, &zone.origin, version.soa()).await {
                    reason = Some(error.to_string());
                    continue;
                }
                let name = display_name(&zone.origin);
                let accepted = metrics::gauge!("dns.notify.serial", "server" => server.to_string(), "zone" => name);
                accepted.set(f64::from(serial));
                accepted_serials.insert(zone.origin.clone(), serial);
            }
            let copied = read_serial(server, &state, &zone.origin, version.soa()).await;
            is_behind |= !has_version(copied, serial);
            if was_notified && copied.is_some() && !has_version(copied, serial) {
                // Its refresh may have failed. BIND then waits for minutes, unless it gets another NOTIFY.
                accepted_serials.remove(&zone.origin);
            }
        }
        state.report_secondaries();
        failing.set(reason.as_ref().map(|reason| format!("{server}: {reason}")));
        let is_accepted = reason.is_none();
        if !is_accepted {
            metrics::counter!("dns.notify.failed", "server" => server.to_string()).increment(1);
        }
        if let Some(reason) = reason.filter(|_| was_accepted) {
            tracing::warn!(%server, reason, "a name server does not accept NOTIFY, retrying");
        }
        was_accepted = is_accepted;
        tokio::select! {
            changed = published.changed() => match changed {
                Ok(()) => pause = FIRST_PAUSE,
                Err(_) => return,
            },
            () = sleep(pause), if !is_accepted || is_behind => pause = (pause * 2).min(MAX_PAUSE),
        }
    }
}

/// Sends one NOTIFY, and records the outcome.
async fn notify(server: SocketAddr, state: &DnsServerState, origin: &[u8], soa: &[u8]) -> io::Result<()> {
    let response = exchange(server, state.listening(), OpCode::Notify, soa).await;
    let outcome = response.and_then(|response| match response.metadata.response_code {
        ResponseCode::NoError => Ok(()),
        code => Err(io::Error::other(format!("it responded with code {}", u16::from(code)))),
    });
    let now = SystemTime::now();
    state.secondaries.update(server, origin, |copy| match &outcome {
        Ok(()) => copy.notified_at = Some(now),
        Err(error) => copy.last_error = Some((now, format!("NOTIFY: {error}"))),
    });
    outcome
}

/// The serial of the zone that a secondary answers with, if it has the zone. Records the outcome.
async fn read_serial(server: SocketAddr, state: &DnsServerState, origin: &[u8], soa: &[u8]) -> Option<u32> {
    let known = state.secondaries.status(server, origin).serial;
    let newest = state.zone_version(origin).map(|version| version.serial());
    if newest.is_some_and(|newest| has_version(known, newest)) {
        return known;
    }
    let response = exchange(server, state.listening(), OpCode::Query, soa).await;
    let outcome = response.map_err(|error| error.to_string()).and_then(|response| serial_in(&response));
    let now = SystemTime::now();
    state.secondaries.update(server, origin, |copy| match &outcome {
        Ok(serial) => copy.serial = Some(*serial),
        Err(error) => copy.last_error = Some((now, format!("query for its SOA record: {error}"))),
    });
    outcome.ok()
}

/// The serial in the response to a query for an SOA record.
fn serial_in(response: &Message) -> Result<u32, String> {
    let soa = response.answers.iter().find_map(|record| match &record.data {
        RData::SOA(soa) => Some(soa.serial),
        _ => None,
    });
    soa.ok_or_else(|| format!("it has no such zone: {}", response.metadata.response_code))
}

/// Sends a NOTIFY or a query for the zone with this SOA record, and returns the response.
async fn exchange(server: SocketAddr, listening: &[SocketAddr], op_code: OpCode, soa: &[u8]) -> io::Result<Message> {
    let soa = Record::from_bytes(soa).map_err(io::Error::other)?;
    let mut message = Message::query();
    message.metadata.op_code = op_code;
    message.add_query(Query::query(soa.name.clone(), RecordType::SOA));
    if op_code == OpCode::Notify {
        // The record is a hint (RFC 1996 3.7).
        message.metadata.authoritative = true;
        message.add_answer(soa);
    }
    let packet = message.to_vec().map_err(io::Error::other)?;
    let querier = DnsQuerier::new(server);
    let socket = connect(querier, listening).await?;
    let response = timeout(RESPONSE_TIMEOUT, querier.ask_from(&socket, &packet)).await;
    let response = response.map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "no response"))??;
    Message::from_vec(&response).map_err(io::Error::other)
}

/// A socket whose address is one that DNS listens on: secondaries accept NOTIFY only from the primary that they know
/// (RFC 1996 3.10).
async fn connect(querier: DnsQuerier, listening: &[SocketAddr]) -> io::Result<UdpSocket> {
    let server = querier.server;
    let socket = connect_from(querier.local_address().ip(), server).await?;
    let own = socket.local_addr()?.ip();
    for address in source_addresses(own, server.ip(), listening) {
        if let Ok(socket) = connect_from(address, server).await {
            return Ok(socket);
        }
    }
    Ok(socket)
}

async fn connect_from(address: IpAddr, server: SocketAddr) -> io::Result<UdpSocket> {
    let socket = UdpSocket::bind((address, 0)).await?;
    socket.connect(server).await?;
    Ok(socket)
}

/// The addresses that DNS listens on from which `server` may be notified, best first. None if `own`, the one that the
/// system chooses, is among them.
fn source_addresses(own: IpAddr, server: IpAddr, listening: &[SocketAddr]) -> Vec<IpAddr> {
    let same_family = listening.iter().map(SocketAddr::ip).filter(|address| address.is_ipv4() == server.is_ipv4());
    let mut addresses: Vec<IpAddr> = same_family.collect();
    if addresses.iter().any(|address| *address == own || address.is_unspecified()) {
        return Vec::new();
    }
    addresses.retain(|address| address.is_loopback() == server.is_loopback());
    addresses.sort_by_key(|address| std::cmp::Reverse(common_bits(*address, server)));
    addresses
}

/// The number of leading bits that two addresses of one family have in common.
fn common_bits(one: IpAddr, other: IpAddr) -> u32 {
    match (one, other) {
        (IpAddr::V4(one), IpAddr::V4(other)) => (one.to_bits() ^ other.to_bits()).leading_zeros(),
        (IpAddr::V6(one), IpAddr::V6(other)) => (one.to_bits() ^ other.to_bits()).leading_zeros(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notify_leaves_from_an_address_of_dns() {
        let sources = |own: &str, server: &str, listening: &[&str]| -> Vec<String> {
            let listening: Vec<SocketAddr> =
                listening.iter().map(|it| (it.parse::<IpAddr>().unwrap(), 53).into()).collect();
            source_addresses(own.parse().unwrap(), server.parse().unwrap(), &listening)
                .iter()
                .map(ToString::to_string)
                .collect()
        };
        let service = ["127.0.0.1", "10.1.0.53", "10.77.0.53", "fd00::53"];
        assert_eq!(sources("10.77.0.5", "10.77.0.9", &service), ["10.77.0.53", "10.1.0.53"]);
        assert_eq!(sources("127.0.0.1", "127.0.0.8", &service), [""; 0]);
        assert_eq!(sources("10.77.0.5", "10.77.0.9", &["0.0.0.0", "10.77.0.53"]), [""; 0]);
        assert_eq!(sources("fd00::5", "fd00::9", &service), ["fd00::53"]);
        assert_eq!(sources("10.77.0.5", "10.77.0.9", &["127.0.0.1"]), [""; 0], "nobody else can reach it");
    }
}
