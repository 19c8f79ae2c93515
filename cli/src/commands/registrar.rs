//! `usher registrar`: registers services of other systems.

use std::{
    cell::RefCell,
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use clap::Subcommand;
use usher_client::{
    ApiClient, ClientError,
    address::ApiAddress,
    flags::HttpFlags,
    settings::{ClientSettings, EnvLookup, TlsSettings, process_environment},
    subprocess::listen_for_signals,
};
use usher_platform::user::{NeededFiles, ProcessUser};
use usher_registrar::{
    RegistrarReport,
    docker::ContainerOptions,
    kubernetes::{KubernetesOptions, ServiceSelection},
};
use usher_syntax::values::go_duration;

use super::{CommandError, agent_client, block_on};
use crate::output::Output;

/// Default address of Docker's API.
const DOCKER: &str = "unix:///var/run/docker.sock";

/// Register services that run in containers
///
/// Examples:
///     usher registrar docker
///     usher registrar kubernetes
#[derive(Debug, Subcommand)]
#[command(verbatim_doc_comment)]
pub enum Command {
    Docker(DockerArgs),
    Kubernetes(KubernetesArgs),
}

/// Register this host's running containers as services
///
/// Each published port is a service, named after its image. Environment variables and labels of the container configure
/// it: SERVICE_NAME, SERVICE_TAGS, SERVICE_CHECK_HTTP=/health and others, or SERVICE_80_NAME for one of several ports.
/// SERVICE_IGNORE=true omits the container. A health check of the container also applies to its services. Runs until it
/// is interrupted, and leaves the services registered. Those without a SERVICE_CHECK leave DNS 45 s after the engine or
/// the registrar has stopped.
///
/// SERVICE_CHECK_UDP, _GRPC and _H2PING take true, and _SCRIPT a command line. For an option of the check, append its
/// name in upper case, as in SERVICE_CHECK_INTERVAL, _TIMEOUT, _INITIAL_STATUS, _DEREGISTER_AFTER or _HTTP_METHOD.
/// SERVICE_FIELD_PRIORITY, _DRAINING and _SOCKET_PATH set these fields. The label SERVICE_DOCKER_NETWORK selects the
/// network for -internal. Ports that are published on 127.0.0.1 are ignored.
///
/// After you reinstall the engine, start once with the -take-over that 'usher status' prints.
///
/// Examples:
///     usher registrar docker
///     usher registrar docker -internal -tag=docker
///     docker run -d -p 8080:80 -l SERVICE_NAME=shop nginx
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct DockerArgs {
    /// Address of the API of Docker or Podman: a socket (unix:///run/podman/podman.sock) or tcp://host:port. The
    /// default is DOCKER_HOST, or unix:///var/run/docker.sock. DOCKER_TLS_VERIFY and DOCKER_CERT_PATH apply.
    #[arg(long, value_name = "address")]
    docker: Option<String>,
    /// IP address of published ports. The default is that of the node.
    #[arg(long, value_name = "address", default_value = "", hide_default_value = true)]
    ip: String,
    /// Register the addresses and exposed ports of the containers instead of published ports.
    #[arg(long)]
    internal: bool,
    /// With -internal: prefer addresses in this network. The default is one that the container shares with the agent. The
    /// label SERVICE_DOCKER_NETWORK overrides both.
    #[arg(long, value_name = "name", requires = "internal")]
    network: Option<String>,
    /// Register only containers that name their service.
    #[arg(long)]
    explicit: bool,
    /// Tag for every service. May be given several times.
    #[arg(long, value_name = "tag", action = clap::ArgAction::Append)]
    tag: Vec<String>,
    /// Register this key of metadata also from a variable, such as region from SERVICE_REGION, and let DNS return it to
    /// every client. May be given several times.
    #[arg(long, value_name = "key", action = clap::ArgAction::Append)]
    publish_meta: Vec<String>,
    /// Replace the services of the engine with this ID, for example after it was reinstalled. May be given several times.
    #[arg(long, value_name = "id", action = clap::ArgAction::Append)]
    take_over: Vec<String>,
    #[command(flatten)]
    http: HttpFlags,
}

/// Register the Services of a Kubernetes cluster
///
/// Registers each Service that has the annotation consul.hashicorp.com/service-sync: "true", and follows its endpoints.
/// The annotations service-name, service-port, service-tags, service-meta-KEY and service-weight configure it, as in
/// consul-k8s. Runs until it is interrupted, and leaves the instances registered. Several replicas can run at once.
///
/// service-stable-names gives each pod of a StatefulSet a stable name.
///
/// A node, a load balancer or an external IP has the status of its healthiest endpoint. Instances get the tag k8s, and
/// metadata that begins with external- or port-. The registrar knows its cluster by the UID of the namespace
/// kube-system, which it must be allowed to get. With -allow-namespace, a Role in each namespace suffices, except for
/// NodePort Services. With ACLs, the node in the policy is _k8s-CLUSTER, and -expire-after needs the policy's session
/// rule.
///
/// Examples:
///     usher registrar kubernetes -cluster=prod
///     usher registrar kubernetes -kubeconfig=prod.yaml -all -allow-namespace=shop
///     kubectl annotate service shop consul.hashicorp.com/service-sync=true
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct KubernetesArgs {
    /// Name of the cluster, whose instances are on the node _k8s-NAME. Each cluster needs its own name.
    #[arg(long, value_name = "name", default_value = "default", value_parser = parse_label)]
    cluster: String,
    /// Kubeconfig file. The default is KUBECONFIG, then ~/.kube/config, then the service account of this pod.
    #[arg(long, value_name = "file")]
    kubeconfig: Option<PathBuf>,
    /// Context in the kubeconfig. The default is the one that is current at the start.
    #[arg(long, value_name = "name")]
    context: Option<String>,
    /// Register all Services, except those whose annotation service-sync is "false".
    #[arg(long)]
    all: bool,
    /// Watch only this namespace. May be given several times.
    #[arg(long, value_name = "name", action = clap::ArgAction::Append, value_parser = parse_label)]
    allow_namespace: Vec<String>,
    /// Register no Service of this namespace. May be given several times.
    #[arg(long, value_name = "name", action = clap::ArgAction::Append, value_parser = parse_label)]
    deny_namespace: Vec<String>,
    /// Name services NAME-NAMESPACE, unless they have the annotation service-name.
    #[arg(long)]
    add_namespace_suffix: bool,
    /// Replace the instances of the cluster with this ID, for example after it was rebuilt. May be given several times.
    #[arg(long, value_name = "id", action = clap::ArgAction::Append)]
    take_over: Vec<String>,
    /// Let instances drain once no registrar has confirmed them for this long, so that others take their clients.
    #[arg(long, value_name = "duration", value_parser = go_duration)]
    expire_after: Option<Duration>,
    #[command(flatten)]
    http: HttpFlags,
}

/// Accepts a name by the rules of Kubernetes (RFC 1123). Names that differ only in case would share a node.
fn parse_label(text: &str) -> Result<String, &'static str> {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    let is_valid = (1..=63).contains(&text.len()) && text.bytes().all(is_allowed);
    is_valid.then(|| text.to_owned()).ok_or("expected up to 63 lower-case letters, digits and dashes")
}

impl Command {
    pub fn run(self, out: &mut Output) -> Result<ExitCode, CommandError> {
        match self {
            Self::Docker(args) => docker(&args, out),
            Self::Kubernetes(args) => kubernetes(args, out),
        }
    }
}

/// Settings for the engine at `address`, with the environment of Docker's own client.
fn docker_settings(address: &str, environment: EnvLookup<'_>) -> Result<ClientSettings, ClientError> {
    let verifies = environment("DOCKER_TLS_VERIFY").is_some();
    let is_encrypted = address.starts_with("tcp://") && (verifies || environment("DOCKER_TLS").is_some());
    let http_addr = Some(address.replacen("tcp://", if is_encrypted { "https://" } else { "http://" }, 1));
    // The other environment variables are for Usher's agent.
    let settings = ClientSettings::from_flags(&HttpFlags { http_addr, ..HttpFlags::default() }, &|_| None)?;
    if !is_encrypted {
        return Ok(settings);
    }
    let directory = environment("DOCKER_CERT_PATH").map(PathBuf::from);
    let directory = directory.or_else(|| Some(PathBuf::from(environment("HOME")?).join(".docker"))).unwrap_or_default();
    let file = |name: &str| Some(directory.join(name)).filter(|path| path.exists());
    let tls = TlsSettings {
        ca_file: file("ca.pem"),
        client_cert: file("cert.pem"),
        client_key: file("key.pem"),
        skip_verify: !verifies,
        ..TlsSettings::default()
    };
    Ok(ClientSettings { tls, ..settings })
}

fn docker(args: &DockerArgs, out: &mut Output) -> Result<ExitCode, CommandError> {
    let usher = agent_client(&args.http)?;
    let address = args.docker.clone().or_else(|| process_environment("DOCKER_HOST"));
    let address = address.unwrap_or_else(|| DOCKER.to_owned());
    let settings = docker_settings(&address, &process_environment).map_err(CommandError::Client)?;
    let socket = match &settings.address {
        ApiAddress::Unix(path) => Some(path.clone()),
        ApiAddress::Tcp { .. } => None,
    };
    let docker = ApiClient::new(settings).map_err(CommandError::Client)?;
    change_user(socket.as_deref(), out)?;
    let options = ContainerOptions {
        engine_address: address,
        takes_over: args.take_over.clone(),
        host: usher_platform::host::name(),
        address: args.ip.clone(),
        internal: args.internal,
        network: args.network.clone(),
        explicit: args.explicit,
        tags: args.tag.clone(),
        published_keys: args.publish_meta.clone(),
    };
    run_until_signal(out, async |report| usher_registrar::docker::run(&docker, &usher, &options, report).await)
}

fn kubernetes(args: KubernetesArgs, out: &mut Output) -> Result<ExitCode, CommandError> {
    let usher = agent_client(&args.http)?;
    change_user(None, out)?;
    let selection = ServiceSelection {
        all: args.all,
        allowed_namespaces: args.allow_namespace,
        denied_namespaces: args.deny_namespace,
        adds_namespace: args.add_namespace_suffix,
    };
    let options = KubernetesOptions {
        cluster: args.cluster,
        kubeconfig: args.kubeconfig,
        context: args.context,
        selection,
        takes_over: args.take_over,
        expire_after: args.expire_after.filter(|time| !time.is_zero()),
    };
    run_until_signal(out, async |report| {
        usher_registrar::kubernetes::run(&usher, &options, report)
            .await
            .map_err(|error| CommandError::Other(error.to_string()))
    })
}

/// Changes to the user that the environment asks for, if the engine's socket stays reachable.
fn change_user(socket: Option<&Path>, out: &mut Output) -> Result<(), CommandError> {
    let user = ProcessUser::requested().map_err(|error| CommandError::Other(error.to_string()))?;
    if let Some(Err(error)) = user.map(|user| user.assume(NeededFiles { directory: None, socket })) {
        out.problem(error.to_string());
    }
    Ok(())
}

fn run_until_signal(
    out: &mut Output,
    run: impl AsyncFnOnce(&dyn Fn(RegistrarReport)) -> Result<!, CommandError>,
) -> Result<ExitCode, CommandError> {
    let out = RefCell::new(out);
    let report = |report| match report {
        // The registrar goes on without a reader.
        RegistrarReport::Change(line) => drop(out.borrow_mut().line(line)),
        RegistrarReport::Problem(line) => out.borrow_mut().problem(line),
    };
    block_on(async {
        let mut signals =
            listen_for_signals().map_err(|error| CommandError::Other(format!("cannot listen: {error}")))?;
        tokio::select! {
            Err(error) = run(&report) => Err(error),
            _ = signals.next() => Ok(ExitCode::SUCCESS),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_environment_of_docker_applies() {
        let directory = tempfile::tempdir().unwrap();
        for name in ["ca.pem", "cert.pem", "key.pem"] {
            std::fs::write(directory.path().join(name), "").unwrap();
        }
        let settings = |address: &str, variables: &[(&str, &str)]| {
            let environment = |name: &str| {
                let given = variables.iter().find(|(variable, _)| *variable == name);
                given.map(|(_, value)| (*value).to_owned())
            };
            docker_settings(address, &environment).unwrap()
        };
        let path = directory.path().display().to_string();
        let verified = settings("tcp://h:2376", &[("DOCKER_TLS_VERIFY", "1"), ("DOCKER_CERT_PATH", &path)]);
        assert_eq!(verified.address.to_string(), "https://h:2376");
        assert_eq!((verified.tls.ca_file, verified.tls.skip_verify), (Some(directory.path().join("ca.pem")), false));
        assert!(verified.tls.client_cert.is_some() && verified.tls.client_key.is_some());
        let plain = settings("tcp://h:2375", &[("DOCKER_CERT_PATH", &path), ("CONSUL_HTTP_TOKEN", "secret")]);
        assert_eq!((plain.address.to_string().as_str(), plain.token.as_str()), ("http://h:2375", ""));
        assert!(settings("tcp://h:2376", &[("DOCKER_TLS", "1"), ("HOME", "/nowhere")]).tls.skip_verify);
        let socket = settings("unix:///run/docker.sock", &[("DOCKER_TLS_VERIFY", "1")]);
        assert_eq!(socket.address.to_string(), "unix:///run/docker.sock");
    }
}
