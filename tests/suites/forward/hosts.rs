//! Forwards on hosts with networks of their own: loops, few source ports, and hosts that cannot be reached.

use std::{
    io::{Read as _, Write as _},
    net::{IpAddr, Ipv4Addr, Shutdown, TcpListener, TcpStream, UdpSocket},
    thread,
    time::Duration,
};

use serde_json::json;
use usher_tests::{
    cluster::{ClusterHost, TestCluster},
    command::{RunOptions, run},
    environment::clean_command,
    poll::{MAX_WAIT, eventually},
};

use super::wait_for_state;

const FORWARD: u16 = 5000;

/// A server and some client agents, each of which forwards the port to `web`. `scheme` is empty for TCP.
fn start(scheme: &str, clients: usize) -> TestCluster {
    let settings = json!({"forward": {format!("{scheme}0.0.0.0:{FORWARD}"): "web"}});
    let cluster = TestCluster::namespaces().with(settings).servers(1).clients(clients);
    cluster.wait_until_formed();
    cluster
}

fn limit_source_ports(host: &ClusterHost, range: &str) {
    let mut command = clean_command("nsenter");
    let script = format!("echo {range} > /proc/sys/net/ipv4/ip_local_port_range");
    command.args(["-n", "-t", &host.id().to_string(), "sh", "-c", &script]);
    assert_eq!(run(&mut command, &RunOptions::default()).unwrap().code, 0);
}

/// The address at which the host reaches the test.
fn own_address(host: &ClusterHost) -> IpAddr {
    TcpStream::connect(host.dns_address()).unwrap().local_addr().unwrap().ip()
}

/// Sends a request through the forward, and returns the response.
fn exchange(host: &ClusterHost) -> std::io::Result<String> {
    let (mut stream, mut response) = (TcpStream::connect((host.address, FORWARD))?, String::new());
    stream.set_read_timeout(Some(MAX_WAIT))?;
    stream.write_all(b"request")?;
    stream.shutdown(Shutdown::Write)?;
    stream.read_to_string(&mut response).map(|_| response)
}

#[test]
#[ignore = "needs root, ip and nft"]
fn a_loop_between_hosts_ends_at_the_second() {
    let cluster = start("", 1);
    cluster.hosts().iter().for_each(|host| host.register("web", FORWARD));
    for host in cluster.hosts() {
        let addresses = ["s1", "c1"].map(|name| cluster.address(name).to_string());
        host.wait_for_answer("web.service.consul A", &addresses.each_ref().map(String::as_str));
        wait_for_state(&host.http(), FORWARD, "ready");
    }
    eventually("the second host refuses", || {
        assert!(exchange(&cluster["s1"]).is_err());
        let refusal = cluster["c1"].json("/v1/agent/forwards")[0]["LastRefusal"].take();
        refusal.as_str().unwrap().contains("may run in a loop").ok_or(refusal)
    });
}

#[test]
#[ignore = "needs root, ip and nft"]
fn a_forward_does_not_connect_to_itself_from_the_port_of_a_stopped_instance() {
    let cluster = start("", 0);
    let host = &cluster["s1"];
    // Below the usual source ports, so that no earlier connection of the agent has it.
    host.put("/v1/agent/service/register", &json!({"Name": "web", "Address": "127.0.0.1", "Port": 30_000}));
    wait_for_state(&host.http(), 30_000, "ready");
    limit_source_ports(host, "30000 30000");
    // The agent's other connections compete for the only port.
    eventually("the forward gets the port", || {
        assert_eq!(exchange(host).ok(), None);
        let refusal = host.json("/v1/agent/forwards")[0]["LastRefusal"].take();
        refusal.as_str().is_some_and(|it| it.contains("refused")).ok_or(refusal)
    });
}

#[test]
#[ignore = "needs root, ip and nft"]
fn a_check_does_not_fail_because_a_forward_has_used_all_source_ports() {
    let cluster = start("", 0);
    let host = &cluster["s1"];
    let listener = TcpListener::bind((own_address(host), 0)).unwrap();
    let address = listener.local_addr().unwrap();
    // It closes last, so that the agent's host has to keep the ports.
    thread::spawn(move || listener.incoming().flatten().for_each(|mut it| _ = it.read_to_end(&mut Vec::new())));
    let check = json!({"TCP": address, "Interval": "1s", "Status": "passing"});
    let web = json!({"Name": "web", "Address": address.ip(), "Port": address.port(), "Check": check});
    host.put("/v1/agent/service/register", &web);
    wait_for_state(&host.http(), address.port(), "ready");
    limit_source_ports(host, "40000 40009");
    eventually("the ports are used up", || exchange(host).err().ok_or(()));
    let status = || host.json("/v1/agent/checks")["service:web"]["Status"].take();
    eventually("the check has run", || {
        assert_eq!(status(), "passing");
        host.log().contains("Check could not be run on this host").ok_or(())
    });
    assert!(host.wait_for_output("Refused").contains("run out of ephemeral ports"));
    assert_eq!(status(), "passing");
}

#[test]
#[ignore = "needs root, ip and nft"]
fn a_session_leaves_an_instance_whose_host_is_unreachable() {
    let cluster = start("udp://", 0);
    let host = &cluster["s1"];
    let [client, server] = [(); 2].map(|()| UdpSocket::bind((own_address(host), 0)).unwrap());
    let ([a, b, c, _], address) = (host.address.octets(), server.local_addr().unwrap());
    // No host of the cluster's network has this address.
    for (priority, ip, port) in [(1, Ipv4Addr::new(a, b, c, 200).into(), 1), (2, address.ip(), address.port())] {
        let web = json!({"Name": "web", "ID": ip, "Address": ip, "Port": port, "Priority": priority});
        host.put("/v1/agent/service/register", &web);
        wait_for_state(&host.http(), port, "ready");
    }
    server.set_read_timeout(Some(Duration::from_millis(200))).unwrap();
    eventually("a datagram arrives", || {
        client.send_to(b"?", (host.address, FORWARD)).and_then(|_| server.recv(&mut [0]))
    });
}
