//! Names of a service's instances in DNS-SD: one label of any text (RFC 6763 4.1.1).
//!
//! The label is the instance's id. Ids are unique only on their node, so if several instances share one, it is
//! `<id>@<node>`. Both forms are always found, so that a name saved by a client stays valid.

use usher_catalog::ServiceInstance;
use usher_invariant::DebugUnwrap as _;

use super::rendered_service::{KeyedLocation, RenderedInstance, RenderedService, short_key};
use crate::wire::{MAX_LABEL, suffix_table::hash_name};

/// Bytes that replace the end of a text too long for a label: `~` and a hash of the whole text.
const HASH: usize = 9;

/// Both labels of an instance.
#[derive(Debug)]
pub(super) struct InstanceLabels {
    id: InstanceLabel,
    with_node: InstanceLabel,
}

#[derive(Debug)]
struct InstanceLabel {
    /// After its length byte.
    wire: Box<[u8]>,
    key: u32,
}

impl InstanceLabel {
    fn new(text: &str) -> Self {
        let wire = label(text);
        Self { key: folded_key(wire.get(1..).debug_unwrap()), wire }
    }

    fn text(&self) -> &[u8] {
        self.wire.get(1..).debug_unwrap()
    }

    fn is(&self, name: &[u8]) -> bool {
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

    fn has(&self, name: &[u8]) -> bool {
        self.id.is(name) || self.with_node.is(name)
    }
}

/// Whether `name` is a label of the instance, ignoring case.
pub(crate) fn matches_label(instance: &ServiceInstance, name: &[u8]) -> bool {
    InstanceLabels::of(instance).has(name)
}

/// The key of a label, whatever its case.
fn folded_key(text: &[u8]) -> u32 {
    short_key(text.to_ascii_lowercase())
}

/// An instance with its labels.
type LabelledInstance<'s> = (RenderedInstance<'s>, &'s InstanceLabels);

impl RenderedService {
    /// The instances that have the label `name`, in the catalog's order.
    pub(super) fn instances_named<'s>(&'s self, name: &[u8]) -> impl Iterator<Item = LabelledInstance<'s>> {
        self.instances_with_key(folded_key(name)).filter(|(_, labels)| labels.has(name))
    }

    /// The label that answers have for an instance, after its length byte; `None` if it stands for another instance.
    pub(super) fn shown_label(&self, instance: RenderedInstance<'_>) -> Option<&[u8]> {
        let own = self.preferred_label(self.dns_sd_labels(instance.location)?);
        let rivals = self.instances_with_key(own.key).filter(|(_, labels)| self.preferred_label(labels).is(own.text()));
        // Of equal labels, one that may be returned is shown.
        let (first, _) = rivals.min_by_key(|(rival, _)| rival.is_critical)?;
        (first.location == instance.location && !own.text().is_empty()).then_some(&own.wire)
    }

    /// The ID, unless several instances have it.
    fn preferred_label<'l>(&self, labels: &'l InstanceLabels) -> &'l InstanceLabel {
        let mut with_id = self.instances_with_key(labels.id.key).filter(|(_, other)| other.id.is(labels.id.text()));
        if with_id.nth(1).is_none() { &labels.id } else { &labels.with_node }
    }

    fn instances_with_key(&self, wanted: u32) -> impl Iterator<Item = LabelledInstance<'_>> {
        let sorted: &[KeyedLocation] = self.dns_sd_keys();
        let first = sorted.partition_point(|(key, _)| *key < wanted);
        let with_key = sorted.iter().skip(first).take_while(move |(key, _)| *key == wanted);
        with_key.filter_map(|&(_, location)| self.get(location).zip(self.dns_sd_labels(location)))
    }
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
    use usher_model::Service;

    use super::*;
    use crate::answer::address_style::{AddressStyle, InstanceOrigin};

    /// The service with these instances, given by node and id.
    fn service(instances: &[(&str, &str)]) -> RenderedService {
        let mut state = CatalogState::default();
        for (index, (node, id)) in (1..).zip(instances) {
            let service = Service { id: (*id).into(), name: "s".into(), ..Service::default() };
            let node_registration =
                Registration { node: (*node).into(), address: "10.0.0.1".into(), ..Registration::default() };
            let registration = Registration { datacenter: "dc1".into(), service: Some(service), ..node_registration };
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
