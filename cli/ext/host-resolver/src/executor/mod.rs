//! Applies and undoes the steps of a plan.
//!
//! Each step is added to the record on disk before it changes anything, and removed from it after its undo. An undo does
//! nothing if its step has not happened. So whenever the process ends, the record leads back to the former state.
//!
//! No step of a relay is undone while `resolv.conf` depends on it.
//!
//! A plan can also be applied over a former one that has no other paths. Its steps are added to that one's, and replace them when
//! it is complete.

mod files;
mod name_servers;
mod record;
#[cfg(test)]
#[cfg(unix)]
pub(crate) mod tests;

use std::{
    io,
    path::{Path, PathBuf},
};

pub(crate) use self::files::write as write_file;
pub use self::record::{InstallRecord, StateLocation};
use self::{
    files::{FormerState, PathState},
    record::{RecordStore, RecordedStep},
};
use crate::{
    plan::{ResolverPlan, validation_before},
    step::{HostCommand, PlanStep},
};

/// Runs the commands of a plan.
pub trait CommandRunner {
    fn run(&mut self, command: &HostCommand) -> Result<(), CommandFailure>;

    /// Fails if the command would restart a resolver whose files are invalid.
    fn validate(&mut self, command: &HostCommand) -> Result<(), CommandFailure> {
        let checked = validation_before(command).map_or(Ok(()), |check| self.run(&check));
        checked.map_err(|failure| CommandFailure::InvalidSettings(failure.into()))
    }
}

#[derive(Debug, thiserror::Error)]
pub enum CommandFailure {
    #[error("cannot run {program}: {source}")]
    NotStarted { program: String, source: io::Error },
    #[error("{command} has failed: {output}")]
    Failed { command: String, output: String },
    #[error("the resolver is not restarted until you correct its files: {0}")]
    InvalidSettings(Box<Self>),
}

#[derive(Debug, thiserror::Error)]
pub enum ExecutorError {
    #[error("this needs root, or an administrator on Windows: cannot write to {}", .0.display())]
    NotPrivileged(PathBuf),
    #[error("another 'usher dns install' or 'uninstall' is running")]
    Locked,
    #[error("{}: {source}", path.display())]
    Io { path: PathBuf, source: io::Error },
    #[error("{} is not a record of this version: {source}", path.display())]
    InvalidRecord { path: PathBuf, source: serde_json::Error },
    #[error("{} has content that 'usher dns install' did not write: move it away first", .0.display())]
    ForeignFile(PathBuf),
    #[error(
        "cannot restore the name servers in {}: {source}. The relay stays, so that this host keeps its names. Make the file \
         writable, for example with 'chattr -i', and run the command again",
        path.display()
    )]
    ServersNotRestored { path: PathBuf, source: io::Error },
    #[error(transparent)]
    Command(#[from] CommandFailure),
}

impl ExecutorError {
    pub(crate) fn at(path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { path: path.to_owned(), source }
    }
}

/// The changes that an undo has left in place, and its failed commands.
#[derive(Debug, Default)]
pub struct UndoReport {
    /// Files and links that somebody has changed.
    pub kept: Vec<PathBuf>,
    /// The undo continues after these, so that a broken service cannot make the changes permanent.
    pub failures: Vec<CommandFailure>,
}

/// The exclusive right to change a host's resolver.
pub(crate) struct PlanExecutor<'l> {
    location: &'l StateLocation,
    store: RecordStore<'l>,
    record: Option<InstallRecord>,
}

impl<'l> PlanExecutor<'l> {
    pub(crate) fn open(location: &'l StateLocation) -> Result<Self, ExecutorError> {
        let store = RecordStore::lock(location)?;
        Ok(Self { location, store, record: location.read_record()? })
    }

    pub(crate) fn close(self) -> Result<(), ExecutorError> {
        self.store.close()
    }

    pub(crate) fn record(&self) -> Option<&InstallRecord> {
        self.record.as_ref()
    }

    /// Applies a plan. It stops at the first error, and leaves the undo to the caller.
    pub(crate) fn apply(&mut self, plan: &ResolverPlan, runner: &mut impl CommandRunner) -> Result<(), ExecutorError> {
        for step in &plan.steps {
            let former = self.begin(plan, step)?;
            self.perform(step, &former, runner)?;
        }
        Ok(())
    }

    /// Returns the state to which the step's undo leads.
    fn begin(&mut self, plan: &ResolverPlan, step: &PlanStep) -> Result<FormerState, ExecutorError> {
        let recorded = self.steps_at_path_of(step).next().map(|recorded| recorded.former.clone());
        let former = match recorded {
            Some(former) => former,
            None => {
                let former = self.at_path(step, |path| files::former_state(path, step))?.unwrap_or_default();
                self.is_applied(step, &former)?;
                former
            }
        };
        let record = self.record.get_or_insert_with(|| InstallRecord::new(plan));
        record.steps.push(RecordedStep { step: step.clone(), former: former.clone() });
        self.store.write(record).map(|()| former)
    }

    fn perform(
        &self,
        step: &PlanStep,
        former: &FormerState,
        runner: &mut impl CommandRunner,
    ) -> Result<(), ExecutorError> {
        match step {
            PlanStep::Run(command) => Ok(runner.validate(command).and_then(|()| runner.run(command))?),
            _ => self.at_path(step, |path| files::apply(path, step, former)).map(drop),
        }
    }

    /// Notes that the plan has been applied and verified.
    pub(crate) fn complete(&mut self, plan: &ResolverPlan) -> Result<(), ExecutorError> {
        let Some(record) = &mut self.record else { return Ok(()) };
        let steps = record.steps.split_off(record.steps.len().saturating_sub(plan.steps.len()));
        *record = InstallRecord { is_complete: true, steps, ..InstallRecord::new(plan) };
        self.store.write(record)
    }

    /// Undoes all recorded steps, and removes the record.
    pub(crate) fn undo(&mut self, runner: &mut impl CommandRunner) -> Result<UndoReport, ExecutorError> {
        let mut report = UndoReport::default();
        self.restore_name_servers()?;
        while self.undo_last(runner, &mut report)? {}
        self.store.remove()?;
        self.record = None;
        Ok(report)
    }

    /// Returns whether there was a step.
    fn undo_last(&mut self, runner: &mut impl CommandRunner, report: &mut UndoReport) -> Result<bool, ExecutorError> {
        let Some(mut record) = self.record.clone() else { return Ok(false) };
        let Some(RecordedStep { step, former }) = record.steps.pop() else { return Ok(false) };
        match &step {
            PlanStep::RunAtUndo(command) => match runner.validate(command).and_then(|()| runner.run(command)) {
                // The program has been removed, and with it the state that it kept.
                Err(CommandFailure::NotStarted { source, .. }) if source.kind() == io::ErrorKind::NotFound => {}
                result => report.failures.extend(result.err()),
            },
            _ => {
                let found = self.at_path(&step, |path| files::undo(path, &step, &former))?;
                // The content may be that of an earlier step.
                if found == Some(PathState::Foreign) && self.steps_at_path_of(&step).count() == 1 {
                    report.kept.extend(step.path().map(Path::to_owned));
                }
            }
        }
        // The keeper hides them again until the step that stops it, which has to stay in the record if this fails.
        self.restore_name_servers()?;
        record.is_complete = false;
        self.store.write(&record)?;
        self.record = Some(record);
        Ok(true)
    }

    fn restore_name_servers(&self) -> Result<(), ExecutorError> {
        match self.record.as_ref().map(|record| record.resolver) {
            Some(resolver) if resolver.uses_relay => name_servers::restore(self.location, resolver.is_relay_alone),
            _ => Ok(()),
        }
    }

    /// Whether the changes of all recorded steps are in place. It fails if one of the files has been edited.
    pub(crate) fn is_intact(&self) -> Result<bool, ExecutorError> {
        let mut steps = self.record.iter().flat_map(|record| &record.steps);
        steps.try_fold(true, |all, recorded| Ok(self.is_applied(&recorded.step, &recorded.former)? && all))
    }

    /// Fails if the step's path has content that no recorded step has written.
    fn is_applied(&self, step: &PlanStep, former: &FormerState) -> Result<bool, ExecutorError> {
        let state_of = |step: &PlanStep| self.at_path(step, |path| files::state(path, step, former));
        let (state, Some(path)) = (state_of(step)?, step.path()) else { return Ok(true) };
        if state != Some(PathState::Foreign) {
            return Ok(state == Some(PathState::Applied));
        }
        for other in self.steps_at_path_of(step) {
            if state_of(&other.step)? == Some(PathState::Applied) {
                return Ok(true);
            }
        }
        Err(ExecutorError::ForeignFile(path.to_owned()))
    }

    fn steps_at_path_of(&self, step: &PlanStep) -> impl Iterator<Item = &RecordedStep> {
        let steps = self.record.iter().flat_map(|record| &record.steps);
        steps.filter(|recorded| step.path().is_some() && recorded.step.path() == step.path())
    }

    /// Runs an operation on the step's path, if it has one.
    fn at_path<T>(
        &self,
        step: &PlanStep,
        run: impl FnOnce(&Path) -> io::Result<T>,
    ) -> Result<Option<T>, ExecutorError> {
        let path = step.path().map(|path| self.location.resolve(path));
        path.map(|path| run(&path).map_err(ExecutorError::at(&path))).transpose()
    }
}
