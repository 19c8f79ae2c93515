//! `usher tls`: creates certificates for agents, and the authority that signs them. Sends no request.

mod ca;
mod cert;
mod certificate_files;

use std::process::ExitCode;

use super::CommandError;
use crate::output::Output;

/// Create certificates for agents
///
/// One CA signs the certificates of all agents. Its key can sign any certificate: keep it on a host without an agent.
///
/// Examples:
///     usher tls ca create
///     usher tls cert create -server
///     usher tls cert create -client
#[derive(Debug, clap::Subcommand)]
#[command(verbatim_doc_comment)]
pub enum Command {
    #[command(subcommand)]
    Ca(CaCommand),
    #[command(subcommand)]
    Cert(CertCommand),
}

/// Create the CA that signs certificates
///
/// Examples:
///     usher tls ca create
#[derive(Debug, clap::Subcommand)]
#[command(verbatim_doc_comment)]
pub enum CaCommand {
    Create(ca::Args),
}

/// Create certificates signed by the CA
///
/// Examples:
///     usher tls cert create -server
#[derive(Debug, clap::Subcommand)]
#[command(verbatim_doc_comment)]
pub enum CertCommand {
    Create(cert::Args),
}

impl Command {
    pub(super) fn run(self, out: &mut Output) -> Result<ExitCode, CommandError> {
        match self {
            Self::Ca(CaCommand::Create(args)) => ca::run(&args, out),
            Self::Cert(CertCommand::Create(args)) => cert::run(&args, out),
        }
    }
}
