//! What sources and stores exchange.

use std::rc::Rc;

/// A service instance. Two are equal if the store needs no write to turn one into the other.
pub(super) trait RegistrarInstance: PartialEq {
    fn id(&self) -> &str;

    /// The name of its service.
    fn name(&self) -> &str;

    /// The ID of the cluster or the engine that it comes from. `None` if any registrar may adopt it.
    fn source(&self) -> Option<&str>;

    /// Describes the conflict that this instance of another `source` causes, if any. `is_desired`: its ID is needed.
    fn describe_conflict(&self, source: &str, is_desired: bool) -> Option<String>;
}

/// The instances of one container or one Kubernetes Service.
pub(super) struct InstanceGroup<I> {
    /// Identifies the group. The IDs of its instances begin with it, unless a user has chosen them.
    pub(super) id_prefix: String,
    /// `None` if they are unknown. Those that are registered then stay as they are.
    pub(super) instances: Option<Vec<I>>,
    /// A message for the operator.
    pub(super) problem: Option<String>,
}

/// A write to the store.
#[derive(Debug, PartialEq)]
pub(super) enum InstanceChange<I> {
    Register(Rc<I>),
    Remove(Rc<I>),
}

impl<I> InstanceChange<I> {
    pub(super) fn instance(&self) -> &I {
        let (Self::Register(instance) | Self::Remove(instance)) = self;
        instance
    }
}

/// Splits tags at commas. A comma that belongs to a tag is written `\,`.
pub(super) fn split_tags(listed: &str) -> Vec<String> {
    let mut tags = vec![String::new()];
    let mut characters = listed.chars().peekable();
    while let Some(character) = characters.next() {
        match (character, tags.last_mut()) {
            ('\\', Some(tag)) if characters.next_if_eq(&',').is_some() => tag.push(','),
            (',', _) => tags.push(String::new()),
            (character, Some(tag)) => tag.push(character),
            (_, None) => {}
        }
    }
    tags.iter().map(|tag| tag.trim().to_owned()).filter(|tag| !tag.is_empty()).collect()
}
