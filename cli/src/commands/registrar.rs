//! `usher registrar`: registers services of other systems.

use std::{path::PathBuf, process::ExitCode};

use clap::Subcommand;
use usher_client::{
    ApiClient, ClientError,
    address::ApiAddress,
    flags::HttpFlags,
    registrar::{Registrar, RegistrarReport, container::Options},
    settings::{ClientSettings, EnvLookup, TlsSettings, process_environment},
    subprocess::listen_for_signals,
};
use usher_platform::user::{NeededFiles, ProcessUser};

use super::{CommandError, agent_client, block_on};
use crate::output::Output;

/// Default address of Docker's API.
const DOCKER: &str = "unix:///var/run/docker.sock";

/// Register services that run in containers
///
/// Examples:
///     usher registrar docker
#[derive(Debug, Subcommand)]
#[command(verbatim_doc_comment)]
pub enum Command {
    Docker(Args),
}

/// Register this host's running containers as services
///
/// Each published port is a service, named after its image. Environment variables and labels of the container configure
/// it: SERVICE_NAME, SERVICE_TAGS, SERVICE_CHECK_HTTP=/health and others, or SERVICE_80_NAME for one of several ports.
/// SERVICE_IGNORE=true omits the container. A health check of the container also applies to its services. Runs until it
/// is interrupted, and leaves the services registered.
///
/// Examples:
///     usher registrar docker
///     usher registrar docker -internal -tag=docker
///     docker run -d -p 8080:80 -l SERVICE_NAME=shop nginx
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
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
    /// Register only containers that name their service.
    #[arg(long)]
    explicit: bool,
    /// Tag for every service. May be given several times.
    #[arg(long, value_name = "tag", action = clap::ArgAction::Append)]
    tag: Vec<String>,
    #[command(flatten)]
    http: HttpFlags,
}

impl Command {
    /// Runs the command.
    pub fn run(self, out: &mut Output) -> Result<ExitCode, CommandError> {
        match self {
            Self::Docker(args) => docker(&args, out),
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
    let folder = environment("DOCKER_CERT_PATH").map(PathBuf::from);
    let folder = folder.or_else(|| Some(PathBuf::from(environment("HOME")?).join(".docker"))).unwrap_or_default();
    let file = |name: &str| Some(folder.join(name)).filter(|path| path.exists());
    let tls = TlsSettings {
        ca_file: file("ca.pem"),
        client_cert: file("cert.pem"),
        client_key: file("key.pem"),
        skip_verify: !verifies,
        ..TlsSettings::default()
    };
    Ok(ClientSettings { tls, ..settings })
}

fn docker(args: &Args, out: &mut Output) -> Result<ExitCode, CommandError> {
    let usher = agent_client(&args.http)?;
    let address = args.docker.clone().or_else(|| process_environment("DOCKER_HOST"));
    let address = address.unwrap_or_else(|| DOCKER.to_owned());
    let settings = docker_settings(&address, &process_environment).map_err(CommandError::Client)?;
    let engine = settings.address.clone();
    let docker = ApiClient::new(settings).map_err(CommandError::Client)?;
    change_user(&engine, out)?;
    let options = Options {
        owner: format!("docker {address}"),
        host: usher_platform::host::name(),
        address: args.ip.clone(),
        internal: args.internal,
        explicit: args.explicit,
        tags: args.tag.clone(),
    };
    block_on(register_until_signal(Registrar::new(&docker, &usher, &options), out))
}

/// Changes to the user that the environment asks for, if the engine stays reachable.
fn change_user(engine: &ApiAddress, out: &mut Output) -> Result<(), CommandError> {
    let user = ProcessUser::requested().map_err(|error| CommandError::Other(error.to_string()))?;
    let socket = match engine {
        ApiAddress::Unix(path) => Some(path.as_path()),
        ApiAddress::Tcp { .. } => None,
    };
    if let Some(Err(error)) = user.map(|user| user.assume(NeededFiles { folder: None, socket })) {
        out.problem(error.to_string());
    }
    Ok(())
}

async fn register_until_signal(registrar: Registrar<'_>, out: &mut Output) -> Result<ExitCode, CommandError> {
    let mut signals = listen_for_signals().map_err(|error| CommandError::Other(format!("cannot listen: {error}")))?;
    let mut report = |report| match report {
        // The registrar goes on without a reader.
        RegistrarReport::Change(line) => drop(out.line(line)),
        RegistrarReport::Problem(line) => out.problem(line),
    };
    tokio::select! {
        () = registrar.run(&mut report) => {}
        _ = signals.next() => {}
    }
    Ok(ExitCode::SUCCESS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_environment_of_docker_applies() {
        let folder = tempfile::tempdir().unwrap();
        for name in ["ca.pem", "cert.pem", "key.pem"] {
            std::fs::write(folder.path().join(name), "").unwrap();
        }
        let settings = |address: &str, variables: &[(&str, &str)]| {
            let environment = |name: &str| {
                let given = variables.iter().find(|(variable, _)| *variable == name);
                given.map(|(_, value)| (*value).to_owned())
            };
            docker_settings(address, &environment).unwrap()
        };
        let path = folder.path().display().to_string();
        let verified = settings("tcp://h:2376", &[("DOCKER_TLS_VERIFY", "1"), ("DOCKER_CERT_PATH", &path)]);
        assert_eq!(verified.address.to_string(), "https://h:2376");
        assert_eq!((verified.tls.ca_file, verified.tls.skip_verify), (Some(folder.path().join("ca.pem")), false));
        assert!(verified.tls.client_cert.is_some() && verified.tls.client_key.is_some());
        let plain = settings("tcp://h:2375", &[("DOCKER_CERT_PATH", &path), ("CONSUL_HTTP_TOKEN", "secret")]);
        assert_eq!((plain.address.to_string().as_str(), plain.token.as_str()), ("http://h:2375", ""));
        assert!(settings("tcp://h:2376", &[("DOCKER_TLS", "1"), ("HOME", "/nowhere")]).tls.skip_verify);
        let socket = settings("unix:///run/docker.sock", &[("DOCKER_TLS_VERIFY", "1")]);
        assert_eq!(socket.address.to_string(), "unix:///run/docker.sock");
    }
}
