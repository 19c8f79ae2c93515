//! Names of a service's instances in DNS-SD: one label of any text (RFC 6763 4.1.1).
//!
//! The label is the instance's id. Ids are unique only on their node, so if several instances share one, it is
//! `<id>@<node>`. Both forms are always found, so that a name saved by a client stays valid.

use std::collections::{HashMap, HashSet};

use usher_catalog::ServiceInstance;
use usher_invariant::DebugUnwrap as _;
use usher_model::HealthStatus;

use crate::wire::{MAX_LABEL, suffix_table::hash_name};

/// Bytes that replace the end of a text too long for a label: `~` and a hash of the whole text.
const HASH: usize = 9;

/// The labels of a service's instances, each after its length byte.
#[derive(Debug)]
pub(super) struct InstanceLabels {
    by_index: Box<[InstanceLabel]>,
    /// Both labels of each instance, with its index, sorted without regard to case.
    sorted: Box<[(u32, LabelForm)]>,
}

#[derive(Debug)]
struct InstanceLabel {
    id: Box<[u8]>,
    full: Box<[u8]>,
    is_critical: bool,
    /// The form used in answers; `None` if another instance has the same label.
    shown_form: Option<LabelForm>,
}

impl InstanceLabel {
    fn new(instance: &ServiceInstance) -> Self {
        let id = &instance.service.id;
        Self {
            id: label(id),
            full: label(&format!("{id}@{}", instance.node.name)),
            is_critical: instance.status == HealthStatus::Critical,
            shown_form: None,
        }
    }

    fn in_form(&self, form: LabelForm) -> &[u8] {
        match form {
            LabelForm::Id => &self.id,
            LabelForm::IdWithNode => &self.full,
        }
    }

    fn matches(&self, name: &[u8]) -> bool {
        let is_same = |label: &[u8]| label.get(1..).is_some_and(|own| own.eq_ignore_ascii_case(name));
        is_same(&self.id) || is_same(&self.full)
    }
}

/// Whether `name` is a label of the instance, ignoring case.
pub(crate) fn matches_label(instance: &ServiceInstance, name: &[u8]) -> bool {
    InstanceLabel::new(instance).matches(name)
}

/// Both labels of an instance, without their length bytes.
pub(super) fn labels_of(instance: &ServiceInstance) -> [Vec<u8>; 2] {
    let InstanceLabel { id, full, .. } = InstanceLabel::new(instance);
    [id, full].map(|label| label.get(1..).debug_unwrap().to_vec())
}

#[derive(Clone, Copy, Debug)]
enum LabelForm {
    Id,
    IdWithNode,
}

impl InstanceLabels {
    /// Builds the labels of all instances of a service.
    pub(super) fn new<'i>(instances: impl Iterator<Item = &'i ServiceInstance>) -> Self {
        let mut list: Box<[InstanceLabel]> = instances.map(InstanceLabel::new).collect();
        let mut ids: HashMap<Vec<u8>, usize> = HashMap::new();
        for labels in &list {
            *ids.entry(labels.id.to_ascii_lowercase()).or_default() += 1;
        }
        let mut used = HashSet::new();
        let (critical, others): (Vec<_>, Vec<_>) = list.iter_mut().partition(|labels| labels.is_critical);
        // Of equal labels, one that may be returned is shown.
        for labels in others.into_iter().chain(critical) {
            let is_unique = ids.get(&labels.id.to_ascii_lowercase()) == Some(&1);
            let (form, label) =
                if is_unique { (LabelForm::Id, &labels.id) } else { (LabelForm::IdWithNode, &labels.full) };
            labels.shown_form = used.insert(label.to_ascii_lowercase()).then_some(form);
        }
        let forms = (0..).zip(&list).flat_map(|(index, _)| [(index, LabelForm::Id), (index, LabelForm::IdWithNode)]);
        let mut sorted: Box<[_]> = forms.collect();
        sorted.sort_unstable_by(|one, other| {
            folded(text_of(&list, *one)).cmp(folded(text_of(&list, *other))).then(one.0.cmp(&other.0))
        });
        Self { by_index: list, sorted }
    }

    /// The indexes of the instances that have the label `name`, in order.
    pub(super) fn instances_with<'s>(&'s self, name: &'s [u8]) -> impl Iterator<Item = u32> + Clone + 's {
        self.entries_with(name).map(|(index, _)| *index)
    }

    fn entries_with(&self, name: &[u8]) -> std::slice::Iter<'_, (u32, LabelForm)> {
        let order = |entry: &(u32, LabelForm)| folded(text_of(&self.by_index, *entry)).cmp(folded(name));
        let first = self.sorted.partition_point(|entry| order(entry).is_lt());
        let end = self.sorted.partition_point(|entry| order(entry).is_le());
        self.sorted.get(first..end).debug_unwrap().iter()
    }

    /// The label with its node of the first instance that has the label `name`, without its length byte.
    pub(super) fn full_label_of_first(&self, name: &[u8]) -> Option<&[u8]> {
        Some(text_of(&self.by_index, (self.entries_with(name).next()?.0, LabelForm::IdWithNode)))
    }

    /// The label `name` as answers spell it, after its length byte; `None` if they have it for no instance.
    pub(super) fn shown_spelling(&self, name: &[u8]) -> Option<&[u8]> {
        let mut shown = self.entries_with(name).filter_map(|(index, _)| self.shown(*index));
        shown.find(|label| label.get(1..).is_some_and(|text| text.eq_ignore_ascii_case(name)))
    }

    /// The label in answers of the instance at `index`.
    pub(super) fn shown(&self, index: u32) -> Option<&[u8]> {
        let labels = self.by_index.get(index as usize)?;
        Some(labels.in_form(labels.shown_form?)).filter(|label| label.len() > 1)
    }
}

/// A label without its length byte.
fn text_of(list: &[InstanceLabel], (index, form): (u32, LabelForm)) -> &[u8] {
    list.get(index as usize).and_then(|labels| labels.in_form(form).get(1..)).debug_unwrap()
}

fn folded(text: &[u8]) -> impl Iterator<Item = u8> {
    text.iter().map(u8::to_ascii_lowercase)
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
    use std::sync::Arc;

    use proptest::prelude::*;
    use usher_catalog::{
        CatalogState, ChangeSet,
        command::{Command, Registration},
    };
    use usher_model::Service;

    use super::*;

    /// The instances of one service, given by node and id, and their labels.
    fn labels(instances: &[(&str, &str)]) -> (Vec<Arc<ServiceInstance>>, InstanceLabels) {
        let mut state = CatalogState::default();
        for (index, (node, id)) in (1..).zip(instances) {
            let service = Service { id: (*id).into(), name: "s".into(), ..Service::default() };
            let node_registration =
                Registration { node: (*node).into(), address: "10.0.0.1".into(), ..Registration::default() };
            let registration = Registration { datacenter: "dc1".into(), service: Some(service), ..node_registration };
            state.apply(index, Command::Register(registration), &mut ChangeSet::default()).unwrap();
        }
        let instances = state.stored_service("s").unwrap().instances.iter().cloned().collect::<Vec<_>>();
        let labels = InstanceLabels::new(instances.iter().map(|instance| &**instance));
        (instances, labels)
    }

    fn shown_labels(instances: &[(&str, &str)]) -> Vec<String> {
        let (instances, labels) = labels(instances);
        let shown = (0..).zip(&instances).filter_map(|(index, _)| labels.shown(index));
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
        let (_, labels) = labels(&[("n1", "a"), ("n2", "a")]);
        let found = ["A", "a@N2", "a@n", ""].map(|name| Vec::from_iter(labels.instances_with(name.as_bytes())));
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
