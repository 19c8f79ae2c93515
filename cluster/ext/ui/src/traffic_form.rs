//! The form that sets and removes the traffic rule of a service. The script shows and sends it. Pure.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use maud::{Html, html};
use usher_catalog::traffic::{ServiceTrafficRule, TrafficRule};
use usher_model::api::TrafficRuleView;

use super::frame::Site;

/// A duration above zero. To the API, zero means no end.
const TIME_PATTERN: &str = r"\s*((?=.*[1-9])(\d+(\.\d+)?[hms])+)?\s*";
const TIME_HINT: &str = "A time above zero in h, m or s, such as 90m or 24h. Leave it empty for no end.";

/// Renders the form with the service's `own` rule. The settings in force may be those of a prefix.
pub(super) fn card(
    site: &Site<'_>,
    service: &str,
    own: Option<&TrafficRule>,
    in_force: Option<ServiceTrafficRule<'_>>,
    now: SystemTime,
) -> Html {
    // A rule with such a name would match other services.
    if service.contains('*') {
        return html! {};
    }
    let shares = in_force.iter().flat_map(|rule| rule.shares);
    let shares: Vec<_> = shares.map(|share| format!("{}={}", share.tag, share.percent)).collect();
    let addresses = own.map(|rule| rule.addresses).filter(|addresses| *addresses > 0);
    let inherited = match in_force.map_or(0, |rule| rule.addresses) {
        0 | TrafficRuleView::ALL_ADDRESSES => "any".to_owned(),
        _ if addresses.is_some() => "any".to_owned(),
        limit => limit.to_string(),
    };
    let remaining = in_force
        .filter(|rule| !rule.shares.is_empty())
        .and_then(|rule| rule.until)
        .map(|until| remaining_time(until, now));
    html! {
        form.card.traffic hidden data-dc=(site.datacenter()) data-traffic=(service) {
            h2 { "Traffic rule" }
            label { "Shares" input name="shares" value=(shares.join(" ")) placeholder="TAG=PERCENT"; }
            label { "Addresses in an answer" input name="addresses" type="number" min="1" max="65535" value=[addresses] placeholder=(inherited); }
            label { "Shares expire after" input name="time" value=[remaining] placeholder="never" pattern=(TIME_PATTERN) title=(TIME_HINT); }
            button { "Set rule" }
            @if own.is_some_and(|rule| !rule.shares.is_empty()) {
                button.danger name="remove" formnovalidate { "Remove shares" }
            }
        }
    }
}

/// The time until a number of seconds since 1970, in the syntax of the form. Whole minutes keep a live page calm.
fn remaining_time(until: u64, now: SystemTime) -> String {
    let left = Duration::from_secs(until).saturating_sub(now.duration_since(UNIX_EPOCH).unwrap_or_default());
    let minutes = left.as_secs().div_ceil(60).max(1);
    match (minutes / 60, minutes % 60) {
        (0, minutes) => format!("{minutes}m"),
        (hours, 0) => format!("{hours}h"),
        (hours, minutes) => format!("{hours}h{minutes}m"),
    }
}

#[cfg(test)]
mod tests {
    use usher_catalog::traffic::TrafficShare;

    use super::*;

    #[test]
    fn the_form_has_the_time_that_a_rule_has_left() {
        let now = UNIX_EPOCH + Duration::from_secs(1_000);
        for (until, expected) in [(1_001, "1m"), (1_061, "2m"), (8_200, "2h"), (8_100, "1h59m")] {
            let shares = vec![TrafficShare { tag: "v2".into(), percent: 10 }];
            let rule = TrafficRule { shares, until: Some(until), ..TrafficRule::default() };
            let form = card(&Site::new("/ui/", "dc1"), "web", None, Some((&rule).into()), now).into_string();
            assert!(form.contains(&format!("name=\"time\" value=\"{expected}\"")), "{form}");
        }
    }
}
