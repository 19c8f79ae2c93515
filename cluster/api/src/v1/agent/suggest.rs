//! Suggests an existing DNS name for one that does not exist. Pure.

use strsim::osa_distance;

/// Returns the name of the service or node that differs least from `name`, if the difference is small enough for a
/// typing error. Of several the first in alphabetical order.
pub(crate) fn suggest_name<'n>(
    name: &str,
    services: impl Iterator<Item = &'n str>,
    nodes: impl Iterator<Item = &'n str>,
) -> Option<String> {
    let labels: Vec<&str> = name.split('.').collect();
    let kind = labels.iter().rposition(|label| matches!(*label, "service" | "node")).filter(|at| *at > 0)?;
    let (before, rest) = labels.split_at_checked(kind)?;
    let find_nearest = |known: &mut dyn Iterator<Item = &'n str>, typed: &str| {
        let max_distance = match typed.chars().count() {
            0..=2 => 0,
            3..=5 => 1,
            6..=10 => 2,
            _ => 3,
        };
        let near = known.filter(|known| known.len().abs_diff(typed.len()) <= max_distance);
        let near = near.map(|known| (osa_distance(&known.to_ascii_lowercase(), typed), known));
        near.filter(|(distance, _)| (1..=max_distance).contains(distance)).min().map(|(_, known)| known)
    };
    let rest = rest.join(".");
    if rest.starts_with("node") {
        let mut nodes = nodes;
        return find_nearest(&mut nodes, &before.join(".")).map(|node| format!("{node}.{rest}"));
    }
    // Tags precede the service.
    let (service, tags) = before.split_last()?;
    let mut services = services;
    let nearest = find_nearest(&mut services, service)?;
    let tags: String = tags.iter().map(|tag| format!("{tag}.")).collect();
    Some(format!("{tags}{nearest}.{rest}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn typing_errors_are_corrected() {
        let (services, nodes) = (["api", "billing", "web"], ["db-1", "db-2"]);
        for (typed, expected) in [
            ("wbe.service.consul.", Some("web.service.consul.")),
            ("v2.biling.service.dc1.consul.", Some("v2.billing.service.dc1.consul.")),
            ("db1.node.consul.", Some("db-1.node.consul.")),
            ("web.service.consul.", None),
            ("payments.service.consul.", None),
            ("xy.service.consul.", None),
            ("service.consul.", None),
            ("nothing.consul.", None),
        ] {
            let found = suggest_name(typed, services.into_iter(), nodes.into_iter());
            assert_eq!(found.as_deref(), expected, "{typed}");
        }
    }
}
