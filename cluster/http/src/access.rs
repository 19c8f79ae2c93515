//! Permissions granted to a request. They are checked again after each wait and while a response is streamed, because
//! they may be revoked meanwhile.

use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::time::timeout;
use usher_catalog::{
    CatalogState, Topic,
    authz::{Authorizer, EntryPoint},
};
use usher_cluster::agent::Agent;
use usher_model::permission::{AccessLevel, Permission, PermissionDenied, Resource};
use usher_telemetry::audit::AuditCaller;

/// Maximum time between two checks of a stream's caller. Changes of access control cause one at once, but tokens also
/// expire, and a client agent does not see every change.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// Objects that an event of the audit log names, and the length of each.
const MAX_OBJECTS: usize = 128;
const MAX_OBJECT_CHARS: usize = 512;

/// The permissions that a request needed so far.
pub struct GrantedAccess {
    agent: Agent,
    authorizer: Authorizer,
    entry_point: EntryPoint,
    permissions: Mutex<Vec<GrantedPermission>>,
    /// The token that a login of this request is for.
    login: OnceLock<AuditCaller>,
    /// The objects that the request changes, and the number of further ones.
    objects: Mutex<(Vec<String>, usize)>,
}

/// An owned [`Permission`].
struct GrantedPermission {
    resource: Resource,
    access: AccessLevel,
    name: Box<str>,
}

impl GrantedPermission {
    fn as_permission(&self) -> Permission<'_> {
        Permission::new(self.resource, self.access, &self.name)
    }
}

impl GrantedAccess {
    /// Access of a caller that was resolved for this entry point. No permission is granted yet.
    pub fn new(agent: Agent, authorizer: Authorizer, entry_point: EntryPoint) -> Arc<Self> {
        let (permissions, objects) = Default::default();
        Arc::new(Self { agent, authorizer, entry_point, permissions, login: OnceLock::new(), objects })
    }

    /// Passes if the caller has the permission, which is then checked again after each wait.
    pub fn require(&self, permission: &Permission<'_>) -> Result<(), PermissionDenied> {
        self.authorizer.require(permission)?;
        let Permission { resource, access, name, .. } = *permission;
        self.permissions.lock().push(GrantedPermission { resource, access, name: name.into() });
        Ok(())
    }

    /// Resolves the token again, and passes if it still has every permission granted so far. Afterwards results are
    /// filtered by the new permissions.
    pub async fn verify(&self) -> Result<(), PermissionDenied> {
        if !self.authorizer.settings().enabled {
            return Ok(());
        }
        // A client agent may have dropped the token's permissions meanwhile; this subscribes to them again.
        let current = self.agent.resolve_token(self.authorizer.secret(), self.entry_point).await;
        self.authorizer.refresh(&self.agent.catalog().load());
        self.require_all(&current)
    }

    /// Like [`Self::verify`], by the version of the catalog that the response is read from.
    pub fn verify_in(&self, state: &CatalogState) -> Result<(), PermissionDenied> {
        self.authorizer.refresh(state);
        self.require_all(&self.authorizer)
    }

    fn require_all(&self, current: &Authorizer) -> Result<(), PermissionDenied> {
        current.require_known_token()?;
        self.permissions.lock().iter().try_for_each(|granted| current.require(&granted.as_permission()))
    }

    /// Sets the token that the request logs in with, for the audit log.
    pub fn log_in(&self, caller: AuditCaller) {
        // A request logs in once.
        let _first = self.login.set(caller);
    }

    /// The caller's token, for the audit log.
    pub fn caller(&self) -> Option<AuditCaller> {
        let from_rules = || {
            let rules = self.authorizer.compiled_rules()?;
            let token = rules.token_rules();
            Some(AuditCaller {
                accessor: token.accessor,
                description: token.description.clone(),
                created: token.created,
            })
        };
        self.login.get().cloned().or_else(from_rules)
    }

    /// The public ID of the caller's token, if that is known.
    pub(crate) fn accessor(&self) -> Option<uuid::Uuid> {
        self.authorizer.accessor()
    }

    /// Notes for the audit log what the request changes.
    pub fn name_object(&self, object: impl std::fmt::Display) {
        let object: String = object.to_string().chars().take(MAX_OBJECT_CHARS).collect();
        let (named, others) = &mut *self.objects.lock();
        if named.len() >= MAX_OBJECTS {
            *others += 1;
        } else if !named.contains(&object) {
            named.push(object);
        }
    }

    pub(crate) fn objects(&self) -> Vec<String> {
        let (named, others) = &*self.objects.lock();
        named.iter().cloned().chain((*others > 0).then(|| format!("and {others} more"))).collect()
    }

    /// The permissions granted so far, for the audit log.
    pub fn permissions(&self) -> Vec<String> {
        self.permissions.lock().iter().map(|granted| granted.as_permission().to_string()).collect()
    }

    /// Waits until the token is gone or has lost a permission.
    pub async fn revoked(&self) {
        if !self.authorizer.settings().enabled {
            return std::future::pending().await;
        }
        loop {
            let mut changes = self.agent.catalog().watch(Topic::Acl);
            if self.verify().await.is_err() {
                return;
            }
            let _ = timeout(RECHECK_INTERVAL, changes.changed()).await;
        }
    }
}
