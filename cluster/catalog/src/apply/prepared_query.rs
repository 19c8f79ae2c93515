//! Applies changes of prepared queries. Clients of Consul match the texts of refusals.

use std::sync::Arc;

use usher_model::FoldedName;
use uuid::Uuid;

use crate::{
    name_ancestors::ancestor_names,
    outcome::CommandRefusal,
    prepared_query::{CompiledQuery, PreparedQuery, QueryChange},
    state::CatalogState,
    watch::{ChangeSet, Topic},
};

/// Applies a change at Raft index `index`.
pub(crate) fn apply(
    state: &mut CatalogState,
    index: u64,
    change: QueryChange,
    changes: &mut ChangeSet,
) -> Result<(), CommandRefusal> {
    let id = match &change {
        QueryChange::Create(query) | QueryChange::Update(query) => query.id,
        QueryChange::Delete(id) => *id,
    };
    let before = state.prepared_queries.get(&id).cloned();
    match change {
        QueryChange::Create(query) if state.prepared_queries.get(&query.id).is_some() => {
            return Err(CommandRefusal::Invalid(format!("prepared query {} already exists", query.id)));
        }
        QueryChange::Create(query) => {
            put_query(state, PreparedQuery { create_index: index, modify_index: index, ..*query })?
        }
        QueryChange::Update(query) => {
            let Some(known) = state.prepared_queries.get(&query.id) else { return Err(no_such_query(&query.id)) };
            let create_index = known.query.create_index;
            let same = PreparedQuery { create_index, modify_index: known.query.modify_index, ..(*query).clone() };
            if same == *known.query {
                return Ok(());
            }
            put_query(state, PreparedQuery { create_index, modify_index: index, ..*query })?;
        }
        QueryChange::Delete(id) => {
            if !state.prepared_queries.remove(&id, index) {
                return Err(no_such_query(&id));
            }
        }
    }
    for entry in before.iter().chain(state.prepared_queries.get(&id)) {
        touch_query(&entry.query, changes);
    }
    Ok(())
}

/// Removes the queries that are bound to an ended session.
pub(super) fn remove_queries_of_session(state: &mut CatalogState, index: u64, session: Uuid, changes: &mut ChangeSet) {
    for id in state.prepared_queries.of_session(session) {
        if let Some(entry) = state.prepared_queries.get(&id) {
            touch_query(&entry.query, changes);
        }
        state.prepared_queries.remove(&id, index);
    }
}

/// Adds the topics of all names whose meaning depends on this query.
fn touch_query(query: &PreparedQuery, changes: &mut ChangeSet) {
    changes.add(Topic::Queries);
    changes.add(Topic::Query(query.id.to_string().into()));
    if query.template.is_set() {
        return changes.add(Topic::QueryTemplates);
    }
    let name = FoldedName::new(&query.name);
    ancestor_names(&name).for_each(|ancestor| changes.add(Topic::Query(ancestor)));
    changes.add(Topic::Query(name));
}

fn no_such_query(id: &Uuid) -> CommandRefusal {
    CommandRefusal::Invalid(format!("Cannot modify non-existent prepared query: '{id}'"))
}

fn put_query(state: &mut CatalogState, query: PreparedQuery) -> Result<(), CommandRefusal> {
    if let Some(session) = query.session.filter(|session| state.sessions.get(session).is_none()) {
        return Err(CommandRefusal::Invalid(format!("invalid session {:?}", session.to_string())));
    }
    validate_name(state, &query)?;
    let entry = CompiledQuery::new(Arc::new(query));
    let entry = entry.map_err(|error| CommandRefusal::Invalid(format!("failed compiling template: {error}")))?;
    state.prepared_queries.put(entry);
    Ok(())
}

/// Refuses a name that another query has, or that is the id of a query.
fn validate_name(state: &CatalogState, query: &PreparedQuery) -> Result<(), CommandRefusal> {
    let PreparedQuery { name, .. } = query;
    if name.is_empty() && !query.template.is_set() {
        return Ok(());
    }
    let taken = state.prepared_queries.named(&FoldedName::new(name)).is_some_and(|known| known.query.id != query.id);
    let text = match taken {
        true if name.is_empty() => "a query template with an empty name already exists".to_owned(),
        true => format!("name '{name}' aliases an existing query name"),
        false if Uuid::try_parse(name).is_ok_and(|id| state.prepared_queries.get(&id).is_some()) => {
            format!("name '{name}' aliases an existing query ID")
        }
        false => return Ok(()),
    };
    Err(CommandRefusal::Invalid(text))
}
