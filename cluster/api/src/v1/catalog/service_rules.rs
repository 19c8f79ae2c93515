//! Shared code of the endpoints for fail-open and traffic rules.

use usher_catalog::{
    CatalogState, ServiceEntry,
    command::Command,
    service_rules::{RuleChange, ServiceRule, prefix_of},
    service_verdict::ServiceVerdict,
};
use usher_http::{
    context::{ItemPermission, RequestContext},
    options::Options,
    query,
    reply::{ApiError, Consistency, Reply},
};
use usher_platform::clock;
use usher_syntax::duration;

/// Makes a list consistent, unless the request has `?stale`.
pub(super) async fn ensure_consistency(cx: &RequestContext) -> Result<(), ApiError> {
    let consistency = if cx.params.has("stale") { Consistency::Stale } else { Consistency::Consistent };
    query::ensure_consistency(cx.datacenter()?, consistency).await.map(drop)
}

/// The rules in force that the caller may read, by their patterns.
pub(super) fn readable<'r, R: ServiceRule>(cx: &RequestContext, rules: impl Iterator<Item = &'r R>) -> Vec<&'r R> {
    let now = clock::unix_seconds();
    let is_readable = |pattern| cx.may_read_item(&ItemPermission::service(prefix_of(pattern).unwrap_or(pattern)));
    let mut rules: Vec<_> = rules.filter(|rule| rule.is_in_force(now) && is_readable(rule.pattern())).collect();
    rules.sort_by_key(|rule| rule.pattern());
    rules
}

pub(super) fn pattern(cx: &RequestContext) -> Result<String, ApiError> {
    Ok(cx.require_path_param("Missing service name")?.to_owned())
}

/// The end of a rule whose `For` is this many nanoseconds.
pub(super) fn end_after<R: ServiceRule>(time: i64) -> Result<Option<u64>, ApiError> {
    if time < 0 {
        return Err(invalid::<R>("For must not be negative"));
    }
    let seconds = duration::from_nanos(time).as_millis().div_ceil(1000);
    Ok(u64::try_from(seconds).ok().filter(|seconds| *seconds > 0).map(|seconds| clock::unix_seconds() + seconds))
}

pub(super) fn invalid<R: ServiceRule>(reason: &str) -> ApiError {
    ApiError::plain_bad_request(format!("Invalid {}: {reason}", R::KIND))
}

/// Stores a rule, which the local catalog then has. Returns a warning if its service does not exist.
pub(super) async fn set<R: ServiceRule>(
    cx: &RequestContext,
    rule: R,
    command: fn(RuleChange<R>) -> Command,
) -> Result<Option<String>, ApiError> {
    if let Some(reason) = rule.validation_error() {
        return Err(invalid::<R>(&reason));
    }
    let datacenter = cx.datacenter()?;
    let name = rule.pattern().to_ascii_lowercase();
    // A follower that lags would wait in vain for its own write.
    query::ensure_consistency(datacenter, Consistency::Leader).await?;
    datacenter.write_and_apply(command(RuleChange::Set(rule))).await?.outcome?;
    let is_unknown = prefix_of(&name).is_none() && datacenter.catalog().load().service_entry(&name).is_absent();
    Ok(is_unknown.then(|| format!("The catalog has no service {name:?}. The rule applies once it has one.")))
}

/// Removes the rule whose pattern is in the path.
pub(super) async fn remove<R>(cx: &RequestContext, command: fn(RuleChange<R>) -> Command) -> Result<Reply, ApiError> {
    let command = command(RuleChange::Delete(pattern(cx)?));
    cx.datacenter()?.write(command).await?.outcome?;
    Reply::json(&true)
}

/// The verdict of DNS on the plain name of a service at this moment.
pub fn judge_service<'s>(options: &Options, state: &'s CatalogState, entry: &ServiceEntry) -> ServiceVerdict<'s> {
    state.dns_verdict(
        entry.name(),
        &[],
        entry.instances.iter().map(AsRef::as_ref),
        options.dns_criteria,
        clock::unix_seconds(),
    )
}
