//! Parses the tokens of a filter expression into a tree.
//!
//! ```text
//!   any        = all { "or" all }
//!   all        = negation { "and" negation }
//!   negation   = "not" negation | "(" any ")" | comparison
//!   comparison = path ( "==" | "!=" | ["not"] "contains" | ["not"] "matches" ) value
//!              | path "is" ["not"] "empty"
//!              | value ["not"] "in" path
//! ```
//!
//! Keywords are not reserved: `not in Tags` looks for the tag `not`. So the parser reads a leading `not` as a negation
//! first, and as the value of a comparison if that fails. Of several errors it reports the one furthest on.

use super::{
    MAX_COMPARISONS, MAX_DEPTH, MAX_LENGTH,
    error::{ExpressionPosition, FilterError},
    lexer::{FilterToken, SpannedToken, tokenize},
};

/// A parsed expression.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Expression {
    /// True if any part is.
    Or(Vec<Expression>),
    /// True if all parts are.
    And(Vec<Expression>),
    /// True if the inner expression is not.
    Not(Box<Expression>),
    /// A single comparison.
    Comparison(Comparison),
}

/// A comparison of one field with a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Comparison {
    /// The names of the selector; at least one.
    pub(super) path: Vec<String>,
    /// Offset of the selector in bytes.
    pub(super) path_at: usize,
    pub(super) operator: Operator,
    /// The value to compare with; empty for `is empty` and `is not empty`.
    pub(super) value: String,
    /// Offset of the value in bytes.
    pub(super) value_at: usize,
}

/// A comparison operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operator {
    Equal,
    NotEqual,
    In,
    NotIn,
    IsEmpty,
    IsNotEmpty,
    Matches,
    NotMatches,
}

impl Operator {
    /// Consul's name of the operator, for error messages.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Equal => "Equal",
            Self::NotEqual => "Not Equal",
            Self::In => "In",
            Self::NotIn => "Not In",
            Self::IsEmpty => "Is Empty",
            Self::IsNotEmpty => "Is Not Empty",
            Self::Matches => "Matches",
            Self::NotMatches => "Not Matches",
        }
    }

    /// Whether the comparison is true for a missing value, such as a map without the key.
    pub(super) fn holds_for_missing(self) -> bool {
        matches!(self, Self::NotEqual | Self::NotIn | Self::IsEmpty | Self::NotMatches)
    }
}

/// Parses an expression.
pub(super) fn parse(text: &str) -> Result<Expression, FilterError> {
    if text.len() > MAX_LENGTH {
        return Err(FilterError::TooLong);
    }
    let tokens = tokenize(text);
    let mut parser = Parser { text, tokens: &tokens, at: 0, depth: 0, comparisons: 0, furthest: None };
    match parser.whole() {
        Ok(expression) => Ok(expression),
        Err(ParseStop::Limit(error)) => Err(error),
        Err(ParseStop::NoMatch) => Err(parser.furthest()),
    }
}

/// Reason why a rule fails.
enum ParseStop {
    /// The rule does not match; another may. [`Parser::furthest`] has the error.
    NoMatch,
    /// A limit is exceeded, which ends parsing.
    Limit(FilterError),
}

struct Parser<'a> {
    text: &'a str,
    tokens: &'a [SpannedToken<'a>],
    at: usize,
    depth: usize,
    comparisons: usize,
    /// The furthest token at which a rule failed, and what was expected there.
    furthest: Option<(usize, &'static str)>,
}

impl<'a> Parser<'a> {
    fn whole(&mut self) -> Result<Expression, ParseStop> {
        let expression = self.any()?;
        match self.token() {
            FilterToken::End => Ok(expression),
            _ => Err(self.expected("\"and\", \"or\" or the end")),
        }
    }

    fn any(&mut self) -> Result<Expression, ParseStop> {
        self.chain("or", Self::all, Expression::Or)
    }

    fn all(&mut self) -> Result<Expression, ParseStop> {
        self.chain("and", Self::negation, Expression::And)
    }

    /// Parses one or more `part`s separated by the keyword `word`.
    fn chain(
        &mut self,
        word: &str,
        part: fn(&mut Self) -> Result<Expression, ParseStop>,
        joined: fn(Vec<Expression>) -> Expression,
    ) -> Result<Expression, ParseStop> {
        let first = part(self)?;
        if !self.is_word(word) {
            return Ok(first);
        }
        let mut parts = vec![first];
        while self.take_word(word) {
            parts.push(part(self)?);
        }
        Ok(joined(parts))
    }

    fn negation(&mut self) -> Result<Expression, ParseStop> {
        let start = self.at;
        if self.take_word("not") {
            match self.deeper(Self::negation) {
                Ok(inner) => return Ok(Expression::Not(Box::new(inner))),
                Err(ParseStop::NoMatch) => self.at = start,
                Err(limit) => return Err(limit),
            }
        }
        if self.take(&FilterToken::Open) {
            let inner = self.deeper(Self::any)?;
            return if self.take(&FilterToken::Close) { Ok(inner) } else { Err(self.expected(UNMATCHED)) };
        }
        self.comparison()
    }

    fn deeper(&mut self, rule: fn(&mut Self) -> Result<Expression, ParseStop>) -> Result<Expression, ParseStop> {
        if self.depth == MAX_DEPTH {
            let at = ExpressionPosition::of(self.text, self.offset());
            return Err(ParseStop::Limit(FilterError::TooDeep { at }));
        }
        self.depth += 1;
        let result = rule(self);
        self.depth -= 1;
        result
    }

    fn comparison(&mut self) -> Result<Expression, ParseStop> {
        let first_at = self.offset();
        let (path, value) = match self.token() {
            FilterToken::Path(names) => (Some(names.clone()), names.join(".")),
            FilterToken::Number(number) => (None, (*number).to_owned()),
            FilterToken::Text(text) => (None, text.clone()),
            _ => return Err(self.expected("a selector, a value, \"not\" or \"(\"")),
        };
        self.at += 1;
        self.comparisons += 1;
        if self.comparisons > MAX_COMPARISONS {
            return Err(ParseStop::Limit(FilterError::TooManyComparisons));
        }
        let comparison = |path, path_at, operator, value, value_at| {
            Ok(Expression::Comparison(Comparison { path, path_at, operator, value, value_at }))
        };
        let Some(path) = path else {
            let operator = self.membership("\"in\" or \"not in\" (a selector is not quoted)")?;
            let (path, path_at) = self.selector()?;
            return comparison(path, path_at, operator, value, first_at);
        };
        if let Some(operator) = self.emptiness()? {
            return comparison(path, first_at, operator, String::new(), first_at);
        }
        if let Some(operator) = self.relation() {
            let (value, value_at) = self.value()?;
            return comparison(path, first_at, operator, value, value_at);
        }
        let operator = self.membership(
            "an operator (==, !=, in, not in, contains, not contains, matches, not matches, is empty, is not empty)",
        )?;
        let (selector, selector_at) = self.selector()?;
        comparison(selector, selector_at, operator, value, first_at)
    }

    /// Parses `==`, `!=`, `contains`, `matches` and the negations of the last two.
    fn relation(&mut self) -> Option<Operator> {
        let start = self.at;
        if self.take(&FilterToken::Equal) {
            return Some(Operator::Equal);
        }
        if self.take(&FilterToken::NotEqual) {
            return Some(Operator::NotEqual);
        }
        let negated = self.take_word("not");
        let operators = if self.take_word("contains") {
            Some((Operator::In, Operator::NotIn))
        } else if self.take_word("matches") {
            Some((Operator::Matches, Operator::NotMatches))
        } else {
            self.at = start;
            None
        };
        operators.map(|(plain, opposite)| if negated { opposite } else { plain })
    }

    /// Parses `is empty` and `is not empty`.
    fn emptiness(&mut self) -> Result<Option<Operator>, ParseStop> {
        if !self.take_word("is") {
            return Ok(None);
        }
        let negated = self.take_word("not");
        match self.take_word("empty") {
            true => Ok(Some(if negated { Operator::IsNotEmpty } else { Operator::IsEmpty })),
            false => Err(self.expected("\"empty\"")),
        }
    }

    /// Parses `in` and `not in`.
    fn membership(&mut self, expected: &'static str) -> Result<Operator, ParseStop> {
        let negated = self.take_word("not");
        match self.take_word("in") {
            true => Ok(if negated { Operator::NotIn } else { Operator::In }),
            false if negated => Err(self.expected("\"in\", \"contains\" or \"matches\"")),
            false => Err(self.expected(expected)),
        }
    }

    fn selector(&mut self) -> Result<(Vec<String>, usize), ParseStop> {
        let at = self.offset();
        let FilterToken::Path(names) = self.token() else { return Err(self.expected("a selector (not quoted)")) };
        let names = names.clone();
        self.at += 1;
        Ok((names, at))
    }

    fn value(&mut self) -> Result<(String, usize), ParseStop> {
        let at = self.offset();
        let value = match self.token() {
            FilterToken::Path(names) => names.join("."),
            FilterToken::Number(number) => (*number).to_owned(),
            FilterToken::Text(text) => text.clone(),
            _ => return Err(self.expected("a value")),
        };
        self.at += 1;
        Ok((value, at))
    }

    /// The current token. The last one ends the expression and is never consumed.
    fn token(&self) -> &'a FilterToken<'a> {
        self.tokens.get(self.at).map_or(&FilterToken::End, |spanned| &spanned.token)
    }

    fn offset(&self) -> usize {
        self.tokens.get(self.at).map_or(self.text.len(), |spanned| spanned.at)
    }

    fn is_word(&self, word: &str) -> bool {
        matches!(self.token(), FilterToken::Path(names) if matches!(names.as_slice(), [only] if only == word))
    }

    fn take_word(&mut self, word: &str) -> bool {
        let matched = self.is_word(word);
        self.at += usize::from(matched);
        matched
    }

    fn take(&mut self, token: &FilterToken<'_>) -> bool {
        let matched = self.token() == token;
        self.at += usize::from(matched);
        matched
    }

    /// Notes what was expected at the current token, and fails the rule.
    fn expected(&mut self, description: &'static str) -> ParseStop {
        if self.furthest.is_none_or(|(furthest, _)| self.at >= furthest) {
            self.furthest = Some((self.at, description));
        }
        ParseStop::NoMatch
    }

    /// The error at the furthest token reached.
    fn furthest(&self) -> FilterError {
        let (at, expected) = self.furthest.unwrap_or((self.at, "an expression"));
        let spanned = self.tokens.get(at);
        let offset = spanned.map_or(self.text.len(), |spanned| spanned.at);
        let problem = match spanned.map(|spanned| &spanned.token) {
            Some(FilterToken::Invalid(problem)) => (*problem).to_owned(),
            _ if expected == UNMATCHED => UNMATCHED.to_owned(),
            Some(FilterToken::End) | None => format!("expected {expected}, but the expression ends"),
            Some(token) => format!("expected {expected}, found {}", describe_token(token)),
        };
        FilterError::Syntax { at: ExpressionPosition::of(self.text, offset), offset, problem }
    }
}

const UNMATCHED: &str = "Unmatched parentheses";

/// The token as error messages quote it.
fn describe_token(token: &FilterToken<'_>) -> String {
    match token {
        FilterToken::Open => "\"(\"".into(),
        FilterToken::Close => "\")\"".into(),
        FilterToken::Equal => "\"==\"".into(),
        FilterToken::NotEqual => "\"!=\"".into(),
        FilterToken::Path(names) => format!("\"{}\"", names.join(".")),
        FilterToken::Number(number) => format!("\"{number}\""),
        FilterToken::Text(text) => format!("{text:?}"),
        FilterToken::Invalid(_) | FilterToken::End => "the end".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::{Comparison, Expression, parse};
    use crate::filter::{MAX_COMPARISONS, MAX_DEPTH};

    /// The expression in one line, with a comparison as `path operator value`.
    fn shape(expression: &Expression) -> String {
        let list = |parts: &[Expression], word: &str| {
            format!("({})", parts.iter().map(shape).collect::<Vec<_>>().join(&format!(" {word} ")))
        };
        match expression {
            Expression::Or(parts) => list(parts, "or"),
            Expression::And(parts) => list(parts, "and"),
            Expression::Not(inner) => format!("!{}", shape(inner)),
            Expression::Comparison(Comparison { path, operator, value, .. }) => {
                format!("{} {operator:?} {value}", path.join("/")).trim_end().to_owned()
            }
        }
    }

    // The structures that Consul 1.8.7 gives these expressions.
    #[test]
    fn structures() {
        for (text, expected) in [
            ("A == b", "A Equal b"),
            (" A\n!=\"b c\" ", "A NotEqual b c"),
            ("A.b[\"c.d\"] == e.f", "A/b/c.d Equal e.f"),
            ("A contains b", "A In b"),
            ("A not contains b", "A NotIn b"),
            ("A matches `^b`", "A Matches ^b"),
            ("A not matches b", "A NotMatches b"),
            ("A is empty", "A IsEmpty"),
            ("A is not empty", "A IsNotEmpty"),
            ("b in A", "A In b"),
            ("b not in A", "A NotIn b"),
            ("1.5 in A", "A In 1.5"),
            ("\"b\" not in A", "A NotIn b"),
            ("a[\"b c\"].d in A", "A In a.b c.d"),
            ("A == 1 or B == 2 and C == 3", "(A Equal 1 or (B Equal 2 and C Equal 3))"),
            ("(A == 1 or B == 2) and C == 3", "((A Equal 1 or B Equal 2) and C Equal 3)"),
            ("(A == 1) or (B == 2)", "(A Equal 1 or B Equal 2)"),
            ("not A == 1 and B == 2", "(!A Equal 1 and B Equal 2)"),
            ("not (A == 1 and B == 2)", "!(A Equal 1 and B Equal 2)"),
            ("not not A == 1", "!!A Equal 1"),
            ("((A == 1))", "A Equal 1"),
            ("not in A", "A In not"),
            ("in in A", "A In in"),
            ("not not in A", "!A In not"),
            ("not in in A", "!A In in"),
            ("A == and", "A Equal and"),
            ("not == x", "not Equal x"),
            ("is is empty", "is IsEmpty"),
        ] {
            assert_eq!(parse(text).as_ref().map(shape), Ok(expected.to_owned()), "{text}");
        }
    }

    #[test]
    fn errors_say_where_and_what() {
        for (text, expected) in [
            (" ", "1:2 (1): expected a selector, a value, \"not\" or \"(\", but the expression ends"),
            ("A", "1:2 (1): expected an operator (==, !=, in"),
            ("A = 1", "1:3 (2): a single \"=\""),
            ("A ==", "1:5 (4): expected a value, but the expression ends"),
            ("A == (", "1:6 (5): expected a value, found \"(\""),
            ("A is nothing", "1:6 (5): expected \"empty\", found \"nothing\""),
            ("A not b", "1:7 (6): expected \"in\", \"contains\" or \"matches\", found \"b\""),
            ("A AND b", "1:3 (2): expected an operator"),
            ("A == b c", "1:8 (7): expected \"and\", \"or\" or the end, found \"c\""),
            ("A == b or", "1:10 (9): expected a selector"),
            ("A == b or not", "1:14 (13): expected an operator"),
            ("A == b)", "1:7 (6): expected \"and\", \"or\" or the end, found \")\""),
            ("(A == b", "1:8 (7): Unmatched parentheses"),
            ("()", "1:2 (1): expected a selector"),
            ("A in 80", "1:6 (5): expected a selector (not quoted), found \"80\""),
            ("\"A\" == b", "1:5 (4): expected \"in\" or \"not in\" (a selector is not quoted), found \"==\""),
            ("A == 10.1.0.3", "1:10 (9): Invalid number literal"),
            ("A == web-1", "1:9 (8): a value with other"),
            ("A == 1 and\nB = 2", "2:3 (13): a single"),
            ("not A", "1:6 (5): expected an operator"),
        ] {
            let error = parse(text).unwrap_err().to_string();
            assert!(error.starts_with(expected), "{text}: {error}");
        }
    }

    #[test]
    fn limits() {
        let nested = |depth: usize| format!("{}A == 1{}", "(".repeat(depth), ")".repeat(depth));
        assert!(parse(&nested(MAX_DEPTH)).is_ok());
        assert_eq!(
            parse(&nested(MAX_DEPTH + 1)).unwrap_err().to_string(),
            "1:66: more than 64 parentheses and negations within each other"
        );
        assert!(parse(&("not ".repeat(MAX_DEPTH) + "A == 1")).is_ok());
        // Each `not` may also be a value; parsing must not try every combination.
        assert!(parse(&("not ".repeat(MAX_DEPTH) + "A")).unwrap_err().to_string().starts_with("1:258 "));
        assert!(parse(&"not ".repeat(3000)).unwrap_err().to_string().contains("more than 64"));
        let chain = |length: usize| vec!["A == 1"; length].join(" and ");
        assert!(parse(&chain(MAX_COMPARISONS)).is_ok());
        let error = parse(&chain(MAX_COMPARISONS + 1)).err().map(|error| error.to_string());
        assert_eq!(error.as_deref(), Some("more than 1024 comparisons in one expression"));
        assert!(parse(&" ".repeat(16 * 1024 + 1)).unwrap_err().to_string().contains("longer than 16384 bytes"));
    }
}
