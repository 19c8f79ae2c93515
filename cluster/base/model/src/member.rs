//! The tags that a member of a gossip pool advertises, and its role.
//!
//! Tags travel as texts, with Consul's names where it has the tag. An agent passes on the tags and roles that it does not know.

macro_rules! tag_keys {
    ($($(#[$about:meta])+ $variant:ident = $text:literal,)+) => {
        /// The key of a member's tag. A flag has the value `1`, or is missing.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum TagKey { $($(#[$about])+ $variant,)+ }

        impl TagKey {
            #[cfg(test)]
            const ALL: &[Self] = &[$(Self::$variant),+];

            /// The key in gossip and in the API.
            #[inline]
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $text,)+ }
            }
        }
    };
}

tag_keys! {
    /// Its [`MemberRole`].
    Role = "role",
    /// The UUID of its node.
    Id = "id",
    /// The name of its datacenter.
    Datacenter = "dc",
    /// Consul's network segment, which is empty.
    Segment = "segment",
    /// The ID of its cluster.
    Cluster = "cluster",
    /// The ID of its host's current boot.
    Boot = "boot",
    /// `API_VERSION:usher-VERSION`.
    Build = "build",
    /// The generation of the commands that it knows.
    Commands = "commands",
    /// The version of Consul's protocol.
    Protocol = "vsn",
    /// The oldest such version.
    ProtocolMin = "vsn_min",
    /// The newest such version.
    ProtocolMax = "vsn_max",
    /// `1` with ACLs, and `0` without.
    Acls = "acls",
    /// How long others try to reach a client agent after it has failed.
    ReconnectTimeout = "rc_tm",

    /// A server's port for Raft and RPC.
    ServerPort = "port",
    /// A server's port in the WAN pool.
    WanJoinPort = "wan_join_port",
    /// A server's version of Raft's protocol.
    RaftProtocol = "raft_vsn",
    /// Flag of a server that bootstraps alone.
    Bootstrap = "bootstrap",
    /// The number of servers that a server expects for a bootstrap.
    Expect = "expect",
    /// Flag of a server whose ACLs allow requests without a token.
    AclAllows = "acl_allows",
    /// Flag of a server that signs its zone.
    Dnssec = "dnssec",
    /// Flag of a server that takes over no client agents of another cluster, until a restore or an operator confirms its own.
    Unconfirmed = "unconfirmed",
    /// Flag of a server that is told to await a restore, and so joins no running cluster.
    AwaitsRestore = "awaits_restore",
    /// Flag of a leader that holds back.
    HoldsBack = "holds_back",
    /// On a new leader, the server address of the former one while that is silent.
    Deposed = "deposed",

    /// The restart grace of a process that has not come up yet.
    Starting = "starting",
    /// The restart grace of a member that has announced its stop. It is `0s` if there is none.
    Stopping = "stopping",
    /// Flag of a member that reaches others, but receives nothing at its advertised address. They list it as failed.
    Unreachable = "unreachable",
    /// Flag of a client agent that reaches no server, although gossip has one as alive.
    CutOff = "cut_off",
    /// The names of its conditions, separated by commas.
    Conditions = "conditions",
    /// Flag of a member that can prove its gossip key at the server port.
    KeyProof = "key_proof",
    /// Flag of a member that knows signed leaves.
    SignedLeave = "signed_leave",
    /// A server's signature for its leave, in Base64.
    LeaveSignature = "leave_signature",

    /// In an outage, the states of its instances.
    Instances = "instances",
    /// In an outage, its instances that are out of service, if their states do not fit.
    Unreported = "unreported",
    /// Only agents of 0.7.0 set and read these two.
    Retagged = "retagged",
    /// See [`Self::Retagged`].
    Recovered = "recovered",
}

/// The part that an agent has in its datacenter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberRole {
    Server,
    Client,
}

impl MemberRole {
    /// The value of [`TagKey::Role`].
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Server => "consul",
            Self::Client => "node",
        }
    }

    /// The role in such a value; `None` for one that this version does not know.
    #[inline]
    pub fn from_tag(value: &str) -> Option<Self> {
        [Self::Server, Self::Client].into_iter().find(|role| role.as_str() == value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_keys_of_the_release_before_stay() {
        let released = "acl_allows acls boot bootstrap build cluster commands conditions cut_off dc deposed dnssec expect \
                        holds_back id instances leave_signature port raft_vsn rc_tm recovered retagged role segment \
                        signed_leave starting stopping unreachable unreported vsn vsn_max vsn_min wan_join_port";
        for text in released.split(' ') {
            assert_eq!(TagKey::ALL.iter().filter(|key| key.as_str() == text).count(), 1, "{text}");
        }
    }

    #[test]
    fn only_consuls_two_roles_are_known() {
        let roles = ["consul", "node", "gateway", ""].map(MemberRole::from_tag);
        assert_eq!(roles, [Some(MemberRole::Server), Some(MemberRole::Client), None, None]);
    }
}
