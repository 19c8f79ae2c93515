//! Logins with tokens of an issuer that publishes its keys, and replaces them.

use std::{
    fs,
    time::{SystemTime, UNIX_EPOCH},
};

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use rcgen::{KeyPair, PKCS_ED25519, SigningKey as _};
use serde_json::{Value, json};
use usher_tests::{
    agent::{AgentBuilder, TestAgent},
    backends::{
        http::{HttpBackend, HttpBehavior},
        tls::TestCa,
    },
    http::Request,
    poll::eventually,
};

const ROOT: &str = "11111111-1111-1111-1111-111111111111";

/// A key of the issuer.
pub(super) struct IssuerKey {
    id: &'static str,
    pub(super) pair: KeyPair,
}

impl IssuerKey {
    pub(super) fn new(id: &'static str) -> Self {
        Self { id, pair: KeyPair::generate_for(&PKCS_ED25519).unwrap() }
    }

    /// The key as the issuer publishes it.
    fn published(&self) -> Value {
        json!({"kty": "OKP", "crv": "Ed25519", "use": "sig", "kid": self.id, "x": BASE64.encode(self.pair.public_key_raw())})
    }

    pub(super) fn sign(&self, issuer: &str) -> String {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
        let head = json!({"alg": "EdDSA", "kid": self.id});
        let claims = json!({"iss": issuer, "sub": "pipeline-7", "iat": now, "exp": now + 600, "project": "shop"});
        let message = [head, claims].map(|part| BASE64.encode(part.to_string())).join(".");
        let signature = self.pair.sign(message.as_bytes()).unwrap();
        format!("{message}.{}", BASE64.encode(signature))
    }
}

fn publish(server: &HttpBackend, keys: &[&IssuerKey]) {
    let keys: Vec<Value> = keys.iter().map(|key| key.published()).collect();
    server.set_at("/keys", HttpBehavior::Status(200, json!({"keys": keys}).to_string()));
}

fn start_agent() -> TestAgent {
    start_agent_with(json!({}))
}

fn start_agent_with(more: Value) -> TestAgent {
    let tokens = json!({"initial_management": ROOT, "default": ROOT});
    AgentBuilder::dev()
        .config(json!({"acl": {"enabled": true, "default_policy": "deny", "tokens": tokens}}))
        .config(more)
        .start()
}

fn create_method(agent: &TestAgent, name: &str, config: Value) {
    let method = json!({"Name": name, "Type": "jwt", "Config": config});
    agent.put_ok("/v1/acl/auth-method", &method);
    let rule = json!({"AuthMethod": name, "BindType": "service", "BindName": "${value.project}"});
    agent.put_ok("/v1/acl/binding-rule", &rule);
}

/// Logs in, and returns the service that the token is for.
fn log_in(agent: &TestAgent, method: &str, token: &str) -> Result<String, String> {
    let login = json!({"AuthMethod": method, "BearerToken": token});
    let request = Request::new("POST", "/v1/acl/login").body(login.to_string());
    let response = agent.http().send(&request).map_err(|error| error.to_string())?;
    match response.status {
        200 => Ok(response.json()["ServiceIdentities"][0]["ServiceName"].as_str().unwrap_or_default().to_owned()),
        status => Err(format!("{status} {}", response.text())),
    }
}

#[test]
#[ignore = "needs time"]
fn replaced_keys_are_fetched_and_the_last_ones_outlive_the_issuer() {
    let authority = TestCa::new();
    let server = HttpBackend::start_tls(&authority);
    let (first, second) = (IssuerKey::new("first"), IssuerKey::new("second"));
    publish(&server, &[&first]);
    let agent = start_agent();
    let config = |path: &str| {
        json!({
            "JWKSURL": server.url(path), "JWKSCACert": fs::read_to_string(authority.file()).unwrap(),
            "JWTSupportedAlgs": ["EdDSA"], "BoundIssuer": "ci", "ClaimMappings": {"project": "project"},
        })
    };
    create_method(&agent, "ci", config("/keys"));
    for _ in 0..3 {
        assert_eq!(log_in(&agent, "ci", &first.sign("ci")).as_deref(), Ok("shop"));
    }
    assert_eq!(server.count(), 1, "the keys are kept");
    assert!(log_in(&agent, "ci", &first.sign("other")).unwrap_err().contains("issuer"));

    publish(&server, &[&second]);
    eventually("the new key is fetched", || log_in(&agent, "ci", &second.sign("ci")));
    assert!(log_in(&agent, "ci", &first.sign("ci")).is_err(), "the issuer has withdrawn it");

    server.down();
    let stranger = IssuerKey::new("third").sign("ci");
    eventually("the error names the reason", || match log_in(&agent, "ci", &stranger) {
        Err(problem) if problem.contains("connection refused") => Ok(()),
        other => Err(other),
    });
    assert_eq!(log_in(&agent, "ci", &second.sign("ci")).as_deref(), Ok("shop"));
    server.up();

    server.set_at("/none", HttpBehavior::Status(404, String::new()));
    for (path, problem) in [("/none", "404 Not Found"), ("/page", "this is not a JSON Web Key Set")] {
        let method = json!({"Name": "wrong", "Type": "jwt", "Config": config(path)});
        let refused = agent.put("/v1/acl/auth-method", &method).text();
        assert!(refused.contains("error checking JWKSURL") && refused.contains(problem), "{refused}");
    }
}

#[test]
fn a_withdrawn_key_is_dead_and_keys_never_come_without_tls() {
    let (authority, key) = (TestCa::new(), IssuerKey::new("first"));
    let (server, plain) = (HttpBackend::start_tls(&authority), HttpBackend::start());
    [&server, &plain].into_iter().for_each(|server| publish(server, &[&key]));
    let agent = start_agent_with(json!({"audit": {"enabled": true, "sink": {"out": {"path": "/dev/stdout"}}}}));
    let config = |path: &str| {
        let authority = fs::read_to_string(authority.file()).unwrap();
        json!({"JWKSURL": server.url(path), "JWKSCACert": authority, "ClaimMappings": {"project": "project"}})
    };
    create_method(&agent, "ci", config("/keys"));
    assert_eq!(log_in(&agent, "ci", &key.sign("ci")).as_deref(), Ok("shop"), "by the algorithm of the issuer's key");
    agent.wait_for_output(r#"subject \"pipeline-7\" of auth method"#);

    publish(&server, &[]);
    let refused = eventually("the key is refused", || {
        // An unknown key has the set fetched again.
        log_in(&agent, "ci", &IssuerKey::new("other").sign("ci")).unwrap_err();
        log_in(&agent, "ci", &key.sign("ci")).err().ok_or("it is accepted")
    });
    assert!(refused.starts_with("403 ") && !agent.output().contains("[ERROR]"), "{refused}\n{}", agent.output());

    server.set_at("/moved", HttpBehavior::Redirect(plain.url("/keys")));
    let refused =
        agent.put("/v1/acl/auth-method", &json!({"Name": "moved", "Type": "jwt", "Config": config("/moved")}));
    assert!(refused.text().contains("redirects to plain HTTP") && plain.count() == 0, "{}", refused.text());
}

#[test]
fn the_keys_are_found_by_the_issuers_discovery_document() {
    let server = HttpBackend::start();
    let key = IssuerKey::new("first");
    publish(&server, &[&key]);
    let issuer = server.url("");
    let document = json!({"issuer": issuer, "jwks_uri": server.url("/keys")});
    server.set_at("/.well-known/openid-configuration", HttpBehavior::Status(200, document.to_string()));
    let agent = start_agent();
    let config = |url: &str| {
        let claims = json!({"project": "project"});
        json!({"OIDCDiscoveryURL": url, "JWTSupportedAlgs": ["EdDSA"], "ClaimMappings": claims})
    };
    create_method(&agent, "ci", config(&issuer));
    assert_eq!(log_in(&agent, "ci", &key.sign(&issuer)).as_deref(), Ok("shop"));
    assert!(log_in(&agent, "ci", &key.sign("other")).unwrap_err().contains("issuer"));

    let method = json!({"Name": "wrong", "Type": "jwt", "Config": config(&format!("{issuer}/"))});
    let refused = agent.put("/v1/acl/auth-method", &method).text();
    assert!(refused.contains("OIDCDiscoveryURL must be exactly that"), "{refused}");
}
