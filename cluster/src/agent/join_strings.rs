//! Keeps the gossip key in this server's join strings current.
//!
//! A server that was started with `-secure` has strings for further agents in its data directory: JSON in base64, with
//! the gossip key in `encrypt`. They are written at the start, and the key may be changed later.

use std::{fs, io, path::Path, sync::Arc};

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use serde_json::{Map, Value};
use usher_gossip::Keyring;
use usher_platform::datadir::write_atomically;

/// The files, in the folder `secure` of the data directory.
const FILES: [&str; 2] = ["secure/join-servers", "secure/join-clients"];

/// Writes the primary key into the join strings now and after each change, until the future is dropped.
pub(super) async fn maintain_join_strings(data_dir: Arc<Path>, keyring: Arc<Keyring>) {
    let mut changes = keyring.watch_changes();
    loop {
        if let Some(key) = keyring.primary_key() {
            let data_dir = data_dir.clone();
            let updated = usher_platform::blocking::run(move || {
                FILES.iter().try_for_each(|file| update_file(&data_dir.join(file), &key))
            });
            if let Err(error) = updated.await.and_then(|updated| updated) {
                tracing::warn!(target: "agent", %error, "The join strings have an older gossip key");
            }
        }
        if changes.changed().await.is_err() {
            return;
        }
    }
}

/// Replaces the key in the join string of a file. Leaves a missing file, and one with anything else.
fn update_file(path: &Path, key: &str) -> io::Result<()> {
    let given = match fs::read_to_string(path) {
        Ok(given) => given,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
    };
    match with_key(&given, key) {
        Some(current) => write_atomically(path, current.as_bytes()),
        None => Ok(()),
    }
}

/// The join string with another key; `None` if it has this one, or is none.
fn with_key(given: &str, key: &str) -> Option<String> {
    let bytes = BASE64_URL_SAFE_NO_PAD.decode(given.trim()).ok()?;
    let mut bundle: Map<String, Value> = serde_json::from_slice(&bytes).ok()?;
    let encrypt = bundle.get_mut("encrypt").filter(|encrypt| encrypt.as_str() != Some(key))?;
    *encrypt = key.into();
    Some(BASE64_URL_SAFE_NO_PAD.encode(Value::Object(bundle).to_string()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_key_is_replaced() {
        let text = |key: &str| BASE64_URL_SAFE_NO_PAD.encode(json!({"join": ["a:1"], "encrypt": key}).to_string());
        let changed = with_key(&format!("{}\n", text("old")), "new").unwrap();
        let bundle: Value = serde_json::from_slice(&BASE64_URL_SAFE_NO_PAD.decode(changed).unwrap()).unwrap();
        assert_eq!(bundle, json!({"join": ["a:1"], "encrypt": "new"}));
        for given in [text("new").as_str(), "", "no string", "e30"] {
            assert_eq!(with_key(given, "new"), None, "{given}");
        }
    }
}
