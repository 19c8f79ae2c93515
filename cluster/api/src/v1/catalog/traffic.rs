//! `/v1/catalog/traffic`: the rules that divide the traffic of services. Consul has no such endpoint.

use usher_catalog::{
    CatalogState,
    command::Command,
    traffic::{TrafficRule, TrafficShare},
};
use usher_http::{
    body::{self, BodyError, BodyFields},
    context::RequestContext,
    query,
    reply::{ApiError, Consistency, Reply},
    warnings,
};

use super::service_rules;

/// `GET /v1/catalog/traffic`.
pub(crate) async fn list(cx: RequestContext) -> Result<Reply, ApiError> {
    service_rules::ensure_consistency(&cx).await?;
    let state = cx.datacenter()?.catalog().state();
    let views: Vec<_> =
        service_rules::readable(&cx, state.traffic_rules()).into_iter().map(TrafficRule::view).collect();
    Reply::json(&views)
}

/// `PUT /v1/catalog/traffic/:service`, with `Shares` or `Addresses`. The one that is absent stays as it is. `For` ends the shares.
pub(crate) async fn set(cx: RequestContext) -> Result<Reply, ApiError> {
    let body = RuleBody::decode(&cx.body).map_err(ApiError::decode_failed)?;
    if body.shares.is_none() && body.addresses.is_none() {
        return Err(service_rules::invalid::<TrafficRule>("it needs the share of a tag, or a number of addresses"));
    }
    change(&cx, body).await
}

/// `DELETE /v1/catalog/traffic/:service` removes the shares, and with `?all` the limit, too.
pub(crate) async fn remove(cx: RequestContext) -> Result<Reply, ApiError> {
    let removes_all = cx.params.flag("all").ok_or_else(|| ApiError::plain_bad_request("Invalid value for ?all"))?;
    let addresses = removes_all.then_some(0);
    change(&cx, RuleBody { shares: Some(Vec::new()), addresses, time: 0 }).await
}

async fn change(cx: &RequestContext, body: RuleBody) -> Result<Reply, ApiError> {
    let pattern = service_rules::pattern(cx)?;
    let datacenter = cx.datacenter()?;
    let _lock = datacenter.lock_traffic_rules().await?;
    query::ensure_consistency(datacenter, Consistency::Leader).await?;
    let former = datacenter.catalog().state().traffic_rule_of_pattern(&pattern).cloned().unwrap_or_default();
    let is_removal = body.shares.as_ref().is_none_or(Vec::is_empty) && body.addresses.is_none_or(|limit| limit == 0);
    let rule = body.apply_to(TrafficRule { pattern, ..former })?;
    if rule.shares.is_empty() && rule.addresses == 0 {
        return service_rules::remove(cx, Command::Traffic).await;
    }
    let mut warnings = Vec::from_iter(service_rules::set(cx, rule.clone(), Command::Traffic).await?);
    if is_removal {
        return Reply::json(&true);
    }
    warnings.extend(empty_group_warnings(cx, &rule, &datacenter.catalog().state()));
    Ok(warnings::report(Reply::json(&true)?, &warnings))
}

/// A warning for each tag without an instance, as after a typing error.
fn empty_group_warnings(cx: &RequestContext, rule: &TrafficRule, state: &CatalogState) -> Vec<String> {
    let Some(entry) = state.stored_service(&rule.pattern) else { return Vec::new() };
    let instances: Vec<_> = entry.instances.iter().map(AsRef::as_ref).collect();
    let split = service_rules::judge_service(&cx.options, state, entry).split(&instances);
    let empty = rule.shares.iter().zip(split).filter(|(_, group)| group.instances == 0);
    let warning =
        |tag| format!("No instance with the tag {tag:?} is in service. Until one is, the others get all traffic.");
    empty.map(|(share, _)| warning(&share.tag)).collect()
}

/// The body of a request, with numbers of any size.
struct RuleBody {
    shares: Option<Vec<(String, i64)>>,
    addresses: Option<i64>,
    /// In nanoseconds.
    time: i64,
}

impl RuleBody {
    fn decode(bytes: &[u8]) -> Result<Self, BodyError> {
        let decode_share = |value| {
            let mut fields = BodyFields::of(value, "Shares")?;
            let share = (fields.string("Tag")?, fields.integer("Percent")?);
            fields.finish().map(|()| share)
        };
        let mut fields = BodyFields::of(body::parse(bytes)?, "")?;
        let [has_shares, has_addresses] = ["Shares", "Addresses"].map(|name| fields.has(name));
        let shares = fields.list("Shares")?.into_iter().map(decode_share).collect::<Result<_, _>>()?;
        let addresses = has_addresses.then_some(fields.integer("Addresses")?);
        let body = Self { shares: has_shares.then_some(shares), addresses, time: fields.duration("For")? };
        fields.finish().map(|()| body)
    }

    fn apply_to(self, mut rule: TrafficRule) -> Result<TrafficRule, ApiError> {
        let Self { shares, addresses, time } = self;
        let invalid = |reason: String| service_rules::invalid::<TrafficRule>(&reason);
        let share = |(tag, percent): (String, i64)| match u8::try_from(percent) {
            Ok(percent) => Ok(TrafficShare { tag, percent }),
            Err(_) => Err(invalid(format!("a percentage must be 0 to 100, not {percent}"))),
        };
        let until = service_rules::end_after::<TrafficRule>(time)?;
        if until.is_some() && shares.as_ref().is_none_or(Vec::is_empty) {
            return Err(invalid("only shares can expire: a limit of addresses lasts until it is set to 0".to_owned()));
        }
        let changes_shares = shares.as_ref().is_some_and(|shares| !shares.is_empty() || !rule.shares.is_empty());
        // Without shares, the end is that of a limit that 0.7.0 has stored.
        if changes_shares || rule.shares.is_empty() && addresses.is_some() {
            rule.until = until;
        }
        if let Some(shares) = shares {
            rule.shares = shares.into_iter().map(share).collect::<Result<_, _>>()?;
        }
        if let Some(limit) = addresses {
            let out_of_range = |_| invalid(format!("Addresses must be 0 to 65535, not {limit}"));
            rule.addresses = u16::try_from(limit).map_err(out_of_range)?;
        }
        Ok(rule)
    }
}
