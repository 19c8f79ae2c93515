//! The agent on a host that refuses one optional system call, by seccomp: it takes the fallback, and logs that once.
//!
//! `docs/contributing/systems.md` lists the calls.

use std::{
    fs,
    io::{Read as _, Write as _},
    net::{Shutdown, TcpListener, TcpStream, UdpSocket},
    process::Stdio,
    thread,
    time::Duration,
};

use libc::{
    EINVAL, ENOSYS, EOPNOTSUPP, EPERM, IPPROTO_IP, IPPROTO_TCP, SOL_SOCKET, SOL_UDP, SYS_getsockopt, SYS_setsockopt,
    c_int, c_long,
};
use rand::Rng as _;
use serde_json::{Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    backends::{tls::TestCa, udp::UdpBackend},
    binary, dns,
    environment::clean_command,
    poll::{MAX_WAIT, eventually},
    ports::{Ports, free_port},
    process::is_running,
    seccomp::RefusedCall,
    seed::seeded_rng,
    workspace,
};

use crate::dns::encrypted_clients::{Doq, Files, Secure, question};

/// The errors with which sandboxes refuse a call.
const REFUSALS: [c_int; 4] = [ENOSYS, EPERM, EINVAL, EOPNOTSUPP];
const SIOCGSTAMPNS: c_int = 0x8907;
const UDP_SEGMENT: c_int = 103;
/// The type of the socket for the changes of interfaces. That of `getifaddrs` is raw.
const NETLINK_EVENTS: c_int = libc::SOCK_DGRAM | libc::SOCK_CLOEXEC | libc::SOCK_NONBLOCK;
/// Several times the capacity of a forward's pipe.
const TRANSFER_BYTES: usize = 2 << 20;

/// A call to refuse, its name in the log, and a use of the agent that makes the call.
struct RefusalCase {
    name: &'static str,
    number: c_long,
    arguments: Vec<(u32, c_int)>,
    exercise: fn(&RefusalCase, RefusedCall),
}

impl RefusalCase {
    fn run(&self, errno: c_int) {
        println!("{} fails with errno {errno}", self.name);
        (self.exercise)(self, RefusedCall { number: self.number, arguments: self.arguments.clone(), errno });
    }

    fn assert_logged_once(&self, agent: &TestAgent) {
        let field =
            if self.name.contains(' ') { format!("call={:?} ", self.name) } else { format!("call={} ", self.name) };
        assert!(agent.wait_for_output(&field).contains("The host refuses a system call"));
        assert_eq!(agent.output().matches(&field).count(), 1, "{field}");
        assert!(!agent.output().contains("[ERROR]"));
    }
}

/// A test for each call with one of the errors, and one for all calls with all errors.
macro_rules! refusal_cases {
    ($(
        $(#[$attribute:meta])?
        $test:ident: $name:literal, $number:expr, $arguments:expr, $errno:expr, $exercise:ident;
    )*) => {
        fn all_cases() -> Vec<RefusalCase> {
            vec![$(RefusalCase { name: $name, number: $number, arguments: $arguments.into(), exercise: $exercise }),*]
        }

        $(#[test] $(#[$attribute])? fn $test() {
            RefusalCase { name: $name, number: $number, arguments: $arguments.into(), exercise: $exercise }.run($errno);
        })*
    };
}

/// The arguments of `setsockopt` and `getsockopt` that name an option.
fn option(level: c_int, name: c_int) -> [(u32, c_int); 2] {
    [(1, level), (2, name)]
}

refusal_cases! {
    recvmmsg: "recvmmsg", libc::SYS_recvmmsg, [], ENOSYS, answers_dns;
    recvmmsg_with_wait_for_one: "recvmmsg", libc::SYS_recvmmsg, [(3, libc::MSG_WAITFORONE)], EINVAL, answers_dns;
    sendmmsg: "sendmmsg", libc::SYS_sendmmsg, [], EPERM, answers_dns;
    so_reuseport: "SO_REUSEPORT", SYS_setsockopt, option(SOL_SOCKET, libc::SO_REUSEPORT), EOPNOTSUPP, answers_dns;
    so_rcvtimeo: "SO_RCVTIMEO", SYS_setsockopt, option(SOL_SOCKET, libc::SO_RCVTIMEO), ENOSYS, answers_dns;
    so_rcvbuf: "SO_RCVBUF", SYS_setsockopt, option(SOL_SOCKET, libc::SO_RCVBUF), EPERM, forwards_udp;
    so_reuseaddr: "SO_REUSEADDR", SYS_setsockopt, option(SOL_SOCKET, libc::SO_REUSEADDR), EINVAL, answers_dns;
    ip_pktinfo_for_dns: "IP_PKTINFO for DNS", SYS_setsockopt, option(IPPROTO_IP, libc::IP_PKTINFO), EPERM, answers_dns;
    getifaddrs: "getifaddrs", libc::SYS_socket, [(0, libc::AF_NETLINK)], EPERM, answers_dns_by_hickory;
    netlink_groups: "netlink groups", libc::SYS_socket, [(0, libc::AF_NETLINK), (1, NETLINK_EVENTS)], EPERM, follows_its_address;
    #[ignore = "needs a kernel with batched UDP, which gVisor lacks"]
    udp_segment: "UDP_SEGMENT", SYS_getsockopt, option(SOL_UDP, UDP_SEGMENT), EOPNOTSUPP, answers_dns;
    #[ignore = "needs a kernel with batched UDP, which gVisor lacks"]
    siocgstampns: "SIOCGSTAMPNS", libc::SYS_ioctl, [(1, SIOCGSTAMPNS)], EINVAL, answers_dns;
    recvmmsg_for_quic: "QUIC offloads", libc::SYS_recvmmsg, [], EPERM, answers_quic;
    ip_pktinfo_for_quic: "QUIC offloads", SYS_setsockopt, option(IPPROTO_IP, libc::IP_PKTINFO), ENOSYS, answers_quic;
    pipe2: "pipe2", libc::SYS_pipe2, [], ENOSYS, forwards_tcp;
    splice: "splice", libc::SYS_splice, [], EPERM, forwards_tcp;
    splice_into_a_socket: "splice", libc::SYS_splice, [(4, 64 << 10)], EOPNOTSUPP, forwards_tcp;
    f_setpipe_sz: "F_SETPIPE_SZ", libc::SYS_fcntl, [(1, libc::F_SETPIPE_SZ)], EPERM, forwards_tcp;
    so_linger: "SO_LINGER", SYS_setsockopt, option(SOL_SOCKET, libc::SO_LINGER), EINVAL, forwards_tcp;
    so_keepalive: "SO_KEEPALIVE", SYS_setsockopt, option(SOL_SOCKET, libc::SO_KEEPALIVE), ENOSYS, forwards_tcp;
    tcp_keepidle: "SO_KEEPALIVE", SYS_setsockopt, option(IPPROTO_TCP, libc::TCP_KEEPIDLE), EPERM, forwards_tcp;
    tcp_nodelay: "TCP_NODELAY", SYS_setsockopt, option(IPPROTO_TCP, libc::TCP_NODELAY), EOPNOTSUPP, forwards_tcp;
    tcp_notsent_lowat: "TCP_NOTSENT_LOWAT", SYS_setsockopt, option(IPPROTO_TCP, libc::TCP_NOTSENT_LOWAT), ENOSYS, keeps_data;
    tcp_info: "TCP_INFO", SYS_getsockopt, option(IPPROTO_TCP, libc::TCP_INFO), ENOSYS, forwards_tcp;
    ip_recverr: "IP_RECVERR", SYS_setsockopt, option(IPPROTO_IP, libc::IP_RECVERR), EOPNOTSUPP, forwards_udp;
    ip_pktinfo_for_forwards: "IP_PKTINFO for forwards", SYS_setsockopt, option(IPPROTO_IP, libc::IP_PKTINFO), EINVAL, forwards_udp;
    fallocate: "fallocate", libc::SYS_fallocate, [], ENOSYS, keeps_data;
    renameat2: "renameat2", libc::SYS_renameat2, [], EPERM, keeps_data;
    fadvise64: "fadvise64", libc::SYS_fadvise64, [], EINVAL, keeps_data;
    statfs: "statfs", libc::SYS_statfs, [], ENOSYS, keeps_data;
    pr_set_pdeathsig: "PR_SET_PDEATHSIG", libc::SYS_prctl, [(0, libc::PR_SET_PDEATHSIG)], EPERM, ends_the_child_of_a_lock;
}

#[test]
#[ignore = "needs time"]
fn every_call_with_every_error() {
    for case in &all_cases() {
        thread::scope(|scope| {
            for errno in REFUSALS {
                scope.spawn(move || case.run(errno));
            }
        });
    }
}

#[test]
fn every_optional_call_is_refused_here_and_documented() {
    let read = |path: &str| fs::read_to_string(workspace().join(path)).unwrap();
    let source = read("cluster/base/platform/src/optional_call.rs");
    let (table, _) = source.split_once("\noptional_calls! {\n").unwrap().1.split_once("\n}").unwrap();
    let names: Vec<&str> = table.lines().filter_map(|line| line.split('"').nth(1)).collect();
    assert!(names.len() > 20, "{names:?}");
    let manual = read("docs/contributing/systems.md");
    for name in names {
        assert!(manual.contains(&format!("`{name}`")), "docs/contributing/systems.md lacks {name}");
        // Linux's default buffer is large enough, so the agent does not set it.
        assert!(name == "SO_SNDBUF" || all_cases().iter().any(|case| case.name == name), "no test refuses {name}");
    }
}

/// With both ways to receive refused, nothing can serve the socket.
#[test]
fn a_listener_that_cannot_serve_is_a_problem_in_the_status() {
    const QUIC_BUFFER_BYTES: c_int = 1472;
    let batches = RefusedCall { number: libc::SYS_recvmmsg, arguments: Vec::new(), errno: ENOSYS };
    let datagrams = RefusedCall { number: libc::SYS_recvfrom, arguments: vec![(2, QUIC_BUFFER_BYTES)], errno: EPERM };
    let files = Files::of(&TestCa::new());
    let ports = Secure::free();
    let settings = ports.config(&files.certificate(), &files.key());
    let agent = AgentBuilder::dev().refuse(batches).refuse(datagrams).config(settings).start();
    UdpSocket::bind("127.0.0.1:0").unwrap().send_to(b"?", ("127.0.0.1", ports.quic)).unwrap();
    agent.wait_for_output("a DNS listener has failed");
    let problem = eventually("the problem", || match agent.get("/v1/status/problems").json() {
        report if report["Problems"][0]["ID"] == "critical agent-condition listener-down" => {
            Ok(report["Problems"][0].clone())
        }
        report => Err(report),
    });
    assert!(problem["Cause"].as_str().unwrap().starts_with(&format!("quic 127.0.0.1:{}: ", ports.quic)));
    let status = agent.cli(&["status"]);
    assert!(status.code == 2 && status.out().contains("has stopped serving"), "{}", status.out());
    assert!(agent.get("/ui/dc1/services").text().contains("has stopped serving"));
}

fn register_web(agent: &TestAgent, port: u16) {
    agent.put_ok("/v1/agent/service/register", &json!({"Name": "web", "Address": "127.0.0.1", "Port": port}));
}

fn assert_answers(case: &RefusalCase, builder: AgentBuilder) {
    let agent = builder.config(json!({"addresses": {"dns": "0.0.0.0"}})).start();
    register_web(&agent, 80);
    // Each query has another source port, and so reaches any of the agent's sockets.
    for _ in 0..20 {
        assert_eq!(agent.dns_answers("web.service.consul A"), ["web.service.consul. 0 A 127.0.0.1"]);
    }
    assert_eq!(agent.cli(&["status"]).code, 0);
    case.assert_logged_once(&agent);
}

fn answers_dns(case: &RefusalCase, call: RefusedCall) {
    assert_answers(case, AgentBuilder::dev().refuse(call));
}

fn answers_dns_by_hickory(case: &RefusalCase, call: RefusedCall) {
    assert_answers(case, AgentBuilder::dev().refuse(call).config(json!({"dns_config": {"udp_backend": "hickory"}})));
}

fn follows_its_address(case: &RefusalCase, call: RefusedCall) {
    let directory = tempfile::tempdir().unwrap();
    let selected = json!({"bind_addr": "{{ GetInterfaceIP \"^lo$\" }}"});
    assert_answers(case, AgentBuilder::server(directory.path()).refuse(call).config(selected));
}

fn answers_quic(case: &RefusalCase, call: RefusedCall) {
    let authority = TestCa::new();
    let files = Files::of(&authority);
    let ports = Secure::free();
    let agent = AgentBuilder::dev().refuse(call).config(ports.config(&files.certificate(), &files.key())).start();
    register_web(&agent, 80);
    let ask =
        async { Doq::connect(ports.quic, &authority).await.unwrap().ask(&question("web.service.consul A", 0)).await };
    let reply = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(ask);
    assert_eq!(dns::lines(&dns::parse(&reply).unwrap().answers), ["web.service.consul. 0 A 127.0.0.1"]);
    case.assert_logged_once(&agent);
}

/// An agent that forwards `address` to an instance at `instance_port`.
fn forwarding(call: RefusedCall, address: String, instance_port: u16) -> TestAgent {
    let agent = AgentBuilder::dev().refuse(call).config(json!({"forward": {address: "web"}})).start();
    register_web(&agent, instance_port);
    eventually("the forward has its instance", || match agent.get("/v1/agent/forwards").json() {
        forwards if forwards[0]["Instances"][0] != Value::Null => Ok(()),
        forwards => Err(forwards),
    });
    agent
}

fn forwards_tcp(case: &RefusalCase, call: RefusedCall) {
    let instance = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = free_port();
    let agent = forwarding(call, port.to_string(), instance.local_addr().unwrap().port());
    let client = TcpStream::connect(("127.0.0.1", port)).unwrap();
    instance.set_nonblocking(true).unwrap();
    let (server, _) = eventually("the instance gets the connection", || instance.accept());
    server.set_nonblocking(false).unwrap();
    assert_transfers(&client, &server);
    // Some calls are made only for connections that have been open for a while.
    case.assert_logged_once(&agent);
    assert_transfers(&server, &client);
    assert_eq!(agent.cli(&["status"]).code, 0);
    case.assert_logged_once(&agent);
}

/// Sends random bytes and the end of the stream, and compares what arrives.
fn assert_transfers(mut sender: &TcpStream, mut receiver: &TcpStream) {
    let mut sent = vec![0; TRANSFER_BYTES];
    seeded_rng().fill_bytes(&mut sent);
    let mut received = Vec::new();
    receiver.set_read_timeout(Some(MAX_WAIT)).unwrap();
    sender.set_write_timeout(Some(MAX_WAIT)).unwrap();
    thread::scope(|scope| {
        scope.spawn(|| sender.write_all(&sent).and_then(|()| sender.shutdown(Shutdown::Write)).unwrap());
        receiver.read_to_end(&mut received).unwrap();
    });
    assert!(received == sent, "{} of {TRANSFER_BYTES} bytes have arrived, or other ones", received.len());
}

fn forwards_udp(case: &RefusalCase, call: RefusedCall) {
    let instance = UdpBackend::start(|request| Some(request.to_vec()));
    let port = free_port();
    let agent = forwarding(call, format!("udp://0.0.0.0:{port}"), instance.address().port());
    let client = UdpSocket::bind("127.0.0.1:0").unwrap();
    client.connect(("127.0.0.1", port)).unwrap();
    client.set_read_timeout(Some(Duration::from_secs(2))).unwrap();
    let mut reply = [0; 16];
    let length = eventually("an echo", || client.send(b"ping").and_then(|_| client.recv(&mut reply)));
    assert_eq!(&reply[..length], b"ping");
    case.assert_logged_once(&agent);
}

fn keeps_data(case: &RefusalCase, call: RefusedCall) {
    let data = tempfile::tempdir().unwrap();
    let server = AgentBuilder::server(data.path()).ports(Ports::free()).refuse(call);
    let mut agent = server.start();
    // The second registration replaces the file of the first.
    register_web(&agent, 80);
    register_web(&agent, 81);
    agent.put_ok("/v1/kv/key", &json!(7));
    case.assert_logged_once(&agent);
    agent.kill();
    let agent = server.start();
    assert_eq!(agent.get("/v1/agent/service/web").json()["Port"], 81);
    assert_eq!(agent.get("/v1/kv/key?raw").text(), "7");
}

/// Commands have no log.
fn ends_the_child_of_a_lock(_: &RefusalCase, call: RefusedCall) {
    let agent = AgentBuilder::dev().start();
    let mut command = clean_command(binary::usher());
    command.args(["lock", &format!("-http-addr=127.0.0.1:{}", agent.ports.http), "job", "echo $$; exec sleep 600"]);
    // Not a `ChildProcess`, which makes the refused call itself.
    let log = agent.directory().join("lock.log");
    call.apply_to(&mut command);
    let mut lock = command.stdin(Stdio::null()).stdout(fs::File::create(&log).unwrap()).spawn().unwrap();
    let child: u32 = eventually("the child's ID", || fs::read_to_string(&log).unwrap().trim().parse());
    lock.kill().and_then(|()| lock.wait()).unwrap();
    eventually("the child ends", || if is_running(child) { Err("it runs") } else { Ok(()) });
}
