//! `/v1/query…`: stores and executes prepared queries.
//!
//! ```text
//!   name or ID ─► query ─► matching instances ─► shuffled or sorted, then limited ─► none ready? other datacenters
//! ```

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use http::StatusCode;
use rand::seq::SliceRandom;
use serde::Serialize;
use usher_api::v1::catalog::views::HealthView;
use usher_catalog::{
    CatalogState, Origin, ServiceInstance, Topic,
    acl::Secret,
    authz::Authorizer,
    command::Command,
    in_service::{InstanceReadiness, MAX_OPTIONAL_WAIT},
    prepared_query::{PreparedQuery, QueryChange, QueryFailover, QueryTemplate, ServiceQuery},
};
use usher_http::{
    body::{self, BodyError, BodyFields},
    context::{ItemPermission, RequestContext, render_in_queue},
    list_read, query,
    reply::{ApiError, QueryMeta, Reply},
};
use usher_model::{
    limits::NAME_BYTES,
    permission::{Permission, Resource},
};
use usher_syntax::duration;
use uuid::Uuid;

use crate::acl::HIDDEN;

/// `GET /v1/query`.
pub(crate) async fn list(cx: RequestContext) -> Result<Reply, ApiError> {
    let index_of = |state: &CatalogState| state.prepared_queries().index;
    let reply = list_read::read(cx, Topic::Queries, index_of, |cx, state| {
        let mut queries = state.prepared_queries().value;
        queries.retain(|query| is_listed(cx, query));
        Reply::json(&queries.iter().map(|query| QueryView::of(query, may_see_all(cx))).collect::<Vec<_>>())
    });
    Ok(reply.await?.without_cache())
}

/// Whether the caller may see every query, and the tokens stored in them: `acl:write` permits both.
fn may_see_all(cx: &RequestContext) -> bool {
    cx.authorizer.may(&Permission::write(Resource::Acl, ""))
}

/// Whether a list shows the query to the caller. An unnamed query is visible only to those who know its ID.
pub fn is_listed(cx: &RequestContext, query: &PreparedQuery) -> bool {
    may_see_all(cx) || query.is_named() && cx.may_see(&Permission::read(Resource::Query, &query.name))
}

/// Checks that the caller may read a query that it named by ID.
fn authorize(cx: &RequestContext, query: &PreparedQuery) -> Result<(), ApiError> {
    match query.is_named() && !may_see_all(cx) {
        true => cx.authorize(&Permission::read(Resource::Query, &query.name)),
        false => Ok(()),
    }
}

/// `GET /v1/query/:id`, `/v1/query/:name/execute` and `/v1/query/:name/explain`.
pub(crate) async fn get(cx: RequestContext) -> Result<Reply, ApiError> {
    match QueryAction::of(&cx.path_param) {
        (QueryAction::Execute, name) => execute(name.to_owned(), cx).await,
        (QueryAction::Explain, name) => explain(&cx, name).await,
        (QueryAction::Manage, _) => read_one(&cx).await,
    }
}

/// Whether the last part of a path executes a query.
pub(crate) fn is_execution(tail: &str) -> bool {
    QueryAction::of(tail).0 == QueryAction::Execute
}

async fn read_one(cx: &RequestContext) -> Result<Reply, ApiError> {
    let id = id(&cx.path_param).map_err(|text| ApiError::internal(text).with_read_headers())?;
    let (found, meta) = query::read(cx, Topic::Queries, |state| state.prepared_query(&id)).await?;
    let query = found.ok_or_else(not_found)?;
    authorize(cx, &query)?;
    Ok(Reply::json(&[QueryView::of(&query, may_see_all(cx))])?.with_meta(meta.without_cache()))
}

/// `POST /v1/query`. Replies with the new ID.
pub(crate) async fn create(cx: RequestContext) -> Result<Reply, ApiError> {
    let (given, query) = parse_body(&cx.body)?;
    if !given.is_empty() {
        return Err(ApiError::internal("ID must be empty when creating a new prepared query"));
    }
    let query = PreparedQuery { id: Uuid::new_v4(), ..query };
    let created = CreatedQueryView { id: query.id };
    write(&cx, QueryChange::Create(Box::new(query))).await?;
    Reply::json(&created)
}

/// `PUT /v1/query/:id` replaces a query.
pub(crate) async fn update(cx: RequestContext) -> Result<Reply, ApiError> {
    reject_action_path(&cx, "PUT")?;
    let query = PreparedQuery { id: id(&cx.path_param).map_err(lookup_failed)?, ..parse_body(&cx.body)?.1 };
    write(&cx, QueryChange::Update(Box::new(query))).await?;
    Ok(Reply::empty())
}

/// `DELETE /v1/query/:id`.
pub(crate) async fn delete(cx: RequestContext) -> Result<Reply, ApiError> {
    reject_action_path(&cx, "DELETE")?;
    let id = id(&cx.path_param).map_err(lookup_failed)?;
    write(&cx, QueryChange::Delete(id)).await?;
    Ok(Reply::empty())
}

async fn write(cx: &RequestContext, change: QueryChange) -> Result<(), ApiError> {
    cx.datacenter()?.write(Command::Query(change)).await?.outcome?;
    Ok(())
}

/// The action that a path requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum QueryAction {
    Manage,
    Execute,
    Explain,
}

impl QueryAction {
    /// Splits a path into the action at its end and the query's name or ID before it.
    fn of(tail: &str) -> (Self, &str) {
        for (word, action) in [("execute", Self::Execute), ("explain", Self::Explain)] {
            if tail == word {
                return (action, "");
            }
            if let Some(name) = tail.strip_suffix(word).and_then(|name| name.strip_suffix('/')) {
                return (action, name);
            }
        }
        (Self::Manage, tail)
    }
}

fn reject_action_path(cx: &RequestContext, method: &str) -> Result<(), ApiError> {
    if QueryAction::of(&cx.path_param).0 == QueryAction::Manage {
        return Ok(());
    }
    let text = format!("method {method} not allowed");
    Err(ApiError { allowed_methods: Some("GET".to_owned()), ..ApiError::new(StatusCode::METHOD_NOT_ALLOWED, text) })
}

fn not_found() -> ApiError {
    ApiError::new(StatusCode::NOT_FOUND, "Query not found")
}

fn id(text: &str) -> Result<Uuid, String> {
    let parsed = Uuid::try_parse(text).ok().filter(|_| text.len() == 36);
    parsed.ok_or_else(|| "failed prepared query lookup: index error: UUID must be 36 characters".to_owned())
}

fn lookup_failed(text: String) -> ApiError {
    ApiError::internal(format!("Prepared Query lookup failed: {text}"))
}

/// Refuses a name that is too long to render a template for, unless it is that of a query which an earlier version stored.
fn check_name(cx: &RequestContext, name: &str) -> Result<(), ApiError> {
    let Err(exceeded) = NAME_BYTES.check("prepared query", name, name.len()) else { return Ok(()) };
    let stored = cx.datacenter()?.catalog().load().prepared_queries().value;
    let is_its_name = |own: &str| name.get(..own.len()).is_some_and(|start| start.eq_ignore_ascii_case(own));
    match stored.iter().any(|query| query.name.len() > NAME_BYTES.max && is_its_name(&query.name)) {
        true => Ok(()),
        false => Err(ApiError::bad_request(exceeded)),
    }
}

async fn explain(cx: &RequestContext, name: &str) -> Result<Reply, ApiError> {
    check_name(cx, name)?;
    let (found, meta) = query::read_nonblocking(cx, |state| resolve_query(state, name)).await?;
    let query = found?;
    authorize(cx, &query)?;
    Ok(Reply::json(&ExplainView { query: QueryView::of(&query, may_see_all(cx)), meta: QueryMetaView::from(&meta) })?
        .with_meta(meta))
}

fn resolve_query(state: &CatalogState, name: &str) -> Result<PreparedQuery, ApiError> {
    if let Some(query) = state.resolve_stored_query(name) {
        return Ok(query.into_owned());
    }
    match id(name).ok().and_then(|id| state.prepared_query(&id).value) {
        Some(_) => Err(ApiError::internal("prepared query templates can only be resolved up by name, not by ID")
            .with_read_headers()),
        None => Err(not_found()),
    }
}

async fn execute(name: String, request: RequestContext) -> Result<Reply, ApiError> {
    let (cx, name) = (&request, name.as_str());
    check_name(cx, name)?;
    let limit = limit(cx.params.value("limit"))?;
    let own = cx.datacenter()?;
    // A token stored in the query replaces the caller's, who needs no permission for the query itself.
    let query_token = own.catalog().load().resolve_stored_query(name).map_or_default(|query| query.token.clone());
    let authorizer =
        if query_token.is_empty() { cx.authorizer.clone() } else { own.resolve_token(query_token.reveal()).await };
    authorizer.require_known_token()?;
    let (found, meta) = query::read_nonblocking(cx, |state| {
        let query = resolve_query(state, name)?;
        let instances = select_in_service(cx, &authorizer, state, &query.service);
        Ok::<_, ApiError>((query, instances))
    })
    .await?;
    let (query, (mut instances, mut readiness)) = found?;
    let mut datacenter = own.name().to_owned();
    let mut failovers = 0;
    if readiness != Some(InstanceReadiness::Ready) {
        for other in query.service.failover.select_datacenters(&own.other_datacenters()) {
            failovers += 1;
            let wait = if instances.is_empty() { Duration::MAX } else { MAX_OPTIONAL_WAIT };
            let fetching = own.remote_service(other, &query.service.name, &authorizer);
            let Ok(fetched) = tokio::time::timeout(wait, fetching).await else { continue };
            match fetched {
                Ok(remote) => {
                    // The caller's rules may differ there. The tokens are in this datacenter's catalog.
                    let authorizer = authorizer
                        .in_datacenter(other, &own.catalog().state())
                        .map_err(|_| ApiError::internal("the permissions of the token there are not known here"))?;
                    let (there, found) = select_in_service(cx, &authorizer, &remote.state, &query.service);
                    // As in Consul, an empty result names the last datacenter that was tried.
                    if found.map_or(readiness.is_none(), |found| found.is_better_than(readiness)) {
                        (datacenter, instances, readiness) = (other.to_owned(), there, found);
                    }
                }
                Err(error) => tracing::warn!(datacenter = other, %error, "a prepared query cannot fail over"),
            }
            if readiness == Some(InstanceReadiness::Ready) {
                break;
            }
        }
    }
    // The ID of a query is a secret, and stays out of the statistics.
    let public_name = if query.template.is_set() { name } else { &query.name };
    if let Some(dns) = cx.dns.as_ref().filter(|_| !public_name.is_empty()) {
        dns.record_execution(public_name, !instances.is_empty());
    }
    let max = [query.service.limit, limit].into_iter().filter(|limit| *limit > 0).min();
    instances.truncate(max.map_or(usize::MAX, |max| usize::try_from(max).unwrap_or(usize::MAX)));
    let is_small = list_read::are_small(instances.iter().map(|it| list_read::instance_size(it)));
    let render = move |_: &RequestContext| {
        let view = ExecuteView {
            service: &query.service.name,
            nodes: instances.iter().map(|instance| HealthView::with_nulls(instance)).collect(),
            dns: DnsView { ttl: &query.ttl },
            datacenter: &datacenter,
            failovers,
            meta: QueryMetaView::from(&meta),
        };
        Ok(Reply::json(&view)?.with_meta(meta))
    };
    if is_small { render(cx) } else { render_in_queue(request, render).await }
}

/// Parses `?limit=`. 0 and negative values mean no limit.
fn limit(text: &str) -> Result<u32, ApiError> {
    if text.is_empty() {
        return Ok(0);
    }
    let invalid = |_| ApiError::internal(format!("Bad limit: strconv.Atoi: parsing {text:?}: invalid syntax"));
    let limit: i64 = text.parse().map_err(invalid)?;
    Ok(u32::try_from(limit.max(0)).unwrap_or(u32::MAX))
}

/// Those of the matching instances that are in service, and their readiness.
fn select_in_service(
    cx: &RequestContext,
    authorizer: &Authorizer,
    state: &CatalogState,
    service: &ServiceQuery,
) -> (Vec<Arc<ServiceInstance>>, Option<InstanceReadiness>) {
    let mut instances = instances(cx, authorizer, state, service);
    let tags: Vec<&str> = service.tags.iter().map(String::as_str).collect();
    let readiness = state.retain_in_service(&service.name, &tags, &mut instances);
    (instances, readiness)
}

/// The matching instances that `authorizer` may read, sorted by distance if an origin is given, else shuffled.
fn instances(
    cx: &RequestContext,
    authorizer: &Authorizer,
    state: &CatalogState,
    service: &ServiceQuery,
) -> Vec<Arc<ServiceInstance>> {
    let found = state.service(&service.name).value;
    let mut instances: Vec<_> =
        found.iter().flat_map(|entry| &entry.instances).filter(|instance| service.matches(instance)).cloned().collect();
    instances.retain(|it| ItemPermission::instance(&it.node.name, &it.service.name).is_granted_to(authorizer));
    instances.shuffle(&mut rand::rng());
    let near = if cx.params.value("near").is_empty() { &service.near } else { cx.params.value("near") };
    let origin = match near {
        "" => return instances,
        "_agent" => Some(Origin::Node(&cx.source_node)),
        "_ip" => cx.client_ip.map(Origin::Address),
        node => Some(Origin::Node(node)),
    };
    if let Some(origin) = origin {
        state.sort_by_distance(origin, &mut instances, |instance| &instance.node.name);
    }
    instances
}

/// Parses a query, and the ID that the body has. The error texts are Consul's.
pub(crate) fn parse_body(bytes: &[u8]) -> Result<(String, PreparedQuery), ApiError> {
    let QueryBody { id, session, nearest, mut query } = decode(bytes).map_err(ApiError::decode_failed)?;
    let invalid = |problem: String| ApiError::internal(format!("Invalid prepared query: {problem}"));
    if query.name.is_empty() && session.is_empty() && !query.template.is_set() {
        return Err(invalid("Must be bound to a session".to_owned()));
    }
    if query.service.name.is_empty() {
        return Err(invalid("Must provide a Service name to query".to_owned()));
    }
    query.service.failover.nearest =
        u32::try_from(nearest).map_err(|_| invalid(format!("Bad NearestN '{nearest}', must be >= 0")))?;
    if let Some(problem) = query.service.node_meta_error() {
        return Err(invalid(problem));
    }
    if !query.ttl.is_empty() {
        let bad = |error| invalid(format!("Bad DNS TTL '{}': {error}", query.ttl));
        let ttl = duration::parse(&query.ttl).map_err(bad)?;
        if ttl < 0 {
            return Err(invalid(format!("DNS TTL '{ttl}', must be >=0")));
        }
        query.ttl_time = duration::from_nanos(ttl);
    }
    if !session.is_empty() {
        let parsed =
            Uuid::try_parse(&session).map_err(|error| ApiError::internal(format!("invalid session: {error}")))?;
        query.session = Some(parsed);
    }
    Ok((id, query))
}

/// The body of a request, with fields that are not validated yet.
struct QueryBody {
    id: String,
    session: String,
    nearest: i64,
    query: PreparedQuery,
}

fn decode(bytes: &[u8]) -> Result<QueryBody, BodyError> {
    let mut fields = BodyFields::of(body::parse(bytes)?, "PreparedQuery")?;
    let id = fields.string("ID")?;
    let session = fields.string("Session")?;
    let name = fields.string("Name")?;
    let token = Secret::new(fields.string("Token")?);
    let template = fields.object("Template")?.map(template).transpose()?.unwrap_or_default();
    let (nearest, service) = fields.object("Service")?.map(service).transpose()?.unwrap_or_default();
    let mut dns = fields.object("DNS")?;
    let ttl = dns.as_mut().map(|dns| dns.string("TTL")).transpose()?.unwrap_or_default();
    dns.map(BodyFields::finish).transpose()?;
    // Fields of a GET reply that clients send back.
    fields.ignore(&["CreateIndex", "ModifyIndex"]);
    fields.finish()?;
    let query = PreparedQuery { name, token, template, service, ttl, ..PreparedQuery::default() };
    Ok(QueryBody { id, session, nearest, query })
}

fn template(mut fields: BodyFields) -> Result<QueryTemplate, BodyError> {
    let template = QueryTemplate {
        kind: fields.string("Type")?,
        regexp: fields.string("Regexp")?,
        remove_empty_tags: fields.bool("RemoveEmptyTags")?,
        has_go_rules: false,
    };
    fields.finish()?;
    Ok(template)
}

/// Returns `NearestN` of the failover, and the rest of the service query.
fn service(mut fields: BodyFields) -> Result<(i64, ServiceQuery), BodyError> {
    let mut nearest = 0;
    let mut datacenters = Vec::new();
    let mut targets = Vec::new();
    if let Some(mut failover) = fields.object("Failover")? {
        (nearest, datacenters) = (failover.integer("NearestN")?, failover.strings("Datacenters")?);
        for target in failover.list("Targets")? {
            let mut target = BodyFields::of(target, "PreparedQuery.Service.Failover.Targets")?;
            targets.push(target.string("Datacenter")?);
            target.finish()?;
        }
        failover.finish()?;
    }
    let service = ServiceQuery {
        name: fields.string("Service")?,
        failover: QueryFailover::new(0, datacenters, targets),
        only_passing: fields.bool("OnlyPassing")?,
        ignore_checks: fields.strings("IgnoreCheckIDs")?,
        near: fields.string("Near")?,
        tags: fields.strings("Tags")?,
        node_meta: fields.string_map("NodeMeta")?,
        service_meta: fields.string_map("ServiceMeta")?,
        limit: u32::try_from(fields.unsigned("Limit")?).unwrap_or(u32::MAX),
        connect: fields.bool("Connect")?,
    };
    fields.finish()?;
    Ok((nearest, service))
}

#[derive(Serialize)]
struct CreatedQueryView {
    #[serde(rename = "ID")]
    id: Uuid,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct QueryView<'a> {
    #[serde(rename = "ID")]
    id: Uuid,
    name: &'a str,
    session: String,
    token: &'a str,
    template: QueryTemplateView<'a>,
    service: QueryServiceView<'a>,
    #[serde(rename = "DNS")]
    dns: DnsView<'a>,
    create_index: u64,
    modify_index: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct QueryTemplateView<'a> {
    r#type: &'a str,
    regexp: &'a str,
    remove_empty_tags: bool,
}

/// Empty lists and maps are `null`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct QueryServiceView<'a> {
    service: &'a str,
    failover: FailoverView<'a>,
    only_passing: bool,
    #[serde(rename = "IgnoreCheckIDs")]
    ignore_check_ids: Option<&'a [String]>,
    near: &'a str,
    tags: Option<&'a [String]>,
    node_meta: Option<&'a BTreeMap<String, String>>,
    service_meta: Option<&'a BTreeMap<String, String>>,
    connect: bool,
    /// Consul has no such field.
    #[serde(skip_serializing_if = "Option::is_none")]
    limit: Option<u32>,
}

#[derive(Serialize)]
struct FailoverView<'a> {
    #[serde(rename = "NearestN")]
    nearest: u32,
    #[serde(rename = "Datacenters")]
    datacenters: Option<&'a [String]>,
    #[serde(rename = "Targets", skip_serializing_if = "Vec::is_empty")]
    targets: Vec<TargetView<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct TargetView<'a> {
    datacenter: &'a str,
}

#[derive(Serialize)]
struct DnsView<'a> {
    #[serde(rename = "TTL")]
    ttl: &'a str,
}

impl<'a> QueryView<'a> {
    /// `with_token` shows the token; otherwise it is hidden.
    fn of(query: &'a PreparedQuery, with_token: bool) -> Self {
        let PreparedQuery { template, service, .. } = query;
        let (datacenters, targets) = service.failover.datacenters_and_targets();
        let list = |list: &'a [String]| Some(list).filter(|list| !list.is_empty());
        let map = |map: &'a BTreeMap<String, String>| Some(map).filter(|map| !map.is_empty());
        Self {
            id: query.id,
            name: &query.name,
            session: query.session.map_or_else(String::new, |session| session.to_string()),
            token: if with_token || query.token.is_empty() { query.token.reveal() } else { HIDDEN },
            template: QueryTemplateView {
                r#type: &template.kind,
                regexp: &template.regexp,
                remove_empty_tags: template.remove_empty_tags,
            },
            service: QueryServiceView {
                service: &service.name,
                failover: FailoverView {
                    nearest: service.failover.nearest,
                    datacenters: list(datacenters),
                    targets: targets.iter().map(|datacenter| TargetView { datacenter }).collect(),
                },
                only_passing: service.only_passing,
                ignore_check_ids: list(&service.ignore_checks),
                near: &service.near,
                tags: list(&service.tags),
                node_meta: map(&service.node_meta),
                service_meta: map(&service.service_meta),
                connect: service.connect,
                limit: Some(service.limit).filter(|limit| *limit > 0),
            },
            dns: DnsView { ttl: &query.ttl },
            create_index: query.create_index,
            modify_index: query.modify_index,
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ExplainView<'a> {
    query: QueryView<'a>,
    #[serde(flatten)]
    meta: QueryMetaView,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ExecuteView<'a> {
    service: &'a str,
    nodes: Vec<HealthView<'a>>,
    #[serde(rename = "DNS")]
    dns: DnsView<'a>,
    datacenter: &'a str,
    failovers: usize,
    #[serde(flatten)]
    meta: QueryMetaView,
}

/// The metadata of the read, which Consul repeats in the body with a meaningless index.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct QueryMetaView {
    index: u64,
    /// In nanoseconds.
    last_contact: u64,
    known_leader: bool,
    consistency_level: &'static str,
}

impl From<&QueryMeta> for QueryMetaView {
    fn from(meta: &QueryMeta) -> Self {
        Self {
            index: 0,
            last_contact: u64::try_from(meta.last_contact.as_nanos()).unwrap_or(u64::MAX),
            known_leader: meta.known_leader,
            consistency_level: meta.consistency.as_str(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bodies() {
        let (id, query) = parse_body(
            br#"{"id": "x", "Name": "n", "Template": {"Type": "name_prefix_match", "Regexp": "^n", "RemoveEmptyTags": true},
                "Service": {"Service": "web", "Failover": {"NearestN": 2, "Datacenters": ["dc2"]}, "only_passing": true,
                    "IgnoreCheckIDs": ["c"], "Near": "_agent", "Tags": ["a", "!b"], "NodeMeta": {"r": "1"}, "Limit": 3},
                "DNS": {"TTL": "10s"}, "CreateIndex": 7}"#,
        )
        .unwrap();
        let targets = br#"{"Name": "n", "Service": {"Service": "w", "Failover": {"Targets": [{"Peer": "", "Datacenter": "dc2"}]}}}"#;
        assert_eq!(parse_body(targets).unwrap().1.service.failover.datacenters, ["dc2"]);
        assert_eq!((id.as_str(), query.name.as_str(), query.ttl_time.as_secs()), ("x", "n", 10));
        assert_eq!(query.service.failover, QueryFailover::new(2, vec!["dc2".into()], Vec::new()));
        assert_eq!((query.service.limit, query.service.only_passing, query.template.is_set()), (3, true, true));
        let json = serde_json::to_string(&QueryView::of(&query, true)).unwrap();
        assert_eq!(parse_body(json.as_bytes()).unwrap().1, query, "what is told can be sent back");
    }

    #[test]
    fn invalid_queries_are_refused() {
        for (body, problem) in [
            ("{}", "Invalid prepared query: Must be bound to a session"),
            (r#"{"Name":"q","Service":{}}"#, "Invalid prepared query: Must provide a Service name to query"),
            (
                r#"{"Name":"q","Service":{"Service":"web","Failover":{"NearestN":-1}}}"#,
                "Invalid prepared query: Bad NearestN '-1', must be >= 0",
            ),
            (
                r#"{"Name":"q","Service":{"Service":"web","NodeMeta":{"":"x"}}}"#,
                "Invalid prepared query: Couldn't load metadata pair ('', 'x'): Key cannot be blank",
            ),
            (
                r#"{"Name":"q","Service":{"Service":"web"},"DNS":{"TTL":"abc"}}"#,
                "Invalid prepared query: Bad DNS TTL 'abc': time: invalid duration \"abc\"",
            ),
            (
                r#"{"Name":"q","Service":{"Service":"web"},"DNS":{"TTL":"-1s"}}"#,
                "Invalid prepared query: DNS TTL '-1000000000', must be >=0",
            ),
            (r#"{"Name":"q","Service":{"Nope":1}}"#, "Request decode failed: json: unknown field \"Nope\""),
            ("", "Request decode failed: EOF"),
        ] {
            assert_eq!(
                parse_body(body.as_bytes()).map_err(|failure| failure.message),
                Err(problem.to_owned()),
                "{body}"
            );
        }
    }

    #[test]
    fn actions_in_paths() {
        for (tail, action, name) in [
            ("x/execute", QueryAction::Execute, "x"),
            ("a/b/explain", QueryAction::Explain, "a/b"),
            ("a//execute", QueryAction::Execute, "a/"),
            ("execute", QueryAction::Execute, ""),
            ("my-execute", QueryAction::Manage, "my-execute"),
            ("", QueryAction::Manage, ""),
        ] {
            assert_eq!(QueryAction::of(tail), (action, name), "{tail}");
        }
    }

    #[test]
    fn limits() {
        assert_eq!((limit("").unwrap(), limit("-1").unwrap(), limit("7").unwrap()), (0, 0, 7));
        assert_eq!(limit("x").unwrap_err().message, "Bad limit: strconv.Atoi: parsing \"x\": invalid syntax");
    }
}
