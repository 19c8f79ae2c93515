//! Maps the claims of a verified token to the values and lists that binding rules use.

use std::collections::BTreeMap;

use serde_json::Value;

use super::config::JwtConfig;

/// The claims of a token, by their names in binding rules. A claim that is absent or `null` has no entry.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Claims {
    /// `sub`, for the audit log.
    pub subject: String,
    /// Claims of `ClaimMappings`.
    pub values: BTreeMap<String, String>,
    /// Claims of `ListClaimMappings`, without empty strings.
    pub lists: BTreeMap<String, Vec<String>>,
}

impl Claims {
    pub(super) fn map(config: &JwtConfig, claims: &Value) -> Result<Self, String> {
        let mut mapped = Self { subject: claims.get("sub").and_then(scalar).unwrap_or_default(), ..Self::default() };
        for (claim, name) in &config.claim_mappings {
            let Some(value) = find(claims, claim) else { continue };
            let value = scalar(value).ok_or_else(|| format!("the claim '{claim}' is not a single value"))?;
            mapped.values.insert(name.clone(), value);
        }
        for (claim, name) in &config.list_claim_mappings {
            let Some(value) = find(claims, claim) else { continue };
            let mut values = list(value).ok_or_else(|| format!("the claim '{claim}' is not a list of values"))?;
            values.retain(|value| !value.is_empty());
            mapped.lists.insert(name.clone(), values);
        }
        Ok(mapped)
    }
}

/// Finds a claim by its name, or a nested one by a JSON pointer (RFC 6901), whose indexes may have leading zeros.
fn find<'a>(claims: &'a Value, name: &str) -> Option<&'a Value> {
    let descend = |parent: &'a Value, step: &str| match parent {
        Value::Array(items) => items.get(step.parse::<usize>().ok()?),
        object => object.get(step.replace("~1", "/").replace("~0", "~")),
    };
    let found = match name.strip_prefix('/') {
        Some(path) => path.split('/').try_fold(claims, descend),
        None => claims.get(name),
    };
    found.filter(|value| !value.is_null())
}

/// A single value as a string. A number loses its fraction, unless it is beyond 64-bit integers.
fn scalar(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) if number.is_f64() => {
            let fits = number.as_f64().filter(|number| number.abs() < i64::MAX as f64);
            Some(fits.map_or_else(|| number.to_string(), |number| (number as i64).to_string()))
        }
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

/// A list of values, or a single one.
fn list(value: &Value) -> Option<Vec<String>> {
    match value {
        Value::Array(items) => items.iter().map(scalar).collect(),
        single => scalar(single).map(|text| vec![text]),
    }
}
