//! The view of clients and instances through a forward: addresses by the PROXY protocol, other address families, TLS.

use std::{
    io::{Read, Write},
    net::{SocketAddr, TcpListener, TcpStream},
    os::unix::net::UnixStream,
    sync::Arc,
};

use rustls::{ClientConnection, StreamOwned};
use serde_json::json;
use usher_tests::{
    agent::AgentBuilder,
    backends::tls::TestCa,
    nginx::start_nginx,
    poll::{MAX_WAIT, eventually},
    ports::free_port,
    programs::find_program,
};

use super::{register, wait_for_instances};

fn connect(address: &str) -> TcpStream {
    let stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(MAX_WAIT)).unwrap();
    stream
}

/// The body of the response to a request.
fn get(mut stream: impl Read + Write) -> String {
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response.split_once("\r\n\r\n").unwrap_or_else(|| panic!("{response:?}")).1.to_owned()
}

#[test]
#[ignore = "needs nginx and IPv6"]
fn nginx_learns_the_client_by_the_proxy_protocol_also_before_tls() {
    let nginx = find_program("nginx");
    let (directory, authority) = (tempfile::tempdir().unwrap(), TestCa::new());
    let [plain, encrypted, v1, v2, tls] = [(); 5].map(|()| free_port());
    let [certificate, key] = authority.leaf_files().map(|path| path.display().to_string());
    let server = format!(
        "listen 127.0.0.1:{plain} proxy_protocol; listen 127.0.0.1:{encrypted} proxy_protocol ssl;
         ssl_certificate {certificate}; ssl_certificate_key {key};
         return 200 '$proxy_protocol_addr $proxy_protocol_port \
                     $proxy_protocol_server_addr $proxy_protocol_server_port';"
    );
    let nginx = start_nginx(&nginx, directory.path(), &server);
    for port in [plain, encrypted] {
        eventually("nginx listens", || TcpStream::connect(("127.0.0.1", port)).map_err(|_| nginx.output()));
    }
    let sockets = ["v1.sock", "v2.sock"].map(|name| directory.path().join(name).display().to_string());
    let forwards = json!({
        format!("127.0.0.2:{v1}"): "web,send-proxy", format!("[::1]:{v1}"): "web,send-proxy",
        format!("127.0.0.2:{v2}"): "web,send-proxy-v2", format!("[::1]:{v2}"): "web,send-proxy-v2",
        &sockets[0]: "web,send-proxy", &sockets[1]: "web,send-proxy-v2", tls.to_string(): "shop,send-proxy-v2",
    });
    let agent = AgentBuilder::dev().config(json!({"forward": forwards})).start();
    register(&agent, "web", "web", plain, json!({}));
    register(&agent, "shop", "shop", encrypted, json!({}));
    wait_for_instances(&agent, 1);

    let addresses = |stream: &TcpStream| {
        let both = [stream.local_addr().unwrap(), stream.peer_addr().unwrap()];
        both.map(|address| format!("{} {}", address.ip(), address.port())).join(" ")
    };
    for address in [v1, v2].into_iter().flat_map(|port| [format!("127.0.0.2:{port}"), format!("[::1]:{port}")]) {
        let stream = connect(&address);
        assert_eq!(get(&stream), addresses(&stream));
    }
    for socket in sockets {
        assert_eq!(get(UnixStream::connect(socket).unwrap()).trim(), "", "it has no address");
    }
    let stream = connect(&format!("127.0.0.1:{tls}"));
    let session = ClientConnection::new(Arc::new(authority.client(&[])), "localhost".try_into().unwrap()).unwrap();
    assert_eq!(addresses(&stream), get(StreamOwned::new(session, &stream)));
}

#[test]
#[ignore = "needs IPv6"]
fn either_address_family_leads_to_the_other() {
    let [to_ipv4, to_ipv6] = [(); 2].map(|()| free_port());
    let forwards = json!({format!("[::1]:{to_ipv4}"): "four", format!("127.0.0.1:{to_ipv6}"): "six"});
    let agent = AgentBuilder::dev().config(json!({"forward": forwards})).start();
    let listeners = [("four", "127.0.0.1:0"), ("six", "[::1]:0")].map(|(service, address)| {
        let listener = TcpListener::bind(address).unwrap();
        let address: SocketAddr = listener.local_addr().unwrap();
        register(&agent, service, service, address.port(), json!({"Address": address.ip()}));
        listener.set_nonblocking(true).unwrap();
        listener
    });
    wait_for_instances(&agent, 1);
    for (forward, listener) in [format!("[::1]:{to_ipv4}"), format!("127.0.0.1:{to_ipv6}")].iter().zip(listeners) {
        let mut client = connect(forward);
        let (mut server, _) = eventually("the instance gets the connection", || listener.accept());
        server.write_all(b"hello").unwrap();
        drop(server);
        let mut received = String::new();
        client.read_to_string(&mut received).unwrap();
        assert_eq!(received, "hello");
    }
}
