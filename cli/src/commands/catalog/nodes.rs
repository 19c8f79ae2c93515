//! `usher catalog nodes`.

use std::process::ExitCode;

use usher_client::{ApiClient, flags::ClusterFlags};
use usher_model::api::CatalogNode;

use super::{KeyValue, join_pairs, no_match_message};
use crate::{
    commands::{
        access_hint,
        error::{CommandError, ErrorContext},
        format::FormatFlags,
    },
    output::{Output, columns::columns},
};

/// List the nodes of a datacenter
///
/// Examples:
///     usher catalog nodes
///     usher catalog nodes -service=web -detailed
///     usher catalog nodes -node-meta=rack=r1
///     usher catalog nodes -near=_agent
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// Show complete IDs, all addresses and metadata.
    #[arg(long)]
    detailed: bool,
    /// Show only nodes that match this expression, such as 'Meta.rack == "r1"'.
    #[arg(long, value_name = "expression", default_value = "", hide_default_value = true)]
    filter: String,
    /// Sort by round-trip time from this node. _agent stands for the agent's own node.
    #[arg(long, value_name = "node", default_value = "", hide_default_value = true)]
    near: String,
    /// Show only nodes with this metadata. May be given several times.
    #[arg(long, value_name = "key=value")]
    node_meta: Vec<KeyValue>,
    /// Show only nodes that have an instance of this service.
    #[arg(long, value_name = "name", default_value = "", hide_default_value = true)]
    service: String,
    #[command(flatten)]
    format: FormatFlags,
    #[command(flatten)]
    pub(super) cluster: ClusterFlags,
}

pub async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let mut request = if args.service.is_empty() {
        client.cluster_request("/v1/catalog/nodes")
    } else {
        client.cluster_request_for("/v1/catalog/service", &args.service)
    };
    request = request.with_nonempty("filter", &args.filter).with_nonempty("near", &args.near);
    for KeyValue { key, value } in &args.node_meta {
        request = request.with("node-meta", &format!("{key}:{value}"));
    }
    let response = client.get(request).await.context("Error listing nodes")?;
    let Some(nodes) = args.format.print_or_parse::<Option<Vec<CatalogNode>>>(out, response)? else {
        return Ok(ExitCode::SUCCESS);
    };
    let nodes = nodes.unwrap_or_default();
    if nodes.is_empty() {
        out.problem(no_match_message("nodes"));
        access_hint::explain_empty(client, out).await;
        return Ok(ExitCode::SUCCESS);
    }
    out.line(if args.detailed { detailed(&nodes) } else { standard(&nodes) })?;
    Ok(ExitCode::SUCCESS)
}

fn standard(nodes: &[CatalogNode]) -> String {
    let header = ["Node", "ID", "Address", "DC"].map(String::from);
    columns(std::iter::once(header).chain(nodes.iter().map(|node| {
        let short = node.id.split('-').next().unwrap_or_default();
        [node.node.clone(), short.to_owned(), node.address.clone(), node.datacenter.clone()]
    })))
}

fn detailed(nodes: &[CatalogNode]) -> String {
    let header = ["Node", "ID", "Address", "DC", "TaggedAddresses", "Meta"].map(String::from);
    columns(std::iter::once(header).chain(nodes.iter().map(|node| {
        let CatalogNode { id, node, address, datacenter, tagged_addresses, meta } = node.clone();
        [node, id, address, datacenter, join_pairs(&tagged_addresses), join_pairs(&meta)]
    })))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes() -> Vec<CatalogNode> {
        let map = |pairs: &[(&str, &str)]| {
            pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
        };
        let alpha = CatalogNode {
            node: "alpha".into(),
            address: "10.1.0.1".into(),
            datacenter: "dc1".into(),
            ..CatalogNode::default()
        };
        let beta = CatalogNode {
            id: "78b15363-c1d0-742c-45e4-9541d283e657".into(),
            node: "beta".into(),
            address: "10.1.0.20".into(),
            datacenter: "dc1".into(),
            tagged_addresses: map(&[("wan", "2"), ("lan", "1")]),
            meta: map(&[("b", "2"), ("a", "")]),
        };
        vec![alpha, beta]
    }

    // Consul's command prints the same nodes this way.
    #[test]
    fn sets_columns() {
        let expected = "\
            Node   ID        Address    DC\n\
            alpha            10.1.0.1   dc1\n\
            beta   78b15363  10.1.0.20  dc1";
        assert_eq!(standard(&nodes()), expected);
        let expected = [
            "Node   ID                                    Address    DC   TaggedAddresses  Meta",
            "alpha                                        10.1.0.1   dc1                   ",
            "beta   78b15363-c1d0-742c-45e4-9541d283e657  10.1.0.20  dc1  lan=1, wan=2     a=, b=2",
        ];
        assert_eq!(detailed(&nodes()), expected.join("\n"));
    }
}
