//! The chains of nftables, as `/etc/nftables.conf` and firewalld make them (libnftables-json(5)).

use serde::Deserialize;
use serde_json::{Value, json};

use super::{FirewallChain, FirewallHook, FirewallRule, PacketKind, RULE_COMMENT};
use crate::{detection::SHARED_ADDRESS, local_host::output_of, route::DNS_PORT, step::HostCommand};

/// iptables refuses to work with one of its tables if another program has added a rule that it cannot read.
const IPTABLES_TABLES: [&str; 4] = ["mangle", "nat", "raw", "security"];

/// Only a base chain has the last three fields.
#[derive(Debug, Deserialize)]
struct BaseChain {
    family: String,
    table: String,
    name: String,
    #[serde(rename = "type")]
    kind: String,
    hook: String,
    policy: String,
}

#[derive(Debug, Deserialize)]
struct ListedRule {
    handle: u64,
    #[serde(default)]
    comment: String,
    #[serde(default)]
    expr: Vec<Value>,
}

/// `has_iptables` leaves the table `filter` to that program.
pub(super) async fn list_chains(has_iptables: bool) -> Vec<FirewallChain> {
    let listing =
        output_of(&HostCommand::new("nft", &["--json", "--terse", "list", "chains"])).await.unwrap_or_default();
    let mut chains = Vec::new();
    for chain in objects::<BaseChain>(&listing, "chain") {
        let Some(hook) = chain.hook_to_open(has_iptables) else { continue };
        let identity = json!({"family": chain.family, "table": chain.table, "name": chain.name});
        let rules = output_of(&command(json!({"list": {"chain": identity}}))).await;
        chains.extend(rules.map(|rules| chain.with_rules(hook, &rules)));
    }
    chains
}

impl BaseChain {
    fn hook_to_open(&self, has_iptables: bool) -> Option<FirewallHook> {
        let is_of_iptables = self.family == "ip"
            && matches!(self.name.as_str(), "INPUT" | "OUTPUT")
            && (IPTABLES_TABLES.contains(&self.table.as_str()) || has_iptables && self.table == "filter");
        if is_of_iptables || self.kind != "filter" || !matches!(self.family.as_str(), "ip" | "inet") {
            return None;
        }
        match self.hook.as_str() {
            "input" => Some(FirewallHook::Input),
            "output" => Some(FirewallHook::Output),
            _ => None,
        }
    }

    fn with_rules(&self, hook: FirewallHook, listing: &str) -> FirewallChain {
        let (family, table, chain) = (&self.family, &self.table, &self.name);
        let classify = |ListedRule { handle, comment, expr }| {
            if comment == RULE_COMMENT {
                let rule = json!({"family": family, "table": table, "chain": chain, "handle": handle});
                FirewallRule::Own { deletion: command(json!({"delete": {"rule": rule}})) }
            } else if expr.iter().any(|it| it.get("drop").or(it.get("reject")).is_some()) {
                FirewallRule::Drop
            } else {
                FirewallRule::Other
            }
        };
        let insertion = |(kind, protocol)| {
            let (address, port) = if kind == PacketKind::Query { ("daddr", "dport") } else { ("saddr", "sport") };
            let expr = [
                equals("ip", address, json!(SHARED_ADDRESS)),
                equals(protocol, port, json!(DNS_PORT)),
                json!({"accept": null}),
            ];
            let rule = json!({"family": family, "table": table, "chain": chain, "comment": RULE_COMMENT, "expr": expr});
            command(json!({"insert": {"rule": rule}}))
        };
        FirewallChain {
            drops_by_default: self.policy == "drop",
            rules: objects(listing, "rule").into_iter().map(classify).collect(),
            insertions: hook.packets().into_iter().map(insertion).collect(),
        }
    }
}

fn equals(protocol: &str, field: &str, value: Value) -> Value {
    json!({"match": {"op": "==", "left": {"payload": {"protocol": protocol, "field": field}}, "right": value}})
}

/// As JSON, the names of tables and chains need no quoting. `--terse` keeps nft from fetching the elements of sets.
fn command(command: Value) -> HostCommand {
    HostCommand::new("nft", &["--json", "--terse", &json!({"nftables": [command]}).to_string()])
}

/// The objects of one type in a listing that have the fields of `T`.
fn objects<T: for<'de> Deserialize<'de>>(listing: &str, kind: &str) -> Vec<T> {
    let listing: Value = serde_json::from_str(listing).unwrap_or_default();
    let all = listing.get("nftables").and_then(Value::as_array).into_iter().flatten();
    all.filter_map(|object| T::deserialize(object.get(kind)?).ok()).collect()
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn chain(family: &str, table: &str, name: &str, hook: &str) -> BaseChain {
        let chain =
            json!({"family": family, "table": table, "name": name, "type": "filter", "hook": hook, "policy": "drop"});
        let regular = json!({"family": family, "table": table, "name": "regular"});
        let mut chains = objects(&json!({"nftables": [{"chain": chain}, {"chain": regular}]}).to_string(), "chain");
        assert_eq!(chains.len(), 1);
        chains.remove(0)
    }

    #[test]
    fn the_chains_of_iptables_are_left_to_it() {
        for (chain, has_iptables, expected) in [
            (chain("inet", "firewalld", "filter_INPUT", "input"), true, Some(FirewallHook::Input)),
            (chain("ip", "filter", "out", "output"), true, Some(FirewallHook::Output)),
            (chain("ip", "filter", "INPUT", "input"), false, Some(FirewallHook::Input)),
            (chain("ip", "filter", "INPUT", "input"), true, None),
            (chain("ip", "mangle", "INPUT", "input"), false, None),
            (chain("ip6", "site", "input", "input"), true, None),
            (chain("inet", "site", "forward", "forward"), true, None),
        ] {
            assert_eq!(chain.hook_to_open(has_iptables), expected, "{chain:?}");
        }
    }

    #[test]
    fn only_the_relays_rules_are_deleted() {
        let listing = json!({"nftables": [
            {"rule": {"handle": 4, "expr": [{"jump": {"target": "site"}}]}},
            {"rule": {"handle": 5, "comment": "site", "expr": [{"counter": null}, {"drop": null}]}},
            {"rule": {"handle": 6, "comment": "usher-dns", "expr": [{"accept": null}]}},
        ]});
        let chain = chain("inet", "a b", "in", "input").with_rules(FirewallHook::Input, &listing.to_string());
        assert!(chain.drops_by_default);
        assert_matches!(chain.rules[..], [FirewallRule::Other, FirewallRule::Drop, FirewallRule::Own { .. }]);
        let rule = json!({"family": "inet", "table": "a b", "chain": "in", "handle": 6});
        assert_eq!(chain.closing(), [command(json!({"delete": {"rule": rule}}))]);
    }
}
