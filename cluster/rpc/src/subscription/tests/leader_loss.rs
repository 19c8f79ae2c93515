//! Subscriptions while servers have no leader or are down, and the updates that tell of it.

use super::*;

#[tokio::test(start_paused = true)]
async fn data_of_a_server_without_a_leader_is_stale() {
    let cluster = Cluster::default();
    let server = cluster.add(1);
    server.register("n1", "web");
    let client = Client::of(cluster);
    client.subscribe_to("web").await.unwrap();
    let age = async || {
        tokio::time::sleep(Duration::from_secs(5)).await;
        client.cache.age(&SubscriptionKey::service("web")).unwrap()
    };
    assert_eq!(age().await, Duration::ZERO);
    *server.silence.lock() = Some(Duration::from_secs(100));
    assert!(age().await >= Duration::from_secs(100));
    *server.silence.lock() = None;
    assert_eq!(age().await, Duration::ZERO);
    client.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_server_without_a_leader_is_left_for_one_that_has() {
    let cluster = Cluster::default();
    let (cut_off, other, better) = (cluster.add(1), cluster.add(2), cluster.add(3));
    cut_off.register("n1", "web");
    for server in [&other, &better] {
        server.register("n1", "web");
        server.register("n2", "web");
    }
    for server in [&cut_off, &other] {
        *server.silence.lock() = Some(Duration::from_secs(5));
    }
    cluster.alive.send_replace((1..=3).map(address).collect());
    let client = Client::of(cluster);
    client.subscribe_to("web").await.unwrap();
    assert_eq!(client.instances("web"), Some(1), "old answers are better than none");
    client.wait_for_instances("web", Some(2)).await;
    assert_eq!(client.cluster.pick(), Some(address(3)));
    client.end().await;
}

#[tokio::test(start_paused = true)]
async fn load_is_spread_only_to_servers_that_work() {
    let cluster = Cluster::default();
    let [_current, stalled, _working] = [1, 2, 3].map(|number| cluster.add(number));
    *stalled.silence.lock() = Some(Duration::from_secs(5));
    let client = Client::of(cluster);
    for (drawn, chosen) in [(2, 1), (3, 3)] {
        *client.cluster.next.lock() = Some(address(drawn));
        while client.cluster.next.lock().is_some() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        assert_eq!(client.cluster.pick(), Some(address(chosen)));
    }
    client.end().await;
}

/// Whether a subscription ends within a minute, without a further update.
async fn has_ended(updates: &mut BoxStream<'static, SubscriptionUpdate>) -> bool {
    matches!(tokio::time::timeout(Duration::from_secs(60), updates.next()).await, Ok(None))
}

#[tokio::test(start_paused = true)]
async fn subscriptions_end_when_the_leader_is_lost_and_when_it_is_back() {
    let tasks = TaskSet::default();
    let stop = CancellationToken::new();
    let server = Server::default();
    server.register("n1", "web");
    let contact = Arc::new(Mutex::new(Some(Duration::ZERO)));
    let known = contact.clone();
    let leadership = move || Leadership { last_contact: *known.lock(), ..Leadership::default() };
    let feed = UpdateFeed::start(server.catalog.clone(), leadership, &tasks, &stop);
    let mut updates = feed.subscribe(SubscriptionKey::service("web"), SubscriberAcl::default());
    assert!(updates.next().await.is_some());
    *contact.lock() = Some(Duration::from_secs(1));
    assert!(tokio::time::timeout(Duration::from_secs(60), updates.next()).await.is_err(), "it is an election");
    *contact.lock() = Some(Duration::from_secs(3));
    let start = tokio::time::Instant::now();
    assert!(has_ended(&mut updates).await, "others may know better");
    assert!(start.elapsed() < Duration::from_secs(1));
    let mut updates = feed.subscribe(SubscriptionKey::service("web"), SubscriberAcl::default());
    assert!(updates.next().await.is_some(), "but who comes is told what there is");
    let start = tokio::time::Instant::now();
    assert!(has_ended(&mut updates).await);
    assert!(start.elapsed() >= Duration::from_secs(9) && start.elapsed() <= Duration::from_secs(11));
    let mut updates = feed.subscribe(SubscriptionKey::service("web"), SubscriberAcl::default());
    assert!(updates.next().await.is_some());
    *contact.lock() = Some(Duration::ZERO);
    let start = tokio::time::Instant::now();
    assert!(has_ended(&mut updates).await, "it knows better again");
    assert!(start.elapsed() < Duration::from_secs(1));
    stop.cancel();
    tasks.close();
    tasks.wait().await;
}

#[tokio::test(start_paused = true)]
async fn changes_are_merged_into_one_update() {
    let server = Server::default();
    for number in 0..1000 {
        server.register(&format!("n{number}"), "web");
    }
    let mut updates = follow(server.catalog.clone(), SubscriptionKey::service("web"), SubscriberAcl::default());
    let first = updates.next().await.unwrap();
    assert_eq!((first.applied_index, first.content.item_count()), (1000, 1000));
    for number in 1000..1010 {
        server.register(&format!("n{number}"), "web");
        server.register("other", "other");
    }
    let start = tokio::time::Instant::now();
    let second = updates.next().await.unwrap();
    assert_eq!((second.applied_index, second.content.item_count()), (1020, 1010));
    assert!(start.elapsed() <= Duration::from_millis(1), "the size of a service does not delay its updates");
    let third = tokio::time::timeout(Duration::from_secs(60), updates.next()).await;
    assert!(third.is_err(), "nothing more happened");
}

#[tokio::test(start_paused = true)]
async fn news_about_the_log_wait_for_an_entry_or_the_loss_of_the_leader() {
    let tasks = TaskSet::default();
    let stop = CancellationToken::new();
    let server = Server::default();
    let index = server.register("n1", "web");
    let has_leader = Arc::new(AtomicBool::new(true));
    let known = has_leader.clone();
    let leadership = move || Leadership { is_known: known.load(Ordering::SeqCst), ..Leadership::default() };
    let feed = UpdateFeed::start(server.catalog.clone(), leadership, &tasks, &stop);
    let second = Duration::from_secs(1);
    let has_news = |index| tokio::time::timeout(second, feed.wait_for_progress(index));
    assert!(has_news(index - 1).await.is_ok(), "an entry that the caller does not know");
    let start = tokio::time::Instant::now();
    feed.wait_for_progress(index).await;
    assert_eq!(start.elapsed().as_secs(), 30);
    let (news, ()) = tokio::join!(has_news(index), async { server.advance_to(index + 1) });
    assert!(news.is_ok());
    let (news, ()) = tokio::join!(has_news(index + 1), async { has_leader.store(false, Ordering::SeqCst) });
    assert!(news.is_ok());
    assert!(has_news(index + 1).await.is_ok(), "without a leader there is nothing to wait for");
    stop.cancel();
    tasks.close();
    tasks.wait().await;
}

#[tokio::test(start_paused = true)]
async fn in_a_large_datacenter_agents_call_less_often_the_longer_an_outage_lasts() {
    let cluster = Cluster { other_agents: 1000, ..Cluster::default() };
    let server = cluster.add(1);
    server.register("n1", "web");
    let client = Client::of(cluster);
    client.subscribe_to("web").await.unwrap();
    let requests_in_a_minute = async || {
        let before = client.cluster.requests.load(Ordering::SeqCst);
        tokio::time::sleep(Duration::from_secs(60)).await;
        client.cluster.requests.load(Ordering::SeqCst) - before
    };

    *server.silence.lock() = Some(Duration::ZERO);
    let requests = requests_in_a_minute().await;
    assert!(requests < 45, "{requests} without a leader");

    client.cluster.kill(1);
    let (requests, refreshed) = tokio::join!(requests_in_a_minute(), client.cache.refresh_own_node(0));
    assert!(refreshed.is_err() && requests < 80, "{requests} without a server");

    server.register("n2", "web");
    client.cluster.revive(1);
    let since = tokio::time::Instant::now();
    client.wait_for_instances("web", Some(2)).await;
    assert!(since.elapsed() <= Duration::from_secs(10));
    client.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_log_that_grows_proves_a_leader() {
    let cluster = Cluster::default();
    let server = cluster.add(1);
    *server.silence.lock() = Some(Duration::from_secs(30));
    let client = Client::of(cluster);
    client.subscribe_to("web").await.unwrap();
    for index in 1..100 {
        server.advance_to(index);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(client.cache.age(&SubscriptionKey::service("web")), Some(Duration::ZERO));
    client.end().await;
}
