//! `GET /v1/catalog/history/SERVICE`: changes of a service's instances in the last hour, with their causes. Consul has
//! no such endpoint.

use http::StatusCode;
use usher_cluster::{agent::ServerRole, history::InstanceTransition};
use usher_http::{
    context::{ItemPermission, RequestContext},
    reply::{ApiError, Reply},
};
use usher_model::api::{ChangeView, ServiceHistoryView, format_time};

pub fn change_view(change: InstanceTransition) -> ChangeView {
    let time = format_time(change.at);
    let answered = change.is_answered;
    let maintenance = change.origin == usher_cluster::history::ChangeOrigin::Maintenance && !change.after.is_healthy();
    let InstanceTransition { node, id: service_id, address, port, before, after, cause: why, .. } = change;
    ChangeView { time, node, service_id, address, port, before, after, answered, maintenance, why }
}

/// `GET /v1/catalog/history/SERVICE`.
pub(crate) fn service(cx: &RequestContext) -> Result<Reply, ApiError> {
    let name = cx.require_path_param("Missing service name")?;
    let off = "This server does not record changes (dns_config.history is false)";
    let history = cx
        .datacenter()?
        .agent()
        .server()
        .and_then(ServerRole::history)
        .ok_or_else(|| ApiError::new(StatusCode::NOT_FOUND, off))?;
    let mut changes = history.of(name);
    changes.retain(|change| cx.may_read_item(&ItemPermission::instance(&change.node, name)));
    Reply::json(&ServiceHistoryView {
        since: format_time(history.since()),
        changes: changes.into_iter().map(change_view).collect(),
    })
}
