//! An HTTP check and curl reach the same verdict: on servers that are unusual but legal, and under any resolver set-up.

use std::{
    io::{self, BufRead as _, BufReader, Write as _},
    net::{TcpListener, TcpStream},
    sync::mpsc,
    thread,
};

use serde_json::json;
use usher_tests::{
    agent::AgentBuilder,
    command::{RunOptions, run},
    environment::clean_command,
    poll::{MAX_WAIT, eventually},
    programs::find_program,
};

use crate::health::checks::{check, id, register};

const OK: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";

/// Responses to a complete request, and whether they mean success.
const RESPONSES: [(&str, &str, bool); 11] = [
    ("plain", OK, true),
    ("until-close", "HTTP/1.0 200 OK\r\n\r\nok", true),
    ("no-reason", "HTTP/1.1 200\r\nContent-Length: 0\r\n\r\n", true),
    ("bare-line-feeds", "HTTP/1.1 200 OK\nContent-Length: 2\n\nok", true),
    ("early-hints", "HTTP/1.1 103 Early Hints\r\nLink: </a>\r\n\r\nHTTP/1.1 204 No Content\r\n\r\n", true),
    ("trailers", "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2;x=y\r\nok\r\n0\r\nSum: 1\r\n\r\n", true),
    ("folded-header", "HTTP/1.1 200 OK\r\nLong: a\r\n b\r\nContent-Length: 0\r\n\r\n", true),
    ("header-not-ascii", "HTTP/1.1 200 Très bien\r\nServer: ü\r\nContent-Length: 0\r\n\r\n", true),
    ("unavailable", "HTTP/1.1 503 Service Unavailable\r\nContent-Length: 0\r\n\r\n", false),
    ("no-response", "", false),
    ("not-http", "+PONG\r\n", false),
];

/// Serves each connection with `serve`. Returns the URL, and the result of each connection.
fn server(
    serve: impl Fn(&mut TcpStream) -> io::Result<()> + Send + 'static,
) -> (String, mpsc::Receiver<io::Result<()>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let (sender, results) = mpsc::channel();
    thread::spawn(move || listener.incoming().flatten().try_for_each(|mut stream| sender.send(serve(&mut stream))));
    (url, results)
}

/// The head of the request, in lower case.
fn read_head(stream: &TcpStream) -> String {
    let lines = BufReader::new(stream).lines().map_while(Result::ok).take_while(|line| !line.is_empty());
    lines.collect::<Vec<_>>().join("\n").to_lowercase()
}

/// Writes a response, and fails if the client resets the connection instead of closing it.
fn respond_and_wait(stream: &mut TcpStream, response: &str) -> io::Result<()> {
    stream.write_all(response.as_bytes())?;
    io::copy(stream, &mut io::sink()).map(drop)
}

#[test]
#[ignore = "needs curl"]
fn unusual_servers_get_the_verdict_of_curl() {
    let mut servers = Vec::new();
    for (name, response, is_success) in RESPONSES {
        let serve = move |stream: &mut TcpStream| {
            read_head(stream);
            stream.write_all(response.as_bytes())
        };
        servers.push((name, server(serve), is_success));
    }
    servers.push(("responds-first", server(|stream| respond_and_wait(stream, OK)), true));
    let needs_length = |stream: &mut TcpStream| {
        let has_length = read_head(stream).contains("content-length: 0");
        stream.write_all(if has_length { OK } else { "HTTP/1.1 411 Length Required\r\n\r\n" }.as_bytes())
    };
    servers.push(("needs-length", server(needs_length), true));
    let long_page = |stream: &mut TcpStream| {
        read_head(stream);
        respond_and_wait(stream, &format!("HTTP/1.1 200 OK\r\nContent-Length: 200000\r\n\r\n{}", "x".repeat(200_000)))
    };
    servers.push(("long-page", server(long_page), true));

    let agent = AgentBuilder::dev().start();
    for (name, (url, _), is_success) in &servers {
        let mut curl = clean_command(find_program("curl"));
        let curl = run(curl.args(["--fail", "--data", "", url]), &RunOptions::default()).unwrap();
        assert_eq!(curl.code == 0, *is_success, "{name}: {}", curl.err());
        register(&agent, name, json!({"HTTP": url, "Method": "POST", "Interval": "1s", "Timeout": "60s"}));
    }
    for (name, (_, connections), is_success) in &servers {
        // That of curl, and three of the check.
        for _ in 0..4 {
            connections
                .recv_timeout(MAX_WAIT)
                .unwrap()
                .unwrap_or_else(|error| panic!("{name}: the server has {error}"));
        }
        let result =
            eventually(name, || Some(check(&agent, &id(name))).filter(|it| it["Output"] != "").ok_or("no result"));
        assert_eq!(result["Status"], if *is_success { "passing" } else { "critical" }, "{name}: {result}");
    }
}

/// Runs in namespaces with their own network and `/etc`. The checks request the agent's own API. A name server on
/// 127.0.0.11 has the right addresses, one on 127.0.0.12 wrong ones, and 198.51.100.53 is silent.
#[cfg(target_os = "linux")]
const RESOLVER_SETUPS: &str = r#"
cd "$1"; mkdir etc; cp /etc/passwd /etc/group etc; echo 'hosts: files dns' >etc/nsswitch.conf
trap 'kill $started' EXIT
ip link set lo up
ip link add one type veth peer name two; ip address add 198.51.100.1/24 dev one; ip link set one up; ip link set two up
ip neighbour add 198.51.100.53 lladdr 02:00:00:00:00:53 dev one
mount --bind etc /etc; hostname box.provider.test; : >/etc/hosts
serve() { dnsmasq -k -C /dev/null --no-resolv --no-hosts --bind-interfaces --pid-file= --local=/#/ "$@" & started="${started:-} $!"; }
serve -a 127.0.0.11 -A /corp.test/127.0.0.1 -A /provider.test/127.0.0.9
serve -a 127.0.0.12 -A /corp.test/127.0.0.9
"$2" agent -dev -node=n >agent.log 2>&1 & started="$started $!"
api=http://127.0.0.1:8500/v1/agent
until curl -fs $api/self >/dev/null && [ "$(grep -c ' 0[BC]00007F:0035 ' /proc/net/udp)" = 2 ]; do sleep 0.05; done
check() {
    curl -fsX PUT $api/check/register -d "{\"Name\": \"$1\", \"HTTP\": \"http://$1:8500/v1/status/leader\", \"Interval\": \"1s\"}"
    until status=$(curl -fs $api/checks | jq -er ".[\"$1\"] | select(.Output != \"\") | .Status"); do sleep 0.05; done
    curl -fsX PUT "$api/check/deregister/$1"
    echo "$1: the check is $status"; [ "$status" = "$2" ]
}
compare() {
    printf "$3" >/etc/resolv.conf
    if curl -fs "http://$1:8500/v1/status/leader" >/dev/null; then by_curl=passing; else by_curl=critical; fi
    echo "$1: curl is $by_curl"; [ $by_curl = "$2" ]; check "$1" "$2"
}
compare dead-spare passing 'search office.test corp.test\nnameserver 127.0.0.11\nnameserver 198.51.100.53\n'
compare dead-first.corp.test passing 'nameserver 198.51.100.53\nnameserver 127.0.0.11\noptions timeout:1\n'
compare first-counts.corp.test critical 'nameserver 127.0.0.12\nnameserver 127.0.0.11\n'
compare search-list passing 'search corp.test\nnameserver 127.0.0.11\n'
compare host-domain critical 'nameserver 127.0.0.11\n'
compare over-tcp.corp.test passing 'nameserver 127.0.0.11\noptions use-vc\n'
compare under_score.corp.test passing 'nameserver 127.0.0.11\n'
compare nobody.invalid critical 'nameserver 127.0.0.11\n'
compare app.localhost passing 'nameserver 127.0.0.11\n'
printf '# r\351seau\n127.0.0.1 in-hosts\n' >/etc/hosts
compare in-hosts passing 'nameserver 127.0.0.12\n'
# The host does not send this domain to the agent.
check 7f000001.addr.dc1.consul passing
printf 'nameserver 198.51.100.53\n' >/etc/resolv.conf
check n.node.consul passing
"#;

#[cfg(target_os = "linux")]
fn compare_resolver_setups(binary: &std::path::Path) {
    usher_tests::programs::require_root();
    find_program("dnsmasq");
    let directory = tempfile::tempdir().unwrap();
    let mut command = clean_command(find_program("unshare"));
    command.args(["-nmu", "sh", "-euc", RESOLVER_SETUPS, "sh"]).arg(directory.path()).arg(binary);
    let ended = run(&mut command, &RunOptions::default()).unwrap();
    assert_eq!(ended.code, 0, "{}\n{}", ended.out(), ended.err());
}

#[test]
#[cfg(target_os = "linux")]
#[ignore = "needs root, unshare, ip, dnsmasq, curl and jq"]
fn names_resolve_as_for_curl() {
    compare_resolver_setups(usher_tests::binary::usher());
}

#[test]
#[cfg(target_os = "linux")]
#[ignore = "needs root, unshare, ip, dnsmasq, curl, jq and the static build in USHER_STATIC"]
fn names_resolve_as_for_curl_in_the_static_build() {
    compare_resolver_setups(&usher_tests::binary::other_build("USHER_STATIC"));
}
