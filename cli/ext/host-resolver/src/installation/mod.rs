//! An installation from start to end: it replaces the former one, verifies the result, and otherwise rolls back.

#[cfg(test)]
#[cfg(unix)]
mod tests;

use std::time::Duration;

use crate::{
    detection::{HostResolver, InstallMode, ResolverRefusal, choose, detect, is_worth_keeping},
    executor::{CommandRunner, ExecutorError, PlanExecutor, StateLocation, UndoReport},
    facts::ResolverFacts,
    plan::ResolverPlan,
    route::DnsRoute,
    step::PlanStep,
};

/// Time for a resolver to take up its new settings.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);

const UNRESOLVED_HINT: &str =
    if cfg!(target_os = "macos") { " (macOS may need the agent on port 53: see docs/resolvers.md)" } else { "" };

/// A host, apart from the files that a plan changes.
pub trait HostAccess: CommandRunner {
    fn facts(&self) -> Result<ResolverFacts, ExecutorError>;
    /// Whether applications find a name. It tries at least once, and again until the timeout.
    fn resolves(&self, name: &str, timeout: Duration) -> bool;
}

/// Names that must resolve after an installation.
#[derive(Clone, Debug, Default)]
pub struct ExpectedNames {
    /// One that the agent has. `None` if it does not answer.
    pub service: Option<String>,
    /// One outside of its domains that resolves at present. `None` if the host is offline.
    pub other: Option<String>,
}

#[derive(Debug)]
pub struct InstallOutcome {
    pub plan: ResolverPlan,
    /// `false` if the host had the route already.
    pub is_changed: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum InstallError {
    #[error(transparent)]
    Refused(#[from] ResolverRefusal),
    #[error("{0}. The former installation stays until 'usher dns uninstall'")]
    NotReplaced(ResolverRefusal),
    #[error(transparent)]
    Executor(#[from] ExecutorError),
    #[error("{0} does not resolve with the new settings{UNRESOLVED_HINT}")]
    Unresolved(String),
    #[error("{0}. The changes have been undone")]
    RolledBack(Box<Self>),
    #[error("{cause}. The rollback has failed, too, so run 'usher dns uninstall': {rollback}")]
    RollbackFailed { cause: Box<Self>, rollback: ExecutorError },
}

/// The plan that [`install`] would apply. A former installation hides the host's own set-up, so its resolver is assumed.
pub fn preview(
    location: &StateLocation,
    facts: &ResolverFacts,
    route: &DnsRoute,
    mode: InstallMode,
) -> Result<ResolverPlan, InstallError> {
    let resolver = match location.read_record()? {
        Some(record) => reconsider(record.resolver, facts, route, mode)?.0,
        None => detect(facts, route.server, mode)?,
    };
    Ok(ResolverPlan::new(resolver, route))
}

/// Decides again for the resolver of a former installation. Also returns the mode for its replacement.
fn reconsider(
    former: HostResolver,
    facts: &ResolverFacts,
    route: &DnsRoute,
    mode: InstallMode,
) -> Result<(HostResolver, InstallMode), InstallError> {
    let mode = if is_worth_keeping(former, facts, route.server) { InstallMode::Forced } else { mode };
    Ok((choose(former.kind, facts, route.server, mode).map_err(InstallError::NotReplaced)?, mode))
}

/// Gives the host's resolver the route. After an error the host has its former one, if any.
pub fn install(
    location: &StateLocation,
    host: &mut impl HostAccess,
    route: &DnsRoute,
    mode: InstallMode,
    expected: &ExpectedNames,
) -> Result<InstallOutcome, InstallError> {
    let mut executor = PlanExecutor::open(location)?;
    let result = install_with(&mut executor, host, route, mode, expected);
    let closed = executor.close();
    let outcome = result?;
    closed?;
    Ok(outcome)
}

fn install_with(
    executor: &mut PlanExecutor<'_>,
    host: &mut impl HostAccess,
    route: &DnsRoute,
    mut mode: InstallMode,
    expected: &ExpectedNames,
) -> Result<InstallOutcome, InstallError> {
    // An edited file would outlast the undo, and then be in the way of both the new plan and the former one.
    let is_intact = executor.is_intact()?;
    let former = executor.record().filter(|record| record.is_complete).map(|record| record.plan());
    if let Some(plan) = &former {
        let resolver;
        (resolver, mode) = reconsider(plan.resolver, &host.facts()?, route, mode)?;
        if is_intact
            && *plan == ResolverPlan::new(resolver, route)
            && expected.service.as_ref().is_some_and(|name| host.resolves(name, Duration::ZERO))
        {
            return Ok(InstallOutcome { plan: plan.clone(), is_changed: false });
        }
        validate(plan, host)?;
    }
    let had_record = executor.record().is_some();
    match replace(executor, host, route, mode, expected) {
        Ok(plan) => Ok(InstallOutcome { is_changed: had_record || !plan.steps.is_empty(), plan }),
        Err(cause) if former.is_none() && executor.record().is_none() => Err(cause),
        Err(cause) => Err(match roll_back(executor, host, former.as_ref()) {
            Ok(()) => InstallError::RolledBack(cause.into()),
            Err(rollback) => InstallError::RollbackFailed { cause: cause.into(), rollback },
        }),
    }
}

fn replace(
    executor: &mut PlanExecutor<'_>,
    host: &mut impl HostAccess,
    route: &DnsRoute,
    mode: InstallMode,
    expected: &ExpectedNames,
) -> Result<ResolverPlan, InstallError> {
    first_failure(executor.undo(host)?)?;
    let plan = ResolverPlan::new(detect(&host.facts()?, route.server, mode)?, route);
    validate(&plan, host)?;
    executor.apply(&plan, host)?;
    if let Some(name) = expected.service.iter().chain(&expected.other).find(|it| !host.resolves(it, SETTLE_TIMEOUT)) {
        return Err(InstallError::Unresolved(name.clone()));
    }
    executor.complete()?;
    Ok(plan)
}

fn validate(plan: &ResolverPlan, runner: &mut impl CommandRunner) -> Result<(), ExecutorError> {
    for step in &plan.steps {
        if let PlanStep::Run(command) = step {
            runner.validate(command)?;
        }
    }
    Ok(())
}

fn roll_back(
    executor: &mut PlanExecutor<'_>,
    host: &mut impl HostAccess,
    former: Option<&ResolverPlan>,
) -> Result<(), ExecutorError> {
    let report = executor.undo(host)?;
    if let Some(plan) = former {
        executor.apply(plan, host)?;
        executor.complete()?;
    }
    first_failure(report)
}

fn first_failure(report: UndoReport) -> Result<(), ExecutorError> {
    report.failures.into_iter().next().map_or(Ok(()), |failure| Err(failure.into()))
}

/// Undoes an installation, also one that has not ended. `None` if there is none, which takes no privileges to find out.
pub fn uninstall(
    location: &StateLocation,
    runner: &mut impl CommandRunner,
) -> Result<Option<UndoReport>, ExecutorError> {
    if !location.exists() {
        return Ok(None);
    }
    let mut executor = PlanExecutor::open(location)?;
    let had_record = executor.record().is_some();
    let report = executor.undo(runner)?;
    executor.close()?;
    Ok(had_record.then_some(report))
}
