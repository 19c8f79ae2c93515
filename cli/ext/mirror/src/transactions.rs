//! Writes groups of operations in transactions that are as large as both Consul and Usher accept.

use std::{collections::BTreeMap, time::Duration};

use serde::Deserialize;
use serde_json::Value;
use tokio::time::Instant;
use usher_client::{ApiClient, ClientError};

use super::catalog::MirroredNode;

/// Maximum number of operations in a transaction.
const MAX_OPERATIONS: usize = 64;
/// Maximum size of its operations in bytes.
const MAX_BYTES: usize = 256 * 1024;

/// Time after which a refused group is tried again. It doubles with each refusal, up to the maximum.
const FIRST_RETRY: Duration = Duration::from_secs(1);
const MAX_RETRY: Duration = Duration::from_secs(60);

/// Refused groups by their text. Whether a group is refused also depends on what the other side has at that moment, for
/// example on a node that is being replaced, so each is tried again as long as it is planned.
#[derive(Debug, Default)]
pub(super) struct RefusedOperations(BTreeMap<String, Refusal>);

#[derive(Debug)]
struct Refusal {
    reason: String,
    /// Time between the last attempt and the next one.
    pause: Duration,
    retry_at: Instant,
}

/// Operations to write.
#[derive(Debug, Default, PartialEq)]
pub(super) struct PendingOperations {
    /// Groups in order.
    new: Vec<Vec<Value>>,
    /// Groups that were refused before. They come last, each alone, because they may be refused again.
    retries: Vec<Vec<Value>>,
}

impl PendingOperations {
    pub(super) fn is_empty(&self) -> bool {
        self.new.is_empty() && self.retries.is_empty()
    }

    /// Whether everything was refused before.
    pub(super) fn is_retry(&self) -> bool {
        self.new.is_empty()
    }
}

impl RefusedOperations {
    /// Selects the planned groups to write now, and forgets refused ones that are not planned any more.
    pub(super) fn select(&mut self, planned: Vec<Vec<Value>>, now: Instant) -> PendingOperations {
        let mut pending = PendingOperations::default();
        let mut remaining = BTreeMap::new();
        for group in planned {
            match self.0.remove_entry(&text(&group)) {
                None => pending.new.push(group),
                Some((text, refusal)) => {
                    if refusal.retry_at <= now {
                        pending.retries.push(group);
                    }
                    remaining.insert(text, refusal);
                }
            }
        }
        self.0 = remaining;
        pending
    }

    /// Time of the next attempt, if there is a refused group.
    pub(super) fn next_retry(&self) -> Option<Instant> {
        self.0.values().map(|refusal| refusal.retry_at).min()
    }

    /// Whether every refusal has been confirmed by a second attempt.
    pub(super) fn are_confirmed(&self) -> bool {
        self.0.values().all(|refusal| refusal.pause > FIRST_RETRY)
    }

    /// Number of refused groups, with the first reason.
    pub(super) fn summary(&self) -> Option<String> {
        let reason = &self.0.values().next()?.reason;
        Some(format!("{} refused: {reason}", self.0.len()))
    }

    /// Records the result of an attempt.
    fn record(&mut self, group: &[Value], refused: Option<String>, now: Instant) {
        let text = text(group);
        let before = self.0.remove(&text);
        if let Some(reason) = refused {
            let pause = before.map_or(FIRST_RETRY, |before| (before.pause * 2).min(MAX_RETRY));
            self.0.insert(text, Refusal { reason, pause, retry_at: now + pause });
        }
    }
}

fn text(group: &[Value]) -> String {
    group.iter().map(Value::to_string).collect()
}

/// Result of a transaction.
#[derive(Debug, PartialEq, Eq)]
enum TransactionResult {
    /// It was written. The index is that of its newest entry, 0 if it only deletes.
    Written(u64),
    /// An entry has changed since it was read. The next plan takes that into account.
    Outdated,
    Refused(String),
}

impl TransactionResult {
    fn refusal(self) -> Option<String> {
        match self {
            Self::Refused(reason) => Some(reason),
            Self::Written(_) | Self::Outdated => None,
        }
    }
}

/// Writes all groups in order. Returns the index of the newest entry written, or `None` if all were refused.
pub(super) async fn apply_all(
    client: &ApiClient,
    pending: PendingOperations,
    refused: &mut RefusedOperations,
) -> Result<Option<u64>, ClientError> {
    let mut newest = None;
    let retries = pending.retries.into_iter().map(|group| vec![group]);
    for batch in batches(pending.new).into_iter().chain(retries) {
        let result = commit(client, batch.concat()).await?;
        // One group that fails makes the whole transaction fail, so each is written alone.
        let is_whole = batch.len() == 1 || matches!(result, TransactionResult::Written(_));
        if is_whole {
            newest = newest.max(written_index(&result));
            if let [group] = &*batch {
                refused.record(group, result.refusal(), Instant::now());
            }
            continue;
        }
        for group in batch {
            let result = commit(client, group.clone()).await?;
            newest = newest.max(written_index(&result));
            refused.record(&group, result.refusal(), Instant::now());
        }
    }
    Ok(newest)
}

/// Index from which on the other side's data shows the result. `None` if it is refused.
fn written_index(result: &TransactionResult) -> Option<u64> {
    match result {
        TransactionResult::Written(index) => Some(*index),
        TransactionResult::Outdated => Some(0),
        TransactionResult::Refused(_) => None,
    }
}

/// Writes a transaction.
async fn commit(client: &ApiClient, operations: Vec<Value>) -> Result<TransactionResult, ClientError> {
    let mut remaining = Vec::with_capacity(operations.len());
    for operation in operations {
        match copy_without_index(&operation) {
            Some(name) => match index_of_copy(client, name).await? {
                Some(index) => remaining.push(at_node_index(operation, index)),
                None => return Ok(TransactionResult::Outdated),
            },
            None => remaining.push(operation),
        }
    }
    match client.put_and_read(client.leader_request("/v1/txn"), &Value::Array(remaining)).await {
        Ok(response) => Ok(TransactionResult::Written(newest_index(&response))),
        Err(ClientError::Status { code: 409, text }) if text.contains("index is stale") => {
            Ok(TransactionResult::Outdated)
        }
        Err(ClientError::Status { code: 400 | 409 | 413, text }) => Ok(TransactionResult::Refused(text)),
        Err(error) => Err(error),
    }
}

/// Name of the node that an operation writes if it is a copy. Its index is read only when it is written.
fn copy_without_index(operation: &Value) -> Option<&str> {
    let has_index = operation.pointer("/Node/Node/ModifyIndex").is_some_and(Value::is_u64);
    let is_conditional = operation.pointer("/Node/Verb").is_some_and(|verb| verb != "set");
    operation.pointer("/Node/Node/Node").and_then(Value::as_str).filter(|_| is_conditional && !has_index)
}

fn at_node_index(mut operation: Value, index: u64) -> Value {
    if let Some(Value::Object(node)) = operation.pointer_mut("/Node/Node") {
        node.insert("ModifyIndex".to_owned(), index.into());
    }
    operation
}

/// Index of the newest entry in the response to a transaction.
fn newest_index(response: &Value) -> u64 {
    let results = response.get("Results").and_then(Value::as_array).into_iter().flatten();
    let entries = results.filter_map(|result| result.as_object()?.values().next());
    entries.filter_map(|entry| entry.get("ModifyIndex")?.as_u64()).max().unwrap_or(0)
}

/// Index at which a node was last changed, if it is still a copy. A moving host is registered on this side and then
/// removed on the other, and the removal may be seen first.
async fn index_of_copy(client: &ApiClient, name: &str) -> Result<Option<u64>, ClientError> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Found {
        node: Entry,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Entry {
        modify_index: u64,
    }
    let request = |path: &str| client.leader_request(path).segment(name).with_flag("leader").allow_missing();
    // The index is read first, so that any later change makes the operation fail.
    let found: Option<Found> = client.get(request("/v1/catalog/node")).await?;
    let full_node: Option<MirroredNode> = client.get(request("/v1/internal/ui/node")).await?;
    let is_copy = full_node.is_some_and(|node| !node.is_original());
    Ok(found.map(|found| found.node.modify_index).filter(|_| is_copy))
}

/// Combines groups to batches that fit into a transaction. A group with too many operations is split.
fn batches(groups: Vec<Vec<Value>>) -> Vec<Vec<Vec<Value>>> {
    let mut batches: Vec<Vec<Vec<Value>>> = Vec::new();
    let mut operations = MAX_OPERATIONS;
    let mut bytes = 0;
    for group in
        groups.into_iter().flat_map(|group| group.chunks(MAX_OPERATIONS).map(<[Value]>::to_vec).collect::<Vec<_>>())
    {
        let length = text(&group).len();
        operations += group.len();
        bytes += length;
        match batches.last_mut() {
            Some(last) if operations <= MAX_OPERATIONS && bytes <= MAX_BYTES => last.push(group),
            _ => {
                (operations, bytes) = (group.len(), length);
                batches.push(vec![group]);
            }
        }
    }
    batches
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn transactions_are_as_full_as_they_may_be() {
        let group = |operations: usize, length: usize| vec![Value::from("x".repeat(length)); operations];
        let sizes = |groups| batches(groups).iter().map(|batch| batch.concat().len()).collect::<Vec<_>>();
        assert_eq!(sizes(vec![group(1, 1); 130]), [64, 64, 2]);
        assert_eq!(sizes(vec![group(40, 1), group(30, 1), group(5, 1)]), [40, 35]);
        assert_eq!(sizes(vec![group(100, 1), group(1, 1)]), [64, 37]);
        assert_eq!(sizes(vec![group(1, 200_000), group(1, 100_000), group(1, 300_000)]), [1, 1, 1]);
    }

    #[test]
    fn refused_groups_are_tried_again_alone_and_ever_later() {
        let (bad, good) = (vec![Value::from("bad")], vec![Value::from("good")]);
        let planned = || vec![bad.clone(), good.clone()];
        let (mut refused, start) = (RefusedOperations::default(), Instant::now());
        refused.record(&bad, Some("no".to_owned()), start);
        assert_eq!((refused.summary(), refused.are_confirmed()), (Some("1 refused: no".to_owned()), false));
        let without = PendingOperations { new: vec![good.clone()], retries: Vec::new() };
        assert_eq!(refused.select(planned(), start), without);
        assert_eq!(refused.next_retry(), Some(start + FIRST_RETRY));
        let with = PendingOperations { new: vec![good.clone()], retries: vec![bad.clone()] };
        assert_eq!(refused.select(planned(), start + FIRST_RETRY), with);

        for _ in 0..10 {
            refused.record(&bad, Some("no".to_owned()), start);
        }
        assert_eq!((refused.next_retry(), refused.are_confirmed()), (Some(start + MAX_RETRY), true));
        refused.record(&bad, None, start);
        assert_eq!((refused.summary(), refused.next_retry()), (None, None), "it was accepted");
        refused.record(&bad, Some("no".to_owned()), start);
        refused.select(Vec::new(), start);
        assert_eq!(refused.summary(), None, "it is not planned any more");
    }
}
