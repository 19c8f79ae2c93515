//! The part of an instance's metadata that TXT records have. Metadata may have passwords, so by default that is only what
//! the instance has published.

use super::{context::AnswerContext, rendered::InstanceRendering};

impl AnswerContext<'_> {
    /// The strings of the instance's TXT record. With `is_mongodb` they are the options for MongoDB's drivers.
    pub(super) fn visible_txt<'r>(&self, rendering: &'r InstanceRendering, is_mongodb: bool) -> &'r [u8] {
        match self.config.policy.service_meta_txt {
            Some(false) => &[],
            _ if is_mongodb => rendering.mongodb_txt(),
            None => rendering.published_txt(),
            Some(true) => rendering.txt(),
        }
    }
}
