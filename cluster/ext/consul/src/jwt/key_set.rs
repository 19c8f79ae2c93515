//! The documents in which an issuer publishes its keys: JSON Web Key Sets (RFC 7517) and OpenID Connect discovery.

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use jsonwebtoken::{
    AlgorithmFamily, DecodingKey,
    jwk::{Jwk, PublicKeyUse},
};
use serde::Deserialize;
use serde_json::Value;

/// The place where an issuer publishes its keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KeyServer {
    /// Address of the key set, or the issuer's own.
    pub url: String,
    /// Trusted CA certificates in PEM; empty for the system's.
    pub authorities: String,
    /// Whether `url` is an issuer, whose discovery document has the address of the key set.
    pub is_issuer: bool,
}

impl KeyServer {
    /// The field of the configuration that has the address.
    pub(crate) fn setting(&self) -> &'static str {
        if self.is_issuer { "OIDCDiscoveryURL" } else { "JWKSURL" }
    }

    /// Address of the issuer's discovery document; `None` if the address of the key set is known.
    pub(crate) fn discovery_url(&self) -> Option<String> {
        self.is_issuer.then(|| format!("{}/.well-known/openid-configuration", self.url.trim_end_matches('/')))
    }

    /// Reads the address of the key set from the discovery document.
    pub(crate) fn key_set_url(&self, document: &[u8]) -> Result<String, String> {
        let DiscoveryDocument { issuer, jwks_uri } = serde_json::from_slice(document)
            .map_err(|error| format!("this is not an OpenID Connect discovery document: {error}"))?;
        if issuer != self.url {
            return Err(format!("its tokens are issued by {issuer:?}: OIDCDiscoveryURL must be exactly that"));
        }
        let has_tls = |url: &str| url.get(..6).is_some_and(|scheme| scheme.eq_ignore_ascii_case("https:"));
        if has_tls(&self.url) && !has_tls(&jwks_uri) {
            return Err(format!(
                "its keys are at {jwks_uri:?}, without HTTPS, which allows a man-in-the-middle attack"
            ));
        }
        Ok(jwks_uri)
    }
}

#[derive(Deserialize)]
struct DiscoveryDocument {
    issuer: String,
    jwks_uri: String,
}

/// The keys that an issuer has published.
#[derive(Debug)]
pub(crate) struct KeySet(Vec<PublishedKey>);

#[derive(Debug)]
struct PublishedKey {
    id: Option<String>,
    key: DecodingKey,
}

impl KeySet {
    /// Reads a key set. Keys that cannot verify signatures are left out.
    pub(crate) fn parse(document: &[u8]) -> Result<Self, String> {
        #[derive(Deserialize)]
        struct Document {
            keys: Vec<Value>,
        }
        let Document { keys } =
            serde_json::from_slice(document).map_err(|error| format!("this is not a JSON Web Key Set: {error}"))?;
        Ok(Self(keys.into_iter().filter_map(PublishedKey::read).collect()))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The keys that may have signed a token: those with the ID that it names, or all if it names none.
    pub(super) fn candidates(&self, id: Option<&str>) -> impl Iterator<Item = &DecodingKey> {
        let may_be = move |key: &&PublishedKey| id.is_none() || key.id.is_none() || key.id.as_deref() == id;
        self.0.iter().filter(may_be).map(|key| &key.key)
    }
}

impl PublishedKey {
    fn read(mut key: Value) -> Option<Self> {
        // Some libraries pad the base64, or write a zero byte before a number (RFC 7518 6.3.1.1).
        for name in ["n", "e", "x", "y"] {
            if let Some(Value::String(text)) = key.get_mut(name) {
                let bytes = BASE64_URL_SAFE_NO_PAD.decode(text.trim_end_matches('=')).ok()?;
                let zeros = bytes.iter().take_while(|byte| **byte == 0 && matches!(name, "n" | "e")).count();
                *text = BASE64_URL_SAFE_NO_PAD.encode(bytes.get(zeros..)?);
            }
        }
        let key: Jwk = serde_json::from_value(key).ok()?;
        let verifies = key.common.public_key_use != Some(PublicKeyUse::Encryption);
        let decoding_key = DecodingKey::from_jwk(&key).ok().filter(|_| verifies)?;
        // A shared secret is no public key, whoever publishes it.
        let is_public = decoding_key.family() != AlgorithmFamily::Hmac;
        is_public.then_some(Self { id: key.common.key_id, key: decoding_key })
    }
}
