//! Decides what to write and what to delete. Pure.

use std::collections::BTreeMap;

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

/// The changes that make the cluster match the files.
#[derive(Default)]
pub(super) struct Plan<'o> {
    pub(super) steps: Vec<Step<'o>>,
    /// The number of declared objects that need no step.
    pub(super) unchanged: usize,
    /// A line for each object that stays although it differs from the files.
    pub(super) kept: Vec<String>,
    /// Each with its file and line.
    pub(super) errors: Vec<String>,
}

impl<'o> Plan<'o> {
    /// The steps for the objects that differ, each after those that it refers to.
    pub(super) fn of_writes(objects: &'o Objects) -> Self {
        let mut plan = Self::default();
        for kind in KINDS {
            for declared in objects.declared.values().filter(|declared| declared.object.kind == kind) {
                if let Err(problem) = plan.add_write(declared, objects) {
                    plan.errors.push(format!("{}: {}: {problem}", declared.place, declared.object));
                }
            }
        }
        plan
    }

    fn add_write(&mut self, declared: &'o DeclaredObject, objects: &'o Objects) -> Result<(), String> {
        let (object, former) = (&declared.object, objects.former(&declared.object));
        if let Some(StoredObject { owner: Owner::Fixed(reason), .. }) = former {
            return Err(format!("{reason}: remove the block"));
        }
        if former.is_some_and(|stored| stored.object == *object) {
            self.unchanged += 1;
            return Ok(());
        }
        let requests = (object.kind.write)(object, objects)?;
        match former {
            Some(stored) if let Some(reason) = temporary_reason(stored) => self.keep(object, &reason),
            Some(stored) => self.steps.push(Step { change: Change::Update(stored, declared), requests }),
            None => self.steps.push(Step { change: Change::Create(declared), requests }),
        }
        Ok(())
    }

    /// Adds the steps that delete the `surplus`, each before those that it refers to. `protected` has reasons to keep objects.
    pub(super) fn add_deletions(
        &mut self,
        objects: &'o Objects,
        surplus: &[&'o StoredObject],
        mut protected: BTreeMap<ObjectKey, String>,
    ) {
        let mut remaining: BTreeMap<_, _> = objects.stored.iter().map(|(key, it)| (key, &it.object)).collect();
        remaining.extend(objects.declared.iter().map(|(key, it)| (key, &it.object)));
        for kind in KINDS.into_iter().rev() {
            for stored in surplus.iter().filter(|stored| stored.object.kind == kind) {
                let key = stored.object.key();
                if let Some(reason) = protected.remove(&key).or_else(|| temporary_reason(stored)) {
                    self.keep(&stored.object, &reason);
                } else if let Some(deletion) = (kind.deletion)(stored) {
                    remaining.remove(&key);
                    self.steps.push(Step { change: Change::Delete(stored), requests: vec![deletion.request] });
                }
            }
            for user in remaining.values().filter(|object| object.kind == kind) {
                for used in (kind.uses)(user) {
                    protected.entry(used).or_insert_with(|| format!("{user} refers to it"));
                }
            }
        }
    }

    fn keep(&mut self, object: &Object, reason: &str) {
        self.kept.push(format!("Keep {object}: {reason}."));
    }
}

fn temporary_reason(stored: &StoredObject) -> Option<String> {
    stored.until.as_ref().map(|until| format!("a rule with -for is in force until {until}"))
}
