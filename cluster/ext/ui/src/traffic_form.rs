//! The form that sets and removes the traffic rule of a service. The script shows and sends it. Pure.

use maud::{Markup, html};
use usher_catalog::traffic::TrafficRule;

use super::frame::Site;

/// Renders the form with the `rule` in force, which may be that of a prefix.
pub(super) fn card(site: &Site<'_>, service: &str, rule: Option<&TrafficRule>) -> Markup {
    // A rule with such a name would match other services.
    if service.contains('*') {
        return html! {};
    }
    let shares = rule.iter().flat_map(|rule| &rule.shares);
    let shares: Vec<_> = shares.map(|share| format!("{}={}", share.tag, share.percent)).collect();
    let addresses = rule.map(|rule| rule.addresses).filter(|addresses| *addresses > 0);
    html! {
        form.card.traffic hidden data-dc=(site.datacenter()) data-traffic=(service) {
            h2 { "Traffic rule" }
            label { "Shares" input name="shares" value=(shares.join(" ")) placeholder="TAG=PERCENT"; }
            label { "Addresses in an answer" input name="addresses" type="number" min="1" max="65535" value=[addresses] placeholder="any"; }
            label { "Expires after" input name="time" placeholder="never"; }
            button { "Set rule" }
            @if rule.is_some_and(|rule| rule.pattern.eq_ignore_ascii_case(service)) {
                button.danger name="remove" { "Remove rule" }
            }
        }
    }
}
