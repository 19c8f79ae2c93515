//! Client agents that stay for a short time, each with a new name and address.

use serde_json::json;
use usher_tests::{cluster::TestCluster, process::Signal};

use super::{RESIDENTS, secured_cluster::add_client};

/// The ways in which visitors go, in turn.
const DEPARTURES: [VisitorDeparture; 3] =
    [VisitorDeparture::Leaves, VisitorDeparture::Expires, VisitorDeparture::ForcedOut];
/// Visitors that come between the death of one and the operator's `force-leave`. It has failed by then.
const UNTIL_FORCED_OUT: u32 = 3;

#[derive(Clone, Copy, PartialEq)]
enum VisitorDeparture {
    Leaves,
    /// It is killed, and removed after the short time that it has advertised.
    Expires,
    /// It is killed, and an operator lets it leave.
    ForcedOut,
}

fn name(number: u32) -> String {
    format!("visitor-{number}")
}

fn departure(number: u32) -> VisitorDeparture {
    DEPARTURES[number as usize % DEPARTURES.len()]
}

/// Starts the visitor with this number, and ends the one before.
pub(super) fn replace(cluster: &mut TestCluster, number: u32) -> Result<(), String> {
    let used = number.checked_sub(1).map_or(Ok(()), |previous| use_and_end(cluster, previous));
    let mut settings = json!({"services": [{"name": name(number), "port": 80, "check": {"ttl": "1m"}}]});
    if departure(number) == VisitorDeparture::Expires {
        settings["advertise_reconnect_timeout"] = json!("1m");
    }
    add_client(cluster, &name(number), settings)?;
    if let Some(dead) = number.checked_sub(UNTIL_FORCED_OUT + 1)
        && departure(dead) == VisitorDeparture::ForcedOut
    {
        let host = &cluster.hosts()[dead as usize % RESIDENTS];
        host.try_put(&format!("/v1/agent/force-leave/{}", name(dead)), &json!({}))?;
    }
    used
}

fn use_and_end(cluster: &mut TestCluster, number: u32) -> Result<(), String> {
    let visitor = &mut cluster[name(number).as_str()];
    let used = visitor.try_dns(&format!("{}.service.consul SRV", name(number))).map(drop);
    match departure(number) {
        VisitorDeparture::Leaves => drop(visitor.stop(Signal::TERM)),
        VisitorDeparture::Expires | VisitorDeparture::ForcedOut => visitor.kill(),
    }
    visitor.wipe();
    used
}
