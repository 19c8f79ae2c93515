//! Text as people save it, and as messages show it. Pure.

use std::fmt::Display;

/// The file is neither UTF-8, nor UTF-16 with a byte-order mark.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("it is not UTF-8: line {line} has an invalid character. Save it as UTF-8")]
pub struct TextDecodeError {
    line: usize,
}

/// Decodes a file in a language such as JSON, HCL or base64. Line endings become line feeds.
pub fn decode_text(bytes: &[u8]) -> Result<String, TextDecodeError> {
    let (text, _, has_errors) = encoding_rs::UTF_8.decode(bytes);
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    if has_errors {
        let valid = text.chars().take_while(|&it| it != char::REPLACEMENT_CHARACTER);
        return Err(TextDecodeError { line: 1 + valid.filter(|&it| it == '\n').count() });
    }
    Ok(text)
}

/// Decodes a file whose invalid characters do no harm.
pub fn decode_text_lossy(bytes: &[u8]) -> String {
    encoding_rs::UTF_8.decode(bytes).0.into_owned()
}

pub fn has_byte_order_mark(bytes: &[u8]) -> bool {
    encoding_rs::Encoding::for_bom(bytes).is_some()
}

/// The program in a command line, for messages. Its arguments and variables may be secrets.
pub fn program_name(line: &str) -> &str {
    line.split_whitespace().next().filter(|word| !word.contains('=')).unwrap_or("…")
}

/// Brings a text to one line: each line break becomes one space, together with the white space around it.
pub fn one_line(text: &str) -> String {
    let lines: Vec<&str> = text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    lines.join(" ")
}

/// A text in one line. A long one loses its middle: errors begin with what was tried, and end with the reason.
pub fn shortened(text: &str, max_chars: usize) -> String {
    let line = text.split_whitespace().collect::<Vec<_>>().join(" ");
    let length = line.chars().count();
    if length <= max_chars {
        return line;
    }
    let start: String = line.chars().take(max_chars / 2).collect();
    let end: String = line.chars().skip(length - max_chars / 2).collect();
    format!("{start}…{end}")
}

/// A number with its noun, which is given in the singular: `1 query`, `2 queries`, `0 failing checks`.
pub fn counted(number: impl Display, noun: &str) -> String {
    let number = number.to_string();
    match noun.strip_suffix('y') {
        _ if number == "1" => format!("1 {noun}"),
        Some(stem) if !stem.ends_with(['a', 'e', 'o', 'u']) => format!("{number} {stem}ies"),
        _ if noun.ends_with(['s', 'x']) || noun.ends_with("ch") => format!("{number} {noun}es"),
        _ => format!("{number} {noun}s"),
    }
}

/// Base64 without the line ends that `base64 FILE` and MIME write, which Go ignores as well.
pub fn without_line_ends(text: &str) -> String {
    text.replace(['\r', '\n'], "")
}

/// Bytes as lower-case hexadecimal digits.
pub fn hex(bytes: &[u8]) -> String {
    data_encoding::HEXLOWER.encode(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn little(text: &str) -> Vec<u8> {
        text.encode_utf16().flat_map(u16::to_le_bytes).collect()
    }

    fn big(text: &str) -> Vec<u8> {
        text.encode_utf16().flat_map(u16::to_be_bytes).collect()
    }

    #[test]
    fn files_of_editors_and_shells_are_decoded() {
        let text = "a = \"Käse 😀\"\n";
        let marked = format!("\u{FEFF}{text}");
        for bytes in [
            text.as_bytes().to_vec(),
            marked.clone().into_bytes(),
            little(&marked),
            big(&marked),
            text.replace('\n', "\r\n").into_bytes(),
            text.replace('\n', "\r").into_bytes(),
            little(&marked.replace('\n', "\r\n")),
        ] {
            assert_eq!(decode_text(&bytes).as_deref(), Ok(text), "{bytes:x?}");
        }
        assert_eq!(decode_text(b"").as_deref(), Ok(""));
        assert_eq!(decode_text(b"\xEF\xBB\xBF").as_deref(), Ok(""));
    }

    #[test]
    fn unrecognisable_encodings_are_errors() {
        let latin = decode_text(b"a = 1\r\nb = \"K\xE4se\"").unwrap_err();
        assert_eq!(latin.to_string(), "it is not UTF-8: line 2 has an invalid character. Save it as UTF-8");
        assert_eq!(decode_text(b"\xFF\xFEa"), Err(TextDecodeError { line: 1 }));
        assert_eq!(decode_text(b"\xFF\xFE\x00\xD8a\x00"), Err(TextDecodeError { line: 1 }), "half a pair");
    }

    #[test]
    fn nouns_follow_their_number() {
        let table = [(1, "query"), (2, "query"), (0, "key"), (3, "address"), (11, "failing check")];
        let expected = ["1 query", "2 queries", "0 keys", "3 addresses", "11 failing checks"];
        assert_eq!(table.map(|(number, noun)| counted(number, noun)), expected);
    }

    #[test]
    fn joins_lines() {
        let table = [
            ("one", "one"),
            ("one\n", "one"),
            ("1 error occurred:\n\t* Failed:  x\n\n", "1 error occurred: * Failed:  x"),
            ("\n\r\n", ""),
        ];
        for (text, expected) in table {
            assert_eq!(one_line(text), expected);
        }
    }
}
