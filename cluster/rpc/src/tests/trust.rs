//! TLS of the server port: accepted callers and their permissions, with real certificates over real sockets.

use std::{path::Path, time::Duration};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use tempfile::TempDir;
use usher_net::{
    tls::{CertificateAuthorities, Options, TlsConfig, TlsConfigurator, certificate::CertificateFiles},
    transport::{
        AgentTransport,
        handshake::{self, Handshake, RpcType},
    },
};

use crate::{message::RpcRequest, tests::Served, *};

const DEADLINE: Duration = Duration::from_secs(30);

/// Two certificate authorities with their certificates.
struct CertificateFixture {
    directory: TempDir,
}

impl CertificateFixture {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        for authority in ["ours", "theirs"] {
            let mut params = CertificateParams::default();
            params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
            let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
            std::fs::write(directory.path().join(format!("{authority}.pem")), issuer.pem()).unwrap();
            for name in ["server.dc1.consul", "client.dc1.consul", "server.dc2.consul"] {
                let key = KeyPair::generate().unwrap();
                let signed = CertificateParams::new(vec![name.to_owned()]).unwrap().signed_by(&key, &issuer).unwrap();
                std::fs::write(directory.path().join(format!("{authority}-{name}.pem")), signed.pem()).unwrap();
                std::fs::write(directory.path().join(format!("{authority}-{name}.key")), key.serialize_pem()).unwrap();
            }
        }
        Self { directory }
    }

    fn path(&self, name: &str) -> std::path::PathBuf {
        Path::join(self.directory.path(), name)
    }

    /// Transport of an agent of `dc1` that trusts the authority `ours` and presents that certificate.
    fn agent(&self, certificate: Option<&str>, change: impl FnOnce(&mut Options)) -> AgentTransport {
        let mut options = Options {
            identity: certificate.map(|name| CertificateFiles {
                certificate: self.path(&format!("{name}.pem")),
                key: self.path(&format!("{name}.key")),
                setting_names: ["cert_file", "key_file"],
            }),
            authorities: CertificateAuthorities {
                file: Some(self.path("ours.pem")),
                ..CertificateAuthorities::default()
            },
            verify_incoming: true,
            verify_outgoing: true,
            verify_server_hostname: true,
            domain: "consul".to_owned(),
            ..Options::default()
        };
        change(&mut options);
        let tls = TlsConfigurator::default();
        tls.replace(TlsConfig::read(&options).unwrap());
        AgentTransport::new(tls, "dc1")
    }
}

async fn try_call(served: &Served, caller: &AgentTransport, request: &RpcRequest) -> Result<(), String> {
    let connections = ServerConnections::for_node("", caller.clone());
    connections.call(served.address, request, DEADLINE).await.map(drop).map_err(|error| error.to_string())
}

fn client_request() -> RpcRequest {
    let key = SubscriptionKey::Node("n".into());
    RpcRequest::Fetch { key, at_least: 0, consistent: false, tokens: Vec::new(), newer_than: None, cluster_id: None }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_s_certificate_does_not_act_as_a_server() {
    let fixture = CertificateFixture::new();
    let served = Served::start_with(fixture.agent(Some("ours-server.dc1.consul"), |_| {})).await;
    let own = served.consensus.raft_id();
    for (certificate, may_ask, is_server) in [
        (Some("ours-server.dc1.consul"), true, true),
        (Some("ours-client.dc1.consul"), true, false),
        (Some("ours-server.dc2.consul"), true, false),
        (Some("theirs-server.dc1.consul"), false, false),
        (None, false, false),
    ] {
        let caller = fixture.agent(certificate, |_| {});
        let result = try_call(&served, &caller, &client_request()).await;
        assert_eq!(result.is_ok(), may_ask, "{certificate:?}: {result:?}");
        let result = try_call(&served, &caller, &RpcRequest::ReadIndex).await;
        assert_eq!(result.is_ok(), is_server, "{certificate:?}: {result:?}");
        for protocol in [RpcType::Raft, RpcType::Snapshot] {
            let handshake = Handshake { rpc_type: protocol, sender: 1, target: own };
            let dialled = handshake::dial(&caller, served.address, handshake, DEADLINE).await;
            assert_eq!(dialled.is_ok(), is_server, "{certificate:?}");
        }
    }
    let refused = try_call(&served, &AgentTransport::default(), &client_request()).await.unwrap_err();
    assert!(refused.contains("verify_incoming"), "{refused}");
    served.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn callers_only_accept_a_server() {
    let fixture = CertificateFixture::new();
    let impostor = Served::start_with(fixture.agent(Some("ours-client.dc1.consul"), |_| {})).await;
    let caller = fixture.agent(Some("ours-client.dc1.consul"), |_| {});
    let refused = try_call(&impostor, &caller, &client_request()).await.unwrap_err();
    assert!(refused.contains("TLS: "), "{refused}");
    let careless = fixture.agent(Some("ours-client.dc1.consul"), |options| options.verify_server_hostname = false);
    try_call(&impostor, &careless, &client_request()).await.unwrap();
    impostor.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_verify_incoming_both_are_taken() {
    let fixture = CertificateFixture::new();
    let served =
        Served::start_with(fixture.agent(Some("ours-server.dc1.consul"), |options| options.verify_incoming = false))
            .await;
    for caller in [
        AgentTransport::default(),
        fixture.agent(None, |_| {}),
        fixture.agent(Some("theirs-client.dc1.consul"), |_| {}),
    ] {
        try_call(&served, &caller, &RpcRequest::ReadIndex).await.unwrap();
    }
    served.stop().await;
}
