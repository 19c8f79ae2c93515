//! `usher catalog services`.

use std::{collections::BTreeMap, process::ExitCode};

use usher_client::{ApiClient, flags::ClusterFlags, request_target::RequestTarget};
use usher_model::api::NodeServices;

use super::{KeyValue, no_match_message};
use crate::{
    commands::{
        access_hint,
        error::{CommandError, ErrorContext},
        format::FormatFlags,
    },
    output::{Output, columns::columns_with_gap, fitted_table::wrap},
};

/// Number of spaces between a service and its tags.
const GAP: usize = 6;

/// List the services of a datacenter
///
/// Examples:
///     usher catalog services
///     usher catalog services -tags
///     usher catalog services -node=web-17
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// Show only services with an instance on this node.
    #[arg(long, value_name = "name", default_value = "", hide_default_value = true)]
    node: String,
    /// Show only services with an instance on nodes with this metadata. May be given several times.
    #[arg(long, value_name = "key=value")]
    node_meta: Vec<KeyValue>,
    /// Show the tags of each service.
    #[arg(long)]
    tags: bool,
    /// (Consul Enterprise; agents refuse any)
    #[arg(long, value_name = "name", default_value = "", hide = true)]
    namespace: String,
    #[command(flatten)]
    format: FormatFlags,
    #[command(flatten)]
    pub(super) cluster: ClusterFlags,
}

pub async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let services =
        if args.node.is_empty() { fetch_all(args, client).await? } else { fetch_for_node(args, client).await? };
    if args.format.print_if_json(out, &services)? {
        return Ok(ExitCode::SUCCESS);
    }
    if services.is_empty() {
        out.problem(no_match_message("services"));
        access_hint::explain_empty(client, out).await;
        return Ok(ExitCode::SUCCESS);
    }
    out.line(if args.tags { render_with_tags(services, out.width()) } else { render_names(services) })?;
    Ok(ExitCode::SUCCESS)
}

type ServiceTags = BTreeMap<String, Vec<String>>;

async fn fetch_all(args: &Args, client: &ApiClient) -> Result<ServiceTags, CommandError> {
    let request = filtered(client.cluster_request("/v1/catalog/services"), args);
    let services: Option<BTreeMap<String, Option<Vec<String>>>> =
        client.get(request).await.context("Error listing services")?;
    let services = services.unwrap_or_default();
    Ok(services.into_iter().map(|(name, tags)| (name, tags.unwrap_or_default())).collect())
}

/// An unknown node has no services.
async fn fetch_for_node(args: &Args, client: &ApiClient) -> Result<ServiceTags, CommandError> {
    let request = filtered(client.cluster_request_for("/v1/catalog/node", &args.node), args);
    let node: Option<NodeServices> = client.get(request).await.context("Error listing services for node")?;
    Ok(by_name(node.unwrap_or_default()))
}

fn filtered(request: RequestTarget, args: &Args) -> RequestTarget {
    let request = request.with_nonempty("ns", &args.namespace);
    args.node_meta
        .iter()
        .fold(request, |request, KeyValue { key, value }| request.with("node-meta", &format!("{key}:{value}")))
}

/// Combines the tags of all instances of a service.
fn by_name(node: NodeServices) -> ServiceTags {
    let mut services = ServiceTags::new();
    for instance in node.services.into_values() {
        services.entry(instance.service).or_default().extend(instance.tags);
    }
    services
}

fn render_names(services: ServiceTags) -> String {
    let names: Vec<String> = services.into_keys().collect();
    names.join("\n")
}

/// On a terminal of this `width`, long lists of tags continue on further lines.
fn render_with_tags(services: ServiceTags, width: Option<usize>) -> String {
    let margin = services.keys().map(|name| name.chars().count()).max().unwrap_or(0) + GAP;
    let room = width.map_or(usize::MAX, |width| width.saturating_sub(margin).max(width / 4));
    let rows = services.into_iter().flat_map(|(name, mut tags)| {
        tags.sort();
        let names = std::iter::once(name).chain(std::iter::repeat(String::new()));
        names.zip(wrap(&tags.join(","), ',', room)).map(<[String; 2]>::from)
    });
    // Spaces after a last service without tags are not printed.
    columns_with_gap(rows, GAP).trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use usher_model::api::NodeService;

    use super::*;

    fn instance(id: &str, service: &str, tags: &[&str]) -> (String, NodeService) {
        let tags = tags.iter().map(|tag| (*tag).to_owned()).collect();
        (id.to_owned(), NodeService { service: service.into(), tags, ..NodeService::default() })
    }

    // Consul's command prints the same services this way.
    #[test]
    fn lists() {
        let node = NodeServices {
            services: [
                instance("w1", "web", &["b", "a"]),
                instance("w2", "web", &["b", "c"]),
                instance("x", "longername", &[]),
            ]
            .into(),
        };
        assert_eq!(render_names(by_name(node.clone())), "longername\nweb");
        assert_eq!(render_with_tags(by_name(node), None), "longername      \nweb             a,b,b,c");
        let node = NodeServices { services: [instance("c", "cache", &["a"]), instance("d", "db", &[])].into() };
        assert_eq!(render_with_tags(by_name(node), None), "cache      a\ndb");
    }
}
