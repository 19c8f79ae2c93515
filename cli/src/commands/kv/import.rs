//! `usher kv import`.

use std::process::ExitCode;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use clap::builder::NonEmptyStringValueParser;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use usher_client::{ApiClient, kv_pair::ApiKvPair};
use usher_model::api::or_empty;

use super::{KvFlags, too_many_arguments};
use crate::{
    commands::{
        data_arg,
        error::{CommandError, ErrorContext},
    },
    output::{Output, progress::ProgressLine},
};

/// Import keys from JSON
///
/// Reads the JSON itself, a file (@file) or standard input (-), as written by
/// 'usher kv export' or 'consul kv export'. If any entry is invalid, nothing is
/// written. Each key is printed once it is written. If one fails, those before it
/// remain.
///
/// Examples:
///     usher kv import @config.json
///     usher kv export config/ | usher kv import -http-addr=10.0.0.1:8500 -
///     usher kv import -prefix=copies/ @config.json
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, override_usage = "usher kv import [OPTIONS] DATA")]
pub struct Args {
    /// Write the keys below this one.
    #[arg(long, value_name = "key", value_parser = NonEmptyStringValueParser::new())]
    prefix: Option<String>,
    /// Data to import.
    #[arg(last = true, value_name = "data")]
    words: Vec<String>,
    #[command(flatten)]
    pub(super) kv: KvFlags,
}

/// Limits of a transaction in every version of Consul: operations, and bytes of their keys and values.
const MAX_TXN_OPERATIONS: usize = 64;
const MAX_TXN_BYTES: usize = 256 << 10;

/// A key in the format of exports or of the API, where `null` is an empty value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
pub(super) struct ExportedPair {
    #[serde(default, alias = "Key", deserialize_with = "or_empty")]
    key: String,
    #[serde(default, alias = "Flags", deserialize_with = "or_empty")]
    flags: u64,
    /// The value in base64. It is required: a misspelt field would empty the key.
    #[serde(alias = "Value", deserialize_with = "or_empty")]
    value: String,
}

impl ExportedPair {
    pub(super) fn from_pair(pair: &ApiKvPair) -> Self {
        Self { key: pair.key.clone(), flags: pair.flags, value: BASE64_STANDARD.encode(&pair.value) }
    }

    fn value(&self) -> Result<Bytes, String> {
        let decoded = BASE64_STANDARD.decode(&self.value);
        decoded.map(Bytes::from).map_err(|error| format!("Error base 64 decoding value for key {}: {error}", self.key))
    }
}

pub async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let word = match args.words.as_slice() {
        [] => return Err(CommandError::Usage("Error! Missing DATA argument".into())),
        [word] if word.is_empty() => return Err(CommandError::Usage("Error! Empty DATA argument".into())),
        [word] => word,
        more => return Err(too_many_arguments("1", more.len())),
    };
    let mut entries = parse_entries(&data_arg::load(word)?).map_err(CommandError::Other)?;
    for entry in &mut entries {
        entry.key = prepend_prefix(args.prefix.as_deref().unwrap_or_default(), &entry.key);
    }
    let mut progress = ProgressLine::new(Some(entries.len() as u64), "keys");
    let mut remaining = entries.as_slice();
    while !remaining.is_empty() {
        let (batch, rest) = remaining.split_at(batch_length(remaining));
        // A refused transaction is repeated key by key, so that the error names the key that failed.
        if batch.len() == 1 || !import_batch(batch, args, client).await {
            for entry in batch {
                import_one(entry, args, client).await?;
                out.step(format!("Imported: {}", entry.key))?;
            }
        } else {
            batch.iter().try_for_each(|entry| out.step(format!("Imported: {}", entry.key)))?;
        }
        progress.add(batch.len() as u64);
        remaining = rest;
    }
    progress.finish();
    Ok(ExitCode::SUCCESS)
}

/// The key with `prefix` and a slash in front.
fn prepend_prefix(prefix: &str, key: &str) -> String {
    match prefix.trim_end_matches('/') {
        "" => key.to_owned(),
        prefix => format!("{prefix}/{}", key.trim_start_matches('/')),
    }
}

/// Number of entries to write in the next transaction, at least one.
fn batch_length(entries: &[ExportedPair]) -> usize {
    let size = |entry: &ExportedPair| entry.key.len() + entry.value.len();
    let sizes = entries.iter().scan(0, |sum, entry| {
        *sum += size(entry);
        Some(*sum)
    });
    sizes.take(MAX_TXN_OPERATIONS).take_while(|sum| *sum <= MAX_TXN_BYTES).count().max(1)
}

async fn import_batch(entries: &[ExportedPair], args: &Args, client: &ApiClient) -> bool {
    let set = |entry: &ExportedPair| {
        let ExportedPair { key, flags, value } = entry;
        json!({"KV": {"Verb": "set", "Key": key, "Flags": flags, "Value": value}})
    };
    let operations: Value = entries.iter().map(set).collect();
    client.put(args.kv.txn_request(client), Some(&operations)).await.is_ok()
}

async fn import_one(entry: &ExportedPair, args: &Args, client: &ApiClient) -> Result<(), CommandError> {
    let failed = format!("Error! Failed writing data for key {}", entry.key);
    let value = entry.value().map_err(CommandError::Other)?;
    let request = args.kv.write_request(client, &entry.key).with("flags", &entry.flags.to_string());
    let done: bool = client.put_bytes(request, value).await.context(&failed)?;
    done.ok_or(CommandError::Other(failed))
}

/// Parses all entries. The first invalid one is an error.
fn parse_entries(data: &[u8]) -> Result<Vec<ExportedPair>, String> {
    let text = usher_syntax::decode_text(data).map_err(|problem| format!("Cannot unmarshal data: {problem}"))?;
    let entries: Option<Vec<ExportedPair>> =
        serde_json::from_str(&text).map_err(|error| format!("Cannot unmarshal data: {error}"))?;
    let checked = entries.unwrap_or_default().into_iter().map(|mut entry| {
        entry.value = usher_syntax::without_line_ends(&entry.value);
        if entry.key.is_empty() {
            return Err("Error! Key \"\": Missing key name".to_owned());
        }
        entry.value().map(|_| entry)
    });
    checked.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_batched() {
        let entry =
            |length: usize| ExportedPair { key: "k".into(), value: "A".repeat(length), ..ExportedPair::default() };
        assert_eq!(batch_length(&vec![entry(4); 100]), MAX_TXN_OPERATIONS);
        assert_eq!(batch_length(&[entry(4), entry(4), entry(MAX_TXN_BYTES), entry(4)]), 2);
        assert_eq!(batch_length(&[entry(MAX_TXN_BYTES), entry(4)]), 1);
    }

    #[test]
    fn prefixes_are_prepended() {
        for (prefix, key, expected) in [("", "/a", "/a"), ("x", "a/", "x/a/"), ("x/y//", "/a", "x/y/a")] {
            assert_eq!(prepend_prefix(prefix, key), expected);
        }
    }

    #[test]
    fn one_invalid_entry_refuses_all() {
        let good = br#"[{"key":"a","flags":7,"value":"aGVsbG8="},{"Key":"/b/","x":1,"Flags":null,"Value":null},
            {"key":"c","value":"aGVs\r\nbG8=\n"}]"#;
        let read: Vec<_> =
            parse_entries(good).unwrap().into_iter().map(|it| (it.value().unwrap(), it.key, it.flags)).collect();
        let hello = Bytes::from_static(b"hello");
        assert_eq!(read, [(hello.clone(), "a".into(), 7), (Bytes::new(), "/b/".into(), 0), (hello, "c".into(), 0)]);
        assert_eq!(parse_entries(b"null"), Ok(Vec::new()));
        let table = [
            ("nojson", "Cannot unmarshal data: "),
            ("{}", "Cannot unmarshal data: "),
            ("[null]", "Cannot unmarshal data: "),
            (r#"[{"key":"a","value":""},{"value":"YQ=="}]"#, "Error! Key \"\": Missing key name"),
            (r#"[{"key":"a","value":""},{"key":"c","value":"!!"}]"#, "Error base 64 decoding value for key c: "),
        ];
        for (text, expected) in table {
            let error = parse_entries(text.as_bytes()).unwrap_err();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
