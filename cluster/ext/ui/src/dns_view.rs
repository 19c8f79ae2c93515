//! The verdict of the agent's own DNS on a service's name and on an instance's address.

use usher_catalog::ServiceInstance;
use usher_http::context::RequestContext;
use usher_model::discoverability::name_problem;

use super::widgets;

/// The reason why the DNS name of a service does not lead to it.
pub(super) fn name_fault(cx: &RequestContext, service: &str) -> Option<String> {
    if let Some(problem) = name_problem(service, cx.options.dotted_names) {
        return Some(format!("DNS cannot find this service, due to {problem}"));
    }
    let dns = cx.dns.as_ref()?;
    if !service.contains('.') {
        return None;
    }
    let name = format!("{service}.service.{}", cx.options.ui.domain);
    let is_found = dns.service_of(&name).is_some_and(|found| found.eq_ignore_ascii_case(service));
    (!is_found).then(|| format!("DNS does not return this service: {name} stands for a tag of another one."))
}

/// The reason why DNS omits an instance whose address is one of its own names.
pub(super) fn alias_fault(cx: &RequestContext, instance: &ServiceInstance) -> Option<String> {
    usher_api::problems::alias_fault(cx.dns.as_deref(), instance)
}

/// `ADDRESS:PORT` for each address that DNS has for an instance.
pub(super) fn endpoints(instance: &ServiceInstance) -> Vec<String> {
    instance.dns_addresses().into_iter().map(|address| widgets::endpoint_text(address, instance.service.port)).collect()
}
