//! Mirrors the keys below a prefix. They belong to one side, and the other is made equal, whatever was written there. Pure.

use std::collections::HashMap;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use serde_json::json;
use usher_client::kv_pair::ApiKvPair;

use super::MirrorPlan;

/// Plans the operations that make `to` equal to `from`.
pub fn plan(from: &[ApiKvPair], to: &[ApiKvPair]) -> MirrorPlan {
    let existing: HashMap<&str, &ApiKvPair> = to.iter().map(|pair| (&*pair.key, pair)).collect();
    let wanted: HashMap<&str, &ApiKvPair> = from.iter().map(|pair| (&*pair.key, pair)).collect();
    let equal = |one: &ApiKvPair, other: &ApiKvPair| one.value == other.value && one.flags == other.flags;
    let new = from.iter().filter(|pair| !existing.get(&*pair.key).is_some_and(|known| equal(pair, known)));
    let set = new.map(|pair| {
        let value = BASE64_STANDARD.encode(&pair.value);
        vec![json!({"KV": {"Verb": "set", "Key": pair.key, "Value": value, "Flags": pair.flags}})]
    });
    let gone = to.iter().filter(|pair| !wanted.contains_key(&*pair.key));
    let count = gone.clone().count();
    let doubt = (count > to.len() / 2).then(|| {
        format!(
            "nothing is written, because {count} of its {} keys would be deleted. Check the direction, the address and the \
             token. If they are right, delete these keys there yourself",
            to.len()
        )
    });
    let deleted = gone.map(|pair| vec![json!({"KV": {"Verb": "delete", "Key": pair.key}})]);
    MirrorPlan { operation_groups: set.chain(deleted).collect(), mirrored: from.len(), shared: 0, doubt }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_side_is_made_as_the_other() {
        let pair = |key: &str, value: &str, flags| ApiKvPair {
            key: key.into(),
            value: value.into(),
            flags,
            ..ApiKvPair::default()
        };
        let from = [pair("a", "1", 0), pair("b", "2", 7), pair("c", "3", 0)];
        let to = [pair("a", "1", 0), pair("b", "2", 0), pair("d", "4", 0)];
        let expected = json!([
            [{"KV": {"Verb": "set", "Key": "b", "Value": "Mg==", "Flags": 7}}],
            [{"KV": {"Verb": "set", "Key": "c", "Value": "Mw==", "Flags": 0}}],
            [{"KV": {"Verb": "delete", "Key": "d"}}],
        ]);
        assert_eq!(json!(plan(&from, &to).operation_groups), expected);
        assert_eq!([&from[..], &from[..1], &[]].map(|from| plan(from, &to).doubt.is_some()), [false, true, true]);
        assert!(plan(&from, &from).operation_groups.is_empty());
    }
}
