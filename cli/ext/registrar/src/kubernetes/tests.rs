//! Objects of Kubernetes, and the instances that they give.

use std::rc::Rc;

use serde_json::{Value, from_value, json};

use super::{
    ServiceSelection,
    catalog_instance::CatalogInstance,
    cluster_state::{ClusterObject, ClusterState},
};

/// The Service `default/shop` with two ports. Annotations are given without their prefix.
fn service(annotations: Value, spec: Value) -> ClusterObject {
    let mut service = json!({
        "metadata": {"name": "shop", "namespace": "default", "annotations": {"consul.hashicorp.com/service-sync": "true"}},
        "spec": {"ports": [{"name": "http", "port": 80, "nodePort": 30080}, {"name": "admin", "port": 81, "nodePort": 30081}]},
        "status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.1", "hostname": "a.example"}, {"hostname": "b.example"}]}},
    });
    for (key, value) in annotations.as_object().unwrap() {
        service["metadata"]["annotations"][format!("consul.hashicorp.com/service-{key}")] = value.clone();
    }
    service["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
    ClusterObject::Service(from_value(service).unwrap())
}

fn slice(name: &str, endpoints: Value) -> ClusterObject {
    let metadata = json!({"name": name, "namespace": "default", "labels": {"kubernetes.io/service-name": "shop"}});
    let ports = json!([{"name": "admin", "port": 8081}, {"name": "http", "port": 8080}]);
    ClusterObject::Slice(from_value(json!({"metadata": metadata, "ports": ports, "endpoints": endpoints})).unwrap())
}

fn pod(number: u8, node: &str, conditions: Value) -> Value {
    json!({
        "addresses": [format!("10.1.0.{number}")], "conditions": conditions, "nodeName": node, "zone": "a",
        "hostname": format!("member-{number}"),
        "targetRef": {"kind": "Pod", "name": format!("shop-{number}")},
    })
}

fn node(name: &str, addresses: &[(&str, &str)]) -> ClusterObject {
    let addresses: Vec<Value> =
        addresses.iter().map(|(kind, address)| json!({"type": kind, "address": address})).collect();
    ClusterObject::Node(from_value(json!({"metadata": {"name": name}, "status": {"addresses": addresses}})).unwrap())
}

fn instances(selection: &ServiceSelection, objects: Vec<ClusterObject>) -> Result<Vec<CatalogInstance>, String> {
    let mut state = ClusterState::new(selection, Default::default());
    objects.into_iter().for_each(|object| state.apply(object, false));
    let Some(group) = state.take_changes(&|_| Vec::new()).next() else { return Ok(Vec::new()) };
    group.problem.map_or(Ok(group.instances.unwrap_or_default()), Err)
}

fn with_one_pod(annotations: Value) -> Result<CatalogInstance, String> {
    let objects = vec![service(annotations, json!({})), slice("a", json!([pod(1, "n1", json!({}))]))];
    instances(&ServiceSelection::default(), objects).map(|mut all| all.remove(0))
}

fn summary(instances: &[CatalogInstance]) -> Vec<String> {
    let line = |CatalogInstance { service, is_passing }: &CatalogInstance| {
        let state = if service.draining { " draining" } else { "" };
        let check = if *is_passing == Some(true) { "" } else { " critical" };
        format!("{}:{}{state}{check}", service.address, service.port)
    };
    instances.iter().map(line).collect()
}

#[test]
fn each_type_of_service_has_its_addresses() {
    let endpoints = json!([
        pod(1, "n1", json!({"ready": false})),
        pod(2, "n1", json!({})),
        pod(3, "n2", json!({"ready": false, "serving": true, "terminating": true})),
        pod(4, "n3", json!({"ready": true, "serving": false, "terminating": true})),
    ]);
    let table: [(Value, &[&str]); 5] = [
        (json!({}), &["10.1.0.1:8080 critical", "10.1.0.2:8080", "10.1.0.3:8080 draining", "10.1.0.4:8080 critical"]),
        (json!({"type": "NodePort"}), &["10.0.0.2:30080 draining", "198.51.100.1:30080"]),
        (json!({"type": "LoadBalancer"}), &["192.0.2.1:80", "b.example:80"]),
        (json!({"type": "NodePort", "externalIPs": ["203.0.113.9"]}), &["203.0.113.9:80"]),
        (json!({"type": "ExternalName"}), &[]),
    ];
    for (spec, expected) in table {
        let objects = vec![
            slice("a", endpoints.clone()),
            slice("b", json!([pod(2, "n1", json!({"ready": false}))])),
            slice("empty", Value::Null),
            service(json!({}), spec.clone()),
            node("n1", &[("InternalIP", "10.0.0.1"), ("ExternalIP", "198.51.100.1")]),
            node("n2", &[("Hostname", "n2"), ("InternalIP", "10.0.0.2")]),
        ];
        assert_eq!(summary(&instances(&ServiceSelection::default(), objects).unwrap()), expected, "{spec}");
    }
}

#[test]
fn only_endpoints_with_the_port_and_the_address_family_count() {
    let table: [(Value, &[&str]); 4] = [
        (json!({}), &["10.1.0.1:8080 critical", "fd00::1:8080"]),
        (json!({"type": "NodePort"}), &["10.0.0.1:30080 critical", "2001:db8::1:30080"]),
        (json!({"type": "LoadBalancer"}), &["192.0.2.1:80 critical", "b.example:80"]),
        (json!({"externalIPs": ["203.0.113.9", "2001:db8::9"]}), &["2001:db8::9:80", "203.0.113.9:80 critical"]),
    ];
    for (spec, expected) in table {
        let ClusterObject::Slice(mut workers) = slice("workers", json!([pod(2, "n1", json!({}))])) else { panic!() };
        workers.ports.retain(|port| port.name == "admin");
        let objects = vec![
            ClusterObject::Slice(workers),
            slice("v4", json!([pod(1, "n1", json!({"ready": false}))])),
            slice("v6", json!([{"addresses": ["fd00::1"], "nodeName": "n1"}])),
            service(json!({}), spec.clone()),
            node("n1", &[("InternalIP", "10.0.0.1"), ("ExternalIP", "2001:db8::1")]),
        ];
        assert_eq!(summary(&instances(&ServiceSelection::default(), objects).unwrap()), expected, "{spec}");
    }
}

#[test]
fn annotations_configure_the_instances() {
    let annotations = json!({"name": " store ", "port": "admin", "tags": "a\\,b, c,", "meta-team": "x", "meta-port-http": "1", "weight": "7"});
    let service = with_one_pod(annotations).unwrap().service;
    assert_eq!((&*service.id, &*service.name, service.weights.passing), ("shop.default:10.1.0.1:8081", "store", 7));
    assert_eq!(service.tags, ["k8s", "a,b", "c"]);
    assert_eq!(service.port_named("http"), Some(8080));
    assert_eq!(service.locality.unwrap().zone, "a");
    let meta = json!({
        "external-source": "kubernetes", "external-k8s-ns": "default", "port-http": "1", "port-admin": "81", "team": "x",
        "external-k8s-ref-kind": "Pod", "external-k8s-ref-name": "shop-1", "external-k8s-node-name": "n1",
        "external-k8s-topology-zone": "a",
    });
    assert_eq!(json!(service.meta), meta);
    for (port, expected, count) in [("unknown", 8080, 2), ("8081", 8081, 2), ("9000", 9000, 3)] {
        let service = with_one_pod(json!({"port": port})).unwrap().service;
        assert_eq!((service.port, service.ports.len()), (expected, count), "{port}");
    }
}

#[test]
fn a_pod_has_its_host_name_as_its_label_on_request() {
    for (annotation, kind, expected) in
        [("true", "ClusterIP", Some("member-1")), ("false", "ClusterIP", None), ("true", "NodePort", None)]
    {
        let objects = vec![
            service(json!({"stable-names": annotation}), json!({"type": kind})),
            slice("a", json!([pod(1, "n1", json!({}))])),
            node("n1", &[("InternalIP", "10.0.0.1")]),
        ];
        let found = instances(&ServiceSelection::default(), objects).unwrap();
        assert_eq!(found[0].service.chosen_label(), expected, "{annotation} {kind}");
    }
}

#[test]
fn an_invalid_annotation_is_named() {
    let table = [
        ("sync", "yes"),
        ("name", "a b"),
        ("name", ""),
        ("port", "70000"),
        ("weight", "heavy"),
        ("stable-names", "pods"),
        ("meta-consul-x", "1"),
    ];
    for (key, value) in table {
        let reason = with_one_pod(json!({key: value})).unwrap_err();
        let expected = format!("Service default/shop is skipped: consul.hashicorp.com/service-{}", &key[..4]);
        assert!(reason.starts_with(&expected) && reason.contains(value), "{reason}");
    }
}

#[test]
fn the_last_valid_settings_come_from_memory_or_from_the_catalog() {
    let selection = ServiceSelection::default();
    for valid in [
        json!({}),
        json!({"name": "store", "port": "admin", "tags": "a", "weight": "7"}),
        json!({"port": "9000"}),
        json!({"stable-names": "true"}),
    ] {
        let registered = Rc::new(with_one_pod(valid.clone()).unwrap());
        for (before, in_catalog) in [(Some(service(valid, json!({}))), Vec::new()), (None, vec![registered.clone()])] {
            let mut state = ClusterState::new(&selection, Default::default());
            let objects = [service(json!({"weight": ""}), json!({})), slice("a", json!([pod(1, "n1", json!({}))]))];
            before.into_iter().chain(objects).for_each(|object| state.apply(object, false));
            let group = state.take_changes(&|_| in_catalog.clone()).next().unwrap();
            assert_eq!(group.instances.unwrap()[0], *registered);
            assert!(group.problem.unwrap().contains("keeps its last valid settings"));
        }
    }
}

#[test]
fn a_port_number_needs_endpoints_and_too_much_metadata_is_invalid() {
    let shop = service(json!({"port": "9000"}), json!({"ports": [{"name": "grpc", "port": 90, "targetPort": 9000}]}));
    let objects = vec![shop, slice("a", json!([pod(1, "n1", json!({}))]))];
    assert_eq!(instances(&ServiceSelection::default(), objects), Ok(Vec::new()));
    let annotations = (0..60).map(|key| (format!("meta-{key}"), "x")).collect();
    assert!(with_one_pod(annotations).unwrap_err().contains("more than 64 pairs"));
}

#[test]
fn many_ports_fit_and_a_name_that_does_not_is_reported() {
    let ports: Value = (1..=70).map(|port| json!({"name": format!("p{port}"), "port": port})).collect();
    let large = || service(json!({}), json!({"externalIPs": ["192.0.2.1"], "ports": ports}));
    let selection = ServiceSelection { adds_namespace: true, ..ServiceSelection::default() };
    let instance = instances(&selection, vec![large()]).unwrap().remove(0).service;
    assert_eq!((instance.ports.len(), instance.meta.len()), (70, 58));
    let ClusterObject::Service(mut long) = large() else { panic!() };
    long.metadata.name = "x".repeat(60);
    assert!(instances(&selection, vec![ClusterObject::Service(long)]).unwrap_err().contains("63 characters"));
}

#[test]
fn flags_select_and_name_services() {
    let names = |selection: &ServiceSelection, sync: Option<&str>| {
        let ClusterObject::Service(mut shop) = service(json!({}), json!({"externalIPs": ["192.0.2.1"]})) else {
            panic!()
        };
        let annotation = sync.map(|value| ("consul.hashicorp.com/service-sync".to_owned(), value.to_owned()));
        shop.metadata.annotations = annotation.into_iter().collect();
        let all = instances(selection, vec![ClusterObject::Service(shop)]).unwrap();
        all.into_iter().map(|instance| instance.service.name.to_string()).collect::<String>()
    };
    let helm = ServiceSelection { all: true, adds_namespace: true, ..ServiceSelection::default() };
    assert_eq!(names(&ServiceSelection::default(), None), "");
    assert_eq!(names(&ServiceSelection::default(), Some("T")), "shop");
    assert_eq!(names(&helm, None), "shop-default");
    assert_eq!(names(&helm, Some("false")), "");
    assert_eq!(names(&ServiceSelection { denied_namespaces: vec!["default".into()], ..helm }, Some("true")), "");
}

#[test]
fn only_affected_services_are_computed_again() {
    let selection = ServiceSelection::default();
    let mut state = ClusterState::new(&selection, Default::default());
    let mut apply = |object, is_deleted| {
        state.apply(object, is_deleted);
        state
            .take_changes(&|_| Vec::new())
            .map(|group| summary(&group.instances.unwrap()).join(" "))
            .collect::<Vec<_>>()
    };
    let endpoints = || slice("a", json!([pod(1, "n1", json!({}))]));
    let node_port = || service(json!({}), json!({"type": "NodePort"}));
    assert!(apply(endpoints(), false).is_empty(), "its Service is not registered");
    assert_eq!(apply(node_port(), false), [""]);
    assert_eq!(apply(node("n1", &[("InternalIP", "10.0.0.1")]), false), ["10.0.0.1:30080"]);
    assert!(apply(node("n1", &[("InternalIP", "10.0.0.1")]), false).is_empty());
    assert_eq!(apply(endpoints(), true), [""]);
    assert_eq!(apply(endpoints(), false), ["10.0.0.1:30080"]);
    assert_eq!(apply(node_port(), true), [""]);
}
