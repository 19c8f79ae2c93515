//! Selection of the instances that are in service, and so get new clients.
//!
//! Of the healthy instances that a request selects, those with the best [`InstanceReadiness`] are in service. A failover goes
//! to a datacenter with a better one. So the last instances of a name stay in service, whatever their state.

use std::time::Duration;

use crate::entry::ServiceInstance;

/// Maximum wait for data that would only improve a usable answer, such as the instances that may replace draining ones.
pub const MAX_OPTIONAL_WAIT: Duration = Duration::from_millis(500);

/// How fit an instance is for new clients, apart from its health. The best is the lowest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum InstanceReadiness {
    Ready,
    Draining,
    /// The lookup of its host name has failed. Only DNS finds this and the next one.
    LookupFailed,
    /// Its host name does not exist.
    NoSuchHost,
}

impl InstanceReadiness {
    pub fn of(instance: &ServiceInstance) -> Self {
        if instance.service.draining { Self::Draining } else { Self::Ready }
    }

    /// The readiness of those in service among these healthy instances.
    pub fn best<'i>(healthy: impl IntoIterator<Item = &'i ServiceInstance>) -> Option<Self> {
        let mut all = healthy.into_iter().map(Self::of).peekable();
        let first = *all.peek()?;
        Some(all.find(|readiness| *readiness == Self::Ready).unwrap_or(first))
    }

    /// Whether others take its clients. `best` is the readiness of the instances in service.
    pub fn is_replaced(self, best: Option<Self>) -> bool {
        best.is_some_and(|best| best < self)
    }

    /// Whether a failover prefers it to `other`, which is `None` for a datacenter without a healthy instance.
    pub fn is_better_than(self, other: Option<Self>) -> bool {
        other.is_none_or(|other| self < other)
    }
}

/// Keeps those of the healthy instances that are in service. Returns their readiness.
pub fn retain_in_service(healthy: &mut Vec<impl AsRef<ServiceInstance>>) -> Option<InstanceReadiness> {
    let best = InstanceReadiness::best(healthy.iter().map(AsRef::as_ref));
    healthy.retain(|instance| !InstanceReadiness::of(instance.as_ref()).is_replaced(best));
    best
}
