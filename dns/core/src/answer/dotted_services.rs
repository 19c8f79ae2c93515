//! Services whose names have dots. `pay.api.service` is the service `api` with the tag `pay`; if there is no such tag,
//! it is the service `pay.api`.
//!
//! Tags take precedence for compatibility. Otherwise the matching service with the fewest labels is used. Names above
//! such a service exist, too.

use usher_catalog::{Lookup, SubscriptionKey};
use usher_model::discoverability::MAX_SERVICE_DOTS;

use super::{
    context::AnswerContext, rendered_service::RenderedService, response::Answer, stable_instances::resolve_dots,
};
use crate::{
    query_target::{InstanceFilter, QueryTarget, TagFilter},
    wire::{qname::QName, rcode},
};

/// Changes NXDOMAIN to NODATA if names of services are below the query's name, as `pay.api` is below `api`: the name
/// then exists (RFC 8020).
pub(super) fn keep_ancestor_name(
    service: &str,
    filter: InstanceFilter<'_>,
    qname: &QName,
    context: &AnswerContext<'_>,
    out: &mut Answer<'_>,
) {
    let is_plain = filter.tags == TagFilter::Any && filter.label.is_none() && qname.label(0) == service.as_bytes();
    let labels = if is_plain { Some(0) } else { tag_labels(service, filter, qname) };
    // `api._tcp` is above `_pay.api._tcp`.
    let end = labels.map(|labels| if service.starts_with('_') && labels > 0 { labels } else { labels + 1 });
    let Some(name) = end.and_then(|end| str::from_utf8(qname.span(0, end)).ok()) else { return };
    if !service.starts_with('_') && has_none_below(service, context) {
        return;
    }
    if let Lookup::NotLoaded(key) = context.catalog.service_entry(name) {
        out.need_subscription(context, key);
    } else if context.catalog.has_services_below(name) {
        out.rcode = rcode::NOERROR;
    }
}

/// Whether it is known that no service's name ends in a dot and this one. Such names then need no subscriptions.
fn has_none_below(service: &str, context: &AnswerContext<'_>) -> bool {
    !context.catalog.has_services_below(service) && context.catalog.service_entry(service).is_loaded()
}

/// A target as [`find`] or [`resolve_dots`] reads it, for explanations.
pub(crate) fn resolve_target<'q>(
    target: QueryTarget<'q>,
    qname: &'q QName,
    context: &AnswerContext<'_>,
) -> QueryTarget<'q> {
    if let QueryTarget::Stable(name) = target {
        return QueryTarget::Stable(resolve_dots(name, qname, context).unwrap_or(name));
    }
    let QueryTarget::Service { name: Some(service), filter } = target else { return target };
    match find(service, filter, qname, context).0 {
        Some((name, filter)) => QueryTarget::Service { name: Some(name), filter },
        None => target,
    }
}

type DottedService<'q> = (&'q str, InstanceFilter<'q>);

/// The service with dots in its name that the query is for, if the plain reading fits none, and the subscriptions
/// that are needed to tell.
pub(super) fn find<'q>(
    service: &str,
    filter: InstanceFilter<'q>,
    qname: &'q QName,
    context: &AnswerContext<'_>,
) -> (Option<DottedService<'q>>, Vec<SubscriptionKey>) {
    let mut missing = Vec::new();
    let Some(labels) = tag_labels(service, filter, qname).filter(|_| context.config.policy.is_rfc_mode()) else {
        return (None, missing);
    };
    // Without the plain service nothing can be decided. Its subscription is requested when it is answered.
    if has_service(service, filter.tags, context) != Ok(false) || has_none_below(service, context) {
        return (None, missing);
    }
    for first in (0..labels).rev().take(MAX_SERVICE_DOTS) {
        let (Ok(name), Ok(tag)) = (str::from_utf8(qname.span(first, labels + 1)), str::from_utf8(qname.span(0, first)))
        else {
            break;
        };
        let tags = if tag.is_empty() { TagFilter::Any } else { TagFilter::One(tag) };
        match has_service(name, tags, context) {
            Ok(true) if missing.is_empty() => return (Some((name, InstanceFilter { tags, ..filter })), missing),
            Ok(_) => {}
            Err(key) => missing.push(key),
        }
    }
    (None, missing)
}

/// The number of labels of the tag, if the query's name begins with `<tag>.<service>`, and none of these labels has a
/// meaning of its own.
fn tag_labels(service: &str, filter: InstanceFilter<'_>, qname: &QName) -> Option<usize> {
    let TagFilter::One(tag) = filter.tags else { return None };
    let labels = tag.split('.').count();
    let is_plain = filter.label.is_none() && !tag.split('.').any(|label| label.starts_with('_'));
    let begins_so = qname.span(0, labels) == tag.as_bytes() && qname.label(labels) == service.as_bytes();
    (is_plain && begins_so).then_some(labels)
}

/// Whether the service exists with a tag that the filter selects, or that ends in it. The error is the subscription
/// that is needed to tell.
fn has_service(name: &str, tags: TagFilter<'_>, context: &AnswerContext<'_>) -> Result<bool, SubscriptionKey> {
    let Some(entry) = context.catalog.service_entry(name).loaded()? else { return Ok(false) };
    if !context.read_scope.may_read_service(name) {
        return Ok(false);
    }
    Ok(match tags {
        TagFilter::One(tag) if entry.instances.has_tag(tag) => true,
        TagFilter::One(tag) => RenderedService::of(entry, context.address_style())
            .is_some_and(|service| service.tagged(tags).next().is_some() || service.has_tag_below(tag)),
        TagFilter::Any | TagFilter::All(_) => true,
    })
}
