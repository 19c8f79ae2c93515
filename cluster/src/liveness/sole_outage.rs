//! Tells from gossip whether a host that reaches no server is the only one. Pure.

use tokio::time::Instant;
use usher_gossip::membership::{Member, MemberList, MemberStatus};
use usher_model::TagKey;

use super::{hold_back::HoldBackOptions, record::has_tag, times::SETTLING_TIME};

/// Waits until [`is_sole_outage`] has held for some time. After a server has come or gone, the other hosts need that time to
/// say that they are cut off, too.
#[derive(Debug, Default)]
pub(crate) struct SoleOutage {
    since: Option<Instant>,
    is_confirmed: bool,
}

impl SoleOutage {
    pub(crate) fn observe(&mut self, is_sole: bool, now: Instant) {
        self.since = is_sole.then(|| self.since.unwrap_or(now));
        self.is_confirmed = self.since.is_some_and(|since| now >= since + SETTLING_TIME);
    }

    pub(crate) fn is_confirmed(&self) -> bool {
        self.is_confirmed
    }
}

/// Whether the servers probably work for all hosts but the one with this name, which reaches none.
pub(crate) fn is_sole_outage(members: &MemberList, own_name: &str, rule: HoldBackOptions) -> bool {
    let is_alive = |member: &Member| member.status == MemberStatus::Alive;
    let mut peers = members.iter().filter(|member| member.name != own_name && !member.is_server());
    if members.servers().iter().any(is_alive) {
        return !peers.any(|peer| has_tag(peer, TagKey::CutOff));
    }
    // A host that hears nobody is more likely cut off itself, unless there are too few others to tell.
    let failed = members.iter().filter(|member| member.status == MemberStatus::Failed && !member.is_server()).count();
    !peers.any(is_alive) && failed >= rule.min_hosts
}

#[cfg(test)]
mod tests {
    use usher_gossip::membership::{
        MemberInfo,
        MemberStatus::{Alive, Failed, Left},
    };

    use super::*;

    #[test]
    fn an_interruption_begins_the_wait_again() {
        let start = Instant::now();
        let mut outage = SoleOutage::default();
        for (second, is_sole, is_confirmed) in [
            (0, true, false),
            (9, true, false),
            (10, true, true),
            (11, false, false),
            (12, true, false),
            (22, true, true),
        ] {
            outage.observe(is_sole, start + std::time::Duration::from_secs(second));
            assert_eq!(outage.is_confirmed(), is_confirmed, "{second}");
        }
    }

    #[test]
    fn an_outage_that_another_host_shares_is_not_sole() {
        for (server, peers, cut_off_peers, expected) in [
            (Alive, vec![], 0, true),
            (Alive, vec![Alive, Alive], 0, true),
            (Alive, vec![Alive, Alive], 1, false),
            (Alive, vec![Failed, Alive], 1, true),
            (Failed, vec![Failed, Failed, Failed, Alive], 0, false),
            (Failed, vec![Failed, Failed, Failed], 0, true),
            (Failed, vec![Failed, Failed, Left], 0, false),
        ] {
            let member = |name: String, status, tags: &[(TagKey, &str)]| {
                let tags = tags.iter().copied().collect();
                Member::from(MemberInfo { name, address: [10, 0, 0, 1].into(), port: 1, tags, status })
            };
            let cut_off = [(TagKey::CutOff, "1")];
            let peer = |(rank, status): (usize, &MemberStatus)| {
                member(format!("peer{rank}"), *status, if rank < cut_off_peers { &cut_off } else { &[] })
            };
            let others =
                [member("own".into(), Alive, &cut_off), member("server".into(), server, &[(TagKey::Role, "consul")])];
            let members = peers.iter().enumerate().map(peer).chain(others).collect();
            let found = is_sole_outage(&members, "own", HoldBackOptions::default());
            assert_eq!(found, expected, "{server:?} {peers:?} {cut_off_peers}");
        }
    }
}
