//! The part of an instance's metadata that a client gets in TXT records.
//!
//! Metadata may have passwords. The token of DNS lets a client resolve a service; whether it reads the metadata depends on
//! its permissions at the HTTP API.

use usher_catalog::ServiceInstance;

use super::{context::AnswerContext, read_scope::ReadScope, rendered::InstanceRendering, response::Answer};

impl AnswerContext<'_> {
    /// The strings of the instance's TXT record. With `is_mongodb` they are the options for MongoDB's drivers.
    pub(super) fn visible_txt<'r>(
        &self,
        rendering: &'r InstanceRendering,
        is_mongodb: bool,
        out: &mut Answer<'_>,
    ) -> &'r [u8] {
        let has_unpublished = rendering.txt() != rendering.published_txt();
        match self.config.policy.service_meta_txt {
            Some(false) => &[],
            _ if is_mongodb => rendering.mongodb_txt(),
            None if has_unpublished && !self.is_shown_by_api(&rendering.instance, out) => rendering.published_txt(),
            _ => rendering.txt(),
        }
    }

    fn is_shown_by_api(&self, instance: &ServiceInstance, out: &mut Answer<'_>) -> bool {
        let Some(authorizer) = self.api_authorizer else { return true };
        let remote = self.remote_datacenter().map(|name| authorizer.in_datacenter(name, self.own_catalog()));
        match remote.as_ref().unwrap_or(authorizer).read_scope() {
            // Without servers, the rest of the answer is better than none.
            ReadScope::NeedsSubscription(key) if self.in_own_datacenter().stale_seconds.is_none() => {
                out.need_permissions(key);
                false
            }
            scope => scope.may_read_service(&instance.service.name) && scope.may_read_node(&instance.node.name),
        }
    }
}
