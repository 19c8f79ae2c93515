//! `/v1/catalog/fail-open`: the rules by which DNS returns failing instances. Consul has no such endpoint.

use usher_catalog::{ServiceEntry, command::Command, fail_open::FailOpenRule, service_rules::ServiceRule as _};
use usher_http::{
    body::{self, BodyError, BodyFields},
    context::{ItemPermission, RequestContext, render_in_queue},
    reply::{ApiError, Reply},
    warnings,
};
use usher_model::api::FailOpenView;
use usher_platform::clock::unix_seconds;

use super::service_rules::{self, judge_service};

/// `GET /v1/catalog/fail-open`.
pub(crate) async fn list(cx: RequestContext) -> Result<Reply, ApiError> {
    service_rules::ensure_consistency(&cx).await?;
    render_in_queue(cx, render_list).await
}

fn render_list(cx: &RequestContext) -> Result<Reply, ApiError> {
    let state = cx.datacenter()?.catalog().state();
    let now = unix_seconds();
    let is_readable = |name: &str| cx.may_read_item(&ItemPermission::service(name));
    let view = |rule: &FailOpenRule| FailOpenView {
        service: rule.pattern.clone(),
        below: rule.below,
        until: rule.formatted_end(),
        open: Vec::new(),
    };
    let mut views: Vec<_> = service_rules::readable(cx, state.fail_open_rules()).into_iter().map(view).collect();
    let fails_open = |entry: &ServiceEntry| judge_service(&cx.options, &state, entry).traffic.failing_open.is_some();
    for entry in state.service_entries().filter(|entry| fails_open(entry) && is_readable(entry.name())) {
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
    let pattern = service_rules::pattern(&cx)?;
    let (below, time) = decode_rule(&cx.body).map_err(ApiError::decode_failed)?;
    let out_of_range =
        |_| service_rules::invalid::<FailOpenRule>(&format!("the percentage must be 1 to 100, not {below}"));
    let below = u8::try_from(below).map_err(out_of_range)?;
    let until = service_rules::end_after::<FailOpenRule>(time)?;
    let warning = service_rules::set(&cx, FailOpenRule { pattern, below, until }, Command::FailOpen).await?;
    Ok(warnings::report(Reply::json(&true)?, warning.as_slice()))
}

/// `DELETE /v1/catalog/fail-open/:service`.
pub(crate) async fn remove(cx: RequestContext) -> Result<Reply, ApiError> {
    service_rules::remove(&cx, Command::FailOpen).await
}

/// The percentage, and the time in nanoseconds.
fn decode_rule(bytes: &[u8]) -> Result<(i64, i64), BodyError> {
    let mut fields = BodyFields::of(body::parse(bytes)?, "")?;
    let rule = (fields.integer("Below")?, fields.duration("For")?);
    fields.finish().map(|()| rule)
}
