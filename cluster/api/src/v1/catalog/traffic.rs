//! `/v1/catalog/traffic`: the rules that divide the traffic of services. Consul has no such endpoint.

use usher_catalog::{
    CatalogState,
    command::Command,
    traffic::{TrafficRule, TrafficShare},
};
use usher_gossip::membership::Member;
use usher_http::{
    body::{self, BodyError, BodyFields},
    context::{ItemPermission, RequestContext},
    reply::{ApiError, Reply},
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

/// `PUT /v1/catalog/traffic/:service`, with `Shares` or `Addresses`, and perhaps `For`.
pub(crate) async fn set(cx: RequestContext) -> Result<Reply, ApiError> {
    let pattern = service_rules::pattern(&cx)?;
    let rule = RuleBody::decode(&cx.body).map_err(ApiError::decode_failed)?.into_rule(pattern)?;
    let mut warnings = Vec::from_iter(service_rules::set(&cx, rule.clone(), Command::Traffic).await?);
    let datacenter = cx.datacenter()?;
    warnings.extend(old_agents_warning(&cx, &datacenter.agent().pools().members_before(TrafficRule::SINCE)));
    warnings.extend(empty_group_warnings(&cx, &rule, &datacenter.catalog().state()));
    Ok(warnings::report(Reply::json(&true)?, &warnings))
}

/// `DELETE /v1/catalog/traffic/:service`.
pub(crate) async fn remove(cx: RequestContext) -> Result<Reply, ApiError> {
    service_rules::remove(&cx, Command::Traffic).await
}

fn old_agents_warning(cx: &RequestContext, old: &[Member]) -> Option<String> {
    let readable = old.iter().find(|member| cx.may_read_item(&ItemPermission::node(&member.name)));
    let example = readable.map_or_default(|member| format!(", such as {:?}", member.name));
    (!old.is_empty()).then(|| {
        format!(
            "Agents of an older version ignore this rule until they are upgraded. The datacenter has {}{example}.",
            old.len()
        )
    })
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
    shares: Vec<(String, i64)>,
    addresses: i64,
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
        let shares = fields.list("Shares")?.into_iter().map(decode_share).collect::<Result<_, _>>()?;
        let body = Self { shares, addresses: fields.integer("Addresses")?, time: fields.duration("For")? };
        fields.finish().map(|()| body)
    }

    fn into_rule(self, pattern: String) -> Result<TrafficRule, ApiError> {
        let Self { shares, addresses, time } = self;
        let invalid = |reason: String| service_rules::invalid::<TrafficRule>(&reason);
        let share = |(tag, percent): (String, i64)| match u8::try_from(percent) {
            Ok(percent) => Ok(TrafficShare { tag, percent }),
            Err(_) => Err(invalid(format!("a percentage must be 0 to 100, not {percent}"))),
        };
        Ok(TrafficRule {
            pattern,
            shares: shares.into_iter().map(share).collect::<Result<_, _>>()?,
            addresses: u16::try_from(addresses)
                .map_err(|_| invalid(format!("Addresses must be 0 to 65535, not {addresses}")))?,
            until: service_rules::end_after::<TrafficRule>(time)?,
        })
    }
}
