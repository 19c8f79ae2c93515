//! Normalises record values for comparison. Pure.

use std::net::IpAddr;

use hickory_proto::rr::RecordType;

/// The normal form of a record's value in zone-file format, for comparison and display.
pub(super) fn normalize(kind: RecordType, value: &str) -> String {
    let value = value.trim();
    match kind {
        RecordType::A | RecordType::AAAA => {
            value.parse::<IpAddr>().map_or_else(|_| value.to_ascii_lowercase(), |ip| ip.to_string())
        }
        RecordType::TXT => unquoted(value),
        _ => {
            let words = value.split_ascii_whitespace().map(|word| without_dot(word).to_ascii_lowercase());
            words.collect::<Vec<_>>().join(" ")
        }
    }
}

/// A name without its final dot; the root keeps it.
fn without_dot(word: &str) -> &str {
    match word.strip_suffix('.') {
        Some("") | None => word,
        Some(name) => name,
    }
}

/// The strings of a TXT record joined, as applications read them (as in RFC 7208 section 3.3).
fn unquoted(value: &str) -> String {
    if !value.starts_with('"') {
        return value.to_owned();
    }
    let mut text = String::new();
    let mut quoted = false;
    let mut escaped = false;
    for character in value.chars() {
        match character {
            character if escaped => {
                escaped = false;
                text.push(character);
            }
            '\\' => escaped = true,
            '"' => quoted = !quoted,
            character if quoted => text.push(character),
            // Space between two strings.
            _ => {}
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_values_have_one_normal_form() {
        let cases = [
            (RecordType::A, " 10.0.0.1 ", "10.0.0.1"),
            (RecordType::AAAA, "2001:DB8:0:0::1", "2001:db8::1"),
            (RecordType::A, "Nonsense.", "nonsense."),
            (RecordType::CNAME, "Web.Example.", "web.example"),
            (RecordType::NS, ".", "."),
            (RecordType::MX, "10  Mail.example.", "10 mail.example"),
            (RecordType::SRV, "1 1 80 a.example.", "1 1 80 a.example"),
            (RecordType::TXT, "V=1 as it is.", "V=1 as it is."),
            (RecordType::TXT, "\"V=1 \" \"two \\\" \\\\\"", "V=1 two \" \\"),
        ];
        for (kind, given, expected) in cases {
            assert_eq!(normalize(kind, given), expected);
        }
    }
}
