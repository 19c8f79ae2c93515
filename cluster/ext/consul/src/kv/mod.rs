//! `/v1/kv/…`: the key/value store.
//!
//! A read uses a single version of the store, and blocks on its key or prefix. A write is a single command.

mod empty_prefix;

use std::sync::Arc;

use base64::{display::Base64Display, engine::general_purpose::STANDARD};
use http::StatusCode;
use serde::{Serialize, Serializer};
use usher_catalog::{
    CatalogState, Topic,
    command::{Command, CommandRefusal},
    kv::{KvOperation, KvPair, KvVerb},
};
use usher_http::{
    context::RequestContext,
    list_read::{self, json_size},
    reply::{ApiError, Reply},
};
use usher_model::permission::{AccessLevel, Permission, Resource};
use uuid::Uuid;

use self::empty_prefix::EmptyPrefix;

const NO_KEY: &str = "Missing key name";

/// `GET /v1/kv/:key`. `?raw` returns the value alone, `?recurse` all pairs with the prefix, `?keys` their keys.
pub(crate) async fn get(cx: RequestContext) -> Result<Reply, ApiError> {
    if !cx.params.has("keys") && !cx.params.has("recurse") {
        return read_key(cx).await;
    }
    authorize_listing(&cx, &cx.path_param)?;
    if !cx.params.has("keys")
        && let Some(empty) = EmptyPrefix::of(&cx)
    {
        // Boxed: the future of a waiting query must stay small.
        return Ok(Box::pin(empty.read(cx, render_pairs)).await?.without_cache());
    }
    let render = if cx.params.has("keys") { render_keys } else { render_pairs };
    let prefix: Arc<str> = cx.path_param.as_str().into();
    let topic = Topic::KeyPrefix(Arc::clone(&prefix));
    let index_of = move |state: &CatalogState| state.pairs_with_prefix(&prefix).index;
    Ok(list_read::read(cx, topic, index_of, render).await?.without_cache())
}

async fn read_key(cx: RequestContext) -> Result<Reply, ApiError> {
    let key: Arc<str> = cx.require_path_param(NO_KEY)?.into();
    cx.authorize(&Permission::read(Resource::Key, &key))?;
    let is_raw = cx.params.has("raw");
    let topic = Topic::Key(Arc::clone(&key));
    let index_of = move |state: &CatalogState| state.key(&key).index;
    let reply = list_read::read(cx, topic, index_of, move |cx, state| match state.key(&cx.path_param).value {
        Some(pair) if is_raw => Ok(Reply::bytes("text/plain", pair.value.to_vec())),
        Some(pair) => Reply::json(&[KvPairView(&pair)]),
        None => Ok(not_found()),
    });
    let reply = reply.await?.without_cache();
    if !is_raw || reply.status != StatusCode::OK {
        return Ok(reply);
    }
    // Keeps a browser from rendering a value as a page.
    Ok(reply.with_header("x-content-type-options", "nosniff").with_header("content-security-policy", "sandbox"))
}

fn render_pairs(cx: &RequestContext, state: &CatalogState) -> Result<Reply, ApiError> {
    let mut pairs = state.keys_with_prefix(&cx.path_param).value;
    pairs.retain(|pair| cx.may_see(&Permission::read(Resource::Key, &pair.key)));
    if pairs.is_empty() {
        return Ok(not_found());
    }
    Reply::list(pairs, |pair| json_size(pair), |pair, into| serde_json::to_writer(into, &KvPairView(pair)))
}

fn render_keys(cx: &RequestContext, state: &CatalogState) -> Result<Reply, ApiError> {
    let sees = |key: &str| cx.may_see(&Permission::read(Resource::Key, key));
    let varies_in = |directory: &str| cx.authorizer.has_key_rules_below(directory);
    let names = state.key_names(&cx.path_param, cx.params.value("separator"), sees, varies_in).value;
    // Consul's rule: without a prefix the list may be empty, with one it is 404.
    if names.is_empty() && !cx.path_param.is_empty() { Ok(not_found()) } else { Reply::json(&names) }
}

/// Whoever lists the keys with a prefix needs the `list` permission where that is enforced
/// (`acl.enable_key_list_policy`).
pub fn authorize_listing(cx: &RequestContext, prefix: &str) -> Result<(), ApiError> {
    match cx.authorizer.has_key_list_policy() {
        true => cx.authorize(&Permission::new(Resource::Key, AccessLevel::List, prefix)),
        false => Ok(()),
    }
}

/// A 404 that gets an index, on which a client can block.
fn not_found() -> Reply {
    Reply::empty().with_status(StatusCode::NOT_FOUND)
}

/// `PUT /v1/kv/:key`. `?cas=` writes only if the key has that `ModifyIndex`; `?acquire=` and `?release=` lock and
/// unlock it. Replies whether the write took place.
pub(crate) async fn put(cx: RequestContext) -> Result<Reply, ApiError> {
    let key = cx.require_path_param(NO_KEY)?.to_owned();
    refuse_conflicts(&cx, &["cas", "acquire", "release"])?;
    let flags = number(&cx, "flags")?;
    let (verb, index, session) = if cx.params.has("cas") {
        (KvVerb::Cas, number(&cx, "cas")?, None)
    } else if cx.params.has("acquire") {
        (KvVerb::Lock, 0, Some(session(cx.params.value("acquire"))?))
    } else if cx.params.has("release") {
        let Ok(session) = session(cx.params.value("release")) else { return Reply::json(&false) };
        (KvVerb::Unlock, 0, Some(session))
    } else {
        (KvVerb::Set, 0, None)
    };
    let value = cx.body.to_vec();
    write(&cx, KvOperation { verb, key, value, flags, index, session }).await
}

/// `DELETE /v1/kv/:key`. `?cas=` deletes only if the key has that `ModifyIndex`; `?recurse` deletes all keys with the
/// prefix.
pub(crate) async fn delete(cx: RequestContext) -> Result<Reply, ApiError> {
    refuse_conflicts(&cx, &["recurse", "cas"])?;
    let (verb, index) = match (cx.params.has("recurse"), cx.params.has("cas")) {
        (true, _) => (KvVerb::DeleteTree, 0),
        (false, true) => (KvVerb::DeleteCas, number(&cx, "cas")?),
        (false, false) => (KvVerb::Delete, 0),
    };
    let key =
        if verb == KvVerb::DeleteTree { cx.path_param.clone() } else { cx.require_path_param(NO_KEY)?.to_owned() };
    write(&cx, KvOperation { verb, key, index, ..KvOperation::default() }).await
}

async fn write(cx: &RequestContext, operation: KvOperation) -> Result<Reply, ApiError> {
    match cx.datacenter()?.write(Command::Key(operation)).await?.outcome {
        Ok(_) => Reply::json(&true),
        Err(CommandRefusal::Unmet(_) | CommandRefusal::Outdated(_)) => Reply::json(&false),
        Err(refusal) => Err(refusal.into()),
    }
}

/// Returns 400 if more than one of the parameters is given.
fn refuse_conflicts(cx: &RequestContext, names: &[&str]) -> Result<(), ApiError> {
    if names.iter().filter(|name| cx.params.has(name)).count() < 2 {
        return Ok(());
    }
    Err(ApiError::plain_bad_request(format!("Conflicting flags: {}", cx.params.encoded())))
}

fn number(cx: &RequestContext, name: &str) -> Result<u64, ApiError> {
    match cx.params.value(name) {
        "" if !cx.params.has(name) => Ok(0),
        // Consul's status for this error is 500, too.
        text => {
            text.parse().map_err(|_| ApiError::internal(format!("Invalid {name}: {text:?} is not a number from 0")))
        }
    }
}

fn session(text: &str) -> Result<Uuid, ApiError> {
    Uuid::try_parse(text).map_err(|_| ApiError::internal(format!("invalid session {text:?}")))
}

/// A key/value pair in Consul's JSON.
pub(crate) struct KvPairView<'a>(pub(super) &'a KvPair);

impl Serialize for KvPairView<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        #[derive(Serialize)]
        #[serde(rename_all = "PascalCase")]
        struct KvPairFields<'a> {
            lock_index: u64,
            key: &'a str,
            flags: u64,
            value: Option<Base64Value<'a>>,
            #[serde(skip_serializing_if = "Option::is_none")]
            session: Option<Uuid>,
            create_index: u64,
            modify_index: u64,
        }
        let pair = self.0;
        let fields = KvPairFields {
            lock_index: pair.lock_index,
            key: &pair.key,
            flags: pair.flags,
            value: (!pair.value.is_empty()).then_some(Base64Value(&pair.value)),
            session: pair.session,
            create_index: pair.create_index,
            modify_index: pair.modify_index,
        };
        fields.serialize(serializer)
    }
}

/// Serialises bytes as base64.
struct Base64Value<'a>(&'a [u8]);

impl Serialize for Base64Value<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(&Base64Display::new(self.0, &STANDARD))
    }
}
