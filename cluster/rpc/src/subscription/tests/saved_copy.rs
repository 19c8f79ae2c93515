//! The copy on disk, through a restart of the agent.

use tempfile::TempDir;

use super::*;
use crate::subscription::CopyFile;

async fn open(directory: &TempDir, client: &Client) -> CopyFile {
    CopyFile::open(directory.path(), "dc1", client.cache.clone(), Arc::default()).await
}

/// A client that has subscribed to one instance of `web`, at index 1001.
async fn client_with_web() -> Client {
    let cluster = Cluster::default();
    let server = cluster.add(1);
    server.advance_to(1000);
    server.register("n1", "web");
    let client = Client::of(cluster);
    client.subscribe_to("web").await.unwrap();
    client
}

/// The data directory of such a client, which has stopped an hour after its server.
async fn directory_after_an_outage() -> TempDir {
    let directory = TempDir::new().unwrap();
    let client = client_with_web().await;
    client.cluster.kill(1);
    tokio::time::sleep(Duration::from_secs(3601)).await;
    open(&directory, &client).await.save(None, std::time::Duration::ZERO).await;
    client.end().await;
    directory
}

#[tokio::test(start_paused = true)]
async fn a_start_without_servers_has_the_data_and_its_age() {
    let directory = directory_after_an_outage().await;
    let client = Client::of(Cluster::default());
    let mut file = open(&directory, &client).await;
    assert_eq!(file.reserve_age().map(|age| age.as_secs() / 3600), Some(1));
    assert_eq!(client.instances("web"), None);
    file.fall_back();
    assert_eq!(client.instances("web"), Some(1));
    client.end().await;
}

#[tokio::test(start_paused = true)]
async fn saved_indexes_count_only_in_their_cluster() {
    let directory = directory_after_an_outage().await;
    for (has_other_cluster, expected) in [(false, 1001), (true, 0)] {
        let client = Client::of(Cluster::default());
        let mut file = open(&directory, &client).await;
        if has_other_cluster {
            client.cache.begin_history();
        }
        file.fall_back();
        assert_eq!(client.catalog.state().subscription_index(&SubscriptionKey::service("web")), Some(expected));
        client.end().await;
    }
}
