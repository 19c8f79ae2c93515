//! Refuses registrations that would take a check away from something that their token may not write. Its program would go
//! on to report to the check, and nobody would hear that it has ended.

use usher_catalog::authz::{Authorizer, EntryPoint, NeedsSubscription};
use usher_model::{
    Check, CheckId,
    permission::{Permission, PermissionDenied, Resource},
};

use super::{LocalRegistry, registrations::SyncTarget};

impl LocalRegistry {
    /// Passes if `token` may replace the checks with these ids by checks of `owner`. Without access control,
    /// anybody may.
    pub(crate) async fn authorize_takeover(
        &self,
        checks: &[CheckId],
        owner: &SyncTarget,
        token: &str,
    ) -> Result<(), PermissionDenied> {
        let registrations = self.registrations();
        let taken = checks.iter().filter_map(|key| registrations.check(key)).filter(|check| match owner {
            SyncTarget::Service(service) => check.service_id != *service,
            SyncTarget::Node | SyncTarget::Check(_) => !check.service_id.is_empty(),
        });
        let taken: Vec<_> = taken.collect();
        if taken.is_empty() {
            return Ok(());
        }
        if self.acl_resolver.settings().enabled {
            let authorizer = self.resolve_token(token).await;
            taken.iter().try_for_each(|check| self.authorize_removal(&authorizer, check))?;
        }
        for check in taken {
            let from = if check.service_id.is_empty() { "the node" } else { &check.service_id };
            tracing::warn!(
                target: "agent",
                "A check has moved from {from} to another registration: check={}",
                check.id
            );
        }
        Ok(())
    }

    fn authorize_removal(&self, authorizer: &Authorizer, check: &Check) -> Result<(), PermissionDenied> {
        let (resource, owner) = match check.service_id.as_str() {
            "" => (Resource::Node, self.node_name()),
            _ => (Resource::Service, check.service_name.to_string()),
        };
        authorizer.require(&Permission::write(resource, &owner)).map_err(|denied| {
            PermissionDenied::with_reason(&format!("the check ID {:?} is in use by {owner:?}: {denied}", check.id))
        })
    }

    /// Resolves a token to its permissions. A client agent may have to ask a server.
    async fn resolve_token(&self, token: &str) -> Authorizer {
        let resolve = || self.acl_resolver.resolve_token(&self.catalog.load(), token, EntryPoint::Http);
        let needed = match resolve() {
            Ok(authorizer) => return authorizer,
            Err(NeedsSubscription(key)) => key,
        };
        // Keeps what was fetched until it is read.
        let _pin = match &self.source {
            Some(source) => source.subscribe(needed).await.ok(),
            None => None,
        };
        resolve().unwrap_or_else(|_| self.acl_resolver.resolve_token_offline(token, EntryPoint::Http))
    }
}
