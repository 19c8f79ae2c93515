//! Every way to an operation needs the permissions in `table`, at the leader, a follower and a client agent. The outcome
//! decides: what the response shows, and whether the data has changed.
//!
//! The routes that have only one way are in the table of `cli/agent/src/api/tests/permissions.rs`.

mod access_path;
mod acl_cluster;
mod fixture;
mod table;

use std::collections::BTreeSet;

use usher_tests::{cluster::ClusterHost, poll::eventually};

use self::{
    access_path::{AccessPath, PathRequest},
    acl_cluster::{AclCluster, policy, policy_without},
    fixture::FixtureIds,
    table::{GuardedOperation, SuccessEvidence, operations},
};

/// One way to an operation, at one agent.
struct AccessAttempt<'a> {
    cluster: &'a AclCluster,
    host: &'a ClusterHost,
    operation: &'a GuardedOperation,
    way: &'a AccessPath,
}

impl AccessAttempt<'_> {
    /// The response to a token with these rules: `Ok` if the operation has taken place.
    fn run(&self, ids: &FixtureIds, rules: &str) -> Result<String, String> {
        let Self { cluster, host, operation, way } = self;
        let read_data =
            || (operation.evidence == SuccessEvidence::ChangesData).then(|| operation.fixture.read(cluster));
        let before = read_data();
        let (has_succeeded, text) = match &way.request {
            PathRequest::Http { line, body } => {
                let response = cluster.request(host, rules, &ids.fill_in(line), &ids.fill_in(&body.to_string()));
                (response.status < 300, response.text())
            }
            PathRequest::DnsUpdate { change, record } => {
                let code = cluster.update(host, rules, change, record);
                (code == "NOERROR", code)
            }
            PathRequest::DnsQuery => (true, cluster.resolve_query(host, rules, "q")),
            &PathRequest::QueryWithToken { is_over_dns, is_other_permitted } => {
                let other = if is_other_permitted { policy_without([]) } else { policy([]) };
                // At the DNS of a client agent the caller's token applies instead (docs/consul.md).
                let (own, caller) = if is_over_dns && !host.is_server() { (&*other, rules) } else { (rules, &*other) };
                let name = cluster.create_query_with_token(own);
                let text = if is_over_dns {
                    cluster.resolve_query(host, caller, &name)
                } else {
                    cluster.request(host, caller, &format!("GET /v1/query/{name}/execute"), "").text()
                };
                (true, text)
            }
        };
        let has_taken_place = match operation.evidence {
            SuccessEvidence::Shows(expected) => text.contains(expected),
            SuccessEvidence::ChangesData => read_data() != before,
            SuccessEvidence::Succeeds => has_succeeded,
        };
        if has_taken_place { Ok(text) } else { Err(text) }
    }

    /// Describes each token that gets another outcome than the table says.
    fn violations(&self) -> Vec<String> {
        let GuardedOperation { needs, evidence, fixture, .. } = self.operation;
        let ids = &fixture.create(self.cluster);
        let subject = format!("{:?} at {}", self.way.request, self.host.name);
        let sufficient = policy(needs.iter().filter_map(|need| need.split(" or ").next()));
        if matches!(evidence, SuccessEvidence::Shows(_)) {
            // This fills the caches, from which other tokens must get nothing. That of a client agent may lag.
            eventually(&subject, || self.run(ids, &sufficient));
        }
        let mut violations = Vec::new();
        for need in *needs {
            if let Ok(response) = self.run(ids, &policy_without(need.split(" or "))) {
                violations.push(format!("{subject} works without {need}: {response}"));
            }
        }
        if !matches!(evidence, SuccessEvidence::Shows(_))
            && let Err(response) = self.run(ids, &sufficient)
        {
            violations.push(format!("{subject} fails with {needs:?}: {response}"));
        }
        violations
    }
}

#[test]
#[ignore = "needs time"]
fn every_way_needs_exactly_the_permissions_of_its_operation() {
    assert_no_violations(&operations());
}

#[test]
fn no_way_reads_a_key_without_permission() {
    let mut reads = operations();
    reads.retain(|operation| operation.needs == ["key dir/k read"]);
    assert!(!reads.is_empty());
    assert_no_violations(&reads);
}

fn assert_no_violations(operations: &[GuardedOperation]) {
    let cluster = &AclCluster::start();
    let mut violations = Vec::new();
    for operation in operations {
        let mut ways = operation.ways.clone();
        if operation.evidence != SuccessEvidence::ChangesData {
            ways.extend(operation.ways.iter().filter_map(AccessPath::beside_a_write));
        }
        for way in &ways {
            for host in cluster.hosts() {
                violations.extend(AccessAttempt { cluster, host, operation, way }.violations());
            }
        }
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

/// The variants of an enum in the product's source.
fn variants(file: &str, name: &str) -> Vec<String> {
    let source = std::fs::read_to_string(format!("{}/../{file}", env!("CARGO_MANIFEST_DIR"))).unwrap();
    let (_, rest) = source.split_once(&format!("enum {name}")).unwrap_or_else(|| panic!("no enum {name} in {file}"));
    let lines = rest.lines().take_while(|line| *line != "}").filter_map(|line| line.strip_prefix("    "));
    let declarations = lines.filter(|line| line.starts_with(char::is_uppercase));
    declarations.map(|line| line.chars().take_while(char::is_ascii_alphanumeric).collect()).collect()
}

#[test]
fn every_operation_of_the_product_has_a_row() {
    let transactions = "cluster/catalog/src/transaction.rs";
    // Clients reach the last three only through DNS updates and Eureka.
    assert_eq!(
        variants(transactions, "TxnOp"),
        ["Key", "Node", "Service", "Check", "Register", "Deregister", "Unchanged"]
    );
    let enums = [
        ("KV", "cluster/catalog/src/kv/operation.rs", "KvVerb"),
        ("Node", transactions, "CatalogVerb"),
        ("Service", transactions, "CatalogVerb"),
        ("Check", transactions, "CatalogVerb"),
        ("Eureka", "cluster/ext/eureka/src/lib.rs", "EurekaPath"),
        ("DNS", "dns/core/src/update/plan.rs", "RecordChange"),
    ];
    let mut expected = BTreeSet::new();
    for (kind, file, name) in enums {
        expected.extend(variants(file, name).iter().map(|variant| format!("{kind} {variant}")));
    }
    let ways = operations().into_iter().flat_map(|operation| operation.ways);
    let covered: BTreeSet<String> = ways.map(|way| way.covers).filter(|covers| !covers.is_empty()).collect();
    assert_eq!(covered, expected);
}
