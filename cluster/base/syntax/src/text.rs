//! Decodes text files: with a byte-order mark, in UTF-16 (PowerShell, Notepad), with any line endings. Pure.
//!
//! Encodings that can be recognised are decoded. Legacy code pages cannot, so the error names the line instead of guessing.

/// The file is in no recognisable encoding.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TextDecodeError {
    /// Invalid UTF-8, most likely text in a legacy code page.
    #[error("it is not UTF-8: line {line} has the byte 0x{byte:02X}. Save it as UTF-8")]
    Utf8 {
        /// Line number, from 1.
        line: usize,
        byte: u8,
    },
    /// It begins as UTF-16, but is invalid.
    #[error("it is damaged UTF-16. Save it as UTF-8")]
    Utf16,
    /// UTF-32, which is not supported.
    #[error("it is UTF-32. Save it as UTF-8")]
    Utf32,
}

/// Encoding of a text file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TextEncoding {
    /// UTF-8 without a byte-order mark.
    Utf8,
    /// UTF-8 with a byte-order mark.
    Utf8WithBom,
    /// Little-endian, as on Windows.
    Utf16Le,
    Utf16Be,
}

impl TextEncoding {
    /// The encoding that the byte-order mark tells; UTF-8 without one.
    pub fn from_bom(bytes: &[u8]) -> Self {
        match bytes {
            [0xEF, 0xBB, 0xBF, ..] => Self::Utf8WithBom,
            [0xFF, 0xFE, ..] => Self::Utf16Le,
            [0xFE, 0xFF, ..] => Self::Utf16Be,
            _ => Self::Utf8,
        }
    }

    /// The encoding of a text that begins with an ASCII character, which reveals UTF-16 even without a byte-order mark.
    fn detect(bytes: &[u8]) -> Self {
        match (Self::from_bom(bytes), bytes) {
            (Self::Utf8, [1..=0xFF, 0, ..]) => Self::Utf16Le,
            (Self::Utf8, [0, 1..=0xFF, ..]) => Self::Utf16Be,
            (marked, _) => marked,
        }
    }
}

/// Decodes a file in a language such as JSON, HCL or base64. Line endings become line feeds.
///
/// Trailing NUL and Ctrl-Z characters, which C and DOS programs append, are removed.
pub fn decode_text(bytes: &[u8]) -> Result<String, TextDecodeError> {
    if matches!(
        bytes,
        [0xFF, 0xFE, 0, 0, ..] | [0, 0, 0xFE, 0xFF, ..] | [1..=0xFF, 0, 0, 0, ..] | [0, 0, 0, 1..=0xFF, ..]
    ) {
        return Err(TextDecodeError::Utf32);
    }
    let text = match TextEncoding::detect(bytes) {
        TextEncoding::Utf8 | TextEncoding::Utf8WithBom => decode_utf8(bytes)?.to_owned(),
        TextEncoding::Utf16Le => String::from_utf16le(bytes).map_err(|_| TextDecodeError::Utf16)?,
        TextEncoding::Utf16Be => String::from_utf16be(bytes).map_err(|_| TextDecodeError::Utf16)?,
    };
    let text = text.trim_prefix('\u{FEFF}').trim_end_matches(['\u{1A}', '\0']).to_owned();
    Ok(if text.contains('\r') { text.replace("\r\n", "\n").replace('\r', "\n") } else { text })
}

fn decode_utf8(bytes: &[u8]) -> Result<&str, TextDecodeError> {
    std::str::from_utf8(bytes).map_err(|error| {
        let (good, bad) = bytes.split_at(error.valid_up_to());
        let line = 1 + good.iter().filter(|byte| **byte == b'\n').count();
        TextDecodeError::Utf8 { line, byte: bad.first().copied().unwrap_or_default() }
    })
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

/// Base64 without the line ends that `base64 FILE` and MIME write, which Go ignores as well.
pub fn without_line_ends(text: &str) -> String {
    text.replace(['\r', '\n'], "")
}

/// Bytes as lower-case hexadecimal digits.
pub fn hex(bytes: &[u8]) -> String {
    bytes
        .iter()
        .flat_map(|byte| [byte >> 4, byte & 15])
        .filter_map(|digit| char::from_digit(digit.into(), 16))
        .collect()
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
    fn trailing_control_characters_and_utf_32() {
        assert_eq!(decode_text(b"a = 1\n\x1a").unwrap(), "a = 1\n");
        assert_eq!(decode_text(b"{}\0").unwrap(), "{}");
        assert_eq!(decode_text(b"\xff\xfe\0\0{\0\0\0"), Err(TextDecodeError::Utf32));
        assert_eq!(decode_text(b"{\0\0\0}\0\0\0"), Err(TextDecodeError::Utf32));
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
            little(text),
            big(text),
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
        assert_eq!(latin.to_string(), "it is not UTF-8: line 2 has the byte 0xE4. Save it as UTF-8");
        assert_eq!(decode_text(b"\xFF\xFEa"), Err(TextDecodeError::Utf16));
        assert_eq!(decode_text(b"\xFF\xFE\x00\xD8a\x00"), Err(TextDecodeError::Utf16), "half a pair");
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
