//! `usher catalog`: lists datacenters, nodes and services.

pub mod datacenters;
pub mod nodes;
pub mod services;

use std::{collections::BTreeMap, process::ExitCode};

use super::{CommandError, block_on, cluster_client};
use crate::output::Output;

/// Query the catalog of the cluster
///
/// The catalog has the services and nodes of all agents. 'usher services' manages
/// those of one agent.
///
/// Examples:
///     usher catalog services
///     usher catalog nodes -service=web
#[derive(Debug, clap::Subcommand)]
#[command(verbatim_doc_comment)]
pub enum Command {
    Datacenters(datacenters::Args),
    Nodes(nodes::Args),
    Services(services::Args),
}

impl Command {
    pub fn run(self, out: &mut Output) -> Result<ExitCode, CommandError> {
        match self {
            Self::Datacenters(args) => block_on(datacenters::run(&args, &cluster_client(&args.cluster)?, out)),
            Self::Nodes(args) => block_on(nodes::run(&args, &cluster_client(&args.cluster)?, out)),
            Self::Services(args) => block_on(services::run(&args, &cluster_client(&args.cluster)?, out)),
        }
    }
}

/// A `key=value` pair from a flag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyValue {
    /// Text before the first `=`.
    pub key: String,
    /// Text after it.
    pub value: String,
}

impl std::str::FromStr for KeyValue {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.split_once('=') {
            Some((key, value)) => Ok(Self { key: key.into(), value: value.into() }),
            None => Err(format!("Missing \"=\" value in argument: {text}")),
        }
    }
}

/// Message for an empty list.
fn no_match_message(items: &str) -> String {
    format!("No {items} match the given query - try expanding your search.")
}

/// Formats pairs as `a=1, b=2`.
fn join_pairs(pairs: &BTreeMap<String, String>) -> String {
    let pairs: Vec<String> = pairs.iter().map(|(key, value)| format!("{key}={value}")).collect();
    pairs.join(", ")
}
