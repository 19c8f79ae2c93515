//! Opens the host's firewall for the relay's shared address, and for nothing else.
//!
//! A container's queries to a name server are forwarded, and its engine permits that. Those to the relay are input. A packet has to
//! pass every chain at that hook, so each one that has rules, or drops by default, gets rules of its own. The relay itself turns other hosts away.

mod iptables;
mod nftables;

use std::{fs, future::pending, time::Duration};

use tokio::time::{sleep, timeout};
use usher_platform::net::NetlinkEvents;

use self::iptables::IptablesVariant;
use crate::{executor::CommandFailure, local_host::output_of, step::HostCommand};

/// The comment of each rule.
const RULE_COMMENT: &str = "usher-dns";
/// Lists the tables of legacy iptables, which reports no changes.
const LEGACY_TABLES: &str = "/proc/net/ip_tables_names";
/// Interval at which that is polled.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// Time for which events are gathered, and the shortest time between two readings of the rules.
const GATHERING_TIME: Duration = Duration::from_millis(20);
const MIN_PAUSE: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FirewallHook {
    Input,
    Output,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PacketKind {
    Query,
    Response,
}

impl FirewallHook {
    /// The packets that pass this hook, with their protocols. Many hosts keep their own users from link-local addresses.
    fn packets(self) -> Vec<(PacketKind, &'static str)> {
        let kinds: &[_] =
            if self == Self::Input { &[PacketKind::Query] } else { &[PacketKind::Query, PacketKind::Response] };
        kinds.iter().flat_map(|kind| [(*kind, "udp"), (*kind, "tcp")]).collect()
    }
}

/// A chain, with the commands that change it.
#[derive(Debug)]
struct FirewallChain {
    drops_by_default: bool,
    rules: Vec<FirewallRule>,
    /// Put the relay's rules first, one for each of [`FirewallHook::packets`].
    insertions: Vec<HostCommand>,
}

#[derive(Debug)]
enum FirewallRule {
    Own {
        deletion: HostCommand,
    },
    /// It may drop the relay's packets.
    Drop,
    /// It may jump to a chain that drops. Some programs keep such a rule first, so the relay's need not stand before it.
    Other,
}

impl FirewallChain {
    fn opening(&self) -> Vec<HostCommand> {
        let effective = self.rules.iter().take_while(|rule| !matches!(rule, FirewallRule::Drop));
        let is_open =
            effective.filter(|rule| matches!(rule, FirewallRule::Own { .. })).count() >= self.insertions.len();
        if is_open || !self.drops_by_default && self.rules.is_empty() {
            return Vec::new();
        }
        [self.closing(), self.insertions.clone()].concat()
    }

    fn closing(&self) -> Vec<HostCommand> {
        let deletion = |rule: &FirewallRule| match rule {
            FirewallRule::Own { deletion } => Some(deletion.clone()),
            FirewallRule::Drop | FirewallRule::Other => None,
        };
        self.rules.iter().filter_map(deletion).collect()
    }
}

/// Tells when the rules may have changed.
pub(super) struct FirewallChanges(Option<NetlinkEvents>);

impl FirewallChanges {
    /// Must be called before the rules are read.
    pub(super) fn subscribe() -> Self {
        Self(NetlinkEvents::of_firewall())
    }

    pub(super) async fn next(&mut self) {
        sleep(MIN_PAUSE).await;
        loop {
            if timeout(POLL_INTERVAL, self.next_event()).await.is_ok() || has_legacy_filter() {
                return;
            }
        }
    }

    async fn next_event(&mut self) {
        let Some(events) = &self.0 else { return pending().await };
        if let Err(error) = events.wait(GATHERING_TIME).await {
            tracing::error!(target: "agent.keeper", %error, "Cannot read the changes of the firewall");
            *self = Self::subscribe();
        }
    }
}

/// Adds the relay's rules where they are missing. It fails for a chain that a program such as firewalld owns, and may fail during a
/// reload, whose end is a further change.
pub(super) async fn open_firewall() -> Result<(), CommandFailure> {
    change_chains(FirewallChain::opening).await
}

/// Removes the relay's rules.
pub async fn close_firewall() -> Result<(), CommandFailure> {
    change_chains(FirewallChain::closing).await
}

/// A chain that cannot be changed does not keep the others from it.
async fn change_chains(commands_for: fn(&FirewallChain) -> Vec<HostCommand>) -> Result<(), CommandFailure> {
    let mut result = Ok(());
    for command in list_chains().await.iter().flat_map(commands_for) {
        result = result.and(output_of(&command).await.map(drop));
    }
    result
}

/// A listing fails if the program is missing, or the kernel lacks its kind of firewall.
async fn list_chains() -> Vec<FirewallChain> {
    let of_nft_variant = iptables::list_chains(IptablesVariant::Nft).await;
    let of_nftables = nftables::list_chains(!of_nft_variant.is_empty()).await;
    // Its listing would load the table.
    let legacy = if has_legacy_filter() { iptables::list_chains(IptablesVariant::Legacy).await } else { Vec::new() };
    [of_nft_variant, of_nftables, legacy].into_iter().flatten().collect()
}

fn has_legacy_filter() -> bool {
    fs::read_to_string(LEGACY_TABLES).is_ok_and(|tables| tables.lines().any(|name| name == "filter"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rules_stand_before_the_first_that_drops_and_only_where_one_can() {
        let table = [
            (false, "", ""),
            (true, "", "insert insert"),
            (false, "jump", "insert insert"),
            (true, "jump own own drop", ""),
            (true, "own", "delete insert insert"),
            (false, "drop own own", "delete delete insert insert"),
        ];
        for (drops_by_default, rules, expected) in table {
            let rule = |word| match word {
                "own" => FirewallRule::Own { deletion: HostCommand::new("delete", &[]) },
                "drop" => FirewallRule::Drop,
                _ => FirewallRule::Other,
            };
            let (rules, insertions) =
                (rules.split_whitespace().map(rule).collect(), vec![HostCommand::new("insert", &[]); 2]);
            let chain = FirewallChain { drops_by_default, rules, insertions };
            let commands: Vec<_> = chain.opening().iter().map(ToString::to_string).collect();
            assert_eq!(commands.join(" "), expected, "{chain:?}");
        }
    }
}
