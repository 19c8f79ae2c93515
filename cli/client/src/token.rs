//! The ACL token of requests. A command that runs for long follows the changes of its file.

use std::{
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
};

use usher_net::error_text;

use super::error::ClientError;

pub(super) struct TokenSource {
    /// `None` for a pipe, which can be read only once.
    file: Option<PathBuf>,
    last: Mutex<String>,
}

impl TokenSource {
    /// The file overrides the `given` token, unless it is empty.
    pub(super) fn open(given: String, file: Option<PathBuf>) -> Result<Self, ClientError> {
        let stored = file.as_deref().map(read).transpose()?.flatten();
        Ok(Self { file: file.filter(|path| path.is_file()), last: Mutex::new(stored.unwrap_or(given)) })
    }

    /// The last token stays while its file is missing or empty, as during its replacement.
    pub(super) fn current(&self) -> String {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(Ok(Some(token))) = self.file.as_deref().map(read) {
            *last = token;
        }
        last.clone()
    }
}

fn read(path: &Path) -> Result<Option<String>, ClientError> {
    let failed = |problem| ClientError::File { what: "token file", path: path.to_owned(), problem };
    let bytes = std::fs::read(path).map_err(|error| failed(error_text::io_error(&error)))?;
    let text = usher_syntax::decode_text(&bytes).map_err(|problem| failed(problem.to_string()))?;
    Ok(Some(text.trim().to_owned()).filter(|token| !token.is_empty()))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn the_last_token_in_the_file_counts() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let source = TokenSource::open("flag".to_owned(), Some(file.path().to_owned())).unwrap();
        for (content, expected) in [("", "flag"), (" first\n", "first"), ("\n", "first"), ("second", "second")] {
            fs::write(file.path(), content).unwrap();
            assert_eq!(source.current(), expected);
        }
        drop(file);
        assert_eq!(source.current(), "second");
    }

    #[test]
    fn a_file_that_is_missing_at_the_start_is_an_error() {
        let Err(error) = TokenSource::open(String::new(), Some("/nonexistent/token".into())) else {
            panic!("it opens")
        };
        assert!(error.to_string().starts_with("Error loading token file: /nonexistent/token: "), "{error}");
    }
}
