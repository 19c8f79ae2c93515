//! `usher tls ca create`: creates a certificate authority.

use std::process::ExitCode;

use usher_net::tls::issuing;

use super::certificate_files::save;
use crate::{commands::CommandError, output::Output};

/// Create a CA for agent certificates
///
/// Writes the certificate DOMAIN-agent-ca.pem, which every agent needs, and the
/// key DOMAIN-agent-ca-key.pem, which no agent needs: keep it safe. Existing
/// files are not overwritten.
///
/// Examples:
///     usher tls ca create
///     usher tls ca create -domain=corp.example -days=3650
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// Validity in days.
    #[arg(long, value_name = "days", default_value_t = issuing::DEFAULT_DAYS)]
    days: u32,
    /// Domain of the agents.
    #[arg(long, value_name = "domain", default_value = "consul")]
    domain: String,
    /// Restrict the CA to names in the domain and localhost.
    #[arg(long)]
    name_constraint: bool,
    /// With -name-constraint: another domain for which it may sign.
    #[arg(long, value_name = "domain")]
    additional_name_constraint: Vec<String>,
}

pub(super) fn run(args: &Args, out: &mut Output) -> Result<ExitCode, CommandError> {
    if !args.additional_name_constraint.is_empty() && !args.name_constraint {
        return Err(CommandError::Usage("-additional-name-constraint needs -name-constraint".into()));
    }
    let permitted =
        [&args.domain, "localhost"].into_iter().chain(args.additional_name_constraint.iter().map(String::as_str));
    let authority = issuing::create_authority(args.days, &Vec::from_iter(permitted.filter(|_| args.name_constraint)))?;
    save(&authority, &["ca", "ca-key"].map(|suffix| format!("{}-agent-{suffix}.pem", args.domain)), out)?;
    Ok(ExitCode::SUCCESS)
}
