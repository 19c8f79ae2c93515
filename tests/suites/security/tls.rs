//! TLS in practice: certificates made with `usher tls`, an agent that uses them, and their renewal and expiry.

use std::{
    assert_matches, fs,
    io::{self, BufReader, Read as _, Write as _},
    net::{Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use rustls::{
    ClientConfig, RootCertStore,
    crypto::aws_lc_rs,
    pki_types::{CertificateDer, ServerName, pem::PemObject as _},
};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio_rustls::TlsConnector;
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    binary::usher,
    command::{self, Finished, RunOptions},
    environment::clean_command,
    http::{Connection, HttpClient, Request, Response, read_response},
    poll::eventually,
    ports::free_port,
};

/// The directory of a certificate authority created with `usher tls`.
pub(crate) struct Authority(TempDir);

impl Authority {
    pub(crate) fn new() -> Self {
        let authority = Self(tempfile::tempdir().unwrap());
        authority.usher(&["tls", "ca", "create"]);
        authority
    }

    pub(crate) fn usher(&self, words: &[&str]) -> Finished {
        let ended = command::run(clean_command(usher()).args(words).current_dir(self.0.path()), &RunOptions::default())
            .unwrap();
        assert_eq!(ended.code, 0, "{words:?}: {}", ended.err());
        ended
    }

    pub(crate) fn file(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Creates a server certificate and copies it to the path that the agent reads.
    fn renew(&self, number: u32, days: u32) {
        self.usher(&["tls", "cert", "create", "-server", &format!("-days={days}")]);
        for end in ["-key.pem", ".pem"] {
            fs::copy(self.file(&format!("dc1-server-consul-{number}{end}")), self.file(&format!("server{end}")))
                .unwrap();
        }
    }

    fn settings(&self, port: u16) -> Value {
        json!({
            "ports": {"https": port}, "ca_file": self.file("consul-agent-ca.pem"),
            "cert_file": self.file("server.pem"), "key_file": self.file("server-key.pem"),
        })
    }

    fn client(&self, protocols: &[&[u8]]) -> Arc<ClientConfig> {
        let mut roots = RootCertStore::empty();
        roots.add(read(&self.file("consul-agent-ca.pem"))).unwrap();
        let mut config = ClientConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_root_certificates(roots)
            .with_no_client_auth();
        config.alpn_protocols = protocols.iter().map(|protocol| protocol.to_vec()).collect();
        Arc::new(config)
    }
}

fn read(path: &Path) -> CertificateDer<'static> {
    CertificateDer::from_pem_file(path).unwrap()
}

fn local(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}

/// Sends a request over TLS. Returns the response and the server's certificate.
fn ask(port: u16, authority: &Authority) -> (Response, CertificateDer<'static>) {
    let request = Request::new("GET", "/v1/status/leader");
    let mut reader = BufReader::new(HttpClient::Tls(local(port), authority.client(&[])).open(&request).unwrap());
    let response = read_response(&mut reader, false).unwrap();
    let Connection::Tls(stream) = reader.get_ref() else { panic!("it is TLS") };
    (response, stream.conn.peer_certificates().unwrap()[0].clone().into_owned())
}

fn started(authority: &Authority, port: u16) -> TestAgent {
    AgentBuilder::dev().config(authority.settings(port)).start()
}

#[test]
#[ignore = "needs time"]
fn files_that_change_are_read_by_themselves() {
    let (authority, port) = (Authority::new(), free_port());
    authority.renew(0, 365);
    let agent = started(&authority, port);
    assert_eq!(ask(port, &authority).1, read(&authority.file("dc1-server-consul-0.pem")));

    authority.renew(1, 365);
    let new = read(&authority.file("dc1-server-consul-1.pem"));
    eventually("the new certificate", || (ask(port, &authority).1 == new).ok_or("still the old one"));

    fs::copy(authority.file("dc1-server-consul-0-key.pem"), authority.file("server-key.pem")).unwrap();
    let told = "The changed certificates are invalid, keeping the current ones";
    let log = eventually(told, || Some(agent.output()).filter(|log| log.contains(told)).ok_or(()));
    assert!(log.contains("cert_file, key_file: key ") && log.contains("server-key.pem does not belong to"), "{log}");
    assert_eq!(ask(port, &authority).1, new);
    agent.conditions().wait_until_raised("certificate-invalid");

    // The repair keeps the time and size of the file, as one of its permissions does.
    let key = authority.file("server-key.pem");
    let modified = fs::metadata(&key).unwrap().modified().unwrap();
    fs::write(&key, fs::read(authority.file("dc1-server-consul-1-key.pem")).unwrap()).unwrap();
    fs::File::options().write(true).open(&key).unwrap().set_modified(modified).unwrap();
    agent.conditions().wait_until_cleared("certificate-invalid");
}

#[test]
fn a_metric_has_the_time_until_the_certificate_expires() {
    let (authority, port) = (Authority::new(), free_port());
    authority.renew(0, 20);
    let agent = started(&authority, port);
    let seconds = eventually("the metric", || {
        let gauges = agent.get("/v1/agent/metrics").json()["Gauges"].clone();
        let expiry = gauges.as_array().unwrap().iter().find(|gauge| gauge["Name"] == "consul.agent.tls.cert.expiry");
        expiry.and_then(|gauge| gauge["Value"].as_f64()).ok_or(gauges)
    });
    assert!((19.0 * 86_400.0..=20.0 * 86_400.0).contains(&seconds), "{seconds}");
}

#[test]
fn who_speaks_something_else_is_told_so() {
    let (authority, port) = (Authority::new(), free_port());
    authority.renew(0, 365);
    let agent = started(&authority, port);
    let plain = HttpClient::local(port).get("/v1/status/leader").unwrap();
    assert_eq!(plain.status, 400);
    assert!(plain.text().contains("HTTP request to an HTTPS server"), "{}", plain.text());
    // The agent does not wait for a line end, whatever random bytes a ClientHello contains.
    for _ in 0..20 {
        let over_tls = HttpClient::Tls(local(agent.ports.http), authority.client(&[])).get("/v1/status/leader");
        // An agent that waits would cause a timeout or a clean end, not a plain-text response or a reset.
        let error = over_tls.unwrap_err();
        assert_matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::ConnectionReset, "{error}");
    }
}

#[test]
fn who_does_not_finish_the_handshake_is_let_go() {
    let (authority, port) = (Authority::new(), free_port());
    authority.renew(0, 365);
    let _agent = AgentBuilder::dev()
        .config(authority.settings(port))
        .config(json!({"limits": {"https_handshake_timeout": "300ms"}}))
        .start();
    for bytes in [&b""[..], b"\x16\x03\x01"] {
        let mut connection = HttpClient::local(port).connect(Duration::from_secs(20)).unwrap();
        connection.write_all(bytes).unwrap();
        // A signal to this process may interrupt a read with a deadline.
        let read = loop {
            match connection.read(&mut [0]) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                read => break read,
            }
        };
        assert_eq!(read.unwrap(), 0);
    }
}

/// Sends a request over HTTP/2 and returns the body of the response.
async fn over_http2(
    client: &mut h2::client::SendRequest<Bytes>,
    method: &str,
    path: &str,
    body: &str,
) -> (u16, String) {
    let request = http::Request::builder().method(method).uri(format!("https://localhost{path}")).body(()).unwrap();
    let (response, mut sending) = client.send_request(request, false).unwrap();
    sending.send_data(Bytes::from(body.to_owned()), true).unwrap();
    let response = response.await.unwrap();
    let (status, mut incoming, mut told) = (response.status().as_u16(), response.into_body(), Vec::new());
    while let Some(bytes) = incoming.data().await {
        let bytes = bytes.unwrap();
        incoming.flow_control().release_capacity(bytes.len()).unwrap();
        told.extend_from_slice(&bytes);
    }
    (status, String::from_utf8(told).unwrap().trim().to_owned())
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_may_choose_http2() {
    let (authority, port) = (Authority::new(), free_port());
    authority.renew(0, 365);
    let _agent = started(&authority, port);
    let stream = tokio::net::TcpStream::connect(local(port)).await.unwrap();
    let connector = TlsConnector::from(authority.client(&[b"h2", b"http/1.1"]));
    let stream = connector.connect(ServerName::try_from("localhost").unwrap(), stream).await.unwrap();
    assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));
    let (mut client, connection) = h2::client::handshake(stream).await.unwrap();
    tokio::spawn(connection);

    let large = "x".repeat(300_000);
    assert_eq!(over_http2(&mut client, "PUT", "/v1/kv/a", &large).await, (200, "true".to_owned()));
    let (_, read) = over_http2(&mut client, "GET", "/v1/kv/a", "").await;
    let index = serde_json::from_str::<Value>(&read).unwrap()[0]["ModifyIndex"].clone();
    // One request waits for a change while another makes it, on the same connection.
    let mut other = client.clone();
    let path = format!("/v1/kv/a?raw&index={index}&wait=60s");
    let waiting = tokio::spawn(async move { over_http2(&mut other, "GET", &path, "").await });
    assert_eq!(over_http2(&mut client, "PUT", "/v1/kv/a", "changed").await.0, 200);
    assert_eq!(waiting.await.unwrap(), (200, "changed".to_owned()));
    assert_eq!(over_http2(&mut client, "GET", "/v1/kv/a?raw", "").await, (200, "changed".to_owned()));
}
