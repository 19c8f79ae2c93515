//! Data argument of a command: the text itself, `@file`, or `-` for standard input.

use std::{
    fs::File,
    io::{self, Read},
};

use usher_net::error_text;

use crate::commands::CommandError;

/// Maximum number of bytes that are read. It also limits files without an end.
const MAX_SIZE: u64 = 1 << 30;

/// Loads the data that `word` stands for.
pub fn load(word: &str) -> Result<Vec<u8>, CommandError> {
    let failed =
        |source: &str, problem: String| CommandError::Other(format!("Error! Failed to read {source}: {problem}"));
    if word == "-" {
        return read_limited(io::stdin(), MAX_SIZE).map_err(|error| failed("stdin", error_text::io_error(&error)));
    }
    let Some(path) = word.strip_prefix('@') else { return Ok(word.as_bytes().to_vec()) };
    let file =
        File::open(path).map_err(|error| failed("file", format!("open {path}: {}", error_text::io_error(&error))))?;
    read_limited(file, MAX_SIZE).map_err(|error| failed("file", format!("{path}: {}", error_text::io_error(&error))))
}

/// Like [`load`], for text such as rules. Accepts all encodings in which editors save it.
pub fn load_text(word: &str) -> Result<String, CommandError> {
    let bytes = load(word)?;
    usher_syntax::decode_text(&bytes)
        .map_err(|problem| CommandError::Other(format!("Error! Failed to read text: {problem}")))
}

fn read_limited(source: impl Read, max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let count = source.take(max + 1).read_to_end(&mut bytes)?;
    if u64::try_from(count).is_ok_and(|count| count <= max) {
        Ok(bytes)
    } else {
        Err(io::Error::new(io::ErrorKind::FileTooLarge, format!("it holds more than {max} bytes")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_and_files() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("v");
        std::fs::write(&path, [0, 255, b'\n']).unwrap();
        assert_eq!(load("a@b").unwrap(), b"a@b");
        assert_eq!(load("").unwrap(), b"");
        assert_eq!(load(&format!("@{}", path.display())).unwrap(), [0, 255, b'\n']);
        let missing = load("@/nonexistent").unwrap_err().to_string();
        assert!(
            missing.starts_with("Error! Failed to read file: open /nonexistent: no such file or directory"),
            "{missing}"
        );
        let directory = load(&format!("@{}", directory.path().display())).unwrap_err().to_string();
        assert!(directory.ends_with(if cfg!(windows) { "permission denied" } else { "is a directory" }), "{directory}");
    }

    #[test]
    fn endless_input_is_an_error() {
        assert_eq!(read_limited(&b"1234"[..], 4).unwrap(), b"1234");
        assert_eq!(read_limited(io::repeat(0), 4).unwrap_err().to_string(), "it holds more than 4 bytes");
    }
}
