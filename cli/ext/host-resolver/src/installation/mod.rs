//! An installation from start to end: it updates or replaces the former one, verifies the result, and otherwise rolls back.
//!
//! An installed mechanism stays, because programs on the host may rely on it.

#[cfg(test)]
#[cfg(unix)]
mod tests;

use std::time::Duration;

use crate::{
    detection::{
        HostResolver, InstallMode, ResolverRefusal, ResolverWarning, detect, detect_again, lost_file, warnings,
    },
    executor::{CommandRunner, ExecutorError, PlanExecutor, StateLocation, UndoReport},
    facts::ResolverFacts,
    plan::ResolverPlan,
    route::DnsRoute,
    step::PlanStep,
};

/// Time for a resolver to take up its new settings.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);

const UNRESOLVED_HINT: &str =
    if cfg!(target_os = "macos") { " (macOS may need the agent on port 53: see docs/install.md#macos)" } else { "" };

/// A host, apart from the files that a plan changes.
pub trait HostAccess: CommandRunner {
    fn facts(&self) -> Result<ResolverFacts, ExecutorError>;
    /// Whether applications find a name. It tries at least once, and again until the timeout.
    fn resolves(&self, name: &str, timeout: Duration) -> bool;
    /// Whether the keeper has hidden the other name servers. It waits for that in the same way.
    fn is_relay_alone(&self, timeout: Duration) -> bool;
}

#[derive(Clone, Debug)]
pub struct InstallRequest {
    pub route: DnsRoute,
    pub mode: InstallMode,
    pub expected: ExpectedNames,
}

/// Is told of each plan and its warnings, before the first of its changes.
pub type PlanObserver<'o> = &'o mut dyn FnMut(&ResolverPlan, &[ResolverWarning]);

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
    #[error(transparent)]
    Executor(#[from] ExecutorError),
    #[error("{0} does not resolve with the new settings{UNRESOLVED_HINT}")]
    Unresolved(String),
    #[error("the keeper has not hidden the other name servers: see its log")]
    NotAlone,
    #[error("{0}. The changes have been undone")]
    RolledBack(Box<Self>),
    #[error("{cause}. The rollback has failed, too, so run 'usher dns uninstall': {rollback}")]
    RollbackFailed { cause: Box<Self>, rollback: ExecutorError },
}

/// The plan that [`install`] would try first, and its warnings. A former installation hides the host's own set-up, so its
/// resolver is assumed.
pub fn preview(
    location: &StateLocation,
    facts: &ResolverFacts,
    route: &DnsRoute,
    mode: InstallMode,
) -> Result<(ResolverPlan, Vec<ResolverWarning>), InstallError> {
    let resolver = match location.read_record()? {
        Some(record) => record.resolver.refreshed(facts),
        None => detect(facts, route.server, mode)?,
    };
    Ok(plan_with_warnings(resolver, facts, route, mode))
}

fn plan_with_warnings(
    resolver: HostResolver,
    facts: &ResolverFacts,
    route: &DnsRoute,
    mode: InstallMode,
) -> (ResolverPlan, Vec<ResolverWarning>) {
    let mut warnings = warnings(facts, resolver, route);
    warnings.extend(resolver.contradicts(mode).then_some(ResolverWarning::MechanismStays));
    (ResolverPlan::new(resolver, route), warnings)
}

/// Gives the host's resolver the route. After an error the host has its former one, if any.
pub fn install(
    location: &StateLocation,
    host: &mut impl HostAccess,
    request: &InstallRequest,
    observer: PlanObserver<'_>,
) -> Result<InstallOutcome, InstallError> {
    let mut installer = Installer { executor: PlanExecutor::open(location)?, host, request, observer };
    let result = installer.install();
    let closed = installer.executor.close();
    let outcome = result?;
    closed?;
    Ok(outcome)
}

struct Installer<'i, H> {
    executor: PlanExecutor<'i>,
    host: &'i mut H,
    request: &'i InstallRequest,
    observer: PlanObserver<'i>,
}

impl<H: HostAccess> Installer<'_, H> {
    fn install(&mut self) -> Result<InstallOutcome, InstallError> {
        // An edited file would outlast the undo, and then be in the way of both the new plan and the former one.
        let is_intact = self.executor.is_intact()?;
        if let Some(former) = self.executor.record().filter(|record| record.is_complete).map(|record| record.plan()) {
            return self.renew(&former, is_intact);
        }
        let had_record = self.executor.record().is_some();
        match self.install_first() {
            Ok(plan) => Ok(InstallOutcome { is_changed: had_record || !plan.steps.is_empty(), plan }),
            Err(cause) if self.executor.record().is_none() => Err(cause),
            Err(cause) => Err(self.roll_back(None, cause)),
        }
    }

    /// If the relay turns out not to be safe alone, it is put before the other name servers.
    fn install_first(&mut self) -> Result<ResolverPlan, InstallError> {
        let InstallRequest { route, mode, .. } = self.request;
        let facts = self.undo_and_gather()?;
        let plan = self.announce(detect(&facts, route.server, *mode)?, &facts);
        let cause = match self.apply_and_verify(&plan, false) {
            Err(cause) if plan.resolver.is_relay_alone => cause,
            result => return result.map(|()| plan),
        };
        let mut facts = self.undo_and_gather()?;
        facts.keeper_notice.get_or_insert_with(|| format!("an attempt to hide them has failed: {cause}"));
        let plan = self.announce(detect(&facts, route.server, *mode)?, &facts);
        self.apply_and_verify(&plan, false).map(|()| plan)
    }

    fn renew(&mut self, former: &ResolverPlan, is_intact: bool) -> Result<InstallOutcome, InstallError> {
        let facts = self.host.facts()?;
        let plan = self.announce(former.resolver.refreshed(&facts), &facts);
        let is_working =
            self.request.expected.service.as_ref().is_some_and(|it| self.host.resolves(it, Duration::ZERO));
        if is_intact && is_working && plan == *former && self.is_placed(&plan, Duration::ZERO, true)? {
            return Ok(InstallOutcome { plan, is_changed: false });
        }
        validate(former, self.host)?;
        // A host on which the files are changed and do not work may have got another resolver.
        let result = if plan.can_update(former) && (is_intact || is_working) {
            self.apply_and_verify(&plan, true).map(|()| plan)
        } else if let Some(refusal) = lost_file(former.resolver, &facts) {
            return Err(refusal.into());
        } else {
            self.replace(former.resolver)
        };
        result
            .map(|plan| InstallOutcome { plan, is_changed: true })
            .map_err(|cause| self.roll_back(Some(former), cause))
    }

    fn replace(&mut self, former: HostResolver) -> Result<ResolverPlan, InstallError> {
        let facts = self.undo_and_gather()?;
        let plan = self.announce(detect_again(former, &facts, self.request.route.server, self.request.mode)?, &facts);
        self.apply_and_verify(&plan, true).map(|()| plan)
    }

    fn undo_and_gather(&mut self) -> Result<ResolverFacts, ExecutorError> {
        first_failure(self.executor.undo(self.host)?)?;
        self.host.facts()
    }

    fn announce(&mut self, resolver: HostResolver, facts: &ResolverFacts) -> ResolverPlan {
        let (plan, warnings) = plan_with_warnings(resolver, facts, &self.request.route, self.request.mode);
        (self.observer)(&plan, &warnings);
        plan
    }

    fn apply_and_verify(&mut self, plan: &ResolverPlan, is_renewal: bool) -> Result<(), InstallError> {
        validate(plan, self.host)?;
        self.executor.apply(plan, self.host)?;
        if !self.is_placed(plan, SETTLE_TIMEOUT, is_renewal)? {
            return Err(InstallError::NotAlone);
        }
        let ExpectedNames { service, other } = &self.request.expected;
        if let Some(name) = service.iter().chain(other).find(|name| !self.host.resolves(name, SETTLE_TIMEOUT)) {
            return Err(InstallError::Unresolved(name.clone()));
        }
        Ok(self.executor.complete(plan)?)
    }

    /// Whether a relay that is to be alone is. For a renewal it is enough that the keeper has a reason against it.
    fn is_placed(&self, plan: &ResolverPlan, timeout: Duration, is_renewal: bool) -> Result<bool, ExecutorError> {
        if !plan.resolver.is_relay_alone || self.host.is_relay_alone(timeout) {
            return Ok(true);
        }
        Ok(is_renewal && self.host.facts()?.keeper_notice.is_some())
    }

    fn roll_back(&mut self, former: Option<&ResolverPlan>, cause: InstallError) -> InstallError {
        let mut restore = || {
            let report = self.executor.undo(self.host)?;
            if let Some(plan) = former {
                self.executor.apply(plan, self.host)?;
                self.executor.complete(plan)?;
            }
            first_failure(report)
        };
        match restore() {
            Ok(()) => InstallError::RolledBack(cause.into()),
            Err(rollback) => InstallError::RollbackFailed { cause: cause.into(), rollback },
        }
    }
}

fn validate(plan: &ResolverPlan, runner: &mut impl CommandRunner) -> Result<(), ExecutorError> {
    for step in &plan.steps {
        if let PlanStep::Run(command) = step {
            runner.validate(command)?;
        }
    }
    Ok(())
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
