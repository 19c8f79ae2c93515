//! Parses and validates the configuration of an auth method of type `jwt`. Its fields and most error texts are
//! Consul's.

use std::{str::FromStr, time::Duration};

use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey};
use serde_json::{Map, Value};
use usher_net::tls::pem;
use usher_syntax::duration;

use super::KeyServer;

const KEYS: &str = "JWTValidationPubKeys";
const KEY_SERVER: &str = "JWKSURL";
const DISCOVERY: &str = "OIDCDiscoveryURL";
/// Fields with a CA certificate, each with the field of the server that it is for.
const AUTHORITIES: [(&str, &str); 2] = [("JWKSCACert", KEY_SERVER), ("OIDCDiscoveryCACert", DISCOVERY)];
/// Longest address of a key server, in bytes.
const MAX_URL_SIZE: usize = 2048;
/// All known fields.
const FIELDS: [&str; 13] = [
    KEYS,
    KEY_SERVER,
    DISCOVERY,
    "JWKSCACert",
    "OIDCDiscoveryCACert",
    "JWTSupportedAlgs",
    "BoundIssuer",
    "BoundAudiences",
    "ClaimMappings",
    "ListClaimMappings",
    "ExpirationLeeway",
    "NotBeforeLeeway",
    "ClockSkewLeeway",
];
/// Default of `ExpirationLeeway` and `NotBeforeLeeway`.
const DEFAULT_LEEWAY: Duration = Duration::from_secs(150);
/// Default of `ClockSkewLeeway`.
const DEFAULT_SKEW: Duration = Duration::from_secs(60);
/// Length in bytes of the shortest RSA key that is accepted (2048 bits).
const MIN_RSA_KEY_SIZE: usize = 256;
/// Length in bytes of a point on P-256 and on P-384.
const EC_POINT_SIZES: [usize; 2] = [65, 97];

/// The configuration of an auth method: the requirements for tokens, and the claims to read.
#[derive(Debug)]
pub(crate) struct JwtConfig {
    /// Public keys, one of which must have signed the token; none if the issuer publishes them.
    pub(super) keys: Vec<DecodingKey>,
    /// The place where the issuer publishes its keys.
    pub(super) key_server: Option<KeyServer>,
    pub(super) algorithms: Vec<Algorithm>,
    /// The required issuer; empty for any.
    pub(super) issuer: String,
    /// Accepted audiences; the token must name one of them.
    pub(super) audiences: Vec<String>,
    /// Single-valued claims, each with its name in binding rules.
    pub(super) claim_mappings: Vec<(String, String)>,
    /// List claims, each with its name in binding rules.
    pub(super) list_claim_mappings: Vec<(String, String)>,
    /// Without `exp`, a token is valid for this long after `iat` or `nbf`, whichever is later.
    pub(super) expiration_leeway: Duration,
    /// Without `nbf` and `iat`, a token is valid from this long before its end.
    pub(super) not_before_leeway: Duration,
    /// Tolerated difference between clocks.
    pub(super) clock_skew_leeway: Duration,
}

impl JwtConfig {
    /// Reads and validates a configuration. The case of field names is ignored.
    pub(crate) fn read(config: &Map<String, Value>) -> Result<Self, String> {
        let fields = ConfigFields::of(config)?;
        let keys = fields.strings(KEYS)?;
        let key_server = fields.string(KEY_SERVER)?;
        let discovery = fields.string(DISCOVERY)?;
        let sources = [!keys.is_empty(), !key_server.is_empty(), !discovery.is_empty()];
        if sources.into_iter().filter(|given| *given).count() != 1 {
            return Err(format!(
                "exactly one of '{KEYS}', '{KEY_SERVER}', or '{DISCOVERY}' must be set for type \"jwt\""
            ));
        }
        let mut authorities = String::new();
        for (authority, server) in AUTHORITIES {
            let given = fields.string(authority)?;
            if given.is_empty() {
                continue;
            }
            if fields.string(server)?.is_empty() {
                return Err(format!("'{authority}' should not be set unless '{server}' is set"));
            }
            pem::certificates_in(&given).map_err(|error| format!("error checking {authority}: {error}"))?;
            authorities = given;
        }
        let is_issuer = key_server.is_empty();
        let url = if is_issuer { discovery } else { key_server };
        if url.len() > MAX_URL_SIZE {
            return Err(format!("the address of the keys is longer than {MAX_URL_SIZE} bytes"));
        }
        Ok(Self {
            key_server: (!url.is_empty()).then_some(KeyServer { url, authorities, is_issuer }),
            keys: keys.iter().enumerate().map(|(index, pem)| key(index, pem)).collect::<Result<_, _>>()?,
            algorithms: algorithms(&fields.strings("JWTSupportedAlgs")?, keys.is_empty())?,
            issuer: fields.string("BoundIssuer")?,
            audiences: fields.strings("BoundAudiences")?,
            claim_mappings: fields.mappings("ClaimMappings")?,
            list_claim_mappings: fields.mappings("ListClaimMappings")?,
            expiration_leeway: fields.leeway("ExpirationLeeway", DEFAULT_LEEWAY)?,
            not_before_leeway: fields.leeway("NotBeforeLeeway", DEFAULT_LEEWAY)?,
            clock_skew_leeway: fields.leeway("ClockSkewLeeway", DEFAULT_SKEW)?,
        })
    }
}

fn key(index: usize, pem: &str) -> Result<DecodingKey, String> {
    let wrong = |problem: &str| format!("error parsing public key {KEYS}[{index}]: {problem}");
    if pem.contains("PRIVATE KEY") {
        return Err(wrong("it is a private key, which must stay with the issuer; give the public key"));
    }
    let pem = pem.as_bytes();
    let key = DecodingKey::from_rsa_pem(pem)
        .or_else(|_| DecodingKey::from_ec_pem(pem))
        .or_else(|_| DecodingKey::from_ed_pem(pem))
        .map_err(|_| wrong("data does not contain any valid RSA, ECDSA, or ED25519 public keys"))?;
    match (key.family(), key.try_get_as_bytes().map_or(0, <[u8]>::len)) {
        (AlgorithmFamily::Rsa, length) if length < MIN_RSA_KEY_SIZE => {
            Err(wrong("an RSA key needs at least 2048 bits"))
        }
        (AlgorithmFamily::Ec, length) if !EC_POINT_SIZES.contains(&length) => {
            Err(wrong("its curve is neither P-256 nor P-384"))
        }
        _ => Ok(key),
    }
}

/// Parses the algorithms. Those with a shared secret (HMAC) are refused: the key is public here.
fn algorithms(names: &[String], has_key_server: bool) -> Result<Vec<Algorithm>, String> {
    use Algorithm::{ES256, ES384, EdDSA, PS256, PS384, PS512, RS256, RS384, RS512};
    if names.is_empty() {
        // An issuer chooses its algorithms by the keys that it publishes.
        return Ok(if has_key_server {
            vec![RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384, EdDSA]
        } else {
            vec![RS256]
        });
    }
    let read = |name: &String| match Algorithm::from_str(name) {
        Ok(algorithm) if algorithm.family() != AlgorithmFamily::Hmac => Ok(algorithm),
        _ => Err(format!(
            "Invalid supported algorithm: {name} (there are RS256, RS384, RS512, PS256, PS384, PS512, ES256, ES384, EdDSA)"
        )),
    };
    names.iter().map(read).collect()
}

/// The given fields with their canonical names.
struct ConfigFields<'a>(Vec<(&'static str, &'a Value)>);

impl<'a> ConfigFields<'a> {
    fn of(config: &'a Map<String, Value>) -> Result<Self, String> {
        let mut known: Vec<(&'static str, &'a Value)> = Vec::new();
        let mut unknown = Vec::new();
        for (given, value) in config {
            let field = FIELDS.into_iter().find(|field| field.eq_ignore_ascii_case(given));
            match field.filter(|field| known.iter().all(|(taken, _)| taken != field)) {
                Some(field) => known.push((field, value)),
                None => unknown.push(given.as_str()),
            }
        }
        if unknown.is_empty() {
            return Ok(Self(known));
        }
        let known = FIELDS.join(", ");
        Err(format!("error decoding config: invalid keys: {} (there are {known}, each once)", unknown.join(", ")))
    }

    /// The value of a field; `null` counts as absent.
    fn get(&self, name: &str) -> Option<&'a Value> {
        self.0.iter().find(|(field, value)| *field == name && !value.is_null()).map(|(_, value)| *value)
    }

    fn string(&self, name: &str) -> Result<String, String> {
        self.get(name).map_or(Some(String::new()), string).ok_or_else(|| format!("{name} must be a text"))
    }

    /// A list of strings, or a single one. `{}` is an empty list.
    fn strings(&self, name: &str) -> Result<Vec<String>, String> {
        let strings: Option<Vec<String>> = match self.get(name) {
            Some(Value::Object(empty)) if empty.is_empty() => Some(Vec::new()),
            given => items(given).iter().map(string).collect(),
        };
        strings.ok_or_else(|| format!("{name} must be a list of strings"))
    }

    /// An object, or a list of them, which is how HCL's blocks become JSON.
    fn mappings(&self, name: &str) -> Result<Vec<(String, String)>, String> {
        let wrong = || format!("{name} must map claims to names");
        let mut mappings: Vec<(String, String)> = Vec::new();
        for object in items(self.get(name)) {
            for (claim, name_of_claim) in object.as_object().ok_or_else(wrong)? {
                let known = string(name_of_claim).ok_or_else(wrong)?;
                if mappings.iter().any(|(_, taken)| *taken == known) {
                    return Err(format!("{name} contains multiple mappings for key \"{known}\""));
                }
                mappings.push((claim.clone(), known));
            }
        }
        Ok(mappings)
    }

    /// A duration, or a number of nanoseconds. 0 means the default, and a negative value no leeway.
    fn leeway(&self, name: &str, default: Duration) -> Result<Duration, String> {
        let nanoseconds = match self.get(name) {
            None => 0,
            Some(Value::String(text)) if text.is_empty() => 0,
            Some(Value::String(text)) => duration::parse(text).map_err(|error| format!("{name}: {error}"))?,
            Some(value) => value.as_i64().ok_or_else(|| format!("{name} must be a duration, such as \"30s\""))?,
        };
        Ok(if nanoseconds == 0 { default } else { duration::from_nanos(nanoseconds) })
    }
}

/// The items of a list, or a single value as the only one.
fn items(value: Option<&Value>) -> &[Value] {
    match value {
        None => &[],
        Some(Value::Array(items)) => items,
        Some(single) => std::slice::from_ref(single),
    }
}

/// A value where a string is expected. As in Consul a number counts as its digits, and `null` as empty.
fn string(value: &Value) -> Option<String> {
    match value {
        Value::Null => Some(String::new()),
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        Value::Bool(_) | Value::Array(_) | Value::Object(_) => None,
    }
}
