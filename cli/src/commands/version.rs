//! `usher version`: prints the version. Sends no request.

use std::process::ExitCode;

use serde::Serialize;
use serde_json::ser::{PrettyFormatter, Serializer};
use usher_gossip::membership::API_VERSION;

use super::CommandError;
use crate::output::Output;

/// Version of this program.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Versions of Consul's agent protocol that are reported to members.
const PROTOCOL: ProtocolVersions = ProtocolVersions { default: 2, min: 2, max: 3 };

/// Print the version
///
/// Examples:
///     usher version
///     usher version -format=json
#[derive(clap::Args, Debug, Default)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// Output format: pretty or json.
    #[arg(long, value_name = "format", default_value = "pretty")]
    format: String,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Version {
    version: &'static str,
    consul_version: &'static str,
    revision: &'static str,
    prerelease: &'static str,
    #[serde(rename = "RPC")]
    rpc: ProtocolVersions,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ProtocolVersions {
    default: u8,
    min: u8,
    max: u8,
}

pub fn run(args: &Args, out: &mut Output) -> Result<ExitCode, CommandError> {
    match args.format.as_str() {
        // Empty for `usher -version`, which has no format.
        "pretty" | "" => out.line(pretty())?,
        "json" => out.line(json()?)?,
        other => return Err(CommandError::Usage(format!("Unknown format: {other}"))),
    }
    Ok(ExitCode::SUCCESS)
}

fn pretty() -> String {
    let ProtocolVersions { default, min, max } = PROTOCOL;
    format!(
        "Usher v{VERSION}\nAPI of Consul v{API_VERSION}\n\
         Protocol {default} spoken by default, understands {min} to {max}\n"
    )
}

fn json() -> Result<String, CommandError> {
    let version =
        Version { version: VERSION, consul_version: API_VERSION, revision: "", prerelease: "", rpc: PROTOCOL };
    let mut text = Vec::new();
    let failed = |error: serde_json::Error| CommandError::Other(format!("cannot write the version: {error}"));
    version
        .serialize(&mut Serializer::with_formatter(&mut text, PrettyFormatter::with_indent(b"   ")))
        .map_err(failed)?;
    Ok(String::from_utf8_lossy_owned(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts() {
        assert!(pretty().starts_with("Usher v0."));
        let value: serde_json::Value = serde_json::from_str(&json().unwrap()).unwrap();
        assert_eq!((&value["Version"], &value["ConsulVersion"]), (&VERSION.into(), &API_VERSION.into()));
        assert_eq!(value["RPC"]["Max"], 3);
    }
}
