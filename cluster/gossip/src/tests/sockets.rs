//! Pool members over real sockets on loopback.

use std::{assert_matches, net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use futures_util::{
    FutureExt as _,
    future::{join_all, try_join_all},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::timeout,
};
use tokio_util::sync::CancellationToken;
use usher_model::TagKey;
use usher_platform::{
    net::{TcpListener, TcpStream, UdpSocket},
    tasks::TaskSet,
};

use crate::{
    EncryptionPolicy, Gossip, GossipPool, JoinError, Keyring, KeyringGuard, KeyringOperation, LeaveGuard, NameRegistry,
    Options, SecurityReporter, ServerSigner,
    envelope::Envelope,
    membership::{Member, MemberList, MemberStatus, MemberTags},
};

const A: &str = "AAECAwQFBgcICQoLDA0ODw==";
const B: &str = "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=";
const TIMEOUT: Duration = Duration::from_secs(30);

struct TestMember {
    gossip: Gossip,
    address: SocketAddr,
    stop: CancellationToken,
    tasks: TaskSet,
}

impl TestMember {
    async fn start(name: &str) -> Self {
        Self::start_with(name, |_| ()).await
    }

    async fn start_with(name: &str, change: impl FnOnce(&mut Options)) -> Self {
        Self::start_at("127.0.0.1:0".parse().unwrap(), name, change).await
    }

    async fn start_at(address: SocketAddr, name: &str, change: impl FnOnce(&mut Options)) -> Self {
        let (udp, tcp) = loop {
            let tcp = TcpListener::bind(address).await.unwrap();
            // The same port may be taken for UDP. Then another one is tried.
            if let Ok(udp) = UdpSocket::bind(tcp.local_addr().unwrap()).await {
                break (udp, tcp);
            }
        };
        let mut options = Options {
            pool: GossipPool::Lan,
            cluster: "dc1".to_owned(),
            name: name.to_owned(),
            node_id: format!("id of {name}"),
            advertise: tcp.local_addr().unwrap(),
            tags: [(TagKey::Role, "node")].into_iter().collect(),
            admission: crate::PoolAdmission::default(),
            settings: crate::PoolSettings::default(),
            keyring: Arc::default(),
            snapshot: None,
            names: NameRegistry::default(),
            keyring_guard: KeyringGuard::default(),
            security: SecurityReporter::default(),
            leave_guard: LeaveGuard::default(),
        };
        change(&mut options);
        let (tasks, stop) = (TaskSet::default(), CancellationToken::new());
        let address = options.advertise;
        let gossip = Gossip::start(options, udp, tcp, &tasks, stop.clone());
        Self { gossip, address, stop, tasks }
    }

    /// Stops without leaving the pool.
    async fn kill(self) -> SocketAddr {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
        self.address
    }

    async fn until(&self, expectation: &str, condition: impl FnMut(&Arc<MemberList>) -> bool) {
        let mut members = self.gossip.watch_members();
        if timeout(TIMEOUT, members.wait_for(condition)).await.is_err() {
            panic!("{expectation}: never, but {:#?}", self.gossip.members());
        }
    }

    async fn until_status(&self, name: &str, status: MemberStatus) {
        self.until(&format!("{name} is {status:?}"), |members| status_of(members, name) == Some(status)).await;
    }
}

impl Drop for TestMember {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

fn status_of(members: &[Member], name: &str) -> Option<MemberStatus> {
    members.iter().find(|it| it.name == name).map(|it| it.status)
}

fn refusal(result: Result<(), JoinError>) -> String {
    match result {
        Err(JoinError::Refused { reason, .. }) => reason,
        other => panic!("not refused: {other:?}"),
    }
}

#[tokio::test]
async fn a_member_is_announced_with_the_tag_that_it_copies() {
    let tagged = |value: &'static str| move |options: &mut Options| options.tags.insert(TagKey::Cluster, value);
    let one = TestMember::start_with("n1", tagged("first")).await;
    let two = TestMember::start("n2").await;
    let three = TestMember::start_with("n3", tagged("own")).await;
    for (member, name, expected) in [(&two, "n2", "first"), (&three, "n3", "own")] {
        member.gossip.join(one.address).await.unwrap();
        one.until_status(name, MemberStatus::Alive).await;
        let members = one.gossip.members();
        assert_eq!(members.iter().find(|it| it.name == name).unwrap().tags.get(TagKey::Cluster), Some(expected));
    }
}

#[tokio::test]
async fn members_meet_and_part() {
    let (one, two, three) =
        (TestMember::start("n1").await, TestMember::start("n2").await, TestMember::start("n3").await);
    two.gossip.join(one.address).await.unwrap();
    assert_eq!(two.gossip.members().len(), 2, "whom one joins is known at once");
    three.gossip.join(two.address).await.unwrap();
    for host in [&one, &two, &three] {
        for name in ["n1", "n2", "n3"] {
            host.until_status(name, MemberStatus::Alive).await;
        }
    }
    let members = one.gossip.members();
    assert_eq!(members.iter().map(|it| it.name.as_str()).collect::<Vec<_>>(), ["n1", "n2", "n3"]);
    assert_eq!(members[1].tags, [(TagKey::Role, "node")].into_iter().collect());
    assert_eq!((members[1].address, members[1].port), (two.address.ip(), two.address.port()));

    three.gossip.leave(None).await;
    assert_eq!(status_of(&three.gossip.members(), "n3"), Some(MemberStatus::Left));
    for host in [&one, &two] {
        host.until_status("n3", MemberStatus::Left).await;
    }
    two.kill().await;
    one.until_status("n2", MemberStatus::Failed).await;
    one.gossip.force_leave("n2", false, None).await.unwrap();
    one.until_status("n2", MemberStatus::Left).await;
    one.gossip.force_leave("n2", true, None).await.unwrap();
    one.until("n2 is forgotten", |members| status_of(members, "n2").is_none()).await;
    assert_eq!(
        one.gossip.force_leave("nosuch", false, None).await,
        Err(crate::ForceLeaveError::UnknownMember("nosuch".to_owned()))
    );
}

#[tokio::test]
async fn tags_reach_everybody() {
    let (one, two) = (TestMember::start("n1").await, TestMember::start("n2").await);
    one.gossip.join(two.address).await.unwrap();
    one.gossip.set_tag(TagKey::Role, Some("consul".to_owned()));
    let tags = MemberTags::from_texts([("role", "consul")]);
    two.until("new tags", |members| members.iter().any(|it| it.name == "n1" && it.tags == tags)).await;
}

#[tokio::test]
async fn a_host_that_starts_again_wins_over_its_old_self() {
    let (one, two) = (TestMember::start("n1").await, TestMember::start("n2").await);
    two.gossip.join(one.address).await.unwrap();
    one.until_status("n2", MemberStatus::Alive).await;
    let address = two.kill().await;
    let again = TestMember::start_at(address, "n2", |it| it.tags = MemberTags::from_texts([("life", "2")])).await;
    again.gossip.join(one.address).await.unwrap();
    one.until("the second life", |members| {
        members.iter().any(|it| it.status == MemberStatus::Alive && it.tags.get_by_text("life").is_some())
    })
    .await;
    // The same at another address, before anybody noticed that the old process was gone.
    again.kill().await;
    let moved = TestMember::start("n2").await;
    moved.gossip.join(one.address).await.unwrap();
    one.until("the new address", |members| {
        let alive =
            |it: &Member| it.name == "n2" && it.port == moved.address.port() && it.status == MemberStatus::Alive;
        members.len() == 2 && members.iter().any(alive)
    })
    .await;
}

#[tokio::test]
async fn a_living_member_keeps_its_name_and_id() {
    let (one, two) = (TestMember::start("n1").await, TestMember::start("n2").await);
    two.gossip.join(one.address).await.unwrap();
    one.until_status("n2", MemberStatus::Alive).await;
    let same_name = TestMember::start_with("n2", |it| it.node_id = "another id".to_owned()).await;
    let same_id = TestMember::start_with("n3", |it| it.node_id = "id of n1".to_owned()).await;
    for (host, claim, holder) in [(&same_name, "name 'n2'", two.address), (&same_id, "id id of n1", one.address)] {
        let reason = format!("{claim} is in use: {holder} has it, and {} claims it", host.address);
        assert_eq!(host.gossip.join(one.address).await, Err(JoinError::IdentityInUse { address: one.address, reason }));
        assert_eq!(host.gossip.members().len(), 1);
    }
    assert_eq!(one.gossip.members().len(), 2);
    one.gossip.join(one.address).await.unwrap();
}

#[tokio::test]
async fn foreign_members_are_refused_with_a_reason() {
    let keyring = |key: &str| Arc::new(Keyring::load(Some(key), None).unwrap());
    let clear = TestMember::start("clear").await;
    let encrypted = TestMember::start_with("encrypted", |it| it.keyring = keyring(A)).await;
    let other_key = TestMember::start_with("other", |it| it.keyring = keyring(B)).await;
    let other_cluster = TestMember::start_with("cluster", |it| it.cluster = "dc2".to_owned()).await;
    for (from, to, expected) in [
        (&clear, &encrypted, "'encrypted' encrypts gossip, but received an unencrypted message: the key is missing"),
        (&encrypted, &clear, "'clear' does not encrypt gossip, but received an encrypted message"),
        (&other_key, &encrypted, "'encrypted' has another gossip key: the keys differ"),
        (&other_cluster, &clear, "'clear' is part of another datacenter, 'dc1'"),
    ] {
        assert_eq!(refusal(from.gossip.join(to.address).await), expected);
        assert_eq!((from.gossip.members().len(), to.gossip.members().len()), (1, 1));
    }
    let free_address = clear.kill().await;
    assert_matches!(encrypted.gossip.join(free_address).await, Err(JoinError::Unreachable { .. }));
}

#[tokio::test]
async fn keys_are_rotated_in_a_running_pool() {
    let keyring = || Arc::new(Keyring::load(Some(A), None).unwrap());
    let one = TestMember::start_with("n1", |it| it.keyring = keyring()).await;
    let two = TestMember::start_with("n2", |it| it.keyring = keyring()).await;
    two.gossip.join(one.address).await.unwrap();
    one.until_status("n2", MemberStatus::Alive).await;
    let steps =
        [KeyringOperation::Install(B.into()), KeyringOperation::Use(B.into()), KeyringOperation::Remove(A.into())];
    for operation in steps {
        let report = one.gossip.apply_keyring_operation(operation, None).await;
        assert_eq!((report.nodes, report.errors, report.messages.len()), (2, 0, 0));
    }
    let report = two.gossip.apply_keyring_operation(KeyringOperation::List, None).await;
    assert_eq!(report.keys, [(B.to_owned(), 2)].into());
    assert_eq!(report.primary_keys, report.keys);
    // The members still understand each other.
    one.gossip.set_tag(TagKey::Boot, Some("b".to_owned()));
    two.until("news under the new key", |members| members[0].tags.contains_key(TagKey::Boot)).await;
    let refused = one.gossip.apply_keyring_operation(KeyringOperation::Remove(B.into()), None).await;
    assert_eq!((refused.nodes, refused.errors), (2, 2));
    assert_eq!(refused.messages["n2"], "Removing the primary key is not allowed");
    let refused = one.gossip.apply_keyring_operation(KeyringOperation::Install("A".repeat(70_000)), None).await;
    assert_eq!((refused.errors, refused.messages["n2"].as_str()), (2, "the key is too long"));
}

#[tokio::test]
async fn with_access_control_only_the_servers_change_keys() {
    let signer = ServerSigner::from_secret("shared").unwrap();
    let guard = |name: &'static str| {
        let key = ServerSigner::from_secret("shared").unwrap().key();
        KeyringGuard::new(move |operation, signature| {
            std::future::ready(key.has_signed_key_operation(name, &operation, signature.as_ref())).boxed()
        })
    };
    let keyring = || Arc::new(Keyring::load(Some(A), None).unwrap());
    let start =
        |name| TestMember::start_with(name, move |it| (it.keyring, it.keyring_guard) = (keyring(), guard(name)));
    let (one, two) = (start("n1").await, start("n2").await);
    two.gossip.join(one.address).await.unwrap();
    one.until_status("n2", MemberStatus::Alive).await;
    let install = || KeyringOperation::Install(B.into());
    let refused = one.gossip.apply_keyring_operation(install(), None).await;
    assert_eq!((refused.nodes, refused.errors), (2, 1), "{:?}", refused.messages);
    assert!(refused.messages["n2"].contains("no server of this cluster has allowed it"), "{:?}", refused.messages);
    let report = one.gossip.apply_keyring_operation(install(), Some(&signer)).await;
    assert_eq!((report.errors, report.keys[B]), (0, 2));
}

#[tokio::test]
async fn a_key_that_was_changed_meanwhile_counts_from_the_settings() {
    let directory = tempfile::tempdir().unwrap();
    let file = || Some(directory.path().join("local.keyring"));
    drop(Keyring::load(Some(A), file()).unwrap());
    let one = TestMember::start_with("n1", |it| it.keyring = Arc::new(Keyring::load(Some(B), None).unwrap())).await;
    let late = Arc::new(Keyring::load(Some(B), file()).unwrap());
    let two = TestMember::start_with("n2", |it| it.keyring = late.clone()).await;
    two.gossip.join(one.address).await.unwrap();
    one.until_status("n2", MemberStatus::Alive).await;
    two.until_status("n1", MemberStatus::Alive).await;
    assert_eq!(late.primary_key().as_deref(), Some(B));
    two.kill().await;
    one.until_status("n2", MemberStatus::Failed).await;
    let report = one.gossip.apply_keyring_operation(KeyringOperation::Install(A.into()), None).await;
    assert!(
        report.errors == 0 && report.messages["n2"].contains("misses changes of the keys"),
        "{:?}",
        report.messages
    );
}

#[tokio::test]
async fn keys_are_never_sent_as_plaintext() {
    let start = |name, key: Option<&str>| {
        let keyring = Arc::new(Keyring::load(key, None).unwrap());
        TestMember::start_with(name, |it| {
            (it.keyring, it.settings.encryption_policy) =
                (keyring, EncryptionPolicy { verify_incoming: false, verify_outgoing: false });
        })
    };
    let (one, two, clear) = (start("n1", Some(A)).await, start("n2", Some(A)).await, start("n3", None).await);
    for host in [&two, &clear] {
        host.gossip.join(one.address).await.unwrap();
    }
    for name in ["n2", "n3"] {
        one.until_status(name, MemberStatus::Alive).await;
    }
    let report = one.gossip.apply_keyring_operation(KeyringOperation::Install(B.into()), None).await;
    assert_eq!((report.nodes, report.errors), (3, 1), "{:?}", report.messages);
    assert_eq!(report.messages["n3"], "'n3' does not encrypt gossip, but received an encrypted message");
    assert_eq!(two.gossip.apply_keyring_operation(KeyringOperation::List, None).await.keys[B], 2);
}

#[tokio::test]
async fn a_restarted_agent_knows_its_peers_unless_it_has_left_or_is_to_join_others() {
    let directory = tempfile::tempdir().unwrap();
    let file: PathBuf = directory.path().join("serf/local.snapshot");
    let one = TestMember::start("n1").await;
    let start = |entries: &'static str, rejoin_after_leave| {
        let file = file.clone();
        TestMember::start_with("n2", move |options| {
            options.snapshot = Some(file);
            options.admission.join_entries = entries.split_whitespace().map(str::to_owned).collect();
            options.settings.rejoin_after_leave = rejoin_after_leave;
        })
    };
    let knows_one = async |member: TestMember| {
        let is_known = member.gossip.known_peers().addresses().eq([one.address]);
        member.kill().await;
        is_known
    };
    let two = start("a b", false).await;
    two.gossip.join(one.address).await.unwrap();
    two.kill().await;
    for (entries, is_known) in [("a b", true), ("b c", true), ("", true), ("c", false), ("c", false), ("a", true)] {
        assert_eq!(knows_one(start(entries, false).await).await, is_known, "with {entries:?}");
    }
    for rejoin_after_leave in [true, false] {
        let two = start("a", false).await;
        two.gossip.join(one.address).await.unwrap();
        two.gossip.leave(None).await;
        two.kill().await;
        assert_eq!(knows_one(start("a", rejoin_after_leave).await).await, rejoin_after_leave);
    }
}

/// Starts a server of a cluster.
async fn start_server(name: &str, cluster: &str) -> TestMember {
    let tags = [(TagKey::Role, "consul"), (TagKey::Cluster, cluster)];
    TestMember::start_with(name, |options| options.tags = tags.into_iter().collect()).await
}

#[tokio::test]
async fn a_member_that_joins_two_clusters_at_once_does_not_link_them() {
    let (a, b, host) = (start_server("a", "a").await, start_server("b", "b").await, TestMember::start("host").await);
    let join = |server: &TestMember| host.gossip.join_for(crate::JoinReason::Configured, server.address);
    let (to_a, to_b) = tokio::join!(join(&a), join(&b));
    assert!(to_a.is_ok() != to_b.is_ok(), "{to_a:?} {to_b:?}");
    assert!(refusal(to_a.and(to_b)).ends_with("belongs to another cluster"));
    assert_eq!(a.gossip.members().len() + b.gossip.members().len(), 3);
    a.gossip.join(b.address).await.unwrap();
}

#[tokio::test]
async fn garbage_changes_nothing() {
    let (one, two) = (TestMember::start("n1").await, TestMember::start("n2").await);
    two.gossip.join(one.address).await.unwrap();
    one.until_status("n2", MemberStatus::Alive).await;
    let envelope = Envelope::new("dc1", Arc::default(), EncryptionPolicy::default());
    let udp = UdpSocket::bind("127.0.0.1:0".parse::<SocketAddr>().unwrap()).await.unwrap();
    let mut rng = <rand::rngs::StdRng as rand::SeedableRng>::seed_from_u64(1);
    for length in (0..2000).step_by(7) {
        let garbage: Vec<u8> = (0..length).map(|_| rand::RngExt::random(&mut rng)).collect();
        udp.send_to(&garbage, one.address).await.unwrap();
        udp.send_to(&envelope.seal(garbage.clone()), one.address).await.unwrap();
        if let Ok(mut tcp) = TcpStream::connect(one.address).await {
            let _ = tcp.write_all(&garbage).await;
            let sealed = envelope.seal(garbage);
            let _ = tcp.write_all(&u32::try_from(sealed.len()).unwrap().to_be_bytes()).await;
            let _ = tcp.write_all(&sealed).await;
        }
    }
    one.gossip.set_tag(TagKey::Boot, Some("here".to_owned()));
    two.until("news", |members| members[0].tags.contains_key(TagKey::Boot)).await;
    let statuses: Vec<_> = one.gossip.members().iter().map(|it| (it.name.clone(), it.status)).collect();
    assert_eq!(statuses, [("n1".to_owned(), MemberStatus::Alive), ("n2".to_owned(), MemberStatus::Alive)]);
}

#[tokio::test]
async fn one_peer_does_not_take_all_connections() {
    let one = TestMember::start("n1").await;
    let mut held = Vec::new();
    // Each connection announces a frame and sends nothing of it.
    loop {
        let mut stream = TcpStream::connect(one.address).await.unwrap();
        let _ = stream.write_all(&[0, 0, 4, 0]).await;
        assert!(held.len() <= 64, "there is no limit");
        let closed =
            timeout(Duration::from_millis(if held.len() < 32 { 1 } else { 5000 }), stream.read(&mut [0])).await;
        if matches!(closed, Ok(Ok(0) | Err(_))) {
            break;
        }
        held.push(stream);
    }
    assert_eq!(held.len(), 32);
    drop(held);
    let two = TestMember::start("n2").await;
    let joined = async { while two.gossip.join(one.address).await.is_err() {} };
    timeout(TIMEOUT, joined).await.unwrap();
}

#[tokio::test]
async fn ten_agents_notice_that_one_is_killed() {
    let mut hosts = Vec::new();
    for number in 0..10 {
        let host = TestMember::start(&format!("n{number}")).await;
        if let Some(first) = hosts.first() {
            let first: &TestMember = first;
            host.gossip.join(first.address).await.unwrap();
        }
        hosts.push(host);
    }
    for host in &hosts {
        host.until("everybody", |members| members.iter().filter(|it| it.status == MemberStatus::Alive).count() == 10)
            .await;
    }
    hosts.pop().unwrap().kill().await;
    for host in &hosts {
        host.until_status("n9", MemberStatus::Failed).await;
    }
    for host in &hosts {
        assert_eq!(host.gossip.members().iter().filter(|it| it.status == MemberStatus::Alive).count(), 9);
    }
}

#[tokio::test]
async fn more_members_join_at_once_than_are_served_at_a_time() {
    let first = TestMember::start("first").await;
    let others = join_all((0..20).map(async |number| TestMember::start(&format!("n{number}")).await)).await;
    try_join_all(others.iter().map(|member| member.gossip.join(first.address))).await.unwrap();
    first.until("all have joined", |members| members.len() == 21).await;
}
