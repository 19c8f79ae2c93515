//! The table of the kinds of objects. Pure.

pub(super) mod access;
mod external;
mod query;
mod rules;

use usher_syntax::schema::key::{KeyTable, SettingKey, ValueType, used};

use super::object::Kind;

/// All kinds. An object refers only to those of earlier kinds.
pub(super) static KINDS: [&Kind; 9] = [
    &access::POLICY,
    &access::ROLE,
    &access::AUTH_METHOD,
    &access::BINDING_RULE,
    &external::NODE,
    &external::SERVICE,
    &rules::TRAFFIC,
    &rules::FAIL_OPEN,
    &query::PREPARED_QUERY,
];

/// These kinds, those that they refer to, and those that refer to them.
pub(super) fn with_related(kinds: &[&'static Kind]) -> Vec<&'static Kind> {
    let are_related =
        |a: &'static Kind, b: &'static Kind| a == b || a.used_kinds.contains(&b) || b.used_kinds.contains(&a);
    KINDS.into_iter().filter(|kind| kinds.iter().any(|given| are_related(given, kind))).collect()
}

/// A table whose fields also have their names in the API, such as `NearestN` for `nearest_n`.
const fn table(effective: &'static [SettingKey]) -> KeyTable {
    KeyTable { any_style: true, effective, ..KeyTable::NONE }
}

const fn field(name: &'static str, value_type: ValueType) -> SettingKey {
    used(name, value_type, "")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(table: &KeyTable) -> Vec<&'static str> {
        table
            .keys()
            .flat_map(|key| key.value_type.inner().map_or_default(names).into_iter().chain([key.name]))
            .collect()
    }

    #[test]
    fn the_manual_has_every_kind_and_field() {
        let page = include_str!("../../../../../docs/apply.md");
        for kind in KINDS {
            let fields = if kind == &external::SERVICE { Vec::new() } else { names((kind.fields)()) };
            for name in fields.into_iter().chain([kind.keyword]) {
                assert!(page.contains(&format!("`{name}`")), "{}: {name}", kind.keyword);
            }
        }
    }
}
