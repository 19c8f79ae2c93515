//! `usher kv`: the key-value store, for configuration that applications share.
//!
//! ```text
//!   arguments ─► data_arg (text, @file, -) ─► /v1/kv ─► text: values, columns, JSON
//! ```

pub mod delete;
pub mod export;
pub mod get;
pub mod import;
pub mod put;

use std::process::ExitCode;

use usher_client::{ApiClient, flags::ClusterFlags, kv_pair::strip_leading_slash, request_target::RequestTarget};

use super::{CommandError, block_on, cluster_client};
use crate::output::Output;

/// API path of keys.
const PATH: &str = "/v1/kv";

/// Read and write the KV store
///
/// The cluster stores values under keys such as config/web/port, for configuration that applications share.
///
/// Examples:
///     usher kv put config/web/port 8080
///     usher kv get config/web/port
///     usher kv get -recurse config/
///     usher kv delete config/web/port
#[derive(Debug, clap::Subcommand)]
#[command(verbatim_doc_comment)]
pub enum Command {
    Delete(delete::Args),
    Export(export::Args),
    Get(get::Args),
    Import(import::Args),
    Put(put::Args),
}

/// Flags of all KV commands.
#[derive(clap::Args, Clone, Debug, Default)]
pub struct KvFlags {
    /// (Consul Enterprise; agents refuse any)
    #[arg(long, value_name = "name", default_value = "", hide_default_value = true)]
    namespace: String,
    #[command(flatten)]
    cluster: ClusterFlags,
}

impl Command {
    pub fn run(self, out: &mut Output) -> Result<ExitCode, CommandError> {
        match self {
            Self::Delete(args) => block_on(delete::run(&args, &cluster_client(&args.kv.cluster)?, out)),
            Self::Export(args) => block_on(export::run(&args, &cluster_client(&args.kv.cluster)?, out)),
            Self::Get(args) => block_on(get::run(&args, &cluster_client(&args.kv.cluster)?, out)),
            Self::Import(args) => block_on(import::run(&args, &cluster_client(&args.kv.cluster)?, out)),
            Self::Put(args) => block_on(put::run(&args, &cluster_client(&args.kv.cluster)?, out)),
        }
    }
}

impl KvFlags {
    /// A request that reads a key, or all with this prefix. There may be none.
    fn read_request(&self, client: &ApiClient, key: &str) -> RequestTarget {
        client.cluster_request(PATH).key(key).with_nonempty("ns", &self.namespace).allow_missing()
    }

    /// A transaction with several changes.
    fn txn_request(&self, client: &ApiClient) -> RequestTarget {
        client.leader_request("/v1/txn").with_nonempty("ns", &self.namespace)
    }

    /// A request that changes a key.
    fn write_request(&self, client: &ApiClient, key: &str) -> RequestTarget {
        client.leader_request(PATH).key(key).with_nonempty("ns", &self.namespace)
    }
}

/// The only argument, without a leading slash. Empty if it is missing.
fn optional_key(words: &[String]) -> Result<&str, CommandError> {
    match words {
        [] => Ok(""),
        [key] => Ok(strip_leading_slash(key)),
        more => Err(CommandError::Usage(format!("Too many arguments (expected 1, got {})", more.len()))),
    }
}

/// A leading slash is refused, because it is usually typed by mistake, as in a file's path.
fn check_key(key: &str) -> Result<(), String> {
    match key {
        "" => Err("Missing key name".into()),
        key if key.starts_with('/') => Err(format!("Invalid key. Key must not begin with a '/': {key}")),
        _ => Ok(()),
    }
}

/// The index on which a write depends, from `-cas` and `-modify-index`, which require each other.
fn cas_index(cas: bool, modify_index: u64) -> Result<Option<u64>, CommandError> {
    match (cas, modify_index) {
        (true, 0) => Err(CommandError::Usage("Must specify -modify-index with -cas!".into())),
        (true, index) => Ok(Some(index)),
        (false, _) => Ok(None),
    }
}

fn too_many_arguments(expected: &str, given: usize) -> CommandError {
    CommandError::Usage(format!("Error! Too many arguments (expected {expected}, got {given})"))
}
