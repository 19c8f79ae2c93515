//! Words for numbers and names, and commands with names in them. Pure.

use usher_syntax::shortened;

/// Names that a sentence lists.
const MAX_LISTED: usize = 4;
/// Characters of a name in a sentence.
const MAX_NAME_CHARS: usize = 64;
/// Bytes of a name in a command; a name of DNS has no more.
const MAX_ARGUMENT_BYTES: usize = 255;

pub(super) fn by_number<'w>(number: usize, singular: &'w str, plural: &'w str) -> &'w str {
    if number == 1 { singular } else { plural }
}

/// The first names with commas between them, and the number of the others.
pub(super) fn listed<'n>(names: impl ExactSizeIterator<Item = &'n str>) -> String {
    let others = names.len().saturating_sub(MAX_LISTED);
    let first: Vec<String> = names.take(MAX_LISTED).map(|name| shortened(name, MAX_NAME_CHARS)).collect();
    if others == 0 { first.join(", ") } else { format!("{} and {others} more", first.join(", ")) }
}

/// `usher`, these words, and a name that a shell passes on unchanged. `None` for a name that cannot be typed.
pub(super) fn command(words: &str, name: &str) -> Option<String> {
    // Some shells end a quotation at other places than POSIX does, if it has a backslash or a typographic quote.
    let is_unsafe = |letter: char| letter.is_control() || matches!(letter, '\'' | '\\' | '\u{2018}'..='\u{201b}');
    if name.is_empty() || name.len() > MAX_ARGUMENT_BYTES || name.contains(is_unsafe) {
        return None;
    }
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    let end_of_flags = if name.starts_with('-') { "-- " } else { "" };
    let quote = if is_plain { "" } else { "'" };
    Some(format!("usher {words} {end_of_flags}{quote}{name}{quote}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_stays_one_argument() {
        for (name, expected) in [
            ("web-1", Some("usher x web-1")),
            ("a b; $(c)", Some("usher x 'a b; $(c)'")),
            ("-off", Some("usher x -- -off")),
            ("it's", None),
            ("a\nb", None),
        ] {
            assert_eq!(command("x", name).as_deref(), expected);
        }
    }

    #[test]
    fn lists_and_texts_are_bounded() {
        assert_eq!(listed(["a", "b", "c", "d", "e", "f"].into_iter()), "a, b, c, d and 2 more");
        assert_eq!(shortened(" ä\n b ", 3), "ä b");
        assert_eq!(shortened("äbcdefgü", 4), "äb…gü");
    }
}
