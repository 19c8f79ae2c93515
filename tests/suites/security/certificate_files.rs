//! Certificate files in practice: in another format, damaged, or expired.

use std::{fs, path::Path};

use rcgen::{CertificateParams, KeyPair, date_time_ymd};
use serde_json::json;
use tempfile::TempDir;
use usher_tests::{
    agent::AgentBuilder,
    binary::usher,
    command::{RunOptions, run},
    environment::clean_command,
    ports::free_port,
};

/// A directory with a self-signed certificate for 127.0.0.1 and its key.
fn certificate(last_year: i32) -> (TempDir, KeyPair) {
    let directory = tempfile::tempdir().unwrap();
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(["localhost".to_owned(), "127.0.0.1".to_owned()]).unwrap();
    (params.not_before, params.not_after) = (date_time_ymd(2020, 1, 1), date_time_ymd(last_year, 12, 31));
    fs::write(directory.path().join("cert.pem"), params.self_signed(&key).unwrap().pem()).unwrap();
    fs::write(directory.path().join("key.pem"), key.serialize_pem()).unwrap();
    (directory, key)
}

fn serving(directory: &Path, port: u16) -> AgentBuilder {
    AgentBuilder::dev().config(json!({
        "ports": {"https": port}, "cert_file": directory.join("cert.pem"), "key_file": directory.join("key.pem"),
    }))
}

#[test]
fn a_refused_key_is_described_and_not_shown() {
    let (directory, key) = certificate(2099);
    let pem = key.serialize_pem();
    let secret = pem.lines().nth(1).unwrap();
    let numbers = secret.bytes().map(|byte| byte.to_string()).collect::<Vec<_>>().join(", ");
    let encrypted = pem.replace(" PRIVATE KEY", " ENCRYPTED PRIVATE KEY");
    let kinds = [
        (pem.replace('\n', " ").into_bytes(), "-----END …-----"),
        (encrypted.into_bytes(), "encrypted"),
        (key.serialize_der(), "DER"),
    ];
    for (bytes, expected) in kinds {
        fs::write(directory.path().join("key.pem"), bytes).unwrap();
        for checks in [false, true] {
            let settings = json!({"enable_agent_tls_for_checks": checks, "ca_file": directory.path().join("cert.pem")});
            let ended = serving(directory.path(), free_port()).config(settings).start_refused();
            let told = ended.out() + &ended.err();
            assert!(told.contains(expected) && told.contains("key.pem"), "{expected}: {told}");
            assert!(!told.contains(secret) && !told.contains(&numbers), "{told}");
        }
    }
}

#[test]
fn an_expired_certificate_does_not_replace_a_valid_one() {
    let ((valid, _), (expired, _)) = (certificate(2099), certificate(2021));
    let port = free_port();
    let agent = serving(valid.path(), port).start();
    let authority = agent.directory().join("ca.pem");
    fs::copy(valid.path().join("cert.pem"), &authority).unwrap();
    for file in ["key.pem", "cert.pem"] {
        fs::copy(expired.path().join(file), valid.path().join(file)).unwrap();
    }
    let reloaded = agent.cli(&["reload"]);
    assert!(reloaded.code != 0 && reloaded.err().contains("has expired on 2021-12-31"), "{reloaded:?}");
    let address = format!("-http-addr=https://127.0.0.1:{port}");
    let asked = agent.cli(&["catalog", "nodes", &address, &format!("-ca-file={}", authority.display())]);
    assert_eq!(asked.code, 0, "{asked:?}");
}

#[test]
fn validate_lists_the_end_of_a_certificate() {
    let (directory, _) = certificate(2091);
    let [settings, cert, key] = ["usher.json", "cert.pem", "key.pem"].map(|name| directory.path().join(name));
    let config = json!({"data_dir": directory.path(), "bind_addr": "127.0.0.1", "ports": {"https": 8501},
        "cert_file": cert, "key_file": key});
    fs::write(&settings, config.to_string()).unwrap();
    let ended = run(clean_command(usher()).arg("validate").arg(&settings), &RunOptions::default()).unwrap();
    assert!(ended.code == 0 && ended.err().contains("cert.pem: certificate, valid until 2091-12-31"), "{ended:?}");
}
