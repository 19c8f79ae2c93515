//! Filter expressions (`?filter=`) in Consul's language, checked against the fields of the listed type.
//!
//! ```text
//!   text ─► lexer ─► parse ─► Expression ─► field (selectors, types, values) ─► Filter<T> ─► matching items
//! ```
//!
//! - [`lexer`], [`parse`]: the language. Every error has a position.
//! - [`field`]: resolves selectors and compiles the expression into a predicate.
//! - `go_regex`, `pattern`: the regular expressions of `matches`.
//!
//! Pure. A filter is compiled once per request and reads the items directly, without converting them to JSON. The
//! module that lists a type declares the selectors of its items.

mod error;
mod field;
mod go_regex;
mod lexer;
mod parse;
mod pattern;

use self::field::Predicate;
pub use self::{
    error::FilterError,
    field::{FieldGetter, FieldTable, NestedList, NestedMap, NestedStruct, StringListMap},
    pattern::CompiledPattern,
};

/// Bytes of an expression; longer ones are refused. Expressions arrive in the request head, which is hardly longer.
const MAX_LENGTH: usize = 16 * 1024;
/// Nested parentheses and negations; more are refused.
const MAX_DEPTH: usize = 64;
/// Comparisons in one expression; more are refused. Bounds the cost per listed item.
const MAX_COMPARISONS: usize = 1024;
/// Regular expressions in one expression; more are refused.
const MAX_PATTERNS: usize = 32;
/// Steps of one regular expression, whose repetitions are written out; more are refused.
const MAX_PATTERN_STEPS: usize = 32 * 1024;
/// Large classes in a regular expression that ignores case; more are refused. Each takes milliseconds to compile.
const MAX_FOLDED_CLASSES: usize = 16;

/// Compiles a regular expression in Go's syntax. Errors are worded as Go's.
pub fn compile_go_regex(text: &str) -> Result<CompiledPattern, String> {
    go_regex::compile(text)
}

/// A compiled filter of a list's items.
pub struct Filter<T>(Option<Predicate<T>>);

impl<T: 'static> Filter<T> {
    /// Compiles an expression for items with the given fields. An empty expression matches every item.
    pub fn compile(text: &str, fields: FieldTable<T>) -> Result<Self, FilterError> {
        if text.is_empty() {
            return Ok(Self(None));
        }
        let expression = parse::parse(text)?;
        field::compile(&expression, text, fields).map(|predicate| Self(Some(predicate)))
    }

    /// Whether the item matches.
    pub fn matches(&self, item: &T) -> bool {
        self.0.as_ref().is_none_or(|predicate| predicate(item))
    }

    /// Removes the elements that do not match. `item` gets the filtered value of an element.
    pub fn retain<X>(&self, items: &mut Vec<X>, item: impl Fn(&X) -> &T) {
        if let Some(predicate) = &self.0 {
            items.retain(|each| predicate(item(each)));
        }
    }
}
