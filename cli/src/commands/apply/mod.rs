//! `usher apply`: makes the cluster match a directory of files.
//!
//! ```text
//!   files ───► declared objects ─┐
//!                                ├─► plan ─► steps ─► diff, and requests to the cluster
//!   cluster ─► stored objects ───┴─► export
//! ```
//!
//! All that is particular to a kind of object is in the table of `kinds`. Both sides become the same `form`, so that equal
//! objects compare equal however they were written. Only `files`, `cluster` and `export` do I/O.

mod cluster;
mod diff;
mod export;
mod files;
mod form;
mod kinds;
mod object;
mod plan;
mod render;

use std::{path::PathBuf, process::ExitCode};

use usher_client::{ApiClient, flags::ClusterFlags};
use usher_syntax::counted;

use self::{
    cluster::Cluster,
    object::{Kind, Objects},
    plan::{Change, Plan, Step},
};
use super::CommandError;
use crate::output::Output;

/// Exit status of `-dry-run` if the cluster differs from the files.
const DRIFT: u8 = 2;

/// Make the cluster match a directory of files
///
/// Reads the .hcl and .json files in a directory and below it, and creates or updates the objects that they declare:
/// policies, roles, auth methods, binding rules, traffic and fail-open rules, prepared queries, and external services
/// with their nodes. It checks all files before it writes anything, and prints each change. A second run writes
/// nothing, or finishes a run that has failed.
///
/// Examples:
///     usher apply -export usher/
///     usher apply -dry-run usher/
///     usher apply usher/
///     usher apply -prune usher/
#[derive(clap::Args, Debug)]
#[command(verbatim_doc_comment)]
pub struct Args {
    /// Directory with the files, or a single file.
    #[arg(value_name = "directory")]
    directory: PathBuf,
    /// Print the changes without making them. The exit status is 2 if there are any, and 1 after an error.
    #[arg(long)]
    dry_run: bool,
    /// Also delete the objects that the files lack, if they are of a kind that the files have and the token may write them.
    #[arg(long)]
    prune: bool,
    /// Write the objects of the cluster into the directory, without secrets.
    #[arg(long, conflicts_with_all = ["dry_run", "prune"])]
    export: bool,
    #[command(flatten)]
    pub(super) cluster: ClusterFlags,
}

pub async fn run(args: &Args, client: &ApiClient, out: &mut Output) -> Result<ExitCode, CommandError> {
    let cluster = Cluster { client };
    if args.export {
        return export::run(&args.directory, &cluster, out).await;
    }
    let files = files::read(&args.directory, out)?;
    refuse_if_any(&files.errors, out)?;
    if files.objects.is_empty() {
        let directory = args.directory.display();
        return Err(CommandError::Usage(format!(
            "{directory} has no .hcl or .json file that declares an object. 'usher apply -export' writes such files."
        )));
    }
    let pruned: &[&Kind] = if args.prune { &files.kinds } else { &[] };
    let stored = cluster.read(&kinds::with_related(&files.kinds), pruned, &files.objects).await?;
    let objects = Objects { declared: files.objects, stored };
    let mut plan = Plan::of_writes(&objects);
    refuse_if_any(&plan.errors, out)?;
    let surplus = cluster.retain_deletable(objects.undeclared(pruned)).await?;
    plan.add_deletions(&objects, &surplus, cluster.protected(&surplus, &objects).await?);

    let steps = &plan.steps;
    for (done, step) in steps.iter().enumerate() {
        out.styled_step(&diff::of(&step.change))?;
        if !args.dry_run {
            make(step, &cluster, out).await.inspect_err(|_| {
                let all = counted(steps.len(), "change");
                out.problem(format!(
                    "Made {done} of {all}. Remove the cause of this error, and run the command again."
                ));
            })?;
        }
    }
    plan.kept.iter().try_for_each(|line| out.step(line))?;
    out.step(summary(&plan, args.dry_run))?;
    Ok(if args.dry_run && !steps.is_empty() { ExitCode::from(DRIFT) } else { ExitCode::SUCCESS })
}

fn refuse_if_any(errors: &[String], out: &mut Output) -> Result<(), CommandError> {
    errors.iter().for_each(|error| out.problem(usher_syntax::one_line(error)));
    let count = counted(errors.len(), "error");
    errors
        .is_empty()
        .ok_or_else(|| CommandError::Other(format!("Nothing was changed, because the files have {count}.")))
}

async fn make(step: &Step<'_>, cluster: &Cluster<'_>, out: &mut Output) -> Result<(), CommandError> {
    for request in &step.requests {
        let context = |source| CommandError::Request { context: step.change.failure(), source };
        cluster.send(request).await.map_err(context)?.into_iter().for_each(|warning| out.problem(warning));
    }
    Ok(())
}

fn summary(Plan { steps, unchanged, kept, .. }: &Plan<'_>, is_dry_run: bool) -> String {
    let count = |is_counted: fn(&Change<'_>) -> bool| steps.iter().filter(|step| is_counted(&step.change)).count();
    let created = count(|change| matches!(change, Change::Create(_)));
    let updated = count(|change| matches!(change, Change::Update(..)));
    let deleted = count(|change| matches!(change, Change::Delete(_)));
    match (steps.as_slice(), is_dry_run) {
        ([], _) if !kept.is_empty() => format!("No changes: {} kept, {unchanged} unchanged.", kept.len()),
        ([], _) => format!("No changes: the cluster matches {}.", counted(unchanged, "object")),
        (_, true) => format!("{created} to create, {updated} to update, {deleted} to delete, {unchanged} unchanged."),
        (_, false) => format!("{created} created, {updated} updated, {deleted} deleted, {unchanged} unchanged."),
    }
}
