//! `usher services register`.

use std::{path::PathBuf, process::ExitCode, time::Duration};

use tokio::{
    sync::OnceCell,
    time::{Instant, timeout},
};
use usher_client::{ApiClient, ChangeReport, ClientError, flags::ClusterFlags, request_target::RequestTarget};
use usher_model::{
    ServiceAddress, ServiceDefinition, ServiceOrigin, TagKey, Weights,
    api::AgentMember,
    definition::service_to_json,
    discoverability::{are_host_labels, endpoint_mistakes},
};
use usher_syntax::values::{go_duration, go_int};

use super::{
    check_flags::CheckFlags, check_target, definition_files, each::InstanceBatch, field_flags::FieldFlags, lease, wait,
};
use crate::{
    commands::{
        catalog::KeyValue,
        error::{CommandError, ErrorContext},
        format::FormatFlags,
    },
    output::Output,
};

/// Register services with the agent
///
/// Registers one service described by flags, or any number from files in JSON or
/// HCL, in the format of the agent's configuration. They stay registered until
/// 'usher services deregister'. Registering an ID again replaces all its fields,
/// but keeps the checks that you omit, unless you give -replace-checks.
///
/// With -exec the service is registered while the command runs. The command gets its port in the environment variable
/// PORT (a free port, unless -port or PORT is set) and its ID in USHER_SERVICE_ID. Without -id, that is NAME-PORT, or
/// NAME-auto-PORT for a free port. If the agent is down or has no leader, the command starts at once, and is registered
/// as soon as possible.
///
/// A check may omit the service's address: -check-http=/health, -check-tcp=5432, or -check-tcp=true for the service's
/// own port.
///
/// Under -exec only the command gets signals, so let a shell exec it, and prefer node to npm. Outside a terminal,
/// processes that outlive it are ended. If the agent refuses the first registration, the command does not start. The
/// next instance with the same ID inherits maintenance.
///
/// Examples:
///     usher services register -name=web -port=8080 -tag=blue -meta=version=3
///     usher services register -name=web -port=8080 -check-http=/health
///     usher services register -name=db -port=5432 -check-tcp=true -wait=30s
///     usher services register -name=web -exec node server.js
///     usher services register -name=web -exec sh -c 'exec python3 -m http.server $PORT'
///     usher services register web.json db.hcl
///
/// where web.json is for example:
///     {"service": {"name": "web", "port": 8080, "tags": ["blue"]}}
#[derive(clap::Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// Name of the service. If it is a DNS label, the service resolves as <name>.service.consul.
    #[arg(long, value_name = "name", default_value = "", hide_default_value = true)]
    name: String,
    /// ID of this instance, unique on the agent. The default is the name.
    #[arg(long, value_name = "id", default_value = "", hide_default_value = true)]
    id: String,
    /// IP address or host name of the service. The default is the node's address.
    #[arg(long, value_name = "address", default_value = "", hide_default_value = true)]
    address: String,
    /// Port of the service.
    #[arg(long, value_name = "port", default_value = "0", hide_default_value = true, value_parser = go_int)]
    port: i64,
    /// Weight of the instance in SRV records and for forwards while it is passing, 1 to 65535. The default is 1.
    #[arg(long, value_name = "number", value_parser = go_int)]
    weight: Option<i64>,
    #[command(flatten)]
    fields: FieldFlags,
    /// Tag of the instance. May be given several times.
    #[arg(long, value_name = "tag")]
    tag: Vec<String>,
    /// Metadata of the instance. May be given several times.
    #[arg(long, value_name = "key=value")]
    meta: Vec<KeyValue>,
    /// Additional address for a purpose, such as lan=10.0.0.1:8080. May be given several times.
    #[arg(long, value_name = "purpose=address:port")]
    tagged_address: Vec<KeyValue>,
    /// Remove the checks of the instance that this registration lacks.
    #[arg(long)]
    replace_checks: bool,
    /// Wait until each check has passed and the agent's DNS has the instance, and fail after this time, such as 30s.
    #[arg(long, value_name = "time", value_parser = go_duration)]
    wait: Option<Duration>,
    /// (Consul Enterprise; agents refuse any)
    #[arg(long, value_name = "name", default_value = "", hide = true)]
    namespace: String,
    /// (part of the service mesh, not supported)
    #[arg(long, value_name = "kind", default_value = "", hide = true)]
    kind: String,
    /// Files with definitions in JSON or HCL, or directories of them. "-" is standard input.
    #[arg(value_name = "file")]
    files: Vec<PathBuf>,
    #[command(flatten)]
    lease: lease::LeaseFlags,
    #[command(flatten)]
    check: CheckFlags,
    #[command(flatten)]
    format: FormatFlags,
    #[command(flatten)]
    pub(super) cluster: ClusterFlags,
}

pub async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let mut services = services(args, out)?;
    for warning in services.iter().filter_map(|service| address_warning(&service.address)) {
        out.problem(warning);
    }
    args.tag.iter().filter_map(|tag| tag_warning(tag)).for_each(|warning| out.problem(warning));
    let port = args.lease.assign_port(&mut services)?;
    // Files mean the same as for an agent.
    if args.files.is_empty() {
        services.iter_mut().try_for_each(check_target::complete).map_err(CommandError::Usage)?;
    }
    let mut request = client.agent_request("/v1/agent/service/register").with_flag("report-changes");
    request = request.with_nonempty("ns", &args.namespace);
    if args.replace_checks {
        request = request.with_flag("replace-existing-checks");
    }
    if !args.lease.program().is_empty() {
        if args.format.is_json() || args.wait.is_some() {
            return Err(CommandError::Usage(
                "-exec runs until its command ends, so it has neither -wait nor -format=json.".into(),
            ));
        }
        services.iter().try_for_each(refuse_unusable)?;
        return lease::run(
            services,
            request.with("source", ServiceOrigin::Exec.name()),
            port,
            &args.lease,
            client,
            out,
        )
        .await;
    }
    let request = request.with("source", ServiceOrigin::Command.name());
    let request = if args.wait.is_some() { request.with_flag("run-checks") } else { request };
    let start = Instant::now();
    let mut batch = InstanceBatch::new(&services, |service| service.effective_id().to_string(), args.format, out);
    let outage = OnceCell::new();
    batch
        .for_each(out, async |service, outcome, out| {
            outcome.changed = register(service, request.clone(), client, out).await?;
            // Without a leader the agent keeps the registration, but others cannot find the service yet.
            let limit = args.wait.map(|time| time.saturating_sub(start.elapsed()).max(wait::MIN_REQUEST_TIME));
            let name = &service.name;
            match outage.get_or_init(|| describe_outage(limit, client)).await {
                None => out.step(format!("Registered service: {name}"))?,
                Some(hint) => {
                    out.step(format!(
                        "Stored by the agent, and added to the catalog as soon as there is a leader: {name}"
                    ))?;
                    out.problem(hint);
                }
            }
            Ok(())
        })
        .await?;
    if let Some(time) = args.wait {
        batch
            .for_each(out, async |service, _, _| wait::until_ready(&service.effective_id(), start, time, client).await)
            .await?;
    }
    batch.finish(out)
}

/// Returns whether anything has changed, if the agent tells.
async fn register(
    service: &ServiceDefinition,
    request: RequestTarget,
    client: &ApiClient,
    out: &mut Output,
) -> Result<Option<bool>, CommandError> {
    refuse_unusable(service)?;
    let response = client.put_for_report(request, Some(&service_to_json(service))).await;
    let ChangeReport { changed, warnings } =
        response.context(format!("Error registering service \"{}\"", service.name))?;
    warnings.into_iter().for_each(|warning| out.problem(warning));
    Ok(changed)
}

/// `None` if there is a leader. An agent without servers holds that request for seconds, unless there is a `limit`.
async fn describe_outage(limit: Option<Duration>, client: &ApiClient) -> Option<String> {
    let leader = client.get::<String>(client.agent_request("/v1/status/leader"));
    match timeout(limit.unwrap_or(Duration::MAX), leader).await {
        Ok(Ok(leader)) if !leader.is_empty() => None,
        leader => Some(leader_hint(client, leader.ok().and_then(Result::err)).await),
    }
}

/// The agent accepts these with a warning, because Consul's clients send them.
fn refuse_unusable(service: &ServiceDefinition) -> Result<(), CommandError> {
    match endpoint_mistakes(&service.into()).as_slice() {
        [] => Ok(()),
        mistakes => Err(CommandError::Other(format!(
            "Error registering service \"{}\": {}. Correct that, or omit it.",
            service.name,
            mistakes.join(". ")
        ))),
    }
}

/// Warns of a host name without a domain. DNS returns it as an alias below the root, where no search domain is added.
fn address_warning(address: &str) -> Option<String> {
    let is_one_label = are_host_labels(address) && !address.contains('.');
    is_one_label.then(|| {
        format!(
            "DNS returns the address \"{address}\" as an alias of the name \"{address}.\", which few resolvers find. Give an \
             IP address, or a host name with its domain."
        )
    })
}

/// Warns of a list of names in one `-tag`. Other tags with commas, such as Traefik's settings, are meant as they are.
fn tag_warning(tag: &str) -> Option<String> {
    let is_list = tag.contains(',') && tag.split(',').all(|name| are_host_labels(name.trim()));
    is_list.then(|| format!("\"{tag}\" is one tag. For several, repeat -tag."))
}

/// Explains why there may be no leader. `error` is that of the request for it.
async fn leader_hint(client: &ApiClient, error: Option<ClientError>) -> String {
    let members = match client.members().await {
        Ok(members) => members,
        Err(error) => return format!("Cannot list the members of the cluster: {error}"),
    };
    if let Some(error) = error.filter(|_| members.iter().any(AgentMember::is_server)) {
        return format!("This agent cannot ask its servers for the leader: {error}. 'usher status' shows the reason.");
    }
    // An empty list only says that the token may not see members.
    if members.is_empty() || members.iter().any(|member| member.tag(TagKey::Cluster).is_some()) {
        "The cluster has no leader. 'usher status' shows the reason.".to_owned()
    } else if members.iter().any(AgentMember::is_server) {
        "The cluster has no leader. The logs of its servers contain the reason (is -bootstrap-expect missing?)."
            .to_owned()
    } else {
        "This agent has not found a server. Set retry_join (-retry-join) in its configuration.".to_owned()
    }
}

fn services(args: &Args, out: &mut Output) -> Result<Vec<ServiceDefinition>, CommandError> {
    match (service_from_flags(args)?, args.files.as_slice()) {
        (None, []) if !args.lease.program().is_empty() => Err(CommandError::Usage(
            "Service registration requires -name before -exec. All words after -exec belong to the command.".into(),
        )),
        (None, []) => Err(CommandError::Usage("Service registration requires at least one argument or flags.".into())),
        (None, paths) => definition_files::load_definitions(paths, out),
        (Some(service), [file, ..]) => {
            let file = file.display();
            let advice = if service.name.is_empty() {
                format!("If it is the name of the service, write -name={file}")
            } else {
                "If it is a command to run, write -exec before it".to_owned()
            };
            Err(CommandError::Usage(format!(
                "Flags or files describe services, not both, and \"{file}\" is treated as a file. {advice}."
            )))
        }
        (Some(service), []) if service.name.is_empty() => {
            Err(CommandError::Usage("Service registration requires a name (-name).".into()))
        }
        (Some(service), []) => Ok(vec![service]),
    }
}

/// Builds the service from the flags. `None` if no such flag is given.
fn service_from_flags(args: &Args) -> Result<Option<ServiceDefinition>, CommandError> {
    if !args.kind.is_empty() {
        let message = format!("-kind={}: it belongs to Consul's service mesh, which is not part of Usher", args.kind);
        return Err(CommandError::Usage(message));
    }
    let mut service = ServiceDefinition {
        id: args.id.as_str().into(),
        name: args.name.as_str().into(),
        tags: args.tag.clone(),
        address: args.address.trim().to_owned(),
        meta: args.meta.iter().map(|pair| (pair.key.clone(), pair.value.clone())).collect(),
        port: args.port,
        weights: args.weight.map(|passing| Weights { passing, warning: 1 }),
        ..args.fields.definition()
    };
    service.checks.extend(args.check.check()?);
    args.lease.apply_to(&mut service);
    for KeyValue { key, value } in &args.tagged_address {
        service.tagged_addresses.insert(key.clone(), tagged_address(value)?);
    }
    Ok(if service == ServiceDefinition::default() { None } else { Some(service) })
}

/// Parses `address:port` or `[v6]:port`.
fn tagged_address(text: &str) -> Result<ServiceAddress, CommandError> {
    let invalid = |problem| CommandError::Usage(format!("Invalid Tagged Address: address {text}: {problem}"));
    let (address, port) = text.rsplit_once(':').ok_or_else(|| invalid("missing port in address"))?;
    let port = port.parse().map_err(|_| invalid("the port is not a number"))?;
    let address = match address.strip_prefix('[') {
        Some(rest) => rest.strip_suffix(']').ok_or_else(|| invalid("a bracket is not closed"))?,
        None if address.contains(':') => return Err(invalid("too many colons in address")),
        None => address,
    };
    Ok(ServiceAddress { address: address.trim().into(), port })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn pair(text: &str) -> KeyValue {
        text.parse().unwrap()
    }

    fn bodies(args: Args) -> Result<Vec<Value>, String> {
        let services =
            services(&args, &mut Output::new(std::io::sink(), std::io::sink())).map_err(|error| error.to_string())?;
        Ok(services.iter().map(service_to_json).collect())
    }

    #[test]
    fn flags_become_a_body() {
        let args = Args { name: "web".into(), ..Args::default() };
        assert_eq!(bodies(args), Ok(vec![json!({"Name": "web"})]));
        let args = Args {
            name: "web".into(),
            id: "w2".into(),
            address: "10.0.0.2".into(),
            port: 81,
            tag: vec!["a".into(), "b".into()],
            meta: vec![pair("k=v"), pair("x=y=z"), pair("k=last")],
            tagged_address: vec![pair("lan=1.2.3.4:80"), pair("v6=[::1]:7")],
            ..Args::default()
        };
        let body = json!({
            "ID": "w2", "Name": "web", "Tags": ["a", "b"], "Address": "10.0.0.2", "Port": 81,
            "Meta": {"k": "last", "x": "y=z"},
            "TaggedAddresses": {"lan": {"Address": "1.2.3.4", "Port": 80}, "v6": {"Address": "::1", "Port": 7}},
        });
        assert_eq!(bodies(args), Ok(vec![body]));
    }

    #[test]
    fn refuses_half_a_registration() {
        let table = [
            (Args::default(), "Service registration requires at least one argument or flags."),
            (Args { port: 80, ..Args::default() }, "Service registration requires a name (-name)."),
            (
                Args { name: "x".into(), kind: "mesh-gateway".into(), ..Args::default() },
                "-kind=mesh-gateway: it belongs to Consul's service mesh, which is not part of Usher",
            ),
            (
                Args { name: "x".into(), files: vec!["f.json".into()], ..Args::default() },
                "Flags or files describe services, not both, and \"f.json\" is treated as a file. If it is a command \
                 to run, write -exec before it.",
            ),
        ];
        for (args, text) in table {
            assert_eq!(bodies(args), Err(text.into()));
        }
        for address in ["1.2.3.4", "1.2.3.4:x", "::1:80", "[::1:80", ""] {
            assert!(tagged_address(address).is_err(), "{address}");
        }
    }
}
