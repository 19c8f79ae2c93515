//! `usher forward`: lists the forwards of an agent, or forwards itself.

use std::{collections::BTreeMap, process::ExitCode, time::Duration};

use usher_agent::{
    forward_sockets::{ForwardSockets, InheritedForwardSockets},
    forwards::instance_set,
    open_files,
};
use usher_client::{ApiClient, flags::HttpFlags, subprocess::listen_for_signals};
use usher_config::SocketPermissions;
use usher_forward::{Forwarder, InstanceFeed};
use usher_model::{
    api::{ForwardClient, ForwardReport, InstanceList},
    forward::{ForwardOptions, ForwardSpec, ListenAddress},
};

use super::{
    error::{CommandError, ErrorContext},
    format::FormatFlags,
};
use crate::output::{Output, columns::columns};

/// Time between looks at the instances.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Forward ports of this host to services
///
/// Without arguments, lists the ports that the agent forwards (the setting
/// 'forward'), with their instances, connections and clients.
///
/// With arguments, forwards ports itself until it is interrupted, for hosts without an agent. Instances are resolved
/// through the agent at -http-addr. Each argument is PORT=NAME, ADDRESS:PORT=NAME or /PATH/OF/SOCKET=NAME, where NAME
/// is a service or its DNS name. For UDP, add the prefix udp://. With NAME,send-proxy or NAME,send-proxy-v2 instances
/// get a PROXY protocol header.
///
/// An instance is ready, draining, refusing (skipped for a moment after a refused connection) or gone (out of DNS, with
/// open connections). A reload closes only the connections of removed forwards. To move one to another address with the
/// same port, remove it and reload first.
///
/// Examples:
///     usher forward
///     usher forward 5432=db 6379=primary.redis.service.consul
///     usher forward udp://514=syslog
///     usher forward -http-addr=10.0.0.5:8500 5432=db
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// Ports to forward.
    #[arg(value_name = "PORT=NAME")]
    forwards: Vec<String>,
    #[command(flatten)]
    format: FormatFlags,
    #[command(flatten)]
    pub(super) http: HttpFlags,
}

pub async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    if !args.forwards.is_empty() {
        return forward_until_signal(&args.forwards, client, out).await;
    }
    let response = client.get(client.agent_request("/v1/agent/forwards")).await.context("Error listing forwards")?;
    if let Some(forwards) = args.format.print_or_parse::<Vec<ForwardReport>>(out, response)? {
        out.line(render(&forwards))?;
    }
    Ok(ExitCode::SUCCESS)
}

fn render(forwards: &[ForwardReport]) -> String {
    if forwards.is_empty() {
        return "This agent forwards no ports: the setting 'forward' names them, or 'usher forward PORT=NAME'."
            .to_owned();
    }
    let head = ["Listens at", "Service", "Instance", "State", "Open", "Total", "Errors", "Bytes to it", "Bytes back"];
    let mut rows = vec![head.map(str::to_owned)];
    let mut notes = Vec::new();
    for forward in forwards {
        let ForwardReport { listen, target, refused, last_refusal, reason, instances, .. } = forward;
        rows.extend(instances.iter().map(|it| {
            let numbers = [it.open, it.connections, it.errors, it.bytes_to_instance, it.bytes_to_clients];
            let [open, connections, errors, to_instance, to_clients] = numbers.map(|number| number.to_string());
            let [listen, target, address, state] = [listen, target, &it.address, &it.state].map(Clone::clone);
            [listen, target, address, state, open, connections, errors, to_instance, to_clients]
        }));
        if instances.is_empty() {
            rows.push([listen, target, "none", "", "", "", "", "", ""].map(str::to_owned));
            notes.push(format!("{listen}: {reason}"));
        }
        if *refused > 0 {
            notes.push(format!("{listen}: {refused} refused; the last because {last_refusal}"));
        }
    }
    [columns(rows)].into_iter().chain(notes).chain(render_clients(forwards)).collect::<Vec<_>>().join("\n")
}

/// A table after an empty line; `None` if nobody has connected.
fn render_clients(forwards: &[ForwardReport]) -> Option<String> {
    let mut rows = vec![["Listens at", "Client", "Open", "Total"].map(str::to_owned)];
    for ForwardReport { listen, clients, .. } in forwards {
        let row =
            |it: &ForwardClient| [listen.clone(), it.address.clone(), it.open.to_string(), it.connections.to_string()];
        rows.extend(clients.iter().map(row));
    }
    (rows.len() > 1).then(|| format!("\n{}", columns(rows)))
}

/// Forwards until a signal arrives, also while the agent does not respond.
async fn forward_until_signal(
    forwards: &[String],
    client: &ApiClient,
    out: &mut Output,
) -> Result<ExitCode, CommandError> {
    let mut signals = listen_for_signals().map_err(|error| CommandError::Other(error.to_string()))?;
    tokio::select! {
        _ = signals.next() => Ok(ExitCode::SUCCESS),
        Err(error) = forward(forwards, client, out) => Err(error),
    }
}

async fn forward(forwards: &[String], client: &ApiClient, out: &mut Output) -> Result<!, CommandError> {
    open_files::raise_limit();
    let forwarder = Forwarder::default();
    let mut opened = Vec::new();
    let mut all_sockets = Vec::new();
    for text in forwards {
        let spec = parse_forward(text).map_err(CommandError::Usage)?;
        // Errors in the name end the command before anything listens.
        find_instances(client, &spec.target).await.context(format!("Error forwarding to {}", spec.target))?;
        let sockets =
            ForwardSockets::open(&spec.listen, SocketPermissions::default(), &mut InheritedForwardSockets::default())
                .map_err(|error| CommandError::Other(error.to_string()))?;
        opened.push((spec, sockets.listeners().map_err(|error| CommandError::Other(error.to_string()))?));
        all_sockets.push(sockets);
    }
    let prepared = forwarder.prepare(opened, ForwardOptions::default());
    let feeds = forwarder.replace(prepared.map_err(|error| CommandError::Other(error.to_string()))?);
    for (spec, _) in &feeds {
        out.line(format!("Forwarding {} to {}", spec.listen, spec.target))?;
    }
    let mut known = BTreeMap::new();
    loop {
        for (spec, feed) in &feeds {
            follow(client, spec, feed, &mut known, out).await;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Tells the forward its instances, and the user when their number changes.
async fn follow(
    client: &ApiClient,
    spec: &ForwardSpec,
    feed: &InstanceFeed,
    known: &mut BTreeMap<ListenAddress, String>,
    out: &mut Output,
) {
    let state = match find_instances(client, &spec.target).await {
        // The instances so far are the best guess.
        Err(error) => format!("cannot follow its instances: {error}"),
        Ok(found) => {
            let state = match found.instances.len() {
                0 if found.reason.is_empty() => "no healthy instance".to_owned(),
                0 => found.reason.clone(),
                1 => "1 instance".to_owned(),
                count => format!("{count} instances"),
            };
            feed.send(instance_set(found));
            state
        }
    };
    if known.get(&spec.listen) != Some(&state) {
        out.problem(format!("{}: {state}", spec.target));
        known.insert(spec.listen.clone(), state);
    }
}

fn parse_forward(text: &str) -> Result<ForwardSpec, String> {
    let (listen, target) = text.split_once('=').ok_or_else(|| format!("{text:?} is not PORT=NAME"))?;
    ForwardSpec::parse(listen, target).map_err(|error| error.to_string())
}

async fn find_instances(client: &ApiClient, name: &str) -> Result<InstanceList, usher_client::ClientError> {
    client.get(client.agent_request("/v1/agent/dns/instances").with("name", name)).await
}

#[cfg(test)]
mod tests {
    use usher_model::api::ForwardedInstance;

    use super::*;

    #[test]
    fn forwards_are_formatted() {
        let instance = |address: &str, state: &str, open| ForwardedInstance {
            address: address.into(),
            state: state.into(),
            open,
            connections: 17,
            bytes_to_instance: 5,
            ..ForwardedInstance::default()
        };
        let forwards = [
            ForwardReport {
                listen: "127.0.0.1:5432".into(),
                target: "db".into(),
                instances: vec![instance("10.0.0.1:5432", "ready", 3), instance("10.0.0.2:5433", "draining", 0)],
                clients: vec![ForwardClient { address: "127.0.0.1".into(), open: 3, connections: 34 }],
                ..ForwardReport::default()
            },
            ForwardReport {
                listen: "/run/cache.sock".into(),
                target: "redis".into(),
                refused: 2,
                last_refusal: "no service \"redis\"".into(),
                reason: "no service \"redis\"".into(),
                ..ForwardReport::default()
            },
        ];
        let wanted = "\
Listens at       Service  Instance       State     Open  Total  Errors  Bytes to it  Bytes back
127.0.0.1:5432   db       10.0.0.1:5432  ready     3     17     0       5            0
127.0.0.1:5432   db       10.0.0.2:5433  draining  0     17     0       5            0
/run/cache.sock  redis    none
/run/cache.sock: no service \"redis\"
/run/cache.sock: 2 refused; the last because no service \"redis\"

Listens at      Client     Open  Total
127.0.0.1:5432  127.0.0.1  3     34";
        assert_eq!(render(&forwards).lines().map(str::trim_end).collect::<Vec<_>>().join("\n"), wanted);
        assert!(render(&[]).contains("usher forward PORT=NAME"));
    }

    #[test]
    fn arguments_name_a_place_and_a_service() {
        let spec = parse_forward("5432=db").unwrap();
        assert_eq!((spec.listen.to_string().as_str(), spec.target.as_str()), ("127.0.0.1:5432", "db"));
        assert_eq!(parse_forward("5432").unwrap_err(), "\"5432\" is not PORT=NAME");
        assert!(parse_forward("x=db").unwrap_err().starts_with("cannot listen at \"x\""));
    }
}
