//! The data directory's disk: permissions of its files, and behaviour when it is full.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
};

use hickory_proto::op::ResponseCode;
use serde_json::json;
use usher_tests::{
    agent::AgentBuilder,
    cluster::{HostRole, TestCluster},
    hanging_disk::HangingDisk,
    poll::eventually,
    ports::Ports,
    small_disk::SmallDisk,
};

/// All paths below a directory, including the directory.
fn tree(directory: &Path) -> Vec<PathBuf> {
    let mut found = vec![directory.to_path_buf()];
    for entry in fs::read_dir(directory).unwrap() {
        let entry = entry.unwrap();
        match entry.file_type().unwrap().is_dir() {
            true => found.extend(tree(&entry.path())),
            false => found.push(entry.path()),
        }
    }
    found
}

/// The log, snapshots and keyrings contain secrets.
#[test]
fn only_the_owner_reads_what_is_kept() {
    let directory = tempfile::tempdir().unwrap();
    let data = directory.path().join("data");
    let builder = AgentBuilder::server(&data).flag("-encrypt=cg8StVXbQJ0gPvMd9o7yrg==");
    let open_to_others = || {
        let all = tree(&data).into_iter();
        all.filter(|path| fs::metadata(path).is_ok_and(|it| it.permissions().mode() & 0o077 != 0)).collect::<Vec<_>>()
    };
    let mut agent = builder.start();
    assert_eq!(open_to_others(), Vec::<PathBuf>::new());
    agent.kill();
    // Permissions as an earlier version set them.
    for part in ["raft", "serf"] {
        for path in tree(&data.join(part)) {
            let mode = if path.is_dir() { 0o755 } else { 0o644 };
            fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
        }
    }
    let _agent = builder.start();
    eventually("others to be shut out", || match open_to_others() {
        left if left.is_empty() => Ok(()),
        left => Err(left),
    });
}

#[test]
#[ignore = "needs root and mount"]
fn a_full_disk_refuses_registrations_whole_and_ends_nothing() {
    let directory = tempfile::tempdir().unwrap();
    let disk = SmallDisk::at(&directory.path().join("disk"), 64);
    let builder = AgentBuilder::server(&disk.path().join("data")).ports(Ports::free());
    let mut agent = builder.start();
    agent.wait_for_output("MiB are free on the disk of the data directory");
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "web", "Port": 80, "Address": "10.0.0.1"}));
    disk.fill();
    for round in 0..2 {
        let refused = agent.put("/v1/agent/service/register", &json!({"Name": "late", "Port": 81}));
        assert!(refused.status == 500 && refused.text().contains("No space left on device"), "{}", refused.text());
        assert_eq!(agent.get("/v1/agent/services").json().as_object().unwrap().len(), 1);
        eventually("an answer of DNS", || match agent.dns_answers("web.service.consul A") {
            answer if answer.len() == 1 && answer[0].ends_with("10.0.0.1") => Ok(()),
            answer => Err(answer),
        });
        if round == 0 {
            agent.kill();
            agent = builder.start();
        }
    }
    let kinds = ["disk-full", "disk-space-low"];
    kinds.iter().for_each(|kind| agent.conditions().wait_until_raised(kind));
    disk.free();
    disk.resize(512);
    kinds.iter().for_each(|kind| agent.conditions().wait_until_cleared(kind));
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "late", "Port": 81}));
}

/// Writes keys of 400 KB through a host until a write fails for another reason than a missing leader.
fn write_until_refused(cluster: &TestCluster, through: &str, prefix: &str) -> Option<String> {
    let value = "x".repeat(400_000);
    for number in 0..60 {
        let written = eventually("an answer that is not about leaders", || {
            let answer = cluster[through].http().put(&format!("/v1/kv/{prefix}{number}"), &json!(value));
            let answer = answer.map_err(|error| error.to_string())?;
            match answer.text() {
                text if text.contains("leader") && !text.contains("No space") => Err(text),
                text => Ok((answer.status, text)),
            }
        });
        if written.0 != 200 {
            return Some(written.1);
        }
    }
    None
}

#[test]
#[ignore = "needs root and mount"]
fn a_leader_with_a_full_disk_has_another_one_lead() {
    let mut cluster = TestCluster::loopback();
    let mut disks = Vec::new();
    for name in ["s1", "s2", "s3"] {
        let host = cluster.prepare(
            name,
            HostRole::Server { bootstrap_expect: 3 },
            json!({"limits": {"kv_max_value_size": 600_000}}),
        );
        let disk = SmallDisk::at(&host.data_dir(), 96);
        disks.push((name, disk));
        host.start();
    }
    cluster.wait_until_formed();
    let (first, through) = cluster.wait_for_roles();
    let disk = |name: &str| &disks.iter().find(|(of, _)| *of == name).expect("each has one").1;
    disk(&first).fill();
    assert_eq!(write_until_refused(&cluster, &through, "a"), None, "the others have room");
    let leads = cluster[&through].json("/v1/status/leader");
    assert!(
        !leads.as_str().unwrap().contains(&cluster[&first].address.to_string()),
        "{first} has no room, and {leads} leads"
    );
    eventually("it has one problem, and no server is spare", || {
        let health = cluster[&through].try_get("/v1/operator/autopilot/health")?.json();
        let report = cluster[&through].json("/v1/status/problems");
        let own = report["Problems"].as_array().unwrap().iter().filter(|it| it["Nodes"].to_string().contains(&first));
        let ids = Vec::from_iter(own.map(|it| it["ID"].as_str().unwrap()));
        let is_reported = health["FailureTolerance"] == 0 && ids == ["critical agent-condition disk-full"];
        is_reported.ok_or(format!("{health} {ids:?}"))
    });

    disks.iter().filter(|(name, _)| *name != first).for_each(|(_, disk)| disk.fill());
    let refused = write_until_refused(&cluster, &through, "b").expect("nobody has room");
    assert!(refused.contains("No space left on device"), "{refused}");
    // Deregistration still works.
    cluster[&through].put("/v1/catalog/deregister", &json!({"Node": "nobody"}));
    cluster[&first].conditions().wait_until_raised("disk-full");
    disks.iter().for_each(|(_, disk)| disk.free());
    eventually("writes go on", || cluster[&through].try_put("/v1/kv/after", &json!("x")));
    cluster.hosts().iter().for_each(|host| host.conditions().wait_until_cleared("disk-full"));
    cluster.wait_until_formed();
}

#[test]
#[ignore = "needs root, a loop device, mkfs.ext4 and fsfreeze"]
fn a_server_whose_disk_hangs_leaves_answering_to_the_others() {
    let mut cluster = TestCluster::loopback();
    let mut disks = Vec::new();
    for name in ["s1", "s2", "s3"] {
        let host = cluster.prepare(name, HostRole::Server { bootstrap_expect: 3 }, json!({}));
        let disk = HangingDisk::at(&host.data_dir());
        disks.push((name, disk));
        host.start();
    }
    // Each asks any of the servers.
    let clients = ["c1", "c2", "c3"];
    clients.iter().for_each(|name| _ = cluster.add(name, HostRole::Client, json!({})));
    cluster.wait_until_formed();
    let (leader, follower) = cluster.wait_for_roles();
    eventually("a registration", || cluster[&leader].try_register_external("web"));
    cluster.wait_for_answer_everywhere("web.service.consul A", &["10.9.9.9"]);

    let (_, disk) = disks.iter().find(|(name, _)| *name == follower).expect("each has one");
    disk.freeze();
    let mut number = 0;
    eventually("no answer of the server that cannot follow", || {
        number += 1;
        cluster[&leader].try_put(&format!("/v1/kv/{number}"), &json!("x"))?;
        match cluster[&follower].try_dns("web.service.consul A")?.metadata.response_code {
            ResponseCode::ServFail => Ok(()),
            other => Err(other.to_string()),
        }
    });
    cluster[&leader].wait_for_answer("web.service.consul A", &["10.9.9.9"]);
    let stale = cluster[&follower].try_get("/v1/catalog/service/web?stale").unwrap();
    assert_eq!(stale.header("x-consul-knownleader"), Some("false"));
    let second = json!({"Node": "second", "Address": "10.9.9.8", "Service": {"Service": "web", "Port": 80}});
    eventually("a second instance", || cluster[&leader].try_put("/v1/catalog/register", &second));
    let both = ["10.9.9.8", "10.9.9.9"];
    clients.iter().for_each(|name| cluster[*name].wait_for_answer("web.service.consul A", &both));
    cluster[&follower].conditions().wait_until_raised("disk-hung");
    disk.thaw();
    cluster[&follower].conditions().wait_until_cleared("disk-hung");
    cluster.wait_for_answer_everywhere("web.service.consul A", &both);
}

#[test]
#[ignore = "needs root, a loop device, mkfs.ext4 and fsfreeze"]
fn instances_leave_dns_while_their_agents_disk_hangs() {
    let mut cluster = TestCluster::loopback().servers(1);
    let host = cluster.prepare("c1", HostRole::Client, json!({}));
    let disk = HangingDisk::at(&host.data_dir());
    host.start();
    cluster.wait_until_formed();
    ["web", "db"].iter().for_each(|name| cluster["c1"].register(name, 80));
    cluster["s1"].wait_for_service("db", &["c1"]);
    disk.freeze();
    for (name, words) in [("web", ["maint", "-enable", "-service=web"]), ("db", ["services", "deregister", "-id=db"])] {
        let ended = cluster["c1"].cli(&words);
        assert!(ended.code == 0 && ended.err().contains("a restart would undo it"), "{ended:?}");
        cluster["s1"].wait_for_answer(&format!("{name}.service.consul A"), &[]);
    }
    disk.thaw();
    cluster["c1"].register("later", 81);
    cluster["c1"].kill();
    cluster["c1"].start();
    let checks = eventually("the agent runs", || cluster["c1"].try_json("/v1/agent/checks"));
    assert!(checks["_service_maintenance:web"].is_object() && cluster["c1"].json("/v1/agent/services")["db"].is_null());
}
