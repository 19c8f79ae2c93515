//! `GET /v1/catalog/history/SERVICE`: changes of a service's instances in the last hour, with their causes. Consul has
//! no such endpoint.

use std::time::SystemTime;

use http::StatusCode;
use serde::{Deserialize, Serialize};
use usher_cluster::history::InstanceTransition;

use super::{
    context::{ItemPermission, RequestContext},
    reply::{ApiError, Reply},
};

/// Changes of a service's instances, the newest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct ServiceHistoryView {
    /// Start of the recorded changes.
    pub(super) since: String,
    pub(super) changes: Vec<ChangeView>,
}

/// A change of one instance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct ChangeView {
    pub(super) time: String,
    pub(super) node: String,
    #[serde(rename = "ServiceID")]
    pub(super) service_id: String,
    pub(super) address: String,
    pub(super) port: i64,
    pub(super) before: String,
    pub(super) after: String,
    pub(super) answered: bool,
    pub(super) why: String,
}

impl From<InstanceTransition> for ChangeView {
    fn from(change: InstanceTransition) -> Self {
        let (time, answered) = (format_time(change.at), change.is_answered());
        let InstanceTransition { node, id: service_id, address, port, before, after, cause: why, .. } = change;
        Self { time, node, service_id, address, port, before, after, answered, why }
    }
}

/// `GET /v1/catalog/history/SERVICE`.
pub(super) async fn service(cx: RequestContext) -> Result<Reply, ApiError> {
    let name = cx.require_path_param("Missing service name")?;
    let off = "This server does not record changes (dns_config.history is false)";
    let history = cx.datacenter()?.history().ok_or_else(|| ApiError::new(StatusCode::NOT_FOUND, off))?;
    let mut changes = history.of(name);
    changes.retain(|change| cx.may_read_item(&ItemPermission::instance(&change.node, name)));
    Reply::json(&ServiceHistoryView {
        since: format_time(history.since()),
        changes: changes.into_iter().map(ChangeView::from).collect(),
    })
}

/// Formats a time as RFC 3339 in UTC, to the millisecond.
pub(super) fn format_time(time: SystemTime) -> String {
    let time = jiff::Timestamp::try_from(time).and_then(|time| time.round(jiff::Unit::Millisecond));
    time.map_or_else(|_| String::new(), |time| time.to_string())
}

/// Parses a time written by [`format_time`].
pub(super) fn parse_time(text: &str) -> Option<SystemTime> {
    text.parse::<jiff::Timestamp>().ok().map(SystemTime::from)
}
