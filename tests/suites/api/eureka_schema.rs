//! Whatever is registered, by any interface, Eureka's lists have the schema that the strictest clients need.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use rand::{RngExt as _, rngs::StdRng, seq::IndexedRandom as _};
use serde_json::{Map, Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    dns,
    http::Request,
    poll::MAX_WAIT,
    seed::seeded_rng,
    size::small_or_full,
};

use self::FieldType::{DataCenter, Filled, Int, Long, LongText, Metadata, Object, OneOf, OptionalText, Text};

#[derive(Clone, Copy, Debug)]
enum FieldType {
    Text,
    Filled,
    OptionalText,
    Int,
    Long,
    LongText,
    OneOf(&'static [&'static str]),
    Object(&'static [(&'static str, FieldType)]),
    Metadata,
    DataCenter,
}

const STATUS: FieldType = OneOf(&["UP", "DOWN", "STARTING", "OUT_OF_SERVICE", "UNKNOWN"]);
const BOOLEAN: FieldType = OneOf(&["true", "false"]);
const PORT: FieldType = Object(&[("$", Int), ("@enabled", BOOLEAN)]);
const OWN_CENTER: FieldType = Object(&[
    ("@class", OneOf(&["com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo"])),
    ("name", OneOf(&["MyOwn"])),
]);
const AMAZON_CENTER: FieldType = Object(&[
    ("@class", OneOf(&["com.netflix.appinfo.AmazonInfo"])),
    ("name", OneOf(&["Amazon"])),
    ("metadata", Metadata),
]);
const LEASE: FieldType = Object(&[
    ("renewalIntervalInSecs", Int),
    ("durationInSecs", Int),
    ("registrationTimestamp", Long),
    ("lastRenewalTimestamp", Long),
    ("evictionTimestamp", Long),
    ("serviceUpTimestamp", Long),
]);
const INSTANCE: FieldType = Object(&[
    ("instanceId", Filled),
    ("hostName", Filled),
    ("app", Filled),
    ("ipAddr", Filled),
    ("status", STATUS),
    ("overriddenstatus", STATUS),
    ("port", PORT),
    ("securePort", PORT),
    ("countryId", Int),
    ("dataCenterInfo", DataCenter),
    ("leaseInfo", LEASE),
    ("metadata", Metadata),
    ("vipAddress", Text),
    ("secureVipAddress", Text),
    ("isCoordinatingDiscoveryServer", BOOLEAN),
    ("lastUpdatedTimestamp", LongText),
    ("lastDirtyTimestamp", LongText),
    ("actionType", OneOf(&["ADDED", "MODIFIED", "DELETED"])),
    ("homePageUrl", OptionalText),
    ("appGroupName", OptionalText),
]);

impl FieldType {
    /// In XML numbers are text, and so is an empty object.
    fn accepts(self, value: &Value, is_xml: bool) -> bool {
        let spelled = || value.as_str()?.parse::<i64>().ok();
        let number = if is_xml { spelled() } else { value.as_i64() };
        match self {
            Text => value.is_string(),
            Filled => value.as_str().is_some_and(|text| !text.is_empty()),
            OptionalText => value.is_string() || value.is_null(),
            Int => number.is_some_and(|number| i32::try_from(number).is_ok()),
            Long => number.is_some(),
            LongText => spelled().is_some(),
            OneOf(words) => words.iter().any(|word| value == word),
            Object(fields) => value.as_object().is_some_and(|members| {
                members.keys().all(|key| fields.iter().any(|(name, _)| name == key))
                    && fields.iter().all(|(name, kind)| kind.accepts(&value[name], is_xml))
            }),
            Metadata if *value == json!({"@class": "java.util.Collections$EmptyMap"}) => true,
            Metadata => value.as_object().map_or(is_xml && value == "", |pairs| {
                pairs.iter().all(|(key, value)| !key.starts_with(['@', '$']) && value.is_string())
            }),
            DataCenter => OWN_CENTER.accepts(value, is_xml) || AMAZON_CENTER.accepts(value, is_xml),
        }
    }

    /// A value that may have this type, or any other.
    fn draw(self, random: &mut StdRng) -> Value {
        let odd =
            json!([null, "", " ", "up", "<&\"", "OUT-OF-SERVICE", -1, 1.5, 1_u64 << 40, true, [1, 2], {"a": {"b": 1}}]);
        match self {
            _ if random.random_bool(0.15) => odd.as_array().unwrap().choose(random).unwrap().clone(),
            Text | Filled | OptionalText => json!(format!("h{}", random.random::<u32>())),
            Int | Long | LongText => json!(random.random_range(1000..9000)),
            OneOf(words) => json!(words.choose(random)),
            Object(fields) => {
                let all = fields.iter().chain(&[("overriddenStatus", STATUS), ("unknown", Text)]);
                let mut drawn: Map<_, _> = all.map(|(name, kind)| ((*name).to_owned(), kind.draw(random))).collect();
                drawn.retain(|_, _| random.random_bool(0.8));
                drawn.into()
            }
            Metadata => Object(&[("zone", Text), ("secure", BOOLEAN), ("a.b", Int), ("@class", Text)]).draw(random),
            DataCenter => {
                Object(&[("@class", Text), ("name", OneOf(&["MyOwn", "Amazon"])), ("metadata", Metadata)]).draw(random)
            }
        }
    }
}

fn to_xml(name: &str, value: &Value) -> String {
    let escaped = |value: &Value| {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        text.replace('&', "&amp;").replace('<', "&lt;").replace('"', "&quot;")
    };
    let Value::Object(members) = value else { return format!("<{name}>{}</{name}>", escaped(value)) };
    let mut attributes = String::new();
    let mut content = String::new();
    for (key, value) in members {
        match key.strip_prefix('@') {
            Some(attribute) => attributes += &format!(" {attribute}=\"{}\"", escaped(value)),
            None if key == "$" => content += &escaped(value),
            // An element has either text or children.
            None if members.contains_key("$") => {}
            None => content += &to_xml(key, value),
        }
    }
    format!("<{name}{attributes}>{content}</{name}>")
}

fn from_xml(element: roxmltree::Node<'_, '_>) -> Value {
    let mut members: Map<_, _> =
        element.attributes().map(|it| (format!("@{}", it.name()), json!(it.value()))).collect();
    for child in element.children().filter(roxmltree::Node::is_element) {
        assert_eq!(members.insert(child.tag_name().name().to_owned(), from_xml(child)), None);
    }
    if members.is_empty() {
        return json!(element.text().unwrap_or_default());
    }
    members.extend(element.text().map(|text| ("$".to_owned(), json!(text))));
    members.into()
}

fn send(agent: &TestAgent, method: &str, path: &str, body: String) -> bool {
    let response = agent.http().send(&Request::new(method, &format!("/eureka/{path}")).body(body)).unwrap();
    assert!(response.status < 500, "{path}: {}", response.text());
    response.status < 300
}

fn read_json(agent: &TestAgent, path: &str) -> Value {
    let mut request = Request::new("GET", &format!("/eureka/{path}"));
    request.headers.push(("Accept".to_owned(), "application/json".to_owned()));
    agent.http().send(&request).unwrap().json()
}

/// Registers an instance as 0.4.0 stores it: with the fields that the client has sent in the notes of its lease.
fn store_untyped(agent: &TestAgent, app: &str, id: &str, fields: &Value, status: &str) {
    let id = format!("{app}/{id}");
    let lease = json!({
        "CheckID": format!("lease:{id}"), "ServiceID": id, "Type": "lease", "Definition": {"Timeout": "1h"},
        "Status": if status == "UP" { "passing" } else { "critical" }, "Output": status, "Notes": fields.to_string(),
    });
    let service = json!({"ID": id, "Service": app, "Address": "10.0.0.7"});
    agent.put_ok(
        "/v1/catalog/register",
        &json!({"Node": "_eureka", "Address": "100::", "Service": service, "Check": lease}),
    );
}

/// Adds an address of `web` by DNS UPDATE, with a lease of an hour.
fn update_dns(agent: &TestAgent, number: u16) -> bool {
    let head = b"\0\x07\x28\0\0\x01\0\0\0\x01\0\x01\x06consul\0\0\x06\0\x01";
    let record = b"\x03web\x07service\xc0\x0c\0\x01\0\x01\0\0\0\x3c\0\x04\x0a\0";
    let lease = b"\0\0\x29\x04\xd0\0\0\0\0\0\x08\0\x02\0\x04\0\0\x0e\x10";
    let packet = [&head[..], record, &number.to_be_bytes(), lease].concat();
    dns::exchange(agent.ports.dns, &packet, true, MAX_WAIT).unwrap()[3].trailing_zeros() >= 4
}

const INTERFACES: u16 = 7;
/// That of an instance whose `leaseInfo` has no valid duration.
const SHORTEST_LEASE: Duration = Duration::from_secs(90);

/// Registers one instance. Returns whether it was accepted.
fn register(agent: &TestAgent, number: u16, random: &mut StdRng) -> bool {
    let app = *["web", "Web", "stock"].choose(random).unwrap();
    let id = format!("i{number}");
    let mut fields = Value::Object(INSTANCE.draw(random).as_object().cloned().unwrap_or_default());
    fields["app"] = json!(app);
    fields["instanceId"] = json!(id);
    let port = *[0, 80, 8443, 1_i64 << 40].choose(random).unwrap();
    let mut service =
        json!({"ID": id, "Port": port, "Meta": {"secure": random.random_bool(0.5).to_string(), "1st": "<&"}});
    let status = *["UP", "down", "OUT-OF-SERVICE"].choose(random).unwrap();
    let is_accepted = match number % INTERFACES {
        0 => send(agent, "POST", &format!("apps/{app}"), json!({"instance": fields}).to_string()),
        1 => send(agent, "POST", &format!("apps/{app}"), to_xml("instance", &fields)),
        2 => update_dns(agent, number),
        3 => {
            store_untyped(agent, app, &id, &fields, status);
            true
        }
        4 => {
            service["Name"] = json!(app);
            service["Lease"] = json!("1h");
            agent.put("/v1/agent/service/register", &service).status == 200
        }
        5 => {
            service["Service"] = json!(app);
            agent.put("/v1/catalog/register", &json!({"Node": "h", "Address": "h.test", "Service": service})).status
                == 200
        }
        _ => {
            service["Service"] = json!(app);
            agent.put("/v1/txn", &json!([{"Service": {"Verb": "set", "Node": "h", "Service": service}}])).status == 200
        }
    };
    if random.random_bool(0.3) {
        send(agent, "PUT", &format!("apps/{app}/{id}/status?value={status}"), String::new());
        send(agent, "PUT", &format!("apps/{app}/{id}/metadata?%40class=x&%24=y&a%20b=%3C"), String::new());
    }
    is_accepted
}

#[test]
fn no_registration_spoils_the_list() {
    let agent = AgentBuilder::dev().config(json!({"dns_config": {"updates": ["127.0.0.0/8"]}})).start();
    let mut random = seeded_rng();
    let attempts = (0..small_or_full(280, 1400)).map(|number| (number, Instant::now()));
    let accepted: Vec<_> = attempts.filter(|(number, _)| register(&agent, *number, &mut random)).collect();
    let interfaces = BTreeSet::from_iter(accepted.iter().map(|(number, _)| number % INTERFACES));
    assert_eq!(interfaces.len(), usize::from(INTERFACES));

    let list = read_json(&agent, "apps");
    let apps = list["applications"]["application"].as_array().unwrap();
    assert_eq!(Vec::from_iter(apps.iter().map(|app| &app["name"])), ["STOCK", "WEB"]);
    let mut in_json: Vec<Value> = apps.iter().flat_map(|app| app["instance"].as_array().unwrap().clone()).collect();
    for instance in &mut in_json {
        let other_spelling = instance.as_object_mut().unwrap().remove("overriddenStatus");
        assert_eq!(other_spelling.as_ref(), instance.get("overriddenstatus"));
    }
    let text = agent.get("/eureka/apps").text();
    let document = roxmltree::Document::parse(&text).unwrap();
    let in_xml = document.descendants().filter(|it| it.has_tag_name("instance")).map(from_xml).collect();
    // On a slow machine the first leases end before the last registration.
    let unexpired = accepted.iter().filter(|(_, sent)| sent.elapsed() < SHORTEST_LEASE).count();
    for (instances, is_xml) in [(in_json, false), (in_xml, true)] {
        let (listed, expected) = (instances.len(), unexpired..=accepted.len());
        assert!(expected.contains(&listed), "{listed} instances, expected {expected:?}");
        instances.iter().for_each(|instance| assert!(INSTANCE.accepts(instance, is_xml), "{instance:#}"));
    }
}

#[test]
fn https_the_port_and_the_zone_carry_over() {
    let agent = AgentBuilder::dev().start();
    let service = json!({"Name": "web", "Port": 8443, "Meta": {"secure": "true"}, "Locality": {"Zone": "a"}});
    agent.put_ok("/v1/agent/service/register", &service);
    let shown = &read_json(&agent, "apps/WEB")["application"]["instance"][0];
    assert_eq!(shown["securePort"], json!({"$": 8443, "@enabled": "true"}));
    assert_eq!([&shown["port"]["@enabled"], &shown["metadata"]["zone"]], ["false", "a"]);

    // A heartbeat completes what 0.4.0 has stored.
    store_untyped(
        &agent,
        "stock",
        "s1",
        &json!({"instanceId": "s1", "port": {"$": "8080", "@enabled": "false"}}),
        "UP",
    );
    assert!(send(&agent, "PUT", "apps/STOCK/s1", String::new()));
    assert_eq!(agent.get("/v1/catalog/service/stock").json()[0]["ServicePort"], 8080);
    assert!(!send(&agent, "PUT", "apps/STOCK/s1/status?value=OUT-OF-SERVICE", String::new()));
}
