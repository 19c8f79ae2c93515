//! The handlers that tokens, policies, roles, auth methods and binding rules share.

use std::{fmt::Display, sync::Arc};

use usher_catalog::{CatalogState, Indexed, acl::AclChange};
use usher_http::{
    body::BodyError,
    context::RequestContext,
    reply::{ApiError, Reply},
};
use uuid::Uuid;

use super::{forward_to_primary, not_found, parse_id, write};

/// A kind of object of access control.
pub(crate) trait AclObject: Send + Sync + Sized + 'static {
    type Key: ObjectKey;
    /// Its name in messages, and that of its type in Consul's.
    const KIND: &'static str;
    const TYPE_NAME: &'static str;
    /// Finds one by `name/NAME` in place of its key.
    const FIND_NAMED: Option<FindNamed<Self>> = None;

    fn find(state: &CatalogState, key: &Self::Key) -> Indexed<Option<Arc<Self>>>;

    fn reply(&self, cx: &RequestContext, state: &CatalogState) -> Result<Reply, ApiError>;

    /// Whether the one with this key is written in the primary datacenter.
    fn is_global(_state: &CatalogState, _key: &Self::Key) -> bool {
        true
    }

    /// The change that deletes it, or why it must stay.
    fn deletion(cx: &RequestContext, key: &Self::Key) -> Result<AclChange, ApiError>;
}

pub(crate) type FindNamed<T> = fn(&CatalogState, &str) -> Indexed<Option<Arc<T>>>;

/// An ID, or the name of an auth method.
pub(crate) trait ObjectKey: Display + Send + Sync + Sized {
    const NAME: &'static str;

    fn parse(text: &str) -> Result<Self, ApiError>;
}

impl ObjectKey for Uuid {
    const NAME: &'static str = "ID";

    fn parse(text: &str) -> Result<Self, ApiError> {
        parse_id(text)
    }
}

impl ObjectKey for String {
    const NAME: &'static str = "name";

    fn parse(text: &str) -> Result<Self, ApiError> {
        Ok(text.to_owned())
    }
}

/// `GET /v1/acl/KIND/:key`, and `/v1/acl/KIND/name/:name`.
pub(crate) async fn read<T: AclObject>(cx: RequestContext) -> Result<Reply, ApiError> {
    if let Some((find, name)) = T::FIND_NAMED.zip(cx.path_param.strip_prefix("name/")) {
        return read_found(&cx, name, |state| find(state, name)).await;
    }
    let key = T::Key::parse(&cx.path_param)?;
    read_found(&cx, &cx.path_param, |state| T::find(state, &key)).await
}

/// Replies with the object that `find` returns. `name` is for the message if there is none.
pub(super) async fn read_found<T: AclObject>(
    cx: &RequestContext,
    name: &str,
    find: impl Fn(&CatalogState) -> Indexed<Option<Arc<T>>>,
) -> Result<Reply, ApiError> {
    let (reply, meta) = super::read(cx, |state| {
        let Indexed { index, value } = find(state);
        Indexed { index, value: value.map(|object| object.reply(cx, state)) }
    })
    .await?;
    Ok(reply.ok_or_else(|| not_found(T::KIND, name))??.with_meta(meta))
}

/// `DELETE /v1/acl/KIND/:key`.
pub(crate) async fn delete<T: AclObject>(cx: RequestContext) -> Result<Reply, ApiError> {
    if cx.path_param.is_empty() {
        return Err(ApiError::bad_request(format!("Missing {} {}", T::KIND, T::Key::NAME)));
    }
    let key = T::Key::parse(&cx.path_param)?;
    let deletion = T::deletion(&cx, &key)?;
    let is_global = T::is_global(&cx.datacenter()?.catalog().state(), &key);
    if is_global && let Some(reply) = forward_to_primary(&cx, "DELETE", &format!("/v1/acl/{}/{key}", T::KIND)).await? {
        return Ok(reply);
    }
    super::read(&cx, |state| T::find(state, &key)).await?.0.ok_or_else(|| not_found(T::KIND, &cx.path_param))?;
    write(cx.datacenter()?, deletion).await?;
    Reply::json(&true)
}

pub(super) fn decoding_failed<T: AclObject>(error: BodyError) -> ApiError {
    ApiError::bad_request(format!("{} decoding failed: {error}", T::TYPE_NAME))
}

/// The ID in the path of a PUT request, `None` for a new object. `given` is that of the body, and has to agree.
pub(super) fn replaced_id<T: AclObject>(cx: &RequestContext, given: &str) -> Result<Option<Uuid>, ApiError> {
    let id = cx.path_param.as_str();
    if given.is_empty() || given.eq_ignore_ascii_case(id) {
        return (!id.is_empty()).then(|| parse_id(id)).transpose();
    }
    Err(ApiError::bad_request(match id {
        "" => format!("Cannot specify the ID when creating a new {}", T::KIND),
        _ => format!("{} ID in URL and payload do not match", T::TYPE_NAME),
    }))
}

/// Forwards a PUT request if another datacenter is the primary.
pub(super) async fn put_in_primary<T: AclObject>(
    cx: &RequestContext,
    id: Option<Uuid>,
) -> Result<Option<Reply>, ApiError> {
    let id = id.map_or_default(|id| format!("/{id}"));
    forward_to_primary(cx, "PUT", &format!("/v1/acl/{}{id}", T::KIND)).await
}

/// The object that a PUT request replaces.
pub(super) fn replaced<T: AclObject<Key = Uuid>>(
    state: &CatalogState,
    id: Option<Uuid>,
) -> Result<Option<Arc<T>>, ApiError> {
    let find =
        |id| T::find(state, &id).value.ok_or_else(|| ApiError::internal(format!("cannot find {} {id}", T::KIND)));
    id.map(find).transpose()
}

/// Commits the change of an object, and replies with it.
pub(super) async fn put<T: AclObject>(cx: &RequestContext, key: T::Key, change: AclChange) -> Result<Reply, ApiError> {
    let datacenter = cx.datacenter()?;
    write(datacenter, change).await?;
    let state = datacenter.catalog().state();
    T::find(&state, &key).value.ok_or_else(|| not_found(T::KIND, &key.to_string()))?.reply(cx, &state)
}
