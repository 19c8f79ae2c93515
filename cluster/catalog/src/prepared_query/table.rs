//! The table of prepared queries, with its lookup keys.

use std::sync::Arc;

use imbl::{HashMap, OrdMap, OrdSet};
use usher_model::{AnyCase, FoldedName, fold_case};
use usher_syntax::filter::CompiledPattern;
use uuid::Uuid;

use super::{PreparedQuery, TemplateError, template};
use crate::name_ancestors::NameAncestors;

/// All prepared queries. A clone shares everything.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct PreparedQueryTable {
    all: OrdMap<Uuid, Arc<CompiledQuery>>,
    /// Queries with a name, without templates.
    by_name: HashMap<FoldedName, Arc<CompiledQuery>>,
    /// Templates by name prefix; empty for the template that matches all names.
    templates: HashMap<FoldedName, Arc<CompiledQuery>>,
    by_session: OrdSet<(Uuid, Uuid)>,
    /// The names above those of queries.
    name_ancestors: NameAncestors,
    pub(crate) last_removal_index: u64,
}

/// A query with its compiled regular expression.
#[derive(Clone, Debug)]
pub(crate) struct CompiledQuery {
    pub(crate) query: Arc<PreparedQuery>,
    regexp: Option<CompiledPattern>,
}

/// Ignores the regular expression, which follows from the query.
impl PartialEq for CompiledQuery {
    fn eq(&self, other: &Self) -> bool {
        self.query == other.query
    }
}

impl CompiledQuery {
    /// Compiles a query. Fails if it is an invalid template.
    pub(crate) fn new(query: Arc<PreparedQuery>) -> Result<Self, TemplateError> {
        let regexp = if query.template.is_set() { template::compile_regexp(&query)? } else { None };
        if query.template.is_set() {
            template::validate(&query)?;
        }
        Ok(Self { query, regexp })
    }

    /// The query that a template renders for a name.
    pub(crate) fn render(&self, name: &str) -> Result<PreparedQuery, TemplateError> {
        template::render(&self.query, self.regexp.as_ref(), name)
    }
}

impl PreparedQuery {
    /// The error if the query is an invalid template.
    pub fn template_error(&self) -> Option<TemplateError> {
        CompiledQuery::new(self.clone().into()).err()
    }
}

impl PreparedQueryTable {
    /// All queries, ordered by id.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Arc<PreparedQuery>> {
        self.all.values().map(|entry| &entry.query)
    }

    pub(crate) fn get(&self, id: &Uuid) -> Option<&Arc<CompiledQuery>> {
        self.all.get(id)
    }

    /// The query with that name, or the template with exactly that prefix.
    pub(crate) fn named(&self, name: &str) -> Option<&Arc<CompiledQuery>> {
        self.by_name.get(&AnyCase(name)).or_else(|| self.templates.get(&AnyCase(name)))
    }

    /// The template with the longest prefix of `name`.
    pub(crate) fn template_for(&self, name: &str) -> Option<&Arc<CompiledQuery>> {
        if self.templates.is_empty() {
            return None;
        }
        // Folded once, so that no prefix is copied for its hash.
        let name = fold_case(name);
        (0..=name.len()).rev().filter_map(|end| name.get(..end)).find_map(|prefix| self.templates.get(&AnyCase(prefix)))
    }

    /// Ids of the queries that are bound to a session.
    pub(crate) fn of_session(&self, session: Uuid) -> Vec<Uuid> {
        let from = (session, Uuid::nil());
        self.by_session.range(from..).take_while(|(bound, _)| *bound == session).map(|(_, id)| *id).collect()
    }

    /// Whether names of queries end in a dot and `name`.
    pub(crate) fn has_names_below(&self, name: &str) -> bool {
        self.name_ancestors.has_below(name)
    }

    pub(crate) fn put(&mut self, entry: CompiledQuery) {
        let entry = Arc::new(entry);
        let query = &entry.query;
        self.remove_entry(&query.id);
        let name = FoldedName::new(&query.name);
        if query.template.is_set() {
            self.templates.insert(name, entry.clone());
        } else if !name.is_empty() {
            self.name_ancestors.add(&name);
            self.by_name.insert(name, entry.clone());
        }
        if let Some(session) = query.session {
            self.by_session.insert((session, query.id));
        }
        self.all.insert(query.id, entry);
    }

    /// Removes a query at `index`. Returns whether it existed.
    pub(crate) fn remove(&mut self, id: &Uuid, index: u64) -> bool {
        let found = self.remove_entry(id);
        if found {
            self.last_removal_index = index;
        }
        found
    }

    fn remove_entry(&mut self, id: &Uuid) -> bool {
        let Some(old) = self.all.remove(id) else { return false };
        let name = FoldedName::new(&old.query.name);
        if old.query.template.is_set() {
            self.templates.remove(&name);
        } else {
            self.name_ancestors.remove(&name);
            self.by_name.remove(&name);
        }
        if let Some(session) = old.query.session {
            self.by_session.remove(&(session, *id));
        }
        true
    }

    /// Adds a query from a snapshot. Fails if its id or name is taken, or if it is an invalid template.
    pub(crate) fn add_restored(&mut self, query: Arc<PreparedQuery>) -> Result<(), String> {
        let name = FoldedName::new(&query.name);
        let taken = self.all.contains_key(&query.id) || (!name.is_empty() && self.named(&name).is_some());
        if taken {
            return Err(format!("{} is recorded twice, or its name is", query.id));
        }
        let id = query.id;
        self.put(CompiledQuery::new(query).map_err(|error| format!("{id}: {error}"))?);
        Ok(())
    }
}
