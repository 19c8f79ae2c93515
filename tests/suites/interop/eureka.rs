//! Eureka's protocol, with requests by hand and with two independent clients: `py-eureka-client` and
//! `eureka-js-client`.

use std::{fs, process::Command};

use serde_json::{Value, json};
use tempfile::TempDir;
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    cluster::TestCluster,
    environment::clean_command,
    http::{Request, Response},
    poll::eventually,
    process::ChildProcess,
    programs::{find_program, python_package},
};

fn ask(agent: &TestAgent, method: &str, path: &str, body: &str) -> Response {
    agent.http().send(&Request::new(method, &format!("/eureka/{path}")).body(body)).unwrap()
}

fn instance(seconds: u64) -> String {
    let lease = json!({"durationInSecs": seconds});
    let told =
        json!({"instanceId": "one", "ipAddr": "10.0.0.7", "port": {"$": 8080, "@enabled": "true"}, "leaseInfo": lease});
    json!({ "instance": told }).to_string()
}

fn answered(agent: &TestAgent, count: usize) {
    eventually("the instances that are up", || {
        let records = agent.dns_answers("orders.service.consul SRV");
        (records.len() == count).ok_or(records)
    });
}

#[test]
fn an_instance_is_answered_while_it_is_up() {
    let agent = AgentBuilder::dev().start();
    let done = |method: &str, path: &str, body: &str, status: u16| {
        let answer = ask(&agent, method, path, body);
        assert_eq!(answer.status, status, "{method} {path}: {}", answer.text());
        answer
    };
    done("PUT", "apps/ORDERS/one", "", 404);
    done("POST", "apps/ORDERS", &instance(90), 204);
    assert_eq!(agent.dns_answers("orders.service.consul SRV").len(), 1);
    done("PUT", "apps/ORDERS/one?status=UP&lastDirtyTimestamp=1", "", 200);
    done("PUT", "apps/ORDERS/one/status?value=OUT_OF_SERVICE", "", 200);
    assert_eq!(agent.dns_answers("orders.service.consul SRV").len(), 0);
    // A status reported by the instance does not override the operator's.
    done("POST", "apps/ORDERS", &instance(90), 204);
    assert_eq!(agent.dns_answers("orders.service.consul SRV").len(), 0);
    done("DELETE", "apps/ORDERS/one/status", "", 200);
    assert_eq!(agent.dns_answers("orders.service.consul SRV").len(), 1);

    // The same in XML, and the list in both formats.
    let xml = "<?xml version=\"1.0\"?><instance><hostName>h2</hostName><app>ORDERS</app><ipAddr>10.0.0.8</ipAddr>\
               <port enabled=\"true\">80</port><metadata><zone>a</zone></metadata></instance>";
    done("POST", "v2/apps/ORDERS", xml, 204);
    done("PUT", "apps/ORDERS/h2/metadata?colour=blue", "", 200);
    let told = done("GET", "apps/ORDERS/h2", "", 200).text();
    assert!(told.starts_with("<instance>") && told.contains("<colour>blue</colour>"), "{told}");
    let mut request = Request::new("GET", "/eureka/apps/");
    request.headers.push(("Accept".to_owned(), "application/json".to_owned()));
    let list = agent.http().send(&request).unwrap().json();
    assert_eq!(list["applications"]["apps__hashcode"], "UP_2_", "{list}");
    done("GET", "vips/orders", "", 200);

    done("DELETE", "apps/ORDERS/one", "", 200);
    done("DELETE", "apps/ORDERS/one", "", 404);
    done("GET", "apps/ORDERS/one", "", 404);
    done("POST", "apps/ORDERS", "{\"instance\": {}}", 400);
    done("GET", "nothing", "", 404);
    assert_eq!(agent.dns_answers("orders.service.consul SRV").len(), 1);
}

/// Clients may come from another server, with a list that is older than all that this one has seen.
#[test]
fn the_first_deltas_of_a_server_have_every_instance() {
    let agent = AgentBuilder::dev().start();
    for app in ["apps/ORDERS", "apps/STOCK"] {
        assert_eq!(ask(&agent, "POST", app, &instance(3600)).status, 204);
    }
    for _client in 0..3 {
        assert_eq!(ask(&agent, "GET", "apps/delta", "").text().matches("<instance>").count(), 2);
    }
    assert_eq!(ask(&agent, "DELETE", "apps/ORDERS/one", "").status, 200);
    let delta = ask(&agent, "GET", "apps/delta", "").text();
    assert_eq!(["ADDED", "UP_1_"].map(|word| delta.matches(word).count()), [1; 2], "{delta}");
}

#[test]
fn lookups_follow_the_changes_of_instances() {
    let agent = AgentBuilder::dev().start();
    let register = |app: &str, vips: &str| {
        let lease = json!({"durationInSecs": 3600});
        let fields = json!({"instanceId": "one", "ipAddr": "10.0.0.7", "vipAddress": vips, "leaseInfo": lease});
        assert_eq!(ask(&agent, "POST", &format!("apps/{app}"), &fields.to_string()).status, 204);
    };
    let paths = ["vips/SHOP", "vips/old", "svips/orders", "instances/one", "apps/ORDERS/one", "vips/consul"];
    let counts = || paths.map(|path| ask(&agent, "GET", path, "").text().matches("<instance>").count());
    register("ORDERS", "old, Shop");
    assert_eq!(counts(), [1, 1, 1, 1, 1, 0]);
    register("ORDERS", "shop");
    register("STOCK", "shop");
    assert_eq!(counts(), [2, 0, 1, 1, 1, 0]);
    assert_eq!(ask(&agent, "DELETE", "apps/ORDERS/one", "").status, 200);
    assert_eq!(counts(), [1, 0, 0, 1, 0, 0]);
}

#[test]
fn who_is_silent_is_removed() {
    let agent = AgentBuilder::dev().start();
    assert_eq!(ask(&agent, "POST", "apps/ORDERS", &instance(1)).status, 204);
    answered(&agent, 0);
    assert_eq!(ask(&agent, "PUT", "apps/ORDERS/one", "").status, 404, "it is told to register again");
}

#[test]
fn any_agent_renews_and_a_new_leader_goes_on() {
    let mut cluster = TestCluster::loopback().servers(3).clients(1);
    let ask = |cluster: &TestCluster, request: &Request, expected: u16| {
        eventually("an agent that is no server passes it on", || match cluster["c1"].http().send(request) {
            Ok(answer) if answer.status == expected => Ok(()),
            other => Err(format!("{other:?}")),
        });
    };
    ask(&cluster, &Request::new("POST", "/eureka/apps/ORDERS").body(instance(60)), 204);
    let leader = cluster.wait_for_leader();
    cluster[&leader].kill();
    ask(&cluster, &Request::new("PUT", "/eureka/apps/ORDERS/one"), 200);
    assert_eq!(cluster["c1"].answers("orders.service.consul SRV").unwrap().len(), 1);
}

/// Starts an interpreter that finds the clients of Eureka.
fn with_clients(program: &str) -> Command {
    let clients = std::env::var("USHER_CLIENTS").expect("this test needs USHER_CLIENTS of .ci/environment");
    let mut command = clean_command(find_program(program));
    command.env("PYTHONPATH", python_package("py-eureka-client"));
    command.env("NODE_PATH", format!("{clients}/eureka/node_modules"));
    command
}

/// Runs a client until DNS returns it and it has found another instance. Then it deregisters.
fn found_and_finds(program: &str, script: &str) {
    let directory = TempDir::new().unwrap();
    let agent = AgentBuilder::dev().start();
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "billing", "Port": 7000, "Address": "10.0.0.9"}));
    let (path, stop) = (directory.path().join("client"), directory.path().join("stop"));
    fs::write(&path, script).unwrap();
    let mut command = with_clients(program);
    command.arg(&path).arg(agent.ports.http.to_string()).arg(&stop);
    let mut client = ChildProcess::spawn(&mut command, &directory.path().join("log")).unwrap();
    eventually("it is answered", || {
        assert_eq!(client.exit_status(), None, "{}", client.output());
        (agent.dns_answers("orders.service.consul SRV").len() == 1).ok_or_else(|| client.output())
    });
    eventually("it has found the other", || {
        let told = client.output();
        told.contains("found 10.0.0.9:7000").ok_or(told)
    });
    fs::write(&stop, "").unwrap();
    let ended = client.wait(usher_tests::poll::MAX_WAIT);
    assert!(ended.is_some_and(|status| status.success()), "{}", client.output());
    answered(&agent, 0);
}

#[test]
#[ignore = "needs python3 with py-eureka-client"]
fn a_python_client_works_unchanged() {
    found_and_finds(
        "python3",
        r#"
import os, sys, time
import py_eureka_client.eureka_client as eureka
client = eureka.init(eureka_server="http://127.0.0.1:%s/eureka/" % sys.argv[1], app_name="orders", instance_ip="10.0.0.7",
                     instance_host="h7", instance_port=8080, renewal_interval_in_secs=1, duration_in_secs=5)
while not os.path.exists(sys.argv[2]):
    for it in client.applications.get_application("billing").up_instances:
        print("found %s:%s" % (it.ipAddr, it.port.port), flush=True)
    time.sleep(0.1)
eureka.stop()
os._exit(0)
"#,
    );
}

#[test]
#[ignore = "needs node with eureka-js-client"]
fn a_node_client_works_unchanged() {
    found_and_finds(
        "node",
        r#"
const fs = require('fs');
const { Eureka } = require('eureka-js-client');
const client = new Eureka({
  instance: { app: 'orders', hostName: 'h7', ipAddr: '10.0.0.7', vipAddress: 'orders',
              port: { '$': 8080, '@enabled': true },
              dataCenterInfo: { '@class': 'com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo', name: 'MyOwn' } },
  eureka: { host: '127.0.0.1', port: process.argv[2], servicePath: '/eureka/apps/',
            heartbeatInterval: 1000, registryFetchInterval: 500 },
});
client.start();
const look = setInterval(() => {
  for (const it of client.getInstancesByVipAddress('billing') || []) console.log(`found ${it.ipAddr}:${it.port.$}`);
  if (fs.existsSync(process.argv[3])) { clearInterval(look); client.stop(() => process.exit(0)); }
}, 100);
"#,
    );
}

/// Eureka clients only see the services that they may read.
#[test]
fn the_password_in_the_address_is_the_token() {
    let acl = json!({"enabled": true, "default_policy": "deny", "tokens": {"initial_management": "5ec2e7a0-1111-4222-8333-444455556666"}});
    // Does not wait for readiness, since anonymous requests may not read the node.
    let agent = AgentBuilder::dev().config(json!({"acl": acl})).spawn();
    let with = |password: &str| {
        let mut request = Request::new("POST", "/eureka/apps/ORDERS").body(instance(90));
        let pair = base64::Engine::encode(&base64::prelude::BASE64_STANDARD, format!("usher:{password}"));
        request.headers.push(("Authorization".to_owned(), format!("Basic {pair}")));
        agent.http().send(&request)
    };
    eventually("the first token counts", || match with("5ec2e7a0-1111-4222-8333-444455556666") {
        Ok(answer) if answer.status == 204 => Ok(()),
        other => Err(format!("{other:?}")),
    });
    assert_eq!(ask(&agent, "POST", "apps/ORDERS", &instance(90)).status, 403);
    for action in ["drain", "maintenance"] {
        assert_eq!(agent.put(&format!("/v1/agent/service/{action}/orders/one?enable=true"), &Value::Null).status, 403);
    }
    let seen: Value = agent.get("/v1/catalog/service/orders").json();
    assert_eq!(seen, json!([]), "nobody reads it without a token");
}

#[test]
fn draining_and_maintenance_work_at_any_agent_and_outlast_registrations() {
    let cluster = TestCluster::loopback().servers(1).clients(1);
    cluster.wait_until_formed();
    let client = &cluster["c1"];
    let register = || {
        let request = Request::new("POST", "/eureka/apps/ORDERS").body(instance(3600));
        assert_eq!(client.http().send(&request).unwrap().status, 204);
    };
    register();
    client.register("orders", 80);
    for (command, status, records) in [
        ("services drain -id=orders/one", "OUT_OF_SERVICE", 1),
        ("services drain -id=orders/one -node=_eureka -off", "UP", 2),
        ("maint -enable -id=orders/one -node=_eureka", "OUT_OF_SERVICE", 1),
        ("maint -disable -service=ORDERS/one", "UP", 2),
    ] {
        client.cli_ok(&command.split(' ').collect::<Vec<_>>());
        register();
        let shown = client.try_get("/eureka/apps/ORDERS/one").unwrap().text();
        assert!(shown.contains(&format!("<status>{status}</status>")), "{command}: {shown}");
        assert_eq!(cluster["s1"].answers("orders.service.consul SRV").unwrap().len(), records, "{command}");
    }
    assert_eq!(client.http().put("/v1/agent/service/drain/orders/two?enable=true", &Value::Null).unwrap().status, 404);
}
