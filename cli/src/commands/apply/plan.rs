//! Decides what to write and what to delete. Pure.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    kinds::KINDS,
    object::{DeclaredObject, Object, ObjectKey, Objects, Owner, Request, StoredObject},
};

pub(super) enum Change<'o> {
    Create(&'o DeclaredObject),
    Update(&'o StoredObject, &'o DeclaredObject),
    Delete(&'o StoredObject),
}

impl Change<'_> {
    /// The beginning of the message for a request that fails.
    pub(super) fn failure(&self) -> String {
        match self {
            Self::Create(new) | Self::Update(_, new) => format!("{}: Error writing {}", new.place, new.object),
            Self::Delete(old) => format!("Error deleting {}", old.object),
        }
    }
}

/// A change with the requests that make it.
pub(super) struct Step<'o> {
    pub(super) change: Change<'o>,
    pub(super) requests: Vec<Request>,
}

/// The steps for the objects that differ, each after those that it refers to, and the errors of those that are invalid.
pub(super) fn writes(objects: &Objects) -> (Vec<Step<'_>>, Vec<String>) {
    let (mut steps, mut errors) = (Vec::new(), Vec::new());
    for kind in KINDS {
        for declared in objects.declared.values().filter(|declared| declared.object.kind == kind) {
            match write(declared, objects) {
                Ok(step) => steps.extend(step),
                Err(problem) => errors.push(format!("{}: {}: {problem}", declared.place, declared.object)),
            }
        }
    }
    (steps, errors)
}

fn write<'o>(declared: &'o DeclaredObject, objects: &'o Objects) -> Result<Option<Step<'o>>, String> {
    let object = &declared.object;
    let change = match objects.former(object) {
        Some(StoredObject { owner: Owner::Fixed(reason), .. }) => return Err(format!("{reason}: remove the block")),
        Some(stored) if stored.object == *object => return Ok(None),
        Some(stored) => Change::Update(stored, declared),
        None => Change::Create(declared),
    };
    Ok(Some(Step { change, requests: (object.kind.write)(object, objects)? }))
}

/// The steps that delete the `surplus`, each before those that it refers to, and a line for each object that has to stay.
pub(super) fn deletions<'o>(
    objects: &'o Objects,
    surplus: &[&'o StoredObject],
    own_rights: &BTreeSet<ObjectKey>,
) -> (Vec<Step<'o>>, Vec<String>) {
    let (mut steps, mut kept) = (Vec::new(), Vec::new());
    let mut remaining: BTreeMap<&ObjectKey, &Object> =
        objects.stored.iter().map(|(key, it)| (key, &it.object)).collect();
    remaining.extend(objects.declared.iter().map(|(key, it)| (key, &it.object)));
    let mut users: BTreeMap<ObjectKey, &Object> = BTreeMap::new();
    for kind in KINDS.into_iter().rev() {
        for stored in surplus.iter().filter(|stored| stored.object.kind == kind) {
            let (object, key) = (&stored.object, stored.object.key());
            if own_rights.contains(&key) {
                kept.push(format!("Keep {object}: the token of this command has its rights from it."));
            } else if let Some(user) = users.get(&key) {
                kept.push(format!("Keep {object}: {user} refers to it."));
            } else if let Some(deletion) = (kind.deletion)(stored) {
                remaining.remove(&key);
                steps.push(Step { change: Change::Delete(stored), requests: vec![deletion.request] });
            }
        }
        for user in remaining.values().filter(|object| object.kind == kind) {
            users.extend((kind.uses)(user).into_iter().map(|used| (used, *user)));
        }
    }
    (steps, kept)
}
