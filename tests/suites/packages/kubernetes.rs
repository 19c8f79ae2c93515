//! The manifests in `packages/kubernetes`, applied to a real API server. No kubelet runs their pods, so the test starts the
//! agents as processes: with the arguments of the pods, their probes, their service account and CoreDNS's configuration.

use std::{
    fs,
    path::{Path, PathBuf},
};

use serde_json::{Value, json};
use tempfile::TempDir;
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    command::{RunOptions, run},
    dns,
    environment::clean_command,
    poll::eventually,
    ports::free_port,
    process::ChildProcess,
    programs::find_program,
    workspace,
};

use super::scripts::{output_of, patient};

const ADMIN_TOKEN: &str = "token-of-the-test";

struct KubeApiServer {
    url: String,
    ca_file: String,
    folder: PathBuf,
    process: ChildProcess,
    _etcd: ChildProcess,
}

impl KubeApiServer {
    fn start(folder: &Path) -> Self {
        let spawn = |program: &str, flags: String| {
            let mut command = clean_command(find_program(program));
            command.current_dir(folder).args(flags.split_whitespace());
            ChildProcess::spawn(&mut command, &folder.join(format!("{program}.log"))).unwrap()
        };
        let [clients, peers] = [free_port(), free_port()].map(|port| format!("http://127.0.0.1:{port}"));
        let etcd = spawn(
            "etcd",
            format!(
                "--listen-client-urls={clients} --advertise-client-urls={clients} --listen-peer-urls={peers}
                 --initial-advertise-peer-urls={peers} --initial-cluster=default={peers}"
            ),
        );
        fs::write(folder.join("tokens"), format!("{ADMIN_TOKEN},admin,admin,system:masters\n")).unwrap();
        output_of(clean_command(find_program("openssl")).current_dir(folder).args(["genrsa", "-out", "accounts.key"]));
        let port = free_port();
        let process = spawn(
            "kube-apiserver",
            format!(
                "--etcd-servers={clients} --bind-address=127.0.0.1 --advertise-address=127.0.0.1 --secure-port={port}
                 --endpoint-reconciler-type=none --service-cluster-ip-range=10.96.0.0/16 --cert-dir=.
                 --token-auth-file=tokens --authorization-mode=RBAC --service-account-issuer=test
                 --service-account-key-file=accounts.key --service-account-signing-key-file=accounts.key"
            ),
        );
        let (url, ca_file) = (format!("https://127.0.0.1:{port}"), folder.join("apiserver.crt").display().to_string());
        let server = Self { url, ca_file, folder: folder.to_owned(), process, _etcd: etcd };
        eventually("the API server is ready", || {
            server.try_kubectl("get --raw=/readyz", "").map_err(|error| error + &server.process.output())
        });
        server
    }

    /// Runs `kubectl` in the directory of the manifests. A warning of the server counts as an error.
    fn try_kubectl(&self, words: &str, input: &str) -> Result<String, String> {
        let mut command = clean_command(find_program("kubectl"));
        command.current_dir(workspace().join("packages/kubernetes")).env("HOME", &self.folder);
        command.args(["--server", &self.url, "--certificate-authority", &self.ca_file, "--token", ADMIN_TOKEN]);
        command.arg("--warnings-as-errors").args(words.split(' '));
        let ended = run(&mut command, &RunOptions { stdin: input.into(), ..patient() }).unwrap();
        if ended.code == 0 { Ok(ended.out()) } else { Err(ended.err()) }
    }

    fn kubectl(&self, words: &str, input: &str) -> String {
        self.try_kubectl(words, input).unwrap_or_else(|error| panic!("kubectl {words}: {error}"))
    }

    fn get(&self, object: &str) -> Value {
        serde_json::from_str(&self.kubectl(&format!("get --output=json {object}"), "")).unwrap()
    }

    /// Creates a pod from a template, as its controller would.
    fn create_pod(&self, name: &str, template: &Value) {
        let mut pod =
            json!({"apiVersion": "v1", "kind": "Pod", "metadata": template["metadata"], "spec": template["spec"]});
        pod["metadata"]["name"] = name.into();
        self.kubectl("--namespace=usher create --filename=-", &pod.to_string());
    }
}

/// An agent with the arguments of a pod, but on loopback. `join` has the new text of a join target, if it is kept.
fn agent_of(template: &Value, data: &Path, join: impl Fn(&str) -> Option<String>) -> AgentBuilder {
    fs::create_dir(data).unwrap();
    let arguments = template["spec"]["containers"][0]["args"].as_array().unwrap().iter().skip(1);
    let flags = arguments.filter_map(|argument| {
        let flag = argument.as_str().unwrap().replace("$(POD_IP)", "127.0.0.1").replace("0.0.0.0", "127.0.0.1");
        let flag = flag.replace("$(POD_NAME)", "usher-server-0").replace("$(NODE_NAME)", "worker");
        let flag = flag.replace("/usher/data", &data.display().to_string());
        if flag.starts_with("-retry-join=") { join(&flag) } else { Some(flag) }
    });
    flags.fold(AgentBuilder::from_folder(data), |agent, flag| agent.flag(&flag))
}

fn wait_for_probes(template: &Value, agent: &TestAgent) {
    for probe in ["startupProbe", "livenessProbe", "readinessProbe"] {
        let path = template["spec"]["containers"][0][probe]["httpGet"]["path"].as_str().unwrap();
        eventually(probe, || match agent.http().get(path) {
            Ok(response) if response.status == 200 => Ok(()),
            other => Err(other.map(|response| response.text())),
        });
    }
}

#[test]
#[ignore = "needs kube-apiserver, etcd, kubectl, coredns and openssl"]
fn an_api_server_accepts_the_manifests_and_their_agents_find_the_servers() {
    let folder = TempDir::new().unwrap();
    let api = KubeApiServer::start(folder.path());
    api.kubectl("apply --validate=strict --kustomize=.", "");
    let mut servers = api.get("--namespace=usher statefulset/usher-server")["spec"]["template"].take();
    let agents = api.get("--namespace=usher daemonset/usher-agent")["spec"]["template"].take();

    let server = agent_of(&servers, &folder.path().join("server"), |_| None).flag("-bootstrap-expect=1").start();
    wait_for_probes(&servers, &server);

    // The work of the controllers and of the kubelet.
    api.kubectl("--namespace=usher create serviceaccount default", "");
    api.create_pod("usher-agent-0", &agents);
    api.kubectl("label --overwrite namespace usher pod-security.kubernetes.io/warn=restricted", "");
    let claim = json!({"name": "data", "persistentVolumeClaim": {"claimName": "data-usher-server-0"}});
    servers["spec"]["volumes"].as_array_mut().unwrap().push(claim);
    servers["metadata"]["annotations"] =
        json!({"consul.hashicorp.com/auto-join-port": server.ports.serf_lan.to_string()});
    api.create_pod("usher-server-0", &servers);
    let running = json!({"status": {"phase": "Running", "podIP": "127.0.0.1"}});
    api.kubectl(&format!("--namespace=usher patch pod usher-server-0 --subresource=status --patch={running}"), "");
    let account = agents["spec"]["serviceAccountName"].as_str().unwrap();
    let token_file = folder.path().join("token");
    fs::write(&token_file, api.kubectl(&format!("--namespace=usher create token {account}"), "")).unwrap();

    let access = format!("url={} ca_file={} token_file={}", api.url, api.ca_file, token_file.display());
    let agent = agent_of(&agents, &folder.path().join("agent"), |flag| Some(format!("{flag} {access}"))).start();
    wait_for_probes(&agents, &agent);

    api.kubectl("apply --server-side --validate=strict --filename=coredns.yaml", "");
    let block = api.get("--namespace=kube-system configmap/coredns-custom")["data"]["usher.server"].take();
    let port = free_port();
    let block = block.as_str().unwrap().replace(":53 {", &format!(":{port} {{\nbind 127.0.0.1"));
    let block = block.replace("USHER_SERVICE_IP", &format!("127.0.0.1:{}", server.ports.dns));
    fs::write(folder.path().join("Corefile"), block).unwrap();
    let mut coredns = clean_command(find_program("coredns"));
    let coredns = ChildProcess::spawn(coredns.current_dir(folder.path()), &folder.path().join("coredns.log")).unwrap();
    eventually("CoreDNS forwards", || match dns::ask(port, "worker.node.consul A") {
        Ok(reply) if dns::lines(&reply.answers) == ["worker.node.consul. 0 A 127.0.0.1"] => Ok(()),
        other => Err(format!("{other:?}: {}", coredns.output())),
    });
}
