//! `usher registrar kubernetes` with an API server that pages, throttles, expires versions and rotates its token at the
//! test's command. `containers::kubernetes` runs it on a real cluster.

use std::{
    collections::BTreeMap,
    fs,
    sync::{Arc, Mutex},
};

use serde_json::{Value, json};
use tempfile::TempDir;
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    backends::{
        http::{HttpBackend, HttpBehavior, ReceivedRequest},
        response_body::ChunkSource,
    },
    binary::usher,
    environment::clean_command,
    poll::eventually,
    process::ChildProcess,
};

#[derive(Default)]
struct ApiState {
    token: String,
    /// That of the Service `kubernetes`.
    uid: String,
    /// Requests with this part in their path get 403.
    forbidden: Option<&'static str>,
    /// Objects by their resource and name.
    objects: BTreeMap<(&'static str, String), Value>,
    /// Events with their resource. An event's position is its version.
    events: Vec<(&'static str, Value)>,
    /// The status of the next responses, and of all pages after the first one of a list.
    next_statuses: Vec<u16>,
    later_pages_status: Option<u16>,
    /// Counts up to end all watches.
    watch_generation: usize,
}

struct ApiServer {
    state: Arc<Mutex<ApiState>>,
    http: HttpBackend,
    directory: TempDir,
}

impl ApiServer {
    fn start() -> Self {
        let server = Self { state: Arc::default(), http: HttpBackend::start(), directory: TempDir::new().unwrap() };
        let kubeconfig = json!({
            "current-context": "test", "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "clusters": [{"name": "test", "cluster": {"server": server.http.url("")}}],
            "users": [{"name": "test", "user": {"tokenFile": "token"}}],
        });
        fs::write(server.directory.path().join("kubeconfig"), kubeconfig.to_string()).unwrap();
        server.set_token("first");
        server.change(|state| state.uid = server.uid());
        let state = server.state.clone();
        server.http.set_script(move |request| Self::respond(&state, request));
        server
    }

    fn uid(&self) -> String {
        format!("uid-{}", self.http.acceptor().address().port())
    }

    fn edit_kubeconfig(&self, edit: impl FnOnce(&mut Value)) {
        let path = self.directory.path().join("kubeconfig");
        let mut kubeconfig = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
        edit(&mut kubeconfig);
        fs::write(path, kubeconfig.to_string()).unwrap();
    }

    fn change(&self, change: impl FnOnce(&mut ApiState)) {
        change(&mut self.state.lock().unwrap());
    }

    fn set_token(&self, token: &str) {
        fs::write(self.directory.path().join("token"), token).unwrap();
        self.change(|state| state.token = format!("Bearer {token}"));
    }

    fn send_event(&self, resource: &'static str, kind: &str, mut object: Value) {
        self.change(|state| {
            object["metadata"]["resourceVersion"] = (state.events.len() + 1).to_string().into();
            if kind == "MODIFIED" {
                state.objects.insert((resource, object["metadata"]["name"].to_string()), object.clone());
            }
            state.events.push((resource, json!({"type": kind, "object": object})));
        });
    }

    /// A name may begin with a namespace and a slash.
    fn set_service(&self, name: &str, weight: &str) {
        let (namespace, name) = name.split_once('/').unwrap_or(("default", name));
        let annotations =
            json!({"consul.hashicorp.com/service-sync": "true", "consul.hashicorp.com/service-weight": weight});
        let metadata = json!({"name": name, "namespace": namespace, "annotations": annotations});
        self.send_event("services", "MODIFIED", json!({"metadata": metadata, "spec": {"ports": [{"port": 80}]}}));
    }

    fn set_endpoints(&self, service: &str, addresses: &[&str]) {
        let (namespace, service) = service.split_once('/').unwrap_or(("default", service));
        let metadata =
            json!({"name": service, "namespace": namespace, "labels": {"kubernetes.io/service-name": service}});
        let endpoints: Vec<Value> =
            addresses.iter().map(|address| json!({"addresses": [address], "zone": "a"})).collect();
        self.send_event(
            "endpointslices",
            "MODIFIED",
            json!({"metadata": metadata, "endpoints": endpoints, "ports": [{"port": 80}]}),
        );
    }

    fn wait_for_request(&self, part: &str) {
        eventually(part, || {
            let targets: Vec<_> = self.http.requests().into_iter().map(|request| request.target).collect();
            targets.iter().any(|target| target.contains(part)).ok_or(targets)
        });
    }

    /// A page has one object.
    fn respond(shared: &Arc<Mutex<ApiState>>, request: &ReceivedRequest) -> HttpBehavior {
        let target = &request.target;
        let number = |name: &str| target.split(['?', '&']).find_map(|it| it.strip_prefix(name)?.parse::<usize>().ok());
        let resource = if target.contains("/services?") { "services" } else { "endpointslices" };
        let mut state = shared.lock().unwrap();
        let unauthorized = (request.headers.get("authorization") != Some(&state.token)).then_some(401);
        let unauthorized = unauthorized
            .or(state.forbidden.is_some_and(|part| target.contains(part)).then_some(403))
            .or(target.ends_with("/namespaces/missing").then_some(404));
        let namespace = target.split('/').skip_while(|part| *part != "namespaces").nth(1).map(str::to_owned);
        let is_selected =
            move |object: &Value| namespace.as_ref().is_none_or(|name| object["metadata"]["namespace"] == *name);
        let page = number("continue=");
        if let Some(status) = unauthorized.or_else(|| state.next_statuses.pop()).or(page.and(state.later_pages_status))
        {
            let body = json!({"message": "not today"}).to_string();
            return HttpBehavior::WithHeader(status, ("Retry-After", "1".to_owned()), body);
        }
        if target.contains("fieldSelector") {
            let items = json!([{"metadata": {"name": "kubernetes", "uid": state.uid}}]);
            return HttpBehavior::Status(200, json!({"metadata": {}, "items": items}).to_string());
        }
        let Some(mut sent) = number("resourceVersion=") else {
            let mut items =
                state.objects.iter().filter(|(key, it)| key.0 == resource && is_selected(it)).skip(page.unwrap_or(0));
            let item = Vec::from_iter(items.next().map(|(_, object)| object));
            let next = items.next().map(|_| (page.unwrap_or(0) + 1).to_string());
            let metadata = json!({"resourceVersion": state.events.len().to_string(), "continue": next});
            return HttpBehavior::Status(200, json!({"metadata": metadata, "items": item}).to_string());
        };
        let (shared, generation) = (shared.clone(), state.watch_generation);
        let mut has_ended = false;
        HttpBehavior::Stream(ChunkSource::new(move || {
            if has_ended {
                return None;
            }
            let state = shared.lock().unwrap();
            let events =
                state.events[sent..].iter().filter(|event| event.0 == resource && is_selected(&event.1["object"]));
            sent = state.events.len();
            has_ended = state.watch_generation != generation;
            Some(events.map(|(_, event)| event.to_string() + "\n").collect())
        }))
    }

    fn registrar(&self, agent: &TestAgent, flags: &[&str]) -> ChildProcess {
        let mut command = clean_command(usher());
        command.args(["registrar", "kubernetes", &format!("-http-addr=127.0.0.1:{}", agent.ports.http)]).args(flags);
        command.env("KUBECONFIG", self.directory.path().join("kubeconfig"));
        let log = tempfile::NamedTempFile::new_in(self.directory.path()).unwrap().keep().unwrap().1;
        ChildProcess::spawn(&mut command, &log).unwrap()
    }
}

fn cluster_with_shop(address: &str) -> ApiServer {
    let api = ApiServer::start();
    api.set_service("shop", "1");
    api.set_endpoints("shop", &[address]);
    api
}

fn addresses(agent: &TestAgent, service: &str) -> Vec<String> {
    let lines = agent.dns_answers(&format!("{service}.service.consul A"));
    let mut found: Vec<String> = lines.iter().filter_map(|line| Some(line.rsplit(' ').next()?.to_owned())).collect();
    found.sort();
    found
}

fn wait_for_addresses(agent: &TestAgent, service: &str, expected: &[&str]) {
    eventually(service, || Some(addresses(agent, service)).filter(|found| found != expected).map_or(Ok(()), Err));
}

/// Waits until the registrar's problem in `usher status` contains this string; for an empty one, until there is none.
fn wait_for_problem(agent: &TestAgent, expected: &str) {
    eventually(expected, || {
        let report = agent.get("/v1/status/problems").json();
        let problems = report["Problems"].as_array().unwrap().iter().filter(|it| it["Kind"] == "registrar");
        let found: String = problems.map(|it| format!("{} {}", it["Severity"], it["Cause"]).replace('"', "")).collect();
        if found.contains(expected) && found.is_empty() == expected.is_empty() { Ok(()) } else { Err(found) }
    });
}

#[test]
fn it_follows_the_api_through_bookmarks_expiry_throttling_and_a_new_token() {
    let agent = AgentBuilder::dev().start();
    let api = ApiServer::start();
    api.set_service("shop", "1");
    api.set_endpoints("shop", &["10.1.0.1"]);
    api.change(|state| state.next_statuses = vec![429]);
    let registrar = api.registrar(&agent, &[]);
    wait_for_addresses(&agent, "shop", &["10.1.0.1"]);

    api.set_token("second");
    api.send_event("services", "BOOKMARK", json!({}));
    api.change(|state| state.watch_generation += 1);
    api.wait_for_request("/services?watch=true&allowWatchBookmarks=true&resourceVersion=3");
    api.set_endpoints("shop", &["10.1.0.2"]);
    wait_for_addresses(&agent, "shop", &["10.1.0.2"]);

    // A deletion that only a new list shows.
    api.change(|state| state.objects.clear());
    api.send_event("services", "ERROR", json!({"code": 410, "message": "too old resource version"}));
    wait_for_addresses(&agent, "shop", &[]);
    assert!(!registrar.output().contains("retrying"), "{}", registrar.output());
}

#[test]
fn a_restart_an_incomplete_list_and_a_bad_annotation_remove_nothing() {
    let agent = AgentBuilder::dev().start();
    let api = ApiServer::start();
    for (service, address) in [("cart", "10.1.0.1"), ("shop", "10.1.0.2"), ("zoo", "10.1.0.3")] {
        api.set_service(service, "2");
        api.set_endpoints(service, &[address]);
    }
    let first = api.registrar(&agent, &[]);
    wait_for_addresses(&agent, "zoo", &["10.1.0.3"]);
    wait_for_problem(&agent, "");
    drop(first);
    for session in agent.get("/v1/session/list").json().as_array().unwrap() {
        agent.put_ok(&format!("/v1/session/destroy/{}", session["ID"].as_str().unwrap()), &Value::Null);
    }
    wait_for_problem(&agent, "critical no registrar is running");

    api.set_service("shop", "heavy");
    api.set_endpoints("zoo", &[]);
    api.change(|state| state.later_pages_status = Some(500));
    let second = api.registrar(&agent, &[]);
    wait_for_problem(&agent, "critical Kubernetes: not today (status 500)");
    assert_eq!(addresses(&agent, "zoo"), ["10.1.0.3"]);

    api.change(|state| state.later_pages_status = None);
    wait_for_problem(
        &agent,
        "warning Service default/shop keeps its last valid settings: consul.hashicorp.com/service-weight",
    );
    wait_for_addresses(&agent, "zoo", &[]);
    assert_eq!(addresses(&agent, "shop"), ["10.1.0.2"]);
    assert!(!second.output().contains("registered"), "it wrote what had not changed: {}", second.output());
    api.set_endpoints("shop", &["10.1.0.4"]);
    wait_for_addresses(&agent, "shop", &["10.1.0.4"]);
}

#[test]
fn replicas_share_their_node_and_clusters_do_not() {
    let agent = AgentBuilder::dev().start();
    let [east, west] = ["10.1.0.1", "10.2.0.1"].map(cluster_with_shop);
    let _registrars = [(&east, "east"), (&east, "east"), (&west, "west")]
        .map(|(api, name)| api.registrar(&agent, &["-cluster", name]));
    wait_for_addresses(&agent, "shop", &["10.1.0.1", "10.2.0.1"]);
    east.set_endpoints("shop", &["10.1.0.2"]);
    wait_for_addresses(&agent, "shop", &["10.1.0.2", "10.2.0.1"]);
    agent.put_ok("/v1/catalog/deregister", &json!({"Node": "_k8s-west"}));
    wait_for_addresses(&agent, "shop", &["10.1.0.2", "10.2.0.1"]);
}

#[test]
fn a_refused_service_blocks_no_other_and_is_retried() {
    let acl =
        json!({"enabled": true, "default_policy": "deny", "tokens": {"initial_management": "root", "default": "root"}});
    let agent = AgentBuilder::dev().config(json!({"acl": acl})).start();
    let rules = include_str!("../../../packages/kubernetes-secure/registrar.hcl");
    let denying = format!("{rules}\nservice \"cart\" {{ policy = \"read\" }}");
    let policy = agent.put("/v1/acl/policy", &json!({"Name": "registrar", "Rules": denying})).json();
    let token = agent.put("/v1/acl/token", &json!({"Policies": [{"Name": "registrar"}]})).json();
    let api = ApiServer::start();
    for service in ["cart", "shop"] {
        api.set_service(service, "1");
        api.set_endpoints(service, &["10.1.0.1"]);
    }
    let _registrar = api.registrar(&agent, &["-token", token["SecretID"].as_str().unwrap()]);
    wait_for_addresses(&agent, "shop", &["10.1.0.1"]);
    wait_for_problem(&agent, "warning the agent refused cart.default:10.1.0.1:80: Permission denied");
    agent.put_ok(
        &format!("/v1/acl/policy/{}", policy["ID"].as_str().unwrap()),
        &json!({"Name": "registrar", "Rules": rules}),
    );
    wait_for_addresses(&agent, "cart", &["10.1.0.1"]);
    wait_for_problem(&agent, "");
}

#[test]
fn two_clusters_with_one_name_keep_their_instances_until_one_takes_over() {
    let agent = AgentBuilder::dev().start();
    let [east, west] = ["10.1.0.1", "10.2.0.1"].map(cluster_with_shop);
    let of_east = east.registrar(&agent, &[]);
    wait_for_addresses(&agent, "shop", &["10.1.0.1"]);
    let of_west = west.registrar(&agent, &[]);
    wait_for_problem(&agent, "warning another cluster has instances under the same name");
    west.set_endpoints("shop", &["10.2.0.2"]);
    wait_for_addresses(&agent, "shop", &["10.1.0.1", "10.2.0.2"]);
    let flag = format!("-take-over={}", east.uid());
    assert!(of_west.output().contains(&flag) && !of_west.output().contains("10.1.0.1"), "{}", of_west.output());
    drop((of_east, of_west));
    let _successor = west.registrar(&agent, &[&flag]);
    wait_for_addresses(&agent, "shop", &["10.2.0.2"]);
}

#[test]
fn a_registrar_stays_with_the_cluster_at_which_it_started() {
    let agent = AgentBuilder::dev().start();
    let [prod, staging] = ["10.1.0.1", "10.2.0.1"].map(cluster_with_shop);
    prod.edit_kubeconfig(|file| file["current-context"] = json!("other"));
    let _registrar = prod.registrar(&agent, &["-context=test"]);
    wait_for_addresses(&agent, "shop", &["10.1.0.1"]);
    prod.edit_kubeconfig(|file| file["clusters"][0]["cluster"]["server"] = json!(staging.http.url("")));
    prod.set_token("second");
    prod.send_event("services", "ERROR", json!({"code": 410}));
    prod.set_service("cart", "1");
    prod.set_endpoints("cart", &["10.1.0.2"]);
    wait_for_addresses(&agent, "cart", &["10.1.0.2"]);
    assert_eq!(staging.http.count(), 0);

    prod.change(|state| (state.uid, state.objects) = ("rebuilt".to_owned(), BTreeMap::new()));
    prod.send_event("services", "ERROR", json!({"code": 410}));
    wait_for_problem(&agent, "critical Kubernetes: the API server belongs to another cluster");
    assert_eq!(addresses(&agent, "shop"), ["10.1.0.1"]);
}

#[test]
#[cfg(unix)]
fn a_plugin_runs_once_for_all_watches_and_again_after_a_refusal() {
    let agent = AgentBuilder::dev().start();
    let api = cluster_with_shop("10.1.0.1");
    let script = r#"cd "$0"; echo >>runs; read token <token; printf '{"status": {"token": "%s"}}' $token"#;
    let plugin = json!({"exec": {"command": "/bin/sh", "args": ["-c", script, api.directory.path()]}});
    api.edit_kubeconfig(|file| file["users"][0]["user"] = plugin);
    let _registrar = api.registrar(&agent, &["-allow-namespace=default", "-allow-namespace=missing"]);
    wait_for_addresses(&agent, "shop", &["10.1.0.1"]);
    wait_for_problem(&agent, "warning Namespace missing does not exist");
    api.set_token("second");
    api.change(|state| state.watch_generation += 1);
    eventually("four new watches", || {
        let is_new =
            |it: &&ReceivedRequest| it.headers["authorization"].ends_with("second") && it.target.contains("watch");
        (api.http.requests().iter().filter(is_new).count() >= 4).ok_or(())
    });
    assert_eq!(fs::read(api.directory.path().join("runs")).unwrap().len(), 2);
}

#[test]
#[ignore = "needs time"]
fn a_forbidden_namespace_stops_no_other_and_expires_until_it_returns() {
    let agent = AgentBuilder::dev().start();
    let api = cluster_with_shop("10.1.0.1");
    api.set_service("preview/cart", "1");
    api.set_endpoints("preview/cart", &["10.1.0.2"]);
    let _registrar =
        api.registrar(&agent, &["-allow-namespace=default", "-allow-namespace=preview", "-expire-after=5s"]);
    wait_for_addresses(&agent, "cart", &["10.1.0.2"]);
    api.change(|state| (state.forbidden, state.watch_generation) = (Some("/preview/"), 1));
    wait_for_problem(&agent, "warning Namespace preview is skipped");
    api.set_endpoints("shop", &["10.1.0.3"]);
    wait_for_addresses(&agent, "shop", &["10.1.0.3"]);
    assert_eq!(addresses(&agent, "cart"), ["10.1.0.2"]);
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "cart", "Address": "10.9.0.1"}));
    wait_for_addresses(&agent, "cart", &["10.9.0.1"]);
    api.change(|state| state.forbidden = None);
    wait_for_addresses(&agent, "cart", &["10.1.0.2", "10.9.0.1"]);
    wait_for_problem(&agent, "");
}

#[test]
#[ignore = "needs time"]
fn the_instances_of_a_lost_cluster_are_the_last_resort_until_it_returns() {
    let agent = AgentBuilder::dev().start();
    let [east, west] = ["10.1.0.1", "10.2.0.1"].map(cluster_with_shop);
    let start = |api: &ApiServer, name| api.registrar(&agent, &["-cluster", name, "-expire-after=2s"]);
    let [of_east, _of_west] = [start(&east, "east"), start(&west, "west")];
    wait_for_addresses(&agent, "shop", &["10.1.0.1", "10.2.0.1"]);
    drop(of_east);
    wait_for_addresses(&agent, "shop", &["10.2.0.1"]);
    west.set_endpoints("shop", &[]);
    wait_for_addresses(&agent, "shop", &["10.1.0.1"]);
    west.set_endpoints("shop", &["10.2.0.1"]);
    let _of_east = start(&east, "east");
    wait_for_addresses(&agent, "shop", &["10.1.0.1", "10.2.0.1"]);

    west.change(|state| (state.forbidden, state.watch_generation) = (Some("/"), 1));
    wait_for_addresses(&agent, "shop", &["10.1.0.1"]);
    west.change(|state| state.forbidden = None);
    wait_for_addresses(&agent, "shop", &["10.1.0.1", "10.2.0.1"]);
}
