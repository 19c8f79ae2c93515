//! `usher kv put`.

use std::process::ExitCode;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use usher_client::ApiClient;
use usher_syntax::{has_byte_order_mark, values::go_uint};

use super::{KvFlags, cas_index, check_key, too_many_arguments};
use crate::{
    commands::{
        data_arg,
        error::{CommandError, ErrorContext},
    },
    output::Output,
};

/// Write a key
///
/// The data is the argument itself, the content of a file (@file) or standard
/// input (-). Without data the value is empty. Everything after the key is data,
/// even if it begins with a dash.
///
/// Examples:
///     usher kv put config/web/port 8080
///     usher kv put certificates/web @web.pem
///     usher kv put -cas -modify-index=844 config/web/port 8081
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment, override_usage = "usher kv put [OPTIONS] KEY [DATA]")]
pub struct Args {
    /// Write only if the key has not changed since the index in -modify-index.
    #[arg(long)]
    cas: bool,
    /// Expected modify index, as shown by 'usher kv get -detailed'.
    #[arg(long, value_name = "index", value_parser = go_uint, default_value = "0", hide_default_value = true)]
    modify_index: u64,
    /// Lock the key for the session in -session, unless another session holds it.
    #[arg(long)]
    acquire: bool,
    /// Release the lock of the session in -session.
    #[arg(long)]
    release: bool,
    /// ID of a session, for -acquire and -release.
    #[arg(long, value_name = "id", default_value = "", hide_default_value = true)]
    session: String,
    /// Application-defined number to store with the value.
    #[arg(long, value_name = "number", value_parser = go_uint, default_value = "0", hide_default_value = true)]
    flags: u64,
    /// Decode the data from base64 before writing it.
    #[arg(long)]
    base64: bool,
    /// Key and data.
    #[arg(last = true, value_name = "key")]
    words: Vec<String>,
    #[command(flatten)]
    pub(super) kv: KvFlags,
}

/// Condition of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum WriteMode {
    Unconditional,
    CheckAndSet(u64),
    Acquire,
    Release,
}

pub async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let (key, word) = match args.words.as_slice() {
        [] => return Err(CommandError::Usage("Error! Missing KEY argument".into())),
        [key] => (key, ""),
        [key, word] => (key, word.as_str()),
        more => return Err(too_many_arguments("1 or 2", more.len())),
    };
    let mode = write_mode(args)?;
    let value = value(args, word)?;
    if has_byte_order_mark(&value) {
        out.problem(
            "Note: the value begins with a byte-order mark, as Windows writes it, and is stored as it is. If \
             applications expect plain text, save it as UTF-8 without a mark.",
        );
    }
    let failed = "Error! Failed writing data";
    check_key(key).map_err(|problem| CommandError::Usage(format!("{failed}: {problem}")))?;
    let request = args.kv.write_request(client, key);
    let request = if args.flags == 0 { request } else { request.with("flags", &args.flags.to_string()) };
    let request = match mode {
        WriteMode::Unconditional => request,
        WriteMode::CheckAndSet(index) => request.with("cas", &index.to_string()),
        WriteMode::Acquire => request.with("acquire", &args.session),
        WriteMode::Release => request.with("release", &args.session),
    };
    let done: bool = client.put_bytes(request, Bytes::from(value)).await.context(failed)?;
    let message = match (mode, done) {
        (WriteMode::CheckAndSet(_), false) => Err(format!("Error! Did not write to {key}: CAS failed")),
        (WriteMode::Unconditional, false) => Err(format!("Error! Did not write to {key}")),
        (WriteMode::Acquire, false) => Err("Error! Did not acquire lock".to_owned()),
        (WriteMode::Release, false) => Err("Error! Did not release lock".to_owned()),
        (WriteMode::Unconditional | WriteMode::CheckAndSet(_), true) => Ok(format!("Success! Data written to: {key}")),
        (WriteMode::Acquire, true) => Ok(format!("Success! Lock acquired on: {key}")),
        (WriteMode::Release, true) => Ok(format!("Success! Lock released on: {key}")),
    };
    out.line(message.map_err(CommandError::Other)?)?;
    Ok(ExitCode::SUCCESS)
}

fn write_mode(args: &Args) -> Result<WriteMode, CommandError> {
    if (args.acquire || args.release) && args.session.is_empty() {
        return Err(CommandError::Usage("Error! Missing -session (required with -acquire and -release)".into()));
    }
    Ok(match cas_index(args.cas, args.modify_index)? {
        Some(index) => WriteMode::CheckAndSet(index),
        None if args.acquire => WriteMode::Acquire,
        None if args.release => WriteMode::Release,
        None => WriteMode::Unconditional,
    })
}

fn value(args: &Args, word: &str) -> Result<Vec<u8>, CommandError> {
    let value = data_arg::load(word)?;
    if !args.base64 {
        return Ok(value);
    }
    let failed = |problem: String| CommandError::Usage(format!("Error! Cannot base 64 decode data: {problem}"));
    let text = usher_syntax::decode_text(&value).map_err(|problem| failed(problem.to_string()))?;
    BASE64_STANDARD.decode(usher_syntax::without_line_ends(&text)).map_err(|error| failed(error.to_string()))
}
