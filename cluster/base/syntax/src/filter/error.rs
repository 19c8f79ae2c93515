//! Errors of filter expressions. The messages begin as Consul's do, with the position added.

use std::fmt;

use super::{MAX_COMPARISONS, MAX_DEPTH, MAX_LENGTH, MAX_PATTERNS};

/// Line and column in an expression, both from 1, columns in characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ExpressionPosition {
    line: usize,
    column: usize,
}

impl ExpressionPosition {
    /// The position of byte `offset` in `text`.
    pub(super) fn of(text: &str, offset: usize) -> Self {
        let before = text.get(..offset).unwrap_or(text);
        let line_start = before.rfind('\n').map_or(0, |at| at + 1);
        let column = before.get(line_start..).unwrap_or_default().chars().count();
        Self { line: before.matches('\n').count() + 1, column: column + 1 }
    }
}

impl fmt::Display for ExpressionPosition {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}", self.line, self.column)
    }
}

/// An error in a filter expression.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FilterError {
    #[error("{at} ({offset}): {problem}")]
    Syntax {
        at: ExpressionPosition,
        /// The same position as a byte offset.
        offset: usize,
        problem: String,
    },
    #[error("Selector \"{selector}\" is not valid (at {at}; {known})")]
    Selector {
        /// The selector up to its first unknown name.
        selector: String,
        at: ExpressionPosition,
        /// The selectors possible instead.
        known: String,
    },
    /// An operator that the selector's type does not support.
    #[error("Invalid match operator \"{operator}\" for selector \"{selector}\" (at {at}; {possible})")]
    Operator {
        /// Consul's name of the operator.
        operator: &'static str,
        selector: String,
        at: ExpressionPosition,
        /// The operators possible instead.
        possible: &'static str,
    },
    #[error("Failed to coerce value \"{value}\" for selector \"{selector}\": {problem} (at {at})")]
    Value { value: String, selector: String, problem: String, at: ExpressionPosition },
    /// An invalid or too large regular expression.
    #[error("Failed to compile regular expression \"{pattern}\": {problem} (at {at})")]
    Pattern { pattern: String, problem: String, at: ExpressionPosition },
    /// More than `MAX_LENGTH` bytes.
    #[error("the expression is longer than {MAX_LENGTH} bytes")]
    TooLong,
    /// More than `MAX_DEPTH` nested parentheses and negations.
    #[error("{at}: more than {MAX_DEPTH} parentheses and negations within each other")]
    TooDeep { at: ExpressionPosition },
    /// More than `MAX_COMPARISONS` comparisons.
    #[error("more than {MAX_COMPARISONS} comparisons in one expression")]
    TooManyComparisons,
    /// More than `MAX_PATTERNS` regular expressions.
    #[error("more than {MAX_PATTERNS} regular expressions in one expression")]
    TooManyPatterns,
}

#[cfg(test)]
mod tests {
    use super::ExpressionPosition;

    #[test]
    fn positions_are_counted_in_characters() {
        let text = "ü == 1\nand x";
        let position = |offset| ExpressionPosition::of(text, offset).to_string();
        assert_eq!(position(0), "1:1");
        assert_eq!(position(3), "1:3");
        assert_eq!(position(8), "2:1");
        assert_eq!(position(12), "2:5");
        assert_eq!(position(99), "2:6");
    }
}
