//! Spring Cloud Consul and Traefik with their default consistency, in each kind of outage of the servers.

use std::{fs, net::SocketAddr, time::Duration};

use serde_json::{Value, json};
use usher_tests::{
    cluster::{ClusterHost, TestCluster},
    http::HttpClient,
    poll::{eventually, within},
    process::{ChildProcess, Signal},
    programs::find_program,
};

use super::{
    HOSTS,
    application::{Application, ORDERS},
    holds_until, start_cluster_with,
};

const ROOT: &str = "11111111-1111-4111-8111-111111111111";
const SERVERS: [&str; 3] = ["s1", "s2", "s3"];
const TRAEFIK_PORT: u16 = 8000;
/// Longer than it takes to notice any outage, and than the timeout of Spring's check.
const OUTAGE_TIME: Duration = Duration::from_secs(20);
const TRAEFIK_CONFIG: &str = r#"
global: {checkNewVersion: false}
entryPoints: {web: {address: ":8000"}}
providers:
  consulCatalog:
    refreshInterval: 1s
    constraints: Tag(`public`)
    defaultRule: PathPrefix(`/`)
"#;

/// Spring runs on both hosts, and Traefik on the second.
struct ApplicationSite {
    applications: [Application; 2],
    _traefik: ChildProcess,
    cluster: TestCluster,
}

impl ApplicationSite {
    fn start(has_acls: bool) -> Self {
        let tokens = json!({"initial_management": ROOT, "default": ROOT});
        let acl = json!({"enabled": true, "default_policy": "deny", "tokens": tokens});
        let acl = if has_acls { acl } else { json!({}) };
        let cluster = start_cluster_with(3, json!({"acl": acl, "leave_on_terminate": false}));
        let token = if has_acls { create_token(&cluster["s1"]) } else { String::new() };
        let properties = [
            "--spring.cloud.consul.discovery.tags=public".to_owned(),
            format!("--spring.cloud.consul.discovery.acl-token={token}"),
        ];
        let applications = HOSTS.map(|host| ORDERS.start_with(&cluster[host], &properties));
        let site = Self { applications, _traefik: start_traefik(&cluster["app2"], &token), cluster };
        eventually("all work", || site.all_work());
        site.wait_until_traefik_reaches(&HOSTS);
        site
    }

    fn request_by_traefik(&self) -> Result<String, String> {
        let traefik = HttpClient::Tcp(SocketAddr::from((self.cluster.address("app2"), TRAEFIK_PORT)));
        let response = traefik.get("/host").map_err(|error| error.to_string())?;
        if response.status == 200 { Ok(response.text()) } else { Err(format!("Traefik: {}", response.status)) }
    }

    /// Whether Spring's checks pass, both instances are in DNS, and requests reach them.
    fn all_work(&self) -> Result<(), String> {
        for (host, application) in HOSTS.into_iter().zip(&self.applications) {
            let checks = self.cluster[host].try_json("/v1/agent/checks")?;
            (checks["service:orders-8081"]["Status"] == "passing").ok_or_else(|| format!("{host}: {checks}"))?;
            let records = self.cluster[host].answers("orders.service.consul SRV")?;
            (records.len() == 2).ok_or_else(|| format!("{host}: {records:?}"))?;
            application.call(ORDERS)?;
        }
        self.request_by_traefik().map(drop)
    }

    fn wait_until_traefik_reaches(&self, hosts: &[&str]) {
        eventually(&format!("Traefik reaches {hosts:?}"), || {
            let mut reached = Vec::from_iter((0..6).map(|_| self.request_by_traefik().unwrap()));
            reached.sort();
            reached.dedup();
            (reached == hosts).ok_or(reached)
        });
    }

    /// Asserts that nothing fails in the outage that has just begun, and that Traefik still follows changes.
    fn assert_survives(&self, outage: &str) {
        assert_eq!(within(OUTAGE_TIME, || self.all_work().err().ok_or(())).ok(), None, "{outage}");
        for (is_enabled, hosts) in [(true, &HOSTS[1..]), (false, &HOSTS)] {
            let maintenance = format!("/v1/agent/service/maintenance/orders-8081?enable={is_enabled}");
            self.cluster["app1"].put(&maintenance, &Value::Null);
            self.wait_until_traefik_reaches(hosts);
        }
        eventually("all work again", || self.all_work());
    }

    fn wait_for_leader(&self) {
        for host in HOSTS {
            holds_until(
                || self.all_work(),
                "there is a leader",
                || self.cluster[host].try_get("/v1/catalog/nodes?leader"),
            );
        }
    }
}

fn create_token(server: &ClusterHost) -> String {
    let identities = json!([{"ServiceName": ORDERS.name}]);
    let token = server.send("PUT", "/v1/acl/token", &json!({"ServiceIdentities": identities}));
    token["SecretID"].as_str().unwrap().to_owned()
}

fn start_traefik(host: &ClusterHost, token: &str) -> ChildProcess {
    let config = host.directory().join("traefik.yml");
    fs::write(&config, TRAEFIK_CONFIG).unwrap();
    let mut command = host.command(&find_program("traefik"));
    command.arg(format!("--configFile={}", config.display())).env("CONSUL_HTTP_TOKEN", token);
    ChildProcess::spawn(&mut command, &host.directory().join("traefik.log")).unwrap()
}

fn survive_all_outages(has_acls: bool) {
    let mut site = ApplicationSite::start(has_acls);
    let (leader, follower) = site.cluster.wait_for_roles();
    [&leader, &follower].into_iter().for_each(|name| site.cluster[name].kill());
    site.assert_survives("without a quorum");
    [&leader, &follower].into_iter().for_each(|name| site.cluster[name].start());
    site.wait_for_leader();

    let [servers, hosts] =
        [&SERVERS[..], &HOSTS].map(|names| Vec::from_iter(names.iter().map(|name| site.cluster.address(name))));
    site.cluster.network().partition(&servers, &hosts);
    site.assert_survives("with dropped packets");

    SERVERS.into_iter().for_each(|name| site.cluster[name].kill());
    site.cluster.network().heal();
    site.assert_survives("without servers");

    site.cluster["app2"].stop(Signal::TERM);
    site.cluster["app2"].start();
    eventually("the agent has its cache", || site.cluster["app2"].try_get("/v1/health/service/orders"));
    site.assert_survives("after a restart of the agent");
}

#[test]
#[ignore = "needs root, java, traefik and the programs in USHER_APPLICATIONS"]
fn spring_and_traefik_work_in_an_open_cluster() {
    survive_all_outages(false);
}

#[test]
#[ignore = "needs root, java, traefik and the programs in USHER_APPLICATIONS"]
fn spring_and_traefik_work_with_access_control() {
    survive_all_outages(true);
}
