//! Auto-join: entries of `retry_join` that find the addresses of agents.
//!
//! ```text
//!   provider=NAME key=value …  a cloud's API, with Consul's syntax      exec=COMMAND  a program that prints addresses
//! ```

mod args;
mod aws;
mod azure;
mod digitalocean;
mod exec;
mod gce;
mod kubernetes;
mod linode;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use usher_client::settings::{EnvLookup, process_environment};
use usher_net::{AddressProvider, JoinEntry};

use self::args::ProviderArgs;
use crate::{cloud_api, local, lookup_error};

/// Parses an entry. Errors do not contain its values, because they may be secrets.
pub fn parse_entry(entry: &str) -> Result<JoinEntry, String> {
    parse_entry_in(entry, &process_environment)
}

fn parse_entry_in(entry: &str, environment: EnvLookup<'_>) -> Result<JoinEntry, String> {
    if let Some(command) = entry.trim().strip_prefix("exec=") {
        return match command.trim() {
            "" => Err("exec= needs a command that prints addresses".to_owned()),
            command => Ok(JoinEntry::Provider(Arc::new(exec::ExecProvider::new(command)))),
        };
    }
    if !ProviderArgs::names_provider(entry) {
        // An address is logged, and parameters without their provider may be secrets.
        return Ok(if entry.contains('=') { JoinEntry::UnknownProvider(String::new()) } else { JoinEntry::Address });
    }
    let mut args = ProviderArgs::parse(entry)?;
    let provider = args.take("provider").unwrap_or_default();
    let address_provider: Result<Arc<dyn AddressProvider>, String> = match provider.as_str() {
        "aws" => aws::Aws::new(&mut args, environment).map(|it| Arc::new(it) as _),
        "azure" => azure::Azure::new(&mut args, environment).map(|it| Arc::new(it) as _),
        "digitalocean" => digitalocean::DigitalOcean::new(&mut args).map(|it| Arc::new(it) as _),
        "gce" => gce::GoogleCloud::new(&mut args, environment).map(|it| Arc::new(it) as _),
        "k8s" => kubernetes::Kubernetes::new(&mut args, environment).map(|it| Arc::new(it) as _),
        "linode" => linode::Linode::new(&mut args, environment).map(|it| Arc::new(it) as _),
        _ => return Ok(JoinEntry::UnknownProvider(provider)),
    };
    let address_provider = address_provider.map_err(|problem| format!("provider={provider}: {problem}"))?;
    match args.into_unknown() {
        None => Ok(JoinEntry::Provider(address_provider)),
        Some(word) => Err(format!("provider={provider} has no parameter {word:?}")),
    }
}
