//! Names of a service's instances in DNS-SD: one label of any text (RFC 6763 4.1.1).
//!
//! The label is the instance's id. Ids are unique only on their node, so if several instances share one, it is
//! `<id>@<node>`. Both forms are always found, so that a name saved by a client stays valid.

use usher_catalog::ServiceInstance;
use usher_invariant::DebugUnwrap as _;

use super::rendered::record_key;
use crate::wire::{MAX_LABEL, suffix_table::hash_name};

/// Bytes that replace the end of a text too long for a label: `~` and a hash of the whole text.
const HASH: usize = 9;

/// Both labels of an instance.
#[derive(Debug)]
pub(super) struct InstanceLabels {
    pub(super) id: InstanceLabel,
    pub(super) with_node: InstanceLabel,
}

#[derive(Debug)]
pub(super) struct InstanceLabel {
    /// After its length byte.
    pub(super) wire: Box<[u8]>,
    pub(super) key: u32,
}

impl InstanceLabel {
    fn new(text: &str) -> Self {
        let wire = label(text);
        Self { key: folded_key(wire.get(1..).debug_unwrap()), wire }
    }

    pub(super) fn text(&self) -> &[u8] {
        self.wire.get(1..).debug_unwrap()
    }

    pub(super) fn is(&self, name: &[u8]) -> bool {
        self.text().eq_ignore_ascii_case(name)
    }
}

impl InstanceLabels {
    pub(super) fn of(instance: &ServiceInstance) -> Self {
        let id = &instance.service.id;
        Self { id: InstanceLabel::new(id), with_node: InstanceLabel::new(&format!("{id}@{}", instance.node.name)) }
    }

    /// Without their length bytes.
    pub(super) fn texts(&self) -> [&[u8]; 2] {
        [self.id.text(), self.with_node.text()]
    }

    pub(super) fn keys(&self) -> [u32; 2] {
        [self.id.key, self.with_node.key]
    }

    pub(super) fn has(&self, name: &[u8]) -> bool {
        self.id.is(name) || self.with_node.is(name)
    }
}

/// Whether `name` is a label of the instance, ignoring case.
pub(crate) fn matches_label(instance: &ServiceInstance, name: &[u8]) -> bool {
    InstanceLabels::of(instance).has(name)
}

/// The key of a label, whatever its case.
pub(super) fn folded_key(text: &[u8]) -> u32 {
    let mut folded = [0; MAX_LABEL];
    folded.iter_mut().zip(text).for_each(|(slot, byte)| *slot = byte.to_ascii_lowercase());
    record_key(folded.as_slice()) as u32
}

/// The text as a label after its length byte. Control characters are not allowed, and become spaces.
fn label(text: &str) -> Box<[u8]> {
    let text = text.replace(char::is_control, " ");
    let short = if text.len() <= MAX_LABEL {
        text
    } else {
        let head = text.get(..text.floor_char_boundary(MAX_LABEL - HASH)).debug_unwrap();
        format!("{head}~{:08x}", hash_name(text.as_bytes()))
    };
    let length = u8::try_from(short.len()).debug_unwrap();
    [&[length], short.as_bytes()].concat().into()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use usher_catalog::{
        CatalogState, ChangeSet,
        command::{Command, Registration},
    };
    use usher_model::{Check, HealthStatus, Service};

    use super::*;
    use crate::answer::{
        address_style::{AddressStyle, InstanceOrigin},
        rendered_service::RenderedService,
    };

    /// The service with these instances, given by node and id. Those on the node `down` are critical.
    fn service(instances: &[(&str, &str)]) -> RenderedService {
        let mut state = CatalogState::default();
        for (index, (node, id)) in (1..).zip(instances) {
            let service = Service { id: (*id).into(), name: "s".into(), ..Service::default() };
            let node_registration =
                Registration { node: (*node).into(), address: "10.0.0.1".into(), ..Registration::default() };
            let status = if *node == "down" { HealthStatus::Critical } else { HealthStatus::Passing };
            let checks = vec![Check { node: (*node).into(), id: "host".into(), status, ..Check::default() }];
            let registration =
                Registration { datacenter: "dc1".into(), service: Some(service), checks, ..node_registration };
            state.apply(index, Command::Register(registration), &mut ChangeSet::default()).unwrap();
        }
        let style = AddressStyle { origin: InstanceOrigin::Local, resolves_node_names: true };
        RenderedService::new(state.stored_service("s").unwrap(), style)
    }

    fn shown_labels(instances: &[(&str, &str)]) -> Vec<String> {
        let service = service(instances);
        let shown = service.iter().filter_map(|instance| service.shown_label(instance));
        shown.map(|label| String::from_utf8(label[1..].to_vec()).unwrap()).collect()
    }

    #[test]
    fn shared_ids_get_the_node_name() {
        assert_eq!(shown_labels(&[("n1", "a"), ("n2", "b")]), ["a", "b"]);
        assert_eq!(shown_labels(&[("n1", "a"), ("n2", "A"), ("n2", "b")]), ["a@n1", "A@n2", "b"]);
        assert_eq!(
            shown_labels(&[("n1", "a"), ("n2", "a"), ("n3", "a@n1")]),
            ["a@n1", "a@n2"],
            "nothing is told twice"
        );
        assert_eq!(shown_labels(&[("n1", "a.b c\n")]), ["a.b c "]);
        let service = service(&[("n1", "a"), ("n2", "a")]);
        let indexes = |name: &str| Vec::from_iter(service.instances_named(name.as_bytes()).map(|(it, _)| it.index));
        let found = ["A", "a@N2", "a@n", ""].map(indexes);
        assert_eq!(found, [vec![0, 1], vec![1], vec![], vec![]]);
    }

    #[test]
    fn of_equal_labels_a_healthy_instance_is_shown() {
        let service = service(&[("down", "a"), ("n1", "a"), ("n2", "a@down")]);
        let shown = service.iter().filter(|instance| service.shown_label(*instance).is_some());
        assert_eq!(Vec::from_iter(shown.map(|it| it.instance.node.name.to_string())), ["n1", "n2"]);
    }

    #[test]
    fn long_ids_are_shortened_and_stay_distinct() {
        let long = "_nomad-task-5a8b1c2d-1234-5678-9abc-def012345678-group-api-web-";
        let shown = shown_labels(&[("n1", &format!("{long}http")), ("n1", &format!("{long}grpc"))]);
        assert!(shown.iter().all(|label| label.len() == MAX_LABEL && label.starts_with(&long[..50])), "{shown:?}");
        assert_ne!(shown[0], shown[1]);
    }

    proptest! {
        #[test]
        fn any_text_becomes_a_valid_label(text in "\\PC{0,40}|.{0,80}") {
            let label = label(&text);
            prop_assert!(label.len() - 1 <= MAX_LABEL && usize::from(label[0]) == label.len() - 1);
            prop_assert!(!String::from_utf8(label[1..].to_vec()).unwrap().contains(char::is_control));
        }
    }
}
