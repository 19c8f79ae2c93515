//! JSON view of a catalog check's definition: the target and timing given at its registration. Pure.

use serde::{Serialize, Serializer};
use usher_model::{check::CheckDefinition, definition::check_to_json};
use usher_syntax::duration;

/// A check definition without its unset fields.
pub struct CheckDefinitionView<'a>(pub(super) &'a CheckDefinition);

impl Serialize for CheckDefinitionView<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let definition = self.0;
        let times = [
            ("Interval", definition.interval_ns),
            ("Timeout", definition.timeout_ns),
            ("DeregisterCriticalServiceAfter", definition.deregister_critical_service_after_ns),
        ];
        let times = times.into_iter().filter(|(_, nanoseconds)| *nanoseconds != 0);
        let text = |nanoseconds| duration::format(duration::from_nanos(nanoseconds)).into();
        let times = times.map(|(name, nanoseconds)| (name.to_owned(), text(nanoseconds)));
        let target = definition.target.as_deref().map_or_default(check_to_json);
        serializer.collect_map(times.chain(target))
    }
}
