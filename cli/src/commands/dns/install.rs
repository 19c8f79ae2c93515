//! `usher dns install`: finds out which route the host's resolver needs, and has `usher_host_resolver` set it up.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    process::ExitCode,
    time::Duration,
};

use tokio::time::timeout;
use usher_client::{ApiClient, ClientError, flags::HttpFlags};
use usher_host_resolver::{
    DNS_PORT, DnsRoute, DomainName, ExpectedNames, InstallError, InstallMode, InstallRequest, InvalidDomain, LocalHost,
    PlanStep, ResolverFacts, ResolverPlan, ResolverWarning, SHARED_ADDRESS, StateLocation, install, preview,
};
use usher_model::api::AgentSelf;
use usher_platform::host;

use super::{
    lookups::{agent_host, dns_address, has_zone, records_at, system_lookup},
    names,
};
use crate::{
    commands::error::CommandError,
    output::{Output, progress::waiting_for},
};

/// A name outside of the agent's domains, which exists on the Internet (RFC 2606).
const OTHER_NAME: &str = "www.example.com";
const BY_FLAGS: &str = "To do without it, give its settings, such as -domain=consul -dns-port=8600";
/// Time after which the agent counts as down, or the host as offline.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Make this host's resolver send the agent's domains to the agent
///
/// Afterwards every application on this host resolves services, also after a reboot. Other names are resolved as before.
/// The command detects the resolver, changes its settings, looks up a service and another name, and undoes the changes if
/// that fails. It refuses a host on which the route would affect other names. It updates an earlier installation and keeps
/// its mechanism and its domains, installs no packages, and needs root.
///
/// With systemd-resolved it creates the interface usher0 (203.0.113.1). dnsmasq and Unbound get the file
/// usher-dns.conf, and Unbound may then query loopback addresses for any zone. Other Linux hosts get the relay. Without
/// systemd it is the only name server only with NET_ADMIN and SYS_ADMIN, and logs to /var/lib/usher-dns/relay.log.
///
/// Examples:
///     sudo usher dns install
///     usher dns install -dry-run
///     sudo usher dns install -domain=consul -dns-port=8600
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// Domain to send to the agent. Can be repeated. The default is the agent's domain and alt_domain, or their
    /// zone_cuts.
    #[arg(long, value_name = "name")]
    domain: Vec<DomainName>,
    /// Reverse zone to send to the agent as well, such as 10.in-addr.arpa. Can be repeated.
    #[arg(long, value_name = "name", value_parser = reverse_zone)]
    reverse_zone: Vec<DomainName>,
    /// IP address of the agent's DNS. The default is the agent's setting, or 127.0.0.1.
    #[arg(long, value_name = "ip")]
    dns_address: Option<IpAddr>,
    /// Port of the agent's DNS. The default is the agent's setting. With this flag and -domain the agent need not run.
    #[arg(long, value_name = "port", value_parser = clap::value_parser!(u16).range(1..))]
    dns_port: Option<u16>,
    /// Install the route even if it affects other names, with dnsmasq as the forwarder of a host that needs one.
    #[arg(long)]
    force: bool,
    /// On a host that needs the relay, leave the other name servers in /etc/resolv.conf, and the firewall as it is.
    /// Programs that use musl or c-ares may then miss services.
    #[arg(long, conflicts_with = "force")]
    keep_name_servers: bool,
    /// Print the changes without making them.
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    pub(super) http: HttpFlags,
}

impl Args {
    fn mode(&self) -> InstallMode {
        if self.force {
            InstallMode::Forced
        } else if self.keep_name_servers {
            InstallMode::KeepingServers
        } else {
            InstallMode::Harmless
        }
    }

    /// The port, if the flags describe the whole route, so that the agent need not run.
    fn port_without_agent(&self) -> Option<u16> {
        self.dns_port.filter(|_| !self.domain.is_empty())
    }
}

fn reverse_zone(text: &str) -> Result<DomainName, String> {
    let zone = text.parse().ok().filter(DomainName::is_reverse_zone);
    zone.ok_or_else(|| "must be a zone such as 10.in-addr.arpa or d.f.ip6.arpa".to_owned())
}

pub(super) async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let failed = |error: InstallError| CommandError::Other(format!("Error configuring the resolver: {error}"));
    let wanted = route(args, client, out).await?;
    let location = StateLocation::of_this_host();
    let former = location.read_record().map_err(|error| failed(error.into()))?;
    let installed = former.iter().filter(|record| record.is_complete).flat_map(|record| &record.route.domains);
    let installed: Vec<DomainName> = installed.cloned().collect();
    let route = wanted.added_to(&installed);
    out.step(format!("Route: {route}"))?;
    let facts = LocalHost::gather_facts().map_err(|error| failed(error.into()))?;
    let mut announcer =
        PlanAnnouncer { printed: Vec::new(), has_relay: former.as_ref().is_some_and(|it| it.resolver.is_relay_alone) };
    if args.dry_run {
        let (plan, warnings) = preview(&location, &facts, &route, args.mode()).map_err(failed)?;
        if let Some(former) = former {
            out.step(format!("Replaces: {}", former.route))?;
        }
        announcer.announce(&plan, &warnings, out);
        print_plan(&plan, true, out)?;
        out.step("This was a dry run: nothing has been changed.")?;
        return Ok(ExitCode::SUCCESS);
    }
    let request =
        InstallRequest { expected: probe_route(args, &route, &installed, &facts).await?, route, mode: args.mode() };
    let mut observer = |plan: &ResolverPlan, warnings: &[ResolverWarning]| announcer.announce(plan, warnings, out);
    let outcome = install(&location, &mut LocalHost, &request, &mut observer).map_err(failed)?;
    if outcome.is_changed {
        print_plan(&outcome.plan, false, out)?;
    } else {
        out.step(format!("Resolver: {}, which has this route already", outcome.plan.resolver))?;
    }
    match &request.expected.service {
        Some(name) => out.step(format!("{name} resolves. To undo the changes: usher dns uninstall"))?,
        None => out.problem("Warning: the agent does not answer. When it runs, test the route with: usher dns check"),
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints what a plan means for the host, and nothing twice.
struct PlanAnnouncer {
    printed: Vec<String>,
    /// Whether the relay is the only name server already.
    has_relay: bool,
}

impl PlanAnnouncer {
    fn announce(&mut self, plan: &ResolverPlan, warnings: &[ResolverWarning], out: &mut Output) {
        let effects = (plan.resolver.is_relay_alone && !self.has_relay).then(|| {
            format!(
                "Note: The relay becomes the only name server, at {SHARED_ADDRESS}. New containers use it, too, and can resolve \
                 services. A firewall gets rules for that address. To avoid this, use -keep-name-servers."
            )
        });
        for line in effects.into_iter().chain(warnings.iter().map(|warning| format!("Warning: {warning}"))) {
            if !self.printed.contains(&line) {
                out.problem(&line);
                self.printed.push(line);
            }
        }
    }
}

/// The names that must resolve afterwards. Fails if a domain that is not `installed` hides a zone, or the route leads to no agent.
async fn probe_route(
    args: &Args,
    route: &DnsRoute,
    installed: &[DomainName],
    facts: &ResolverFacts,
) -> Result<ExpectedNames, CommandError> {
    let foreign = async { if args.force { None } else { foreign_zone(route, installed, facts).await } };
    let (expected, foreign) = tokio::join!(expected_names(route), timeout(PROBE_TIMEOUT, foreign));
    if let Ok(Some(zone)) = foreign {
        let flag = |domain| format!(" -domain={}{domain}", if domain == zone { "service." } else { "" });
        let flags: String = route.domains.iter().map(flag).collect();
        return Err(CommandError::Other(format!(
            "This host's name server has a zone {zone}, whose names this route hides. Route only the agent's part \
             with{flags}, or add -force"
        )));
    }
    if expected.service.is_none() && args.port_without_agent().is_none() {
        return Err(CommandError::Other(format!("The agent does not answer DNS queries on this route. {BY_FLAGS}")));
    }
    Ok(expected)
}

/// The route by the flags, and by the agent's settings for what they leave open.
async fn route(args: &Args, client: &ApiClient, out: &mut Output) -> Result<DnsRoute, CommandError> {
    let (mut domains, server) = match args.port_without_agent() {
        Some(port) => (Vec::new(), (Ipv4Addr::LOCALHOST, port).into()),
        None => agent_route(client, out).await?,
    };
    if !args.domain.is_empty() {
        domains.clear();
    }
    for domain in args.domain.iter().chain(&args.reverse_zone) {
        if !domains.contains(domain) {
            domains.push(domain.clone());
        }
    }
    let server = SocketAddr::new(args.dns_address.unwrap_or(server.ip()), args.dns_port.unwrap_or(server.port()));
    if server.ip().is_unspecified() || server.ip().is_multicast() {
        return Err(CommandError::Usage(format!("{} is not the address of one host. Try 127.0.0.1.", server.ip())));
    }
    Ok(DnsRoute { domains, server })
}

async fn agent_route(client: &ApiClient, out: &mut Output) -> Result<(Vec<DomainName>, SocketAddr), CommandError> {
    let response = timeout(PROBE_TIMEOUT, client.agent_self()).await;
    let agent = match response.map_err(|_| CommandError::Other(format!("The agent does not respond. {BY_FLAGS}")))? {
        Ok(agent) => agent,
        Err(ClientError::Status { code: 403, .. }) => {
            out.problem("Without agent:read the agent's settings cannot be read, so their defaults are assumed.");
            AgentSelf::default()
        }
        Err(error @ ClientError::Unreachable { .. }) => {
            return Err(CommandError::Other(format!("Error querying agent: {error}. {BY_FLAGS}")));
        }
        Err(source) => return Err(CommandError::Request { context: "Error querying agent".to_owned(), source }),
    };
    let server = dns_address(&agent.debug_config, agent_host(client).await)
        .ok_or_else(|| CommandError::Other("DNS is disabled on the agent. Start it with -dns-port=8600.".to_owned()))?;
    let domains: Result<_, InvalidDomain> = names::zones_of(&agent).iter().map(|zone| zone.parse()).collect();
    Ok((domains.map_err(|error| CommandError::Other(format!("Error in the agent's settings: {error}")))?, server))
}

/// Names of which an agent has at least one, in a domain or in its cut `service`. That of an address needs neither servers nor
/// a token.
fn known_names(zone: &DomainName) -> [String; 3] {
    ["consul.service", "7f000001.addr", "consul"].map(|labels| format!("{labels}.{zone}"))
}

/// A domain that the host's name server has as a zone without the agent's names. A former route may hide it already, so the
/// server behind a local resolver is asked, too.
async fn foreign_zone<'r>(
    route: &'r DnsRoute,
    installed: &[DomainName],
    facts: &ResolverFacts,
) -> Option<&'r DomainName> {
    let servers = host::resolver_settings().unwrap_or_default().servers;
    for server in servers.first().into_iter().chain(facts.upstream_servers.first()) {
        let server = (*server, DNS_PORT).into();
        for domain in route.domains.iter().filter(|domain| !domain.is_reverse_zone() && !installed.contains(domain)) {
            if has_zone(server, domain.as_str()).await && known_name_at(server, &route.domains).await.is_none() {
                return Some(domain);
            }
        }
    }
    None
}

async fn known_name_at(server: SocketAddr, zones: &[DomainName]) -> Option<String> {
    for name in zones.iter().flat_map(known_names) {
        if records_at(server, &name).await.is_ok_and(|records| !records.addresses.is_empty()) {
            return Some(name);
        }
    }
    None
}

/// The names that can show whether the route works.
async fn expected_names(route: &DnsRoute) -> ExpectedNames {
    let service = known_name_at(route.server, &route.domains);
    let is_routed = route.domains.iter().any(|domain| format!(".{OTHER_NAME}").ends_with(&format!(".{domain}")));
    let other = async { !is_routed && system_lookup(&format!("{OTHER_NAME}.")).await.is_ok() };
    let both = async { tokio::join!(timeout(PROBE_TIMEOUT, service), timeout(PROBE_TIMEOUT, other)) };
    let (service, other) = waiting_for("the name servers", both).await;
    ExpectedNames { service: service.unwrap_or_default(), other: (other == Ok(true)).then(|| OTHER_NAME.to_owned()) }
}

/// On a terminal, only a plan that `has_contents` lists shell scripts.
fn print_plan(plan: &ResolverPlan, has_contents: bool, out: &mut Output) -> Result<(), CommandError> {
    out.step(format!("Resolver: {}", plan.resolver))?;
    let has_scripts = has_contents || !out.is_terminal();
    for step in plan.steps.iter().filter(|step| has_scripts || !step.is_script()) {
        let Some(summary) = step.summary() else { continue };
        out.step(format!("  {summary}"))?;
        if let (PlanStep::CreateFile { content, .. }, true) = (step, has_contents) {
            content.lines().try_for_each(|line| out.step(format!("      {line}").trim_end()))?;
        }
    }
    Ok(())
}
