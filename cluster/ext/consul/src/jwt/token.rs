//! Verifies a token: signature, times, issuer and audience. Then maps its claims.

use std::time::{Duration, SystemTime};

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use jsonwebtoken::{Algorithm, crypto};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::Value;
use usher_platform::clock;

use super::{Claims, JwtError, KeySet, config::JwtConfig, unique_names::UniqueNames};

const NOT_SIGNED: &str = "this is not a signed JSON web token";

/// The header fields that are used.
#[derive(Deserialize)]
struct JwtHeader {
    alg: String,
    /// ID of the key among those that the issuer publishes. Configured keys have none, and all are tried.
    kid: Option<Value>,
    /// Extensions that the recipient must understand.
    crit: Option<Value>,
}

/// Verifies a token at `now`, and returns its claims.
pub(super) fn verify(
    config: &JwtConfig,
    published: Option<&KeySet>,
    token: &str,
    now: SystemTime,
) -> Result<Claims, JwtError> {
    if token.is_empty() {
        return Err("missing jwt".to_owned().into());
    }
    let claims = verify_signature(config, published, token)?;
    check_strings(&claims)?;
    check_times(config, &claims, seconds(clock::since_1970(now)))?;
    let discovered = config.key_server.as_ref().filter(|server| server.is_issuer).map(|server| &server.url);
    let mut issuers = discovered.into_iter().chain([&config.issuer]).filter(|issuer| !issuer.is_empty());
    if issuers.any(|issuer| claims.get("iss").and_then(Value::as_str) != Some(issuer)) {
        return Err("error validating claims: invalid issuer claim (iss)".to_owned().into());
    }
    let audiences = audiences(&claims)?;
    // As in Consul: with discovery, an audience is only checked if some are bound.
    if discovered.is_none() || !config.audiences.is_empty() {
        check_audience(&config.audiences, &audiences)?;
    }
    Ok(Claims::map(config, &claims)?)
}

/// Returns the claims if one of the keys has signed them.
fn verify_signature(config: &JwtConfig, published: Option<&KeySet>, token: &str) -> Result<Value, JwtError> {
    let not_signed = || NOT_SIGNED.to_owned();
    let (message, signature) = token.rsplit_once('.').ok_or_else(not_signed)?;
    let (head, claims) = message.split_once('.').ok_or_else(not_signed)?;
    let head: JwtHeader = decoded(head)?;
    if head.crit.is_some() {
        return Err("the token requires extensions (crit), which are not supported".to_owned().into());
    }
    let is_it = |algorithm: &&Algorithm| format!("{algorithm:?}") == head.alg;
    let Some(algorithm) = config.algorithms.iter().find(is_it) else {
        return Err("the token is signed with an algorithm that is not in JWTSupportedAlgs".to_owned().into());
    };
    let signs = |key| crypto::verify(signature, message.as_bytes(), key, *algorithm).unwrap_or(false);
    let key_id = head.kid.as_ref().and_then(Value::as_str);
    let mut published = published.into_iter().flat_map(|keys| keys.candidates(key_id));
    if !config.keys.iter().any(signs) && !published.any(signs) {
        return Err(JwtError::UnknownKey);
    }
    if let UniqueNames(false) = decoded(claims)? {
        return Err("the token has two claims of the same name".to_owned().into());
    }
    match decoded(claims)? {
        claims @ Value::Object(_) => Ok(claims),
        _ => Err(not_signed().into()),
    }
}

fn decoded<T: DeserializeOwned>(part: &str) -> Result<T, String> {
    let json = BASE64_URL_SAFE_NO_PAD.decode(part).map_err(|_| NOT_SIGNED)?;
    serde_json::from_slice(&json).map_err(|_| NOT_SIGNED.into())
}

/// Checks the validity period. Missing times follow from the others; at least one is required.
fn check_times(config: &JwtConfig, claims: &Value, now: i64) -> Result<(), String> {
    let issued = time(claims, "iat")?;
    let begins = time(claims, "nbf")?;
    let ends = time(claims, "exp")?;
    if (issued, begins, ends) == (0, 0, 0) {
        return Err("no issue time, notBefore, or expiration time encoded in token".into());
    }
    let last = if ends == 0 { issued.max(begins).saturating_add(seconds(config.expiration_leeway)) } else { ends };
    let first = match (begins, issued) {
        (0, 0) => last.saturating_sub(seconds(config.not_before_leeway)),
        (0, issued) => issued,
        (begins, _) => begins,
    };
    let skew = seconds(config.clock_skew_leeway);
    if now.saturating_add(skew) < first {
        return Err("error validating claims: the token is not valid yet (nbf)".into());
    }
    if now.saturating_sub(skew) > last {
        return Err("error validating claims: the token is expired (exp)".into());
    }
    if now.saturating_add(skew) < issued {
        return Err("error validating claims: the token was issued in the future (iat)".into());
    }
    Ok(())
}

/// A time in seconds since 1970; 0 if absent.
fn time(claims: &Value, name: &str) -> Result<i64, String> {
    match claims.get(name) {
        None | Some(Value::Null) => Ok(0),
        // Fractions of a second are dropped, and a number that is too large saturates.
        Some(value) => value
            .as_i64()
            .or_else(|| value.as_f64().map(|seconds| seconds as i64))
            .ok_or_else(|| format!("error validating claims: {name} is not a time")),
    }
}

fn seconds(duration: Duration) -> i64 {
    i64::try_from(duration.as_secs()).unwrap_or(i64::MAX)
}

/// Checks the types of the registered claims that are strings (RFC 7519, section 4.1). Some issuers use a numeric user ID
/// as the subject.
fn check_strings(claims: &Value) -> Result<(), String> {
    let is_mistyped = |name: &&str| match claims.get(name) {
        None | Some(Value::Null | Value::String(_)) => false,
        Some(Value::Number(_)) => *name != "sub",
        Some(_) => true,
    };
    match ["iss", "sub", "jti"].into_iter().find(is_mistyped) {
        Some(name) => Err(format!("error validating claims: {name} is not a string")),
        None => Ok(()),
    }
}

/// The claim `aud`, which is a string or a list of them.
fn audiences(claims: &Value) -> Result<Vec<&str>, String> {
    let audiences = match claims.get("aud") {
        None => Some(Vec::new()),
        Some(Value::Array(items)) => items.iter().map(Value::as_str).collect(),
        Some(single) => single.as_str().map(|audience| vec![audience]),
    };
    audiences.ok_or_else(|| "error validating claims: aud is neither a string nor a list of strings".into())
}

/// Without bound audiences a token with `aud` is refused; otherwise `aud` must contain one of them.
fn check_audience(expected: &[String], given: &[&str]) -> Result<(), String> {
    match (expected, given) {
        ([], []) => Ok(()),
        ([], _) => Err("audience claim found in JWT but no audiences are bound to the auth method".into()),
        _ if expected.iter().any(|audience| given.contains(&audience.as_str())) => Ok(()),
        _ => Err("aud claim does not match any bound audience".into()),
    }
}
