//! The instances that DNS leaves out because they are critical.

use std::net::SocketAddr;

use super::{
    context::AnswerContext,
    rendered::{RenderedInstance, RenderedService, low_word},
};

/// Addresses and ports of the critical instances of a service that DNS clients may see. With `port_name` the port is the
/// one with that name.
pub(crate) fn critical_addresses(
    service: &str,
    port_name: Option<&str>,
    context: &AnswerContext<'_>,
) -> Vec<SocketAddr> {
    let entry = context.catalog.service_entry(service).filter(|_| context.read_scope.may_read_service(service));
    let rendered =
        entry.and_then(|entry| Some((entry, RenderedService::of(entry, context.remote.uses_wan_addresses)?)));
    let Some((entry, rendered_service)) = rendered else { return Vec::new() };
    let visible = rendered_service.visible_instances(entry, &context.read_scope);
    let critical = rendered_service.instances.iter().skip(rendered_service.answerable().len());
    let port = |instance: &RenderedInstance| match port_name {
        Some(name) => Some(low_word(instance.instance(entry)?.service.port_named(name)?)),
        None => Some(instance.port),
    };
    critical
        .filter(|instance| visible.as_ref().is_none_or(|visible| visible.contains(instance)))
        .filter_map(|instance| Some((instance, port(instance)?)))
        .flat_map(|(instance, port)| instance.ip_addresses().map(move |address| SocketAddr::new(address, port)))
        .collect()
}
