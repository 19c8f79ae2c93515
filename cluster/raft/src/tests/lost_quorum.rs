//! Recovery by `peers.json`.

use std::path::Path;

use futures_util::FutureExt;

use super::{
    cluster::{Cluster, Host, until, until_leader_did},
    *,
};

fn write(directory: &Path, text: &str) {
    std::fs::write(directory.join("peers.json"), text).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn two_of_five_go_on_with_everything_they_have() {
    let mut cluster = Cluster::found_with(5, true, |options| {
        (options.tuning.snapshot_threshold, options.tuning.trailing_logs) = (20, 5);
    })
    .await;
    cluster.register(0..50).await;
    cluster.all_show(0..50).await;
    let mut left = Vec::new();
    for host in cluster.hosts.drain(..) {
        left.push(host.stop().await);
    }
    left.truncate(2);
    let servers: Vec<_> = left
        .iter()
        .map(|(options, _)| format!(r#"{{"id": "{}", "address": "{}"}}"#, options.node_id, options.address))
        .collect();
    let text = format!("[{}]", servers.join(", "));
    for (options, directory) in left {
        let path = directory.as_ref().unwrap().path().to_owned();
        assert!(std::fs::read_to_string(path.join("peers.info")).unwrap().contains("peers.json"));
        write(&path, &text);
        cluster.hosts.push(Host::start_with(options, directory).await);
        assert!(!path.join("peers.json").exists());
        assert_eq!(std::fs::read_to_string(path.join("peers.json.applied")).unwrap(), text);
    }
    cluster.register(50..60).await;
    cluster.all_show(0..60).await;
    assert_eq!(cluster.hosts[0].consensus().status().peers.len(), 2);

    // The cluster works like any other: a server joins, and all servers restart.
    let host = Host::start(9, true).await;
    let (identity, id) = (host.identity(), host.consensus().raft_id());
    cluster.hosts.push(host);
    until_leader_did(&cluster, |consensus| {
        let identity = identity.clone();
        async move {
            consensus.add_learner(&identity).await?;
            consensus.promote(id).await
        }
        .boxed()
    })
    .await;
    cluster.all_show(0..60).await;
    let mut stopped = Vec::new();
    for host in cluster.hosts.drain(..) {
        stopped.push(host.stop().await);
    }
    for (options, directory) in stopped {
        cluster.hosts.push(Host::start_with(options, directory).await);
    }
    cluster.register(60..61).await;
    cluster.all_show(0..61).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bad_file_stops_the_start_and_changes_nothing() {
    let cluster = Cluster::found(1, true).await;
    cluster.register(0..5).await;
    let host = cluster.hosts.into_iter().next().unwrap();
    let own_id = host.options.node_id.clone();
    let (options, directory) = host.stop().await;
    let path = directory.as_ref().unwrap().path().to_owned();
    let log = damage::files(&path.join("log"));
    for (text, expected) in [
        ("nonsense".to_owned(), "is not a JSON list of servers"),
        (r#"[{"id": "x", "address": "127.0.0.1"}]"#.to_owned(), "server 1: address: "),
    ] {
        write(&path, &text);
        let error = Server::start(options.clone()).await.err().unwrap().to_string();
        assert!(error.contains("peers.json: ") && error.contains(expected), "{error}");
        assert!(damage::files(&path.join("log")) == log);
    }
    for (text, expected) in [
        (r#"[{"id": "x", "address": "127.0.0.1:1"}]"#.to_owned(), "server 1: id: x does not match"),
        (r#"[{"id": "77", "address": "127.0.0.1:1"}]"#.to_owned(), "does not contain this server"),
    ] {
        write(&path, &text);
        let error = Server::start(options.clone()).await.err().unwrap().to_string();
        assert!(error.contains("peers.json: ") && error.contains(expected), "{error}");
    }
    assert!(path.join("snapshots").read_dir().unwrap().next().is_none(), "a snapshot was made");
    write(&path, &format!(r#"[{{"id": "{}", "address": "127.0.0.1:1"}}]"#, own_id.to_uppercase()));
    let server = Server::start(options).await.unwrap();
    assert_eq!(server.registered(), [0, 1, 2, 3, 4]);
    server.register(5).await;
    server.consensus.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn there_must_be_something_to_recover() {
    let directory = tempfile::tempdir().unwrap();
    let options = || Options::for_tests(Some(directory.path()));
    Server::start_waiting(options()).await.unwrap().consensus.shutdown().await;
    write(directory.path(), &format!(r#"[{{"id": "{}", "address": "127.0.0.1:1"}}]"#, options().node_id));
    let error = Server::start(options()).await.err().unwrap().to_string();
    assert!(error.contains("there is nothing to recover"), "{error}");
}

/// Stops the hosts and returns their directories.
async fn stopped(hosts: impl IntoIterator<Item = Host>) -> Vec<(Options, Option<tempfile::TempDir>)> {
    let mut left = Vec::new();
    for host in hosts {
        left.push(host.stop().await);
    }
    left
}

/// Writes one `peers.json` with all these servers beside the log of each.
fn name_all(left: &[(Options, Option<tempfile::TempDir>)]) {
    let servers: Vec<_> = left
        .iter()
        .map(|(options, _)| format!(r#"{{"id": "{}", "address": "{}"}}"#, options.node_id, options.address))
        .collect();
    for (_, directory) in left {
        write(directory.as_ref().unwrap().path(), &format!("[{}]", servers.join(", ")));
    }
}

/// The old leader has writes that reached no other server. In any order of starts all servers reach one state, with
/// every write acknowledged before and after.
#[tokio::test(flavor = "multi_thread")]
async fn any_order_of_starts_ends_in_one_state() {
    // Position 0 is the old leader. The last server starts after the others have accepted writes.
    for order in [[1, 2, 0], [0, 1, 2], [2, 0, 1]] {
        let mut cluster = Cluster::found(3, true).await;
        cluster.register(0..10).await;
        let leader = cluster.leader().await;
        let leader = cluster.hosts.remove(leader);
        // Writes during the stop of the followers reach one of them, or none.
        let mut acknowledged: Vec<_> = (0..10).collect();
        let (followers, ()) = tokio::join!(stopped(cluster.hosts.drain(..)), async {
            for number in 10..60 {
                let written = leader.consensus().try_propose(registration(number));
                if let Ok(Ok(_)) = tokio::time::timeout(Duration::from_millis(2), written).await {
                    acknowledged.push(number);
                }
            }
        });
        let mut left = stopped([leader]).await;
        left.extend(followers);
        name_all(&left);

        let mut left: Vec<_> = left.into_iter().map(Some).collect();
        for position in order {
            let (options, directory) = left[position].take().unwrap();
            cluster.hosts.push(Host::start_with(options, directory).await);
            if cluster.hosts.len() == 2 {
                cluster.register(60..80).await;
            }
        }
        cluster.register(80..85).await;
        acknowledged.extend(60..85);
        until("all have the same", || {
            let all: Vec<_> = cluster.hosts.iter().map(|host| host.server.registered()).collect();
            all.iter().all(|one| *one == all[0] && acknowledged.iter().all(|number| one.contains(number)))
        })
        .await;
        cluster.stop().await;
    }
}

/// Three of five servers are named, and only one of them has the newest writes: the others wait for it.
#[tokio::test(flavor = "multi_thread")]
async fn servers_that_may_have_newer_entries_are_waited_for() {
    let mut cluster = Cluster::found(5, true).await;
    cluster.register(0..10).await;
    let leader = cluster.leader().await;
    let leader = cluster.hosts.remove(leader);
    let behind = stopped(cluster.hosts.drain(..2)).await;
    cluster.hosts.push(leader);
    cluster.register(10..20).await;
    let leader = cluster.hosts.pop().unwrap();
    stopped(cluster.hosts.drain(..)).await;
    let mut left = behind;
    left.extend(stopped([leader]).await);
    name_all(&left);
    for (options, directory) in left {
        cluster.hosts.push(Host::start_with(options, directory).await);
    }
    cluster.register(20..30).await;
    cluster.all_show(0..30).await;
    cluster.stop().await;
}
