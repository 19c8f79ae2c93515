//! Agents that are secured by `-secure`. Requests without a token have all permissions.

use std::{fs, path::Path};

use anyhow::{Result, anyhow};
use serde_json::{Value, json};
use usher_tests::{
    cluster::{HostRole, TestCluster},
    poll::eventually,
};

use crate::cluster::plain;

/// Starts the servers `s1`, `s2`, … and the client agents `c1`, `c2`, …
pub(super) fn start(binary: &Path, servers: usize, clients: usize) -> Result<TestCluster> {
    let mut cluster = plain(TestCluster::loopback(), binary).with(json!({"log_level": "info", "secure": true}));
    let role = HostRole::Server { bootstrap_expect: servers };
    let secure = cluster.add("s1", role, json!({})).data_dir().join("secure");
    let join_file = secure.join("join-servers");
    eventually("the first server has made the secrets", || fs::metadata(&join_file));
    let default_token = json!({"acl": {"tokens": {"default": fs::read_to_string(secure.join("token"))?}}});
    cluster["s1"].kill();
    cluster["s1"].change_settings(default_token.clone());
    cluster["s1"].start();
    let mut cluster = cluster.with(default_token);
    for number in 2..=servers {
        cluster.add(&format!("s{number}"), role, json!({"secure_join_file": join_file}));
    }
    cluster.wait_until_formed();
    for number in 1..=clients {
        add_client(&mut cluster, &format!("c{number}"), json!({})).map_err(|error| anyhow!(error))?;
    }
    cluster.wait_until_formed();
    Ok(cluster)
}

/// Starts a client agent with a ticket of its own.
pub(super) fn add_client(cluster: &mut TestCluster, name: &str, mut settings: Value) -> Result<(), String> {
    let ticket = eventually("a ticket", || match cluster["s1"].cli(&["secure", "ticket"]) {
        created if created.code == 0 => Ok(created.out()),
        refused => Err(refused),
    });
    let file = cluster["s1"].directory().join(format!("{name}.ticket"));
    fs::write(&file, ticket).map_err(|error| format!("{}: {error}", file.display()))?;
    settings["secure_join_file"] = json!(file);
    cluster.add(name, HostRole::Client, settings);
    Ok(())
}
