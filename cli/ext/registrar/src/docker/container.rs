//! Services of a container, derived from Docker's description of it. Pure.
//!
//! Ports that are published to the host are services. Variables and labels configure them, with registrator's names:
//! `SERVICE_NAME`, `SERVICE_TAGS`, `SERVICE_80_NAME` for one of several ports, `SERVICE_CHECK_HTTP` and so on. A label
//! may also be written `service.80.name`. Other labels become metadata. Other variables may be the application's secrets, such as
//! `SERVICE_PASSWORD`, so they do only if they configure DNS, or if the operator publishes them.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};
use usher_model::{
    check::{AddressOf, CHECK_SETTINGS, CheckSetting, SettingType},
    service::{
        SERVICE_FIELDS, ServiceField,
        meta::{MAX_META_PAIRS, PUBLISH_META_KEY},
    },
};

use super::networks::addresses_in;
use crate::instance::{RegistrarInstance, split_tags};

/// Metadata key that marks the services of a registrar. Its value is the prefix and the ID of their engine.
pub(super) const OWNER_META_KEY: &str = "registrar";
pub(super) const OWNER_PREFIX: &str = "docker ";

/// Begins the keys of metadata that configure DNS, such as `dns-label`.
const DNS_KEY_PREFIX: &str = "dns-";

/// TTL of the registrar's check, after which a container leaves DNS if the engine or the registrar has stopped.
const HEARTBEAT_TTL: &str = "45s";
/// Its TTL beside a check of the agent, which notices a stopped container by itself.
const ENDLESS_TTL: &str = "8760h";

/// Images of containers that only hold the network of a pod. The others in the pod have the services.
const POD_IMAGES: [&str; 2] = ["pause", "podman-pause"];

/// Options for all containers.
#[derive(Clone, Debug, Default)]
pub struct ContainerOptions {
    pub engine_address: String,
    /// The IDs of other engines whose services are replaced.
    pub takes_over: Vec<String>,
    /// The host's name, with which the IDs of services begin.
    pub host: String,
    /// Address of published ports. Empty for the node's address.
    pub address: String,
    /// Whether services have the container's own address and ports. Published ports are then ignored.
    pub internal: bool,
    /// The network whose addresses are preferred then.
    pub network: Option<String>,
    /// Whether only containers that name their service are registered.
    pub explicit: bool,
    pub tags: Vec<String>,
    /// Keys of metadata that DNS returns to every client.
    pub published_keys: Vec<String>,
}

/// A service to register.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct ContainerService {
    pub(super) id: String,
    pub(super) body: Value,
    /// The ID of its engine.
    pub(super) engine: Option<String>,
    /// ID and status of the check that the registrar reports: that the container runs, and passes its own health check.
    pub(super) health: Option<(String, &'static str)>,
}

impl ContainerService {
    pub(super) fn set_engine(&mut self, id: &str) {
        self.engine = Some(id.to_owned());
        if let Some(Value::Object(meta)) = self.body.get_mut("Meta") {
            meta.insert(OWNER_META_KEY.to_owned(), format!("{OWNER_PREFIX}{id}").into());
        }
    }

    /// The IDs that the agent gives to its checks.
    fn check_ids(&self) -> Vec<String> {
        let checks = self.body.get("Checks").and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
        // Only the first one can lack an ID.
        let default = format!("service:{}{}", self.id, if checks.len() > 1 { ":1" } else { "" });
        checks.iter().map(|check| check.get("CheckID").and_then(Value::as_str).unwrap_or(&default).to_owned()).collect()
    }

    /// The IDs of checks that it does not have, but that an earlier registration may have left.
    pub(super) fn obsolete_check_ids(&self, earlier: Option<&Self>) -> BTreeSet<String> {
        let (id, current) = (&self.id, self.check_ids());
        let defaults = [format!("health:{id}"), format!("service:{id}"), format!("service:{id}:1")];
        earlier.into_iter().flat_map(Self::check_ids).chain(defaults).filter(|it| !current.contains(it)).collect()
    }

    pub(super) fn set_draining(&mut self) {
        if let Value::Object(body) = &mut self.body {
            body.insert("Draining".to_owned(), true.into());
        }
    }
}

impl RegistrarInstance for ContainerService {
    fn id(&self) -> &str {
        &self.id
    }

    fn name(&self) -> &str {
        self.body.get("Name").and_then(Value::as_str).unwrap_or_default()
    }

    fn source(&self) -> Option<&str> {
        self.engine.as_deref()
    }

    fn describe_conflict(&self, source: &str, is_desired: bool) -> Option<String> {
        let id = &self.id;
        is_desired.then(|| {
            format!(
                "another engine has registered {id}: give each host its own name or SERVICE_ID, or use \
                 -take-over={source} to replace its services"
            )
        })
    }
}

/// A port of a container that others can reach.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ContainerPort {
    container_port: u16,
    is_udp: bool,
    address: String,
    port: u16,
}

/// The beginning of the default IDs of a container's services.
pub(super) fn id_prefix(container_name: &str, options: &ContainerOptions) -> String {
    format!("{}:{container_name}:", options.host)
}

/// ID of the container whose network this one shares, as in a pod of Podman.
pub(super) fn network_owner(container: &Value) -> Option<&str> {
    container.pointer("/HostConfig/NetworkMode")?.as_str()?.strip_prefix("container:")
}

/// ID of the image, if only that can tell which ports the container exposes. Podman describes a container without a network
/// of its own as exposing none.
pub(super) fn image_with_ports(container: &Value) -> Option<&str> {
    let mode = container.pointer("/HostConfig/NetworkMode")?.as_str()?;
    let has_own_network = mode != "host" && network_owner(container).is_none();
    container.get("Image")?.as_str().filter(|id| !id.is_empty() && !has_own_network && !exposes_ports(container))
}

/// Completes the description of a container with the ports that its image exposes.
pub(super) fn expose_ports_of(container: &mut Value, image: &Value) {
    if let (Some(Value::Object(config)), Some(ports)) =
        (container.get_mut("Config"), image.pointer("/Config/ExposedPorts"))
    {
        config.insert("ExposedPorts".to_owned(), ports.clone());
    }
}

fn exposes_ports(container: &Value) -> bool {
    container.pointer("/Config/ExposedPorts").and_then(Value::as_object).is_some_and(|ports| !ports.is_empty())
}

/// Completes the description of a container that shares the network of another. The ports that it exposes itself are
/// its own, and those that are published belong to the other one.
pub(super) fn share_network(container: &mut Value, owner: &Value) {
    let exposed = container.pointer("/Config/ExposedPorts").and_then(Value::as_object).cloned().unwrap_or_default();
    let mut network = owner.get("NetworkSettings").cloned().unwrap_or_default();
    if let Some(Value::Object(ports)) = network.get_mut("Ports") {
        ports.retain(|name, _| exposed.contains_key(name));
    }
    if let Value::Object(container) = container {
        container.insert("NetworkSettings".to_owned(), network);
        container.insert("HostConfig".to_owned(), owner.get("HostConfig").cloned().unwrap_or_default());
    }
}

/// Explains why a container that exposes ports has no service. `None` if its services are left out on purpose.
pub(super) fn unreachable_reason(container: &Value, options: &ContainerOptions) -> Option<&'static str> {
    let mode = container.pointer("/HostConfig/NetworkMode").and_then(Value::as_str).unwrap_or_default();
    let is_unreachable =
        exposes_ports(container) && mode != "host" && !options.internal && ports(container, options).is_empty();
    is_unreachable.then_some("it has no published port: publish one with 'docker run -p', or use -internal")
}

/// Services of a running container. One that is paused, or that Docker is about to start again after a crash, has none.
pub(super) fn services_of(container: &Value, options: &ContainerOptions) -> Vec<ContainerService> {
    let text = |path: &str| container.pointer(path).and_then(Value::as_str).unwrap_or_default();
    let is_set = |path: &str| container.pointer(path).and_then(Value::as_bool) == Some(true);
    if is_set("/State/Paused") || is_set("/State/Restarting") {
        return Vec::new();
    }
    let ports = ports(container, options);
    let name = text("/Name").trim_start_matches('/');
    let health = match text("/State/Health/Status") {
        "" | "none" => None,
        "healthy" => Some("passing"),
        _ => Some("critical"),
    };
    let is_several = ports.len() > 1;
    ports.iter().filter_map(|port| service_for_port(container, port, name, is_several, health, options)).collect()
}

fn service_for_port(
    container: &Value,
    port: &ContainerPort,
    container_name: &str,
    is_several: bool,
    health: Option<&'static str>,
    options: &ContainerOptions,
) -> Option<ContainerService> {
    let PortSettings { mut settings, port_specific, of_variables } = service_metadata(container, port.container_port);
    let mut take = |key: &str| settings.remove(key).filter(|value| !value.is_empty());
    if take("ignore").is_some() {
        return None;
    }
    let name = match take("name") {
        Some(name) if is_several && !port_specific.contains("name") => format!("{name}-{}", port.container_port),
        Some(name) => name,
        None if options.explicit => return None,
        None => {
            let image = container.pointer("/Config/Image").and_then(Value::as_str).unwrap_or_default();
            let name = image_name(image);
            if POD_IMAGES.contains(&name) {
                return None;
            }
            if is_several { format!("{name}-{}", port.container_port) } else { name.to_owned() }
        }
    };
    let id = take("id").unwrap_or_else(|| {
        let udp = if port.is_udp { ":udp" } else { "" };
        format!("{}{}{udp}", id_prefix(container_name, options), port.container_port)
    });
    let mut tags = split_tags(&take("tags").unwrap_or_default());
    tags.extend(options.tags.iter().cloned());
    tags.extend(port.is_udp.then(|| "udp".to_owned()));

    let mut checks: Vec<Value> = check_definition(port, &mut take).into_iter().collect();
    let has_own_check = !checks.is_empty();
    let health = health.or((!has_own_check).then_some("passing")).map(|status| (format!("health:{id}"), status));
    if let Some((check_id, status)) = &health {
        let ttl = if has_own_check { ENDLESS_TTL } else { HEARTBEAT_TTL };
        checks
            .push(json!({"CheckID": check_id, "Name": "Health check of the container", "TTL": ttl, "Status": status}));
    }
    // The agent refuses a value of the wrong type, and says so.
    let option = |field: &ServiceField| {
        let text = take(&format!("field_{}", field.key.name))?;
        Some((field.api_name.to_owned(), field.parse(&text).unwrap_or(text.into())))
    };
    let options_given: Map<_, _> =
        SERVICE_FIELDS.iter().filter(|field| field.is_simple_option()).filter_map(option).collect();
    let is_published = |key: &str| options.published_keys.iter().any(|it| it.eq_ignore_ascii_case(key));
    settings.retain(|key, _| !of_variables.contains(key) || is_published(key) || key.starts_with(DNS_KEY_PREFIX));
    let published: Vec<&str> = settings.keys().map(String::as_str).filter(|key| is_published(key)).collect();
    // The owner takes a pair, too.
    if !published.is_empty() && settings.len() + 2 <= MAX_META_PAIRS {
        let listed = settings.get(PUBLISH_META_KEY).map(String::as_str);
        let keys = listed.into_iter().chain(published).collect::<Vec<_>>().join(",");
        settings.insert(PUBLISH_META_KEY.to_owned(), keys);
    }
    let meta: Map<String, Value> = settings.into_iter().map(|(key, value)| (key, value.into())).collect();
    let mut body = json!({
        "ID": id, "Name": name, "Address": port.address, "Port": port.port, "Tags": tags, "Meta": meta, "Checks": checks,
    });
    body.as_object_mut()?.extend(options_given);
    Some(ContainerService { id, body, engine: None, health })
}

/// Ports that others can reach, each once.
fn ports(container: &Value, options: &ContainerOptions) -> BTreeSet<ContainerPort> {
    let keys = |path: &str| container.pointer(path).and_then(Value::as_object).into_iter().flatten();
    let port = |name: &str, address: &str, port: Option<u16>| {
        let (container_port, protocol) = name.split_once('/').unwrap_or((name, "tcp"));
        let container_port = container_port.parse().ok()?;
        let address = address.to_owned();
        let is_udp = protocol == "udp";
        Some(ContainerPort { container_port, is_udp, address, port: port.unwrap_or(container_port) })
    };
    let mode = container.pointer("/HostConfig/NetworkMode").and_then(Value::as_str).unwrap_or_default();
    if mode == "host" {
        return keys("/Config/ExposedPorts").filter_map(|(name, _)| port(name, &options.address, None)).collect();
    }
    if options.internal {
        let own = container_address(container);
        let all = keys("/Config/ExposedPorts").chain(keys("/NetworkSettings/Ports"));
        return all.filter_map(|(name, _)| port(name, own.as_deref()?, None)).collect();
    }
    let published = keys("/NetworkSettings/Ports").filter_map(|(name, bindings)| {
        // A port may be published on several addresses. Loopback addresses do not count, because only this host reaches them.
        let bindings = bindings.as_array()?.iter().filter_map(|binding| {
            let address = binding.get("HostIp").and_then(Value::as_str).unwrap_or_default();
            let number = binding.get("HostPort")?.as_str()?.parse().ok()?;
            (!address.starts_with("127.") && address != "::1").then_some((address, number))
        });
        let (address, number) = bindings.min()?;
        let is_any = matches!(address, "" | "0.0.0.0" | "::");
        port(name, if is_any { &options.address } else { address }, Some(number))
    });
    published.collect()
}

/// Address of the container in the first of its networks that has one.
fn container_address(container: &Value) -> Option<String> {
    let networks = container.pointer("/NetworkSettings/Networks").and_then(Value::as_object).into_iter().flatten();
    networks
        .map(|(_, network)| network)
        .chain(container.get("NetworkSettings"))
        .flat_map(addresses_in)
        .next()
        .map(str::to_owned)
}

/// Name of an image: `nginx` for `docker.io/library/nginx:1.25@sha256:…`.
fn image_name(image: &str) -> &str {
    let name = image.split('@').next().unwrap_or_default().rsplit('/').next().unwrap_or_default();
    name.split(':').next().unwrap_or_default()
}

/// The settings of one port.
#[derive(Default)]
struct PortSettings {
    settings: BTreeMap<String, String>,
    /// The keys of those that apply to this port alone.
    port_specific: BTreeSet<String>,
    /// The keys of those that come from the environment, and so may be secrets of the application.
    of_variables: BTreeSet<String>,
}

/// Settings for a port from variables and labels. The image may have variables of its own, so a label, which the operator
/// gives, overrides them.
fn service_metadata(container: &Value, port: u16) -> PortSettings {
    let variables = container.pointer("/Config/Env").and_then(Value::as_array).into_iter().flatten();
    let variables = variables.filter_map(|pair| pair.as_str()?.split_once('='));
    let labels = container.pointer("/Config/Labels").and_then(Value::as_object).into_iter().flatten();
    let labels = labels.filter_map(|(name, value)| Some((name.as_str(), value.as_str()?)));
    let mut found = PortSettings::default();
    for ((name, value), is_variable) in variables.map(|pair| (pair, true)).chain(labels.map(|pair| (pair, false))) {
        let name = name.to_ascii_lowercase().replace('.', "_");
        let Some(key) = name.strip_prefix("service_") else { continue };
        let numbered = key.split_once('_').and_then(|(number, key)| Some((number.parse::<u16>().ok()?, key)));
        let key = match numbered {
            Some((number, key)) if number == port => {
                found.port_specific.insert(key.to_owned());
                key
            }
            None if !found.port_specific.contains(key) => key,
            _ => continue,
        };
        found.settings.insert(key.to_owned(), value.to_owned());
        if is_variable {
            found.of_variables.insert(key.to_owned());
        } else {
            found.of_variables.remove(key);
        }
    }
    found
}

/// Definition of the check, if a variable says what to check. Registrator's variables come first; any other
/// [setting of a check](CHECK_SETTINGS) has its name in files.
fn check_definition(port: &ContainerPort, take: &mut impl FnMut(&str) -> Option<String>) -> Option<Value> {
    // Without a host the agent probes its node's address, which clients get.
    let host = &port.address;
    let endpoint = if host.contains(':') { format!("[{host}]:{}", port.port) } else { format!("{host}:{}", port.port) };
    let mut value_of = |setting: &CheckSetting| -> Option<Value> {
        let given = take(&format!("check_{}", setting.name));
        match setting.name {
            "http" => {
                let (scheme, path) =
                    given.map(|path| ("http", path)).or_else(|| Some(("https", take("check_https")?)))?;
                Some(format!("{scheme}://{endpoint}{path}").into())
            }
            "method" => {
                let http = take("check_http_method");
                let https = take("check_https_method");
                https.or(http).or(given).map(Value::from)
            }
            _ if setting.address_of == Some(AddressOf::Service) => given.map(|_| endpoint.as_str().into()),
            "args" => {
                let script = take("check_script").or(given)?;
                let host = if host.is_empty() { "127.0.0.1" } else { host };
                let script = script.replace("$SERVICE_IP", host).replace("$SERVICE_PORT", &port.port.to_string());
                Some(json!(["/bin/sh", "-c", script]))
            }
            "status" => take("check_initial_status").or(given).map(Value::from),
            "deregister_critical_service_after" => take("check_deregister_after").or(given).map(Value::from),
            _ => given.map(|text| parse_setting(setting, text)),
        }
    };
    let (targets, options): (Vec<_>, Vec<_>) = CHECK_SETTINGS.iter().partition(|setting| setting.is_target());
    let mut put = |check: &mut Map<String, Value>, setting: &CheckSetting| {
        check.extend(value_of(setting).map(|value| (setting.api_name.to_owned(), value)));
    };
    let mut check = Map::new();
    targets.into_iter().for_each(|setting| put(&mut check, setting));
    if check.is_empty() {
        return None;
    }
    // Beside a check that the agent runs, a TTL has no effect.
    if check.len() > 1 {
        check.remove("TTL");
    }
    options.into_iter().for_each(|setting| put(&mut check, setting));
    if !check.contains_key("TTL") {
        check.entry("Interval").or_insert_with(|| "10s".into());
    }
    Some(check.into())
}

/// The value of a setting for a request. A value of the wrong type is refused by the agent, whose error names it.
fn parse_setting(setting: &CheckSetting, text: String) -> Value {
    match setting.value_type {
        SettingType::Flag => (text != "false").into(),
        SettingType::Number => text.parse::<i64>().map_or_else(|_| text.into(), Value::from),
        SettingType::List => json!([text]),
        SettingType::ListMap => match text.split_once(':') {
            Some((name, value)) => json!({name.trim(): [value.trim()]}),
            None => text.into(),
        },
        SettingType::Text | SettingType::Status | SettingType::Duration => text.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn container(env: &[&str], ports: Value) -> Value {
        json!({
            "Name": "/shop_web_1",
            "Config": {"Image": "docker.io/library/nginx:1.25", "Env": env, "Labels": {"service.zone": "a"}, "ExposedPorts": {"80/tcp": {}}},
            "HostConfig": {"NetworkMode": "bridge"},
            "NetworkSettings": {"Ports": ports, "Networks": {"bridge": {"IPAddress": "172.17.0.2"}}},
            "State": {"Running": true},
        })
    }

    fn options() -> ContainerOptions {
        ContainerOptions { host: "h1".into(), ..ContainerOptions::default() }
    }

    fn summary(services: &[ContainerService]) -> Vec<(&str, &str, &str, u64)> {
        let text =
            |it: &'_ ContainerService, name: &str| -> String { it.body[name].as_str().unwrap_or_default().to_owned() };
        let leak = |text: String| -> &'static str { text.leak() };
        let of = |it: &ContainerService| {
            (leak(it.id.clone()), leak(text(it, "Name")), leak(text(it, "Address")), it.body["Port"].as_u64().unwrap())
        };
        services.iter().map(of).collect()
    }

    #[test]
    fn a_label_of_the_container_chooses_its_stable_name() {
        let mut labelled = container(&[], json!({"80/tcp": [{"HostIp": "", "HostPort": "80"}]}));
        labelled["Config"]["Labels"] = json!({"SERVICE_DNS-LABEL": "web-1"});
        assert_eq!(services_of(&labelled, &options())[0].body["Meta"], json!({"dns-label": "web-1"}));
    }

    #[test]
    fn published_ports_are_services() {
        let both =
            json!({"80/tcp": [{"HostIp": "0.0.0.0", "HostPort": "32768"}, {"HostIp": "::", "HostPort": "32768"}]});
        let web = services_of(&container(&[], both), &options());
        assert_eq!(summary(&web), [("h1:shop_web_1:80", "nginx", "", 32768)]);
        assert_eq!(web[0].body["Meta"], json!({"zone": "a"}));
        let several = json!({
            "80/tcp": [{"HostIp": "10.0.0.5", "HostPort": "80"}], "53/udp": [{"HostIp": "", "HostPort": "53"}],
            "443/tcp": null, "81/tcp": [{"HostIp": "127.0.0.1", "HostPort": "81"}],
        });
        let all = services_of(&container(&["SERVICE_53_NAME=dns"], several), &options());
        assert_eq!(
            summary(&all),
            [("h1:shop_web_1:53:udp", "dns", "", 53), ("h1:shop_web_1:80", "nginx-80", "10.0.0.5", 80)]
        );
        assert_eq!(all[0].body["Tags"], json!(["udp"]));
    }

    #[test]
    fn variables_configure_the_service() {
        let port = json!({"80/tcp": [{"HostIp": "", "HostPort": "8080"}]});
        let env = [
            "SERVICE_NAME=shop",
            "SERVICE_80_TAGS=blue, v2",
            "SERVICE_TAGS=old",
            "SERVICE_81_NAME=no",
            "PATH=/bin",
            "SERVICE_CHECK_HTTP=/health",
            "SERVICE_CHECK_INTERVAL=5s",
            "SERVICE_PASSWORD=hunter2",
            "SERVICE_DNS-LABEL=one",
        ];
        let web = &services_of(&container(&env, port.clone()), &options())[0].body;
        assert_eq!((&web["Name"], &web["Tags"]), (&json!("shop"), &json!(["blue", "v2"])));
        assert_eq!(web["Checks"], json!([{"HTTP": "http://:8080/health", "Interval": "5s"}]));
        assert_eq!(web["Meta"], json!({"dns-label": "one", "zone": "a"}));
        assert_eq!(services_of(&container(&["SERVICE_IGNORE=1"], port.clone()), &options()), []);
        assert_eq!(services_of(&container(&[], port), &ContainerOptions { explicit: true, ..options() }), []);
    }

    #[test]
    fn labels_override_variables_and_commas_may_be_escaped() {
        let port = json!({"443/tcp": [{"HostIp": "", "HostPort": "4443"}]});
        let env = [
            "SERVICE_NAME=default",
            "SERVICE_TAGS=urlprefix-/a\\,b, blue,",
            "SERVICE_CHECK_HTTPS=/up",
            "SERVICE_CHECK_HTTPS_METHOD=HEAD",
            "SERVICE_CHECK_TLS_SKIP_VERIFY=true",
        ];
        let mut shop = container(&env, port);
        shop["Config"]["Labels"] = json!({"SERVICE_NAME": "shop"});
        let body = &services_of(&shop, &options())[0].body;
        assert_eq!((&body["Name"], &body["Tags"]), (&json!("shop"), &json!(["urlprefix-/a,b", "blue"])));
        let check = json!({"HTTP": "https://:4443/up", "Method": "HEAD", "TLSSkipVerify": true, "Interval": "10s"});
        assert_eq!((&body["Checks"], &body["Meta"]), (&json!([check]), &json!({})));
        shop["State"]["Restarting"] = true.into();
        assert_eq!(services_of(&shop, &options()), []);
    }

    #[test]
    fn other_networks() {
        let mut host = container(&[], json!({}));
        assert_eq!(services_of(&host, &options()), []);
        let internal = ContainerOptions { internal: true, ..options() };
        assert_eq!(summary(&services_of(&host, &internal)), [("h1:shop_web_1:80", "nginx", "172.17.0.2", 80)]);
        host["HostConfig"]["NetworkMode"] = "host".into();
        assert_eq!(summary(&services_of(&host, &options())), [("h1:shop_web_1:80", "nginx", "", 80)]);
    }

    #[test]
    fn containers_of_a_pod_have_the_ports_that_they_expose() {
        let published = json!({
            "80/tcp": [{"HostIp": "", "HostPort": "8080"}], "6379/tcp": [{"HostIp": "", "HostPort": "6379"}],
        });
        let mut pod = container(&[], published);
        pod["Config"] = json!({"Image": "localhost/podman-pause:4.3.1"});
        assert_eq!(services_of(&pod, &options()), []);
        let mut web = container(&[], json!({}));
        assert_eq!(network_owner(&web), None);
        assert!(unreachable_reason(&web, &options()).is_some());
        web["HostConfig"]["NetworkMode"] = "container:f00".into();
        assert_eq!(network_owner(&web), Some("f00"));
        share_network(&mut web, &pod);
        assert_eq!(summary(&services_of(&web, &options())), [("h1:shop_web_1:80", "nginx", "", 8080)]);
        assert_eq!(unreachable_reason(&web, &options()), None);
    }

    #[test]
    fn health_is_taken_over() {
        let mut web = container(&[], json!({"80/tcp": [{"HostIp": "", "HostPort": "80"}]}));
        let check = &services_of(&web, &options())[0].body["Checks"][0];
        assert_eq!((&check["TTL"], &check["Status"]), (&json!("45s"), &json!("passing")));
        for (status, expected) in [("starting", "critical"), ("healthy", "passing"), ("unhealthy", "critical")] {
            web["State"]["Health"] = json!({"Status": status});
            let services = services_of(&web, &options());
            assert_eq!(services[0].health, Some(("health:h1:shop_web_1:80".to_owned(), expected)));
        }
        web["State"]["Paused"] = true.into();
        assert_eq!(services_of(&web, &options()), []);
    }
}
