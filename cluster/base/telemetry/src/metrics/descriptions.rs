//! Descriptions of the metrics, for Prometheus' `# HELP` and for `docs/metrics.md`. Pure.

/// Names without the prefix, in order. `*` stands for the rest of a name.
const DESCRIPTIONS: &[(&str, &str)] = &[
    ("acl.ResolveToken", "Time to resolve the token of an HTTP request, in milliseconds."),
    ("acl.apply", "Commit time of ACL changes, in milliseconds."),
    ("agent.checks.critical", "Critical checks of this agent."),
    ("agent.checks.passing", "Passing checks of this agent."),
    ("agent.checks.warning", "Checks of this agent with a warning."),
    ("agent.services", "Instances registered with this agent."),
    ("agent.tls.cert.expiry", "Seconds until this agent's first certificate or CA expires."),
    ("api.http", "Latency of HTTP requests in milliseconds, by `method` and `path`."),
    ("autopilot.failure_tolerance", "On the leader: servers that may fail. Elsewhere NaN."),
    ("autopilot.healthy", "On the leader: 1 if all servers are healthy. Elsewhere NaN."),
    ("catalog.deregister", "Commit time of deregistrations, in milliseconds."),
    ("catalog.register", "Commit time of registrations, in milliseconds."),
    ("client.rpc", "RPCs to other agents."),
    ("client.rpc.failed", "RPCs without a response."),
    ("data_dir.free_bytes", "Free space in the data directory."),
    ("dns.domain_query", "Latency of queries for the domain in milliseconds, by `quantile`."),
    ("dns.domain_query_count", "Queries for the domain."),
    ("dns.failed_open", "Answers with unhealthy instances of a service that fails open."),
    ("dns.latency_bucket", "Histogram of query latency."),
    ("dns.latency_count", "Queries in the histogram of latency."),
    ("dns.latency_nanoseconds", "Total latency of queries."),
    ("dns.limited", "Replies withheld by `responses_per_second`."),
    ("dns.notify.failed", "NOTIFY messages without a positive response, by `server`."),
    ("dns.notify.serial", "Serial that a secondary has acknowledged, by `server` and `zone`."),
    ("dns.overloaded", "Queries dropped because they had waited too long."),
    ("dns.ptr_query", "Latency of reverse queries in milliseconds, by `quantile`."),
    ("dns.ptr_query_count", "Reverse queries."),
    ("dns.queries", "Queries, by `type` and `transport`: `udp`, or `tcp` for all others."),
    ("dns.recursor.cache_hit", "Answers from the cache of recursors."),
    ("dns.recursor.cache_miss", "Answers from a recursor."),
    ("dns.recursor.failed", "Queries with no response or an error, by `recursor`."),
    ("dns.recursor.stale", "Expired answers from the cache of recursors."),
    ("dns.replies", "Replies, by `transport` and `rcode`."),
    ("dns.secondaries.behind", "Zones on secondaries that lack the latest serial."),
    ("dns.service.negative", "Negative answers, by `service`."),
    ("dns.service.queries", "Queries, by `service`."),
    ("dns.signatures", "DNSSEC signatures created."),
    ("dns.stale_queries", "Answers from data that may be outdated."),
    ("dns.transfers", "Zones or differences sent to secondaries, by `type`."),
    ("dns.transfers.refused", "Refused transfer requests."),
    ("dns.truncated", "Truncated replies."),
    ("dns.updates", "DNS updates, by `result`: `done`, `refused` or `forwarded`."),
    ("forward.bytes", "Bytes forwarded in both directions, by `forward`."),
    ("forward.connections", "Open connections, by `forward`."),
    ("forward.errors", "Failed attempts to connect to an instance, by `forward`."),
    ("forward.opened", "Connections made to instances, by `forward`."),
    ("forward.refused", "Refused client connections, by `forward`."),
    ("http.*", "Latency of a route's requests in milliseconds, as `http.METHOD.PATH`."),
    ("kvs.apply", "Commit time of KV writes, in milliseconds."),
    ("members.clients", "Client agents among the members."),
    ("members.servers", "Servers among the members."),
    ("prepared_query.apply", "Commit time of changes of prepared queries, in milliseconds."),
    ("raft.applied_index", "Last applied index of the Raft log."),
    ("raft.apply", "Commands committed while this server led."),
    ("raft.commitTime", "Commit time of commands, in milliseconds."),
    ("raft.last_index", "Last index of the Raft log."),
    ("raft.leader.lastContact", "Milliseconds since the leader's last contact with each follower."),
    ("raft.state.candidate", "Times that this server became a candidate."),
    ("raft.state.follower", "Times that this server became a follower."),
    ("raft.state.leader", "Times that this server became the leader."),
    ("raft.thread.fsm.saturation", "Share of time that the state machine is busy."),
    ("raft.thread.main.saturation", "Share of time that the log writer is busy."),
    ("rpc.rate_limit.exceeded", "Requests beyond `limits.request_limits`, by `op`."),
    ("runtime.alloc_bytes", "Private memory."),
    ("runtime.num_tasks", "Running tasks."),
    ("runtime.sys_bytes", "Resident memory."),
    ("server.isLeader", "1 on the leader, otherwise 0."),
    ("session.apply", "Commit time of changes of sessions, in milliseconds."),
    ("state.kv_entries", "Keys in the KV store."),
    ("state.nodes", "Nodes in the catalog."),
    ("state.service_instances", "Instances in the catalog."),
    ("state.services", "Services in the catalog."),
    ("txn.apply", "Commit time of transactions, in milliseconds."),
    ("usher.agent.without_server", "1 on a client agent that reaches no server."),
    ("usher.catalog.stale_seconds", "Time since this agent's data was known to be current."),
    ("usher.condition", "1 while this agent has the condition `kind`."),
    ("usher.expiry", "Seconds until the earliest expiry; 4294967295 once nothing expires."),
    ("usher.health.inconclusive", "Check runs that failed because the host lacked resources."),
    ("usher.health.late", "Check runs that started late."),
    ("usher.health.skipped", "Skipped check runs."),
    ("usher.health.stalls", "Pauses of the agent's process."),
    ("usher.members.cut_off", "On the leader: client agents that reach no server."),
    ("usher.members.held_back", "On the leader: unreachable hosts that it does not mark as failed."),
    ("usher.members.other_clusters", "Other clusters among the members."),
    (
        "usher.node.critical",
        "Prometheus only: 1 for up to 20 readable nodes of each critical problem, by `kind` and `node`.",
    ),
    ("usher.problem.critical", "Prometheus only: 1 for each `kind` of critical problem, and for `failed-servers`."),
    ("usher.service.down", "Prometheus only: 1 for up to 500 readable services that are down, by `service`."),
    ("usher.services.down", "On servers: services without a healthy instance."),
    ("version", "1, with the `version` that the agent reports to clients."),
];

/// The meaning of the metric with this name, which has no prefix.
pub(super) fn description_of(name: &str) -> Option<&'static str> {
    let matches = |pattern: &str| pattern.strip_suffix('*').map_or(pattern == name, |start| name.starts_with(start));
    DESCRIPTIONS.iter().find(|(pattern, _)| matches(pattern)).map(|(_, description)| *description)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_metric_is_documented() {
        const HEAD: &str = "| Metric | Meaning |\n|---|---|\n";
        let page = expect_test::expect_file![concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/metrics.md")];
        let text = page.data();
        let (introduction, _) = text.split_once(HEAD).expect("the page ends in a table");
        let rows: String =
            DESCRIPTIONS.iter().map(|(name, meaning)| format!("| `consul.{name}` | {meaning} |\n")).collect();
        page.assert_eq(&format!("{introduction}{HEAD}{rows}"));
        assert!(DESCRIPTIONS.is_sorted());
    }
}
