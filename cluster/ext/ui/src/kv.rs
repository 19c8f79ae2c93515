//! Pages of the key/value store: folders, and single keys.

use maud::{Html, html};
use usher_catalog::CatalogState;
use usher_consul::kv::authorize_listing;
use usher_http::{
    context::RequestContext,
    reply::{ApiError, Reply},
};
use usher_model::permission::{Permission, PermissionDenied, Resource};
use usher_syntax::counted;

use super::{
    actions::is_permitted,
    frame::{Site, UiSection},
    kv_forms,
    listing::ListQuery,
    locks::{LockRole, describe_session},
    widgets,
};

/// Keys on a page.
const MAX_KEYS: usize = 1_000;
/// Characters shown of a text value.
const MAX_CHARACTERS: usize = 64 * 1024;
/// Bytes shown of a binary value.
const MAX_BYTES: usize = 256;

/// Renders a key. Its version is beside its value, for the script.
pub(super) fn key(cx: &RequestContext, site: &Site<'_>, state: &CatalogState, key: &str) -> Result<Reply, ApiError> {
    cx.authorize(&Permission::read(Resource::Key, key))?;
    let Some(pair) = state.key(key).value else { return Ok(site.not_found(&format!("There is no key {key}."))) };
    let content = html! {
        (breadcrumbs(site, key))
        section.card #stored data-key="stored" data-index=(pair.modify_index) data-flags=(pair.flags) {
            div.head { h2 { "Value" } span.quiet { "Flags " (pair.flags) ", last changed at index " (pair.modify_index) } }
            @if let Some(role) = LockRole::of(cx, state, &pair) { p { (role.describe(cx, state)) } }
            (value(&pair.value))
        }
        (kv_forms::editor(cx, site, &pair))
    };
    Ok(site.page_with(UiSection::Keys, key, &kv_forms::key_removal(cx, site, state, &pair), &content))
}

/// Renders a folder, whose path is empty or ends in a slash. `?filter=` has words to find in the keys in and below it.
pub(super) fn folder(cx: &RequestContext, site: &Site<'_>, state: &CatalogState, path: &str) -> Reply {
    let may = |key: &str| cx.may_see(&Permission::read(Resource::Key, key));
    let permitted = authorize_listing(cx, path);
    let query = ListQuery::new(cx, site.link(&["kv", path]), MAX_KEYS);
    // A search goes through the folders below, too.
    let separator = if query.filter.is_empty() { "/" } else { "" };
    let is_listed = |key: &str| query.matches(&std::iter::once(key.trim_prefix(path))) && may(key);
    let varies_in = |folder: &str| cx.authorizer.has_key_rules_below(folder);
    let mut names =
        if permitted.is_ok() { state.key_names(path, separator, is_listed, varies_in).value } else { Vec::new() };
    names.sort_by_key(|name| !name.ends_with('/'));
    query.rank(&mut names, |name| name.trim_prefix(path));
    let reads_all = is_permitted(cx, &Permission::read(Resource::Key, path)) && !varies_in(path);
    let content = html! {
        @if !path.is_empty() { (breadcrumbs(site, path)) }
        section.card {
            div.head {
                h2 { @if query.filter.is_empty() { "In this folder" } @else { (counted(names.len(), "matching key")) " in and below this folder" } }
                (widgets::filter_form(Some(("Part of a key", query.filter)), "", &[]))
            }
            @match &permitted {
                Err(denied) => p.empty { "The keys cannot be listed: " (PermissionDenied::for_people(&denied.message)) "." },
                Ok(()) if names.is_empty() && !reads_all => (widgets::empty("There are no keys here that this token may read.")),
                Ok(()) if names.is_empty() && query.filter.is_empty() => (widgets::empty("There are no keys here.")),
                Ok(()) if names.is_empty() => (widgets::empty("No key matches.")),
                Ok(()) => ul.keys {
                    @for name in query.page_of(&names) {
                        li.folder[name.ends_with('/') && name != path] data-key=(name) {
                            @if name == path {
                                a href=(site.link(&["kv", name, "edit"])) { "Value of " (name) }
                            } @else {
                                a href=(site.link(&["kv", name])) autofocus[query.is_exact(name.trim_prefix(path))] { (name.trim_prefix(path)) }
                            }
                            @if let Some(pair) = state.key(name).value {
                                @if let Some(role) = LockRole::of(cx, state, &pair) {
                                    span.tag { (role.label()) }
                                    @if let [holder] = role.holders() { span.quiet { (describe_session(cx, state, holder)) } }
                                }
                                span.quiet { (counted(pair.value.len(), "byte")) }
                            }
                        }
                    }
                },
            }
            (query.pager(names.len()))
        }
        (kv_forms::new_key(cx, site, path))
    };
    let title = if path.is_empty() { "Keys" } else { path };
    site.page_with(UiSection::Keys, title, &kv_forms::folder_removal(cx, site, state, path), &content)
}

/// Links to the folders of a key.
fn breadcrumbs(site: &Site<'_>, key: &str) -> Html {
    let above = key.trim_end_matches('/');
    let ends = above.match_indices('/').map(|(at, _)| at + 1);
    html! {
        nav.folders aria-label="Folders" {
            a href=(site.link(&["kv"])) { "Keys" }
            @for (from, to) in std::iter::once(0).chain(ends.clone()).zip(ends.clone()) {
                " / " a href=(site.link(&["kv", above.get(..to).unwrap_or_default()])) { (above.get(from..to - 1).unwrap_or_default()) }
            }
        }
    }
}

/// A value as text, or the first bytes of a binary one in hexadecimal.
fn value(bytes: &[u8]) -> Html {
    let is_text = |text: &&str| !text.chars().any(|character| character.is_control() && !character.is_whitespace());
    match std::str::from_utf8(bytes).ok().filter(is_text) {
        Some("") => html! { p { "The value is empty." } },
        Some(text) => {
            let shown: String = text.chars().take(MAX_CHARACTERS).collect();
            html! {
                pre tabindex="0" { (shown) }
                @if shown.len() < text.len() { p { "The first " (MAX_CHARACTERS) " characters are shown." } }
            }
        }
        None => {
            let rows = bytes.get(..MAX_BYTES.min(bytes.len())).unwrap_or_default().chunks(16);
            let hex = |row: &[u8]| row.iter().map(|byte| format!("{byte:02x} ")).collect::<String>();
            html! {
                p { (bytes.len()) " bytes of binary data. The first are:" }
                pre tabindex="0" { @for row in rows { (hex(row)) "\n" } }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_as_text_and_as_bytes() {
        assert_eq!(value(b"<a>\n").into_string(), "<pre tabindex=\"0\">&lt;a&gt;\n</pre>");
        assert!(value(&[0, 255]).into_string().contains("2 bytes of binary data"));
        assert!(value(b"a\0b").into_string().contains("61 00 62"));
        assert!(value(b"").into_string().contains("empty"));
    }

    #[test]
    fn the_way_to_a_key() {
        let links = breadcrumbs(&Site::new("/ui/", "dc1"), "a/b/c").into_string();
        for part in [">Keys</a> / ", "/ui/dc1/kv/a%2F\">a</a> / ", "/ui/dc1/kv/a%2Fb%2F\">b</a>"] {
            assert!(links.contains(part), "{part}: {links}");
        }
    }
}
