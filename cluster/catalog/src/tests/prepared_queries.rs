//! Tests of prepared queries: validation, resolving names, matching instances, and subscriptions.

use usher_model::coordinate::Coordinate;
use uuid::Uuid;

use super::*;
use crate::{
    CoordinateEntry, Origin, ServiceInstance, SubscriptionKey, Topic,
    prepared_query::{PreparedQuery, QueryChange, QueryFailover, QueryTemplate, ServiceQuery},
    session::{Session, SessionChange},
};

fn query(id: u128, name: &str, service: &str) -> PreparedQuery {
    let service = ServiceQuery { name: service.into(), ..ServiceQuery::default() };
    PreparedQuery { id: Uuid::from_u128(id), name: name.into(), service, ..PreparedQuery::default() }
}

fn template(id: u128, name: &str, service: &str) -> PreparedQuery {
    let template = QueryTemplate { kind: QueryTemplate::PREFIX.into(), ..QueryTemplate::default() };
    PreparedQuery { template, ..query(id, name, service) }
}

fn create(log: &mut TestLog, query: PreparedQuery) -> Result<(), String> {
    let before = log.state.clone();
    let (outcome, changes) = log.apply(Command::Query(QueryChange::Create(Box::new(query))));
    assert_eq!(outcome.is_ok(), changes.contains(&Topic::Queries));
    assert!(outcome.is_ok() || log.state == before, "a refused command changes nothing");
    outcome.map(drop).map_err(|error| error.to_string())
}

fn update(log: &mut TestLog, query: PreparedQuery) -> Result<(), String> {
    log.apply(Command::Query(QueryChange::Update(Box::new(query)))).0.map(drop).map_err(|error| error.to_string())
}

fn service_of(state: &CatalogState, name: &str) -> Option<String> {
    state.resolve_prepared_query(name).loaded().unwrap().map(|query| query.service.name.clone())
}

#[test]
fn a_change_wakes_the_subscribers_whose_result_may_change() {
    let id = Uuid::from_u128(1);
    let names = ["web.eu", "eu", "shop", "geo-web", &id.to_string(), &id.simple().to_string()].map(str::to_owned);
    let mut log = TestLog::default();
    for (change, expected) in [
        (QueryChange::Create(Box::new(query(1, "Web.eu", "web"))), vec![0, 1, 4, 5]),
        (QueryChange::Update(Box::new(query(1, "shop", "web"))), vec![0, 1, 2, 4, 5]),
        (QueryChange::Create(Box::new(query(2, "other", "web"))), vec![]),
        (QueryChange::Create(Box::new(template(3, "geo-", "${name.suffix}"))), vec![0, 1, 2, 3, 4, 5]),
        (QueryChange::Delete(id), vec![2, 4, 5]),
    ] {
        let (_, changes) = log.apply(Command::Query(change));
        let is_woken = |name: &str| SubscriptionKey::query(name).topics().iter().any(|topic| changes.contains(topic));
        assert_eq!(Vec::from_iter((0..names.len()).filter(|at| is_woken(&names[*at]))), expected);
    }
}

#[test]
fn names_are_unique() {
    let mut log = TestLog::default();
    let id = Uuid::from_u128(1).to_string();
    assert_eq!(create(&mut log, query(1, "Web", "web")), Ok(()));
    assert_eq!(create(&mut log, template(2, "", "${name.full}")), Ok(()));
    for (query, problem) in [
        (query(1, "x", "x"), format!("prepared query {id} already exists")),
        (query(3, "web", "x"), "name 'web' aliases an existing query name".to_owned()),
        (template(3, "WEB", "x"), "name 'WEB' aliases an existing query name".to_owned()),
        (template(3, "", "x"), "a query template with an empty name already exists".to_owned()),
        (query(3, &id, "x"), format!("name '{id}' aliases an existing query ID")),
        (
            template(3, "t", "${x}"),
            "failed compiling template: Bad format '${x}' in Service.Service: unknown variable accessed: x".to_owned(),
        ),
        (
            PreparedQuery { session: Some(Uuid::from_u128(9)), ..query(3, "s", "x") },
            "invalid session \"00000000-0000-0000-0000-000000000009\"".to_owned(),
        ),
    ] {
        assert_eq!(create(&mut log, query), Err(problem));
    }
    let missing = "Cannot modify non-existent prepared query: '00000000-0000-0000-0000-000000000003'";
    assert_eq!(update(&mut log, query(3, "y", "y")), Err(missing.to_owned()));
    assert_eq!(update(&mut log, query(1, "other", "web")), Ok(()));
    assert_eq!(create(&mut log, query(3, "web", "x")), Ok(()), "the name is free again");
}

#[test]
fn queries_are_found_by_name_id_and_prefix() {
    let mut log = TestLog::default();
    for query in [
        query(1, "web", "plain"),
        template(2, "geo-", "${name.suffix}"),
        template(3, "geo-db-", "db"),
        template(4, "Ü", "${name.full}"),
    ] {
        assert_eq!(create(&mut log, query), Ok(()));
    }
    let id = |number| Uuid::from_u128(number).to_string();
    for (name, expected) in [
        ("WEB", Some("plain")),
        (&*id(1), Some("plain")),
        (&*id(2), None),
        ("geo-x", Some("x")),
        ("Geo-X", Some("X")),
        ("geo-", Some("")),
        ("geo-db-1", Some("db")),
        ("geo-db", Some("db")),
        ("geo", None),
        ("Übung", Some("Übung")),
        ("", None),
        ("nosuch", None),
    ] {
        assert_eq!(service_of(&log.state, name).as_deref(), expected, "{name}");
    }
    assert_eq!(create(&mut log, template(5, "", "all")), Ok(()));
    assert_eq!(service_of(&log.state, "nosuch").as_deref(), Some("all"));
    assert_eq!(service_of(&log.state, &id(2)), None, "a template is not asked by its id");
    let restored = CatalogState::from_records(log.state.records()).expect("its own records");
    assert!(restored == log.state);
    assert_eq!(service_of(&restored, "geo-x").as_deref(), Some("x"));
}

#[test]
fn a_query_ends_with_its_session_and_indexes_move_with_queries_alone() {
    let mut log = TestLog::default();
    log.register(node("n1", "10.0.0.1"));
    let session = Session { id: Uuid::from_u128(7), node: "n1".into(), ..Session::default() };
    log.apply(Command::Session(SessionChange::Create(session))).0.expect("taken");
    let bound = PreparedQuery { session: Some(Uuid::from_u128(7)), ..query(1, "bound", "web") };
    assert_eq!(create(&mut log, bound.clone()), Ok(()));
    assert_eq!(create(&mut log, query(2, "free", "web")), Ok(()));
    assert_eq!((log.state.prepared_queries().index, log.state.nodes().index), (4, 1));
    assert_eq!(update(&mut log, query(2, "free", "web")), Ok(()));
    assert_eq!(log.state.prepared_queries().index, 4, "it is what it was");
    assert!(CatalogState::from_records(log.state.records()).is_ok_and(|restored| restored == log.state));
    log.deregister("n1", "", "");
    assert_eq!((service_of(&log.state, "bound"), service_of(&log.state, "free").as_deref()), (None, Some("web")));
    let left = log.state.prepared_queries();
    assert_eq!((left.index, left.value.len()), (6, 1));
    assert_eq!(log.state.prepared_query(&bound.id).index, 6);
    assert_eq!(log.state.prepared_query(&Uuid::from_u128(2)).index, 4);
}

fn fixture() -> TestLog {
    let mut log = TestLog::default();
    for (name, tags, status, rack) in [
        ("a", &["x", "Prod"][..], "passing", "1"),
        ("b", &["prod"], "warning", "1"),
        ("c", &["x"], "critical", "2"),
        ("d", &[], "odd", "2"),
    ] {
        let registration = node(name, "10.0.0.1").meta(&[("rack", rack)]).service("w", "web", tags);
        log.register(registration.check("c", "w", status).check("other", "w", "passing"));
    }
    log
}

#[test]
fn a_query_selects_matching_instances() {
    let log = fixture();
    let entry = log.state.stored_service("web").expect("registered");
    let kept = |change: fn(&mut ServiceQuery)| {
        let mut query = ServiceQuery::default();
        change(&mut query);
        let names = |instance: &std::sync::Arc<ServiceInstance>| instance.node.name.to_string();
        entry.instances.iter().filter(|instance| query.matches(instance)).map(names).collect::<String>()
    };
    assert_eq!(kept(|_| ()), "abd");
    assert_eq!(kept(|it| it.only_passing = true), "a");
    assert_eq!(kept(|it| it.ignore_checks = vec!["c".into()]), "abcd");
    assert_eq!(kept(|it| (it.only_passing, it.ignore_checks) = (true, vec!["c".into()])), "abcd");
    assert_eq!(kept(|it| it.ignore_checks = vec!["C".into()]), "abd", "ids of checks are compared as they are");
    assert_eq!(kept(|it| it.tags = vec!["PROD".into()]), "ab");
    assert_eq!(kept(|it| it.tags = vec!["prod".into(), "!X".into()]), "b");
    assert_eq!(kept(|it| it.node_meta = [("rack".into(), "1".into())].into()), "ab");
    assert_eq!(kept(|it| it.service_meta = [("v".into(), String::new())].into()), "");
    assert_eq!(kept(|it| it.connect = true), "", "nobody is in a mesh");
}

#[test]
fn failover_tries_datacenters_in_order() {
    let others = ["near", "mid", "far"].map(String::from);
    let failover = |nearest, datacenters: &[&str]| QueryFailover {
        nearest,
        first_target: None,
        datacenters: datacenters.iter().map(ToString::to_string).collect(),
    };
    for (failover, expected) in [
        (failover(0, &[]), ""),
        (failover(1, &["far", "NEAR", "nosuch"]), "near far"),
        (failover(0, &["far", "near", "far"]), "far near"),
        (failover(9, &["near"]), "near mid far"),
    ] {
        assert_eq!(failover.select_datacenters(&others).join(" "), expected, "{failover:?}");
    }
}

/// The data a client agent subscribes to gives the same results as the complete catalog.
#[test]
fn subscribed_queries_give_the_results_of_the_complete_state() {
    let mut log = fixture();
    assert_eq!(create(&mut log, template(1, "geo-", "${name.suffix}")), Ok(()));
    let at = |node: &str, position| {
        let mut coordinate = Coordinate::default();
        coordinate.vec[0] = position;
        CoordinateEntry { node: node.into(), segment: String::new(), coordinate }
    };
    log.apply(Command::UpdateCoordinates(vec![at("A", 0.0), at("b", 0.3), at("c", 0.1)])).0.expect("taken");
    let mut subscribed = CatalogState::new_subscribed();
    let order = |state: &CatalogState, origin| {
        state.near("web", origin).expect("held").map(|distances| {
            let mut nodes = ["a", "b", "C", "d"];
            nodes.sort_by(|one, other| distances.distance_to(one).total_cmp(&distances.distance_to(other)));
            nodes.concat()
        })
    };
    let address = "10.0.0.1".parse().expect("an address");
    assert!(!subscribed.resolve_prepared_query("geo-web").is_loaded());
    assert_eq!(subscribed.near("web", Origin::Node("B")).unwrap_err(), SubscriptionKey::near("WEB", Origin::Node("b")));
    let keys = [
        SubscriptionKey::query("GEO-web"),
        SubscriptionKey::query("nosuch"),
        SubscriptionKey::near("web", Origin::Node("b")),
        SubscriptionKey::near("web", Origin::Node("d")),
        SubscriptionKey::near("web", Origin::Address(address)),
    ];
    for key in &keys {
        let mut changes = ChangeSet::default();
        let snapshot = log.state.subscription_snapshot(key);
        assert_eq!(
            snapshot.is_absent(),
            matches!(key, SubscriptionKey::Query(name) if name == "nosuch") || *key == keys[3]
        );
        assert!(subscribed.apply_subscription(key, 10, snapshot, false, &mut changes) && changes.is_empty());
        assert!(subscribed.pin_subscription(key).is_some());
    }
    assert!(
        subscribed.resolve_prepared_query("geo-web").is_loaded()
            && subscribed.resolve_prepared_query("nosuch").is_loaded()
    );
    for state in [&log.state, &subscribed] {
        assert_eq!((service_of(state, "geo-web").as_deref(), service_of(state, "nosuch")), (Some("web"), None));
        assert_eq!(order(state, Origin::Node("b")).as_deref(), Some("bCad"));
        assert_eq!(order(state, Origin::Node("d")), None, "it stands nowhere");
        assert_eq!(order(state, Origin::Address(address)).as_deref(), Some("aCbd"), "the first that stands somewhere");
    }
    keys.iter().for_each(|key| subscribed.remove_subscription(key));
    assert!(
        !subscribed.resolve_prepared_query("geo-web").is_loaded() && subscribed.near("web", Origin::Node("b")).is_err()
    );
}
