//! Data that an earlier version took, and that is above the limits of this one, opens and is served.

use std::fs::File;

use flate2::read::GzDecoder;
use serde_json::{Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    poll::eventually,
    workspace,
};

/// Waits until the catalog has all that `testdata/above-limits/README.md` lists.
fn serves_all(agent: &TestAgent) {
    let length = |list: &Value| list.as_array().map(Vec::len);
    eventually("the agent's own service", || {
        let listed = agent.get("/v1/catalog/service/tagged");
        let found = if listed.status == 200 { listed.json() } else { Value::Null };
        match (length(&found[0]["ServiceTags"]), length(&found[0]["ServicePorts"])) {
            (Some(8200), Some(1030)) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    let executed = agent.get(&format!("/v1/query/{}checked/execute", "q".repeat(1100))).json();
    assert_eq!(length(&executed["Nodes"][0]["Checks"]), Some(1030));
    assert!(agent.dns_answers("checked.service.consul A").concat().ends_with("10.0.0.1"));
}

#[test]
fn log_snapshot_and_registrations_of_the_agent_are_served() {
    let (recorded, directory) = (workspace().join("testdata/above-limits"), tempfile::tempdir().unwrap());
    tar::Archive::new(GzDecoder::new(File::open(recorded.join("data.tgz")).unwrap())).unpack(directory.path()).unwrap();
    let builder = AgentBuilder::server(&directory.path().join("data")).config(json!({"node_name": "old"}));
    let mut agent = builder.start();
    serves_all(&agent);

    // The snapshot lacks the agent's service, so the agent sends it again.
    let restored = agent.cli(&["snapshot", "restore", recorded.join("backup.snap").to_str().unwrap()]);
    assert_eq!(restored.code, 0, "{}", restored.err());
    serves_all(&agent);
    agent.kill();
    let agent = builder.start();
    serves_all(&agent);

    // Its checks still change, but it does not grow.
    let put_check = |name: &str| {
        let check = json!({"Name": name, "ServiceID": "checked", "Status": "critical"});
        agent.put("/v1/catalog/register", &json!({"Node": "n".repeat(1100), "SkipNodeUpdate": true, "Check": check}))
    };
    assert!(put_check("new").text().contains("has 1031 checks, but the limit is 1024"));
    assert_eq!(put_check("c7").status, 200);
    assert_eq!(agent.get("/v1/health/service/checked?passing").json(), json!([]));
}
