//! The forms that change keys. The script shows and sends them, each with the version that its user has seen.

use std::collections::BTreeSet;

use maud::{Html, html};
use usher_catalog::{CatalogState, kv::KvPair};
use usher_http::context::RequestContext;
use usher_model::permission::{Permission, Resource};
use usher_syntax::counted;

use super::{
    actions::is_permitted,
    frame::Site,
    locks::{LockRole, describe_session},
    page_paths::segment,
};

/// Holders that the warning before a removal names.
const MAX_HOLDERS: usize = 5;

/// The editor of a key, if the caller may write it.
pub(super) fn editor(cx: &RequestContext, site: &Site<'_>, pair: &KvPair) -> Html {
    html! {
        @if is_permitted(cx, &Permission::write(Resource::Key, &pair.key)) {
            @if let Some((value, line_end)) = editable(&pair.value) {
                form.card.edit hidden data-keep autocomplete="off" data-edits=(segment(&pair.key)) data-dc=(site.datacenter())
                    data-index=(pair.modify_index) data-flags=(pair.flags) data-line-end=(line_end) {
                    h2 { "Change" }
                    (value_field(value))
                }
            } @else {
                p.quiet {
                    "A text field would change this value, which has binary data or mixed line ends. Replace it with "
                    code { "usher kv put" } "."
                }
            }
        }
    }
}

/// The form for a new key in a folder, if the caller may write one.
pub(super) fn new_key(cx: &RequestContext, site: &Site<'_>, folder: &str) -> Html {
    html! {
        @if is_permitted(cx, &Permission::write(Resource::Key, folder)) || cx.authorizer.has_key_rules_below(folder) {
            form.card.edit hidden data-keep autocomplete="off" data-edits="" data-dc=(site.datacenter()) data-index="0" data-flags="0"
                data-then={ (site.link(&["kv"])) "/" } {
                h2 { "New key" }
                label { "Key " input name="key" value=(folder) size="40" required; }
                (value_field(""))
            }
        }
    }
}

fn value_field(value: &str) -> Html {
    html! {
        label { "Value " textarea name="value" rows="6" { "\n" (value) } }
        p { button.primary { "Save" } }
        p role="status" {}
    }
}

/// Returns the value if a browser's text field preserves it, and its line end. Such a field has a single kind of line end and
/// no control characters.
fn editable(bytes: &[u8]) -> Option<(&str, &'static str)> {
    let text = std::str::from_utf8(bytes).ok()?;
    let windows = text.contains("\r\n");
    let holds = |character: char| !character.is_control() || character == '\t' || (character == '\n' && !windows);
    text.split("\r\n").all(|part| part.chars().all(holds)).then_some((text, if windows { "crlf" } else { "lf" }))
}

/// The button that removes a key, if the caller may.
pub(super) fn key_removal(cx: &RequestContext, site: &Site<'_>, state: &CatalogState, pair: &KvPair) -> Html {
    html! {
        @if is_permitted(cx, &Permission::write(Resource::Key, &pair.key)) {
            (removal(site, &pair.key, Some(pair.modify_index), &removal_effect(cx, state, [pair])))
        }
    }
}

/// The button that removes a folder with all its keys, if it has any and the caller may.
pub(super) fn folder_removal(cx: &RequestContext, site: &Site<'_>, state: &CatalogState, folder: &str) -> Html {
    let mut pairs = state.pairs_with_prefix(folder).value.map(AsRef::as_ref).peekable();
    html! {
        @if !folder.is_empty() && pairs.peek().is_some() && is_permitted(cx, &Permission::write_prefix(folder)) {
            (removal(site, folder, None, &removal_effect(cx, state, pairs)))
        }
    }
}

/// Only a single key has an `index`.
fn removal(site: &Site<'_>, name: &str, index: Option<u64>, effect: &str) -> Html {
    let (kind, label) = if index.is_some() { ("key", "Remove") } else { ("folder", "Remove folder") };
    let parent = name.trim_suffix('/').trim_end_matches(|c| c != '/');
    html! {
        form hidden data-removes=(segment(name)) data-dc=(site.datacenter()) data-index=[index]
            data-question={ "Remove the " (kind) " " (name) "?" } data-effect=(effect) data-then=(site.link(&["kv", parent])) {
            button.danger { (label) }
        }
    }
}

fn removal_effect<'p>(
    cx: &RequestContext,
    state: &CatalogState,
    pairs: impl IntoIterator<Item = &'p KvPair>,
) -> String {
    let (mut count, mut holders) = (0_usize, BTreeSet::new());
    for pair in pairs {
        count += 1;
        holders.extend(LockRole::of(cx, state, pair).iter().flat_map(LockRole::holders).copied());
    }
    let effect = format!("This removes {}, which cannot be undone.", counted(count, "key"));
    let mut names: Vec<_> = holders.iter().take(MAX_HOLDERS).map(|id| describe_session(cx, state, id)).collect();
    names.extend((holders.len() > MAX_HOLDERS).then(|| format!("{} more", holders.len() - MAX_HOLDERS)));
    match names.join(", ") {
        none if none.is_empty() => effect,
        names => format!("{effect} It takes the lock from {names}, so a command that runs under it is stopped."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_a_field_gives_back_unchanged_is_edited() {
        assert_eq!(editable("a\tü\n".as_bytes()), Some(("a\tü\n", "lf")));
        assert_eq!(editable(b"a\r\nb\r\n"), Some(("a\r\nb\r\n", "crlf")));
        for bytes in [&b"a\r\nb\n"[..], b"a\rb", b"a\0", b"\x1b[1m", &[255]] {
            assert_eq!(editable(bytes), None, "{bytes:?}");
        }
    }
}
