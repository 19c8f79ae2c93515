//! Keys and sessions, used through a client agent and across the death of a leader.

use serde_json::{Value, json};
use usher_tests::{
    cluster::{ClusterHost, TestCluster},
    http::Request,
    poll::eventually,
};

/// Sends a PUT and returns whether the operation was done.
fn put(host: &ClusterHost, target: &str, body: &[u8]) -> Result<bool, String> {
    let response = host.http().send(&Request::new("PUT", target).body(body)).map_err(|error| error.to_string())?;
    match response.status {
        200 => Ok(response.text().trim() == "true"),
        status => Err(format!("{status}: {}", response.text())),
    }
}

fn session(host: &ClusterHost, of: &Value) -> String {
    let created = eventually("a session", || match host.http().put("/v1/session/create", of) {
        Ok(response) if response.status == 200 => Ok(response.json()),
        other => Err(format!("{other:?}")),
    });
    created["ID"].as_str().expect("an id").to_owned()
}

fn holder(host: &ClusterHost, key: &str) -> Result<Value, String> {
    Ok(host.try_json(&format!("/v1/kv/{key}"))?[0]["Session"].clone())
}

#[test]
fn a_client_agent_takes_and_gives_any_bytes() {
    let cluster = TestCluster::loopback().servers(1).clients(1);
    cluster.wait_until_formed();
    let client = &cluster["c1"];
    let value: Vec<u8> = (0..=255).cycle().take(500_000).collect();
    assert_eq!(put(client, "/v1/kv/dir/bytes?flags=7", &value), Ok(true));
    let read = client.http().get("/v1/kv/dir/bytes?raw").unwrap();
    assert!(read.status == 200 && read.body == value, "{}: {} bytes", read.status, read.body.len());
    assert_eq!(client.json("/v1/kv/dir/?keys"), json!(["dir/bytes"]));
    assert_eq!(client.http().get("/v1/kv/none").unwrap().status, 404);
    let index = read.index().unwrap();
    let waiting = client.http().open(&Request::new("GET", &format!("/v1/kv/dir/bytes?index={index}&raw"))).unwrap();
    assert_eq!(put(client, "/v1/kv/dir/bytes", b"next"), Ok(true));
    assert_eq!(waiting.response().unwrap().body, b"next");
}

#[test]
#[ignore = "needs time"]
fn a_lock_outlasts_its_leader_and_ends_when_nobody_renews_it() {
    let settings = json!({"session_ttl_min": "1s", "autopilot": {"cleanup_dead_servers": false}});
    let mut cluster = TestCluster::loopback().with(settings).servers(3).clients(1);
    cluster.wait_until_formed();
    let first = session(&cluster["c1"], &json!({"TTL": "4s", "LockDelay": "1s"}));
    let second = session(&cluster["c1"], &json!({"LockDelay": "0s"}));
    assert_eq!(put(&cluster["c1"], &format!("/v1/kv/lock?acquire={first}"), b"mine"), Ok(true));

    let leader = cluster.wait_for_leader();
    cluster[&leader].kill();
    let client = &cluster["c1"];
    eventually("the next leader renews it", || {
        let renewed = client.http().put(&format!("/v1/session/renew/{first}"), &Value::Null);
        renewed.map_err(|error| error.to_string()).and_then(|it| (it.status == 200).ok_or_else(|| it.text()))
    });
    assert_eq!(holder(client, "lock"), Ok(json!(first)));
    assert_eq!(put(client, &format!("/v1/kv/lock?acquire={second}"), b"mine"), Ok(false));

    eventually("it ends, and with it the lock", || match holder(client, "lock")? {
        Value::Null => Ok(()),
        held => Err(format!("held by {held}")),
    });
    let gone = client.http().put(&format!("/v1/session/renew/{first}"), &Value::Null).unwrap();
    assert_eq!(gone.status, 404, "{}", gone.text());
    eventually("another takes it after the lock delay", || {
        match put(client, &format!("/v1/kv/lock?acquire={second}"), b"mine")? {
            true => Ok(()),
            false => Err("refused".to_owned()),
        }
    });
}

#[test]
fn what_was_acknowledged_is_there_after_a_kill() {
    let mut cluster = TestCluster::loopback().servers(1);
    cluster.wait_until_formed();
    let held = session(&cluster["s1"], &json!({"NodeChecks": [], "Behavior": "delete"}));
    for number in 0..100 {
        let target = format!("/v1/kv/key/{number}?acquire={held}");
        assert_eq!(put(&cluster["s1"], &target, number.to_string().as_bytes()), Ok(true));
    }
    cluster["s1"].kill();
    cluster["s1"].start();
    cluster.wait_until_formed();
    let names = cluster["s1"].json("/v1/kv/key/?keys");
    assert_eq!(names.as_array().map(Vec::len), Some(100), "{names}");
    assert_eq!(holder(&cluster["s1"], "key/99"), Ok(json!(held)));
    cluster["s1"].put(&format!("/v1/session/destroy/{held}"), &Value::Null);
    assert_eq!(cluster["s1"].json("/v1/kv/?keys"), json!([]));
}
