//! A subscriber sees what its token may read at present.

use std::time::UNIX_EPOCH;

use usher_catalog::{
    acl::{AclChange, AclDefaults, AclPolicy, AclToken},
    authz::{AclResolver, AclSettings, AgentTokens},
};
use uuid::Uuid;

use super::*;
use crate::subscription::{shared_filters::SharedFilters, token_permissions::TokenScope};

const POLICY: Uuid = Uuid::from_u128(100);

/// Gives the subscriber's policy these rules, each `RESOURCE "NAME" LEVEL`.
fn set_rules(server: &Server, rules: &[&str]) {
    let in_hcl = |rule: &&str| {
        let (subject, level) = rule.rsplit_once(' ').unwrap();
        format!("{subject} {{ policy = \"{level}\" }}\n")
    };
    let rules = usher_catalog::acl_rules::parse(&rules.iter().map(in_hcl).collect::<String>()).unwrap();
    let policy = AclPolicy { id: POLICY, name: "subscriber".to_owned(), rules, ..AclPolicy::default() };
    server.apply(Command::Access(AclChange::PutPolicy(Box::new(policy))));
}

/// A server with `web` on three nodes, and a subscriber without permissions.
fn server_and_subscriber() -> (Server, SubscriberAcl) {
    let server = Server::default();
    let defaults = AclDefaults { server_secret: "servers".into(), ..AclDefaults::default() };
    server.apply(Command::Access(AclChange::EnsureDefaults(Box::new(defaults))));
    set_rules(&server, &[]);
    let token = AclToken { accessor: POLICY, secret: "secret".into(), policies: vec![POLICY], ..AclToken::default() };
    server.apply(Command::Access(AclChange::CreateToken(Box::new(token))));
    for node in ["n1", "n2", "other"] {
        server.register(node, "web");
    }
    let acl = SubscriberAcl::sharing(&Arc::default(), &resolver(), &server.catalog, &["secret".into()]);
    (server, acl)
}

fn resolver() -> Arc<AclResolver> {
    let settings = AclSettings { enabled: true, allow_by_default: false, ..AclSettings::default() };
    Arc::new(AclResolver::new(settings, AgentTokens::default()))
}

#[test]
fn permissions_are_shared_for_the_same_tokens_until_they_change() {
    let (server, _) = server_and_subscriber();
    let filters = SharedFilters::default();
    let permissions_of = |secret: &str| {
        let scope = TokenScope { acl_resolver: resolver(), secrets: vec![secret.into()], datacenter: None };
        filters.permissions_of(scope, &server.catalog)
    };
    let first = permissions_of("secret");
    assert!(Arc::ptr_eq(&first, &permissions_of("secret")));
    assert!(first.rules().ne(permissions_of("other").rules()));
    set_rules(&server, &[r#"service "web" read"#]);
    assert!(first.rules().ne(permissions_of("secret").rules()));
}

#[tokio::test]
async fn the_permissions_of_an_expired_token_are_not_shared() {
    let (server, _) = server_and_subscriber();
    let until = Some(u64::try_from(UNIX_EPOCH.elapsed().unwrap().as_millis()).unwrap() + 200);
    let token = AclToken { accessor: Uuid::from_u128(101), secret: "brief".into(), until, ..AclToken::default() };
    server.apply(Command::Access(AclChange::CreateToken(Box::new(token))));
    let filters = SharedFilters::default();
    let scope = TokenScope { acl_resolver: resolver(), secrets: vec!["brief".into()], datacenter: None };
    let _held = filters.permissions_of(scope.clone(), &server.catalog);
    let expiry = async {
        while filters.permissions_of(scope.clone(), &server.catalog).rules().all(|rules| rules.is_some()) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), expiry).await.expect("the token is unknown after its end");
}

#[tokio::test(start_paused = true)]
async fn a_deleted_token_ends_the_access_of_all_its_subscriptions() {
    let (server, _) = server_and_subscriber();
    set_rules(&server, &[r#"service "web" read"#, r#"node_prefix "" read"#]);
    let filters = Arc::default();
    let mut waiting = Vec::new();
    for _ in 0..3 {
        let acl = SubscriberAcl::sharing(&filters, &resolver(), &server.catalog, &["secret".into()]);
        let mut updates = follow(server.catalog.clone(), SubscriptionKey::service("web"), acl);
        assert_eq!(updates.next().await.unwrap().content.item_count(), 3);
        waiting.push(tokio::spawn(async move { updates.next().await.unwrap().content.item_count() }));
    }
    tokio::task::yield_now().await;
    // The others must not depend on the one that began to wait last.
    waiting.pop().unwrap().abort();
    server.apply(Command::Access(AclChange::DeleteTokens(vec![POLICY])));
    for count in waiting {
        assert_eq!(tokio::time::timeout(Duration::from_secs(60), count).await.unwrap().unwrap(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_of_permissions_filters_unchanged_instances_again() {
    let (server, acl) = server_and_subscriber();
    let mut updates = follow(server.catalog.clone(), SubscriptionKey::service("web"), acl);
    let mut next_count = async || {
        let update = tokio::time::timeout(Duration::from_secs(60), updates.next()).await;
        update.unwrap().unwrap().content.item_count()
    };
    next_count().await;
    for (nodes, instances) in [(r#"node_prefix "n" read"#, 2), (r#"node "n1" read"#, 1), (r#"node_prefix "" read"#, 3)]
    {
        set_rules(&server, &[r#"service "web" read"#, nodes]);
        assert_eq!(next_count().await, instances, "{nodes}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_filter_is_skipped_only_for_data_that_the_subscriber_may_read_entirely() {
    let (server, mut acl) = server_and_subscriber();
    let keys = [
        SubscriptionKey::Services,
        SubscriptionKey::service("web"),
        SubscriptionKey::Node("n1".into()),
        SubscriptionKey::Access,
    ];
    let cases: [(&[&str], _); 4] = [
        (&[r#"node "n1" read"#, r#"node "n2" write"#], [false, false, false, false]),
        (&[r#"node "n1" write"#], [false, false, true, false]),
        (&[r#"service_prefix "" read"#], [true, false, false, false]),
        (&[r#"service_prefix "" read"#, r#"node_prefix "" read"#], [true, true, true, false]),
    ];
    for (rules, expected) in cases {
        set_rules(&server, rules);
        tokio::time::timeout(Duration::from_secs(60), acl.changed(&server.catalog)).await.unwrap();
        assert_eq!(keys.each_ref().map(|key| acl.is_unfiltered(key)), expected, "{rules:?}");
    }
}

#[test]
fn a_subscriber_holds_its_result_where_others_find_it() {
    let (server, _) = server_and_subscriber();
    let filters = Arc::default();
    let key = SubscriptionKey::service("web");
    let mut acl = SubscriberAcl::sharing(&filters, &resolver(), &server.catalog, &["secret".into()]);
    let shared = filters.result_of(&key, acl.read_classes());
    acl.filter(current_update(&server.catalog, key));
    assert_eq!(Arc::strong_count(&shared), 2);
}

/// Callers with equal rules share one copy of another datacenter.
#[tokio::test(start_paused = true)]
async fn read_rules_tell_apart_subscribers_that_see_different_data() {
    let (server, mut acl) = server_and_subscriber();
    let mut rules_with = async |rules: &[&str]| {
        set_rules(&server, rules);
        tokio::time::timeout(Duration::from_secs(60), acl.changed(&server.catalog)).await.unwrap();
        let (rules, tokens) = acl.read_rules();
        assert_eq!(tokens, ["secret".into()]);
        rules
    };
    let web = rules_with(&[r#"service "web" read"#]).await;
    assert_ne!(web, rules_with(&[r#"service "db" read"#]).await);
    assert_eq!(web, rules_with(&[r#"service "web" read"#, r#"key "a" write"#]).await);
}
