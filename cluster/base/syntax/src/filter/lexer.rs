//! Splits a filter expression into tokens.
//!
//! A bare word is a selector, a keyword or a value, depending on its context; the parser decides. An invalid token ends
//! the list as [`FilterToken::Invalid`], so that the parser reports it only if it gets that far.

use std::iter;

/// A token of the filter language.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum FilterToken<'a> {
    /// `(`
    Open,
    /// `)`
    Close,
    /// `==`
    Equal,
    /// `!=`
    NotEqual,
    /// `a`, `a.b` or `a["b c"]`, split into its names.
    Path(Vec<String>),
    /// A number as written.
    Number(&'a str),
    /// A quoted string without its quotes and escapes.
    Text(String),
    /// An invalid token, with the error message.
    Invalid(&'static str),
    End,
}

/// A token and the offset of its first byte.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct SpannedToken<'a> {
    pub(super) at: usize,
    pub(super) token: FilterToken<'a>,
}

/// Error for characters that are valid in quotes alone.
const UNQUOTED_CHARACTER: &str = "a value with other characters than letters, digits and underscores must be quoted";

/// The tokens of `text`. The last is [`FilterToken::End`] or [`FilterToken::Invalid`].
pub(super) fn tokenize(text: &str) -> Vec<SpannedToken<'_>> {
    let mut lexer = Lexer { text, at: 0 };
    let mut ended = false;
    iter::from_fn(|| {
        if ended {
            return None;
        }
        let spanned = lexer.next_token();
        ended = matches!(spanned.token, FilterToken::End | FilterToken::Invalid(_));
        Some(spanned)
    })
    .collect()
}

struct Lexer<'a> {
    text: &'a str,
    at: usize,
}

impl<'a> Lexer<'a> {
    fn rest(&self) -> &'a str {
        self.text.get(self.at..).unwrap_or_default()
    }

    fn next_is(&self, wanted: impl Fn(char) -> bool) -> bool {
        self.rest().chars().next().is_some_and(wanted)
    }

    /// Consumes `wanted` if it is next.
    fn take(&mut self, wanted: &str) -> bool {
        let found = self.rest().starts_with(wanted);
        if found {
            self.at += wanted.len();
        }
        found
    }

    /// Consumes and returns the characters up to the first that does not fit.
    fn take_while(&mut self, accepts: impl Fn(char) -> bool) -> &'a str {
        let rest = self.rest();
        let length = rest.find(|character| !accepts(character)).unwrap_or(rest.len());
        self.at += length;
        rest.get(..length).unwrap_or_default()
    }

    fn blanks(&mut self) {
        self.take_while(is_blank);
    }

    fn next_token(&mut self) -> SpannedToken<'a> {
        self.blanks();
        let at = self.at;
        match self.token() {
            Ok(token) => SpannedToken { at, token },
            Err(problem) => SpannedToken { at: self.at, token: FilterToken::Invalid(problem) },
        }
    }

    fn token(&mut self) -> Result<FilterToken<'a>, &'static str> {
        let Some(first) = self.rest().chars().next() else { return Ok(FilterToken::End) };
        match first {
            '(' if self.take("(") => Ok(FilterToken::Open),
            ')' if self.take(")") => Ok(FilterToken::Close),
            '=' if self.take("==") => Ok(FilterToken::Equal),
            '=' => Err("a single \"=\"; equality is \"==\""),
            '!' if self.take("!=") => Ok(FilterToken::NotEqual),
            '!' => Err("a single \"!\"; negation is \"not\", inequality \"!=\""),
            '"' | '`' => self.text().map(FilterToken::Text),
            '\'' => Err("strings are quoted with \"\" or ``, not with ''"),
            '-' | '0'..='9' => self.number().map(FilterToken::Number),
            'a'..='z' | 'A'..='Z' => self.path().map(FilterToken::Path),
            _ => Err(UNQUOTED_CHARACTER),
        }
    }

    /// Parses `name`, and any number of `.name` and `["name"]`.
    fn path(&mut self) -> Result<Vec<String>, &'static str> {
        let mut names = vec![self.name()?];
        loop {
            if self.take(".") {
                names.push(self.name()?);
            } else if self.take("[") {
                names.push(self.index()?);
            } else if self.next_is(|character| is_blank(character) || "()=!".contains(character))
                || self.rest().is_empty()
            {
                return Ok(names);
            } else {
                return Err(UNQUOTED_CHARACTER);
            }
        }
    }

    fn name(&mut self) -> Result<String, &'static str> {
        if !self.next_is(|character| character.is_ascii_alphabetic()) {
            return Err("a name must begin with a letter, or be written as [\"name\"]");
        }
        Ok(self.take_while(|character| character.is_ascii_alphanumeric() || character == '_').to_owned())
    }

    /// Parses a quoted name in brackets, after the `[`.
    fn index(&mut self) -> Result<String, &'static str> {
        self.blanks();
        if !self.next_is(|character| character == '"' || character == '`') {
            return Err("Invalid index: expected a quoted name in the brackets");
        }
        let name = self.text()?;
        self.blanks();
        if self.take("]") { Ok(name) } else { Err("Unclosed index expression") }
    }

    /// Parses `-`, digits without a leading zero, and a fraction. Only the digits before the point are required.
    fn number(&mut self) -> Result<&'a str, &'static str> {
        const INVALID: &str = "Invalid number literal: quote values that only begin with a number, such as addresses \
                               and versions";
        let start = self.at;
        self.take("-");
        let whole = self.take_while(|character| character.is_ascii_digit());
        if whole.is_empty() || (whole.len() > 1 && whole.starts_with('0')) {
            return Err(INVALID);
        }
        if self.take(".") && self.take_while(|character| character.is_ascii_digit()).is_empty() {
            return Err(INVALID);
        }
        if !self.rest().is_empty() && !self.next_is(|character| is_blank(character) || character == ')') {
            return Err(INVALID);
        }
        Ok(self.text.get(start..self.at).unwrap_or_default())
    }

    /// Parses a string in `""` with Go's escapes, or a raw string in ```` `` ````.
    fn text(&mut self) -> Result<String, &'static str> {
        const OPEN: &str = "Unterminated string literal";
        if self.take("`") {
            let raw = self.take_while(|character| character != '`');
            return if self.take("`") { Ok(raw.replace('\r', "")) } else { Err(OPEN) };
        }
        self.take("\"");
        let mut bytes = Vec::new();
        loop {
            bytes.extend_from_slice(self.take_while(|character| !matches!(character, '"' | '\\' | '\n')).as_bytes());
            if self.take("\"") {
                return String::from_utf8(bytes).map_err(|_| "the escapes are not valid UTF-8");
            }
            if self.rest().is_empty() {
                return Err(OPEN);
            }
            if !self.take("\\") {
                return Err("a quoted string must not contain a line break; use `` for several lines");
            }
            self.escape(&mut bytes)?;
        }
    }

    /// Parses an escape after its backslash.
    fn escape(&mut self, into: &mut Vec<u8>) -> Result<(), &'static str> {
        const INVALID: &str = "invalid escape in a quoted string; in `` a backslash has no special meaning";
        let Some(character) = self.rest().chars().next() else { return Err("Unterminated string literal") };
        let simple = match character {
            'a' => Some(0x07),
            'b' => Some(0x08),
            'f' => Some(0x0c),
            'n' => Some(b'\n'),
            'r' => Some(b'\r'),
            't' => Some(b'\t'),
            'v' => Some(0x0b),
            '\\' => Some(b'\\'),
            '"' => Some(b'"'),
            _ => None,
        };
        if let Some(byte) = simple {
            self.at += 1;
            into.push(byte);
            return Ok(());
        }
        let (digits, base) = match character {
            'x' => (2, 16),
            'u' => (4, 16),
            'U' => (8, 16),
            '0'..='7' => (3, 8),
            _ => return Err(INVALID),
        };
        let skipped = usize::from(base == 16);
        let start = self.at + skipped;
        let code = self.text.get(start..start + digits).filter(|code| code.chars().all(|c| c.is_digit(base)));
        let code = code.and_then(|code| u32::from_str_radix(code, base).ok()).ok_or(INVALID)?;
        self.at = start + digits;
        if digits < 4 {
            into.push(u8::try_from(code).map_err(|_| INVALID)?);
        } else {
            let character = char::from_u32(code).ok_or(INVALID)?;
            into.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
        }
        Ok(())
    }
}

fn is_blank(character: char) -> bool {
    matches!(character, ' ' | '\t' | '\r' | '\n')
}

#[cfg(test)]
mod tests {
    use super::{FilterToken, tokenize};

    fn tokens(text: &str) -> Vec<FilterToken<'_>> {
        tokenize(text).into_iter().map(|spanned| spanned.token).collect()
    }

    fn path(names: &[&str]) -> FilterToken<'static> {
        FilterToken::Path(names.iter().map(|&name| name.to_owned()).collect())
    }

    #[test]
    fn tokens_of_every_kind() {
        let expected = [
            FilterToken::Open,
            path(&["a_1", "b", "c d", "e"]),
            FilterToken::NotEqual,
            FilterToken::Number("-1.50"),
            FilterToken::Close,
            path(&["and"]),
            path(&["x"]),
            FilterToken::Equal,
            FilterToken::Text("q".into()),
            FilterToken::End,
        ];
        assert_eq!(tokens("(a_1.b[ \"c d\" ].e!=-1.50)and x==`q`\n"), expected);
    }

    #[test]
    fn strings_have_gos_escapes() {
        for (text, expected) in [
            (r#""w\x65b""#, "web"),
            (r#""w\145b\u0065\U00000065""#, "webee"),
            (r#""\"\\\t""#, "\"\\\t"),
            (r#""\xc3\xbc""#, "ü"),
            ("`w\\x65\nb`", "w\\x65\nb"),
            ("\"\"", ""),
        ] {
            assert_eq!(tokens(text), [FilterToken::Text(expected.into()), FilterToken::End], "{text}");
        }
    }

    #[test]
    fn invalid_tokens_have_a_position() {
        for (text, at, problem) in [
            ("a = 1", 2, "single"),
            ("a ! 1", 2, "single"),
            ("ü", 0, "must be quoted"),
            ("x == a-b", 6, "must be quoted"),
            ("x == 'a'", 5, "strings are quoted"),
            ("1.2.3", 3, "Invalid number"),
            ("007", 3, "Invalid number"),
            ("1.", 2, "Invalid number"),
            ("80or", 2, "Invalid number"),
            ("-a", 1, "Invalid number"),
            ("\"we", 3, "Unterminated"),
            ("`we", 3, "Unterminated"),
            ("\"we\\", 4, "Unterminated"),
            ("\"a\\qb\"", 3, "invalid escape"),
            ("\"a\\x6", 3, "invalid escape"),
            ("\"\\777\"", 5, "invalid escape"),
            ("\"\\ud800\"", 7, "invalid escape"),
            ("\"\\xff\"", 6, "not valid UTF-8"),
            ("\"a\nb\"", 2, "a quoted string must not"),
            ("a[b]", 2, "Invalid index"),
            ("a[\"b\"", 5, "Unclosed index"),
            ("a.1", 2, "a name must begin"),
        ] {
            let last = tokenize(text).pop().unwrap();
            let FilterToken::Invalid(found) = last.token else { panic!("{text}: {last:?}") };
            assert!(found.contains(problem) && last.at == at, "{text}: {found} at {}", last.at);
        }
    }
}
