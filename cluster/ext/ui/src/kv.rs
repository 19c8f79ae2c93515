//! Pages of the key/value store: folders, and single keys.

use maud::{Html, html};
use usher_catalog::CatalogState;
use usher_consul::kv::authorize_listing;
use usher_http::{context::RequestContext, reply::Reply};
use usher_model::permission::{Permission, PermissionDenied, Resource};
use uuid::Uuid;

use super::{
    actions::is_permitted,
    frame::{Site, UiSection},
    listing::ListQuery,
    widgets,
};

/// Keys on a page.
const MAX_KEYS: usize = 1_000;
/// Characters shown of a text value.
const MAX_CHARACTERS: usize = 64 * 1024;
/// Bytes shown of a binary value.
const MAX_BYTES: usize = 256;

/// Renders a folder, if the path is empty or ends in a slash, or a key. Consul's page has its editor at `KEY/edit`.
/// `?filter=` has words to find in the keys in and below a folder.
pub(super) fn view(cx: &RequestContext, site: &Site<'_>, state: &CatalogState, path: &str) -> Reply {
    let may = |key: &str| cx.may_see(&Permission::read(Resource::Key, key));
    let may_write = |key: &str| is_permitted(cx, &Permission::write(Resource::Key, key));
    // A key may have the name of a folder. Its value is at `FOLDER//edit`.
    let names = [Some(path).filter(|path| !path.ends_with('/')), path.strip_suffix("/edit")];
    let key = names.into_iter().flatten().find_map(|key| state.key(key).value);
    if let Some(pair) = key.filter(|pair| may(&pair.key)) {
        let content = html! {
            (breadcrumbs(site, &pair.key))
            (widgets::card("Value", &format!("Flags {}, last changed at index {}", pair.flags, pair.modify_index), &html! {
                @if let Some(session) = pair.session { (holder(cx, site, state, &session)) }
                (value(&pair.value))
            }))
            @if let Some((value, windows)) = editable(&pair.value).filter(|_| may_write(&pair.key)) {
                (editor(site, &KvEdit { key: &pair.key, value, windows, index: pair.modify_index, flags: pair.flags }))
            }
        };
        return site.page(UiSection::Keys, &pair.key, &content);
    }
    if !path.is_empty() && !path.ends_with('/') {
        return site.not_found(&format!("There is no key {path}."));
    }
    let permitted = authorize_listing(cx, path);
    let query = ListQuery::new(cx, site.link(&["kv", path]), MAX_KEYS);
    // A search goes through the folders below, too.
    let separator = if query.filter.is_empty() { "/" } else { "" };
    let is_listed = |key: &str| query.matches(&std::iter::once(key.trim_prefix(path))) && may(key);
    let varies_in = |folder: &str| cx.authorizer.has_key_rules_below(folder);
    let mut names =
        if permitted.is_ok() { state.key_names(path, separator, is_listed, varies_in).value } else { Vec::new() };
    names.sort_by_key(|name| !name.ends_with('/'));
    let reads_all = is_permitted(cx, &Permission::read(Resource::Key, path)) && !varies_in(path);
    let content = html! {
        @if !path.is_empty() { (breadcrumbs(site, path)) }
        section.card {
            div.head {
                h2 { @if query.filter.is_empty() { "In this folder" } @else { "Matches under this prefix" } }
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
                                a href=(site.link(&["kv", name])) { (name.trim_prefix(path)) }
                            }
                            @if let Some(pair) = state.key(name).value {
                                @if pair.session.is_some() { span.tag { "locked" } }
                                span.quiet { (widgets::counted(pair.value.len(), "byte")) }
                            }
                        }
                    }
                },
            }
            (query.pager(names.len()))
        }
        @if may_write(path) || varies_in(path) {
            (editor(site, &KvEdit { key: path, value: "", windows: false, index: 0, flags: 0 }))
        }
    };
    site.page(UiSection::Keys, if path.is_empty() { "Keys" } else { path }, &content)
}

/// The session that holds a key; its ID alone if the caller may not read it.
fn holder(cx: &RequestContext, site: &Site<'_>, state: &CatalogState, id: &Uuid) -> Html {
    let session = state.session(id).value.filter(|it| cx.may_see(&Permission::read(Resource::Session, &it.node)));
    html! {
        p {
            "Held by session "
            @if let Some(session) = &session {
                @if !session.name.is_empty() { b { (session.name) } " " }
                "of node " a href=(site.link(&["nodes", &session.node])) { (session.node) } ", "
            }
            code { (id) } "."
        }
    }
}

/// The data of the edit form.
struct KvEdit<'k> {
    /// The key, or the folder of a new one.
    key: &'k str,
    value: &'k str,
    /// Whether lines end in CRLF.
    windows: bool,
    /// The key's `ModifyIndex`; 0 for a new key.
    index: u64,
    flags: u64,
}

/// Returns the value if a browser's text field preserves it, and whether its lines end in CRLF. Such a field has a
/// single kind of line end and no control characters.
fn editable(bytes: &[u8]) -> Option<(&str, bool)> {
    let text = std::str::from_utf8(bytes).ok()?;
    let windows = text.contains("\r\n");
    let holds = |character: char| !character.is_control() || character == '\t' || (character == '\n' && !windows);
    text.split("\r\n").all(|part| part.chars().all(holds)).then_some((text, windows))
}

/// The edit form, which the script shows and sends. A change is saved only if the key still has this index.
fn editor(site: &Site<'_>, edited: &KvEdit<'_>) -> Html {
    let KvEdit { key, value, windows, index, flags } = edited;
    let is_new = *index == 0;
    html! {
        form.card.edit hidden data-keep data-keys={ (site.link(&["kv"])) "/" } data-dc=(site.datacenter()) data-index=(index) data-flags=(flags)
            data-windows[*windows] {
            h2 { @if is_new { "New key" } @else { "Change" } }
            label { "Key " input name="key" value=(key) size="40" required readonly[!is_new]; }
            label { "Value " textarea name="value" rows="6" { "\n" (value) } }
            p { button.primary { "Save" } @if !is_new { " " button.danger name="remove" { "Remove" } } }
            p role="status" {}
        }
    }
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
    fn only_what_a_field_gives_back_unchanged_is_edited() {
        assert_eq!(editable("a\tü\n".as_bytes()), Some(("a\tü\n", false)));
        assert_eq!(editable(b"a\r\nb\r\n"), Some(("a\r\nb\r\n", true)));
        for bytes in [&b"a\r\nb\n"[..], b"a\rb", b"a\0", b"\x1b[1m", &[255]] {
            assert_eq!(editable(bytes), None, "{bytes:?}");
        }
    }

    #[test]
    fn the_way_to_a_key() {
        let links = breadcrumbs(&Site::new("/ui/", "dc1"), "a/b/c").into_string();
        for part in [">Keys</a> / ", "/ui/dc1/kv/a%2F\">a</a> / ", "/ui/dc1/kv/a%2Fb%2F\">b</a>"] {
            assert!(links.contains(part), "{part}: {links}");
        }
    }
}
