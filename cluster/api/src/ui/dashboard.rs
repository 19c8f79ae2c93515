//! Links to external dashboards, from the operator's URL templates (`ui_config.dashboard_url_templates`). Pure.

use std::borrow::Cow;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use regex::{Captures, Regex};

/// Replaces the placeholders of a template with URL-encoded values; unknown ones become empty.
pub(super) fn link(template: &str, datacenter: &str, service: &str) -> String {
    let Ok(placeholder) = Regex::new(r"\{\{\s*([A-Za-z0-9._-]+)\s*\}\}") else { return template.to_owned() };
    let value = |captures: &Captures<'_>| {
        let value = match captures.get(1).map(|name| name.as_str()) {
            Some("Service.Name") => service,
            Some("Datacenter") => datacenter,
            Some("Service.Namespace" | "Service.Partition") => "default",
            _ => "",
        };
        Cow::from(utf8_percent_encode(value, NON_ALPHANUMERIC)).into_owned()
    };
    placeholder.replace_all(template, value).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_put_in_as_parts_of_a_url() {
        let template = "https://grafana.example/d/x?service={{Service.Name}}&dc={{ Datacenter }}{{Other}}";
        assert_eq!(link(template, "dc1", "a&b=<c>"), "https://grafana.example/d/x?service=a%26b%3D%3Cc%3E&dc=dc1");
    }
}
