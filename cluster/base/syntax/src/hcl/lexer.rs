//! Splits HCL 1 text into tokens.
//!
//! Handles names, numbers, strings with escapes and interpolations (kept as written), heredocs and comments. Newlines
//! only end comments. Pure.

use super::{HclError, TextPosition};

/// One token.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum HclToken {
    Ident(String),
    Text(String),
    Int(i64),
    Float(f64),
    Bool(bool),
    Assign,
    Comma,
    LeftBrace,
    RightBrace,
    LeftBracket,
    RightBracket,
    End,
}

impl HclToken {
    /// Name of the token in error messages.
    pub(super) fn describe(&self) -> String {
        match self {
            Self::Ident(name) => format!("'{name}'"),
            Self::Text(_) => "a string".into(),
            Self::Int(_) | Self::Float(_) => "a number".into(),
            Self::Bool(value) => format!("'{value}'"),
            Self::Assign => "'='".into(),
            Self::Comma => "','".into(),
            Self::LeftBrace => "'{'".into(),
            Self::RightBrace => "'}'".into(),
            Self::LeftBracket => "'['".into(),
            Self::RightBracket => "']'".into(),
            Self::End => "the end of the file".into(),
        }
    }
}

/// A token with its position.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct PositionedToken {
    pub(super) token: HclToken,
    pub(super) at: TextPosition,
}

/// Reads the tokens of a text in order.
pub(super) struct HclLexer<'t> {
    rest: &'t str,
    at: TextPosition,
}

impl<'t> HclLexer<'t> {
    pub(super) fn new(text: &'t str) -> Self {
        Self { rest: text, at: TextPosition { line: 1, column: 1 } }
    }

    /// The next token; [`HclToken::End`] at the end, however often it is called.
    pub(super) fn next(&mut self) -> Result<PositionedToken, HclError> {
        self.skip_blank()?;
        let at = self.at;
        let Some(first) = self.peek() else {
            return Ok(PositionedToken { token: HclToken::End, at });
        };
        let token = match first {
            '=' => self.take_single(HclToken::Assign),
            ',' => self.take_single(HclToken::Comma),
            '{' => self.take_single(HclToken::LeftBrace),
            '}' => self.take_single(HclToken::RightBrace),
            '[' => self.take_single(HclToken::LeftBracket),
            ']' => self.take_single(HclToken::RightBracket),
            '"' => self.string()?,
            '<' => self.heredoc()?,
            '-' | '.' | '0'..='9' => self.number()?,
            c if c == '_' || c.is_alphabetic() => self.name(),
            c => return Err(self.error(format!("unexpected character {c:?}{}", typography_hint(c)))),
        };
        Ok(PositionedToken { token, at })
    }

    fn error(&self, problem: impl Into<String>) -> HclError {
        HclError { at: self.at, problem: problem.into() }
    }

    fn peek(&self) -> Option<char> {
        self.rest.chars().next()
    }

    fn bump(&mut self) -> Option<char> {
        let mut chars = self.rest.chars();
        let c = chars.next()?;
        self.rest = chars.as_str();
        if c == '\n' {
            self.at = TextPosition { line: self.at.line + 1, column: 1 };
        } else {
            self.at.column += 1;
        }
        Some(c)
    }

    fn take_single(&mut self, token: HclToken) -> HclToken {
        self.bump();
        token
    }

    fn take_while(&mut self, mut accept: impl FnMut(char) -> bool) -> String {
        let mut taken = String::new();
        while let Some(c) = self.peek().filter(|c| accept(*c)) {
            taken.push(c);
            self.bump();
        }
        taken
    }

    fn skip_blank(&mut self) -> Result<(), HclError> {
        loop {
            let Some(c) = self.peek() else { return Ok(()) };
            match c {
                // Files that were concatenated may have byte-order marks in the middle.
                ' ' | '\t' | '\r' | '\n' | '\u{FEFF}' => {
                    self.bump();
                }
                '#' => self.skip_line(),
                '/' if self.rest.starts_with("//") => self.skip_line(),
                '/' if self.rest.starts_with("/*") => self.skip_block()?,
                '/' => return Err(self.error("expected a second '/' or '*' for a comment")),
                _ => return Ok(()),
            }
        }
    }

    fn skip_line(&mut self) {
        self.take_while(|c| c != '\n');
    }

    fn skip_block(&mut self) -> Result<(), HclError> {
        let unterminated = self.error("comment not terminated");
        self.bump();
        self.bump();
        while !self.rest.starts_with("*/") {
            if self.bump().is_none() {
                return Err(unterminated);
            }
        }
        self.bump();
        self.bump();
        Ok(())
    }

    fn name(&mut self) -> HclToken {
        let name = self.take_while(|c| c == '_' || c == '-' || c == '.' || c.is_alphanumeric());
        match name.as_str() {
            "true" => HclToken::Bool(true),
            "false" => HclToken::Bool(false),
            _ => HclToken::Ident(name),
        }
    }

    fn number(&mut self) -> Result<HclToken, HclError> {
        let start = self.error("");
        let fail = |problem: String| HclError { at: start.at, problem };
        let mut text = String::new();
        if self.peek() == Some('-') {
            text.push('-');
            self.bump();
            if !self.peek().is_some_and(|c| c.is_ascii_digit()) {
                return Err(fail("expected a digit after '-'".into()));
            }
        }
        if self.rest.starts_with("0x") || self.rest.starts_with("0X") {
            self.bump();
            self.bump();
            text.push_str(&self.take_while(|c| c.is_ascii_hexdigit()));
            return i64::from_str_radix(&text, 16)
                .map(HclToken::Int)
                .map_err(|_| fail(format!("0x{text} is not a 64-bit number")));
        }
        text.push_str(&self.take_while(|c| c.is_ascii_digit()));
        let mut float = false;
        if self.peek() == Some('.') {
            float = true;
            self.bump();
            text.push('.');
            text.push_str(&self.take_while(|c| c.is_ascii_digit()));
        }
        if matches!(self.peek(), Some('e' | 'E')) {
            float = true;
            self.bump();
            text.push('e');
            if let Some(sign) = self.peek().filter(|c| matches!(c, '+' | '-')) {
                text.push(sign);
                self.bump();
            }
            text.push_str(&self.take_while(|c| c.is_ascii_digit()));
        }
        if float {
            let value = text.parse::<f64>().ok().filter(|value| value.is_finite());
            return value.map(HclToken::Float).ok_or_else(|| fail(format!("{text} is not a number")));
        }
        let digits = text.trim_start_matches('-');
        let octal = digits.len() > 1 && digits.starts_with('0');
        let value = i64::from_str_radix(&text, if octal { 8 } else { 10 });
        value.map(HclToken::Int).map_err(|_| fail(format!("{text} is not a 64-bit number")))
    }

    fn string(&mut self) -> Result<HclToken, HclError> {
        let unterminated = self.error("string not terminated");
        self.bump();
        let mut text = String::new();
        loop {
            match self.bump() {
                None | Some('\n' | '\0') => return Err(unterminated),
                Some('"') => return Ok(HclToken::Text(text)),
                Some('\\') => text.push(self.escape()?),
                Some('$') if self.peek() == Some('{') => self.interpolation(&mut text, &unterminated)?,
                Some(c) => text.push(c),
            }
        }
    }

    /// Keeps an interpolation `${…}` with its braces, without evaluating it.
    fn interpolation(&mut self, text: &mut String, unterminated: &HclError) -> Result<(), HclError> {
        text.push('$');
        let mut depth = 0_usize;
        loop {
            let c = self.bump().filter(|c| *c != '\0').ok_or_else(|| unterminated.clone())?;
            text.push(c);
            match c {
                '{' => depth += 1,
                '}' if depth <= 1 => return Ok(()),
                '}' => depth -= 1,
                _ => {}
            }
        }
    }

    fn escape(&mut self) -> Result<char, HclError> {
        let bad = self.error("unknown escape in a string");
        let simple = match self.bump().ok_or_else(|| bad.clone())? {
            'a' => '\u{7}',
            'b' => '\u{8}',
            'f' => '\u{c}',
            'n' => '\n',
            'r' => '\r',
            't' => '\t',
            'v' => '\u{b}',
            '\\' => '\\',
            '"' => '"',
            'x' => return self.code_point(2, 16, 0, &bad),
            'u' => return self.code_point(4, 16, 0, &bad),
            'U' => return self.code_point(8, 16, 0, &bad),
            c @ '0'..='7' => return self.code_point(2, 8, c.to_digit(8).unwrap_or(0), &bad),
            _ => return Err(bad),
        };
        Ok(simple)
    }

    fn code_point(&mut self, digits: usize, radix: u32, first: u32, bad: &HclError) -> Result<char, HclError> {
        let mut value = first;
        for _ in 0..digits {
            let digit = self.bump().and_then(|c| c.to_digit(radix)).ok_or_else(|| bad.clone())?;
            value = value.checked_mul(radix).and_then(|v| v.checked_add(digit)).ok_or_else(|| bad.clone())?;
        }
        char::from_u32(value).ok_or_else(|| bad.clone())
    }

    fn heredoc(&mut self) -> Result<HclToken, HclError> {
        let unterminated = self.error("heredoc not terminated");
        if !self.rest.starts_with("<<") {
            return Err(self.error("unexpected character '<'"));
        }
        self.bump();
        self.bump();
        let unindent = self.peek() == Some('-');
        if unindent {
            self.bump();
        }
        let anchor = self.take_while(|c| c == '_' || c.is_alphanumeric());
        if anchor.is_empty() {
            return Err(self.error("expected a name right after '<<'"));
        }
        self.take_while(|c| c == '\r');
        let no_line_end = self.error("expected a new line after the name of a heredoc");
        if self.bump() != Some('\n') {
            return Err(no_line_end);
        }
        let mut lines: Vec<String> = Vec::new();
        loop {
            let line = self.take_while(|c| c != '\n' && c != '\0');
            let end = self.bump();
            // The last line may lack its line ending, and Windows editors write CR LF.
            let line = line.trim_suffix('\r');
            if matches!(end, Some('\n') | None) && line.trim_start() == anchor {
                let indent: String = line.chars().take_while(|c| c.is_whitespace()).collect();
                return Ok(HclToken::Text(join_heredoc(&lines, unindent.then_some(indent.as_str()))));
            }
            if end != Some('\n') {
                return Err(unterminated);
            }
            lines.push(line.to_owned());
        }
    }
}

/// Joins the lines, each with a line feed. Removes `indent`, that of the closing line, if every line begins with it.
fn join_heredoc(lines: &[String], indent: Option<&str>) -> String {
    let strip = indent.filter(|indent| lines.iter().all(|line| line.starts_with(indent))).unwrap_or("");
    lines.iter().map(|line| format!("{}\n", line.trim_prefix(strip))).collect()
}

/// Hint for characters that word CPUs and web pages substitute for ASCII ones.
fn typography_hint(character: char) -> &'static str {
    match character {
        '“' | '”' | '„' | '«' | '»' | '‘' | '’' => ": a typographic quotation mark; use \"",
        '\u{A0}' | '\u{2007}' | '\u{202F}' => ": a no-break space; use a normal space",
        _ => "",
    }
}
