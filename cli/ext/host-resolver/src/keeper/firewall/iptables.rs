//! The chains of iptables' table `filter`, as ufw and Docker use it.

use super::{FirewallChain, FirewallHook, FirewallRule, PROTOCOLS, RULE_COMMENT};
use crate::{hidden_servers::SHARED_ADDRESS, local_host::output_of, route::DNS_PORT, step::HostCommand};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum IptablesVariant {
    Nft,
    Legacy,
}

pub(super) async fn list_chains(variant: IptablesVariant) -> Vec<FirewallChain> {
    let Some(program) = find_program(variant).await else { return Vec::new() };
    let mut chains = Vec::new();
    for hook in [FirewallHook::Input, FirewallHook::Output] {
        let listing = output_of(&command(program, &format!("-S {}", chain_name(hook)))).await;
        chains.extend(listing.map(|listing| parse_chain(program, hook, &listing)));
    }
    chains
}

/// Some distributions have only one variant, under the plain name.
async fn find_program(variant: IptablesVariant) -> Option<&'static str> {
    let is_nft = variant == IptablesVariant::Nft;
    for program in [if is_nft { "iptables-nft" } else { "iptables-legacy" }, "iptables"] {
        let version = output_of(&HostCommand::new(program, &["--version"])).await;
        if version.is_ok_and(|version| version.contains("nf_tables") == is_nft) {
            return Some(program);
        }
    }
    None
}

fn parse_chain(program: &str, hook: FirewallHook, listing: &str) -> FirewallChain {
    let name = chain_name(hook);
    let own_rules = PROTOCOLS.map(|protocol| own_rule(hook, protocol));
    let parse_rule = |rule: &str| {
        if own_rules.iter().any(|own| own == rule) {
            FirewallRule::Own { deletion: command(program, &format!("-D {rule}")) }
        } else if rule.contains(" -j DROP") || rule.contains(" -j REJECT") {
            FirewallRule::Drop
        } else {
            FirewallRule::Other
        }
    };
    FirewallChain {
        drops_by_default: listing.lines().any(|line| line == format!("-P {name} DROP")),
        rules: listing.lines().filter_map(|line| line.strip_prefix("-A ")).map(parse_rule).collect(),
        insertions: own_rules.iter().map(|rule| command(program, &format!("-I {rule}"))).collect(),
    }
}

/// In the form in which iptables lists it.
fn own_rule(hook: FirewallHook, protocol: &str) -> String {
    let (name, side) = (chain_name(hook), if hook == FirewallHook::Input { 'd' } else { 's' });
    format!(
        "{name} -{side} {SHARED_ADDRESS}/32 -p {protocol} -m {protocol} --{side}port {DNS_PORT} -m comment --comment \
         {RULE_COMMENT} -j ACCEPT"
    )
}

fn chain_name(hook: FirewallHook) -> &'static str {
    match hook {
        FirewallHook::Input => "INPUT",
        FirewallHook::Output => "OUTPUT",
    }
}

/// It waits for the lock of another call.
fn command(program: &str, arguments: &str) -> HostCommand {
    HostCommand::new(program, &["-w"].into_iter().chain(arguments.split(' ')).collect::<Vec<_>>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rule_behind_one_that_drops_is_moved() {
        let own = "INPUT -d 169.254.86.53/32 -p udp -m udp --dport 53 -m comment --comment usher-dns -j ACCEPT";
        let listing = format!("-P INPUT DROP\n-A INPUT -j ufw-input\n-A INPUT -i docker0 -j DROP\n-A {own}\n");
        let chain = parse_chain("iptables", FirewallHook::Input, &listing);
        assert!(chain.drops_by_default);
        assert!(matches!(chain.rules[..], [FirewallRule::Other, FirewallRule::Drop, FirewallRule::Own { .. }]));
        let commands: Vec<_> = chain.opening().iter().map(ToString::to_string).collect();
        let expected = [format!("-D {own}"), format!("-I {own}"), format!("-I {}", own.replace("udp", "tcp"))];
        assert_eq!(commands, expected.map(|arguments| format!("iptables -w {arguments}")));
        assert_eq!(parse_chain("iptables", FirewallHook::Output, "-P OUTPUT ACCEPT\n").opening(), []);
    }
}
