//! Output of a command: results on standard output, problems on standard error.
//!
//! Commands build their text with pure functions ([`columns`], or their own) and write it here. This module does not
//! interpret it, but makes control characters visible. If the reader is gone (`usher catalog services | head -1`), a
//! write returns [`io::ErrorKind::BrokenPipe`].

pub mod columns;
mod control_characters;
pub mod progress;

use std::io::{self, Write};

pub use self::control_characters::{escape_controls, escape_controls_in};

/// Output streams of a command.
pub struct Output {
    results: Box<dyn Write + Send>,
    problems: Box<dyn Write + Send>,
}

impl Output {
    /// The process's own streams.
    pub fn stdio() -> Self {
        Self { results: Box::new(io::stdout()), problems: Box::new(io::stderr()) }
    }

    /// Uses other streams, such as buffers.
    pub fn new(results: impl Write + Send + 'static, problems: impl Write + Send + 'static) -> Self {
        Self { results: Box::new(results), problems: Box::new(problems) }
    }

    /// Writes a line of a result. The text may have several lines.
    pub fn line(&mut self, text: impl AsRef<str>) -> io::Result<()> {
        writeln!(self.results, "{}", escape_controls(text.as_ref()))?;
        self.results.flush()
    }

    /// Reports a step of a command that makes changes. If the reader is gone, the command continues.
    pub fn step(&mut self, text: impl AsRef<str>) -> io::Result<()> {
        match self.line(text) {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
            written => written,
        }
    }

    /// Writes bytes of a result unchanged and flushes them.
    pub fn raw(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.results.write_all(bytes)?;
        self.results.flush()
    }

    /// Writes a problem. Errors of writing are ignored.
    pub fn problem(&mut self, text: impl AsRef<str>) {
        let _ = writeln!(self.problems, "{}", escape_controls(text.as_ref()));
    }
}

#[cfg(test)]
mod tests {}
