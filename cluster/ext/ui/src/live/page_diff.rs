//! Splits a page into pieces, and computes the difference between two versions. Pure.

use std::collections::HashMap;

use serde::Serialize;

/// Tags that begin a piece: elements that change independently. Text from users is escaped, so it contains no such tag.
const SPLIT_TAGS: [&str; 7] = ["<tr", "<li", "<details", "<p", "<h", "<form", "<svg"];

/// A part of the new version.
#[derive(Debug, PartialEq, Eq, Serialize)]
#[serde(untagged)]
pub(super) enum DiffPart<'p> {
    /// Range of pieces of the old version; the end is exclusive.
    Kept(usize, usize),
    /// A new piece.
    New(&'p str),
}

/// Splits HTML into pieces.
pub(super) fn split_html(html: &str) -> Vec<Box<str>> {
    let begins = |(at, _): &(usize, &str)| {
        let rest = html.get(*at..).unwrap_or_default();
        *at > 0 && SPLIT_TAGS.iter().any(|tag| rest.starts_with(tag))
    };
    let mut pieces = Vec::new();
    let mut from = 0;
    for (at, _) in html.match_indices('<').filter(begins) {
        pieces.push(html.get(from..at).unwrap_or_default().into());
        from = at;
    }
    pieces.push(html.get(from..).unwrap_or_default().into());
    pieces
}

/// The parts that build `new` from `old`.
pub(super) fn diff<'p>(old: &[Box<str>], new: &'p [Box<str>]) -> Vec<DiffPart<'p>> {
    let positions: HashMap<&str, usize> = old.iter().enumerate().rev().map(|(at, piece)| (&**piece, at)).collect();
    let mut parts = Vec::new();
    for piece in new {
        if let Some(DiffPart::Kept(_, end)) = parts.last_mut()
            && old.get(*end) == Some(piece)
        {
            *end += 1;
            continue;
        }
        parts.push(match positions.get(&**piece) {
            Some(at) => DiffPart::Kept(*at, at + 1),
            None => DiffPart::New(piece),
        });
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    fn diff_json(old: &str, new: &str) -> String {
        let (old, new) = (split_html(old), split_html(new));
        let parts = diff(&old, &new);
        let rebuilt: String = parts
            .iter()
            .flat_map(|part| match part {
                DiffPart::Kept(from, to) => old[*from..*to].iter().map(|piece| &**piece).collect(),
                DiffPart::New(piece) => vec![*piece],
            })
            .collect();
        assert_eq!(rebuilt, new.concat());
        serde_json::to_string(&parts).unwrap()
    }

    #[test]
    fn only_what_differs_is_told() {
        let row = |name: &str| format!("<tr><th>{name}</th></tr>");
        let page =
            |rows: &[&str]| format!("<h1>x</h1>{}</table>", rows.iter().map(|name| row(name)).collect::<String>());
        let old = page(&["a", "b", "c"]);
        assert_eq!(diff_json("", &old).matches("<tr>").count(), 3);
        assert_eq!(diff_json(&old, &old), "[[0,4]]");
        assert_eq!(diff_json(&old, &page(&["a", "new", "b", "c"])), "[[0,2],\"<tr><th>new</th></tr>\",[2,4]]");
        assert_eq!(diff_json(&old, &page(&["b", "a", "c"])), "[[0,1],[2,3],[1,2],[3,4]]");
        assert_eq!(diff_json(&old, &page(&["a", "c"])), "[[0,2],[3,4]]");
    }

    #[test]
    fn text_is_not_cut_where_it_looks_like_a_tag() {
        assert_eq!(split_html("<p>&lt;tr>ä<b>x</b></p>").len(), 1);
        assert_eq!(split_html("").len(), 1);
    }
}
