//! Gives each page one path, before its segments are decoded. Pure.
//!
//! Links encode a name as one segment, so only a real slash can begin what the paths of Consul's UI have after a name.

use std::borrow::Cow;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

/// Precedes the names `.` and `..`, which browsers remove from a path even if they are encoded.
const DOT_MARK: &str = "=";
/// The tabs of Consul's pages for a service and for a node.
const TABS: [&str; 13] = [
    "instances",
    "intentions",
    "routing",
    "services",
    "tags",
    "topology",
    "upstreams",
    "health-checks",
    "lock-sessions",
    "meta-data",
    "metadata",
    "round-trip-time",
    "service-instances",
];

/// A name as one segment of a path. The script has the same function.
pub(super) fn segment(name: &str) -> String {
    segment_parts(name).collect()
}

/// The same in pieces, for a longer text.
pub(super) fn segment_parts(name: &str) -> impl Iterator<Item = &str> {
    matches!(name, "." | "..").then_some(DOT_MARK).into_iter().chain(utf8_percent_encode(name, NON_ALPHANUMERIC))
}

pub(super) fn without_dot_mark(path: Cow<'_, str>) -> Cow<'_, str> {
    match path.rsplit_once('/').and_then(|(parent, last)| Some((parent, last.strip_prefix(DOT_MARK)?))) {
        Some((parent, dots @ ("%2E" | "%2E%2E"))) => format!("{parent}/{dots}").into(),
        _ => path,
    }
}

/// The path of a page without a tab, and with `key/NAME` for Consul's `kv/NAME/edit`.
pub(super) fn of_page(path: Cow<'_, str>) -> Cow<'_, str> {
    let segments: Vec<_> = path.split('/').collect();
    let rewritten = match segments.as_slice() {
        ["", root, datacenter, "kv", key @ .., "edit"] if !key.is_empty() => {
            Some(format!("/{root}/{datacenter}/key/{}", key.join("/")))
        }
        ["", _, _, "services" | "nodes", _, rest @ ..] => {
            let tab = rest.iter().position(|segment| segment.is_empty() || TABS.contains(segment));
            tab.and_then(|tab| segments.get(..segments.len() - rest.len() + tab)).map(|kept| kept.join("/"))
        }
        _ => None,
    };
    without_dot_mark(rewritten.map_or(path, Cow::Owned))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_real_slashes_begin_a_tab() {
        for (path, expected) in [
            ("services/web/instances/one/web/health-checks", "services/web"),
            ("services/web/admin/tags", "services/web/admin"),
            ("services/web/", "services/web"),
            ("services/instances", "services/instances"),
            ("services/web%2Finstances", "services/web%2Finstances"),
            ("nodes/one/service-instances", "nodes/one"),
            ("kv/a/b/edit", "key/a/b"),
            ("kv/edit", "kv/edit"),
            ("kv/a%2Fedit", "kv/a%2Fedit"),
            (&format!("kv/{}", segment("..")), "kv/%2E%2E"),
            (&format!("kv/{}", segment("=.")), "kv/%3D%2E"),
        ] {
            assert_eq!(of_page(format!("/ui/dc1/{path}").into()), format!("/ui/dc1/{expected}"));
        }
    }
}
