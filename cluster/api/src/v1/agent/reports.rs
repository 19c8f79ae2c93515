//! Reports from applications: results of TTL checks, and renewals of service leases.

use http::StatusCode;
use serde_json::Value;
use usher_http::{
    body::{self, BodyError, BodyFields},
    context::AgentContext,
    reply::{ApiError, Reply},
};
use usher_local::health::ReportError;
use usher_model::{
    HealthStatus,
    permission::{Permission, Resource},
};

use super::{registration::writable_checks, require_service};

/// `PUT /v1/agent/check/pass/:id?note=`.
pub(crate) async fn pass(cx: AgentContext) -> Result<Reply, ApiError> {
    let note = cx.params.value("note").to_owned();
    report(cx, HealthStatus::Passing, note).await
}

/// `PUT /v1/agent/check/warn/:id?note=`.
pub(crate) async fn warn(cx: AgentContext) -> Result<Reply, ApiError> {
    let note = cx.params.value("note").to_owned();
    report(cx, HealthStatus::Warning, note).await
}

/// `PUT /v1/agent/check/fail/:id?note=`.
pub(crate) async fn fail(cx: AgentContext) -> Result<Reply, ApiError> {
    let note = cx.params.value("note").to_owned();
    report(cx, HealthStatus::Critical, note).await
}

/// `PUT /v1/agent/check/update/:id` with `{"Status": …, "Output": …}`.
pub(crate) async fn update(cx: AgentContext) -> Result<Reply, ApiError> {
    let (status, output) = body::parse(&cx.body).and_then(decode).map_err(ApiError::decode_failed)?;
    match HealthStatus::from(status.as_str()) {
        HealthStatus::Other(_) => Err(ApiError::plain_bad_request(format!("Invalid check status: '{status}'"))),
        status => report(cx, status, output).await,
    }
}

/// `PUT /v1/agent/service/renew/:id`: renews the lease of a service. Consul has no leases.
pub(crate) async fn renew(cx: AgentContext) -> Result<Reply, ApiError> {
    let id = cx.require_path_param("Missing service ID")?;
    if cx.api.agent.local().is_drained(id) {
        return Err(ApiError::new(StatusCode::GONE, format!("Service {id:?} was drained and deregistered")));
    }
    let service = require_service(&cx, id)?;
    cx.authorize(&Permission::write(Resource::Service, &service.name))?;
    let renewed = cx.api.agent.registrations().renew_lease(id).await;
    renewed.map_err(|error| match error {
        ReportError::NoTtl(_) => ApiError::plain_bad_request(format!("Service {id:?} has no lease")),
        error => error.into(),
    })?;
    Ok(Reply::empty())
}

/// A report counts for every TTL check that is defined with its ID, and that the token may write.
async fn report(cx: AgentContext, status: HealthStatus, output: String) -> Result<Reply, ApiError> {
    let mut result = Err(ReportError::NoTtl(cx.path_param.clone()));
    for id in writable_checks(&cx)? {
        match cx.api.agent.registrations().report_check(&id, status.clone(), output.clone()).await {
            Err(ReportError::NoTtl(_)) => {}
            reported => result = Ok(reported?),
        }
    }
    Ok(result.map(|()| Reply::empty())?)
}

/// Returns the status and output in the body.
fn decode(value: Value) -> Result<(String, String), BodyError> {
    let mut fields = BodyFields::of(value, "checkUpdate")?;
    let update = (fields.string("Status")?, fields.string("Output")?);
    fields.finish()?;
    Ok(update)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::decode;

    #[test]
    fn bodies_of_updates() {
        let text = |text: &str| text.to_owned();
        for (body, expected) in [
            (json!({"Status": "passing", "Output": "o"}), Ok((text("passing"), text("o")))),
            (json!({"status": "warning"}), Ok((text("warning"), text("")))),
            (json!(null), Ok((text(""), text("")))),
            (json!({"Status": "passing", "Bogus": 1}), Err("json: unknown field \"Bogus\"")),
            (json!({"Status": 5}), Err("json: cannot unmarshal number into field checkUpdate.Status of type string")),
            (json!("x"), Err("json: cannot unmarshal string into field checkUpdate of type object")),
        ] {
            assert_eq!(decode(body).map_err(|error| error.to_string()), expected.map_err(text));
        }
    }
}
