//! `usher rtt`: estimates the round-trip time between two nodes from their coordinates.

use std::process::ExitCode;

use serde_json::json;
use usher_client::{ApiClient, flags::HttpFlags};
use usher_model::{
    api::{self, DatacenterCoordinates, NodeCoordinate},
    coordinate::Coordinate,
};

use super::{CommandError, error::ErrorContext, format::FormatFlags};
use crate::output::Output;

/// Estimate the round-trip time between two nodes
///
/// Agents measure the round-trip time to some others and compute network
/// coordinates from that, which give an estimate for any two nodes. The default
/// for the second node is the agent's own. Names are those of 'usher members'.
///
/// Examples:
///     usher rtt web1
///     usher rtt web1 db1
///     usher rtt -wan s1.dc1 s1.dc2
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, override_usage = "usher rtt [OPTIONS] NODE [NODE]")]
pub struct Args {
    /// Use servers of different datacenters, named NODE.DATACENTER.
    #[arg(long)]
    wan: bool,
    /// One or two nodes.
    #[arg(value_name = "node")]
    nodes: Vec<String>,
    #[command(flatten)]
    format: FormatFlags,
    #[command(flatten)]
    pub(super) http: HttpFlags,
}

pub async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let (one, other) = match args.nodes.as_slice() {
        [one] => (one, None),
        [one, other] => (one, Some(other.clone())),
        _ => return Err(CommandError::Usage("One or two node names must be specified".to_owned())),
    };
    if args.wan && args.nodes.iter().any(|name| !name.contains('.')) {
        let text = "Node names must be specified as <node name>.<datacenter> with -wan";
        return Err(CommandError::Usage(text.to_owned()));
    }
    let other = match other {
        Some(other) => other,
        None => own_name(client, args.wan).await?,
    };
    let known = if args.wan { wan_coordinates(client).await? } else { lan_coordinates(client).await? };
    let find_coordinate = |name: &str| {
        let found = known.iter().find(|it| it.node.eq_ignore_ascii_case(name)).map(|it| Coordinate::from(&it.coord));
        found.ok_or_else(|| CommandError::Other(format!("Could not find a coordinate for node {name:?}")))
    };
    let (from, to) = (find_coordinate(one)?, find_coordinate(&other)?);
    let milliseconds = from.distance_to(&to).as_secs_f64() * 1e3;
    if !args
        .format
        .print_if_json(out, &json!({"From": one, "To": other, "Milliseconds": milliseconds, "WAN": args.wan}))?
    {
        out.line(render_estimate(one, &other, &from, &to, args.wan))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Name of the queried agent.
async fn own_name(client: &ApiClient, wan: bool) -> Result<String, CommandError> {
    let agent = client.agent_self().await.context("Unable to look up agent info")?;
    let api::AgentConfig { node_name, datacenter, .. } = agent.config;
    Ok(if wan { format!("{node_name}.{datacenter}") } else { node_name })
}

async fn lan_coordinates(client: &ApiClient) -> Result<Vec<NodeCoordinate>, CommandError> {
    client.get(client.agent_request("/v1/coordinate/nodes")).await.context("Error getting coordinates")
}

/// Coordinates of servers, with their names in the WAN pool.
async fn wan_coordinates(client: &ApiClient) -> Result<Vec<NodeCoordinate>, CommandError> {
    let datacenters: Vec<DatacenterCoordinates> =
        client.get(client.agent_request("/v1/coordinate/datacenters")).await.context("Error getting coordinates")?;
    let servers = datacenters.into_iter().flat_map(|DatacenterCoordinates { datacenter, coordinates, .. }| {
        let named = move |it: NodeCoordinate| NodeCoordinate { node: format!("{}.{datacenter}", it.node), ..it };
        coordinates.into_iter().map(named)
    });
    Ok(servers.collect())
}

fn render_estimate(one: &str, other: &str, from: &Coordinate, to: &Coordinate, wan: bool) -> String {
    let milliseconds = from.distance_to(to).as_secs_f64() * 1e3;
    let pool = if wan { "WAN" } else { "LAN" };
    format!("Estimated {one} <-> {other} rtt: {milliseconds:.3} ms (using {pool} coordinates)")
}

#[cfg(test)]
mod tests {
    use super::*;

    // Consul's command prints the same coordinates this way.
    #[test]
    fn an_estimate_in_milliseconds() {
        let at =
            |vec: Vec<f64>| Coordinate::from(&api::ApiCoordinate { vec, error: 0.0, adjustment: 0.0, height: 1e-5 });
        assert_eq!(
            render_estimate("a", "b", &at(vec![0.001]), &at(vec![0.02, 0.0]), false),
            "Estimated a <-> b rtt: 19.020 ms (using LAN coordinates)"
        );
        assert_eq!(
            render_estimate("a.dc1", "a.dc1", &at(vec![]), &at(vec![]), true),
            "Estimated a.dc1 <-> a.dc1 rtt: 0.020 ms (using WAN coordinates)"
        );
    }
}
