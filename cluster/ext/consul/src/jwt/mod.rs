//! JSON web tokens signed by identity providers, for auth methods of type `jwt`: verifies a token and reads its claims.
//!
//! ```text
//!   Config of the method ────────────────────────► config ─┐
//!   documents of the issuer (KeyServer) ─► key_set, if any ┤
//!   bearer token ──────────────────────────────────────────┴─► token ─► claims ─► binding: names, selectors
//! ```
//!
//! Pure: the caller fetches the documents, and the time is an argument. Errors never contain parts of a token.

mod binding;
mod claims;
mod config;
mod key_set;
mod token;
mod unique_names;

use std::time::SystemTime;

use serde_json::{Map, Value};

pub(crate) use self::{
    claims::Claims,
    config::JwtConfig,
    key_set::{KeyServer, KeySet},
};

/// Reason why a token is not accepted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum JwtError {
    /// None of the keys is the one that signed it. The issuer may have published it since they were fetched.
    #[error("no known key successfully validated the token signature")]
    UnknownKey,
    #[error("{0}")]
    Invalid(String),
    /// The keys of the issuer cannot be fetched, so no token can be judged.
    #[error("{0}")]
    NoKeys(String),
}

impl From<String> for JwtError {
    fn from(reason: String) -> Self {
        Self::Invalid(reason)
    }
}

impl JwtConfig {
    /// The place where the issuer publishes its keys; `None` if the configuration has them.
    pub(crate) fn key_server(&self) -> Option<&KeyServer> {
        self.key_server.as_ref()
    }

    /// Verifies the token of a login at time `now`, and returns its claims. `published` are the keys from
    /// [`Self::key_server`], if there is one.
    pub(crate) fn verify(&self, published: Option<&KeySet>, bearer: &str, now: SystemTime) -> Result<Claims, JwtError> {
        token::verify(self, published, bearer.trim(), now)
    }

    /// Renders the name that a binding rule gives: `${value.team}-svc` becomes `ops-svc`. Claims are put in lower case,
    /// and one that the token lacks is empty. The caller checks that the name is valid for the kind of object.
    pub(crate) fn bind_name(&self, template: &str, claims: &Claims) -> Result<String, String> {
        let value = |name: &str| claims.values.get(name).map_or_default(|value| value.to_ascii_lowercase());
        binding::render_name(template, |name| self.is_mapped(name).then(|| value(name)))
    }

    fn is_mapped(&self, name: &str) -> bool {
        self.claim_mappings.iter().any(|(_, mapped)| mapped == name)
    }
}

/// Validates a binding rule of the method: `bind_name` uses mapped claims only, and the selector is valid. Returns the
/// name that the rule gives if each claim is one letter.
pub(crate) fn check_binding(config: &Map<String, Value>, bind_name: &str, selector: &str) -> Result<String, String> {
    let config = JwtConfig::read(config)?;
    binding::check_name(bind_name, |name| config.is_mapped(name))
        .map_err(|problem| format!("invalid BindName{problem}"))?;
    binding::check_selector(selector).map_err(|problem| format!("Selector is invalid: {problem}"))?;
    binding::render_name(bind_name, |_| Some("x".to_owned()))
}

/// Whether a binding rule with this selector applies to the claims. An empty selector matches all.
pub(crate) fn selector_matches(selector: &str, claims: &Claims) -> Result<bool, String> {
    binding::selector_matches(selector, claims)
}

#[cfg(test)]
mod tests;
