//! `/v1/agent/health/service/…`: a service's health as an HTTP status code, for load balancers.

use std::collections::HashMap;

use http::StatusCode;
use usher_http::{
    context::AgentContext,
    reply::{ApiError, Reply},
};
use usher_local::LocalState;
use usher_model::{
    Check, HealthStatus, Service,
    permission::{Permission, Resource},
};

use super::views::{AgentServiceView, EmptyDefinitionView, ServiceHealthView};
use crate::v1::catalog::views::CheckView;

/// The worst status of a service's checks; the order is from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum AggregatedStatus {
    Passing,
    Warning,
    Critical,
    Maintenance,
}

impl AggregatedStatus {
    fn as_str(self) -> &'static str {
        match self {
            Self::Passing => "passing",
            Self::Warning => "warning",
            Self::Critical => "critical",
            Self::Maintenance => "maintenance",
        }
    }

    fn http_status(self) -> StatusCode {
        match self {
            Self::Passing => StatusCode::OK,
            Self::Warning => StatusCode::TOO_MANY_REQUESTS,
            Self::Critical | Self::Maintenance => StatusCode::SERVICE_UNAVAILABLE,
        }
    }

    fn of(check: &Check) -> Self {
        if check.is_maintenance() {
            return Self::Maintenance;
        }
        match check.status {
            HealthStatus::Critical => Self::Critical,
            HealthStatus::Warning => Self::Warning,
            HealthStatus::Passing | HealthStatus::Other(_) => Self::Passing,
        }
    }
}

/// `GET /v1/agent/health/service/id/:id`.
pub(crate) async fn by_id(cx: AgentContext) -> Result<Reply, ApiError> {
    if cx.path_param.is_empty() {
        return Err(ApiError::internal("Bad request: Missing serviceID"));
    }
    let state = cx.api.agent.local().state();
    let Some(service) = state.service(&cx.path_param) else {
        let reason = format!("ServiceId {} not found", cx.path_param);
        // Consul returns JSON for this error in either format.
        let reply = match cx.params.value("format") {
            "text" => Reply::json(&reason)?,
            _ => Reply::json(&ServiceHealthView { aggregated_status: "critical", service: None, checks: None })?,
        };
        return Ok(reply.with_status(StatusCode::NOT_FOUND).with_header("x-consul-reason", reason));
    };
    cx.authorize(&Permission::read(Resource::Service, &service.name))?;
    let checks = ChecksByService::of(&state, |check| check.service_id == service.id);
    let (health, view) = aggregate_health(&checks, service, cx.api.agent.own_datacenter());
    health_reply(&cx, health.http_status(), health.as_str().to_owned(), &view)
}

/// `GET /v1/agent/health/service/name/:name`: all instances on this agent, and the worst status among them.
pub(crate) async fn by_name(cx: AgentContext) -> Result<Reply, ApiError> {
    if cx.path_param.is_empty() {
        return Err(ApiError::internal("Bad request: Missing service Name"));
    }
    cx.authorize(&Permission::read(Resource::Service, &cx.path_param))?;
    let state = cx.api.agent.local().state();
    let checks = ChecksByService::of(&state, |check| check.service_name == cx.path_param);
    let found: Vec<_> = state
        .services
        .values()
        .filter(|service| service.name == cx.path_param)
        .map(|service| aggregate_health(&checks, service, cx.api.agent.own_datacenter()))
        .collect();
    let Some(worst) = found.iter().map(|(health, _)| *health).max() else {
        let reason = format!("ServiceName {} Not Found", cx.path_param);
        return health_reply(&cx, StatusCode::NOT_FOUND, reason, &[(); 0]);
    };
    let views: Vec<_> = found.into_iter().map(|(_, view)| view).collect();
    health_reply(&cx, worst.http_status(), worst.as_str().to_owned(), &views)
}

/// The health as JSON, or with `?format=text` the reason alone.
fn health_reply(
    cx: &AgentContext,
    status: StatusCode,
    reason: String,
    view: &impl serde::Serialize,
) -> Result<Reply, ApiError> {
    let reply = match cx.params.value("format") {
        "text" => Reply::text("text/plain", reason.clone()),
        _ => Reply::json(view)?,
    };
    Ok(reply.with_status(status).with_header("x-consul-reason", reason))
}

/// The agent's checks grouped by service, so that one pass over them serves all instances.
struct ChecksByService<'a> {
    node_checks: Vec<&'a Check>,
    service_checks: HashMap<&'a str, Vec<&'a Check>>,
}

impl<'a> ChecksByService<'a> {
    /// The checks of the node, and those of services that are wanted.
    fn of(state: &'a LocalState, is_wanted: impl Fn(&Check) -> bool) -> Self {
        let mut checks = Self { node_checks: Vec::new(), service_checks: HashMap::new() };
        for check in state.checks.values() {
            match check.service_id.as_str() {
                "" => checks.node_checks.push(check),
                service if is_wanted(check) => checks.service_checks.entry(service).or_default().push(check),
                _ => {}
            }
        }
        checks
    }
}

/// The health of a service, from its own checks and those of the node.
fn aggregate_health<'a>(
    checks: &ChecksByService<'a>,
    service: &'a Service,
    datacenter: &'a str,
) -> (AggregatedStatus, ServiceHealthView<'a>) {
    let own = checks.service_checks.get(service.id.as_str()).into_iter().flatten();
    let checks: Vec<&Check> = checks.node_checks.iter().chain(own).copied().collect();
    let health = checks.iter().map(|check| AggregatedStatus::of(check)).max().unwrap_or(AggregatedStatus::Passing);
    let view = ServiceHealthView {
        aggregated_status: health.as_str(),
        service: Some(AgentServiceView::new(service, datacenter)),
        checks: Some(
            checks.into_iter().map(|check| CheckView::untyped(check, EmptyDefinitionView::default())).collect(),
        ),
    };
    (health, view)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use usher_local::LocalState;
    use usher_model::{Check, HealthStatus, Service};

    use super::{AggregatedStatus, ChecksByService, aggregate_health};

    fn health(checks: &[(&str, &str, HealthStatus)]) -> AggregatedStatus {
        let service = Arc::new(Service { id: "w1".into(), name: "web".into(), ..Service::default() });
        let checks = checks.iter().map(|(id, service_id, status)| {
            let check = Check {
                id: (*id).into(),
                service_id: (*service_id).into(),
                status: status.clone(),
                ..Check::default()
            };
            ((*id).to_owned(), Arc::new(check))
        });
        let services = [("w1".to_owned(), Arc::clone(&service))].into_iter().collect();
        let state = LocalState { services, checks: checks.collect() };
        aggregate_health(&ChecksByService::of(&state, |_| true), &service, "dc1").0
    }

    #[test]
    fn the_worst_of_its_own_and_the_nodes_checks() {
        use HealthStatus::{Critical, Passing, Warning};
        assert_eq!(health(&[]), AggregatedStatus::Passing);
        assert_eq!(health(&[("a", "w1", Passing), ("b", "other", Critical)]), AggregatedStatus::Passing);
        assert_eq!(health(&[("a", "w1", Passing), ("b", "", Warning)]), AggregatedStatus::Warning);
        assert_eq!(health(&[("a", "w1", Critical), ("b", "w1", Warning)]), AggregatedStatus::Critical);
        assert_eq!(health(&[("_node_maintenance", "", Critical)]), AggregatedStatus::Maintenance);
        assert_eq!(health(&[("_service_maintenance:w1", "w1", Critical)]), AggregatedStatus::Maintenance);
    }

    #[test]
    fn codes() {
        assert_eq!(AggregatedStatus::Passing.http_status(), 200);
        assert_eq!(AggregatedStatus::Warning.http_status(), 429);
        assert_eq!(AggregatedStatus::Critical.http_status(), 503);
        assert_eq!(AggregatedStatus::Maintenance.http_status(), 503);
    }
}
