//! Parser for HCL 1, the configuration language, as Consul 1.8 reads it.
//!
//! ```text
//!   text ─► tokens ─► a tree of JSON values, and the position of every key
//! ```
//!
//! The tree keeps HCL's structure: every object is wrapped in a list, because blocks can be repeated. The caller, who knows
//! the keys, unwraps those that occur once. A repeated scalar replaces the previous one; repeated lists and blocks are
//! appended. Text that begins with `{` is parsed as JSON. Pure. No input can cause a panic or unlimited recursion.

mod blocks;
mod lexer;

use std::collections::HashMap;

use serde_json::{Map, Number, Value};

pub use self::blocks::{BlockGroup, NamedBlock, parse_blocks};
use self::lexer::{HclLexer, HclToken, PositionedToken};
use crate::key_path;

/// Maximum nesting depth of objects and lists.
const MAX_DEPTH: usize = 64;

/// A position in a text, from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TextPosition {
    pub line: usize,
    /// Column, in characters (in bytes for errors in JSON).
    pub column: usize,
}

/// The text is not valid HCL.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}:{}: {problem}", at.line, at.column)]
pub struct HclError {
    pub at: TextPosition,
    pub problem: String,
}

/// A parsed text.
#[derive(Debug, Default)]
pub struct HclDocument {
    /// The top-level object.
    pub value: Map<String, Value>,
    /// Positions of keys by path (`dns_config.soa`); of a repeated key the first.
    pub positions: HashMap<String, TextPosition>,
}

/// Parses HCL, or JSON if the text begins with `{`.
pub fn parse(text: &str) -> Result<HclDocument, HclError> {
    if is_json(text) {
        let value = serde_json::from_str(text).map_err(|error| json_error(&error, text))?;
        return Ok(HclDocument { value, positions: HashMap::new() });
    }
    let mut parser = HclParser::new(text);
    let value = parser.object(&HclToken::End, "", 0)?;
    Ok(HclDocument { value, positions: parser.positions })
}

fn is_json(text: &str) -> bool {
    text.trim_start().starts_with('{')
}

fn json_error(error: &serde_json::Error, text: &str) -> HclError {
    let (at, problem) = locate_json_error(error, text);
    HclError { at, problem }
}

/// Position and reason of a JSON error. The reason shows the character found, since typographic quotes are easily overlooked.
pub fn locate_json_error(error: &serde_json::Error, text: &str) -> (TextPosition, String) {
    let message = error.to_string();
    let problem = message.rsplit_once(" at line ").map_or(message.as_str(), |(problem, _)| problem).to_owned();
    let at = TextPosition { line: error.line(), column: error.column() };
    let line = text.lines().nth(at.line.saturating_sub(1)).unwrap_or_default();
    let found = line.char_indices().find(|(start, c)| start + c.len_utf8() >= at.column).map(|(_, c)| c);
    match found.filter(|_| ["expected", "key must"].iter().any(|beginning| problem.starts_with(beginning))) {
        Some(found) => (at, format!("{problem}, got {found:?}")),
        None => (at, problem),
    }
}

struct HclParser<'t> {
    lexer: HclLexer<'t>,
    lookahead: Option<PositionedToken>,
    positions: HashMap<String, TextPosition>,
}

impl<'t> HclParser<'t> {
    fn new(text: &'t str) -> Self {
        Self { lexer: HclLexer::new(text), lookahead: None, positions: HashMap::new() }
    }

    fn next(&mut self) -> Result<PositionedToken, HclError> {
        match self.lookahead.take() {
            Some(token) => Ok(token),
            None => self.lexer.next(),
        }
    }

    fn peek(&mut self) -> Result<&PositionedToken, HclError> {
        let token = self.next()?;
        Ok(self.lookahead.insert(token))
    }

    fn take_if(&mut self, token: &HclToken) -> Result<bool, HclError> {
        let found = self.peek()?.token == *token;
        if found {
            self.lookahead = None;
        }
        Ok(found)
    }

    /// Parses the items of an object up to `end`, which is consumed. Each may be followed by a comma.
    fn object(&mut self, end: &HclToken, path: &str, depth: usize) -> Result<Map<String, Value>, HclError> {
        let mut object = Map::new();
        while !self.take_if(end)? {
            self.item(&mut object, path, depth)?;
            self.take_if(&HclToken::Comma)?;
        }
        Ok(object)
    }

    /// Parses `key = value`, `key { … }` or `key "label" { … }`.
    fn item(&mut self, object: &mut Map<String, Value>, path: &str, depth: usize) -> Result<(), HclError> {
        let first = self.next()?;
        let (HclToken::Ident(key) | HclToken::Text(key)) = first.token else {
            let problem = format!("expected a key, got {}", first.token.describe());
            return Err(HclError { at: first.at, problem });
        };
        if depth >= MAX_DEPTH {
            return Err(HclError { at: first.at, problem: format!("more than {MAX_DEPTH} levels") });
        }
        let path = key_path::of_key(path, &key);
        self.positions.entry(path.clone()).or_insert(first.at);
        let token = self.next()?;
        let value = match token.token {
            HclToken::Assign => self.value(&path, depth + 1)?,
            HclToken::LeftBrace => wrap_in_list(self.object(&HclToken::RightBrace, &path, depth + 1)?),
            HclToken::Ident(_) | HclToken::Text(_) => {
                // A label is parsed as a block within the block.
                self.lookahead = Some(token);
                wrap_in_list(self.label(&path, depth + 1)?)
            }
            other => {
                let problem = format!("key '{key}' expected '{{' or '=', got {}", other.describe());
                return Err(HclError { at: token.at, problem });
            }
        };
        merge_value(object, key, value);
        Ok(())
    }

    fn label(&mut self, path: &str, depth: usize) -> Result<Map<String, Value>, HclError> {
        let mut object = Map::new();
        let at = self.peek()?.at;
        self.item(&mut object, path, depth)?;
        let is_block =
            object.values().all(|value| matches!(value, Value::Array(items) if items.iter().all(Value::is_object)));
        if !is_block {
            return Err(HclError { at, problem: "expected '{' after a label, got '='".into() });
        }
        Ok(object)
    }

    fn value(&mut self, path: &str, depth: usize) -> Result<Value, HclError> {
        let token = self.next()?;
        if depth >= MAX_DEPTH {
            return Err(HclError { at: token.at, problem: format!("more than {MAX_DEPTH} levels") });
        }
        match token.token {
            HclToken::Text(text) => Ok(Value::String(text)),
            HclToken::Int(number) => Ok(number.into()),
            HclToken::Float(number) => Ok(Number::from_f64(number).map_or(Value::Null, Value::Number)),
            HclToken::Bool(value) => Ok(value.into()),
            HclToken::LeftBrace => Ok(wrap_in_list(self.object(&HclToken::RightBrace, path, depth)?)),
            HclToken::LeftBracket => self.list(path, depth),
            other => Err(HclError { at: token.at, problem: format!("expected a value, got {}", other.describe()) }),
        }
    }

    fn list(&mut self, path: &str, depth: usize) -> Result<Value, HclError> {
        let mut items = Vec::new();
        loop {
            // Extra commas are ignored.
            while self.take_if(&HclToken::Comma)? {}
            if self.take_if(&HclToken::RightBracket)? {
                return Ok(Value::Array(items));
            }
            let is_object = self.peek()?.token == HclToken::LeftBrace;
            match self.value(path, depth + 1)? {
                Value::Array(one) if is_object => items.extend(one),
                other => items.push(other),
            }
            let token = self.peek()?;
            if !matches!(token.token, HclToken::Comma | HclToken::RightBracket) {
                let problem = format!("expected ',' or ']' in a list, got {}", token.token.describe());
                return Err(HclError { at: token.at, problem });
            }
        }
    }
}

fn wrap_in_list(object: Map<String, Value>) -> Value {
    Value::Array(vec![Value::Object(object)])
}

fn merge_value(object: &mut Map<String, Value>, key: String, value: Value) {
    match (object.get_mut(&key), value) {
        (Some(Value::Array(existing)), Value::Array(more)) => existing.extend(more),
        (_, value) => {
            object.insert(key, value);
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;

    fn tree(text: &str) -> Value {
        Value::Object(parse(text).unwrap_or_else(|error| panic!("{text}: {error}")).value)
    }

    #[test]
    fn forms() {
        let table = [
            ("", json!({})),
            ("a = 1", json!({"a": 1})),
            ("a = 1, b = 2,", json!({"a": 1, "b": 2})),
            ("a = 1 b = true c = false", json!({"a": 1, "b": true, "c": false})),
            ("a\n=\n1", json!({"a": 1})),
            ("\"a\" = \"x\"", json!({"a": "x"})),
            ("s { a = 1 b = 2 }", json!({"s": [{"a": 1, "b": 2}]})),
            ("s = { a = 1, b = 2 }", json!({"s": [{"a": 1, "b": 2}]})),
            ("s \"l\" m { a = 1 }", json!({"s": [{"l": [{"m": [{"a": 1}]}]}]})),
            ("s { a = 1 } s { a = 2 }", json!({"s": [{"a": 1}, {"a": 2}]})),
            ("s = [ { a = 1 b = 2 }, { a = 3 } ]", json!({"s": [{"a": 1, "b": 2}, {"a": 3}]})),
            ("s = [ { a = 1 } ] s { a = 2 }", json!({"s": [{"a": 1}, {"a": 2}]})),
            ("a = [1] a = [2]", json!({"a": [1, 2]})),
            ("a = 1 a = 2", json!({"a": 2})),
            ("a = [[\"x\"], \"y\",]", json!({"a": [["x"], "y"]})),
            ("a = [,]", json!({"a": []})),
            ("a = [ # c\n1 // d\n, /* e */ 2 ]", json!({"a": [1, 2]})),
            ("a = 0x1F b = 010 c = -5 d = 0", json!({"a": 31, "b": 8, "c": -5, "d": 0})),
            ("a = 1.5 b = 1e3 c = .5 d = -2.5E-1", json!({"a": 1.5, "b": 1000.0, "c": 0.5, "d": -0.25})),
            ("a = \"${b(\"c\")} d\"", json!({"a": "${b(\"c\")} d"})),
            ("a = \"x${{\n}}y\"", json!({"a": "x${{\n}}y"})),
            (r#"a = "\n\t\"\\\u00e9\x41\101""#, json!({"a": "\n\t\"\\\u{e9}AA"})),
            ("a = <<EOF\nx\n  y\nEOF\n", json!({"a": "x\n  y\n"})),
            ("a = <<-EOF\n   x\n     y\n   EOF\n", json!({"a": "x\n  y\n"})),
            ("a = <<-EOF\n x\n     y\n   EOF\n", json!({"a": " x\n     y\n"})),
            ("a = <<EOF\n${x}\n EOF\nb = 1", json!({"a": "${x}\n", "b": 1})),
            ("/* c\n*/ a-b.c_d = 1 # e", json!({"a-b.c_d": 1})),
            ("s {\r\n a = 1\r\n}\r\n", json!({"s": [{"a": 1}]})),
            ("a = <<EOF\r\nx\r\ny\r\nEOF\r\n", json!({"a": "x\ny\n"})),
            ("a = <<EOF\nx\nEOF", json!({"a": "x\n"})),
            ("\u{FEFF}a = 1\n\u{FEFF}b = 2", json!({"a": 1, "b": 2})),
            (" \n{\"a\": {\"b\": [1]}}", json!({"a": {"b": [1]}})),
        ];
        for (text, expected) in table {
            assert_eq!(tree(text), expected, "{text}");
        }
    }

    #[test]
    fn errors_have_positions() {
        let table = [
            ("a = 1\nb : 2", "2:3: unexpected character ':'"),
            ("a = “b”", "1:5: unexpected character '“': a typographic quotation mark; use \""),
            ("a", "1:2: key 'a' expected '{' or '=', got the end of the file"),
            ("a =", "1:4: expected a value, got the end of the file"),
            ("a b = 1", "1:3: expected '{' after a label, got '='"),
            ("a = b", "1:5: expected a value, got 'b'"),
            ("a = 1,, b = 2", "1:7: expected a key, got ','"),
            ("= 1", "1:1: expected a key, got '='"),
            ("s {", "1:4: expected a key, got the end of the file"),
            ("}", "1:1: expected a key, got '}'"),
            ("a = [1 2]", "1:8: expected ',' or ']' in a list, got a number"),
            ("a = [1", "1:7: expected ',' or ']' in a list, got the end of the file"),
            ("a = \"x", "1:5: string not terminated"),
            ("a = \"x\ny\"", "1:5: string not terminated"),
            ("a = \"${x\"", "1:5: string not terminated"),
            ("a = \"\\q\"", "1:7: unknown escape in a string"),
            ("a = <<EOF\nx\n", "1:5: heredoc not terminated"),
            ("a = << EOF\nx\nEOF\n", "1:7: expected a name right after '<<'"),
            ("a = <<EOF x\nEOF\n", "1:10: expected a new line after the name of a heredoc"),
            ("/* x", "1:1: comment not terminated"),
            ("/ x", "1:1: expected a second '/' or '*' for a comment"),
            ("a = 08", "1:5: 08 is not a 64-bit number"),
            ("a = 99999999999999999999", "1:5: 99999999999999999999 is not a 64-bit number"),
            ("a = - 1", "1:5: expected a digit after '-'"),
            ("1a = 2", "1:1: expected a key, got a number"),
            ("{\"a\": }", "1:7: expected value, got '}'"),
        ];
        for (text, expected) in table {
            let error = parse(text).map(|parsed| parsed.value).unwrap_err();
            assert_eq!(error.to_string(), expected, "{text}");
        }
    }

    #[test]
    fn positions_of_keys() {
        let parsed = parse("a = 1\nb {\n  c { d = 1 }\n}\n").unwrap();
        assert_eq!(parsed.positions["b.c.d"], TextPosition { line: 3, column: 7 });
    }

    #[test]
    fn depth_has_a_limit() {
        for (open, close) in [("a {", "}"), ("a = [", "]"), ("a b {", "}")] {
            let deep = format!("a = {}1{}", "[".repeat(100_000), "]".repeat(100_000));
            assert!(parse(&deep).unwrap_err().problem.contains("levels"));
            let deep = format!("{}{}", open.repeat(100_000), close.repeat(100_000));
            assert!(parse(&deep).is_err());
        }
        assert!(parse(&"x ".repeat(100_000)).unwrap_err().problem.contains("levels"));
    }

    /// Random concatenations of HCL fragments.
    fn fragments() -> impl Strategy<Value = String> {
        let piece = prop_oneof![
            Just("a".to_owned()),
            Just("= ".to_owned()),
            Just("{".to_owned()),
            Just("}".to_owned()),
            Just("[".to_owned()),
            Just("]".to_owned()),
            Just(",".to_owned()),
            Just("\"${".to_owned()),
            Just("\"".to_owned()),
            Just("\\u00".to_owned()),
            Just("<<-E\n".to_owned()),
            Just("E\n".to_owned()),
            Just("0x".to_owned()),
            Just("-1.e".to_owned()),
            Just("/*".to_owned()),
            "\\PC{0,3}",
        ];
        prop::collection::vec(piece, 0..40).prop_map(|pieces| pieces.concat())
    }

    proptest! {
        #[test]
        fn no_text_panics(text in any::<String>()) {
            let _ = parse(&text);
        }

        #[test]
        fn no_combination_of_fragments_panics(text in fragments()) {
            let _ = parse(&text);
        }
    }
}
