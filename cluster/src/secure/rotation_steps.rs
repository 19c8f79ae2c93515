//! What a rotation needs, whom it waits for, and whom it leaves out. Pure.

use std::collections::{BTreeMap, BTreeSet};

use usher_catalog::{
    CatalogState,
    acl::AclToken,
    rotation::{RotationChange, RotationPhase, RunningRotation},
};
use usher_gossip::membership::{Member, MemberStatus};
use usher_model::{FoldedName, api::RotationPlan};

use super::member_security::MemberSecurity;

/// Names of agents, with the reason why a rotation waits for each.
pub(crate) type WaitingFor = BTreeMap<String, String>;

/// Whether a rotation waits for this member in this phase. Servers that are down would be locked out, hosts may return.
pub(crate) fn is_awaited(member: &Member, phase: RotationPhase, state: &CatalogState) -> bool {
    match phase {
        RotationPhase::Servers => member.is_server() && member.status != MemberStatus::Left,
        _ => !member.is_server() && member.status == MemberStatus::Alive && state.revocation(&member.name).is_none(),
    }
}

/// Why a member does not have the secrets yet whose authority has this hash; `None` if it has them.
pub(crate) fn lack_of(member: &MemberSecurity, authority: &str) -> Option<String> {
    match &member.settings {
        Ok(settings) if authority == if member.is_server { &settings.signer } else { &settings.authorities } => None,
        Ok(settings) if settings.problem.is_empty() => Some("it has the old secrets".to_owned()),
        Ok(settings) => Some(settings.problem.clone()),
        Err(reason) => Some(reason.clone()),
    }
}

/// The command that ends a rotation.
pub(crate) fn finish(rotation: &RunningRotation, members: &[Member], now: u64) -> RotationChange {
    let failed = members.iter().filter(|member| !member.is_server() && member.status == MemberStatus::Failed);
    RotationChange::Finish { id: rotation.id, now, failed: failed.map(|member| member.name.clone()).collect() }
}

/// Refuses to begin while a server would be left out.
pub(crate) fn require_all_servers(servers: &[MemberSecurity], datacenters: usize) -> Result<(), String> {
    if datacenters > 1 {
        return Err("the servers of several datacenters trust each other through their CA: replace it by hand, as \
                    docs/tls.md describes"
            .to_owned());
    }
    for MemberSecurity { name, settings, .. } in servers {
        let advice =
            |reason| format!("server {name}: {reason}. Start it, upgrade it, or run `usher force-leave {name}`");
        if settings.as_ref().map_err(advice)?.signer.is_empty() {
            return Err(format!("server {name} was not secured with -secure, and cannot install new secrets"));
        }
    }
    Ok(())
}

/// What a rotation of all secrets would leave to the operator if it ended now.
pub(crate) fn plan(state: &CatalogState, members: &[Member], has_grace: bool) -> RotationPlan {
    let tokens = state.tokens().value;
    let with_token = tokens.iter().filter_map(|token| {
        token.host().or(token.as_ticket().filter(|ticket| ticket.is_for_return).map(|ticket| ticket.node))
    });
    // The others share a token. One that has left may be the lost one, which nothing tells from those that were stopped.
    let mut may_return: BTreeMap<FoldedName, bool> = with_token.map(|host| (host.into(), true)).collect();
    let mut plan = RotationPlan::default();
    for member in members {
        let name = FoldedName::new(&member.name);
        match member.status {
            MemberStatus::Left if member.is_server() => plan.former_servers.push(member.name.clone()),
            _ if member.is_server() || state.revocation(&name).is_some() => {}
            MemberStatus::Alive => _ = may_return.remove(&name),
            status => _ = may_return.entry(name).or_insert(status == MemberStatus::Failed),
        }
    }
    for (host, may_return) in may_return {
        if may_return && has_grace { &mut plan.returning } else { &mut plan.locked_out }.push(host.to_string());
    }
    plan.tickets = tokens.iter().filter(|token| token.as_ticket().is_some_and(|ticket| !ticket.is_for_return)).count();
    plan
}

/// The tokens that a rotation leaves valid, with their descriptions. `own` are the fingerprints of those that it replaces.
pub(crate) fn other_tokens(state: &CatalogState, own: &BTreeSet<String>) -> BTreeMap<String, String> {
    let stays = |token: &AclToken| {
        token.accessor != AclToken::ANONYMOUS && !token.is_about_hosts() && !own.contains(&token.secret.fingerprint())
    };
    let tokens = state.tokens().value.into_iter().filter(|token| stays(token));
    tokens.map(|token| (token.accessor.to_string(), token.description.clone())).collect()
}

#[cfg(test)]
mod tests {
    use usher_catalog::{ChangeSet, acl::AclChange, command::Command};
    use usher_gossip::membership::MemberInfo;
    use usher_model::{TagKey, api::SecuritySettings};
    use uuid::Uuid;

    use super::*;

    fn reporting(name: &str, is_server: bool, signer: &str, authorities: &str) -> MemberSecurity {
        let settings =
            SecuritySettings { signer: signer.into(), authorities: authorities.into(), ..Default::default() };
        let status = MemberStatus::Alive;
        MemberSecurity { name: name.to_owned(), is_server, status, settings: Ok(settings), clock_ahead: 0 }
    }

    #[test]
    fn no_server_is_left_out() {
        let servers = |second: MemberSecurity| [reporting("s1", true, "a", "a"), second];
        assert_eq!(require_all_servers(&servers(reporting("s2", true, "b", "ab")), 1), Ok(()));
        let down = MemberSecurity { settings: Err("it is down".to_owned()), ..reporting("s2", true, "", "") };
        for (servers, datacenters, problem) in [
            (servers(down), 1, "server s2: it is down"),
            (servers(reporting("s2", true, "", "a")), 1, "s2 was not secured"),
            (servers(reporting("s2", true, "a", "a")), 2, "several datacenters"),
        ] {
            let refused = require_all_servers(&servers, datacenters).unwrap_err();
            assert!(refused.contains(problem), "{refused}");
        }
    }

    #[test]
    fn servers_are_ready_once_they_sign_and_hosts_once_they_trust_the_new_authority_alone() {
        let is_ready =
            |is_server, signer, trusted| lack_of(&reporting("a", is_server, signer, trusted), "new").is_none();
        assert!(is_ready(true, "new", "both") && is_ready(false, "", "new"));
        assert!(!is_ready(true, "old", "new") && !is_ready(false, "", "old"));
    }

    #[test]
    fn every_host_that_is_not_up_is_named() {
        let mut state = CatalogState::default();
        let tokens = ["up", "stopped", "forgotten"].map(|host| AclToken::for_host(host, "dc1", host.into()));
        for (index, token) in (1..).zip(tokens.into_iter().chain([AclToken::new_revocation("lost")])) {
            let token =
                Box::new(AclToken { accessor: Uuid::new_v4(), secret: index.to_string().as_str().into(), ..token });
            state.apply(index, Command::Access(AclChange::CreateToken(token)), &mut ChangeSet::default()).unwrap();
        }
        let member = |(name, status): (&str, _)| {
            let (address, tags) = ("10.0.0.1".parse().unwrap(), [(TagKey::Role, "node")].into_iter().collect());
            Member::from(MemberInfo { name: name.to_owned(), address, port: 8301, tags, status })
        };
        let members = [
            ("up", MemberStatus::Alive),
            ("stopped", MemberStatus::Left),
            ("lost", MemberStatus::Failed),
            ("shares-failed", MemberStatus::Failed),
            ("shares-left", MemberStatus::Left),
        ];
        let [with_grace, without] = [true, false].map(|has_grace| plan(&state, &members.map(member), has_grace));
        assert_eq!(with_grace.returning, ["forgotten", "shares-failed", "stopped"]);
        assert_eq!(with_grace.locked_out, ["shares-left"]);
        assert_eq!((without.returning.len(), without.locked_out.len()), (0, 4));
    }
}
