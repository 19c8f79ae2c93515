//! Service types at the beginning of names: `_web._tcp`, and subtypes as `_eu._sub._web._tcp` (RFC 6763 sections 7, 7.1).

use usher_model::discoverability::MAX_SERVICE_DOTS;

use crate::wire::name::split_label;

/// Whether the name begins with a service type: `_web._tcp`.
pub(super) fn is_type(labels: &[u8]) -> bool {
    let has_underscore = |labels: &[u8]| labels.get(1) == Some(&b'_');
    // The name of the service may have dots.
    let mut later = (1..=MAX_SERVICE_DOTS + 1).map(|count| labels_after(labels, count));
    has_underscore(labels) && later.any(has_underscore) || is_subtype(labels)
}

/// Whether the name is `<subtype>._sub.<type>`.
pub(super) fn is_subtype(labels: &[u8]) -> bool {
    labels_after(labels, 1).get(..5).is_some_and(|label| label.eq_ignore_ascii_case(b"\x04_sub"))
}

/// The labels after the first `count`; none if there are fewer.
pub(super) fn labels_after(labels: &[u8], count: usize) -> &[u8] {
    (0..count).fold(labels, |rest, _| split_label(rest).1)
}
