//! Tests of auto-join on Kubernetes. All servers are mock servers on loopback addresses.

use std::sync::Arc;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use rustls::{RootCertStore, ServerConfig, crypto::aws_lc_rs, server::WebPkiClientVerifier};
use serde_json::{Value, json};
use tokio_rustls::TlsAcceptor;
use usher_tests::backends::http::{HttpBackend, HttpBehavior};

use super::{assert_sent, cloud, found, found_with, requests_to, write};

#[tokio::test]
async fn pods_that_run_are_found_with_the_port_they_name() {
    let directory = tempfile::tempdir().unwrap();
    let token = directory.path().join("token");
    std::fs::write(&token, "secret\n").unwrap();
    let pod = |ip: &str, ready: &str, port: Option<&str>| {
        let annotations = port.map(|port| json!({"consul.hashicorp.com/auto-join-port": port})).unwrap_or(json!({}));
        json!({
            "metadata": {"name": "x", "annotations": annotations},
            "spec": {"containers": [{"name": "c", "ports": [{"containerPort": 80}, {"name": "serf", "containerPort": 9301}]}]},
            "status": {"phase": "Running", "podIP": ip, "conditions": [{"type": "Ready", "status": ready}]},
        })
    };
    let pods = [
        pod("10.1.0.1", "True", None),
        pod("10.1.0.2", "False", None),
        pod("10.1.0.3", "True", Some("8400")),
        pod("fd00::4", "True", Some("serf")),
        pod("10.1.0.5", "True", Some("")),
        pod("10.1.0.6", "True", Some("gossip")),
        json!({"status": {"phase": "Pending"}}),
    ];
    let (address, serving) = cloud(vec![json!({ "items": pods })]);
    let entry = format!(
        "provider=k8s namespace=prod label_selector=\"app=usher,component=server\" url=http://{address} token_file={}",
        token.display()
    );
    assert_eq!(found(&entry).await.unwrap(), ["10.1.0.1", "10.1.0.3:8400", "[fd00::4]:9301", "10.1.0.5"]);
    let requests = requests_to(&serving);
    let expected = "get /api/v1/namespaces/prod/pods?labelselector=app%3dusher%2ccomponent%3dserver ";
    assert!(requests[0].starts_with(expected) && requests[0].contains("authorization: bearer secret"), "{requests:?}");
}

fn one_pod() -> Value {
    json!({"items": [{"status": {"phase": "Running", "podIP": "10.1.0.1"}}]})
}

/// A file as `kubectl` writes it, with these lines for the cluster and for the user.
fn kubeconfig(cluster: &[&str], user: &[&str]) -> String {
    format!(
        "apiVersion: v1\nclusters:\n- cluster:\n    server: https://127.0.0.1:1\n  name: other\n- cluster:\n    {}\n  name: c\n\
         contexts:\n- context:\n    cluster: c\n    user: u\n  name: x\ncurrent-context: x\n\
         kind: Config\npreferences: {{}}\nusers:\n- name: u\n  user:\n    {}\n",
        cluster.join("\n    "),
        user.join("\n    ")
    )
}

#[tokio::test]
async fn a_kubeconfig_has_the_certificates_of_both_sides() {
    let rcgen::CertifiedKey { cert, signing_key } =
        rcgen::generate_simple_self_signed(["api.test".to_owned()]).unwrap();
    let provider = Arc::new(aws_lc_rs::default_provider());
    let mut roots = RootCertStore::empty();
    roots.add(cert.der().clone()).unwrap();
    let config = ServerConfig::builder_with_provider(provider.clone())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(WebPkiClientVerifier::builder_with_provider(roots.into(), provider).build().unwrap())
        .with_single_cert(vec![cert.der().clone()], signing_key.serialize_der().try_into().unwrap());
    let api = HttpBackend::start_with_acceptor(TlsAcceptor::from(Arc::new(config.unwrap())));
    api.set(HttpBehavior::Status(200, one_pod().to_string()));
    // Without a scheme it is HTTPS.
    let server = format!("server: {}", api.acceptor().address());
    let directory = tempfile::tempdir().unwrap();
    let find = async |cluster: &[&str], user: &[&str]| {
        found(&format!("provider=k8s kubeconfig={}", write(&directory, "config", &kubeconfig(cluster, user)))).await
    };
    write(&directory, "own.key", &signing_key.serialize_pem());
    let data = BASE64_STANDARD.encode(cert.pem());
    let (authority, own) = (format!("certificate-authority-data: {data}"), format!("client-certificate-data: {data}"));
    let (name, user) = ("tls-server-name: api.test", [own.as_str(), "client-key: own.key"]);
    assert_eq!(find(&[&server, &authority, name], &user).await.unwrap(), ["10.1.0.1"]);
    assert_eq!(find(&[&server, "insecure-skip-tls-verify: true"], &user).await.unwrap(), ["10.1.0.1"]);
    let other = rcgen::generate_simple_self_signed(["other.test".to_owned()]).unwrap().cert;
    let other = format!("certificate-authority-data: {}", BASE64_STANDARD.encode(other.pem()));
    assert!(find(&[&server, &other, name], &user).await.unwrap_err().contains("tls: "), "the authority is unknown");
    assert!(find(&[&server, &authority, name], &["token: t"]).await.is_err(), "the server wants a certificate");
}

#[tokio::test]
async fn kubeconfig_files_are_found_as_kubectl_finds_them() {
    let (address, serving) = cloud(vec![one_pod(); 3]);
    let server = format!("server: http://{address}");
    let directory = tempfile::tempdir().unwrap();
    let of_home = write(&directory, ".kube/config", &kubeconfig(&[&server], &["token: HOME"]));
    let home = directory.path().display().to_string();
    let token = write(&directory, "token", "FILE\n");
    let first = write(&directory, "first", "users: [{name: u, user: {tokenFile: token}}]");
    let list = std::env::join_paths([&format!("{home}/missing"), &first, &of_home]).unwrap().into_string().unwrap();
    found_with("provider=k8s", &[("HOME", &home)]).await.unwrap();
    found_with("provider=k8s", &[("HOME", &home), ("KUBECONFIG", &list)]).await.unwrap();
    found_with(&format!("provider=k8s url=http://{address} token_file={token}"), &[("HOME", &home)]).await.unwrap();
    assert_sent(&requests_to(&serving), &["bearer home", "bearer file", "bearer file"]);
}

#[cfg(unix)]
#[tokio::test]
async fn a_plugin_prints_the_token() {
    let (address, serving) = cloud(vec![one_pod()]);
    let directory = tempfile::tempdir().unwrap();
    let script = r#"case "$KUBERNETES_EXEC_INFO" in *v1beta1*) echo "{\"status\": {\"token\": \"$1-$WORD\"}}"; esac"#;
    let args = format!("  args: [{}, 7]", write(&directory, "plugin", script));
    let version = "  apiVersion: client.authentication.k8s.io/v1beta1";
    let user = ["exec:", version, "  command: /bin/sh", &args, "  env: [{name: WORD, value: plugin}]"];
    let file = write(&directory, "config", &kubeconfig(&[&format!("server: http://{address}")], &user));
    found(&format!("provider=k8s kubeconfig={file}")).await.unwrap();
    assert_sent(&requests_to(&serving), &["authorization: bearer 7-plugin"]);
}

#[tokio::test]
async fn a_kubeconfig_that_cannot_be_followed_says_why() {
    let directory = tempfile::tempdir().unwrap();
    let with_user = |user: &[&str]| kubeconfig(&["server: http://127.0.0.1:1"], user);
    for (text, expected) in [
        (with_user(&["token: t", "as: other"]), "as is not supported"),
        (with_user(&["auth-provider: {name: oidc}"]), "auth-provider is not supported"),
        (with_user(&["client-certificate-data: '?'"]), "client-certificate-data is not PEM in base64"),
        (with_user(&[]).replace("name: u", "name: v"), "there is no user \"u\""),
        (String::new(), "current-context is not set"),
    ] {
        let problem =
            found(&format!("provider=k8s kubeconfig={}", write(&directory, "config", &text))).await.unwrap_err();
        assert!(problem.starts_with(&format!("kubeconfig: {expected}")), "{problem}");
    }
}
