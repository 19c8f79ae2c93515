//! The state of a datacenter in summary, its problems, and the health of its instances (`/v1/status/…`).

api_types! {
    /// `/v1/status/problems`. Counts and lists have only what the caller may read.
    pub struct StatusReport {
        source: StatusSource,
        /// Whether the verdict is `healthy`.
        healthy: bool,
        verdict: StatusVerdict,
        /// The leader's node name, or its address if the caller may not read the node. Empty if none is known.
        leader: String,
        /// Voters of the Raft configuration; 0 if that is not known, as on a client agent.
        voters: usize,
        /// Those of them that are alive; `None` if that is not known, or if the caller may not know.
        living_voters: Option<usize>,
        /// Hosts with an agent. Those that do not respond are critical, those that reach no server have a warning.
        hosts: HealthCounts,
        /// Services are critical without a healthy instance, and have a warning unless all instances pass.
        services: HealthCounts,
        instances: HealthCounts,
        /// The worst first.
        problems: Vec<ProblemView>,
        /// Number of further problems that are left out.
        omitted: usize,
    }

    /// The data that a report rests on.
    pub struct StatusSource {
        datacenter: String,
        /// The agent whose catalog was read; empty if the caller may not read its node.
        node: String,
        /// Time of the report by that agent's clock.
        time: String,
        /// Whether that agent has the whole catalog, rather than the parts that it was asked for.
        complete: bool,
        /// Time since its catalog was last known to be current; `None` if it is.
        age_seconds: Option<u64>,
        /// Whether something is left out that the caller's token may not read.
        filtered: bool,
    }

    pub struct HealthCounts {
        passing: usize,
        warning: usize,
        critical: usize,
    }

    /// One cause, with all that it affects.
    pub struct ProblemView {
        /// Unique in a report, and the same in the next one while the problem lasts.
        #[serde(rename = "ID")]
        id: String,
        kind: ProblemKind,
        severity: ProblemSeverity,
        /// One line without a final period, such as `6 instances of 2 services`. The cause follows it after a colon.
        summary: String,
        /// One line, such as `connection to db-main:5432 refused`; may be empty.
        cause: String,
        /// Time at which it began; empty if that is not known.
        since: String,
        /// Whether it began at some time before `since`.
        began_earlier: bool,
        /// The first names of the affected services, and the number of all.
        services: Vec<String>,
        service_count: usize,
        nodes: Vec<String>,
        node_count: usize,
        instances: Vec<InstanceName>,
        instance_count: usize,
        /// Whole sentences on what to do; may be empty.
        advice: String,
        /// Commands to type next, quoted for a POSIX shell.
        commands: Vec<String>,
    }

    pub struct InstanceName {
        service: String,
        #[serde(rename = "ServiceID")]
        id: String,
        node: String,
    }

    /// `/v1/status/instances`.
    pub struct InstanceReport {
        source: StatusSource,
        /// Ordered by service, node and id.
        instances: Vec<InstanceStatus>,
        /// Number of further instances that are left out.
        omitted: usize,
        /// The traffic rules of the listed services.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        traffic: Vec<super::traffic::ServiceTraffic>,
    }

    pub struct InstanceStatus {
        service: String,
        #[serde(rename = "ServiceID")]
        id: String,
        node: String,
        /// The address of the service, else that of its node.
        address: String,
        port: i64,
        /// Its stable name; empty with `dns_config.compat = "consul"`.
        #[serde(rename = "DNSName", skip_serializing_if = "String::is_empty")]
        dns_name: String,
        tags: Vec<String>,
        /// `passing`, `warning`, `critical`, `maintenance`, `draining`, or the custom status of a check.
        health: String,
        flapping: bool,
        /// One line; empty if nothing is wrong.
        reason: String,
        /// The reason why other instances take its clients, in one line.
        #[serde(skip_serializing_if = "String::is_empty")]
        exclusion: String,
        /// Time of the last change of its health; empty if that is not known.
        since: String,
        /// With `?detailed`.
        #[serde(skip_serializing_if = "Option::is_none")]
        definition: Option<super::InstanceDefinition>,
    }

    /// `/v1/status/ready`.
    pub struct ReadinessView {
        /// Whether the agent can answer for the services of its cluster.
        ready: bool,
        /// Whether its catalog is known to be current.
        current: bool,
        /// Empty if both are true.
        reason: String,
    }
}

impl HealthCounts {
    pub fn total(&self) -> usize {
        self.passing + self.warning + self.critical
    }
}

/// The summary of a report in one word.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum StatusVerdict {
    /// No problem is critical or a warning.
    Healthy,
    Unhealthy,
    /// The caller may read too little to tell.
    #[default]
    #[serde(other)]
    Unknown,
}

impl StatusReport {
    /// Sets the verdict by the problems. `is_filtered` tells whether the caller may not read everything.
    pub fn set_verdict(&mut self, is_filtered: bool) {
        // Each datacenter has a host, and the servers' own service.
        let is_blind = self.instances.total() == 0 && (self.hosts.total() == 0 || is_filtered);
        self.verdict = match self.problems.iter().any(|problem| problem.severity != ProblemSeverity::Notice) {
            true => StatusVerdict::Unhealthy,
            false if is_blind => StatusVerdict::Unknown,
            false => StatusVerdict::Healthy,
        };
        self.healthy = self.verdict == StatusVerdict::Healthy;
    }
}

/// The kinds of problems, in the order in which those of one severity are listed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ProblemKind {
    /// A fault that agents report of themselves. Its name is the last word of the id.
    AgentCondition,
    /// The client agent that reports gets no report from a server.
    NoServer,
    NoLeader,
    /// The leader leaves silent hosts unmarked, because nearly all have fallen silent at once.
    HeldBack,
    NoHealthyInstance,
    /// Clients use a tag or a prepared query that has lost its last instance, while its service has other ones.
    FailedTag,
    FailsOpen,
    FailedHosts,
    /// Client agents gossip, but reach no server.
    CutOffHosts,
    /// Nodes from a snapshot are in DNS, although their agents have not joined.
    RestoredHosts,
    /// The registrar of a Kubernetes cluster is gone, cannot read its cluster, or leaves something out.
    Registrar,
    /// Servers are alive, but lag behind the leader.
    LaggingServers,
    /// The quorum is lost with the next server.
    NoSpareServer,
    /// Checks fail or warn with the same cause.
    FailingChecks,
    /// Instances have an address that is neither an IP address nor a host name.
    UnusableAddress,
    /// Checks on nodes without an agent have a target, and have never had a result.
    UnrunChecks,
    /// A traffic rule gives instances far more than their part.
    UnevenTraffic,
    Flapping,
    InvalidDefinition,
    Maintenance,
    /// Healthy instances get no new clients.
    Draining,
    /// Agents have announced their stop, and are within their restart grace.
    RestartingHosts,
    /// The stable name of several live instances is the same.
    SharedLabel,
    /// Instances have chosen a label for their stable name that is none.
    InvalidLabel,
    /// Strangers can use the server that reports, and its configuration does not permit that.
    OpenCluster,
    /// A kind of a later version.
    #[default]
    #[serde(other)]
    Unknown,
}

/// The worst first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ProblemSeverity {
    Critical,
    #[default]
    Warning,
    /// Deliberate, like maintenance. A report with only these is healthy.
    Notice,
}

impl ProblemSeverity {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Critical => "critical",
            Self::Warning => "warning",
            Self::Notice => "notice",
        }
    }
}
