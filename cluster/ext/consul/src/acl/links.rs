//! Parses and resolves the policies and roles (by ID or name), identities and templated policies that the body of a
//! token or role names.

use usher_catalog::{
    CatalogState,
    acl::{AclTemplatedPolicy, NodeIdentity, ServiceIdentity, template_rules},
};
use usher_http::{
    body::{BodyError, BodyFields},
    reply::ApiError,
};
use uuid::Uuid;

use super::builtin_templates::takes_name;

/// A policy or role named by its ID, or else by its name.
struct AclLink {
    id: String,
    name: String,
}

/// Links of a token or role as its body has them.
#[derive(Default)]
pub(super) struct AclLinks {
    policies: Vec<AclLink>,
    roles: Vec<AclLink>,
    services: Vec<ServiceIdentity>,
    nodes: Vec<NodeIdentity>,
    templates: Vec<AclTemplatedPolicy>,
}

/// [`AclLinks`] after a check that everything linked exists.
pub(super) struct ResolvedLinks {
    /// IDs of policies.
    pub(super) policies: Vec<Uuid>,
    /// IDs of roles.
    pub(super) roles: Vec<Uuid>,
    pub(super) services: Vec<ServiceIdentity>,
    pub(super) nodes: Vec<NodeIdentity>,
    pub(super) templates: Vec<AclTemplatedPolicy>,
}

impl AclLinks {
    /// Takes the link fields of a token's body.
    pub(super) fn of_token(fields: &mut BodyFields) -> Result<Self, BodyError> {
        Ok(Self { roles: take_links(fields, "Roles")?, ..Self::of_role(fields)? })
    }

    /// Takes the link fields of a role's body.
    pub(super) fn of_role(fields: &mut BodyFields) -> Result<Self, BodyError> {
        let mut links = Self { policies: take_links(fields, "Policies")?, ..Self::default() };
        for value in fields.list("ServiceIdentities")? {
            let mut entry = BodyFields::of(value, "ServiceIdentities")?;
            links.services.push(ServiceIdentity {
                name: entry.string("ServiceName")?,
                datacenters: entry.strings("Datacenters")?,
            });
            entry.finish()?;
        }
        for value in fields.list("NodeIdentities")? {
            let mut entry = BodyFields::of(value, "NodeIdentities")?;
            links.nodes.push(NodeIdentity { name: entry.string("NodeName")?, datacenter: entry.string("Datacenter")? });
            entry.finish()?;
        }
        for value in fields.list("TemplatedPolicies")? {
            let mut entry = BodyFields::of(value, "TemplatedPolicies")?;
            let mut variables = entry.object("TemplateVariables")?.unwrap_or_default();
            let name = variables.string("Name")?;
            variables.finish()?;
            let template = entry.string("TemplateName")?;
            let datacenters = entry.strings("Datacenters")?;
            entry.ignore(&["TemplateID"]);
            entry.finish()?;
            links.templates.push(AclTemplatedPolicy { template, name, datacenters });
        }
        Ok(links)
    }

    /// Looks up policies and roles and validates the rest. `owner` is "token" or "role", for error messages.
    pub(super) fn resolve(self, state: &CatalogState, owner: &str) -> Result<ResolvedLinks, ApiError> {
        let policies = self.policies.iter().map(|link| {
            let found = match link.parsed_id() {
                Some(id) => id.ok().and_then(|id| state.policy(&id).value),
                None => state.policy_named(&link.name).value,
            };
            found.map(|policy| policy.id).ok_or_else(|| link.not_found("policy"))
        });
        let roles = self.roles.iter().map(|link| {
            let found = match link.parsed_id() {
                Some(id) => id.ok().and_then(|id| state.role(&id).value),
                None => state.role_named(&link.name).value,
            };
            found.map(|role| role.id).ok_or_else(|| link.not_found("role"))
        });
        let (policies, roles) = (policies.collect::<Result<_, _>>()?, roles.collect::<Result<_, _>>()?);
        self.validate(owner)?;
        Ok(ResolvedLinks { policies, roles, services: self.services, nodes: self.nodes, templates: self.templates })
    }

    /// Validates the identities and templated policies.
    pub(super) fn validate(&self, owner: &str) -> Result<(), ApiError> {
        self.services.iter().try_for_each(|it| validate_service_identity(it, owner))?;
        self.nodes.iter().try_for_each(|it| validate_node_identity(it, owner))?;
        self.templates.iter().try_for_each(validate_templated_policy)
    }
}

impl AclLink {
    fn parsed_id(&self) -> Option<Result<Uuid, uuid::Error>> {
        (!self.id.is_empty()).then(|| Uuid::try_parse(&self.id))
    }

    fn not_found(&self, kind: &str) -> ApiError {
        let (by, name) = if self.id.is_empty() { ("name", &self.name) } else { ("ID", &self.id) };
        ApiError::internal(format!("No such ACL {kind} with {by} {name:?}"))
    }
}

fn take_links(fields: &mut BodyFields, name: &str) -> Result<Vec<AclLink>, BodyError> {
    let links = fields.list(name)?.into_iter().map(|value| {
        let mut entry = BodyFields::of(value, name)?;
        let link = AclLink { id: entry.string("ID")?, name: entry.string("Name")? };
        entry.finish()?;
        Ok(link)
    });
    links.collect()
}

/// Whether a name can be inserted into an ACL rule.
fn is_plain(name: &str) -> bool {
    name.len() <= 256 && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

const PLAIN: &str = "Only alphanumeric characters, '-' and '_' are allowed";

/// Checks that the service's name can be inserted into a rule.
pub(super) fn validate_service_identity(
    ServiceIdentity { name, .. }: &ServiceIdentity,
    owner: &str,
) -> Result<(), ApiError> {
    match name.as_str() {
        "" => Err(ApiError::internal(format!("Service identity is missing the service name field on this {owner}"))),
        name if is_plain(name) => Ok(()),
        name => Err(ApiError::internal(format!("Service identity {name:?} has an invalid name. {PLAIN}"))),
    }
}

/// Checks that there is a datacenter, and that the node's name can be inserted into a rule.
fn validate_node_identity(NodeIdentity { name, datacenter }: &NodeIdentity, owner: &str) -> Result<(), ApiError> {
    match (name.as_str(), datacenter.as_str()) {
        ("", _) => Err(ApiError::internal(format!("Node identity is missing the node name field on this {owner}"))),
        (_, "") => Err(ApiError::internal(format!("Node identity is missing the datacenter field on this {owner}"))),
        // Node names may have dots.
        (name, _) if is_plain(&name.replace('.', "-")) => Ok(()),
        (name, _) => Err(ApiError::internal(format!("Node identity {name:?} has an invalid name. {PLAIN}"))),
    }
}

/// Checks that the template exists, and has a valid name if it takes one.
pub(super) fn validate_templated_policy(
    AclTemplatedPolicy { template, name, .. }: &AclTemplatedPolicy,
) -> Result<(), ApiError> {
    if template_rules(template, name).is_none() {
        return Err(ApiError::internal(format!("no such ACL templated policy with Name {template:?}")));
    }
    match takes_name(template) {
        true if name.is_empty() => Err(ApiError::internal(format!("templated policy {template:?} needs a name"))),
        true if !is_plain(&name.replace('.', "-")) => {
            Err(ApiError::internal(format!("templated policy {template:?} cannot have the name {name:?}. {PLAIN}")))
        }
        _ => Ok(()),
    }
}
