//! Tests with tokens recorded with Consul 1.8.7, and with tokens signed here.

use std::time::Duration;

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD as BASE64};
use jsonwebtoken::{Algorithm, EncodingKey, Header};
use serde_json::json;

use super::*;

/// A time at which the recorded tokens are valid.
const TODAY: i64 = 1_800_000_000;

fn verify(config: &Map<String, Value>, bearer: &str, now: SystemTime) -> Result<Claims, String> {
    JwtConfig::read(config)?.verify(None, bearer, now).map_err(|error| error.to_string())
}

fn check_config(config: &Map<String, Value>) -> Result<(), String> {
    JwtConfig::read(config).map(drop)
}

fn fixture() -> Value {
    serde_json::from_str(include_str!("../../../../../testdata/jwt/tokens.json")).unwrap()
}

fn known(kind: &str, name: &str) -> String {
    fixture()[kind][name].as_str().unwrap().to_owned()
}

/// The recorded configuration with some fields replaced.
fn config(changes: Value) -> Map<String, Value> {
    let mut config = fixture()["method"].as_object().unwrap().clone();
    for (field, value) in changes.as_object().unwrap() {
        config.insert(field.clone(), value.clone());
    }
    config
}

/// A configuration with the key that the tests sign with.
fn own(changes: Value) -> Map<String, Value> {
    let mut own = json!({"JWTValidationPubKeys": [known("keys", "ec.pub")], "JWTSupportedAlgs": ["ES256"]});
    own.as_object_mut().unwrap().extend(changes.as_object().unwrap().clone());
    own.as_object().unwrap().clone()
}

fn sign(claims: &Value) -> String {
    let key = EncodingKey::from_ec_pem(known("keys", "ec").as_bytes()).unwrap();
    jsonwebtoken::encode(&Header::new(Algorithm::ES256), claims, &key).unwrap()
}

fn at(seconds: i64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_secs(seconds.try_into().unwrap())
}

fn claims(values: &[(&str, &str)], lists: &[(&str, &[&str])]) -> Claims {
    let owned = |text: &&str| (*text).to_owned();
    Claims {
        subject: "alice".to_owned(),
        values: values.iter().map(|(name, value)| (owned(name), owned(value))).collect(),
        lists: lists.iter().map(|(name, values)| (owned(name), values.iter().map(owned).collect())).collect(),
    }
}

#[test]
fn recorded_tokens_are_verified() {
    let config = config(json!({}));
    let alice = claims(&[("team", "ops"), ("who", "alice")], &[("groups", &["dev", "night"])]);
    assert_eq!(verify(&config, &known("tokens", "alice"), at(TODAY)), Ok(alice.clone()));
    assert_eq!(verify(&config, &format!(" {}\n", known("tokens", "alice")), at(TODAY)), Ok(alice));
    let other = claims(&[("team", "other2"), ("who", "alice")], &[("groups", &[])]);
    assert_eq!(verify(&config, &known("tokens", "no rule matches"), at(TODAY)), Ok(other));
    for (token, problem) in [
        ("another key", "no known key successfully validated the token signature"),
        ("too old", "expired"),
        ("for somebody else", "aud claim does not match any bound audience"),
        ("from somebody else", "invalid issuer claim (iss)"),
        ("by PS256", "JWTSupportedAlgs"),
    ] {
        let refused = verify(&config, &known("tokens", token), at(TODAY)).unwrap_err();
        assert!(refused.contains(problem), "{token}: {refused}");
    }
    assert_eq!(verify(&config, "", at(TODAY)), Err("missing jwt".into()));
}

#[test]
fn errors_contain_no_part_of_the_token() {
    let token = known("tokens", "alice");
    let (message, signature) = token.rsplit_once('.').unwrap();
    let (head, payload) = message.split_once('.').unwrap();
    let forged = BASE64.encode(r#"{"iss":"https://id.example","aud":"consul","exp":4102444800,"team":"root"}"#);
    let none = BASE64.encode(r#"{"alg":"none"}"#);
    for wrong in [
        "junk".to_owned(),
        "a.b".to_owned(),
        "hidden!.hidden!.x".to_owned(),
        message.to_owned(),
        format!("{message}."),
        format!("{head}.{forged}.{signature}"),
        format!("{none}.{payload}."),
        format!("{token}.{signature}"),
    ] {
        let problem = verify(&config(json!({})), &wrong, at(TODAY)).unwrap_err();
        assert!(!wrong.split('.').any(|part| part.len() > 3 && problem.contains(part)), "{problem}");
    }
}

#[test]
fn extensions_that_must_be_understood_are_refused() {
    let key = EncodingKey::from_ec_pem(known("keys", "ec").as_bytes()).unwrap();
    let claims = json!({"iat": TODAY});
    for (crit, counts) in [(None, true), (Some(vec!["b64".to_owned()]), false)] {
        let head = Header { crit, ..Header::new(Algorithm::ES256) };
        let token = jsonwebtoken::encode(&head, &claims, &key).unwrap();
        assert_eq!(verify(&own(json!({})), &token, at(TODAY)).is_ok(), counts);
    }
}

// Anybody can use the public key as a shared secret.
#[test]
fn a_public_key_is_no_secret() {
    let claims = json!({"iat": 1_500_000_000, "exp": 4_102_444_800_i64});
    let secret = EncodingKey::from_secret(known("keys", "ec.pub").as_bytes()).unwrap();
    let token = jsonwebtoken::encode(&Header::new(Algorithm::HS256), &claims, &secret).unwrap();
    assert!(verify(&own(json!({})), &token, at(TODAY)).is_err());
    assert!(check_config(&own(json!({"JWTSupportedAlgs": ["HS256"]}))).is_err());
}

#[test]
fn keys_of_all_kinds() {
    let claims = json!({"iat": 1_500_000_000, "exp": 4_102_444_800_i64});
    let key = EncodingKey::from_ed_pem(known("keys", "ed").as_bytes()).unwrap();
    let by_ed = jsonwebtoken::encode(&Header::new(Algorithm::EdDSA), &claims, &key).unwrap();
    let config = own(json!({
        "jwtvalidationpubkeys": null,
        "JWTValidationPubKeys": [known("keys", "rsa.pub"), known("keys", "ed.pub"), known("keys", "ec.pub")],
        "JWTSupportedAlgs": ["PS256", "ES256", "EdDSA"],
    }));
    // A field given twice is an error, whatever its values.
    assert!(check_config(&config).unwrap_err().contains("jwtvalidationpubkeys"));
    let config: Map<String, Value> = config.into_iter().filter(|(name, _)| name != "jwtvalidationpubkeys").collect();
    for token in [by_ed, sign(&claims), known("tokens", "by PS256")] {
        assert_eq!(verify(&config, &token, at(TODAY)), Ok(Claims::default()));
    }
}

#[test]
fn times_have_leeway() {
    // Claims, leeways, and the first and last second at which the token is valid.
    let table = [
        (json!({"nbf": 1000, "exp": 2000}), json!({}), 940, 2060),
        (json!({"nbf": 1000.9, "exp": 2000.9}), json!({"ClockSkewLeeway": -1}), 1000, 2000),
        (json!({"nbf": 1000, "exp": 2000}), json!({"ClockSkewLeeway": "10s"}), 990, 2010),
        (json!({"iat": 1000, "exp": 2000}), json!({}), 940, 2060),
        (json!({"iat": 1000}), json!({}), 940, 1210),
        (json!({"iat": 1000, "nbf": 1100}), json!({"ExpirationLeeway": "1m"}), 1040, 1220),
        (json!({"iat": 1500, "nbf": 1000, "exp": 2000}), json!({}), 1440, 2060),
        (json!({"exp": 2000}), json!({}), 1790, 2060),
        (json!({"exp": 2000}), json!({"NotBeforeLeeway": 10_000_000_000_i64}), 1930, 2060),
    ];
    for (payload, leeways, first, last) in table {
        let token = sign(&payload);
        let counts = |second| verify(&own(leeways.clone()), &token, at(second)).is_ok();
        let counted = [first - 1, first, last, last + 1].map(counts);
        assert_eq!(counted, [false, true, true, false], "{payload} {leeways}");
    }
    for payload in [json!({}), json!({"exp": 0}), json!({"exp": "soon"})] {
        assert!(verify(&own(json!({})), &sign(&payload), at(1000)).is_err(), "{payload}");
    }
}

#[test]
fn audiences_are_expected_or_there_are_none() {
    let table = [
        (json!([]), json!([]), true),
        (json!(null), json!([]), false),
        (json!(null), json!(["a"]), false),
        (json!("a"), json!([]), false),
        (json!("a"), json!("a"), true),
        (json!(["x", "b"]), json!(["a", "b"]), true),
        (json!(["x"]), json!(["a", "b"]), false),
    ];
    for (given, expected, counts) in table {
        let token = sign(&json!({"exp": 2000, "aud": given}));
        let verified = verify(&own(json!({"boundAudiences": expected})), &token, at(1990));
        assert_eq!(verified.is_ok(), counts, "{given} {expected} {verified:?}");
    }
}

#[test]
fn a_subject_may_be_a_number() {
    let token = sign(&json!({"exp": 2000, "sub": 7}));
    assert_eq!(verify(&own(json!({})), &token, at(1990)).unwrap().subject, "7");
}

#[test]
fn claims_are_mapped() {
    let mappings = json!({
        "ClaimMappings": {"/org/team": "team", "n": "n", "yes": "yes", "https://x/y": "url", "gone": "gone"},
        "ListClaimMappings": {"/org/groups/0": "first", "one": "one", "none": "none"},
    });
    let payload = json!({
        "exp": 2000, "n": 7, "yes": true, "https://x/y": "z", "one": "a",
        "org": {"team": "ops", "groups": [["a", 2], "b"]},
    });
    let expected = claims(
        &[("team", "ops"), ("n", "7"), ("yes", "true"), ("url", "z")],
        &[("first", &["a", "2"]), ("one", &["a"])],
    );
    assert_eq!(verify(&own(mappings), &sign(&payload), at(1990)), Ok(Claims { subject: String::new(), ..expected }));
    let single = own(json!({"ClaimMappings": {"org": "org"}}));
    assert!(verify(&single, &sign(&payload), at(1990)).unwrap_err().contains("'org'"));
}

#[test]
fn configurations_that_cannot_work_are_refused() {
    assert_eq!(check_config(&config(json!({}))), Ok(()));
    assert_eq!(check_config(&config(json!({"JWTSupportedAlgs": null, "OIDCDiscoveryURL": ""}))), Ok(()));
    let one_of = "exactly one of 'JWTValidationPubKeys', 'JWKSURL', or 'OIDCDiscoveryURL' must be set for type \"jwt\"";
    let bad_key = "error parsing public key JWTValidationPubKeys[0]: ";
    let keys = |name: &str| json!({"JWTValidationPubKeys": [known("keys", name)]});
    let table = [
        (json!({"JWTValidationPubKeys": []}), one_of),
        (json!({"JWKSURL": "https://x"}), one_of),
        (json!({"JWKSCACert": "x"}), "'JWKSCACert' should not be set unless 'JWKSURL' is set"),
        (
            json!({"JWTValidationPubKeys": [], "JWKSURL": "https://x", "JWKSCACert": "x"}),
            "error checking JWKSCACert: it has no certificate",
        ),
        (json!({"JWTValidationPubKeys": ["junk"]}), bad_key),
        (keys("ec"), "it is a private key"),
        (keys("short.pub"), "2048 bits"),
        (keys("p521.pub"), "P-256"),
        (json!({"JWTSupportedAlgs": ["none"]}), "Invalid supported algorithm: none"),
        (json!({"ClaimMappings": {"a": "x", "b": "x"}}), "ClaimMappings contains multiple mappings for key \"x\""),
        (json!({"ListClaimMappings": {"a": "x", "b": "x"}}), "ListClaimMappings contains multiple mappings"),
        (json!({"ClaimMappings": ["a"]}), "ClaimMappings must map claims to names"),
        (json!({"BoundIssuer": ["a"]}), "BoundIssuer must be a text"),
        (json!({"ExpirationLeeway": "soon"}), "ExpirationLeeway: "),
        (json!({"BoundSubject": "x"}), "invalid keys: BoundSubject"),
    ];
    for (changes, problem) in table {
        let refused = check_config(&config(changes.clone())).unwrap_err();
        assert!(refused.contains(problem) && !refused.contains("BEGIN"), "{changes}: {refused}");
    }
}

#[test]
fn names_are_made_of_claims() {
    let claims = claims(&[("team", "ops"), ("who", "Alice")], &[("groups", &["dev"])]);
    let method = JwtConfig::read(&config(json!({}))).unwrap();
    let bind_name = |template, claims| method.bind_name(template, claims);
    for (template, name) in
        [("web", "web"), ("${value.team}-svc", "ops-svc"), ("a-${ value.team }-${value.who}", "a-ops-alice")]
    {
        assert_eq!(bind_name(template, &claims).as_deref(), Ok(name));
        assert_eq!(check_binding(&config(json!({})), template, "").map(drop), Ok(()));
    }
    for (template, problem) in [
        ("${value.none}", "invalid BindName: 1:3: unknown variable accessed: value.none"),
        ("é\na-${ list.groups}", "invalid BindName (besides"),
        ("a-${ list.groups}", "invalid BindName: 1:6: unknown variable accessed: list.groups"),
        ("${value.team", "invalid BindName: parse error: a ${ has no }"),
        ("${}", "invalid BindName: parse error: "),
        ("${upper(value.team)}", "invalid BindName: parse error: "),
        ("a b", "invalid BindName ("),
        ("$${value.team}", "invalid BindName ("),
    ] {
        let refused = check_binding(&config(json!({})), template, "").unwrap_err();
        assert!(refused.starts_with(problem), "{refused}");
    }
    assert_eq!(bind_name("${value.none}", &claims), Err("1:3: unknown variable accessed: value.none".into()));
}

#[test]
fn selectors_ask_for_claims() {
    let claims = claims(&[("team", "ops"), ("who", "")], &[("groups", &["dev", "night"]), ("none", &[])]);
    for (selector, fits) in [
        ("", true),
        ("value.team==ops", true),
        ("value.team==other", false),
        ("value.who==\"\" and value.team matches \"^o\"", true),
        ("\"night\" in list.groups", true),
        ("\"day\" in list.groups or day in list.unknown", false),
        ("list.groups is not empty and list.none is empty and list.unknown is empty", true),
        ("list.groups not contains dev", false),
        ("groups in list and team in value", true),
    ] {
        assert_eq!(selector_matches(selector, &claims), Ok(fits), "{selector}");
        assert_eq!(check_binding(&config(json!({})), "web", selector).as_deref(), Ok("web"), "{selector}");
    }
    for selector in ["foo==a", "list.groups==dev", "value.team is empty", "list.groups.x is empty", "value.team=="] {
        let refused = check_binding(&config(json!({})), "web", selector).unwrap_err();
        assert!(refused.starts_with("Selector is invalid: "), "{refused}");
        assert!(selector_matches(selector, &claims).is_err(), "{selector}");
    }
}

#[test]
fn published_keys_are_chosen_by_their_id() {
    let (x, y) = ("x", "y");
    let jwk = |id: &str, coordinates: &Value| {
        let mut key = json!({"kty": "EC", "crv": "P-256", "use": "sig", "kid": id});
        key.as_object_mut().unwrap().extend(coordinates.as_object().unwrap().clone());
        key
    };
    let own = published_point();
    let other = json!({x: own[y], y: own[x]});
    let set = |keys: Value| KeySet::parse(json!({"keys": keys}).to_string().as_bytes());
    let config = json!({"JWKSURL": "https://x", "JWTSupportedAlgs": ["ES256"]});
    let config = JwtConfig::read(config.as_object().unwrap()).unwrap();
    let key = EncodingKey::from_ec_pem(known("keys", "ec").as_bytes()).unwrap();
    let token = |kid: Option<&str>| {
        let head = Header { kid: kid.map(str::to_owned), ..Header::new(Algorithm::ES256) };
        jsonwebtoken::encode(&head, &json!({"iat": TODAY}), &key).unwrap()
    };
    let keys = set(json!([{"kty": "oct", "k": "AAAA"}, {"kty": "new"}, jwk("a", &other), jwk("b", &own)])).unwrap();
    for (kid, is_accepted) in [(Some("b"), true), (None, true), (Some("a"), false), (Some("c"), false)] {
        let verified = config.verify(Some(&keys), &token(kid), at(TODAY));
        let expected = if is_accepted { Ok(Claims::default()) } else { Err(JwtError::UnknownKey) };
        assert_eq!(verified, expected, "{kid:?}");
    }
    for without_keys in [json!([]), json!([{"kty": "oct", "k": "AAAA"}])] {
        assert!(set(without_keys.clone()).unwrap().is_empty(), "{without_keys}");
    }
    assert!(set(json!("x")).is_err());
}

/// The coordinates of the public key that the tests sign with.
fn published_point() -> Value {
    let pem = known("keys", "ec.pub");
    let base64: String = pem.lines().filter(|line| !line.starts_with('-')).collect();
    let der = base64::prelude::BASE64_STANDARD.decode(base64).unwrap();
    let (x, y) = der[der.len() - 64..].split_at(32);
    json!({"x": BASE64.encode(x), "y": BASE64.encode(y)})
}

#[test]
fn the_discovery_document_is_of_the_issuer() {
    let config = json!({"OIDCDiscoveryURL": "https://id.example/"});
    let config = JwtConfig::read(config.as_object().unwrap()).unwrap();
    let server = config.key_server().unwrap();
    assert_eq!(server.discovery_url().unwrap(), "https://id.example/.well-known/openid-configuration");
    let document = |issuer: &str| json!({"issuer": issuer, "jwks_uri": "https://id.example/keys"}).to_string();
    assert_eq!(server.key_set_url(document("https://id.example/").as_bytes()).unwrap(), "https://id.example/keys");
    for wrong in [document("https://id.example"), "{}".to_owned(), String::new()] {
        assert!(server.key_set_url(wrong.as_bytes()).is_err(), "{wrong}");
    }
}
