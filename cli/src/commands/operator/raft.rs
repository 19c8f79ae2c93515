//! `usher operator raft`: the Raft servers of the cluster.

use std::process::ExitCode;

use hyper::Method;
use serde_json::json;
use usher_client::{ApiClient, flags::ClusterFlags};
use usher_model::api::{AcceptedServer, RaftConfiguration, RaftServer};

use crate::{
    commands::{
        CommandError, block_on, cluster_client,
        error::ErrorContext,
        format::{FormatFlags, TableColumns},
    },
    output::{Output, fitted_table::fit_table_without},
};

/// List the Raft servers, change them or transfer leadership
///
/// Examples:
///     usher operator raft list-peers
#[derive(Debug, clap::Subcommand)]
#[command(verbatim_doc_comment)]
pub enum Command {
    AcceptRenamed(AcceptRenamed),
    ListPeers(ListPeers),
    RemovePeer(RemovePeer),
    TransferLeader(TransferLeader),
}

/// Let servers with new names vote, if too few others are left to accept them
///
/// Make sure that the servers with the former names are permanently gone.
/// If they still run, the cluster has two leaders, and loses writes.
///
/// Examples:
///     usher operator raft accept-renamed    # only if the former servers are permanently gone
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct AcceptRenamed {
    #[command(flatten)]
    cluster: ClusterFlags,
}

/// List the Raft servers and the leader
///
/// Without a leader, use -stale to show the state of the queried server.
///
/// Examples:
///     usher operator raft list-peers
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct ListPeers {
    #[command(flatten)]
    format: FormatFlags,
    #[command(flatten)]
    cluster: ClusterFlags,
}

/// Remove a permanently failed server from Raft
///
/// For a server that has gone without leaving and that autopilot does not remove.
/// Stop a live server with 'usher leave' instead.
///
/// Examples:
///     usher operator raft remove-peer -address=10.0.0.5:8300
///     usher operator raft remove-peer -id=adf4238a-882b-9ddc-4a9d-5b6758e4159e
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct RemovePeer {
    /// Address of the server, as shown by 'list-peers'.
    #[arg(long, value_name = "address")]
    address: Option<String>,
    /// ID of the server, as shown by 'list-peers'.
    #[arg(long, value_name = "id")]
    id: Option<String>,
    #[command(flatten)]
    cluster: ClusterFlags,
}

/// Transfer leadership to another server, before this one is stopped
///
/// Without -id, the server with the most recent log becomes the leader.
///
/// Examples:
///     usher operator raft transfer-leader
///     usher operator raft transfer-leader -id=adf4238a-882b-9ddc-4a9d-5b6758e4159e
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct TransferLeader {
    /// ID of the server, as shown by 'list-peers'.
    #[arg(long, value_name = "id", default_value = "", hide_default_value = true)]
    id: String,
    #[command(flatten)]
    cluster: ClusterFlags,
}

impl Command {
    pub(super) fn run(self, out: &mut Output) -> Result<ExitCode, CommandError> {
        match self {
            Self::AcceptRenamed(args) => block_on(accept_renamed(&cluster_client(&args.cluster)?, out)),
            Self::ListPeers(args) => block_on(list_peers(&args, &cluster_client(&args.cluster)?, out)),
            Self::RemovePeer(args) => block_on(remove_peer(&args, &cluster_client(&args.cluster)?, out)),
            Self::TransferLeader(args) => block_on(transfer_leader(&args, &cluster_client(&args.cluster)?, out)),
        }
    }
}

async fn accept_renamed(client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let request = client.cluster_request("/v1/operator/raft/accept-renamed");
    let accepted: Vec<AcceptedServer> = client.post(request, &json!({})).await.context("Error accepting servers")?;
    for AcceptedServer { node, former_node, address } in accepted {
        out.line(format!("Accepted {node} at {address} in place of {former_node}"))?;
    }
    Ok(ExitCode::SUCCESS)
}

async fn list_peers(args: &ListPeers, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let request = client.cluster_request("/v1/operator/raft/configuration");
    let response = client.get(request).await.context("Error getting peers: Failed to retrieve raft configuration")?;
    if let Some(configuration) = args.format.print_or_parse::<RaftConfiguration>(out, response)? {
        out.line(render_peers(&configuration.servers, TableColumns::from_env()?, out.width()))?;
    }
    Ok(ExitCode::SUCCESS)
}

async fn transfer_leader(
    args: &TransferLeader,
    client: &ApiClient,
    out: &mut Output,
) -> Result<ExitCode, CommandError> {
    let request = client.cluster_request("/v1/operator/raft/transfer-leader").with_nonempty("id", &args.id);
    client.send_json(Method::POST, request, None).await.context("Error transferring leadership")?;
    out.line("Success")?;
    Ok(ExitCode::SUCCESS)
}

async fn remove_peer(args: &RemovePeer, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let given = |text: &Option<String>| text.clone().filter(|text| !text.is_empty());
    let (key, value) = match (given(&args.address), given(&args.id)) {
        (Some(_), Some(_)) => {
            return Err(CommandError::Usage("Error removing peer: cannot give both an address and id".into()));
        }
        (None, None) => {
            let text = "Error removing peer: an address or id is required for the peer to remove";
            return Err(CommandError::Usage(text.into()));
        }
        (Some(address), None) => ("address", address),
        (None, Some(id)) => ("id", id),
    };
    let request = client.cluster_request("/v1/operator/raft/peer").with(key, &value);
    client.send_json(Method::DELETE, request, None).await.context("Error removing peer")?;
    out.line(format!("Removed peer with {key} \"{value}\""))?;
    Ok(ExitCode::SUCCESS)
}

fn render_peers(servers: &[RaftServer], table_columns: TableColumns, width: Option<usize>) -> String {
    let header = ["Node", "ID", "Address", "State", "Voter", "RaftProtocol", "Commit Index", "Trails Leader By"];
    let newest = servers.iter().find(|server| server.leader).map_or(0, |leader| leader.last_index);
    let rows = servers.iter().map(|server| {
        let RaftServer { id, node, address, leader, voter, protocol_version, last_index } = server.clone();
        let state = if leader { "leader" } else { "follower" };
        let protocol = if protocol_version.is_empty() { "<=1".into() } else { protocol_version };
        // Only the leader knows the indexes of the others, and with -stale another server may respond.
        let (index, behind) = match newest.saturating_sub(last_index) {
            _ if newest == 0 => ("-".to_owned(), "-".to_owned()),
            _ if leader => (last_index.to_string(), "-".to_owned()),
            1 => (last_index.to_string(), "1 commit".to_owned()),
            behind => (last_index.to_string(), format!("{behind} commits")),
        };
        [node, id, address, state.into(), voter.to_string(), protocol, index, behind]
    });
    // Consul has the last two columns since 1.16.
    let shown = if table_columns == TableColumns::Consul18 { header.len() - 2 } else { header.len() };
    let table = std::iter::once(header.map(String::from)).chain(rows);
    let table = table.map(|row| row.iter().take(shown).map(|cell| cell.trim().into()).collect());
    fit_table_without(&["RaftProtocol"], table.collect(), width).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    // Consul's command prints the same servers this way.
    #[test]
    fn lists_peers() {
        let server = |id: &str, node: &str, leader, voter, version: &str| RaftServer {
            id: id.into(),
            node: node.into(),
            address: "a:1".into(),
            leader,
            voter,
            protocol_version: version.into(),
            last_index: if leader { 9 } else { 8 },
        };
        let servers = [server("i1", "n1", false, true, "3"), server("i2", "", true, false, "")];
        let expected = "\
            Node  ID  Address  State     Voter  RaftProtocol\n\
            n1    i1  a:1      follower  true   3\n      \
                  i2  a:1      leader    false  <=1";
        assert_eq!(render_peers(&servers, TableColumns::Consul18, None), expected);
        let expected = "\
            Node  ID  Address  State     Voter  RaftProtocol  Commit Index  Trails Leader By\n\
            n1    i1  a:1      follower  true   3             8             1 commit\n      \
                  i2  a:1      leader    false  <=1           9             -";
        assert_eq!(render_peers(&servers, TableColumns::Current, None), expected);
    }
}
