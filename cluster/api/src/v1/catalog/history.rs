//! `GET /v1/catalog/history/SERVICE`: changes of a service's instances in the last hour, with their causes. Consul has
//! no such endpoint.

use std::time::SystemTime;

use http::StatusCode;
use serde::{Deserialize, Serialize};
use usher_cluster::history::InstanceTransition;

use crate::handler::{
    context::{ItemPermission, RequestContext},
    reply::{ApiError, Reply},
};

/// Changes of a service's instances, the newest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct ServiceHistoryView {
    /// Start of the recorded changes.
    pub(crate) since: String,
    pub(crate) changes: Vec<ChangeView>,
}

/// A change of one instance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct ChangeView {
    pub(crate) time: String,
    pub(crate) node: String,
    #[serde(rename = "ServiceID")]
    pub(crate) service_id: String,
    pub(crate) address: String,
    pub(crate) port: i64,
    pub(crate) before: String,
    pub(crate) after: String,
    pub(crate) answered: bool,
    pub(crate) why: String,
}

impl From<InstanceTransition> for ChangeView {
    fn from(change: InstanceTransition) -> Self {
        let (time, answered) = (format_time(change.at), change.is_answered());
        let InstanceTransition { node, id: service_id, address, port, before, after, cause: why, .. } = change;
        Self { time, node, service_id, address, port, before, after, answered, why }
    }
}

/// `GET /v1/catalog/history/SERVICE`.
pub(crate) async fn service(cx: RequestContext) -> Result<Reply, ApiError> {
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
pub(crate) fn format_time(time: SystemTime) -> String {
    let time = jiff::Timestamp::try_from(time).and_then(|time| time.round(jiff::Unit::Millisecond));
    time.map_or_else(|_| String::new(), |time| time.to_string())
}

/// Parses a time written by [`format_time`].
pub(crate) fn parse_time(text: &str) -> Option<SystemTime> {
    text.parse::<jiff::Timestamp>().ok().map(SystemTime::from)
}
