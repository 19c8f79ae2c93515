//! `usher login`: exchanges a signed token for an ACL token and stores it in a file.

use std::{
    collections::BTreeMap,
    fs,
    io::{self, Write},
    path::{Path, PathBuf},
    process::ExitCode,
};

use serde_json::json;
use tempfile::NamedTempFile;
use usher_model::api::TokenView;
use usher_net::error_text;
use usher_platform::fs::{IfExists, PRIVATE, create, sync_all};

use super::{
    CommandError,
    acl::{AclClient, AclFlags},
    catalog::KeyValue,
    data_arg,
    error::ErrorContext,
};
use crate::output::Output;

/// Exchange a JWT for an ACL token
///
/// The agent returns an ACL token, which is written to a file that only its owner
/// can read. Commands use it with -token-file or USHER_HTTP_TOKEN_FILE. 'usher
/// logout' revokes it.
///
/// Examples:
///     usher login -method=corp -bearer-token-file=corp.jwt -token-sink-file=usher.token
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// Name of the auth method.
    #[arg(long, value_name = "name", default_value = "", hide_default_value = true)]
    method: String,
    /// File with the signed token.
    #[arg(long, value_name = "file", default_value = "", hide_default_value = true)]
    bearer_token_file: String,
    /// File to write the ACL token to.
    #[arg(long, value_name = "file")]
    token_sink_file: Option<PathBuf>,
    /// Metadata for the description of the token, such as host=web1. May be given several times.
    #[arg(long, value_name = "key=value")]
    meta: Vec<KeyValue>,
    /// (not needed: the auth method has a type)
    #[arg(long, value_name = "type", hide = true)]
    r#type: Option<String>,
    #[command(flatten)]
    pub(super) acl: AclFlags,
}

pub async fn run(args: &Args, acl: &AclClient, _out: &mut Output) -> Result<ExitCode, CommandError> {
    let missing = |flag| CommandError::Usage(format!("Missing required '{flag}' flag"));
    if args.method.is_empty() {
        return Err(missing("-method"));
    }
    let path = args.token_sink_file.as_deref().filter(|path| !path.is_empty());
    let path = path.ok_or_else(|| missing("-token-sink-file"))?;
    if args.bearer_token_file.is_empty() {
        return Err(missing("-bearer-token-file"));
    }
    let bearer = data_arg::load_text(&format!("@{}", args.bearer_token_file))?;
    if bearer.trim().is_empty() {
        return Err(CommandError::Other(format!("No bearer token found in {}", args.bearer_token_file)));
    }
    // Checked before the login, because a token that cannot be written would remain valid.
    let sink = TokenSink::beside(path).map_err(|error| unwritten(path, &error))?;
    let meta: BTreeMap<&str, &str> = args.meta.iter().map(|pair| (pair.key.as_str(), pair.value.as_str())).collect();
    let body = json!({"AuthMethod": args.method, "BearerToken": bearer.trim(), "Meta": meta});
    let token: TokenView =
        acl.client.post(acl.write_request("/v1/acl/login"), &body).await.context("Error logging in")?;
    if token.secret_id.is_empty() {
        return Err(CommandError::Other("Error logging in: the agent's response has no SecretID".into()));
    }
    sink.persist(&token.secret_id).map_err(|error| unwritten(path, &error))?;
    Ok(ExitCode::SUCCESS)
}

fn unwritten(path: &Path, error: &io::Error) -> CommandError {
    CommandError::Other(format!(
        "Error writing token to file sink '{}': {}",
        path.display(),
        error_text::io_error(error)
    ))
}

/// Size of a file with a token, in any encoding. A larger one is not replaced.
const MAX_SINK_BYTES: u64 = 80;

/// A file that replaces another one once it is complete.
struct TokenSink<'a> {
    path: &'a Path,
    file: NamedTempFile,
}

impl<'a> TokenSink<'a> {
    fn beside(path: &'a Path) -> io::Result<Self> {
        // A pipe or a device, such as /dev/stdout, would be replaced by a file.
        if fs::metadata(path).is_ok_and(|known| !known.is_file()) {
            return Err(io::Error::other("it exists and is not a file"));
        }
        if fs::metadata(path).is_ok_and(|known| known.len() > MAX_SINK_BYTES) {
            return Err(io::Error::other("it exists and has other content than a token"));
        }
        let directory = path.parent().filter(|directory| !directory.is_empty()).unwrap_or(Path::new("."));
        fs::create_dir_all(directory)?;
        Ok(Self {
            path,
            file: tempfile::Builder::new().make_in(directory, |path| create(path, IfExists::Fail, PRIVATE))?,
        })
    }

    fn persist(mut self, secret: &str) -> io::Result<()> {
        self.file.write_all(secret.as_bytes())?;
        sync_all(self.file.as_file())?;
        self.file.persist(self.path).map_err(|error| error.error)?;
        Ok(())
    }
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    #[test]
    fn a_sink_is_its_owners_alone() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("new/token");
        TokenSink::beside(&path).unwrap().persist("first").unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o644)).unwrap();
        let sink = TokenSink::beside(&path).unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "first", "it is as it was until there is another");
        sink.persist("second").unwrap();
        assert_eq!(fs::read_to_string(&path).unwrap(), "second");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        drop(TokenSink::beside(&path).unwrap());
        assert_eq!(fs::read_dir(path.parent().unwrap()).unwrap().count(), 1, "nothing is left beside it");
        fs::write(&path, "key".repeat(30)).unwrap();
        assert!(TokenSink::beside(&path).is_err());
        assert!(TokenSink::beside(directory.path()).is_err() && TokenSink::beside(Path::new("/dev/null")).is_err());
    }
}
