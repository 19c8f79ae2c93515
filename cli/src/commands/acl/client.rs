//! ACL client of these commands. An entry is found by its ID, a unique prefix of the ID, or its name.

use serde_json::{Map, Value};
use usher_client::{ApiClient, ClientError, flags::ClusterFlags, request_target::RequestTarget};

use super::render::AclOutputFlags;
use crate::commands::{CommandError, cluster_client, error::ErrorContext};

/// Length of a complete ID.
const ID_LENGTH: usize = 36;
/// Fields besides the ID that cannot be changed.
const IMMUTABLE_FIELDS: [&str; 2] = ["Type", "AuthMethod"];

/// Flags of all ACL commands.
#[derive(clap::Args, Clone, Debug, Default)]
pub struct AclFlags {
    /// (Consul Enterprise; agents refuse any)
    #[arg(long, value_name = "name", default_value = "", hide_default_value = true)]
    namespace: String,
    #[command(flatten)]
    cluster: ClusterFlags,
}

/// Flags of ACL commands that print their result.
#[derive(clap::Args, Clone, Debug, Default)]
pub(super) struct AclCommonFlags {
    #[command(flatten)]
    pub(super) output: AclOutputFlags,
    #[command(flatten)]
    pub(super) acl: AclFlags,
}

impl AclFlags {
    /// Uses another token, which replaces all others.
    pub(super) fn with_token(mut self, secret: &str) -> Self {
        self.cluster.http.token = Some(secret.to_owned());
        self.cluster.http.token_file = None;
        self
    }
}

/// A kind of ACL entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AclResource {
    pub(super) name: &'static str,
    /// API path of one entry, without its ID.
    item_path: &'static str,
    list_path: &'static str,
    /// Field with the ID.
    id: &'static str,
    /// Words that stand for IDs.
    id_aliases: &'static [(&'static str, &'static str)],
    /// Field that agents omit if it is empty, but readers of these commands' JSON expect as `null`.
    nullable: Option<&'static str>,
}

pub(super) const TOKEN: AclResource = AclResource {
    name: "token",
    item_path: "/v1/acl/token",
    list_path: "/v1/acl/tokens",
    id: "AccessorID",
    id_aliases: &[("anonymous", "00000000-0000-0000-0000-000000000002")],
    nullable: None,
};
pub(super) const POLICY: AclResource = AclResource {
    name: "policy",
    item_path: "/v1/acl/policy",
    list_path: "/v1/acl/policies",
    id: "ID",
    id_aliases: &[
        ("global-management", "00000000-0000-0000-0000-000000000001"),
        ("builtin/global-read-only", "00000000-0000-0000-0000-000000000002"),
    ],
    nullable: Some("Datacenters"),
};
pub(super) const ROLE: AclResource = AclResource {
    name: "role",
    item_path: "/v1/acl/role",
    list_path: "/v1/acl/roles",
    id: "ID",
    id_aliases: &[],
    nullable: None,
};
pub(super) const AUTH_METHOD: AclResource = AclResource {
    name: "auth method",
    item_path: "/v1/acl/auth-method",
    list_path: "/v1/acl/auth-methods",
    id: "Name",
    id_aliases: &[],
    nullable: None,
};
pub(super) const BINDING_RULE: AclResource = AclResource {
    name: "binding rule",
    item_path: "/v1/acl/binding-rule",
    list_path: "/v1/acl/binding-rules",
    id: "ID",
    id_aliases: &[],
    nullable: None,
};

impl AclResource {
    /// The ID that a word stands for.
    pub(super) fn resolve_alias(self, given: &str) -> Option<&'static str> {
        self.id_aliases.iter().find(|(word, _)| *word == given).map(|(_, id)| *id)
    }

    /// The entry with the field that agents omit.
    pub(super) fn complete(self, mut entry: Value) -> Value {
        if let (Value::Object(fields), Some(field)) = (&mut entry, self.nullable) {
            fields.entry(field).or_insert(Value::Null);
        }
        entry
    }

    /// ID of an entry.
    pub(super) fn id_of(self, entry: &Value) -> &str {
        entry.get(self.id).and_then(Value::as_str).unwrap_or_default()
    }
}

/// Client of an agent's ACL API.
pub struct AclClient {
    pub client: ApiClient,
    namespace: String,
}

impl AclClient {
    /// Creates a client from a command's flags and the environment.
    pub fn new(flags: &AclFlags) -> Result<Self, CommandError> {
        Ok(Self { client: cluster_client(&flags.cluster)?, namespace: flags.namespace.clone() })
    }

    /// A request that reads.
    pub fn read_request(&self, path: &str) -> RequestTarget {
        self.client.cluster_request(path).with_nonempty("ns", &self.namespace)
    }

    /// A request that writes.
    pub fn write_request(&self, path: &str) -> RequestTarget {
        self.client.leader_request(path).with_nonempty("ns", &self.namespace)
    }

    /// All entries of a kind. Lists omit their largest fields.
    pub(super) async fn list(&self, kind: AclResource) -> Result<Vec<Value>, ClientError> {
        let entries: Option<Vec<Value>> = self.client.get(self.read_request(kind.list_path)).await?;
        Ok(entries.unwrap_or_default())
    }

    /// Resolves a unique prefix of an ID.
    pub(super) async fn resolve_id(&self, kind: AclResource, prefix: &str) -> Result<String, CommandError> {
        if let Some(id) = kind.resolve_alias(prefix) {
            return Ok(id.to_owned());
        }
        if prefix.is_empty() {
            return Err(CommandError::Usage(format!("The ID of the {} is empty", kind.name)));
        }
        if prefix.len() == ID_LENGTH {
            return Ok(prefix.to_owned());
        }
        let context = format!("Error determining {} ID", kind.name);
        let entries = self.list(kind).await.context(&context)?;
        let mut found = entries.iter().map(|entry| kind.id_of(entry)).filter(|id| id.starts_with(prefix));
        match (found.next(), found.next()) {
            (Some(id), None) => Ok(id.to_owned()),
            (None, _) => {
                let problem = format!("{context}: No such {} ID with prefix: {prefix}", kind.name);
                Err(CommandError::Other(problem))
            }
            _ => Err(CommandError::Other(format!("{context}: Partial {} ID is not unique: {prefix}", kind.name))),
        }
    }

    /// Resolves the ID from the flags `-id` and `-name`.
    pub(super) async fn resolve_id_or_name(
        &self,
        kind: AclResource,
        id: &str,
        name: &str,
    ) -> Result<String, CommandError> {
        match (id, name) {
            ("", "") => Err(CommandError::Usage("Must specify either the -id or -name parameters".into())),
            ("", name) => {
                let context = format!("Error determining {} ID", kind.name);
                let entries = self.list(kind).await.context(&context)?;
                let named = |entry: &&Value| entry.get("Name").and_then(Value::as_str) == Some(name);
                let found = entries.iter().find(named).map(|entry| kind.id_of(entry).to_owned());
                found.ok_or_else(|| CommandError::Other(format!("{context}: No such {} with name {name}", kind.name)))
            }
            (id, _) => self.resolve_id(kind, id).await,
        }
    }

    /// A complete entry.
    pub(super) async fn read(&self, kind: AclResource, id: &str) -> Result<Value, CommandError> {
        let request =
            self.client.cluster_request_for(kind.item_path, id).with_nonempty("ns", &self.namespace).allow_missing();
        let entry: Option<Value> =
            self.client.get(request).await.context(format!("Error reading {} \"{id}\"", kind.name))?;
        entry.ok_or_else(|| CommandError::Other(format!("There is no {} \"{id}\"", kind.name)))
    }

    /// Fields of an entry to update. With `clear`, only those that cannot be changed.
    pub(super) async fn fields_to_update(
        &self,
        kind: AclResource,
        id: &str,
        clear: bool,
    ) -> Result<Map<String, Value>, CommandError> {
        let Value::Object(mut fields) = self.read(kind, id).await? else { return Ok(Map::new()) };
        if clear {
            fields.retain(|field, _| field == kind.id || IMMUTABLE_FIELDS.contains(&field.as_str()));
        }
        Ok(fields)
    }

    /// Creates an entry and returns it.
    pub(super) async fn create(&self, kind: AclResource, entry: &Value) -> Result<Value, CommandError> {
        let request = self.write_request(kind.item_path);
        self.client.put_and_read(request, entry).await.context(format!("Failed to create new {}", kind.name))
    }

    /// Replaces an entry and returns the new one.
    pub(super) async fn update(&self, kind: AclResource, id: &str, entry: &Value) -> Result<Value, CommandError> {
        let request = self.client.leader_request(kind.item_path).segment(id).with_nonempty("ns", &self.namespace);
        self.client.put_and_read(request, entry).await.context(format!("Error updating {} \"{id}\"", kind.name))
    }

    /// Deletes an entry and returns the line to print.
    pub(super) async fn delete(&self, kind: AclResource, id: &str) -> Result<String, CommandError> {
        let request = self.client.leader_request(kind.item_path).segment(id).with_nonempty("ns", &self.namespace);
        let _done: Value =
            self.client.delete(request).await.context(format!("Error deleting {} \"{id}\"", kind.name))?;
        let (first, rest) = kind.name.split_at(1);
        Ok(format!("{}{rest} \"{id}\" deleted successfully", first.to_uppercase()))
    }
}
