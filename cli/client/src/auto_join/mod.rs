//! Auto-join: entries of `retry_join` that find the addresses of agents.
//!
//! ```text
//!   provider=NAME key=value …  a cloud's API, with Consul's syntax      exec=COMMAND  a program that prints addresses
//! ```

mod aws;
mod azure;
mod cloud_api;
mod digitalocean;
mod exec;
mod gce;
mod kubernetes;
mod linode;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, sync::Arc};

use usher_net::AddressProvider;

use crate::settings::{EnvLookup, process_environment};

/// Arguments of a provider.
type ProviderArgs = BTreeMap<String, String>;

/// Kind of an entry in `retry_join`.
pub enum JoinEntry {
    Address,
    Provider(Arc<dyn AddressProvider>),
    UnknownProvider(String),
}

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
    if !entry.split_whitespace().any(|word| word.starts_with("provider=")) {
        return Ok(JoinEntry::Address);
    }
    let mut args = parse_args(entry)?;
    let provider = args.remove("provider").unwrap_or_default();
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
    match args.into_keys().next() {
        None => Ok(JoinEntry::Provider(address_provider)),
        Some(word) => Err(format!("provider={provider} has no parameter {word:?}")),
    }
}

/// Parses pairs `key=value`, separated by white space. A value with white space is in quotes.
fn parse_args(text: &str) -> Result<ProviderArgs, String> {
    let mut args = ProviderArgs::new();
    let mut rest = text.trim_start();
    while !rest.is_empty() {
        let (key, after) = rest.split_once('=').ok_or("a parameter has no value: expected key=value")?;
        let mut value = String::new();
        let mut is_quoted = false;
        let mut characters = after.char_indices();
        let end = loop {
            match characters.next() {
                None if is_quoted => return Err(format!("the quotation mark of {key} is not closed")),
                None => break after.len(),
                Some((_, '"')) => is_quoted = !is_quoted,
                Some((_, '\\')) if is_quoted => value.extend(characters.next().map(|(_, c)| c)),
                Some((at, c)) if c.is_whitespace() && !is_quoted => break at,
                Some((_, c)) => value.push(c),
            }
        };
        args.insert(key.trim().to_owned(), value);
        rest = after.get(end..).unwrap_or_default().trim_start();
    }
    Ok(args)
}
