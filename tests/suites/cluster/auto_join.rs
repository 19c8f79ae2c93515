//! Agents that find their server by a cloud's API. Clouds and their metadata servers are mock servers on loopback.

use std::fs;

use serde_json::json;
use tempfile::TempDir;
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    backends::{
        http::{HttpBackend, HttpBehavior},
        tls::TestCa,
    },
    poll::eventually,
};

/// An address where nobody answers.
const NOBODY: &str = "http://127.0.0.1:1";
const EC2: &str = "provider=aws tag_key=role tag_value=usher";
const KEY: &str = "access_key_id=ENTRY secret_access_key=s";

/// A server, and a directory for the client agent that is to find it.
struct JoinScene {
    server: TestAgent,
    directory: TempDir,
}

impl JoinScene {
    fn start() -> Self {
        Self { server: AgentBuilder::dev().start(), directory: TempDir::new().unwrap() }
    }

    fn write(&self, name: &str, text: &str) -> String {
        let path = self.directory.path().join(name);
        fs::write(&path, text).unwrap();
        path.display().to_string()
    }

    /// Lets a mock of EC2 list the server.
    fn ec2(&self, api: HttpBackend) -> HttpBackend {
        let instance = format!("<privateIpAddress>127.0.0.1:{}</privateIpAddress>", self.server.ports.serf_lan);
        api.set(text(format!("<R><instancesSet><item>{instance}</item></instancesSet></R>")));
        api
    }

    /// A client agent on another address. No default of a provider leads it to a real cloud.
    fn client(&self, entry: &str) -> AgentBuilder {
        let data = self.directory.path().join("data");
        let settings =
            json!({"node_name": "client", "bind_addr": "127.0.0.2", "data_dir": data, "retry_join": [entry]});
        AgentBuilder::from_directory(self.directory.path())
            .config(settings)
            .env("HTTPS_PROXY", NOBODY)
            .env("AWS_ENDPOINT_URL", NOBODY)
            .env("AWS_EC2_METADATA_SERVICE_ENDPOINT", NOBODY)
            .env("GCE_METADATA_HOST", "127.0.0.1:1")
    }

    fn wait_until_joined(&self, client: &AgentBuilder) -> TestAgent {
        let client = client.spawn();
        eventually("two members", || {
            let members = self.server.get("/v1/agent/members").json();
            (members.as_array().unwrap().len() == 2).ok_or_else(|| client.output())
        });
        client
    }
}

fn text(body: impl ToString) -> HttpBehavior {
    HttpBehavior::Status(200, body.to_string())
}

#[test]
fn a_pod_on_the_same_host_is_joined_at_its_port() {
    let (scene, api) = (JoinScene::start(), HttpBackend::start());
    let pod = |name: &str, port: &str| {
        let metadata = json!({"name": name, "annotations": {"consul.hashicorp.com/auto-join-port": port}});
        json!({"metadata": metadata, "status": {"phase": "Running", "hostIP": "127.0.0.1"}})
    };
    api.set(text(json!({"items": [pod("server", &scene.server.ports.serf_lan.to_string()), pod("typo", "sref")]})));
    let entry = format!("provider=k8s host_network=true url={} token_file={}", api.url(""), scene.write("token", "t"));
    let client = scene.wait_until_joined(&scene.client(&entry).config(json!({"bind_addr": "127.0.0.1"})));
    client.wait_for_output("pod typo is not joined");
}

#[test]
fn a_web_identity_is_exchanged_for_the_key_of_its_role() {
    let scene = JoinScene::start();
    let (ec2, sts) = (scene.ec2(HttpBackend::start()), HttpBackend::start());
    sts.set(text(
        "<R><Credentials><AccessKeyId>ROLE</AccessKeyId><SecretAccessKey>s</SecretAccessKey>\
         <SessionToken>session</SessionToken></Credentials></R>",
    ));
    let client = scene
        .client(&format!("{EC2} region=a endpoint={}", ec2.url("")))
        .env("AWS_ENDPOINT_URL_STS", &sts.url(""))
        .env("AWS_WEB_IDENTITY_TOKEN_FILE", &scene.write("token", "a.b.c\n"))
        .env("AWS_ROLE_ARN", "arn:aws:iam::111122223333:role/usher");
    scene.wait_until_joined(&client);
    assert!(sts.requests()[0].body.ends_with(b"&WebIdentityToken=a.b.c"));
    assert_eq!(ec2.requests()[0].headers["x-amz-security-token"], "session");
}

#[test]
fn a_metadata_token_that_never_arrives_is_not_waited_for() {
    let scene = JoinScene::start();
    let (ec2, metadata) = (scene.ec2(HttpBackend::start()), HttpBackend::start());
    metadata.set(text("eu-west-1"));
    metadata.set_at("/latest/api/token", HttpBehavior::Hang);
    let client = scene.client(&format!("{EC2} {KEY} endpoint={}", ec2.url("")));
    scene.wait_until_joined(&client.env("AWS_EC2_METADATA_SERVICE_ENDPOINT", &metadata.url("")));
    assert!(ec2.requests()[0].headers["authorization"].contains("/eu-west-1/ec2/"));
}

#[test]
fn the_api_is_asked_through_the_proxy() {
    let scene = JoinScene::start();
    let proxy = scene.ec2(HttpBackend::start());
    let client = scene.client(&format!("{EC2} {KEY} region=a endpoint=http://ec2.test"));
    scene.wait_until_joined(&client.env("HTTP_PROXY", &proxy.url("")));
    assert!(proxy.requests()[0].target.starts_with("http://ec2.test/?Action=DescribeInstances"));
}

#[test]
fn an_endpoint_without_a_scheme_has_tls() {
    let (scene, authority) = (JoinScene::start(), TestCa::new());
    let ec2 = scene.ec2(HttpBackend::start_tls(&authority));
    let client = scene.client(&format!("{EC2} {KEY} region=a endpoint={}", ec2.acceptor().address()));
    scene.wait_until_joined(&client.env("AWS_CA_BUNDLE", &authority.file().display().to_string()));
}

#[test]
fn an_instance_of_google_cloud_is_found_by_its_label() {
    let (scene, api) = (JoinScene::start(), HttpBackend::start());
    let interface = json!({"networkIP": format!("127.0.0.1:{}", scene.server.ports.serf_lan)});
    let instance = json!({"status": "RUNNING", "labels": {"role": "usher"}, "networkInterfaces": [interface]});
    api.set(text(json!({"access_token": "a", "items": {"zones/a": {"instances": [instance]}}})));
    let entry = format!("provider=gce project_name=shop label_key = role label_value = usher url={}", api.url(""));
    scene.wait_until_joined(&scene.client(&entry).env("GCE_METADATA_HOST", &api.acceptor().address().to_string()));
}
