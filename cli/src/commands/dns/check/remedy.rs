//! The remedy for a resolver that does not send the agent's domain to the agent. Pure.

use std::net::{Ipv4Addr, SocketAddr};

use serde::Serialize;
use usher_host_resolver::ResolverRefusal;

use super::facts::SystemResolver;
use crate::commands::dns::{lookups::DEFAULT_PORT, names::DEFAULT_DOMAIN};

/// A cause or a thing to do, with commands that can be pasted.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct RemedyStep {
    pub(super) text: String,
    pub(super) commands: Vec<String>,
}

impl RemedyStep {
    pub(super) fn new(text: impl Into<String>, commands: impl IntoIterator<Item = String>) -> Self {
        Self { text: text.into(), commands: commands.into_iter().collect() }
    }
}

/// The step for a resolver that does not return the answer of the agent at `server`.
pub(super) fn step(resolver: &SystemResolver, server: SocketAddr, zones: &[String]) -> RemedyStep {
    let install = [install_command(&resolver.privileged_usher, server, zones)];
    let is_agent = resolver.detected.as_ref().is_ok_and(|detected| detected.is_agent());
    if let Some(first) = resolver.servers.first().filter(|_| resolver.first_has_name || is_agent) {
        let text = format!(
            "The name server {first} resolves the name, so the cause is local: check /etc/hosts, nscd, and that the \
             \"hosts:\" line of /etc/nsswitch.conf reaches \"dns\"."
        );
        return RemedyStep::new(text, []);
    }
    match (&resolver.installed, &resolver.detected) {
        (_, Err(refusal @ ResolverRefusal::LostFile(_))) => {
            RemedyStep::new(format!("The route is not active: {refusal}."), [])
        }
        (Some(route), _) => RemedyStep::new(
            format!("The installed route, {route}, is another one or is not active. To replace it:"),
            install,
        ),
        (None, Ok(_) | Err(ResolverRefusal::HiddenListener(_))) => RemedyStep::new(
            format!("This host does not send the domain {} to the agent. Configure it once:", zones.join(", ")),
            install,
        ),
        (None, Err(refusal)) if refusal.has_remedy() => {
            RemedyStep::new(format!("The resolver cannot be configured yet: {refusal}. Then:"), install)
        }
        (None, Err(refusal)) => RemedyStep::new(format!("The resolver has to be configured by hand: {refusal}."), []),
    }
}

/// It has flags for all but the default route, because sudo drops the variables that lead to the agent.
fn install_command(usher: &str, server: SocketAddr, zones: &[String]) -> String {
    if server == (Ipv4Addr::LOCALHOST, DEFAULT_PORT).into() && zones == [DEFAULT_DOMAIN] {
        return format!("{usher} dns install");
    }
    let address =
        if server.ip() == Ipv4Addr::LOCALHOST { String::new() } else { format!(" -dns-address={}", server.ip()) };
    format!("{usher} dns install -domain={}{address} -dns-port={}", zones.join(" -domain="), server.port())
}
