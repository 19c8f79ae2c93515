//! The chains of iptables' table `filter`, as ufw and Docker use it.

use super::{FirewallChain, FirewallHook, FirewallRule, PacketKind, RULE_COMMENT};
use crate::{detection::SHARED_ADDRESS, local_host::output_of, route::DNS_PORT, step::HostCommand};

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
    let own_rules: Vec<_> = hook.packets().into_iter().map(|(kind, protocol)| own_rule(name, kind, protocol)).collect();
    let parse_rule = |rule: &str| {
        if own_rules.iter().any(|own| own == rule) {
            FirewallRule::Own { deletion: command(program, &format!("-D {rule}")) }
        } else if may_drop_dns(rule) {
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

/// Rules are also deleted by their numbers, so the relay's are not moved for one that is about another port, or bans one host.
fn may_drop_dns(rule: &str) -> bool {
    let words: Vec<&str> = rule.split(' ').collect();
    let is_narrow = |words: &[&str]| match *words {
        ["!", ..] => false,
        [_, "--dport" | "--dports", ports] => {
            ports.split(',').all(|port| port.parse().is_ok_and(|it: u16| it != DNS_PORT))
        }
        [_, "-s", source] => source.ends_with("/32"),
        _ => false,
    };
    (rule.contains(" -j DROP") || rule.contains(" -j REJECT")) && !words.windows(3).any(is_narrow)
}

/// In the form in which iptables lists it.
fn own_rule(name: &str, kind: PacketKind, protocol: &str) -> String {
    let side = if kind == PacketKind::Query { 'd' } else { 's' };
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
    use std::assert_matches;

    use super::*;

    #[test]
    fn a_rule_behind_one_that_drops_is_moved() {
        let own = "INPUT -d 169.254.86.53/32 -p udp -m udp --dport 53 -m comment --comment usher-dns -j ACCEPT";
        let listing = format!("-P INPUT DROP\n-A INPUT -j ufw-input\n-A INPUT -i docker0 -j DROP\n-A {own}\n");
        let chain = parse_chain("iptables", FirewallHook::Input, &listing);
        assert!(chain.drops_by_default);
        assert_matches!(chain.rules[..], [FirewallRule::Other, FirewallRule::Drop, FirewallRule::Own { .. }]);
        let commands: Vec<_> = chain.opening().iter().map(ToString::to_string).collect();
        let expected = [format!("-D {own}"), format!("-I {own}"), format!("-I {}", own.replace("udp", "tcp"))];
        assert_eq!(commands, expected.map(|arguments| format!("iptables -w {arguments}")));
        assert_eq!(parse_chain("iptables", FirewallHook::Output, "-P OUTPUT ACCEPT\n").opening(), []);
    }

    #[test]
    fn only_a_rule_that_can_concern_the_relay_counts_as_dropping() {
        for (conditions, expected) in [
            ("-d 169.254.0.0/16 -m owner ! --uid-owner 0", true),
            ("-p udp -m multiport --dports 53,123", true),
            ("-p udp -m udp --dport 1:1023", true),
            ("-p tcp -m tcp ! --dport 22", true),
            ("-s 172.17.0.0/16", true),
            ("-p tcp -m tcp --dport 80", false),
            ("-s 192.0.2.9/32", false),
        ] {
            assert_eq!(may_drop_dns(&format!("OUTPUT {conditions} -j REJECT")), expected, "{conditions}");
        }
    }

    #[test]
    fn queries_and_responses_may_leave() {
        let opening = parse_chain("iptables", FirewallHook::Output, "-P OUTPUT DROP\n").opening();
        let matches: Vec<_> =
            opening.iter().map(|it| format!("{} {} {}", it.arguments[3], it.arguments[6], it.arguments[9])).collect();
        assert_eq!(matches, ["-d udp --dport", "-d tcp --dport", "-s udp --sport", "-s tcp --sport"]);
    }
}
