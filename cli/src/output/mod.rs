//! Output of a command: results on standard output, problems on standard error.
//!
//! Commands build their text with pure functions ([`columns`], or their own) and write it here. This module does not
//! interpret it, but makes control characters visible. If the reader is gone (`usher catalog services | head -1`), a
//! write returns [`io::ErrorKind::BrokenPipe`].

pub mod columns;
mod control_characters;
pub mod fitted_table;
pub mod progress;
pub mod style;

use std::io::{self, IsTerminal, Write};

pub use self::control_characters::{escape_controls, escape_controls_in};
use self::style::StyledText;

/// Output streams of a command.
pub struct Output {
    results: Box<dyn Write + Send>,
    problems: Box<dyn Write + Send>,
    /// Whether both streams go to a terminal.
    is_terminal: bool,
    /// Whether results go to a terminal that is to get colours.
    has_colours: bool,
    width: Option<usize>,
    has_steps: bool,
}

impl Output {
    /// The process's own streams.
    pub fn stdio() -> Self {
        let has_colours = io::stdout().is_terminal() && style::wants_colours(|name| std::env::var(name).ok());
        let is_terminal = io::stdout().is_terminal() && io::stderr().is_terminal();
        let width = terminal_size::terminal_size_of(io::stdout()).map(|(width, _)| width.0.into());
        Self { is_terminal, has_colours, width, ..Self::new(io::stdout(), io::stderr()) }
    }

    /// Uses other streams, such as buffers.
    pub fn new(results: impl Write + Send + 'static, problems: impl Write + Send + 'static) -> Self {
        Self {
            results: Box::new(results),
            problems: Box::new(problems),
            is_terminal: false,
            has_colours: false,
            width: None,
            has_steps: true,
        }
    }

    /// Whether a person reads everything, and no script any of it.
    pub fn is_terminal(&self) -> bool {
        self.is_terminal
    }

    /// The number of columns, if results go to a terminal.
    pub fn width(&self) -> Option<usize> {
        self.width
    }

    /// Writes a line of a result. The text may have several lines.
    pub fn line(&mut self, text: impl AsRef<str>) -> io::Result<()> {
        self.raw(format!("{}\n", escape_controls(text.as_ref())).as_bytes())
    }

    /// Like [`Self::line`], with colours on a terminal.
    pub fn styled(&mut self, text: &StyledText) -> io::Result<()> {
        if self.has_colours { self.raw((text.to_ansi() + "\n").as_bytes()) } else { self.line(text.to_string()) }
    }

    /// Leaves out the [steps](Self::step) from now on, because the result is JSON.
    pub fn omit_steps(&mut self) {
        self.has_steps = false;
    }

    /// Reports a step of a command that makes changes. If the reader is gone, the command continues.
    pub fn step(&mut self, text: impl AsRef<str>) -> io::Result<()> {
        self.styled_step(&style::TextStyle::Plain.paint(text.as_ref()))
    }

    /// Like [`Self::step`], with colours on a terminal.
    pub fn styled_step(&mut self, text: &StyledText) -> io::Result<()> {
        if !self.has_steps {
            return Ok(());
        }
        match self.styled(text) {
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
            written => written,
        }
    }

    /// Writes bytes of a result unchanged and flushes them.
    pub fn raw(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.results.write_all(bytes)?;
        self.results.flush()
    }

    /// Writes a problem in one piece, because a child process may share the stream. Errors of writing are ignored.
    pub fn problem(&mut self, text: impl AsRef<str>) {
        let _ = self.problems.write_all(format!("{}\n", escape_controls(text.as_ref())).as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Sender, channel};

    use super::*;

    struct WriteRecorder(Sender<Vec<u8>>);

    impl Write for WriteRecorder {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.send(bytes.to_vec()).unwrap();
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn a_line_and_its_end_are_one_write() {
        let (sender, writes) = channel();
        let mut out = Output::new(WriteRecorder(sender.clone()), WriteRecorder(sender));
        out.line("one").unwrap();
        out.problem("two");
        assert_eq!(writes.try_iter().collect::<Vec<_>>(), [b"one\n", b"two\n"]);
    }
}
