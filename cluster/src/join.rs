//! Joining: from addresses as users write them (`host`, `host:port`, a DNS name with several addresses) to joined
//! members.

use std::{
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use futures_util::{StreamExt, future::join_all, stream};
use usher_gossip::{Gossip, JoinError, JoinReason};
use usher_net::ProviderError;
use usher_platform::net::resolver::{self, ResolveError};

/// Addresses in one call; a longer list is refused.
pub(crate) const MAX_ADDRESSES: usize = 1024;
/// Addresses used of one DNS name; the rest are ignored.
const MAX_CANDIDATES: usize = 64;
/// Addresses joined at the same time.
const AT_ONCE: usize = 16;
/// Time limit for resolving a name.
const RESOLVE_TIME: Duration = Duration::from_secs(10);

/// The reason why no agent was joined.
#[derive(Debug, thiserror::Error)]
pub enum JoinFailure {
    #[error("too many addresses to join: {0} (limit: {MAX_ADDRESSES})")]
    TooManyAddresses(usize),
    #[error("WAN federation is disabled")]
    NoWanPool,
    #[error("{}", format_errors(.0))]
    NoneReached(Vec<TargetError>),
}

/// The reason why an address or a provider led to no agent.
#[derive(Debug, thiserror::Error)]
pub enum TargetError {
    #[error("Failed to resolve {address}: {problem}")]
    Syntax { address: String, problem: String },
    #[error("Failed to resolve {address}: {source}")]
    Resolve { address: String, source: ResolveError },
    #[error(transparent)]
    Join(#[from] JoinError),
    #[error("Failed to find agents by {name}: {source}")]
    Provider { name: String, source: ProviderError },
}

impl TargetError {
    /// Whether there is an agent that does not admit this one, which needs an operator.
    pub(crate) fn is_refusal(&self) -> bool {
        matches!(self, Self::Join(error) if error.is_refusal())
    }
}

/// Result of joining several addresses.
#[derive(Debug, Default)]
pub(crate) struct JoinOutcome {
    /// Agents that were reached.
    pub(crate) joined: usize,
    pub(crate) errors: Vec<TargetError>,
}

impl JoinOutcome {
    /// How many agents were reached, or why none was. Errors that need an operator are logged even if others were joined.
    pub(crate) fn into_result(self) -> Result<usize, JoinFailure> {
        if self.joined == 0 && !self.errors.is_empty() {
            return Err(JoinFailure::NoneReached(self.errors));
        }
        for error in self.errors.iter().filter(|it| it.is_refusal() || matches!(it, TargetError::Provider { .. })) {
            tracing::warn!(target: "agent", "{error}");
        }
        Ok(self.joined)
    }
}

/// Joins the agents at `addresses` (`host` or `host:port`) for an operator. Returns how many were reached, or why none was.
pub(crate) async fn join(gossip: &Gossip, port: u16, addresses: &[String]) -> Result<usize, JoinFailure> {
    if addresses.len() > MAX_ADDRESSES {
        return Err(JoinFailure::TooManyAddresses(addresses.len()));
    }
    join_each(gossip, JoinReason::Operator, port, addresses.to_vec()).await.into_result()
}

/// Joins concurrently, so that a silent address delays no other. Errors keep the order of `addresses`.
pub(crate) async fn join_each(gossip: &Gossip, reason: JoinReason, port: u16, addresses: Vec<String>) -> JoinOutcome {
    let join_one = |address: String| {
        let gossip = gossip.clone();
        async move { join_address(&gossip, reason, port, &address).await }
    };
    let mut outcome = JoinOutcome::default();
    let mut results = stream::iter(addresses).map(join_one).buffered(AT_ONCE).flat_map(stream::iter);
    while let Some(result) = results.next().await {
        match result {
            Ok(()) => outcome.joined += 1,
            Err(error) => outcome.errors.push(error),
        }
    }
    outcome
}

/// Joins every agent behind one address, which may be a DNS name with several addresses. Live members count as joined,
/// unless an operator asks for them.
async fn join_address(gossip: &Gossip, reason: JoinReason, port: u16, address: &str) -> Vec<Result<(), TargetError>> {
    let candidates = match resolve(address, port).await {
        Ok(candidates) => candidates,
        Err(error) => return vec![Err(error)],
    };
    let join_one = |candidate| async move {
        match reason {
            JoinReason::Operator => gossip.join(candidate).await?,
            _ if gossip.members().has_alive_at(candidate) => {}
            _ => gossip.join_own_cluster(candidate).await?,
        }
        Ok(())
    };
    join_all(candidates.into_iter().map(join_one)).await
}

pub(crate) async fn resolve(address: &str, default_port: u16) -> Result<Vec<SocketAddr>, TargetError> {
    let (host, port) = split_host_port(address, default_port)
        .map_err(|problem| TargetError::Syntax { address: address.to_owned(), problem })?;
    let found = tokio::time::timeout(RESOLVE_TIME, resolver::resolve(host, port)).await;
    let mut found = found
        .unwrap_or(Err(ResolveError::Timeout))
        .map_err(|source| TargetError::Resolve { address: address.to_owned(), source })?;
    found.truncate(MAX_CANDIDATES);
    found.sort();
    Ok(found)
}

/// Splits `host`, `host:port`, `[v6]`, `[v6]:port` or a bare IPv6 address into host and port.
pub(crate) fn split_host_port(address: &str, default_port: u16) -> Result<(&str, u16), String> {
    if address.parse::<IpAddr>().is_ok() {
        return Ok((address, default_port));
    }
    if let Some(bare) = address.strip_circumfix('[', ']') {
        return Ok((bare, default_port));
    }
    let Some((host, port)) = address.rsplit_once(':') else {
        return Ok((address, default_port));
    };
    let port = port.parse().map_err(|_| format!("invalid port \"{port}\""))?;
    Ok((host.trim_start_matches('[').trim_end_matches(']'), port))
}

/// Joins error texts in the format Consul's clients know.
fn format_errors(errors: &[impl std::fmt::Display]) -> String {
    let head =
        if let [_] = errors { "1 error occurred:".to_owned() } else { format!("{} errors occurred:", errors.len()) };
    let list: String = errors.iter().map(|error| format!("\t* {error}\n")).collect();
    format!("{head}\n{list}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_resolve_error_names_the_address() {
        assert_eq!(
            resolve("10.0.0.1:99999", 7).await.unwrap_err().to_string(),
            "Failed to resolve 10.0.0.1:99999: invalid port \"99999\""
        );
        assert_eq!(resolve("10.0.0.1", 7).await.unwrap(), ["10.0.0.1:7".parse().unwrap()]);
        assert_eq!(resolve("[::1]:8", 7).await.unwrap(), ["[::1]:8".parse().unwrap()]);
    }

    #[test]
    fn hosts_and_ports_are_split() {
        let cases = [
            ("host", Ok(("host", 7))),
            ("host:1", Ok(("host", 1))),
            ("10.0.0.1", Ok(("10.0.0.1", 7))),
            ("::1", Ok(("::1", 7))),
            ("[::1]", Ok(("::1", 7))),
            ("[::1]:1", Ok(("::1", 1))),
            ("host:99999", Err("invalid port \"99999\"".to_owned())),
            ("host:", Err("invalid port \"\"".to_owned())),
        ];
        for (address, expected) in cases {
            assert_eq!(split_host_port(address, 7), expected, "{address}");
        }
    }

    #[test]
    fn several_errors_are_listed_as_consul_does() {
        let one = ["a".to_owned()];
        assert_eq!(format_errors(&one), "1 error occurred:\n\t* a\n\n");
        assert_eq!(format_errors(&["a".to_owned(), "b".to_owned()]), "2 errors occurred:\n\t* a\n\t* b\n\n");
    }
}
