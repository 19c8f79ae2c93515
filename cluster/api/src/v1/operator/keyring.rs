//! JSON and error texts of operations on gossip keys.
//!
//! Pure: converts the reports of the gossip pools.

use std::collections::BTreeMap;

use serde::Serialize;
use usher_cluster::agent::PoolKeyReport;

/// The keys of one gossip pool.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct KeyringView<'a> {
    #[serde(rename = "WAN")]
    wan: bool,
    datacenter: &'a str,
    segment: &'static str,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    messages: &'a BTreeMap<String, String>,
    keys: &'a BTreeMap<String, usize>,
    primary_keys: &'a BTreeMap<String, usize>,
    num_nodes: usize,
}

impl<'a> KeyringView<'a> {
    /// The view of a pool's report.
    pub(crate) fn of(pool: &'a PoolKeyReport, datacenter: &'a str) -> Self {
        let report = &pool.report;
        Self {
            wan: pool.wan,
            datacenter,
            segment: "",
            messages: &report.messages,
            keys: &report.keys,
            primary_keys: &report.primary_keys,
            num_nodes: report.nodes,
        }
    }
}

/// The errors of members in Consul's format, one per line; `None` if there are none.
pub(crate) fn keyring_errors(pools: &[PoolKeyReport], datacenter: &str) -> Option<String> {
    let mut pools: Vec<&PoolKeyReport> = pools.iter().filter(|pool| pool.report.errors > 0).collect();
    pools.sort_by_key(|pool| !pool.wan);
    let mut lines = Vec::new();
    for PoolKeyReport { wan, report } in pools {
        let pool = if *wan { "WAN".to_owned() } else { format!("{datacenter} (LAN)") };
        lines.push(format!("{pool} error: {}/{} nodes reported failure", report.errors, report.nodes));
        lines.extend(report.messages.iter().filter(|(_, text)| !text.is_empty()).map(|(name, text)| {
            // In the WAN pool, `name` includes the datacenter.
            format!("{name}: {text}")
        }));
    }
    match lines.len() {
        0 => None,
        1 => Some(format!("1 error occurred:\n\t* {}\n\n", lines.concat())),
        count => Some(format!("{count} errors occurred:\n\t* {}\n\n", lines.join("\n\t* "))),
    }
}

#[cfg(test)]
mod tests {
    use usher_gossip::KeyringReport;

    use super::*;

    fn pool(wan: bool, nodes: usize, messages: &[(&str, &str)]) -> PoolKeyReport {
        let keys = BTreeMap::from([("K=".to_owned(), nodes)]);
        let messages: BTreeMap<String, String> =
            messages.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect();
        let errors = messages.len();
        PoolKeyReport { wan, report: KeyringReport { messages, primary_keys: keys.clone(), keys, nodes, errors } }
    }

    #[test]
    fn keys_as_consul_lists_them() {
        let pool = pool(false, 4, &[]);
        assert_eq!(
            serde_json::to_string(&KeyringView::of(&pool, "dc1")).unwrap(),
            r#"{"WAN":false,"Datacenter":"dc1","Segment":"","Keys":{"K=":4},"PrimaryKeys":{"K=":4},"NumNodes":4}"#
        );
    }

    #[test]
    fn errors_as_consul_lists_them() {
        let text = "Keyring is empty (encryption not enabled)";
        assert_eq!(keyring_errors(&[pool(false, 4, &[])], "dc1"), None);
        assert_eq!(
            keyring_errors(&[pool(false, 1, &[("n1", text)]), pool(true, 1, &[("n1.dc1", text)])], "dc1").unwrap(),
            "4 errors occurred:\n\t* WAN error: 1/1 nodes reported failure\n\t* n1.dc1: Keyring is empty (encryption \
             not enabled)\n\t* dc1 (LAN) error: 1/1 nodes reported failure\n\t* n1: Keyring is empty (encryption not \
             enabled)\n\n"
        );
    }
}
