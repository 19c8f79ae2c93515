//! Parses single values as Go programs do in flags and environment variables. Pure.

use std::{
    num::{IntErrorKind, ParseIntError},
    time::Duration,
};

use crate::duration;

/// Parses a duration as Go's flags do, such as `1m30s`. It must be positive.
pub fn go_duration(text: &str) -> Result<Duration, String> {
    match duration::parse(text).map_err(|error| error.to_string())? {
        nanoseconds @ 1.. => Ok(duration::from_nanos(nanoseconds)),
        _ => Err("it must be greater than zero".to_owned()),
    }
}

/// Parses a duration that may be zero.
pub fn go_duration_or_zero(text: &str) -> Result<Duration, String> {
    if duration::parse(text).is_ok_and(|nanoseconds| nanoseconds == 0) { Ok(Duration::ZERO) } else { go_duration(text) }
}

/// Returns the `known` name most similar to an unknown one, if they differ by at most two typing errors.
pub fn did_you_mean<'k>(name: &str, known: impl IntoIterator<Item = &'k str>) -> Option<&'k str> {
    const SLIPS: usize = 2;
    let fold = |name: &str| name.to_ascii_lowercase().replace(['-', '_'], "");
    let typed = fold(name);
    let length = typed.chars().count();
    // The distance costs the product of both lengths, and is at least their difference.
    let folded = known.into_iter().map(|name| (fold(name), name));
    let near = folded.filter(|(folded, _)| folded.chars().count().abs_diff(length) <= SLIPS);
    let near = near.map(|(folded, name)| (strsim::osa_distance(&typed, &folded), name));
    // Short names are similar to many others.
    let near = near.filter(|(slips, _)| *slips <= SLIPS && *slips * 4 <= typed.len());
    near.min_by_key(|(slips, _)| *slips).map(|(_, name)| name)
}

/// Parses a boolean as Go does in flags and environment variables.
pub fn go_bool(text: &str) -> Option<bool> {
    match text {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

/// Parses an integer as Go's flags do: decimal, or with `0x`, `0o`, `0b` or a leading zero for other bases.
pub fn go_int(text: &str) -> Result<i64, String> {
    let (sign, digits) = match text.strip_prefix('-') {
        Some(digits) => ("-", digits),
        None => ("", text.trim_prefix('+')),
    };
    let (base, digits) = split_radix(digits)?;
    i64::from_str_radix(&format!("{sign}{digits}"), base).map_err(|error| parse_error_text(&error))
}

/// Parses an unsigned integer as Go's flags do. A sign is not permitted.
pub fn go_uint(text: &str) -> Result<u64, String> {
    let (base, digits) = split_radix(text)?;
    u64::from_str_radix(digits, base).map_err(|error| parse_error_text(&error))
}

/// Splits the prefix of the base from a number without its sign.
fn split_radix(digits: &str) -> Result<(u32, &str), String> {
    let (base, digits) = match digits.get(..2).map(str::to_ascii_lowercase).as_deref() {
        Some("0x") => (16, digits.get(2..).unwrap_or_default()),
        Some("0o") => (8, digits.get(2..).unwrap_or_default()),
        Some("0b") => (2, digits.get(2..).unwrap_or_default()),
        Some(two) if two.starts_with('0') => (8, digits.get(1..).unwrap_or_default()),
        _ => (10, digits),
    };
    // `from_str_radix` accepts a sign, which is not valid after the prefix.
    if !digits.starts_with(|c: char| c.is_ascii_alphanumeric()) {
        return Err("parse error".into());
    }
    Ok((base, digits))
}

fn parse_error_text(error: &ParseIntError) -> String {
    match error.kind() {
        IntErrorKind::PosOverflow | IntErrorKind::NegOverflow => "value out of range".into(),
        _ => "parse error".into(),
    }
}

/// Parses an integer literal of Go: as [`go_int`], with underscores between digits.
pub fn go_literal(text: &str) -> Result<i64, String> {
    let misplaced = text.contains("__") || text.ends_with('_') || text.trim_start_matches(['-', '+']).starts_with('_');
    let read = if misplaced { Err("parse error".into()) } else { go_int(&text.replace('_', "")) };
    read.map_err(|problem| match problem.as_str() {
        "parse error" => "it is not a whole number".into(),
        _ => problem,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_meant() {
        let known = ["data-dir", "dns-port", "node", "http-port"];
        for (typed, expected) in [
            ("datadir", Some("data-dir")),
            ("data_dir", Some("data-dir")),
            ("http-prot", Some("http-port")),
            ("nod", None),
            ("nodes", Some("node")),
            ("nonsense", None),
        ] {
            assert_eq!(did_you_mean(typed, known), expected, "{typed}");
        }
    }

    #[test]
    fn times_are_gos_and_more_than_nothing() {
        assert_eq!(go_duration("1.5s"), Ok(Duration::from_millis(1500)));
        for text in ["0", "0s", "-1s", "10", "soon", ""] {
            assert!(go_duration(text).is_err(), "{text}");
        }
    }

    #[test]
    fn numbers_are_gos() {
        let good =
            [("0", 0), ("80", 80), ("-1", -1), ("+7", 7), ("0x10", 16), ("-0x10", -16), ("0b11", 3), ("017", 15)];
        for (text, expected) in good {
            assert_eq!(go_int(text), Ok(expected), "{text}");
        }
        for text in ["", "-", "abc", "1 ", "0x", "0x-1", "--1", "1.5", "09", "é"] {
            assert_eq!(go_int(text), Err("parse error".into()), "{text}");
        }
        assert_eq!(go_int("9223372036854775808"), Err("value out of range".into()));
        assert_eq!((go_uint("0x10"), go_uint("18446744073709551615")), (Ok(16), Ok(u64::MAX)));
        for (text, problem) in
            [("-1", "parse error"), ("+1", "parse error"), ("18446744073709551616", "value out of range")]
        {
            assert_eq!(go_uint(text), Err(problem.into()), "{text}");
        }
    }

    #[test]
    fn underscores_stand_between_digits() {
        for (text, expected) in [("80", 80), ("1_000", 1000), ("0x_50", 80), ("-0b1_0", -2)] {
            assert_eq!(go_literal(text), Ok(expected), "{text}");
        }
        for text in ["_1", "1_", "1__0", "-_1", "80.0", ""] {
            assert_eq!(go_literal(text), Err("it is not a whole number".into()), "{text}");
        }
        assert_eq!(go_literal("99999999999999999999"), Err("value out of range".into()));
    }
}
