//! The requests of `usher apply`.

use std::collections::BTreeMap;

use hyper::Method;
use serde_json::Value;
use usher_client::{ApiClient, ClientError};
use usher_model::api::PermissionExplanation;

use super::{
    form,
    kinds::access,
    object::{DeclaredObjects, Deletion, Kind, ObjectKey, Objects, Request, StoredObject, StoredObjects},
};
use crate::commands::{CommandError, error::ErrorContext as _};

/// Status of the ACL routes in a cluster without access control.
pub(super) const ACLS_DISABLED: u16 = 401;

const TOKENS_PATH: &str = "/v1/acl/tokens";

pub(super) struct Cluster<'c> {
    pub(super) client: &'c ApiClient,
}

impl Cluster<'_> {
    /// The stored objects of these kinds. Those that are `declared`, or of a kind to be read `whole`, have all their fields.
    pub(super) async fn read(
        &self,
        kinds: &[&'static Kind],
        whole: &[&Kind],
        declared: &DeclaredObjects,
    ) -> Result<StoredObjects, CommandError> {
        let mut all = StoredObjects::new();
        for kinds in kinds.chunk_by(|a, b| a.list_path == b.list_path) {
            for mut stored in self.list(kinds).await? {
                let kind = stored.object.kind;
                let is_named = |stored: &StoredObject| {
                    !stored.object.name.is_empty()
                        && !all.contains_key(&stored.object.key())
                        && !declared.contains_key(&kind.key(stored.id()))
                };
                if kind.has_loose_names && !is_named(&stored) {
                    stored.object.name = stored.id().to_owned();
                }
                let key = stored.object.key();
                match (kind.hash, declared.get(&key)) {
                    (Some(hash), Some(it)) if hash(&it.object) == form::text(&stored.item, "Hash") => {
                        stored.object = it.object.clone();
                    }
                    (Some(_), None) if !whole.contains(&kind) => {}
                    _ => stored = self.complete(stored).await?,
                }
                all.insert(key, stored);
            }
        }
        Ok(all)
    }

    /// The objects of kinds that share a list, the oldest first.
    async fn list(&self, kinds: &[&Kind]) -> Result<Vec<StoredObject>, CommandError> {
        let Some(first) = kinds.first() else { return Ok(Vec::new()) };
        let context = format!("Error listing the objects of kind {}", first.keyword);
        let request = self.client.leader_request(first.list_path).with_flag("consistent");
        let mut items = self.client.stream_items(request).await.context(&context)?;
        let mut stored = Vec::new();
        while let Some(item) = items.next::<Value>().await.context(&context)? {
            stored.extend(kinds.iter().flat_map(|kind| (kind.read)(&item)));
        }
        stored.sort_by_cached_key(|stored| stored.item.get("CreateIndex").and_then(Value::as_u64));
        Ok(stored)
    }

    /// An object with the fields that its list omits.
    async fn complete(&self, listed: StoredObject) -> Result<StoredObject, CommandError> {
        let kind = listed.object.kind;
        let Some(path) = kind.item_path else { return Ok(listed) };
        let request = self.client.leader_request(path).segment(listed.id());
        let item = self.client.get(request).await.context(format!("Error reading {}", listed.object))?;
        Ok((kind.read)(&item).pop().unwrap_or(listed))
    }

    /// Those of the objects that the token may delete. The others belong to other teams.
    pub(super) async fn retain_deletable<'o>(
        &self,
        objects: Vec<&'o StoredObject>,
    ) -> Result<Vec<&'o StoredObject>, CommandError> {
        let (mut deletable, mut verdicts) = (Vec::new(), BTreeMap::new());
        for stored in objects {
            let Some(Deletion { resource, name, .. }) = (stored.object.kind.deletion)(stored) else { continue };
            let permission = (resource.as_str(), name);
            let is_allowed = match verdicts.get(&permission) {
                Some(known) => *known,
                None => self.may_write(permission.0, &permission.1).await?,
            };
            verdicts.insert(permission, is_allowed);
            deletable.extend(is_allowed.then_some(stored));
        }
        Ok(deletable)
    }

    async fn may_write(&self, resource: &str, name: &str) -> Result<bool, CommandError> {
        // The template that matches every name has none, and only a rule for all names permits it.
        let name = if name.is_empty() { "*" } else { name };
        let request = self.client.leader_request("/v1/acl/explain/self");
        let request = request.with("permission", &format!("{resource}:write")).with("name", name);
        match self.client.get::<PermissionExplanation>(request).await {
            Err(ClientError::Status { code: ACLS_DISABLED, .. }) => Ok(true),
            result => result.map(|explanation| explanation.allowed).context("Error reading the token's permissions"),
        }
    }

    /// The objects of access control that must not be deleted, with the reasons, if the `surplus` has any of these kinds.
    pub(super) async fn protected(
        &self,
        surplus: &[&StoredObject],
        objects: &Objects,
    ) -> Result<BTreeMap<ObjectKey, String>, CommandError> {
        if !surplus.iter().any(|stored| access::KINDS.contains(&stored.object.kind)) {
            return Ok(BTreeMap::new());
        }
        let get = async |path| {
            self.client.get::<Value>(self.client.leader_request(path)).await.context("Error reading tokens")
        };
        let own = get("/v1/acl/token/self").await?;
        if get("/v1/acl/replication").await?.get("Enabled") == Some(&Value::Bool(true)) {
            let reason = "all datacenters share it, and only the primary prunes it";
            let tokens = get(TOKENS_PATH).await?;
            return Ok(access::protected(objects, &own, form::items(Some(&tokens)), Some(reason)));
        }
        let (mut tokens, mut unknown_use) = (Vec::new(), None);
        for datacenter in form::items(Some(&get("/v1/catalog/datacenters").await?)).iter().filter_map(Value::as_str) {
            match self.client.get::<Vec<Value>>(self.client.request_in(datacenter, TOKENS_PATH)).await {
                Ok(listed) => tokens.extend(listed),
                Err(error) => unknown_use = Some(format!("the tokens of {datacenter} cannot be listed: {error}")),
            }
        }
        Ok(access::protected(objects, &own, &tokens, unknown_use.as_deref()))
    }

    /// Returns the server's warnings.
    pub(super) async fn send(&self, request: &Request) -> Result<Vec<String>, ClientError> {
        let Request { method, path, id, flag, body } = request;
        let target = id.iter().fold(self.client.leader_request(*path), |target, id| target.segment(id));
        let target = flag.iter().fold(target, |target, flag| target.with_flag(flag));
        match method {
            &Method::PUT => self.client.put_for_warnings(target, body.as_ref()).await,
            other => self.client.send_json(other.clone(), target, body.as_ref()).await.map(|()| Vec::new()),
        }
    }
}
