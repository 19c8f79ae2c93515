//! Rules of access control, the permissions that operations need, and the refusal.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Kinds of resources that rules apply to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Resource {
    /// Access control itself, and snapshots, which contain all of it.
    Acl,
    /// Agents, by node name.
    Agent,
    Event,
    Key,
    Keyring,
    Node,
    /// Cluster operations: voters, autopilot.
    Operator,
    Query,
    Service,
    /// Sessions, by node name.
    Session,
}

impl Resource {
    /// All kinds, ordered by name.
    pub const ALL: [Self; 10] = [
        Self::Acl,
        Self::Agent,
        Self::Event,
        Self::Key,
        Self::Keyring,
        Self::Node,
        Self::Operator,
        Self::Query,
        Self::Service,
        Self::Session,
    ];

    /// The name in policies.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Acl => "acl",
            Self::Agent => "agent",
            Self::Event => "event",
            Self::Key => "key",
            Self::Keyring => "keyring",
            Self::Node => "node",
            Self::Operator => "operator",
            Self::Query => "query",
            Self::Service => "service",
            Self::Session => "session",
        }
    }

    /// The kind with that name in policies.
    pub fn parse(text: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|resource| resource.as_str() == text)
    }

    /// Whether its rules apply to names.
    pub fn is_named(self) -> bool {
        !matches!(self, Self::Acl | Self::Keyring | Self::Operator)
    }

    /// Whether names are compared without regard to ASCII case, as they are where they are registered.
    pub fn is_case_insensitive(self) -> bool {
        !matches!(self, Self::Key | Self::Event)
    }
}

/// Access levels, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AccessLevel {
    /// No access. Among rules for the same name it wins over all others.
    Deny,
    Read,
    /// Read all keys with a prefix at once. Only for keys.
    List,
    /// Read and write.
    Write,
}

impl AccessLevel {
    /// The name in policies.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Deny => "deny",
            Self::Read => "read",
            Self::List => "list",
            Self::Write => "write",
        }
    }

    /// The level with that name in policies.
    pub fn parse(text: &str) -> Option<Self> {
        [Self::Deny, Self::Read, Self::List, Self::Write].into_iter().find(|access| access.as_str() == text)
    }
}

/// One rule of a policy. Displayed as in a policy.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AclRule {
    pub resource: Resource,
    /// The name it applies to; empty for resources without names.
    pub name: String,
    /// Whether `name` is a prefix.
    pub prefix: bool,
    pub access: AccessLevel,
}

impl AclRule {
    /// A rule for exactly one name.
    pub fn exact(resource: Resource, name: &str, access: AccessLevel) -> Self {
        Self { resource, name: name.to_owned(), prefix: false, access }
    }

    /// A rule for all resources of a kind.
    pub fn all(resource: Resource, access: AccessLevel) -> Self {
        Self { resource, name: String::new(), prefix: true, access }
    }
}

impl fmt::Display for AclRule {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let resource = self.resource.as_str();
        let access = self.access.as_str();
        if !self.resource.is_named() {
            return write!(formatter, "{resource} = \"{access}\"");
        }
        let kind = if self.prefix { "_prefix" } else { "" };
        write!(formatter, "{resource}{kind} {:?} {{ policy = \"{access}\" }}", self.name)
    }
}

/// A permission that an operation needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Permission<'a> {
    pub resource: Resource,
    /// The resource's name; empty for resources without names.
    pub name: &'a str,
    pub access: AccessLevel,
    /// Whether `name` is a prefix, and the permission is for every key with it.
    pub is_prefix: bool,
}

impl<'a> Permission<'a> {
    /// A permission for one name.
    pub fn new(resource: Resource, access: AccessLevel, name: &'a str) -> Self {
        Self { resource, name, access, is_prefix: false }
    }

    /// Permission to read a resource.
    pub fn read(resource: Resource, name: &'a str) -> Self {
        Self::new(resource, AccessLevel::Read, name)
    }

    /// Permission to write a resource.
    pub fn write(resource: Resource, name: &'a str) -> Self {
        Self::new(resource, AccessLevel::Write, name)
    }

    /// Permission to write every key with a prefix.
    pub fn write_prefix(prefix: &'a str) -> Self {
        Self { is_prefix: true, ..Self::write(Resource::Key, prefix) }
    }

    /// Permission to write every service whose name has a prefix.
    pub fn write_service_prefix(prefix: &'a str) -> Self {
        Self { is_prefix: true, ..Self::write(Resource::Service, prefix) }
    }
}

/// For example `'service:write' on "web"`.
impl fmt::Display for Permission<'_> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "'{}:{}'", self.resource.as_str(), self.access.as_str())?;
        if self.resource.is_named() {
            write!(formatter, " on {:?}", self.name)?;
        }
        Ok(())
    }
}

/// The request is refused. Clients match the beginnings of the texts.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error, serde::Serialize, serde::Deserialize)]
#[error("{0}")]
pub struct PermissionDenied(String);

impl PermissionDenied {
    /// Start of the text if a permission is missing.
    const PERMISSION_DENIED: &'static str = "Permission denied";
    /// Text if no token has the secret.
    const ACL_NOT_FOUND: &'static str = "ACL not found";
    /// Stands for a caller without a token. Clients of the API may match these words.
    pub const ANONYMOUS_CALLER: &'static str = "the anonymous token, which counts without another,";

    /// The text of a refusal in the words for a terminal or the UI.
    pub fn for_people(text: &str) -> String {
        text.replace(Self::ANONYMOUS_CALLER, "no token was sent, and the anonymous token")
    }

    /// Whether the text of a response with status 403 says that its token exists, and lacks a permission.
    pub fn is_for_known_token(text: &str) -> bool {
        text.starts_with(Self::PERMISSION_DENIED)
    }

    /// No token has the secret.
    pub fn token_not_found() -> Self {
        Self(Self::ACL_NOT_FOUND.to_owned())
    }

    /// A refusal for another reason than a missing permission.
    pub fn with_reason(reason: &str) -> Self {
        Self(format!("{}: {reason}", Self::PERMISSION_DENIED))
    }
}
