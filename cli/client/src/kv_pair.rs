//! A pair of the key-value store, as in the API. Pure.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use usher_model::api::or_empty;

/// A key with its value (`/v1/kv`). The fields have the order in which Consul's watches print them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ApiKvPair {
    pub key: String,
    pub create_index: u64,
    /// Raft index of its last change.
    pub modify_index: u64,
    /// Number of times it was locked.
    pub lock_index: u64,
    /// A number for free use by clients.
    pub flags: u64,
    /// The value. In JSON it is base64, or `null` if it is empty.
    #[serde(deserialize_with = "decoded", serialize_with = "encoded")]
    pub value: Vec<u8>,
    /// ID of the session that holds the lock. Empty for none.
    #[serde(deserialize_with = "or_empty")]
    pub session: String,
}

/// Removes a leading slash, because keys seldom begin with one. A key that does is typed with two.
pub fn strip_leading_slash(key: &str) -> &str {
    key.trim_prefix('/')
}

fn decoded<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
    let text: String = or_empty(deserializer)?;
    BASE64_STANDARD.decode(text).map_err(D::Error::custom)
}

fn encoded<S: Serializer>(value: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    match value {
        [] => serializer.serialize_none(),
        value => serializer.serialize_str(&BASE64_STANDARD.encode(value)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pairs_are_read_and_written() {
        let text =
            r#"{"LockIndex":1,"Key":"a","Flags":18446744073709551615,"Value":"AP8=","CreateIndex":3,"ModifyIndex":4}"#;
        let pair: ApiKvPair = serde_json::from_str(text).unwrap();
        assert_eq!((pair.value.as_slice(), pair.flags, pair.session.as_str()), (&[0, 255][..], u64::MAX, ""));
        let json = serde_json::to_string(&ApiKvPair { value: Vec::new(), flags: 7, ..pair }).unwrap();
        let expected =
            r#"{"Key":"a","CreateIndex":3,"ModifyIndex":4,"LockIndex":1,"Flags":7,"Value":null,"Session":""}"#;
        assert_eq!(json, expected);
        assert!(serde_json::from_str::<ApiKvPair>(r#"{"Value":"!"}"#).is_err());
    }
}
