//! Puts into words why a stable name stands for an instance, or does not.

use std::collections::HashSet;

use usher_model::discoverability::{describe_invalid_label, parse_address};

use crate::{
    answer::{RenderedInstance, StableInstances},
    query_target::{StableName, StableSelector},
};

/// What the name stands for.
pub(super) fn describe(StableName { service, selector }: StableName<'_>) -> String {
    let instances = match selector {
        StableSelector::All => "all instances".to_owned(),
        StableSelector::Label(label) => format!("the instance with the label {label:?}"),
        StableSelector::PortOrTag(name) => format!("the instances with the port {name:?}, or else with that tag,"),
        StableSelector::Protocol => return "a name without records that has names below it".to_owned(),
    };
    format!("{instances} of service {service:?}, healthy or not")
}

/// For each instance of the service: how it is returned, or the reason why it is not. `hidden` gives the reason why DNS has
/// no name at all for an instance.
pub(super) fn verdicts(
    found: StableInstances<'_, '_>,
    hidden: impl Fn(RenderedInstance<'_>) -> Option<String>,
) -> Vec<Result<String, String>> {
    let selected: HashSet<u32> = found.iter().map(|instance| instance.index).collect();
    let verdict = |instance: RenderedInstance<'_>| {
        if let Some(reason) = hidden(instance) {
            return Err(reason);
        }
        let label = instance.instance.stable_label();
        if !selected.contains(&instance.index) {
            return Err(omission_reason(found, instance, &label));
        }
        if let Some(reason) = describe_invalid_label(&instance.instance.service) {
            return Ok(format!("its label is {label:?}; {reason}"));
        }
        if !found.rendered.holds_its_label(instance) {
            return Ok(format!("its checks fail, so its label {label:?} stands for another instance"));
        }
        if found.rendered.is_label_shared(instance) {
            return Ok(format!(
                "it shares the label {label:?} with another instance: give each one its own ID or dns-label"
            ));
        }
        if parse_address(instance.instance.dns_address()).is_none() {
            return Ok(format!("its label is {label:?}; it has an address only if its host name resolves"));
        }
        Ok(format!("its label is {label:?}"))
    };
    found.rendered.iter().map(verdict).collect()
}

fn omission_reason(found: StableInstances<'_, '_>, instance: RenderedInstance<'_>, label: &str) -> String {
    if instance.instance.standing.is_withdrawn {
        return "it has left its address and port, or another instance has taken them".to_owned();
    }
    if !found.rendered.is_listed(instance) {
        return format!("its host has failed, and an instance on another host has its label {label:?}");
    }
    if !found.rendered.holds_its_label(instance) {
        return format!("its checks fail, and an instance that passes has its label {label:?}");
    }
    format!("the name does not select it; its label is {label:?}")
}
