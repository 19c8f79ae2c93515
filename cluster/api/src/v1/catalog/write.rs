//! `PUT /v1/catalog/register` and `/deregister`.
//!
//! [`parse_registration`] and [`parse_deregistration`] are pure: they turn a body into a command or an error. The error
//! texts are Consul's, since clients match them. Errors that depend on the catalog, such as a check of an unknown
//! instance, arise when the command is applied.

use serde_json::Value;
use usher_catalog::command::{Command, Deregistration, Registration};
use usher_cluster::agent::Datacenter;
use usher_http::{
    body::{self, BodyError, BodyFields},
    context::RequestContext,
    forward,
    reply::{ApiError, Reply},
    warnings,
};
use usher_model::{
    Check, HealthStatus, NamedPort, NodeName, Service, ServiceDefinition, Weights,
    check::{AppliesTo, CHECK_SETTINGS, CheckDefinition, CheckKind, CheckSpec},
    discoverability::{node_warnings, service_warnings},
    service::SERVICE_FIELDS,
};

/// Keys of the service mesh and of Consul Enterprise, which are accepted without effect.
const IGNORED_KEYS: [&str; 4] = ["Kind", "Proxy", "Connect", "LocallyRegisteredAsSidecar"];

/// `PUT /v1/catalog/register`.
pub(crate) async fn register(cx: RequestContext) -> Result<Reply, ApiError> {
    let mut registration = parse_registration(&cx.body)?;
    let datacenter = cx.datacenter()?;
    if !datacenter.matches_name(&registration.datacenter) {
        return Ok(
            forward::ask_datacenter(&cx, datacenter, &registration.datacenter, "PUT", "/v1/catalog/register").await?
        );
    }
    registration.datacenter = datacenter.name().to_owned();
    let Registration { node, address, tagged_addresses, service, .. } = &registration;
    let mut warnings = node_warnings(node, tagged_addresses.values().chain([address]).map(String::as_str));
    warnings.extend(service.iter().flat_map(|service| service_warnings(service, cx.options.dotted_names)));
    Ok(warnings::report(write(datacenter, Command::Register(registration)).await?, &warnings))
}

/// `PUT /v1/catalog/deregister`.
pub(crate) async fn deregister(cx: RequestContext) -> Result<Reply, ApiError> {
    let (deregistration, datacenter) = parse_deregistration(&cx.body)?;
    let own_datacenter = cx.datacenter()?;
    if !own_datacenter.matches_name(&datacenter) {
        return Ok(forward::ask_datacenter(&cx, own_datacenter, &datacenter, "PUT", "/v1/catalog/deregister").await?);
    }
    write(own_datacenter, Command::Deregister(deregistration)).await
}

async fn write(datacenter: &Datacenter, command: Command) -> Result<Reply, ApiError> {
    datacenter.write(command).await?.outcome?;
    Reply::json(&true)
}

/// Parses a registration and adds defaults.
pub fn parse_registration(bytes: &[u8]) -> Result<Registration, ApiError> {
    let (mut registration, other_node) = decode_registration(bytes).map_err(ApiError::decode_failed)?;
    if registration.node.is_empty() {
        return Err(ApiError::internal("Must provide node"));
    }
    if registration.address.is_empty() && !registration.skip_node_update {
        return Err(ApiError::internal("Must provide address if SkipNodeUpdate is not set"));
    }
    if !registration.node_id.is_empty() {
        validate_uuid(&registration.node_id).map_err(|text| ApiError::internal(format!("Bad node ID: {text}")))?;
    }
    if let Some(service) = &mut registration.service {
        validate_service(service)?;
    }
    if let Some(other) = other_node {
        let node = &registration.node;
        return Err(ApiError::internal(format!("check node {other:?} does not match node {node:?}")));
    }
    for check in &mut registration.checks {
        if check.id.is_empty() {
            check.id = check.name.as_str().into();
        }
        if check.id.is_empty() {
            return Err(ApiError::internal("Must provide a check ID or name"));
        }
        if check.kind.is_empty() {
            let kind = check.definition.target.as_ref().and_then(|target| target.kind());
            check.kind = kind.map_or("", CheckKind::name).to_owned();
        }
    }
    Ok(registration)
}

/// Applies Consul's defaults and validation to a service.
pub fn validate_service(service: &mut Service) -> Result<(), ApiError> {
    if service.name.is_empty() && !service.id.is_empty() {
        return Err(ApiError::internal("Must provide service name with ID"));
    }
    if service.name.is_empty() {
        return Err(ApiError::internal("Must provide service name"));
    }
    service.id = service.effective_id();
    if matches!(service.address.as_str(), "0.0.0.0" | "::" | "[::]") {
        return Err(ApiError::internal("Invalid service address"));
    }
    if let Some(problem) = NamedPort::validation_error(service.port, &service.ports) {
        return Err(ApiError::internal(problem));
    }
    if service.weights == (Weights { passing: 0, warning: 0 }) {
        service.weights = Weights::default();
    }
    Ok(())
}

/// Parses a deregistration, and the datacenter it names.
pub fn parse_deregistration(bytes: &[u8]) -> Result<(Deregistration, String), ApiError> {
    let (deregistration, datacenter) = decode_deregistration(bytes).map_err(ApiError::decode_failed)?;
    if deregistration.node.is_empty() {
        return Err(ApiError::internal("Must provide node"));
    }
    Ok((deregistration, datacenter))
}

fn decode_deregistration(bytes: &[u8]) -> Result<(Deregistration, String), BodyError> {
    let mut fields = BodyFields::of(body::parse(bytes)?, "DeregisterRequest")?;
    let deregistration = Deregistration {
        node: fields.string("Node")?.into(),
        service_id: fields.string("ServiceID")?.into(),
        check_id: fields.string("CheckID")?.into(),
        ..Deregistration::default()
    };
    let datacenter = fields.string("Datacenter")?;
    fields.ignore(&["Address", "WriteRequest"]);
    fields.finish()?;
    Ok((deregistration, datacenter))
}

/// Returns the registration as sent. If one of its checks names another node, returns that name, too.
fn decode_registration(bytes: &[u8]) -> Result<(Registration, Option<String>), BodyError> {
    let mut fields = BodyFields::of(body::parse(bytes)?, "RegisterRequest")?;
    let node = NodeName::from(fields.string("Node")?);
    let mut other_node = None;
    let mut checks = Vec::new();
    for value in fields.take("Check").into_iter().chain(fields.list("Checks")?) {
        let (check, check_node) = decode_check(value)?;
        if !check_node.is_empty() && node != check_node {
            other_node.get_or_insert(check_node);
        }
        checks.push(check);
    }
    let registration = Registration {
        node_id: fields.string("ID")?.into(),
        node,
        address: fields.string("Address")?,
        datacenter: fields.string("Datacenter")?,
        tagged_addresses: fields.string_map("TaggedAddresses")?,
        node_meta: fields.string_map("NodeMeta")?,
        skip_node_update: fields.bool("SkipNodeUpdate")?,
        service: fields.object("Service")?.map(decode_service).transpose()?,
        checks,
        keeps_sessions: false,
        stop: None,
        resolved_names: None,
    };
    fields.ignore(&["WriteRequest", "Locality"]);
    fields.finish()?;
    Ok((registration, other_node))
}

pub fn decode_service(mut fields: BodyFields) -> Result<Service, BodyError> {
    let mut values = Vec::with_capacity(SERVICE_FIELDS.len());
    for field in SERVICE_FIELDS {
        values.push(fields.typed(field.api_name, field.key.value_type)?);
    }
    let mut values = values.into_iter();
    let definition = ServiceDefinition::from_fields(|_| values.next().unwrap_or_default());
    let service = Service { modify_index: fields.unsigned("ModifyIndex")?, ..(&definition).into() };
    if service.priority.is_none() && definition.priority.is_some() {
        return Err(fields.mismatch("Priority", &definition.priority.into(), "uint16"));
    }
    fields.ignore(&IGNORED_KEYS);
    // Fields of an agent's GET reply that clients send back.
    fields.ignore(&["CreateIndex", "ContentHash", "Datacenter"]);
    fields.finish()?;
    Ok(service)
}

/// Returns a check, and the node it names.
pub fn decode_check(value: Value) -> Result<(Check, String), BodyError> {
    let mut fields = BodyFields::of(value, "HealthCheck")?;
    let status = fields.string("Status")?;
    let mut definition = fields.object("Definition")?.map(decode_definition).transpose()?.unwrap_or_default();
    // Replies of the API have these two beside the definition, so clients send them there.
    for (name, nanos) in [("Interval", &mut definition.interval_ns), ("Timeout", &mut definition.timeout_ns)] {
        let outer = fields.duration(name)?;
        *nanos = if *nanos == 0 { outer } else { *nanos };
    }
    let check = Check {
        id: fields.string("CheckID")?.into(),
        name: fields.string("Name")?,
        status: if status.is_empty() { HealthStatus::default() } else { HealthStatus::from(status.as_str()) },
        notes: fields.string("Notes")?,
        output: fields.string("Output")?,
        service_id: fields.string("ServiceID")?.into(),
        service_name: fields.string("ServiceName")?.into(),
        service_tags: fields.strings("ServiceTags")?.into(),
        kind: fields.string("Type")?,
        definition,
        modify_index: fields.unsigned("ModifyIndex")?,
        ..Check::default()
    };
    let node = NodeName::from(fields.string("Node")?);
    fields.ignore(&["CreateIndex", "ExposedPort"]);
    fields.finish()?;
    Ok((check, node.to_string()))
}

fn decode_definition(mut fields: BodyFields) -> Result<CheckDefinition, BodyError> {
    let mut target = CheckSpec::default();
    for setting in CHECK_SETTINGS.iter().filter(|setting| setting.is_in_catalog()) {
        setting.set(&mut target, &fields.typed(setting.api_name, setting.value_type.in_files())?);
    }
    let definition = CheckDefinition {
        interval_ns: fields.duration("Interval")?,
        timeout_ns: fields.duration("Timeout")?,
        deregister_critical_service_after_ns: fields.duration("DeregisterCriticalServiceAfter")?,
        target: (target != CheckSpec::default()).then(|| Box::new(target)),
    };
    // Consul accepts these without storing them in the catalog, too.
    for setting in CHECK_SETTINGS.iter().filter(|setting| matches!(setting.applies_to, AppliesTo::Of(_))) {
        fields.ignore(&[setting.api_name]);
    }
    fields.ignore(&["IntervalDuration", "TimeoutDuration", "DeregisterCriticalServiceAfterDuration", "OutputMaxSize"]);
    fields.finish()?;
    Ok(definition)
}

/// Checks the format of a node ID. The error texts are Consul's.
pub fn validate_uuid(text: &str) -> Result<(), &'static str> {
    if text.len() != 36 {
        return Err("uuid string is wrong length");
    }
    let shaped = text.bytes().enumerate().all(|(position, byte)| match position {
        8 | 13 | 18 | 23 => byte == b'-',
        _ => byte.is_ascii_hexdigit(),
    });
    shaped.ok_or("uuid is improperly formatted")
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use usher_model::{HealthStatus, Weights};

    use super::{parse_deregistration, parse_registration};

    #[test]
    fn everything_is_taken() {
        let body = json!({
            "ID": "40e4a748-2192-161a-0510-9bf59fe950b5", "Node": "x", "Address": "10.0.0.1", "Datacenter": "dc1",
            "TaggedAddresses": {"lan": "10.0.0.1"}, "node_meta": {"a": "b"}, "SkipNodeUpdate": true,
            "Service": {
                "Service": "db", "Port": 5432, "Address": "10.0.9.9", "Tags": ["m"], "Meta": {"k": "v"},
                "EnableTagOverride": true, "Weights": {"Passing": 4, "Warning": 2}, "Connect": {"Native": false},
                "TaggedAddresses": {"wan": {"address": "203.0.113.9", "port": 1}}
            },
            "Check": {"CheckID": "c1", "Name": "one", "Status": "passing"},
            "Checks": [{"Name": "two", "ServiceID": "db", "Status": "odd",
                "Definition": {"TCP": "a:1", "Interval": "10s", "Header": {"a": ["b"]}}}]
        });
        let registration = parse_registration(body.to_string().as_bytes()).unwrap();
        assert!(registration.skip_node_update);
        assert_eq!(registration.node_meta["a"], "b");
        let service = registration.service.unwrap();
        assert_eq!((service.id.as_str(), service.name.as_str(), service.port), ("db", "db", 5432));
        assert_eq!(service.weights, Weights { passing: 4, warning: 2 });
        assert_eq!(service.tagged_addresses["wan"].port, 1);
        let [one, two] = registration.checks.as_slice() else { panic!("two checks") };
        assert_eq!((one.id.as_str(), &one.status), ("c1", &HealthStatus::Passing));
        assert_eq!((two.id.as_str(), &two.status), ("two", &HealthStatus::Other("odd".into())));
        assert_eq!((two.kind.as_str(), two.definition.interval_ns), ("tcp", 10_000_000_000));
    }

    #[test]
    fn newer_check_types_are_kept() {
        let stored = |definition: serde_json::Value| {
            let body = json!({"Node": "x", "Address": "a", "Check": {"Name": "c", "Definition": definition}});
            let check = parse_registration(body.to_string().as_bytes()).unwrap().checks.remove(0);
            (
                check.kind,
                serde_json::to_value(crate::v1::catalog::check_definition::CheckDefinitionView(&check.definition))
                    .unwrap(),
            )
        };
        for (definition, kind) in [
            (json!({"HTTP": "http://a/", "DisableRedirects": true, "Interval": "10s"}), "http"),
            (json!({"UDP": "a:1"}), "udp"),
            (json!({"H2PING": "a:1", "H2PingUseTLS": false}), "h2ping"),
            (json!({"GRPC": "a:1", "GRPCUseTLS": true}), "grpc"),
            (json!({"DNS": "a.b", "DNSServer": "a:53", "DNSType": "MX", "DNSExpect": ["10 m"]}), "dns"),
        ] {
            assert_eq!(stored(definition.clone()), (kind.to_owned(), definition));
        }
        assert_eq!(stored(json!({"TTL": "10s"})), (String::new(), json!({})));
    }

    /// Recorded from a current version of Consul's Go client, for a node with a service and a check. It sends unset
    /// fields, too.
    #[test]
    fn what_newer_clients_always_send_is_taken() {
        let body = json!({
            "ID": "", "Node": "printer", "Address": "10.0.0.9", "Partition": "", "Locality": {"Region": "a", "Zone": "b"},
            "Service": {"ID": "ipp", "Service": "ipp", "SocketPath": "", "PeerName": "", "Locality": null,
                "Ports": [{"Name": "raw", "Port": 9100}, {"Name": "ipp", "Port": 631, "Default": true}]},
            "Check": {"CheckID": "c", "ServiceID": "ipp", "ExposedPort": 0, "PeerName": "", "Definition": {
                "TCP": "10.0.0.9:631", "TCPUseTLS": false, "OSService": "", "UDP": "", "GRPC": "", "GRPCUseTLS": false}}
        });
        let registration = parse_registration(body.to_string().as_bytes()).unwrap();
        assert_eq!((registration.service.unwrap().port, registration.checks[0].kind.as_str()), (631, "tcp"));
        let body = json!({"Node": "a", "Address": "b", "Check": {"Name": "c", "Definition": {"Newer": "x"}}});
        let refused = super::parse_registration(body.to_string().as_bytes()).unwrap_err();
        assert_eq!(refused.message, "Request decode failed: json: unknown field \"Newer\"");
    }

    #[test]
    fn defaults() {
        for (weights, expected) in [
            (json!(null), Weights { passing: 1, warning: 1 }),
            (json!({"Passing": 0, "Warning": 0}), Weights { passing: 1, warning: 1 }),
            (json!({"Passing": 3}), Weights { passing: 3, warning: 0 }),
            (json!({"Passing": 70000, "Warning": -1}), Weights { passing: 70000, warning: -1 }),
        ] {
            let body = json!({"Node": "a", "Address": "1.1.1.1", "Service": {"Service": "x", "Weights": weights}});
            let registration = parse_registration(body.to_string().as_bytes()).unwrap();
            assert_eq!(registration.service.unwrap().weights, expected);
        }
    }

    #[test]
    fn refusals() {
        let refused = |body: &str| {
            let failure = parse_registration(body.as_bytes()).unwrap_err();
            (failure.status.as_u16(), failure.message)
        };
        for (body, status, text) in [
            ("", 400, "Request decode failed: EOF"),
            ("{", 400, "Request decode failed: unexpected EOF"),
            ("null", 500, "Must provide node"),
            ("{}", 500, "Must provide node"),
            (r#"{"Node":"a"}"#, 500, "Must provide address if SkipNodeUpdate is not set"),
            (r#"{"Node":"a","Address":"b","ID":"zz"}"#, 500, "Bad node ID: uuid string is wrong length"),
            (
                r#"{"Node":"a","Address":"b","ID":"40e4a748-2192-161a-0510-9bf59fe950bz"}"#,
                500,
                "Bad node ID: uuid is improperly formatted",
            ),
            (r#"{"Node":"a","Address":"b","Service":{"ID":"x"}}"#, 500, "Must provide service name with ID"),
            (
                r#"{"Node":"a","Address":"b","Service":{"Service":"x","Address":"0.0.0.0"}}"#,
                500,
                "Invalid service address",
            ),
            (
                r#"{"Node":"a","Address":"b","Check":{"Node":"c","CheckID":"q"}}"#,
                500,
                r#"check node "c" does not match node "a""#,
            ),
            (r#"{"Node":"a","Unknown":1}"#, 400, "Request decode failed: json: unknown field \"Unknown\""),
            (r#"{"Service":{"Weights":{"x":1}}}"#, 400, "Request decode failed: json: unknown field \"x\""),
            (
                r#"{"Service":{"Port":80.0}}"#,
                400,
                "Request decode failed: json: cannot unmarshal number into field RegisterRequest.Service.Port of type \
                 int",
            ),
            (
                r#"{"Node":5}"#,
                400,
                "Request decode failed: json: cannot unmarshal number into field RegisterRequest.Node of type string",
            ),
        ] {
            assert_eq!(refused(body), (status, text.to_owned()), "{body}");
        }
    }

    #[test]
    fn removals() {
        let (removal, datacenter) =
            parse_deregistration(br#"{"node":"a","ServiceID":"s","CheckID":"c","Datacenter":"dc2"}"#).unwrap();
        assert_eq!((removal.node.as_str(), removal.service_id.as_str(), removal.check_id.as_str()), ("a", "s", "c"));
        assert_eq!(datacenter, "dc2");
        assert_eq!(parse_deregistration(b"{}").unwrap_err().message, "Must provide node");
    }
}
