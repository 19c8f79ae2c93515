//! `PUT /v1/txn`: runs several operations on keys, nodes, services and checks atomically.
//!
//! The body is parsed into operations and errors (pure). A transaction that only reads uses a single version of the
//! state; any other becomes a single command.

use std::collections::BTreeMap;

use http::StatusCode;
use serde::Serialize;
use serde_json::Value;
use usher_api::v1::catalog::{
    views::{CheckView, NodeServiceView, NodeView},
    write::{decode_check, decode_service, validate_service, validate_uuid},
};
use usher_catalog::{
    authz::CommandRejection,
    command::{Command, CommandOutcome, CommandRefusal, FailedOperation, OperationResult},
    kv::{KvOperation, KvVerb},
    transaction::{CatalogVerb, TxnOp},
};
use usher_cluster::agent::Datacenter;
use usher_http::{
    body::{self, BodyError, BodyFields},
    body_encoding::stream_json_list,
    context::{RequestContext, render_in_queue},
    list_read::{are_small, json_size},
    query::{self, QueryOptions},
    reply::{ApiError, Consistency, Reply, ReplyBody},
    warnings,
};
use usher_model::{
    Node,
    discoverability::{node_warnings, service_warnings},
};

use super::{
    kv::{KvPairView, authorize_listing},
    session,
};

/// Limit of operations in a transaction, as in Consul since 1.14.
const MAX_OPERATIONS: usize = 128;

/// `PUT /v1/txn`. Replies with the results, or with 409 and the errors of the failed operations; nothing is changed
/// then.
pub(crate) async fn txn(cx: RequestContext) -> Result<Reply, ApiError> {
    let items = parse_operations(&cx.body)?;
    let datacenter = cx.datacenter()?;
    let mut operations = Vec::with_capacity(items.len());
    let mut failed = Vec::new();
    let mut reads = true;
    for (index, item) in items.into_iter().enumerate() {
        match item {
            Ok(mut operation) => {
                reads &= operation.is_read_only();
                fill_in_datacenter(datacenter, &mut operation);
                reject_large_value(&operation, cx.options.kv_max_value_size)?;
                if let TxnOp::Key(KvOperation { verb: KvVerb::GetTree, key, .. }) = &operation
                    && let Err(denied) = authorize_listing(&cx, key)
                {
                    failed.push(FailedOperation { operation: index, reason: denied.message, is_stale: false });
                }
                operations.push(operation);
            }
            Err(InvalidOperation { reason, writes }) => {
                reads &= !writes;
                failed.push(FailedOperation { operation: index, reason, is_stale: false });
            }
        }
    }
    let mut warnings: Vec<String> = operations.iter().flat_map(|operation| warnings_of(&cx, operation)).collect();
    let outcome = match (failed.is_empty(), reads) {
        (false, _) => Err(CommandRefusal::Transaction(failed)),
        (true, true) => read(&cx, datacenter, operations).await?,
        (true, false) => datacenter.write(Command::Transaction(operations)).await?.outcome,
    };
    if outcome.is_err() {
        warnings.clear();
    }
    Ok(warnings::report(render_outcome(cx, outcome, reads).await?, &warnings))
}

/// Warnings of the node or instance that an operation writes.
fn warnings_of(cx: &RequestContext, operation: &TxnOp) -> Vec<String> {
    match operation {
        TxnOp::Node(CatalogVerb::Set | CatalogVerb::Cas, node) => {
            node_warnings(&node.name, node.tagged_addresses.values().chain([&node.address]).map(String::as_str))
        }
        TxnOp::Service(CatalogVerb::Set | CatalogVerb::Cas, _, service) => {
            service_warnings(service, cx.options.dotted_names)
        }
        _ => Vec::new(),
    }
}

async fn read(
    cx: &RequestContext,
    datacenter: &Datacenter,
    operations: Vec<TxnOp>,
) -> Result<CommandOutcome, ApiError> {
    let options = QueryOptions::of(cx)?;
    if is_readable_here(datacenter, options.consistency).await? {
        let state = datacenter.catalog().load();
        let command = Command::Transaction(operations);
        match cx.authorizer.authorize_command(&command, &state) {
            Ok(()) => {}
            Err(CommandRejection::Refused(refusal)) => return Ok(Err(refusal)),
            Err(CommandRejection::Denied(denied)) => return Err(denied.into()),
        }
        if let Err(refusal) = state.check_limits(&command) {
            return Ok(Err(refusal));
        }
        let Command::Transaction(operations) = command else { return Ok(Ok(Vec::new())) };
        return Ok(state.execute_reads(operations).map(|mut found| {
            found.retain(|found| cx.authorizer.may_read_result(found));
            found
        }));
    }
    // Reads through the Raft log are atomic, too.
    Ok(datacenter.write(Command::Transaction(operations)).await?.outcome)
}

/// A client agent has no keys, and a follower that lags has old ones.
async fn is_readable_here(datacenter: &Datacenter, consistency: Consistency) -> Result<bool, ApiError> {
    if !datacenter.agent().is_server() {
        return Ok(false);
    }
    match query::ensure_consistency(datacenter, consistency).await {
        Err(error) if error.needs_leader => Ok(false),
        result => result.map(|()| true),
    }
}

/// A node without a datacenter belongs to this one.
fn fill_in_datacenter(datacenter: &Datacenter, operation: &mut TxnOp) {
    if let TxnOp::Node(_, node) = operation
        && node.datacenter.is_empty()
    {
        datacenter.name().clone_into(&mut node.datacenter);
    }
}

/// The limit of a single value applies within a transaction, too.
fn reject_large_value(operation: &TxnOp, max_bytes: usize) -> Result<(), ApiError> {
    let TxnOp::Key(KvOperation { key, value, .. }) = operation else { return Ok(()) };
    if value.len() <= max_bytes {
        return Ok(());
    }
    let text = format!("Value for key {key:?} is too large ({} > {max_bytes} bytes)", value.len());
    Err(ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, text))
}

/// An operation that failed validation.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct InvalidOperation {
    reason: String,
    /// Whether it would have written.
    writes: bool,
}

/// Parses the body. Fails if it is not a list of operations, or too long a list.
pub(crate) fn parse_operations(bytes: &[u8]) -> Result<Vec<Result<TxnOp, InvalidOperation>>, ApiError> {
    let unreadable = |error: BodyError| ApiError::plain_bad_request(format!("Failed to parse body: {error}"));
    let list = match body::parse(bytes).map_err(unreadable)? {
        Value::Array(list) => list,
        Value::Null => Vec::new(),
        other => {
            let found = if other.is_object() { "object" } else { "value" };
            return Err(ApiError::plain_bad_request(format!(
                "Failed to parse body: expected a list of operations, got an {found}"
            )));
        }
    };
    if list.len() > MAX_OPERATIONS {
        let text = format!("Transaction contains too many operations ({} > {MAX_OPERATIONS})", list.len());
        return Err(ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, text));
    }
    let mut items = Vec::with_capacity(list.len());
    for value in list {
        items.extend(parse_operation(value).map_err(unreadable)?);
    }
    Ok(items)
}

/// Parses an operation; `None` if it is empty.
fn parse_operation(value: Value) -> Result<Option<Result<TxnOp, InvalidOperation>>, BodyError> {
    let mut fields = BodyFields::of(value, "TxnOp")?;
    let key = fields.object("KV")?;
    let node = fields.object("Node")?;
    let service = fields.object("Service")?;
    let check = fields.object("Check")?;
    fields.finish()?;
    Ok(match (key, node, service, check) {
        (Some(key), ..) => Some(parse_key_operation(key)?),
        (_, Some(node), ..) => Some(parse_node_operation(node)?),
        (_, _, Some(service), _) => Some(parse_service_operation(service)?),
        (.., Some(check)) => Some(parse_check_operation(check)?),
        (None, None, None, None) => None,
    })
}

fn parse_key_operation(mut fields: BodyFields) -> Result<Result<TxnOp, InvalidOperation>, BodyError> {
    let verb = fields.string("Verb")?;
    let key = fields.string("Key")?;
    let value = fields.base64("Value")?;
    let flags = fields.unsigned("Flags")?;
    let index = fields.unsigned("Index")?;
    let session = fields.string("Session")?;
    fields.finish()?;
    let Some(known) = key_verb(&verb) else {
        return Ok(Err(InvalidOperation { reason: format!("unknown KV verb {verb:?}"), writes: false }));
    };
    let wrong = |reason: String| Ok(Err(InvalidOperation { reason, writes: !known.is_read_only() }));
    if key.is_empty() {
        return wrong("Must provide key".to_owned());
    }
    let session = match session.as_str() {
        "" => None,
        text => match session::parse_id(text) {
            Ok(session) => Some(session),
            Err(reason) => return wrong(reason),
        },
    };
    Ok(Ok(TxnOp::Key(KvOperation { verb: known, key, value, flags, index, session })))
}

fn key_verb(text: &str) -> Option<KvVerb> {
    Some(match text {
        "set" => KvVerb::Set,
        "cas" => KvVerb::Cas,
        "lock" => KvVerb::Lock,
        "unlock" => KvVerb::Unlock,
        "get" => KvVerb::Get,
        "get-or-empty" => KvVerb::GetOrEmpty,
        "get-tree" => KvVerb::GetTree,
        "check-index" => KvVerb::CheckIndex,
        "check-session" => KvVerb::CheckSession,
        "check-not-exists" => KvVerb::CheckNotExists,
        "delete" => KvVerb::Delete,
        "delete-cas" => KvVerb::DeleteCas,
        "delete-tree" => KvVerb::DeleteTree,
        _ => return None,
    })
}

fn entry_verb(text: &str) -> Option<CatalogVerb> {
    Some(match text {
        "get" => CatalogVerb::Get,
        "set" => CatalogVerb::Set,
        "cas" => CatalogVerb::Cas,
        "delete" => CatalogVerb::Delete,
        "delete-cas" => CatalogVerb::DeleteCas,
        _ => return None,
    })
}

fn parse_node_operation(mut fields: BodyFields) -> Result<Result<TxnOp, InvalidOperation>, BodyError> {
    let verb = fields.string("Verb")?;
    let mut object = fields.object("Node")?.unwrap_or_default();
    fields.finish()?;
    let node = Node {
        id: object.string("ID")?.into(),
        name: object.string("Node")?.into(),
        address: object.string("Address")?,
        datacenter: object.string("Datacenter")?,
        tagged_addresses: object.string_map("TaggedAddresses")?,
        meta: object.string_map("Meta")?,
        modify_index: object.unsigned("ModifyIndex")?,
        ..Node::default()
    };
    object.ignore(&["CreateIndex", "Locality"]);
    object.finish()?;
    let Some(known) = entry_verb(&verb) else { return Ok(Err(unknown("Node", &verb))) };
    let wrong = |reason: String| Ok(Err(InvalidOperation { reason, writes: true }));
    if known != CatalogVerb::Get && node.name.is_empty() {
        return wrong("Must provide node".to_owned());
    }
    if !node.id.is_empty()
        && let Err(problem) = validate_uuid(&node.id)
    {
        return wrong(format!("Bad node ID: {problem}"));
    }
    Ok(Ok(TxnOp::Node(known, Box::new(node))))
}

fn parse_service_operation(mut fields: BodyFields) -> Result<Result<TxnOp, InvalidOperation>, BodyError> {
    let verb = fields.string("Verb")?;
    let node = fields.string("Node")?;
    let mut service = decode_service(fields.object("Service")?.unwrap_or_default())?;
    fields.finish()?;
    let known = entry_verb(&verb);
    // A read needs no complete service.
    if known != Some(CatalogVerb::Get)
        && let Err(failure) = validate_service(&mut service)
    {
        return Ok(Err(InvalidOperation { reason: failure.message, writes: true }));
    }
    let Some(known) = known else { return Ok(Err(unknown("Service", &verb))) };
    Ok(Ok(TxnOp::Service(known, node.into(), Box::new(service))))
}

fn parse_check_operation(mut fields: BodyFields) -> Result<Result<TxnOp, InvalidOperation>, BodyError> {
    let verb = fields.string("Verb")?;
    let (mut check, node) = decode_check(fields.take("Check").unwrap_or_default())?;
    fields.finish()?;
    check.node = node.into();
    if check.id.is_empty() {
        check.id = check.name.as_str().into();
    }
    let Some(known) = entry_verb(&verb) else { return Ok(Err(unknown("Check", &verb))) };
    Ok(Ok(TxnOp::Check(known, Box::new(check))))
}

fn unknown(kind: &str, verb: &str) -> InvalidOperation {
    InvalidOperation { reason: format!("unknown {kind} verb {verb:?}"), writes: true }
}

async fn render_outcome(cx: RequestContext, outcome: CommandOutcome, reads: bool) -> Result<Reply, ApiError> {
    let known_leader = query::knows_leader(&cx, cx.datacenter()?, Consistency::Leader);
    let read = reads.then_some(TxnMetaView { index: 0, last_contact: 0, known_leader, consistency_level: "" });
    let reply = match outcome {
        Ok(found) => render_results(cx, found, read).await?,
        Err(CommandRefusal::Transaction(failed)) => {
            let errors = Some(failed.iter().map(TxnErrorView::from).collect());
            Reply::json(&TxnView { results: None, errors, meta: read })?.with_status(StatusCode::CONFLICT)
        }
        Err(refusal) => return Err(refusal.into()),
    };
    if !reads {
        return Ok(reply);
    }
    let known_leader = if known_leader { "true" } else { "false" };
    Ok(reply.with_header("x-consul-knownleader", known_leader).with_header("x-consul-lastcontact", "0"))
}

/// Only the results of a read have `meta`.
async fn render_results(
    cx: RequestContext,
    found: Vec<OperationResult>,
    meta: Option<TxnMetaView>,
) -> Result<Reply, ApiError> {
    let size = |found: &OperationResult| if let OperationResult::Key(pair) = found { json_size(pair) } else { 0 };
    let render = |found: &[OperationResult], meta| {
        Reply::json(&TxnView { results: Some(found.iter().map(result).collect()), errors: None, meta })
    };
    if are_small(found.iter().map(size)) {
        return render(&found, meta);
    }
    if meta.is_some() {
        return render_in_queue(cx, move |_| render(&found, meta)).await;
    }
    // A change has taken effect, so its response cannot be refused. A stream holds the least memory.
    let empty =
        serde_json::to_string(&TxnView { results: Some(Vec::new()), errors: None, meta }).map_err(ApiError::failed)?;
    let (before, after) = empty.split_once("[]").unwrap_or_default();
    let around = [before, after].map(str::to_owned);
    let pieces = stream_json_list(found, |found, into| serde_json::to_writer(into, &result(found)), around);
    Ok(Reply { body: ReplyBody::Pieces("application/json".into(), pieces), ..Reply::empty() })
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct TxnView<'a> {
    results: Option<Vec<BTreeMap<&'static str, TxnResultView<'a>>>>,
    errors: Option<Vec<TxnErrorView<'a>>>,
    #[serde(flatten)]
    meta: Option<TxnMetaView>,
}

/// Only transactions that only read have metadata.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct TxnMetaView {
    index: u64,
    last_contact: u64,
    known_leader: bool,
    consistency_level: &'static str,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct TxnErrorView<'a> {
    op_index: usize,
    what: &'a str,
}

impl<'a> From<&'a FailedOperation> for TxnErrorView<'a> {
    fn from(failed: &'a FailedOperation) -> Self {
        Self { op_index: failed.operation, what: &failed.reason }
    }
}

#[derive(Serialize)]
#[serde(untagged)]
enum TxnResultView<'a> {
    Key(KvPairView<'a>),
    Node(NodeView<'a>),
    Service(Box<NodeServiceView<'a>>),
    Check(Box<CheckView<'a>>),
}

/// The result with its kind as the key.
fn result(found: &OperationResult) -> BTreeMap<&'static str, TxnResultView<'_>> {
    BTreeMap::from([match found {
        // Transactions have none.
        OperationResult::Note(_) => return BTreeMap::new(),
        OperationResult::Key(pair) => ("KV", TxnResultView::Key(KvPairView(pair))),
        OperationResult::Node(node) => ("Node", TxnResultView::Node(NodeView::from(&**node))),
        OperationResult::Service(service) => {
            ("Service", TxnResultView::Service(Box::new(NodeServiceView::with_nulls(service))))
        }
        OperationResult::Check(check) => ("Check", TxnResultView::Check(Box::new(CheckView::with_nulls(check)))),
    }])
}
