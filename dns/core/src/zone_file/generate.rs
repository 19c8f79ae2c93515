//! `$GENERATE 1-100 host-${0,3} A 10.0.0.$`: BIND's directive for records that differ in a number. Pure.

use std::str::from_utf8;

use usher_invariant::DebugUnwrap as _;

use super::{LineError, lexer::Word, words::Words};

/// The numbers of a `$GENERATE`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Range {
    first: u32,
    last: u32,
    step: u32,
}

impl Range {
    /// Parses `1-100` or `1-100/2`.
    pub(super) fn parse(words: &mut Words<'_, '_>) -> Result<Self, LineError> {
        const EXAMPLE: &str = "a range such as 1-100 or 0-254/2, up to 2147483647";
        let word = words.next(EXAMPLE)?;
        let parse = || {
            let text = from_utf8(word.text).ok()?;
            let (range, step) = text.split_once('/').unwrap_or((text, "1"));
            let (first, last) = range.split_once('-')?;
            let range = Self { first: first.parse().ok()?, last: last.parse().ok()?, step: step.parse().ok()? };
            let is_valid = range.first <= range.last && range.step > 0 && range.last <= i32::MAX as u32;
            is_valid.then_some(range)
        };
        parse().ok_or_else(|| words.error(format!("{:?} is not {EXAMPLE}", String::from_utf8_lossy(word.text))))
    }

    /// How many numbers there are.
    pub(super) fn count(self) -> usize {
        ((self.last - self.first) / self.step) as usize + 1
    }

    /// The numbers, in order.
    pub(super) fn numbers(self) -> impl Iterator<Item = i64> {
        (i64::from(self.first)..=i64::from(self.last)).step_by(self.step as usize)
    }
}

/// The data of the records, as a template. One text in quotes stands for what is in it; several words stand for
/// themselves.
pub(super) fn template(words: &[Word<'_>]) -> Vec<u8> {
    if let [only] = words
        && only.is_quoted
    {
        return without_escaped_quotes(only.text);
    }
    let mut text = Vec::new();
    for word in words {
        if !word.is_joined {
            text.push(b' ');
        }
        let quote: &[u8] = if word.is_quoted { b"\"" } else { b"" };
        text.extend([quote, word.text, quote].concat());
    }
    text
}

fn without_escaped_quotes(text: &[u8]) -> Vec<u8> {
    let mut plain = Vec::with_capacity(text.len());
    let mut rest = text;
    loop {
        match rest {
            [b'\\', b'"', after @ ..] => {
                plain.push(b'"');
                rest = after;
            }
            [b'\\', escaped, after @ ..] => {
                plain.extend([b'\\', *escaped]);
                rest = after;
            }
            [byte, after @ ..] => {
                plain.push(*byte);
                rest = after;
            }
            [] => return plain,
        }
    }
}

/// Appends `template` with `number` for each `$`. `$$` and `\$` are a dollar sign.
pub(super) fn expand(template: &[u8], number: i64, out: &mut Vec<u8>) -> Result<(), String> {
    let mut rest = template;
    loop {
        rest = match rest {
            [b'\\', escaped, after @ ..] => {
                out.extend([b'\\', *escaped]);
                after
            }
            [b'$', b'$', after @ ..] => {
                out.push(b'$');
                after
            }
            [b'$', b'{', after @ ..] => {
                let end = after.iter().position(|byte| *byte == b'}').ok_or("`${` has no `}`")?;
                let (modifier, after) = after.split_at_checked(end).debug_unwrap();
                let text = String::from_utf8_lossy(modifier);
                let value = format_number(&text, number).ok_or_else(|| {
                    format!(
                        "`${{{text}}}` is not `${{OFFSET,WIDTH,BASE}}`: a number to add, up to 255 digits, and d, o, x, X, n \
                         or N"
                    )
                })?;
                out.extend(value.into_bytes());
                after.get(1..).debug_unwrap()
            }
            [b'$', after @ ..] => {
                out.extend(number.to_string().into_bytes());
                after
            }
            [byte, after @ ..] => {
                out.push(*byte);
                after
            }
            [] => return Ok(()),
        }
    }
}

/// The number as `OFFSET,WIDTH,BASE` says; width and base may be left out.
fn format_number(modifier: &str, number: i64) -> Option<String> {
    let mut parts = modifier.split(',');
    let offset: i32 = parts.next()?.parse().ok()?;
    let width = usize::from(parts.next().map_or(Some(0), |width| width.parse::<u8>().ok())?);
    let base = parts.next().unwrap_or("d");
    let value = number + i64::from(offset);
    if parts.next().is_some() {
        return None;
    }
    let unsigned = u32::try_from(value & i64::from(u32::MAX)).ok()?;
    Some(match base {
        "d" => format!("{value:0width$}"),
        "o" => format!("{unsigned:0width$o}"),
        "x" => format!("{unsigned:0width$x}"),
        "X" => format!("{unsigned:0width$X}"),
        "n" => nibbles(unsigned, width),
        "N" => nibbles(unsigned, width).to_uppercase(),
        _ => return None,
    })
}

/// Hexadecimal digits as labels, the last one first, as in `ip6.arpa`. The width counts the dots.
fn nibbles(mut value: u32, mut width: usize) -> String {
    let mut text = String::new();
    loop {
        text.extend(char::from_digit(value & 0xF, 16));
        value >>= 4;
        width = width.saturating_sub(1);
        if width == 0 && value == 0 {
            return text;
        }
        text.push('.');
        width = width.saturating_sub(1);
        if width == 0 && value == 0 {
            return text;
        }
    }
}
