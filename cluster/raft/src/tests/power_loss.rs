//! A whole server after a loss of power at each step of its writes: it starts, and has all that it has acknowledged.

use futures_util::FutureExt as _;
use usher_platform::simulation::VolatileDisk;

use super::{
    cluster::{Cluster, Host, until, until_leader_did},
    *,
};
use crate::holder::refusal::RefusalFile;

/// Options of a server that purges all entries of a snapshot.
fn options(disk: &VolatileDisk) -> Options {
    let mut options = Options::for_tests(Some(&disk.path().join("raft")));
    options.tuning.trailing_logs = 0;
    options
}

fn joining_options(disk: &VolatileDisk) -> Options {
    Options { directory: options(disk).directory, ..Host::options(7, None) }
}

async fn compact(consensus: &Consensus) {
    consensus.snapshot().await.unwrap();
    until("the log is purged", || {
        let metrics = latest_metrics(&mut consensus.raft.metrics());
        metrics.purged == metrics.last_applied
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_are_kept_from_the_first_start_through_snapshots() {
    let disk = VolatileDisk::empty();
    let server = Server::start(options(&disk)).await.unwrap();
    for number in 0..3 {
        server.register(number).await;
        disk.acknowledge();
        compact(&server.consensus).await;
    }
    server.consensus.shutdown().await;

    let states: Vec<Vec<u64>> = (0..=3).map(|count| (0..count).collect()).collect();
    for loss in disk.power_losses() {
        let server = Server::start(options(&loss.disk)).await.unwrap();
        loss.assert_recovered(&server.registered(), &states);
        server.consensus.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_from_the_leader_is_kept() {
    let cluster = Cluster::found_with(1, false, |options| options.tuning.trailing_logs = 0).await;
    cluster.register(0..3).await;
    compact(cluster.hosts[0].consensus()).await;
    let disk = VolatileDisk::empty();
    let learner = Host::start_with(joining_options(&disk), None).await;
    disk.settle();
    until_leader_did(&cluster, |consensus| {
        let identity = learner.identity();
        async move { consensus.add_learner(&identity).await }.boxed()
    })
    .await;
    until("the snapshot is installed", || learner.consensus().status().last_snapshot_index > 0).await;
    disk.acknowledge();
    let (stopped, _) = learner.stop().await;
    cluster.stop().await;

    for loss in disk.power_losses() {
        let server =
            Server::start_waiting(Options { address: stopped.address, ..joining_options(&loss.disk) }).await.unwrap();
        loss.assert_recovered(&server.registered(), &[vec![], vec![0, 1, 2]]);
        server.consensus.shutdown().await;
    }
}

/// A recovery that is repeated after the server has gone on would replace a newer configuration.
#[tokio::test(flavor = "multi_thread")]
async fn a_recovery_by_peers_json_is_repeated_only_until_it_is_complete() {
    let disk = VolatileDisk::empty();
    let server = Server::start(options(&disk)).await.unwrap();
    server.register_all(0..3).await;
    server.consensus.shutdown().await;
    let Options { node_id, address, .. } = options(&disk);
    let peers = serde_json::json!([{"id": node_id, "address": address}]);
    std::fs::write(disk.path().join("raft/peers.json"), peers.to_string()).unwrap();
    disk.settle();
    let server = Server::start(options(&disk)).await.unwrap();
    disk.acknowledge();
    server.consensus.shutdown().await;

    for loss in disk.power_losses() {
        loss.assert_recovered(&loss.disk.path().join("raft/peers.json").exists(), &[true, false]);
        let server = Server::start(options(&loss.disk)).await.unwrap();
        server.register(3).await;
        assert_eq!(server.registered(), [0, 1, 2, 3]);
        server.consensus.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_bootstrap_vote_is_kept() {
    let disk = VolatileDisk::empty();
    let server = Server::start_waiting(joining_options(&disk)).await.unwrap();
    let own = server.consensus.raft_id();
    let with = |other| [own, other].map(|raft_id| ServerIdentity { raft_id, ..ServerIdentity::default() });
    disk.settle();
    server.consensus.vote_for_bootstrap(&with(1)).await.unwrap();
    disk.acknowledge();
    server.consensus.shutdown().await;

    for loss in disk.power_losses() {
        let server = Server::start_waiting(joining_options(&loss.disk)).await.unwrap();
        loss.assert_recovered(&server.consensus.vote_for_bootstrap(&with(2)).await.is_ok(), &[true, false]);
        server.consensus.shutdown().await;
    }
}

#[tokio::test]
async fn the_refusal_of_a_copy_is_kept() {
    let disk = VolatileDisk::empty();
    let file = |disk: &VolatileDisk| RefusalFile::new(Some(disk.path()), 9);
    file(&disk).write("s1").await;
    disk.acknowledge();
    for loss in disk.power_losses() {
        loss.assert_recovered(&file(&loss.disk).read().unwrap().is_some(), &[false, true]);
    }
}
