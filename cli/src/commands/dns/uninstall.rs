//! `usher dns uninstall`: undoes `usher dns install`. It needs no agent.

use std::process::ExitCode;

use usher_host_resolver::{ExecutorError, LocalHost, PlanStep, StateLocation, containers_with_relay, uninstall};

use crate::{commands::error::CommandError, output::Output};

/// Undo the changes of 'usher dns install'
///
/// Also cleans up after an installation that was interrupted. Files that you have edited since are kept, and named. The
/// exit code is 0 if nothing is installed. The command needs root, but no agent.
///
/// Examples:
///     sudo usher dns uninstall
///     usher dns uninstall -dry-run
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// Print the changes without making them.
    #[arg(long)]
    dry_run: bool,
}

pub(super) fn run(args: &Args, out: &mut Output) -> Result<ExitCode, CommandError> {
    let failed = |error: ExecutorError| CommandError::Other(format!("Error restoring the resolver: {error}"));
    let location = StateLocation::of_this_host();
    let record = location.read_record().map_err(failed)?;
    let was_relay_alone = record.as_ref().is_some_and(|record| record.resolver.is_relay_alone);
    let containers = if was_relay_alone { containers_with_relay() } else { Vec::new() };
    if !containers.is_empty() {
        out.problem(format!(
            "Warning: These have a copy of /etc/resolv.conf with the relay as their name server. Without it they resolve no \
             name until you restart them: {}.",
            containers.join(", ")
        ));
    }
    if args.dry_run {
        let steps = record.map_or_default(|record| record.plan().steps);
        steps.iter().rev().filter_map(PlanStep::undo_summary).try_for_each(|line| out.step(format!("  {line}")))?;
        out.step("This was a dry run: nothing has been changed.")?;
        return Ok(ExitCode::SUCCESS);
    }
    let Some(report) = uninstall(&location, &mut LocalHost).map_err(failed)? else { return Ok(ExitCode::SUCCESS) };
    for path in &report.kept {
        out.problem(format!("Warning: {} has been changed since the installation, and is kept.", path.display()));
    }
    for failure in &report.failures {
        out.problem(usher_syntax::one_line(&format!("Error restoring the resolver: {failure}")));
    }
    out.step("Removed the route to the agent from this host's resolver.")?;
    Ok(if report.failures.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
