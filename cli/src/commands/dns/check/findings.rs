//! Judges the facts, in the order of a request: other names, the agent, the system's resolver, a proxy, the port. Pure.

use std::net::IpAddr;

use serde::Serialize;
use usher_host_resolver::{DNS_PORT, OtherNames, SHARED_ADDRESS};

use super::{
    facts::{AgentDns, HostFacts, SystemResolver},
    remedy::{self, RemedyStep},
};
use crate::commands::dns::lookups::NameRecords;

/// The service that every cluster has.
pub(super) const SERVERS: &str = "consul";
/// Maximum number of addresses in a finding.
const MAX_LISTED: usize = 3;
/// Number of name servers in `resolv.conf` that the C library uses.
const MAX_ROTATING: usize = 3;
const HTTP_PORT: u16 = 80;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum FindingStatus {
    Ok,
    /// Applications find the name, but something else is in their way.
    Warning,
    Failed,
    /// Advice.
    Next,
}

impl FindingStatus {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warning => "warning",
            Self::Failed => "failed",
            Self::Next => "next",
        }
    }

    fn finding(self, text: impl Into<String>, steps: impl IntoIterator<Item = RemedyStep>) -> ResolverFinding {
        ResolverFinding { status: self, text: text.into(), steps: steps.into_iter().collect() }
    }
}

/// Result of one part of the check.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ResolverFinding {
    pub(super) status: FindingStatus,
    pub(super) text: String,
    pub(super) steps: Vec<RemedyStep>,
}

/// All findings.
pub(super) fn of(facts: &HostFacts) -> Vec<ResolverFinding> {
    judge_other_names(&facts.resolver).into_iter().chain(judge_name(facts)).collect()
}

fn judge_other_names(resolver: &SystemResolver) -> Option<ResolverFinding> {
    Some(match resolver.other_names? {
        OtherNames::Relayed => FindingStatus::Ok.finding("The relay answers for other names.", []),
        OtherNames::Unanswered => FindingStatus::Warning.finding(
            "No name server of this host answers, neither through the relay nor directly.",
            [RemedyStep::new("Check the network, and the servers in /etc/resolv.conf.", [])],
        ),
        OtherNames::RelayFails(server) => {
            let is_listed = resolver.servers.contains(&server.ip());
            let status = if is_listed { FindingStatus::Warning } else { FindingStatus::Failed };
            let cause = RemedyStep::new(
                "A firewall may keep the user nobody from it. The relay's log says more:",
                ["journalctl -u 'usher-dns*'".to_owned()],
            );
            let way_back =
                RemedyStep::new("The comment in /etc/resolv.conf has the command that restores the servers.", []);
            let text = format!("The name server {} answers for other names, and the relay does not.", server.ip());
            status.finding(text, [cause].into_iter().chain((!is_listed).then_some(way_back)))
        }
    })
}

/// The findings for the name end with the first that has failed.
fn judge_name(facts: &HostFacts) -> Vec<ResolverFinding> {
    let (agent, records) = match judge_agent(facts) {
        Ok(found) => found,
        Err(failure) => return vec![failure],
    };
    let answer =
        records.alias.clone().filter(|_| records.addresses.is_empty()).unwrap_or_else(|| list(&records.addresses));
    let text = format!("The agent at {} returns {answer} for {}.", agent.address, facts.name);
    let system = judge_system(facts, agent, records);
    let is_found = system.status == FindingStatus::Ok;
    let mut findings = vec![FindingStatus::Ok.finding(text, []), system];
    if is_found {
        findings.extend(denial_warning(facts));
        findings.extend(facts.resolver.drops_container_queries.then(|| container_warning(agent)));
        findings.extend(facts.resolver.warnings.iter().map(|it| FindingStatus::Warning.finding(it.to_string(), [])));
        findings.extend(
            [recursor_warning(facts, agent), proxy_warning(facts), port_advice(facts, records)].into_iter().flatten(),
        );
    }
    findings
}

/// The agent and its records, if it has any.
fn judge_agent(facts: &HostFacts) -> Result<(&AgentDns, &NameRecords), ResolverFinding> {
    let failed = |text: String, step: RemedyStep| Err(FindingStatus::Failed.finding(text, [step]));
    let name = &facts.name;
    let Some(agent) = &facts.agent else {
        return failed(
            "DNS is disabled on the agent.".to_owned(),
            RemedyStep::new("Start it with -dns-port=8600.", []),
        );
    };
    match &agent.answer {
        Err(reason) => failed(
            format!("The agent's DNS does not respond at {}: {reason}.", agent.address),
            RemedyStep::new(
                "On another host or in a container it needs -client=0.0.0.0, and this port open for UDP.",
                [],
            ),
        ),
        Ok(records) if records.is_empty() => failed(
            format!("The agent at {} has no address for {name}.", agent.address),
            match &facts.similar_name {
                Some(similar) => RemedyStep::new(format!("Did you mean {similar}?"), []),
                None => RemedyStep::new("This says why:", [format!("usher dns explain {name}")]),
            },
        ),
        Ok(records) => Ok((agent, records)),
    }
}

fn judge_system(facts: &HostFacts, agent: &AgentDns, records: &NameRecords) -> ResolverFinding {
    let rotation = facts.resolver.servers.get(..MAX_ROTATING).unwrap_or(&facts.resolver.servers);
    let denying: Vec<IpAddr> = rotation.iter().copied().filter(|it| facts.denying_servers.contains(it)).collect();
    // If none has the name, the option is not the cause.
    if facts.resolver.rotates && (1..rotation.len()).contains(&denying.len()) {
        let text = format!(
            "/etc/resolv.conf has \"options rotate\", so some queries go to {}, which does not have the name.",
            list(&denying)
        );
        let step = "Remove \"rotate\" from the options, or list only name servers that forward to an agent.";
        return FindingStatus::Failed.finding(text, [RemedyStep::new(step, [])]);
    }
    let is_agents =
        |addresses: &[IpAddr]| records.alias.is_some() || addresses.iter().any(|it| records.addresses.contains(it));
    let remedy = remedy::step(&facts.resolver, agent.address, &facts.zones);
    let text = match &facts.system_answer {
        Ok(addresses) if is_agents(addresses) => {
            return FindingStatus::Ok.finding("The system's resolver finds it, so curl and other applications do.", []);
        }
        Ok(addresses) => {
            let text = format!("The system's resolver returns {}, which the agent does not.", list(addresses));
            let hosts = RemedyStep::new(
                "If the hosts file has the name, remove it there. Otherwise another name server answers.",
                [],
            );
            return FindingStatus::Failed.finding(text, [hosts, remedy]);
        }
        Err(reason) => format!("The system's resolver does not find it, so curl cannot: {reason}."),
    };
    FindingStatus::Failed.finding(text, [remedy])
}

/// The C library of this program has found the name, but others choose among the name servers in another way.
fn denial_warning(facts: &HostFacts) -> Option<ResolverFinding> {
    if facts.denying_servers.is_empty() {
        return None;
    }
    let text = format!(
        "/etc/resolv.conf lists {}, which denies the name. Programs that use musl or c-ares may believe that server.",
        list(&facts.denying_servers)
    );
    let step = RemedyStep::new("List only name servers that forward to an agent: see docs/resolvers.md.", []);
    Some(FindingStatus::Warning.finding(text, [step]))
}

fn container_warning(agent: &AgentDns) -> ResolverFinding {
    let text = format!(
        "Containers find no service: the firewall drops the relay's queries from {SHARED_ADDRESS} to {}.",
        agent.address
    );
    let step = "Admit these packets, or let the agent listen on another address, and give that to 'usher dns install -dns-address'.";
    FindingStatus::Warning.finding(text, [RemedyStep::new(step, [])])
}

/// Warns if the agent gets all queries of the host, and refuses the others.
fn recursor_warning(facts: &HostFacts, agent: &AgentDns) -> Option<ResolverFinding> {
    let is_first = facts.resolver.servers.first().is_some_and(|server| agent.address == (*server, DNS_PORT).into());
    (is_first && agent.has_recursors == Some(false)).then(|| {
        let text = format!("The agent is the first name server, and refuses all names outside of {}.", facts.domain);
        FindingStatus::Warning.finding(
            text,
            [RemedyStep::new("Start it with -recursor=ADDRESS, and give it the address of your name server.", [])],
        )
    })
}

fn proxy_warning(facts: &HostFacts) -> Option<ResolverFinding> {
    let text = format!("{} is set, so curl leaves the name to that proxy.", facts.proxy_variable?);
    let step = RemedyStep::new(format!("Add .{} to the variable no_proxy.", facts.domain), []);
    Some(FindingStatus::Warning.finding(text, [step]))
}

/// Says how to reach the port, which most applications do not look up.
fn port_advice(facts: &HostFacts, records: &NameRecords) -> Option<ResolverFinding> {
    let HostFacts { name, domain, .. } = facts;
    if *name == format!("{SERVERS}.service.{domain}") {
        return None;
    }
    let curl = |port: &str| RemedyStep::new("If it speaks HTTP:", [format!("curl http://{name}{port}/")]);
    let forward =
        RemedyStep::new("To load-balance a fixed port across all instances:", [format!("usher forward 8000={name}")]);
    Some(match records.ports.as_slice() {
        [] => return None,
        [HTTP_PORT] => FindingStatus::Next.finding("The service has port 80.", [curl("")]),
        [port] => FindingStatus::Next.finding(
            format!("The service has port {port}. Most applications do not look up ports in DNS."),
            [curl(&format!(":{port}")), forward],
        ),
        _ => FindingStatus::Next
            .finding("The instances have different ports, which most applications do not look up in DNS.", [forward]),
    })
}

fn list(addresses: &[IpAddr]) -> String {
    let listed: Vec<String> = addresses.iter().take(MAX_LISTED).map(ToString::to_string).collect();
    if addresses.len() > MAX_LISTED { format!("{} and others", listed.join(", ")) } else { listed.join(", ") }
}

#[cfg(test)]
mod tests {
    use usher_host_resolver::{DnsRoute, ResolverRefusal, ResolverWarning};

    use super::*;

    const LOOPBACK: [u8; 4] = [127, 0, 0, 1];
    const ROUTER: [u8; 4] = [192, 0, 2, 1];

    fn facts(port: u16, resolver: SystemResolver) -> HostFacts {
        let records = NameRecords { addresses: vec![LOOPBACK.into()], alias: None, ports: vec![3000] };
        let address = (LOOPBACK, port).into();
        HostFacts {
            name: "web.service.corp".into(),
            domain: "corp".into(),
            zones: vec!["corp".into()],
            agent: Some(AgentDns { address, has_recursors: Some(false), answer: Ok(records) }),
            similar_name: None,
            system_answer: Err("unknown".into()),
            resolver,
            denying_servers: Vec::new(),
            proxy_variable: None,
        }
    }

    fn local_resolver() -> SystemResolver {
        SystemResolver {
            detected: Err(ResolverRefusal::HiddenListener(LOOPBACK.into())),
            warnings: Vec::new(),
            installed: None,
            servers: vec![LOOPBACK.into(), ROUTER.into()],
            rotates: false,
            first_has_name: false,
            other_names: None,
            drops_container_queries: false,
            privileged_usher: "sudo usher".into(),
        }
    }

    fn words(facts: &HostFacts) -> String {
        let lines = |step: RemedyStep| [step.text].into_iter().chain(step.commands);
        let lines = |it: ResolverFinding| {
            [format!("{}: {}", it.status.name(), it.text)].into_iter().chain(it.steps.into_iter().flat_map(lines))
        };
        of(facts).into_iter().flat_map(lines).collect::<Vec<_>>().join("\n")
    }

    #[test]
    fn the_install_command_is_advised_where_it_helps() {
        let refused = |refusal| SystemResolver { detected: Err(refusal), ..local_resolver() };
        let route = DnsRoute { domains: vec!["consul".parse().unwrap()], server: (LOOPBACK, 53).into() };
        let table = [
            (local_resolver(), "Configure it once", true),
            (SystemResolver { installed: Some(route), ..local_resolver() }, "consul to 127.0.0.1:53", true),
            (refused(ResolverRefusal::WindowsPort(8600)), "-dns-port=53", true),
            (refused(ResolverRefusal::UnknownResolver("named".into())), "named", false),
            (refused(ResolverRefusal::LostFile("# managed by Puppet".into())), "Puppet", false),
            (SystemResolver { first_has_name: true, ..local_resolver() }, "nsswitch.conf", false),
        ];
        for (resolver, expected, is_advised) in table {
            let text = words(&facts(8600, resolver));
            assert!(text.contains("\nfailed: ") && text.contains(expected), "{text}");
            assert_eq!(text.ends_with("\nsudo usher dns install -domain=corp -dns-port=8600"), is_advised, "{text}");
        }
    }

    #[test]
    fn a_server_that_denies_the_name_is_reported_even_if_the_lookup_succeeded() {
        let table: [(bool, &[[u8; 4]], &str); 4] = [
            (true, &[ROUTER], "failed: /etc/resolv.conf has \"options rotate\", so some queries go to 192.0.2.1"),
            (false, &[ROUTER], "warning: /etc/resolv.conf lists 192.0.2.1, which denies the name"),
            (true, &[LOOPBACK, ROUTER], "warning: /etc/resolv.conf lists 127.0.0.1, 192.0.2.1, which"),
            (true, &[], "applications do.\nnext: "),
        ];
        for (rotates, denying, expected) in table {
            let facts = facts(8600, SystemResolver { rotates, ..local_resolver() });
            let denying_servers = denying.iter().map(|address| IpAddr::from(*address)).collect();
            let text = words(&HostFacts { system_answer: Ok(vec![LOOPBACK.into()]), denying_servers, ..facts });
            assert!(text.contains(expected), "{text}");
        }
    }

    #[test]
    fn other_names_fail_the_check_only_if_the_relay_costs_them() {
        let fails = OtherNames::RelayFails((ROUTER, DNS_PORT).into());
        let table: [(_, &[IpAddr], _); 4] = [
            (OtherNames::Relayed, &[SHARED_ADDRESS.into()], "ok: The relay"),
            (OtherNames::Unanswered, &[SHARED_ADDRESS.into()], "warning: No name server"),
            (fails, &[SHARED_ADDRESS.into()], "failed: The name server 192.0.2.1"),
            (fails, &[LOOPBACK.into(), ROUTER.into()], "warning: The name server 192.0.2.1"),
        ];
        for (result, servers, expected) in table {
            let resolver = SystemResolver { other_names: Some(result), servers: servers.to_vec(), ..local_resolver() };
            let text = words(&facts(8600, resolver));
            assert!(text.starts_with(expected) && text.contains("ok: The agent"), "{text}");
        }
    }

    #[test]
    fn only_the_agents_addresses_count() {
        let facts = facts(53, SystemResolver { warnings: vec![ResolverWarning::Nscd], ..local_resolver() });
        let text = words(&HostFacts { system_answer: Ok(vec![ROUTER.into()]), ..facts.clone() });
        assert!(text.contains("failed: The system's resolver returns 192.0.2.1"), "{text}");
        let text = words(&HostFacts { system_answer: Ok(vec![LOOPBACK.into()]), ..facts });
        assert!(!text.contains("failed") && text.contains("warning: The agent is the first name server"), "{text}");
        assert!(text.contains("warning: nscd") && text.contains("curl http://web.service.corp:3000/"), "{text}");
    }
}
