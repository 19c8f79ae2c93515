//! Summary of an agent's security settings for other members. Gossip carries it as opaque data.

use std::{fmt, sync::Arc};

type Describe = dyn Fn() -> Vec<u8> + Send + Sync;

/// Describes this agent's security settings. Tells nothing by default.
#[derive(Clone, Default)]
pub struct SecurityReporter(Option<Arc<Describe>>);

impl SecurityReporter {
    /// A reporter that calls `describe` for each request.
    pub fn new(describe: impl Fn() -> Vec<u8> + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(describe)))
    }

    pub(super) fn describe(&self) -> Vec<u8> {
        self.0.as_ref().map_or_default(|describe| describe())
    }
}

impl fmt::Debug for SecurityReporter {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("SecurityReporter").field(&self.0.is_some()).finish()
    }
}
