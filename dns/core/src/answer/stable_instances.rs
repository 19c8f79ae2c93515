//! The instances that a stable name stands for. Priorities and traffic rules play no part, and health only between instances
//! with one label.

use usher_catalog::SubscriptionKey;

use super::{
    context::AnswerContext,
    read_scope::ReadScope,
    rendered_service::{RenderedInstance, RenderedService},
};
use crate::{
    query_target::{StableName, StableSelector, TagFilter},
    wire::qname::QName,
};

/// A stable name in a service that exists, and that the client may read.
#[derive(Clone, Copy)]
pub(crate) struct StableInstances<'a, 'q> {
    /// As it is registered.
    pub(super) service: &'a str,
    pub(crate) rendered: &'a RenderedService,
    selector: StableSelector<'q>,
    /// The name of the port that SRV records have, if the name selects by one.
    pub(super) port_name: Option<&'q str>,
    read_scope: ReadScope<'a>,
}

impl<'a, 'q> StableInstances<'a, 'q> {
    /// The error is the subscription that is needed to tell.
    pub(crate) fn find(name: StableName<'q>, context: &AnswerContext<'a>) -> Result<Option<Self>, SubscriptionKey> {
        let StableName { service, selector } = name;
        let read_scope = context.read_scope;
        let entry = context.catalog.service_entry(service).loaded()?;
        let Some(entry) = entry.filter(|_| read_scope.may_read_service(service)) else { return Ok(None) };
        let Some(rendered) = RenderedService::of(entry, context.address_style()) else { return Ok(None) };
        let found = Self { service: entry.name(), rendered, selector, port_name: None, read_scope };
        if let StableSelector::PortOrTag(name) = selector {
            let by_port = Self { port_name: Some(name), ..found };
            if !by_port.is_empty() {
                return Ok(Some(by_port));
            }
        }
        Ok(Some(found))
    }

    /// The instances, in the catalog's order.
    pub(crate) fn iter(self) -> impl Iterator<Item = RenderedInstance<'a>> {
        let (label, tags) = match self.selector {
            StableSelector::Label(label) => (Some(label), None),
            StableSelector::PortOrTag(tag) => (None, Some(TagFilter::One(tag))),
            StableSelector::All | StableSelector::Protocol => (None, Some(TagFilter::Any)),
        };
        let with_label = label.into_iter().flat_map(move |label| self.rendered.holders_of(label.as_bytes()));
        let listed = tags.into_iter().flat_map(move |tags| {
            self.rendered.chunks().flat_map(move |chunk| match self.port_name {
                Some(port) => chunk.members(chunk.with_port(port)),
                None => chunk.members(chunk.tagged(tags)),
            })
        });
        let holders = with_label.chain(listed.filter(move |it| self.rendered.is_listed(*it)));
        let holders = holders.filter(|it| !it.instance.standing.is_withdrawn);
        let may_read_all = self.read_scope.may_read_all_nodes();
        holders.filter(move |it| may_read_all || self.read_scope.may_read_node(&it.instance.node.name))
    }

    pub(super) fn is_empty(self) -> bool {
        self.iter().next().is_none()
    }
}

/// Reads `pay.api` as a service with a dot in its name, unless an instance of `api` has the label `pay`. Tags have the same
/// precedence. The error is the subscription that is needed to tell.
pub(crate) fn resolve_dots<'q>(
    name: StableName<'q>,
    qname: &'q QName,
    context: &AnswerContext<'_>,
) -> Result<StableName<'q>, SubscriptionKey> {
    if !matches!(name.selector, StableSelector::Label(_)) {
        return Ok(name);
    }
    let catalog = context.catalog;
    let has_label = StableInstances::find(name, context)?.is_some_and(|found| !found.is_empty());
    if has_label || !catalog.has_services_below(name.service) {
        return Ok(name);
    }
    let Ok(dotted) = str::from_utf8(qname.span(0, 1 + name.service.split('.').count())) else { return Ok(name) };
    if catalog.service_entry(dotted).loaded()?.is_none() && !catalog.has_services_below(dotted) {
        return Ok(name);
    }
    Ok(StableName { service: dotted, selector: StableSelector::All })
}
