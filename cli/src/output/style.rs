//! Text with colours for a terminal, and numbers with their nouns. Pure.
//!
//! Styles are kept beside the text, not in it, so text that others chose cannot set any. A colour only repeats what the
//! words say: pipes and files get the same text without it.

use std::{
    fmt::{self, Display},
    ops::{Add, AddAssign, Range},
};

use usher_invariant::DebugUnwrap as _;

use super::escape_controls;

/// Meaning of a piece of text, which a terminal shows as a colour or weight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TextStyle {
    Plain,
    /// Green.
    Good,
    /// Yellow.
    Warning,
    /// Red.
    Bad,
    /// Bold: headings, and commands to type.
    Strong,
    /// Dim: details.
    Faint,
}

impl TextStyle {
    /// The text in this style.
    pub fn paint(self, text: impl Into<String>) -> StyledText {
        let text = text.into();
        StyledText { styles: Vec::from_iter(self.rendition().map(|rendition| (0..text.len(), rendition))), text }
    }

    /// Parameter of the escape sequence "select graphic rendition" (ECMA-48, 8.3.117).
    fn rendition(self) -> Option<u8> {
        match self {
            Self::Plain => None,
            Self::Good => Some(32),
            Self::Warning => Some(33),
            Self::Bad => Some(31),
            Self::Strong => Some(1),
            Self::Faint => Some(2),
        }
    }
}

/// The state of a check, an instance or a member in its colour. Other words stay plain.
pub fn paint_state(state: &str) -> StyledText {
    let style = match state {
        "passing" | "alive" | "healthy" | "ok" => TextStyle::Good,
        "warning" | "leaving" | "draining" | "maintenance" | "flapping" => TextStyle::Warning,
        "critical" | "failed" => TextStyle::Bad,
        "left" => TextStyle::Faint,
        _ => TextStyle::Plain,
    };
    style.paint(state)
}

/// Pieces of text with their styles, joined by `+`. [`Display`] gives the text alone.
#[derive(Clone, Debug, Default)]
pub struct StyledText {
    text: String,
    /// The bytes of each piece that is not plain, in order, with its [rendition](TextStyle::rendition).
    styles: Vec<(Range<usize>, u8)>,
}

impl StyledText {
    /// Joins lines, without a final newline.
    pub fn from_lines(lines: impl IntoIterator<Item = impl Into<Self>>) -> Self {
        lines.into_iter().map(Into::into).reduce(|text, line| text + "\n" + line).unwrap_or_default()
    }

    /// Number of characters.
    pub(super) fn width(&self) -> usize {
        self.text.chars().count()
    }

    /// Appends a character that many times.
    pub(super) fn fill(&mut self, character: char, count: usize) {
        self.text.extend(std::iter::repeat_n(character, count));
    }

    /// The text with escape sequences for its styles. Its own control characters are made visible.
    pub(super) fn to_ansi(&self) -> String {
        let piece = |bytes: Range<usize>| escape_controls(self.text.get(bytes).debug_unwrap());
        let (mut ansi, mut end) = (String::new(), 0);
        for (bytes, rendition) in &self.styles {
            ansi += &format!("{}\u{1b}[{rendition}m{}\u{1b}[0m", piece(end..bytes.start), piece(bytes.clone()));
            end = bytes.end;
        }
        ansi + &piece(end..self.text.len())
    }
}

impl Display for StyledText {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.text)
    }
}

impl From<String> for StyledText {
    fn from(text: String) -> Self {
        TextStyle::Plain.paint(text)
    }
}

impl From<&str> for StyledText {
    fn from(text: &str) -> Self {
        TextStyle::Plain.paint(text)
    }
}

impl<T: Into<Self>> AddAssign<T> for StyledText {
    fn add_assign(&mut self, more: T) {
        let (Self { text, styles }, offset) = (more.into(), self.text.len());
        self.styles.extend(styles.into_iter().map(|(bytes, style)| (offset + bytes.start..offset + bytes.end, style)));
        self.text += &text;
    }
}

impl<T: Into<Self>> Add<T> for StyledText {
    type Output = Self;

    fn add(mut self, more: T) -> Self {
        self += more;
        self
    }
}

/// Whether a terminal is to get colours, by these environment variables. Windows Terminal sets `WT_SESSION` and no `TERM`.
pub(super) fn wants_colours(variable: impl Fn(&str) -> Option<String>) -> bool {
    let set = |name| variable(name).filter(|value| !value.is_empty());
    set("NO_COLOR").is_none() && set("TERM").map_or_else(|| set("WT_SESSION").is_some(), |name| name != "dumb")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_styles_become_escape_sequences() {
        let text =
            StyledText::from_lines([paint_state("critical") + " web\u{1b}[8m", TextStyle::Strong.paint("\u{7}")]);
        assert_eq!(text.to_ansi(), "\u{1b}[31mcritical\u{1b}[0m web\\u001b[8m\n\u{1b}[1m\\u0007\u{1b}[0m");
        assert_eq!((StyledText::from("größe ") + paint_state("ok")).to_ansi(), "größe \u{1b}[32mok\u{1b}[0m");
        assert_eq!(text.to_string(), "critical web\u{1b}[8m\n\u{7}");
    }

    #[test]
    fn the_environment_decides_about_colours() {
        let table: [(&[(&str, &str)], bool); 6] = [
            (&[("TERM", "xterm")], true),
            (&[("TERM", "xterm"), ("NO_COLOR", "")], true),
            (&[("TERM", "xterm"), ("NO_COLOR", "1")], false),
            (&[("TERM", "dumb")], false),
            (&[("WT_SESSION", "7")], true),
            (&[], false),
        ];
        for (variables, expected) in table {
            let variable = |name: &str| variables.iter().find(|it| it.0 == name).map(|it| it.1.to_owned());
            assert_eq!(wants_colours(variable), expected, "{variables:?}");
        }
    }
}
