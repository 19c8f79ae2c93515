//! Page with the forwarded ports of this agent: their instances, traffic and clients.

use maud::{Html, html};
use usher_http::{
    context::AgentContext,
    reply::{ApiError, Reply},
};
use usher_model::{
    api::ForwardReport,
    permission::{Permission, Resource},
};
use usher_syntax::counted;

use super::{
    frame::{Site, UiSection},
    refusal_page, site_for, widgets,
};

/// `GET /ui/forwards`.
pub(crate) async fn forwards(cx: AgentContext) -> Result<Reply, ApiError> {
    let site = site_for(&cx, cx.api.agent.own_datacenter());
    if let Err(denied) = cx.authorize(&Permission::read(Resource::Agent, &cx.api.agent.options().node_name)) {
        return refusal_page(&cx, site, denied);
    }
    let forwards = (cx.api.forwards)();
    let content = html! {
        @if forwards.is_empty() {
            p.notice {
                "This agent forwards no ports. With " code { "forward { \"127.0.0.1:5432\" = \"db\" }" }
                " in its configuration, a local port is load-balanced across the healthy instances of a service."
            }
        } @else {
            p.lead { "Local ports that this agent forwards to services. UDP sessions count as connections." }
        }
        @for forward in &forwards { (section(&site, forward, &cx.options.ui.domain)) }
    };
    Ok(site.page(UiSection::Forwards, "Forwards", &content))
}

fn section(site: &Site<'_>, forward: &ForwardReport, domain: &str) -> Html {
    let ForwardReport { listen, target, .. } = forward;
    let name = if target.contains('.') { target.clone() } else { format!("{target}.service.{domain}") };
    html! {
        section.card data-key=(listen) {
            div.head { h2 { (listen) " → " a href=(site.link_to_name(&name, "SRV")) { (target) } } }
            @if !forward.instances.iter().any(|instance| instance.state != "gone") {
                p.notice.critical { "No instance" @if !forward.reason.is_empty() { ": " (forward.reason) } "." }
            }
            @if !forward.instances.is_empty() { (instances_table(forward)) }
            @if forward.refused > 0 {
                p { (counted(forward.refused, "connection")) " refused, the last because " (forward.last_refusal) "." }
            }
            @if !forward.clients.is_empty() { (clients_table(forward)) }
        }
    }
}

fn instances_table(forward: &ForwardReport) -> Html {
    let head = widgets::columns(&["Instance", "State", "Open", "Connections", "Errors", "Sent", "Received"]);
    let rows = html! {
        @for it in &forward.instances {
            tr data-key=(it.address) {
                th scope="row" { code { (it.address) } } td { (widgets::status(&it.state)) }
                td { (it.open) } td { (it.connections) } td { (it.errors) }
                td { (byte_size(it.bytes_to_instance)) } td { (byte_size(it.bytes_to_clients)) }
            }
        }
    };
    widgets::table(&format!("Instances of {}", forward.listen), &head, &rows)
}

fn clients_table(forward: &ForwardReport) -> Html {
    let rows = html! {
        @for it in &forward.clients {
            tr data-key=(it.address) { th scope="row" { code { (it.address) } } td { (it.open) } td { (it.connections) } }
        }
    };
    widgets::table(
        &format!("Clients of {}", forward.listen),
        &widgets::columns(&["Client", "Open", "Connections"]),
        &rows,
    )
}

/// A number of bytes in the largest unit that it fills.
fn byte_size(bytes: u64) -> String {
    let units = [("TiB", 1_u64 << 40), ("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10)];
    match units.into_iter().find(|(_, size)| bytes >= *size) {
        Some((unit, size)) => format!("{:.1} {unit}", bytes as f64 / size as f64),
        None => format!("{bytes} B"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_have_units() {
        assert_eq!([0, 1023, 1536, 5 << 30].map(byte_size), ["0 B", "1023 B", "1.5 KiB", "5.0 GiB"]);
    }
}
