//! HAProxy, which takes its backends from SRV records.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, Read as _, Write as _},
    os::unix::net::UnixStream,
    path::Path,
};

use serde_json::{Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    backends::http::{HttpBackend as Backend, HttpBehavior},
    dns_frontend::{DnsFrontend, ProgramPlace},
    http::HttpClient,
    poll::{MAX_WAIT, eventually},
    programs::find_program,
};

use crate::interop::resolvers::documented_configs;

/// Number of instances. Their records exceed the default size of UDP messages to other hosts.
const MANY: u16 = 60;
/// The DNS weight that equals 1 in HAProxy, which scales the 16 bits of DNS to its own 8.
const WEIGHT: u16 = 256;
/// Bits of a backend's administrative state that take it out of use.
const MAINTENANCE: u32 = 0x3f;
/// The socket for HAProxy's statistics and commands.
const STATS: &str = "stats";

/// HAProxy for the service `shop`, with the documented configuration, but with `scheme` before Usher's address and more
/// frequent queries.
fn haproxy(program: &Path, scheme: &str, usher: u16) -> DnsFrontend {
    let own = documented_configs::block_of("load-balancers.md", "nameserver usher")
        .replace("tcp@127.0.0.1:8600", &format!("{scheme}127.0.0.1:{usher}"))
        .replace("hold nx", "timeout resolve 100ms\nhold valid 100ms\nhold nx");
    let arrange = |place: &ProgramPlace<'_>| {
        let text = format!(
            "global
                log stdout format raw local0
                stats socket {stats} mode 600 level admin
            defaults
                mode http
                timeout connect 5s
                timeout client 10s
                timeout server 10s
            frontend shop
                bind 127.0.0.1:{port}
                default_backend shop
{own}",
            stats = place.path(STATS),
            port = place.port(),
        );
        vec!["-db".into(), "-f".into(), place.write("haproxy.cfg", &text)]
    };
    DnsFrontend::start_until(program, arrange, |place| command(place, "show info").is_ok())
}

/// Sends a command to HAProxy and returns the output.
fn command(place: &ProgramPlace<'_>, words: &str) -> io::Result<String> {
    let mut stream = UnixStream::connect(place.directory.join(STATS))?;
    stream.set_read_timeout(Some(MAX_WAIT))?;
    stream.write_all(format!("{words}\n").as_bytes())?;
    let mut said = String::new();
    stream.read_to_string(&mut said)?;
    Ok(said)
}

/// The backends in use, as `address:port weight`.
fn in_use(front: &DnsFrontend) -> BTreeSet<String> {
    let state = command(&front.place(), "show servers state shop").unwrap();
    let mut lines = state.lines().skip(1);
    let names: Vec<&str> = lines.next().unwrap_or_default().trim_start_matches("# ").split(' ').collect();
    lines
        .filter(|line| !line.is_empty())
        .map(|line| names.iter().copied().zip(line.split(' ')).collect::<BTreeMap<_, _>>())
        .filter(|server| server["srv_op_state"] == "2")
        .filter(|server| server["srv_admin_state"].parse().is_ok_and(|state: u32| state & MAINTENANCE == 0))
        .map(|server| format!("{}:{} {}", server["srv_addr"], server["srv_port"], server["srv_uweight"]))
        .collect()
}

fn becomes(front: &DnsFrontend, want: &[String]) {
    let want: BTreeSet<String> = want.iter().cloned().collect();
    eventually("the backends in use", || match in_use(front) {
        got if got == want => Ok(()),
        got => Err(format!("{got:?}, not {want:?}")),
    });
}

/// Starts a backend that responds with `name`, registered with this weight and a check that the test controls.
fn instance(agent: &TestAgent, name: &str, weight: u16) -> Backend {
    let backend = Backend::start();
    backend.set(HttpBehavior::Status(200, name.to_owned()));
    agent.put_ok("/v1/agent/service/register", &of(name, backend.acceptor().port(), weight));
    backend
}

fn of(name: &str, port: u16, weight: u16) -> Value {
    json!({
        "Name": "shop", "ID": name, "Address": "127.0.0.1", "Port": port,
        "Weights": {"Passing": weight, "Warning": 1},
        "Check": {"CheckID": name, "TTL": "1h", "Status": "passing"},
    })
}

fn shown(backend: &Backend, weight: u16) -> String {
    format!("127.0.0.1:{} {weight}", backend.acceptor().port())
}

/// The name of the backend that answers a request through HAProxy.
fn served(front: &DnsFrontend) -> Option<String> {
    let response = HttpClient::local(front.address.port()).get("/").ok()?;
    (response.status == 200).then(|| response.text())
}

#[test]
#[ignore = "needs haproxy"]
fn backends_come_and_go_with_their_health() {
    let program = find_program("haproxy");
    let agent = AgentBuilder::dev().start();
    let one = instance(&agent, "one", WEIGHT);
    let front = haproxy(&program, "", agent.ports.dns);
    becomes(&front, &[shown(&one, 1)]);
    assert_eq!(served(&front).as_deref(), Some("one"));

    let two = instance(&agent, "two", 3 * WEIGHT);
    becomes(&front, &[shown(&one, 1), shown(&two, 3)]);
    agent.put_ok("/v1/agent/check/fail/one", &json!(null));
    becomes(&front, &[shown(&two, 3)]);
    assert_eq!(served(&front).as_deref(), Some("two"));

    agent.put_ok("/v1/agent/check/fail/two", &json!(null));
    becomes(&front, &[]);
    assert_eq!(served(&front), None, "nobody is left");

    agent.put_ok("/v1/agent/check/pass/one", &json!(null));
    becomes(&front, &[shown(&one, 1)]);
    assert_eq!(served(&front).as_deref(), Some("one"));

    agent.put_ok("/v1/agent/service/register", &of("one", one.acceptor().port(), 7 * WEIGHT));
    becomes(&front, &[shown(&one, 7)]);
}

/// Checks that HAProxy finds [`MANY`] instances with these DNS settings of the agent and `scheme` before its address.
fn many(scheme: &str, dns_config: &Value) {
    let program = find_program("haproxy");
    let agent = AgentBuilder::dev().config(json!({"dns_config": dns_config})).start();
    for number in 1..=MANY {
        let mut instance = of(&format!("i{number}"), 1000 + number, WEIGHT);
        instance["Address"] = format!("127.0.1.{number}").into();
        agent.put_ok("/v1/agent/service/register", &instance);
    }
    let front = haproxy(&program, scheme, agent.ports.dns);
    let want: Vec<String> = (1..=MANY).map(|number| format!("127.0.1.{number}:{} 1", 1000 + number)).collect();
    becomes(&front, &want);
    agent.put_ok("/v1/agent/service/deregister/i1", &json!(null));
    becomes(&front, &want[1..]);
}

#[test]
#[ignore = "needs haproxy"]
fn many_backends_are_found_over_tcp() {
    // Over UDP HAProxy treats a truncated response as complete.
    many("tcp@", &json!({"udp_payload_size": 1232}));
}

#[test]
#[ignore = "needs haproxy"]
fn many_backends_are_found_in_large_messages() {
    many("", &json!({"udp_payload_size": 8192}));
}
