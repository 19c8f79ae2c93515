//! `/v1/catalog/fail-open`: the rules by which DNS returns failing instances. Consul has no such endpoint.

use std::time::{Duration, UNIX_EPOCH};

use usher_catalog::{
    CatalogState, ServiceEntry,
    command::Command,
    fail_open::{FailOpenChange, FailOpenRule, FailingOpen},
};
use usher_model::api::{FailOpenView, format_time};
use usher_platform::clock;
use usher_syntax::duration;

use crate::handler::{
    body::{self, BodyError, BodyFields},
    context::{ItemPermission, RequestContext},
    query,
    reply::{ApiError, Consistency, Reply},
    warnings,
};

/// `GET /v1/catalog/fail-open`.
pub(crate) async fn list(cx: RequestContext) -> Result<Reply, ApiError> {
    let datacenter = cx.datacenter()?;
    let consistency = if cx.params.has("stale") { Consistency::Stale } else { Consistency::Consistent };
    query::ensure_consistency(datacenter, consistency).await?;
    let state = datacenter.catalog().state();
    let now = unix_seconds();
    let is_readable =
        |name: &str| cx.may_read_item(&ItemPermission::service(FailOpenRule::prefix_of(name).unwrap_or(name)));
    let view = |rule: &FailOpenRule| FailOpenView {
        service: rule.pattern.clone(),
        below: rule.below,
        until: rule.until.and_then(|until| UNIX_EPOCH.checked_add(Duration::from_secs(until))).map(format_time),
        open: Vec::new(),
    };
    let rules = state.fail_open_rules().filter(|rule| rule.is_in_force(now) && is_readable(&rule.pattern));
    let mut views: Vec<FailOpenView> = rules.map(view).collect();
    views.sort_by(|one, other| one.service.cmp(&other.service));
    for entry in
        state.service_entries().filter(|entry| failing_open(&state, entry).is_some() && is_readable(entry.name()))
    {
        let position = |rule: &FailOpenRule| views.binary_search_by(|view| view.service.cmp(&rule.pattern)).ok();
        if let Some(view) = state.fail_open_rule(entry.name(), now).and_then(position).and_then(|at| views.get_mut(at))
        {
            view.open.push(entry.name().to_owned());
        }
    }
    Reply::json(&views)
}

/// `PUT /v1/catalog/fail-open/:service`, with `Below` and perhaps `For`.
pub(crate) async fn set(cx: RequestContext) -> Result<Reply, ApiError> {
    let pattern = cx.require_path_param("Missing service name")?.to_owned();
    let (below, time) = decode_rule(&cx.body).map_err(ApiError::decode_failed)?;
    let invalid = |reason: String| ApiError::plain_bad_request(format!("Invalid fail-open rule: {reason}"));
    let below = u8::try_from(below).map_err(|_| invalid(format!("the percentage must be 1 to 100, not {below}")))?;
    if time < 0 {
        return Err(invalid("For must not be negative".to_owned()));
    }
    let seconds = duration::from_nanos(time).as_millis().div_ceil(1000);
    let until = u64::try_from(seconds).ok().filter(|seconds| *seconds > 0).map(|seconds| unix_seconds() + seconds);
    let rule = FailOpenRule { pattern, below, until };
    if let Some(reason) = rule.validation_error() {
        return Err(invalid(reason));
    }
    let datacenter = cx.datacenter()?;
    let name = rule.pattern.to_ascii_lowercase();
    datacenter.write(Command::FailOpen(FailOpenChange::Set(rule))).await?.outcome?;
    let is_unknown =
        FailOpenRule::prefix_of(&name).is_none() && datacenter.catalog().load().service_entry(&name).is_absent();
    let warning = is_unknown.then(|| format!("The catalog has no service {name:?}. The rule applies once it has one."));
    Ok(warnings::report(Reply::json(&true)?, warning.as_slice()))
}

/// `DELETE /v1/catalog/fail-open/:service`.
pub(crate) async fn remove(cx: RequestContext) -> Result<Reply, ApiError> {
    let pattern = cx.require_path_param("Missing service name")?.to_owned();
    cx.datacenter()?.write(Command::FailOpen(FailOpenChange::Delete(pattern))).await?.outcome?;
    Reply::json(&true)
}

/// Whether the plain name of a service fails open at this moment.
pub(crate) fn failing_open(state: &CatalogState, entry: &ServiceEntry) -> Option<FailingOpen> {
    state.failing_open(entry, unix_seconds())
}

/// The percentage, and the time in nanoseconds.
fn decode_rule(bytes: &[u8]) -> Result<(i64, i64), BodyError> {
    let mut fields = BodyFields::of(body::parse(bytes)?, "")?;
    let rule = (fields.integer("Below")?, fields.duration("For")?);
    fields.finish().map(|()| rule)
}

fn unix_seconds() -> u64 {
    clock::unix_time().as_secs()
}
