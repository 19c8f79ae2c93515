//! Buttons that change an instance or a node, and the warnings before such a change. The script shows and sends them.

use maud::{Html, html};
use usher_api::problems::HostState;
use usher_catalog::{
    ServiceEntry, ServiceInstance, in_service::ExclusionReason, service_verdict::ServiceVerdict,
    virtual_node::VirtualNode,
};
use usher_http::context::{ItemPermission, RequestContext};
use usher_model::{
    CONSUL_SERVICE, HealthStatus,
    permission::{Permission, Resource},
};

use super::{dns_view, frame::Site};

/// Whether a request that needs this permission would pass. A button that is merely shown is no refused request, so this
/// adds nothing to the log of those.
pub(super) fn is_permitted(cx: &RequestContext, permission: &Permission<'_>) -> bool {
    !cx.authorizer.settings().enforce || cx.authorizer.explain(permission).allowed
}

/// The actions that the caller may take on an instance or a node.
#[derive(Default)]
pub(super) struct Actions<'a> {
    datacenter: &'a str,
    node: &'a str,
    /// Empty for a node, like `id`.
    service: &'a str,
    id: &'a str,
    /// The warning before the instance or node is taken out.
    effect: &'a str,
    /// Whether it has a maintenance of its own.
    in_maintenance: bool,
    is_draining: bool,
    may_change: bool,
    may_remove: bool,
    /// The reason why a caller with the permission is offered no change.
    obstacle: Option<&'static str>,
}

/// The reason why no agent would perform a change on a host in this state.
fn obstacle_of_host(site: &Site<'_>, host: Option<HostState>) -> Option<&'static str> {
    match host {
        _ if site.is_remote => Some("To change it, use the UI of an agent in its datacenter."),
        Some(HostState::Alive | HostState::CutOff) => None,
        Some(HostState::Failed | HostState::Restarting) => {
            Some("Draining and maintenance need its agent, which is down.")
        }
        None => Some("Draining and maintenance need an agent, and its node has none."),
    }
}

impl<'a> Actions<'a> {
    pub(super) fn on_node(
        cx: &RequestContext,
        site: &'a Site<'_>,
        node: &'a str,
        host: Option<HostState>,
        in_maintenance: bool,
    ) -> Self {
        let effect = "DNS stops returning all instances on this node.";
        let may_write = is_permitted(cx, &Permission::write(Resource::Node, node));
        let may_change = may_write && obstacle_of_host(site, host).is_none();
        Self { datacenter: site.datacenter(), node, effect, in_maintenance, may_change, ..Self::default() }
    }

    pub(super) fn on_instance(
        cx: &RequestContext,
        site: &'a Site<'_>,
        instance: &'a ServiceInstance,
        host: Option<HostState>,
        effect: &'a str,
    ) -> Self {
        let ServiceInstance { node, service, .. } = instance;
        let may_write_node = is_permitted(cx, &Permission::write(Resource::Node, &node.name));
        // Eureka's instances need no agent, and belong to their service alone.
        let is_of_eureka = node.name == VirtualNode::EUREKA.name();
        let may_write =
            is_permitted(cx, &Permission::write(Resource::Service, &service.name)) || may_write_node && !is_of_eureka;
        let is_server = service.id == CONSUL_SERVICE && host.is_some();
        let obstacle = match is_server {
            true => Some("The leader manages this instance."),
            false => obstacle_of_host(site, if is_of_eureka { Some(HostState::Alive) } else { host }),
        };
        Self {
            datacenter: site.datacenter(),
            node: &node.name,
            service: &service.name,
            id: &service.id,
            effect,
            in_maintenance: instance.own_checks().any(|check| check.is_maintenance()),
            is_draining: service.draining,
            may_change: may_write && obstacle.is_none(),
            may_remove: may_write_node && !is_server && !site.is_remote,
            obstacle: may_write.then_some(obstacle).flatten(),
        }
    }

    /// The button for the most common action, which is seen without unfolding an instance.
    pub(super) fn drain_button(&self) -> Html {
        let (action, label) = if self.is_draining { ("undrain", "End draining") } else { ("drain", "Drain") };
        html! { @if self.may_change { (self.form(&html! { button name="do" value=(action) { (label) } })) } }
    }

    /// The buttons for maintenance and removal.
    pub(super) fn buttons(&self) -> Html {
        let (action, label) =
            if self.in_maintenance { ("resume", "End maintenance") } else { ("maintain", "Maintenance") };
        let buttons = html! {
            @if self.may_change { button name="do" value=(action) { (label) } }
            @if self.may_remove { button.danger name="do" value="remove" { "Remove" } }
        };
        html! {
            @if let Some(obstacle) = self.obstacle { p.quiet { (obstacle) } }
            @if self.may_change || self.may_remove { (self.form(&buttons)) }
        }
    }

    fn form(&self, buttons: &Html) -> Html {
        html! {
            form.orders hidden data-dc=(self.datacenter) data-node=(self.node)
                data-service=(self.service) data-id=(self.id) data-effect=(self.effect) { (buttons) }
        }
    }
}

/// The healthy instances of a service that the caller may read, by the verdict of DNS.
#[derive(Default)]
pub(super) struct ServiceSupply {
    in_service: usize,
    /// Those that drain, are on standby or have a share of 0. They get clients only for lack of others.
    in_reserve: usize,
}

impl ServiceSupply {
    pub(super) fn of(cx: &RequestContext, entry: &ServiceEntry, verdict: &ServiceVerdict<'_>) -> Self {
        let mut supply = Self::default();
        let readable = entry.instances.iter().filter(|it| cx.may_read_item(&ItemPermission::node(&it.node.name)));
        for instance in
            readable.filter(|it| it.status != HealthStatus::Critical && dns_view::alias_fault(cx, it).is_none())
        {
            match verdict.judge(instance) {
                Err(ExclusionReason::Unhealthy) => {}
                Ok(()) if is_meant_to_serve(instance, verdict) => supply.in_service += 1,
                Ok(()) | Err(_) => supply.in_reserve += 1,
            }
        }
        supply
    }

    /// The warning before an instance is taken out.
    pub(super) fn removal_effect(&self, instance: &ServiceInstance, verdict: &ServiceVerdict<'_>) -> String {
        if verdict.judge(instance).is_err() {
            return "DNS does not return this instance at the moment.".to_owned();
        }
        if instance.status == HealthStatus::Critical {
            return "DNS returns this instance although it is unhealthy.".to_owned();
        }
        let service = &instance.service.name;
        match self.in_service.saturating_sub(is_meant_to_serve(instance, verdict).into()) {
            _ if self.in_service + self.in_reserve <= 1 => format!(
                "It is the last healthy instance of {service}. DNS returns such an instance even while it drains."
            ),
            0 => format!(
                "No other instance of {service} is in service. Its clients will go to instances that have a share of 0, \
                 are draining, or are on standby."
            ),
            1 => "One other healthy instance remains in service.".to_owned(),
            others => format!("{others} other healthy instances remain in service."),
        }
    }
}

/// Whether an instance that DNS returns is more than a last resort.
fn is_meant_to_serve(instance: &ServiceInstance, verdict: &ServiceVerdict<'_>) -> bool {
    !instance.service.draining && !verdict.traffic.is_taken_over()
}
