//! Members that are servers, recognised by their tags. Pure.

use std::net::SocketAddr;

use usher_catalog::command::{Command, CommandRefusal};
use usher_gossip::membership::{self, Member, MemberPhase, MemberStatus};
use usher_model::{NodeId, TagKey};

/// A server as gossip knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ServerMember {
    pub(crate) name: String,
    pub(crate) node_id: NodeId,
    pub(crate) datacenter: String,
    pub(crate) address: SocketAddr,
    /// Number of servers it expects for a bootstrap; 0 if it does not bootstrap.
    pub(crate) bootstrap_expect: u32,
    /// Whether it bootstraps alone.
    pub(crate) bootstrap: bool,
    /// Version of Consul whose API it has.
    pub(crate) version: String,
    /// Generation of the commands it knows ([`Command::GENERATION`]).
    pub(crate) command_generation: u32,
    pub(crate) has_acl: bool,
    /// Whether its access control allows requests without a token, by its default policy or because it is not enforced.
    pub(crate) acl_allows: bool,
    pub(crate) status: MemberStatus,
    /// Whether it has announced its stop, and is within its restart grace.
    pub(crate) is_restarting: bool,
}

impl ServerMember {
    /// The server of a member, if its tags include a port.
    pub(crate) fn of(member: &Member) -> Option<Self> {
        let address = member.server_address()?;
        let tag = |key| member.tags.get(key).unwrap_or_default();
        Some(Self {
            name: member.name.clone(),
            node_id: tag(TagKey::Id).into(),
            datacenter: tag(TagKey::Datacenter).to_owned(),
            address,
            bootstrap_expect: tag(TagKey::Expect).parse().unwrap_or(0),
            bootstrap: tag(TagKey::Bootstrap) == "1",
            version: membership::api_version(tag(TagKey::Build)).to_owned(),
            command_generation: tag(TagKey::Commands).parse().unwrap_or(0),
            has_acl: !matches!(tag(TagKey::Acls), "" | "0"),
            acl_allows: tag(TagKey::AclAllows) == "1",
            status: member.status,
            is_restarting: matches!(member.phase(), MemberPhase::Restarting(_)),
        })
    }

    /// Whether it is alive.
    pub(crate) fn is_alive(&self) -> bool {
        self.status == MemberStatus::Alive
    }
}

/// Refuses a command that one of the servers does not know, since that server would stop at its log entry. Failed
/// servers count, because they may come back with the same version.
pub(crate) fn check_servers_know(
    command: &Command,
    servers: impl FnOnce() -> Vec<ServerMember>,
) -> Result<(), CommandRefusal> {
    command.needed_generation().map_or(Ok(()), |needed| require_generation(needed, &servers()))
}

fn require_generation(needed: u32, servers: &[ServerMember]) -> Result<(), CommandRefusal> {
    let old = servers.iter().find(|server| server.status != MemberStatus::Left && server.command_generation < needed);
    old.map_or(Ok(()), |old| {
        let name = &old.name;
        Err(CommandRefusal::Invalid(format!(
            "server {name:?} has an older version, which does not support this: upgrade it first"
        )))
    })
}

#[cfg(test)]
mod tests {
    use usher_gossip::membership::MemberInfo;

    use super::*;

    fn member(tags: &[(TagKey, &str)]) -> Member {
        Member::from(MemberInfo {
            name: "n1".to_owned(),
            address: "10.0.0.1".parse().unwrap(),
            port: 8301,
            tags: tags.iter().copied().collect(),
            status: MemberStatus::Alive,
        })
    }

    #[test]
    fn tags_make_a_server_or_not() {
        let server = ServerMember::of(&member(&[
            (TagKey::Role, "consul"),
            (TagKey::ServerPort, "8300"),
            (TagKey::Id, "u"),
            (TagKey::Datacenter, "dc1"),
            (TagKey::Expect, "3"),
            (TagKey::Build, "1.9.2:abc"),
        ]))
        .unwrap();
        assert_eq!(server.address, "10.0.0.1:8300".parse().unwrap());
        assert_eq!((server.bootstrap_expect, server.bootstrap, server.version.as_str()), (3, false, "1.9.2"));
        for tags in [
            &[(TagKey::Role, "node"), (TagKey::ServerPort, "8300")][..],
            &[(TagKey::Role, "consul")],
            &[(TagKey::Role, "consul"), (TagKey::ServerPort, "0")],
            &[(TagKey::Role, "consul"), (TagKey::ServerPort, "70000")],
        ] {
            assert_eq!(ServerMember::of(&member(tags)), None, "{tags:?}");
        }
    }

    #[test]
    fn commands_unknown_to_an_older_server_are_refused() {
        let server = |commands, status| {
            let tags = [(TagKey::Role, "consul"), (TagKey::ServerPort, "8300"), (TagKey::Commands, commands)];
            ServerMember { status, ..ServerMember::of(&member(&tags)).unwrap() }
        };
        let own = server("10", MemberStatus::Alive);
        for (status, is_asked) in
            [(MemberStatus::Alive, true), (MemberStatus::Failed, true), (MemberStatus::Left, false)]
        {
            let servers = [own.clone(), server("9", status)];
            assert!(require_generation(9, &servers).is_ok());
            assert_eq!(require_generation(10, &servers).is_err(), is_asked, "{status:?}");
        }
    }

    #[test]
    fn a_server_with_its_own_version_has_consuls_api() {
        let server = ServerMember::of(&member(&[
            (TagKey::Role, "consul"),
            (TagKey::ServerPort, "8300"),
            (TagKey::Build, "0.1.0:"),
        ]))
        .unwrap();
        assert_eq!(server.version, membership::API_VERSION);
    }
}
