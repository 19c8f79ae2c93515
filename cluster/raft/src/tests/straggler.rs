//! Servers that lag, were wiped or removed, or have voted for other initial servers.

use futures_util::FutureExt;

use super::{
    cluster::{Cluster, Host, until, until_leader_did},
    *,
};
use crate::ServerIdentity;

/// The leader's log begins after the follower's last entry, so it sends a snapshot.
#[tokio::test(flavor = "multi_thread")]
async fn a_server_far_behind_gets_a_snapshot() {
    for on_disk in [true, false] {
        let mut cluster = Cluster::found_with(3, on_disk, |options| {
            (options.tuning.snapshot_threshold, options.tuning.trailing_logs) = (50, 10);
        })
        .await;
        cluster.register(0..10).await;
        let lagging = (cluster.leader().await + 1) % 3;
        let stopped = match on_disk {
            true => Some(cluster.hosts.remove(lagging).stop().await),
            false => None,
        };
        cluster.register(10..300).await;
        for host in &cluster.hosts {
            host.consensus().snapshot().await.unwrap();
        }
        let newcomer = match stopped {
            // It takes no snapshot itself, so any it has came from another server.
            Some((mut options, directory)) => {
                options.tuning.snapshot_threshold = 1_000_000;
                Host::start_with(options, directory).await
            }
            None => Host::start(7, false).await,
        };
        let identity = newcomer.identity();
        cluster.hosts.push(newcomer);
        if !on_disk {
            until_leader_did(&cluster, |consensus| {
                let identity = identity.clone();
                async move { consensus.add_learner(&identity).await }.boxed()
            })
            .await;
        }
        cluster.all_show(0..300).await;
        // The status follows the catalog with a short delay.
        let newcomer = cluster.hosts.last().unwrap();
        until("it came by a snapshot", || newcomer.consensus().status().last_snapshot_index > 200).await;
        cluster.register(300..310).await;
        cluster.all_show(0..310).await;
        cluster.stop().await;
    }
}

/// The server died after the snapshot was renamed and before the log was purged, so the snapshot is ahead of the log.
#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_ahead_of_the_log_is_begun_from() {
    let mut cluster = Cluster::found(3, true).await;
    cluster.register(0..10).await;
    let lagging = (cluster.leader().await + 1) % 3;
    let (options, directory) = cluster.hosts.remove(lagging).stop().await;
    cluster.register(10..100).await;
    let leader = cluster.leader().await;
    cluster.hosts[leader].consensus().snapshot().await.unwrap();
    let from = cluster.hosts[leader].options.directory.as_ref().unwrap().join("snapshots");
    for file in std::fs::read_dir(from).unwrap() {
        let file = file.unwrap();
        let to = directory.as_ref().unwrap().path().join("snapshots").join(file.file_name());
        std::fs::copy(file.path(), to).unwrap();
    }
    let host = Host::start_with(options, directory).await;
    assert!(host.server.registered().len() >= 100, "{:?}", host.server.registered().len());
    cluster.hosts.push(host);
    cluster.register(100..110).await;
    cluster.all_show(0..110).await;
    cluster.stop().await;
}

/// A server that lost its disk is a new server, although it has the old one's address and name: it gets no entries
/// meant for the old one, grants no votes, and can be added anew.
#[tokio::test(flavor = "multi_thread")]
async fn a_wiped_server_is_not_taken_for_its_old_self() {
    let mut cluster = Cluster::found(3, true).await;
    cluster.register(0..10).await;
    let leader = cluster.leader().await;
    let wiped = cluster.hosts.remove((leader + 1) % 3);
    let old_id = wiped.consensus().raft_id();
    let (options, _gone) = wiped.stop().await;
    let directory = tempfile::tempdir().unwrap();
    let options = Options { directory: Some(directory.path().to_owned()), ..options };
    let fresh = Host::start_with(options, Some(directory)).await;
    assert_ne!(fresh.consensus().raft_id(), old_id);
    cluster.register(10..30).await;
    assert!(fresh.consensus().is_pristine());
    assert!(fresh.server.registered().is_empty());

    let (identity, new_id) = (fresh.identity(), fresh.consensus().raft_id());
    cluster.hosts.push(fresh);
    until_leader_did(&cluster, |consensus| {
        let identity = identity.clone();
        async move {
            match consensus.remove_server(old_id).await {
                Ok(()) | Err(ConfigurationChangeError::NotFound(_)) => {}
                Err(error) => return Err(error),
            }
            consensus.add_learner(&identity).await?;
            consensus.promote(new_id).await
        }
        .boxed()
    })
    .await;
    cluster.all_show(0..30).await;
    cluster.stop().await;
}

/// It still believes that it is a voter and starts elections again and again, but no term changes.
#[tokio::test(flavor = "multi_thread")]
async fn a_removed_server_does_not_disturb() {
    let mut cluster = Cluster::found(3, false).await;
    let leader = cluster.leader().await;
    let removed = cluster.hosts.remove((leader + 1) % 3);
    let removed_id = removed.consensus().raft_id();
    until_leader_did(&cluster, |consensus| {
        async move {
            match consensus.remove_server(removed_id).await {
                Err(ConfigurationChangeError::NotFound(_)) => Ok(()),
                done => done,
            }
        }
        .boxed()
    })
    .await;
    let campaign = async |_| {
        for round in 0..20u64 {
            // Starts the election without waiting for the timeout.
            removed.consensus().raft.trigger().elect(true).await.unwrap();
            cluster.register(round..round + 1).await;
        }
        Some(())
    };
    // Fails unless a whole campaign leaves the term as it was.
    cluster.under_one_leader(campaign).await;
    removed.stop().await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bootstrap_vote_is_cast_once_and_kept() {
    let others = |ids: &[u64]| -> Vec<ServerIdentity> {
        ids.iter().map(|id| ServerIdentity { raft_id: *id, ..ServerIdentity::default() }).collect()
    };
    for on_disk in [true, false] {
        let host = Host::start(1, on_disk).await;
        let own = host.consensus().raft_id();
        assert_eq!(host.consensus().vote_for_bootstrap(&others(&[1, 2])).await, Err(BootstrapError::NotIncluded(own)));
        host.consensus().vote_for_bootstrap(&others(&[own, 1, 2])).await.unwrap();
        host.consensus().vote_for_bootstrap(&others(&[2, own, 1])).await.unwrap();
        let promised = host.consensus().vote_for_bootstrap(&others(&[own, 1, 3])).await;
        let Err(BootstrapError::VotedForOthers { initial_servers, file }) = &promised else { panic!("{promised:?}") };
        assert_eq!(*initial_servers, [own, 1, 2].into());
        assert_eq!(on_disk, std::path::Path::new(file).is_file(), "{file}");
        assert_eq!(host.consensus().bootstrap_cluster(&others(&[own, 3])).await, promised);
        assert!(host.consensus().is_pristine());
        let (options, directory) = host.stop().await;
        let host = Host::start_with(options, directory).await;
        if on_disk {
            assert_eq!(host.consensus().vote_for_bootstrap(&others(&[own, 3])).await, promised);
        }
        host.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_is_bootstrapped_once() {
    let cluster = Cluster::found(3, false).await;
    let initial_servers: Vec<_> = cluster.hosts.iter().map(Host::identity).collect();
    for host in &cluster.hosts {
        until("it knows", || host.consensus().status().peers.len() == 3).await;
        host.consensus().bootstrap_cluster(&initial_servers).await.unwrap();
        assert!(host.consensus().bootstrap_cluster(&initial_servers[..1]).await.is_err());
        assert_eq!(host.consensus().vote_for_bootstrap(&initial_servers).await, Err(BootstrapError::NotPristine));
    }
    cluster.register(0..3).await;
    cluster.all_show(0..3).await;
    cluster.stop().await;
}
