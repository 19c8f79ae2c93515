//! Deliberate bugs, which test the simulation itself: it must find each.
//!
//! The code of a bug is the patch `bugs/NAME.patch`. `.ci/build-bugs` applies all patches to one copy of the source, in which
//! the variable `BUG_NAME` turns a bug on. A [`Bug`] only selects the setup and the faults that bring it out.

use std::cell::Cell;

thread_local! {
    static SOUGHT: Cell<Option<Bug>> = const { Cell::new(None) };
}

/// Declares the bugs, and their list.
macro_rules! bugs {
    ($($(#[$doc:meta])+ $name:ident,)+) => {
        /// A bug that Usher could have, or once had.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Bug {
            $($(#[$doc])+ $name,)+
        }

        const ALL: &[Bug] = &[$(Bug::$name),+];
    };
}

bugs! {
    /// A copy of a server under another name counts beside its original.
    CopiesCount,
    /// An agent joins the peers that it remembers, whatever its configuration says and whichever cluster they are in.
    FormerPeersAreJoined,
    /// The response to a vote is discarded after 150 ms, and elections do not slow down with the disks.
    SlowVotesAreLost,
    /// Appends and votes are acknowledged before they are synced.
    AcknowledgeBeforeSync,
    /// Votes are not persisted: a restarted server votes again in the same term.
    ForgetVote,
    /// Installing a snapshot changes the catalog without waking watchers.
    SilentSnapshot,
    /// A node name stays with the first agent that had it.
    NamesAreKept,
    /// After a recovery by `peers.json` the whole log counts as committed.
    RecoveryCommitsAll,
    /// A copy of a server takes over its Raft id.
    CopiesAreTaken,
    /// Agents call any server in the pool, also of other clusters.
    AnyCluster,
    /// A server passes off its own catalog as another datacenter's.
    OwnForOthers,
    /// Servers are reached at their configured addresses, even if another server has them.
    ConfiguredAddresses,
    /// Commands that rest on something read are applied although it has changed.
    UnconditionalWrites,
    /// The time in which the leader's machine stood still counts for sessions and leases.
    SuspendedTimers,
    /// Tokens of the configuration that were deleted are created again by the next leader.
    DeletedTokensReturn,
    /// A server without access control serves the data of a cluster that has it.
    OpenServers,
    /// Whoever says in gossip that a host has left is believed.
    UnsignedLeaves,
    /// A client agent stays with a server that is cut off from the datacenter whose data it relays.
    SilentRelays,
    /// Tokens that a restored catalog brings back stay until the next change in the primary datacenter.
    RestoredTokensStay,
    /// A restore replaces the tokens that say who belongs to the cluster.
    RestoreReplacesMembers,
    /// A request for a change ends when its client goes away, before the audit log has it.
    ChangesEndWithClients,
    /// A server whose disk hangs passes for current.
    HiddenLag,
    /// A client agent keeps the log indexes of a cluster that is gone.
    FormerIndexes,
    /// An instance is removed for its expired lease although it has registered again.
    UnconditionalExpiry,
    /// Removing a token removes its secret, although another token has it, too.
    SecretOfOneToken,
    /// Instances of DNS updates and of Eureka are on nodes with names that hosts may have.
    VirtualNodesAreHosts,
    /// A host that missed a change of the gossip keys does not try the new key in its settings.
    ConfiguredKeyIsIgnored,
    /// The files of a registration that replaces another one are written without a journal.
    TornReplacement,
    /// The leader marks hosts as failed although all of them have fallen silent at once.
    SilentHostsAreMarked,
    /// Members believe what a host says of others when it returns from a partition.
    ReturningHostsAreBelieved,
    /// A client agent starts without its last copy of the catalog.
    CopyIsForgotten,
    /// An old copy of the catalog counts more than the agent's own checks and gossip.
    OldCopyIsTrusted,
    /// An agent stops without announcing it.
    UnannouncedStops,
    /// Each start of an agent gives it a new restart grace.
    StartsRenewTheGrace,
    /// Each start of an agent gives the results of its checks their full time.
    StartsRenewResults,
    /// A session outlasts the reboot of its host.
    SessionsOutlastBoots,
    /// When an agent restarts, the others forget what it has changed without a server.
    RestartsForgetChanges,
    /// A refused connection proves that an agent is gone.
    RefusalsAreBelieved,
    /// An agent whose address is away takes any other one of its host at once, and stays there.
    AnyAddressIsTaken,
    /// Without a leader, an instance stays although its host gossips that its check has failed.
    GossipedFailuresAreIgnored,
    /// Without a leader, an instance keeps the tags that the copy has.
    GossipedTagsAreIgnored,
    /// Without a leader, an instance stays although its host gossips that it is gone.
    DeregisteredInstancesStay,
    /// Without a leader, hosts keep the health that the copy has.
    DeadHostsStay,
    /// A client agent never writes its copy of the catalog.
    CopyIsNotSaved,
    /// A name gets NXDOMAIN although the agent may not know all its instances.
    UncertainNamesAreDenied,
    /// A draining instance is returned like any other.
    DrainingIsIgnored,
    /// `?passing` returns critical instances, too.
    PassingIsIgnored,
    /// A service that was removed for its critical check never returns.
    RemovalsAreFinal,
    /// A removed service returns although another program has its address and port.
    StrangersAreCompanions,
}

impl Bug {
    /// The bug with this name.
    pub fn named(name: &str) -> Option<Self> {
        ALL.iter().copied().find(|bug| format!("{bug:?}") == name)
    }

    /// Makes the simulation on this thread look for this bug.
    pub(crate) fn seek(self) {
        SOUGHT.set(Some(self));
    }

    /// The bug that the simulation on this thread looks for.
    pub(crate) fn sought() -> Option<Self> {
        SOUGHT.get()
    }
}
