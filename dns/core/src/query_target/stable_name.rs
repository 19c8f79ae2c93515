//! Parses the labels before the keyword `instance`.

/// A name of registered instances, whatever their health.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StableName<'q> {
    /// Lower case.
    pub service: &'q str,
    pub selector: StableSelector<'q>,
}

/// The instances of a service that a stable name stands for. Texts are in lower case.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StableSelector<'q> {
    All,
    /// Those with this [label](usher_catalog::ServiceInstance::stable_label).
    Label(&'q str),
    /// `_NAME._tcp`: those with a port of this name, or else those with this tag.
    PortOrTag(&'q str),
    /// `_tcp` or `_udp` alone, an empty non-terminal.
    Protocol,
}

impl<'q> StableName<'q> {
    /// `a.b` is read as the label `a` of the service `b`. Only the catalog tells whether it is the service `a.b`.
    pub(super) fn new(labels: &'q str) -> Self {
        let is_protocol = |label| matches!(label, "_tcp" | "_udp");
        let Some((first, rest)) = labels.split_once('.') else {
            return Self { service: labels, selector: StableSelector::All };
        };
        match (first.strip_prefix('_'), rest.split_once('.')) {
            (Some(name), Some((protocol, service))) if is_protocol(protocol) => {
                Self { service, selector: StableSelector::PortOrTag(name) }
            }
            _ if is_protocol(first) => Self { service: rest, selector: StableSelector::Protocol },
            _ => Self { service: rest, selector: StableSelector::Label(first) },
        }
    }
}
