//! The severity and the words of each kind of condition.

use usher_model::api::ProblemSeverity::{self, Critical, Warning};
use usher_platform::conditions::ConditionKind;

pub(super) struct ConditionText {
    pub(super) severity: ProblemSeverity,
    /// The names of the hosts follow it.
    pub(super) summary: &'static str,
    pub(super) advice: &'static str,
}

pub(super) fn text_of(kind: ConditionKind) -> ConditionText {
    use ConditionKind::*;
    let (severity, summary, advice) = match kind {
        AddressLost => (Critical, "The agent's address is gone", "Restore it, or change bind_addr and advertise_addr."),
        AddressUnreachable => (Critical, "No member reaches the agent", "Check advertise_addr and the firewall."),
        AuditLogFailing => (Critical, "Audit events are dropped", "Make the audit log writable."),
        AwaitingRestore => (
            Critical,
            "The cluster is waiting for a snapshot",
            "If a server only lacks its volume, start it with that. Otherwise run usher snapshot restore FILE on a server, or, \
             to go on with the data that the servers have now, usher operator start-over.",
        ),
        BackupFailing => {
            (Warning, "The server's backups fail", "Free space on its disk, and check backups/ in its data directory.")
        }
        CertificateExpiring => (
            Warning,
            "A certificate or its CA needs renewal",
            "Replace its files, for example by usher tls cert create. For a CA, see docs/tls.md#rotate-the-ca.",
        ),
        CertificateInvalid => {
            (Warning, "A certificate is not valid or cannot be loaded", "Check the clock, or replace its files.")
        }
        CrashLoop => (Critical, "The agent is in a crash loop", "See its log, and the kernel's for a lack of memory."),
        DiskError => (Critical, "A write to the data directory has failed", "Check the disk and its permissions."),
        DiskFull => (Critical, "The disk is full", "Free space in the data directory's file system."),
        DiskHung => (Critical, "The disk does not respond", "Check the disk of the data directory."),
        DiskSpaceLow => (Warning, "Less than 256 MiB of disk space is free", "Free space, or enlarge the disk."),
        DnssecUnsigned => (
            Warning,
            "DNS answers are not signed",
            "Enable DNSSEC on all servers, and give the agent's token keyring:read.",
        ),
        DuplicateNode => (
            Critical,
            "Another running agent has this one's node ID or name",
            "Stop one of them. If they are servers, each may lead a cluster of its own.",
        ),
        ForeignCluster => (Warning, "Another cluster is among the members", "See the log for the steps to take."),
        ForwardDown => (Critical, "A forwarded port is not open", "Free the port, and run usher reload."),
        JoinRefused => {
            (Warning, "Other agents refuse this one", "Check its retry_join, gossip key, node name and node ID.")
        }
        JoinStringUnused => (
            Critical,
            "The join string is of another cluster than secure/",
            "To join the string's cluster, stop the agent, empty its data directory, and start it.",
        ),
        LeaderStalled => {
            (Critical, "The leader commits no writes", "Check the servers' disks, and the network between them.")
        }
        LeaderUnreachable => {
            (Critical, "Requests do not reach the leader", "Check the firewall of the server port, and the MTU.")
        }
        LeasesHeld => (Critical, "No lease expires, since nearly all renewals have stopped", "Check the network."),
        ListenerDown => (
            Critical,
            "A DNS listener has stopped serving",
            "For TCP, raise the limit on open files. Otherwise restart the agent.",
        ),
        ListenerMissing => (
            Warning,
            "The agent has fewer listeners than configured",
            "Check the templates in client_addr and addresses, and restart the agent.",
        ),
        NotifyFailing => (Warning, "A secondary name server does not accept NOTIFY", "Check that server."),
        RecursorsUnreachable => (Critical, "No recursor responds", "Check the recursors and the network path to them."),
        ReloadFailed => (Warning, "The last reload has failed", "Correct the files, and run usher reload."),
        ReplicationFailing => (Warning, "ACL replication fails", "Check its token and the primary datacenter."),
        SecretsOutdated => (Critical, "The agent cannot renew its secrets", "Run usher secure check."),
        ServerCopied => (Warning, "A copy of a server is refused", "Remove raft/ from the copy's data directory."),
        ServerLagging => {
            (Warning, "The server lacks committed writes", "Check its disk, and the bandwidth and MTU of its link.")
        }
        ServerRenamed => (
            Critical,
            "A server does not vote under its new name",
            "Start the other servers. If the former ones are permanently gone, run usher operator raft accept-renamed.",
        ),
        ServiceTokenInvalid => (
            Warning,
            "A service has lost its token or its permission",
            "It leaves DNS at its next change, or when its host rejoins. Register it again with a valid token.",
        ),
        SyncRefused => (Critical, "The servers refuse registrations", "Check their tokens, and the agent's own."),
        TaskEnded => (
            Critical,
            "A task has panicked",
            "Report the bug with the log. This clears after 10 minutes without a panic.",
        ),
        TicketExpiring => (
            Warning,
            "A reusable ticket expires soon",
            "Give new hosts another one from usher secure ticket -reusable, or run usher secure ticket -delete=ID.",
        ),
        TokenExpiring => (Warning, "A token of the agent expires soon", "Set another with usher acl set-agent-token."),
        TokenInvalid => {
            (Critical, "A token of the agent does not exist", "Set a valid one with usher acl set-agent-token.")
        }
        TrustAnchorExpiring => (
            Warning,
            "A DNSSEC key that resolvers may trust is removed soon",
            "Update static trust anchors and the parent's DS record. dig DOMAIN CDS returns the new key.",
        ),
        WanJoinFailing => (Warning, "Servers of retry_join_wan cannot be joined", "Check the addresses and port 8302."),
        ZoneFileEmpty => (Warning, "A zone file has no records", "Write its records, and run usher reload."),
        ZoneFileInvalid => {
            (Critical, "A zone file cannot be loaded, so its names get SERVFAIL", "Correct it, and run usher reload.")
        }
    };
    ConditionText { severity, summary, advice }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_condition_is_documented() {
        const HEAD: &str = "| Condition | Meaning and advice |\n|---|---|\n";
        let page = expect_test::expect_file![concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/conditions.md")];
        let text = page.data();
        let (introduction, _) = text.split_once(HEAD).expect("the page ends in a table");
        let row = |kind: &ConditionKind| {
            let ConditionText { severity, summary, advice } = text_of(*kind);
            let emphasis = if severity == Critical { "**" } else { "" };
            format!("| `{}` | {emphasis}{summary}.{emphasis} {advice} |\n", kind.name())
        };
        page.assert_eq(&format!("{introduction}{HEAD}{}", ConditionKind::ALL.iter().map(row).collect::<String>()));
    }
}
