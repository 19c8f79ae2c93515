//! All interfaces agree on the instances that get traffic, for drawn catalogs and rules.

use std::collections::BTreeSet;

use rand::{RngExt as _, rngs::StdRng, seq::IndexedRandom as _};
use serde_json::{Value, json};
use usher_model::api::InstanceReport;
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    dns::{QuestionOptions, ask_with},
    http::Request,
    seed::seeded_rng,
    size::small_or_full,
};

/// Instances by their ports.
type PortSet = BTreeSet<u64>;

#[derive(Debug)]
struct DrawnInstance {
    port: u64,
    version: &'static str,
    status: &'static str,
    is_draining: bool,
}

#[derive(Debug)]
struct DrawnService {
    instances: Vec<DrawnInstance>,
    /// Of `v1`, `v2` and the others.
    percents: [u8; 3],
    fails_open: bool,
}

impl DrawnService {
    fn draw(random: &mut StdRng) -> Self {
        let instances = (1..=random.random_range(1..=5)).map(|port| DrawnInstance {
            port,
            version: ["v1", "v2", "v3"].choose(random).unwrap(),
            status: ["passing", "passing", "warning", "critical", "critical"].choose(random).unwrap(),
            is_draining: random.random_bool(0.25),
        });
        Self {
            instances: instances.collect(),
            percents: *[[0, 0, 100], [100, 0, 0], [0, 10, 90], [50, 50, 0], [10, 30, 60]].choose(random).unwrap(),
            fails_open: random.random_bool(0.3),
        }
    }

    fn register(&self, agent: &TestAgent) {
        agent.put_ok("/v1/catalog/deregister", &json!({"Node": "n"}));
        for DrawnInstance { port, version, status, is_draining } in &self.instances {
            let id = port.to_string();
            let service =
                json!({"Service": "web", "ID": id, "Port": port, "Tags": [version, "all"], "Draining": is_draining});
            let check = json!({"Name": id, "ServiceID": id, "Status": status});
            let body = json!({"Node": "n", "Address": "10.0.0.1", "Service": service, "Check": check});
            agent.put_ok("/v1/catalog/register", &body);
        }
        let shares = json!([{"Tag": "v1", "Percent": self.percents[0]}, {"Tag": "v2", "Percent": self.percents[1]}]);
        agent.put_ok("/v1/catalog/traffic/web", &json!({"Shares": shares}));
        let method = if self.fails_open { "PUT" } else { "DELETE" };
        agent.http().send(&Request::new(method, "/v1/catalog/fail-open/web").body(r#"{"Below": 60}"#)).unwrap();
    }

    /// The instances in service without fail-open, by the manual.
    fn expected(&self, only_passing: bool) -> PortSet {
        let rank = |it: &DrawnInstance| {
            let group = ["v1", "v2"].iter().position(|tag| *tag == it.version).unwrap_or(2);
            (it.is_draining, self.percents[group] == 0)
        };
        let healthy =
            self.instances.iter().filter(|it| it.status == "passing" || it.status == "warning" && !only_passing);
        let best = healthy.clone().map(rank).min();
        healthy.filter(|it| Some(rank(it)) == best).map(|it| it.port).collect()
    }
}

fn select_ports(list: &Value, port: &str, is_selected: impl Fn(&Value) -> bool) -> PortSet {
    let selected = list.as_array().into_iter().flatten().filter(|item| is_selected(item));
    selected.map(|item| item.pointer(port).unwrap().as_u64().unwrap()).collect()
}

fn srv_ports(agent: &TestAgent, name: &str) -> PortSet {
    let options = QuestionOptions { tcp: true, ..QuestionOptions::default() };
    let answers = ask_with(agent.ports.dns, &format!("{name}.consul SRV"), &options).unwrap().answers;
    answers.iter().map(|record| record.data.to_string().split(' ').nth(2).unwrap().parse().unwrap()).collect()
}

fn assert_lists_agree(agent: &TestAgent, service: &DrawnService, only_passing: bool) {
    let get = |target| agent.get(target).json();
    let is_usable = |it: &Value| it["Checks"].as_array().unwrap().iter().all(|check| check["Status"] != "critical");
    let usable = |list: &Value| select_ports(list, "/Service/Port", is_usable);
    assert_eq!(usable(&get("/v1/health/service/web")), service.expected(false));
    assert_eq!(
        select_ports(&get("/v1/health/service/web?passing&tag=all"), "/Service/Port", |_| true),
        service.expected(true)
    );
    assert_eq!(usable(&get("/v1/query/web/execute")["Nodes"]), service.expected(only_passing));

    let checks = get("/v1/health/state/any");
    let critical = checks.as_array().unwrap().iter().filter(|check| check["Status"] == "critical");
    let critical: PortSet = critical.map(|check| check["ServiceID"].as_str().unwrap().parse().unwrap()).collect();
    assert_eq!(&service.instances.iter().map(|it| it.port).collect::<PortSet>() - &critical, service.expected(false));

    let headers = vec![("Accept".to_owned(), "application/json".to_owned())];
    let app = agent.http().send(&Request { headers, ..Request::new("GET", "/eureka/apps/WEB") }).unwrap().json();
    let up = select_ports(&app["application"]["instance"], "/port/$", |it| it["status"] == "UP");
    assert_eq!(up, service.expected(false));
}

fn assert_reports_agree_with_dns(agent: &TestAgent, service: &DrawnService, only_passing: bool) {
    let get = |target| agent.get(target).json();
    let healthy = service.expected(only_passing);
    let answered = srv_ports(agent, "web.service");
    assert!(answered == healthy || service.fails_open && answered.is_superset(&healthy), "{answered:?}");
    assert_eq!(srv_ports(agent, "all.web.service"), answered);
    assert_eq!(srv_ports(agent, "web.query"), answered);

    let explained = get("/v1/agent/dns/explain?name=web.service.consul&type=A");
    assert_eq!(select_ports(&explained["Instances"], "/Port", |it| it["Answerable"] == true), answered);
    let forwarded = get("/v1/agent/dns/instances?name=web");
    let is_ready = |port: &u64| !service.instances[*port as usize - 1].is_draining;
    let ready: PortSet = answered.iter().copied().filter(is_ready).collect();
    assert_eq!(select_ports(&forwarded["Instances"], "/Port", |it| it["Weight"] != 0), ready);

    let listed: InstanceReport = serde_json::from_value(get("/v1/status/instances?service=web")).unwrap();
    let shares = listed.traffic[0].to_string();
    assert!(
        explained["Steps"].as_array().unwrap().iter().any(|it| it.as_str().unwrap().starts_with(&shares)),
        "{shares}"
    );
    let page = agent.get("/ui/dc1/services/web").text();
    let is_omitted = |port: &u64| page.contains(&format!(r#"data-id="{port}" data-effect="DNS does not return"#));
    assert_eq!(service.instances.iter().map(|it| it.port).filter(|it| !is_omitted(it)).collect::<PortSet>(), answered);

    let report = get("/v1/status/problems");
    let metrics = agent.get("/v1/agent/metrics?format=prometheus").text();
    let alarms = [report["Services"]["Critical"] == 1, metrics.contains("consul_usher_service_down{")];
    assert_eq!(alarms, [healthy.is_empty(); 2]);
}

#[test]
fn all_interfaces_agree_on_the_instances_in_service() {
    let mut random = seeded_rng();
    for only_passing in [false, true] {
        let agent = AgentBuilder::dev().config(json!({"dns_config": {"only_passing": only_passing}})).start();
        let query = json!({"Name": "web", "Service": {"Service": "web", "OnlyPassing": only_passing}});
        agent.http().send(&Request::new("POST", "/v1/query").body(query.to_string())).unwrap();
        for _ in 0..small_or_full(30, 300) {
            let service = DrawnService::draw(&mut random);
            println!("only_passing={only_passing} {service:?}");
            service.register(&agent);
            assert_lists_agree(&agent, &service, only_passing);
            assert_reports_agree_with_dns(&agent, &service, only_passing);
        }
    }
}
