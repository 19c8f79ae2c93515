//! `/v1/session/…`: sessions, which hold locks on keys.

use std::{sync::Arc, time::Duration};

use http::StatusCode;
use serde::Serialize;
use serde_json::Value;
use tokio::time::Instant;
use usher_catalog::{
    CatalogState, Topic,
    command::Command,
    session::{Session, SessionBehavior, SessionChange},
};
use usher_cluster::agent::Agent;
use usher_http::{
    body::{self, BodyError, BodyFields},
    context::RequestContext,
    list_read, query,
    reply::{ApiError, Consistency, Reply},
};
use usher_model::{
    Check, CheckId, FoldedName, SERF_HEALTH,
    api::CreatedSession,
    permission::{Permission, Resource},
};
use usher_syntax::duration;
use uuid::Uuid;

const NO_SESSION: &str = "Missing session";
/// Consul's default lock delay.
const DEFAULT_LOCK_DELAY: Duration = Duration::from_secs(15);
/// Interval between attempts while this agent's `serfHealth` check is missing.
const SERF_HEALTH_RETRY: Duration = Duration::from_millis(100);
/// The longest TTL.
const MAX_TTL: Duration = Duration::from_hours(24);
/// A number below this is a lock delay in seconds; others are in nanoseconds.
const SECONDS_BELOW: i64 = 1000;

/// `PUT /v1/session/create`. Replies with the new ID.
pub(crate) async fn create(cx: RequestContext) -> Result<Reply, ApiError> {
    let mut session = session(&cx.body, cx.options.session_ttl_min)?;
    if session.node.is_empty() {
        session.node = cx.source_node.as_str().into();
    }
    session.id = Uuid::new_v4();
    let agent = cx.datacenter()?.agent();
    let options = agent.options();
    if session.node == options.node_name {
        session.boot.clone_from(&options.boot_id);
        for ids in [&mut session.node_checks, &mut session.service_checks] {
            *ids = ids.iter().flat_map(|id| checks_defined_with(id, agent, &cx)).collect();
        }
    }
    let created = CreatedSession { id: session.id.to_string() };
    let own = session.node == cx.source_node;
    let change = SessionChange::Create(session);
    let deadline = Instant::now() + options.rpc_hold;
    while let Err(refusal) = cx.datacenter()?.write(Command::Session(change.clone())).await?.outcome {
        // After its start an agent is in the catalog shortly before the leader adds its `serfHealth` check.
        if !own || refusal != Session::missing_check(SERF_HEALTH) || Instant::now() >= deadline {
            return Err(refusal.into());
        }
        tokio::time::sleep(SERF_HEALTH_RETRY).await;
    }
    Reply::json(&created)
}

/// The agent's checks that are defined with this ID, or else the ID. A check that is listed under another ID counts only if the
/// caller may write its service: the failure of another team's check must not end the session.
fn checks_defined_with(id: &CheckId, agent: &Agent, cx: &RequestContext) -> Vec<CheckId> {
    let state = agent.local().state();
    let may_write = |check: &Arc<Check>| cx.authorizer.may(&Permission::write(Resource::Service, &check.service_name));
    let mut named = agent.local().checks_named(id);
    named.retain(|listed| listed == id || state.checks.get(listed.as_str()).is_some_and(may_write));
    if named.is_empty() { vec![id.clone()] } else { named }
}

/// `PUT /v1/session/destroy/:id`. An unknown session is not an error.
pub(crate) async fn destroy(cx: RequestContext) -> Result<Reply, ApiError> {
    let change = SessionChange::Destroy(id(&cx)?);
    cx.datacenter()?.write(Command::Session(change)).await?.outcome?;
    Reply::json(&true)
}

/// `PUT /v1/session/renew/:id` restarts the TTL. Only the leader knows when a session expires.
pub(crate) async fn renew(cx: RequestContext) -> Result<Reply, ApiError> {
    let id = id(&cx)?;
    let datacenter = cx.datacenter()?;
    query::ensure_consistency(datacenter, Consistency::Leader).await?;
    if let Some(session) = datacenter.catalog().load().session(&id).value {
        cx.authorize(&Permission::write(Resource::Session, &session.node))?;
    }
    let Some(session) = datacenter.renew_session(&id).await? else {
        return Err(ApiError::new(StatusCode::NOT_FOUND, format!("Session id '{id}' not found")));
    };
    Reply::json(&[SessionView::from(&*session)])
}

/// `GET /v1/session/info/:id`: a list with the session, or an empty one.
pub(crate) async fn info(cx: RequestContext) -> Result<Reply, ApiError> {
    let id = id(&cx)
        .map_err(|failure| if failure.status.is_server_error() { failure.with_read_headers() } else { failure })?;
    let (found, meta) = query::read(&cx, Topic::Session(id), |state| state.session(&id)).await?;
    Ok(Reply::json(&views(&cx, found.as_slice()))?.with_meta(meta.without_cache()))
}

/// `GET /v1/session/list`.
pub(crate) async fn list(cx: RequestContext) -> Result<Reply, ApiError> {
    let index_of = |state: &CatalogState| state.sessions().index;
    let reply =
        list_read::read(cx, Topic::Sessions, index_of, |cx, state| Reply::json(&views(cx, &state.sessions().value)));
    Ok(reply.await?.without_cache())
}

/// `GET /v1/session/node/:node`.
pub(crate) async fn node(cx: RequestContext) -> Result<Reply, ApiError> {
    let node: FoldedName = cx.require_path_param("Missing node name")?.into();
    let topic = Topic::SessionsOfNode(node.clone());
    let index_of = move |state: &CatalogState| state.sessions_of_node(&node).index;
    let reply = list_read::read(cx, topic, index_of, |cx, state| {
        Reply::json(&views(cx, &state.sessions_of_node(&cx.path_param).value))
    });
    Ok(reply.await?.without_cache())
}

/// The sessions that the caller may read.
fn views<'a>(cx: &RequestContext, sessions: &'a [Arc<Session>]) -> Vec<SessionView<'a>> {
    let visible = sessions.iter().filter(|session| cx.may_see(&Permission::read(Resource::Session, &session.node)));
    visible.map(|session| SessionView::from(&**session)).collect()
}

fn id(cx: &RequestContext) -> Result<Uuid, ApiError> {
    // Consul's status for this error is 500, too.
    parse_id(cx.require_path_param(NO_SESSION)?).map_err(ApiError::internal)
}

/// Parses a session ID, which must be a hyphenated UUID. The error texts are Consul's.
pub(crate) fn parse_id(text: &str) -> Result<Uuid, String> {
    let wrong = |reason: &str| format!("failed session lookup: index error: {reason}");
    if text.len() != 36 {
        return Err(wrong("UUID must be 36 characters"));
    }
    Uuid::try_parse(text).map_err(|error| wrong(&format!("Invalid UUID: {error}")))
}

/// Parses a session and adds defaults. The body may be empty.
pub(crate) fn session(bytes: &[u8], min_ttl: Duration) -> Result<Session, ApiError> {
    let (mut session, behavior) = match bytes.is_empty() {
        true => (defaults(), String::new()),
        false => decode(bytes).map_err(ApiError::decode_failed)?,
    };
    session.behavior = match behavior.as_str() {
        "" | "release" => SessionBehavior::Release,
        "delete" => SessionBehavior::Delete,
        other => return Err(ApiError::internal(format!("Invalid Behavior setting '{other}'"))),
    };
    if !session.ttl.is_empty() {
        let invalid = |error| ApiError::internal(format!("Session TTL '{}' invalid: {error}", session.ttl));
        let ttl = duration::parse(&session.ttl).map_err(invalid)?;
        session.ttl_time = duration::from_nanos(ttl);
        if ttl != 0 && !(min_ttl..=MAX_TTL).contains(&session.ttl_time) {
            let (min, max) = (duration::format(min_ttl), duration::format(MAX_TTL));
            return Err(ApiError::internal(format!("Invalid Session TTL '{ttl}', must be between [{min}={max}]")));
        }
    }
    Ok(session)
}

fn defaults() -> Session {
    Session { lock_delay: DEFAULT_LOCK_DELAY, node_checks: vec![SERF_HEALTH.into()], ..Session::default() }
}

/// Returns the session and the text of its behavior. Unlike elsewhere, unknown fields are accepted: Consul's clients
/// send obsolete ones.
fn decode(bytes: &[u8]) -> Result<(Session, String), BodyError> {
    let mut fields = BodyFields::of(body::parse(bytes)?, "SessionRequest")?;
    let lock_delay = match fields.take("LockDelay") {
        None => DEFAULT_LOCK_DELAY,
        Some(Value::String(text)) => duration::from_nanos(duration::parse(&text)?),
        Some(value) => match value.as_i64() {
            None => return Err(fields.mismatch("LockDelay", &value, "duration")),
            Some(seconds @ ..SECONDS_BELOW) => Duration::from_secs(u64::try_from(seconds).unwrap_or_default()),
            Some(nanos) => duration::from_nanos(nanos),
        },
    };
    let mut service_checks = Vec::new();
    for value in fields.list("ServiceChecks")? {
        service_checks.push(BodyFields::of(value, "SessionRequest.ServiceChecks")?.string("ID")?.into());
    }
    let session = Session {
        name: fields.string("Name")?,
        node: fields.string("Node")?.into(),
        lock_delay,
        ttl: fields.string("TTL")?,
        node_checks: node_checks(&mut fields)?.into_iter().map(CheckId::from).collect(),
        service_checks,
        ..Session::default()
    };
    Ok((session, fields.string("Behavior")?))
}

/// `NodeChecks`, or the older `Checks`. An empty list means no checks; otherwise `Checks` always includes `serfHealth`.
fn node_checks(fields: &mut BodyFields) -> Result<Vec<String>, BodyError> {
    let own = || vec![SERF_HEALTH.to_owned()];
    let old = fields.optional_strings("Checks")?;
    if let Some(checks) = fields.optional_strings("NodeChecks")? {
        return Ok(checks);
    }
    Ok(match old {
        None => own(),
        Some(old) if old.is_empty() => old,
        Some(old) => own().into_iter().chain(old.into_iter().filter(|check| check != SERF_HEALTH)).collect(),
    })
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct SessionView<'a> {
    #[serde(rename = "ID")]
    id: Uuid,
    name: &'a str,
    node: &'a str,
    /// In nanoseconds.
    lock_delay: u128,
    behavior: &'static str,
    #[serde(rename = "TTL")]
    ttl: &'a str,
    node_checks: &'a [CheckId],
    service_checks: Option<Vec<ServiceCheckView<'a>>>,
    create_index: u64,
    modify_index: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ServiceCheckView<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    namespace: &'static str,
}

impl<'a> From<&'a Session> for SessionView<'a> {
    fn from(session: &'a Session) -> Self {
        let checks = || session.service_checks.iter().map(|id| ServiceCheckView { id, namespace: "" }).collect();
        Self {
            id: session.id,
            name: &session.name,
            node: &session.node,
            lock_delay: session.lock_delay.as_nanos(),
            behavior: session.behavior.as_str(),
            ttl: &session.ttl,
            node_checks: &session.node_checks,
            service_checks: (!session.service_checks.is_empty()).then(checks),
            create_index: session.create_index,
            modify_index: session.modify_index,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(body: &str) -> Result<Session, String> {
        session(body.as_bytes(), Duration::from_secs(10)).map_err(|failure| failure.message)
    }

    #[test]
    fn bodies() {
        assert_eq!(read(""), Ok(defaults()));
        let session = read(r#"{"lockdelay": 20, "Behavior": "delete", "TTL": "1m", "Nobody": {}}"#).unwrap();
        assert_eq!((session.lock_delay, session.ttl_time), (Duration::from_secs(20), Duration::from_secs(60)));
        assert_eq!(session.behavior, SessionBehavior::Delete);
        assert_eq!(read(r#"{"LockDelay": 1000}"#).unwrap().lock_delay, Duration::from_nanos(1000));
        for (body, problem) in [
            (r#"{"TTL": "5s"}"#, "Invalid Session TTL '5000000000', must be between [10s=24h0m0s]"),
            (r#"{"TTL": "abc"}"#, "Session TTL 'abc' invalid: time: invalid duration \"abc\""),
            (r#"{"Behavior": "nope"}"#, "Invalid Behavior setting 'nope'"),
            ("{", "Request decode failed: unexpected EOF"),
        ] {
            assert_eq!(read(body), Err(problem.to_owned()), "{body}");
        }
    }

    #[test]
    fn ids_have_one_form() {
        let id = "280d9e99-d0b1-d18f-b691-68695244159a";
        assert!(parse_id(id).is_ok() && parse_id(&id.to_uppercase()).is_ok());
        for text in [id.replace('-', ""), format!("{{{id}}}"), format!("urn:uuid:{id}"), String::new()] {
            assert_eq!(parse_id(&text).unwrap_err(), "failed session lookup: index error: UUID must be 36 characters");
        }
        assert!(parse_id(&id.replace('9', "g")).unwrap_err().contains("Invalid UUID"));
    }

    #[test]
    fn checks_of_a_session() {
        for (body, expected) in [
            ("{}", vec!["serfHealth"]),
            (r#"{"NodeChecks": []}"#, vec![]),
            (r#"{"NodeChecks": null}"#, vec!["serfHealth"]),
            (r#"{"Checks": []}"#, vec![]),
            (r#"{"Checks": ["serfHealth"]}"#, vec!["serfHealth"]),
            (r#"{"Checks": ["a"]}"#, vec!["serfHealth", "a"]),
            (r#"{"Checks": ["a"], "NodeChecks": ["b"]}"#, vec!["b"]),
        ] {
            assert_eq!(read(body).unwrap().node_checks, expected, "{body}");
        }
        let session = read(r#"{"ServiceChecks": [{"ID": "service:web", "Namespace": ""}]}"#).unwrap();
        assert_eq!((session.node_checks.len(), session.service_checks), (1, vec!["service:web".into()]));
    }
}
