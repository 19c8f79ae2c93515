//! Resolves selectors and compiles a parsed expression into a predicate.
//!
//! Each filterable type has a [`FieldTable`]. A field of a nested type ([`NestedStruct`], [`NestedList`],
//! [`NestedMap`]) names the table of that type. A selector is resolved through the tables once, when the filter is
//! compiled; the predicate reads the item's fields directly.

use std::{collections::BTreeMap, sync::Arc};

use super::{
    MAX_PATTERNS,
    error::{ExpressionPosition, FilterError},
    go_regex,
    parse::{Comparison, Expression, Operator},
    pattern::CompiledPattern,
};
use crate::values::{go_bool, go_literal};

/// Returns true for items that match.
pub(super) type Predicate<T> = Box<dyn Fn(&T) -> bool + Send + Sync>;

/// The fields of a type by their name in selectors.
pub type FieldTable<T> = &'static [(&'static str, FieldGetter<T>)];

/// Reads a field of an item.
pub enum FieldGetter<T: 'static> {
    String(fn(&T) -> &str),
    /// A string that the item does not store as one.
    Formatted(fn(&T) -> String),
    Int(fn(&T) -> i64),
    Bool(fn(&T) -> bool),
    StringList(fn(&T) -> &[String]),
    StringMap(fn(&T) -> &BTreeMap<String, String>),
    Nested(&'static dyn NestedField<T>),
}

/// A field of `T` that has fields of its own.
pub trait NestedField<T>: Sync {
    /// Compiles the rest of the selector.
    fn predicate(&self, cursor: SelectorCursor<'_>) -> Result<Predicate<T>, FilterError>;
}

/// A nested struct.
pub struct NestedStruct<T: 'static, U: 'static> {
    /// Reads the struct.
    pub get: fn(&T) -> &U,
    pub fields: FieldTable<U>,
}

/// A list of structs. It matches if any element does.
pub struct NestedList<T: 'static, U: 'static> {
    /// Reads the two parts of the list.
    pub get: fn(&T) -> [&[Arc<U>]; 2],
    pub fields: FieldTable<U>,
}

/// A map of structs. The next name of the selector is the key.
pub struct NestedMap<T: 'static, U: 'static> {
    /// Reads the map.
    pub get: fn(&T) -> &BTreeMap<String, U>,
    pub fields: FieldTable<U>,
}

/// A map of string lists. The next name of the selector is the key; a missing key counts as an empty list.
pub struct StringListMap<T: 'static> {
    /// Reads the map.
    pub get: fn(&T) -> &BTreeMap<String, Vec<String>>,
}

/// A comparison, and how many names of its selector are resolved.
#[derive(Clone, Copy)]
pub struct SelectorCursor<'a> {
    comparison: &'a Comparison,
    text: &'a str,
    depth: usize,
}

/// Compiles an expression into a predicate.
pub(super) fn compile<T: 'static>(
    expression: &Expression,
    text: &str,
    fields: FieldTable<T>,
) -> Result<Predicate<T>, FilterError> {
    if count_patterns(expression) > MAX_PATTERNS {
        return Err(FilterError::TooManyPatterns);
    }
    build(expression, text, fields)
}

fn count_patterns(expression: &Expression) -> usize {
    match expression {
        Expression::Or(parts) | Expression::And(parts) => parts.iter().map(count_patterns).sum(),
        Expression::Not(inner) => count_patterns(inner),
        Expression::Comparison(comparison) => {
            usize::from(matches!(comparison.operator, Operator::Matches | Operator::NotMatches))
        }
    }
}

fn build<T: 'static>(expression: &Expression, text: &str, fields: FieldTable<T>) -> Result<Predicate<T>, FilterError> {
    let all = |parts: &[Expression]| parts.iter().map(|part| build(part, text, fields)).collect::<Result<Vec<_>, _>>();
    Ok(match expression {
        Expression::Or(parts) => {
            let parts = all(parts)?;
            Box::new(move |item| parts.iter().any(|part| part(item)))
        }
        Expression::And(parts) => {
            let parts = all(parts)?;
            Box::new(move |item| parts.iter().all(|part| part(item)))
        }
        Expression::Not(inner) => {
            let inner = build(inner, text, fields)?;
            Box::new(move |item| !inner(item))
        }
        Expression::Comparison(comparison) => resolve_selector(fields, SelectorCursor { comparison, text, depth: 0 })?,
    })
}

/// Resolves the next name of the selector.
fn resolve_selector<T: 'static>(
    fields: FieldTable<T>,
    cursor: SelectorCursor<'_>,
) -> Result<Predicate<T>, FilterError> {
    let Some(name) = cursor.name() else {
        return Err(cursor.invalid_operator("it is an object: compare one of its fields"));
    };
    let Some((_, field)) = fields.iter().find(|(known, _)| *known == name) else {
        let known: Vec<&str> = fields.iter().map(|(known, _)| *known).collect();
        return Err(cursor.invalid_selector(format!("expected one of {}", known.join(", "))));
    };
    field.predicate(cursor.descend())
}

impl<T: 'static> FieldGetter<T> {
    fn predicate(&self, cursor: SelectorCursor<'_>) -> Result<Predicate<T>, FilterError> {
        if let Self::Nested(inner) = self {
            return inner.predicate(cursor);
        }
        if let Self::StringMap(get) = self {
            return map_predicate(*get, cursor);
        }
        cursor.expect_end("it has no fields")?;
        Ok(match self {
            Self::String(get) => {
                let get = *get;
                let test = cursor.string_test()?;
                Box::new(move |item| test.holds(get(item)))
            }
            Self::Formatted(get) => {
                let get = *get;
                let test = cursor.string_test()?;
                Box::new(move |item| test.holds(&get(item)))
            }
            Self::Int(get) => {
                let (get, (value, equal)) = (*get, cursor.equality(go_literal, "==, !=")?);
                Box::new(move |item| (get(item) == value) == equal)
            }
            Self::Bool(get) => {
                let read = |text: &str| go_bool(text).ok_or_else(|| "it is neither true nor false".to_owned());
                let (get, (value, equal)) = (*get, cursor.equality(read, "==, !=")?);
                Box::new(move |item| (get(item) == value) == equal)
            }
            Self::StringList(get) => {
                let get = *get;
                let test = cursor.list_test()?;
                Box::new(move |item| {
                    let texts = get(item);
                    test.holds(texts.is_empty(), |value| texts.iter().any(|text| text == value))
                })
            }
            Self::StringMap(_) | Self::Nested(_) => return Err(cursor.invalid_selector("it has no fields".into())),
        })
    }
}

/// Compares the keys of a map.
fn key_predicate<T: 'static, V: 'static>(
    get: fn(&T) -> &BTreeMap<String, V>,
    cursor: SelectorCursor<'_>,
) -> Result<Predicate<T>, FilterError> {
    let test = cursor.list_test()?;
    Ok(Box::new(move |item| {
        let map = get(item);
        test.holds(map.is_empty(), |value| map.contains_key(value))
    }))
}

/// A map of strings: compares its keys, or the value of the key that the selector names.
fn map_predicate<T: 'static>(
    get: fn(&T) -> &BTreeMap<String, String>,
    cursor: SelectorCursor<'_>,
) -> Result<Predicate<T>, FilterError> {
    let Some(key) = cursor.name().map(str::to_owned) else {
        return key_predicate(get, cursor);
    };
    let cursor = cursor.descend();
    cursor.expect_end("it has no fields")?;
    let test = cursor.string_test()?;
    let if_missing = cursor.comparison.operator.holds_for_missing();
    Ok(Box::new(move |item| get(item).get(&key).map_or(if_missing, |text| test.holds(text))))
}

impl<T, U> NestedField<T> for NestedStruct<T, U> {
    fn predicate(&self, cursor: SelectorCursor<'_>) -> Result<Predicate<T>, FilterError> {
        let get = self.get;
        let inner = resolve_selector(self.fields, cursor)?;
        Ok(Box::new(move |item| inner(get(item))))
    }
}

impl<T, U> NestedField<T> for NestedList<T, U> {
    fn predicate(&self, cursor: SelectorCursor<'_>) -> Result<Predicate<T>, FilterError> {
        let get = self.get;
        if cursor.name().is_none() {
            let wanted = cursor.emptiness()?;
            return Ok(Box::new(move |item| get(item).iter().all(|part| part.is_empty()) == wanted));
        }
        let inner = resolve_selector(self.fields, cursor)?;
        Ok(Box::new(move |item| get(item).into_iter().flatten().any(|element| inner(element))))
    }
}

impl<T, U> NestedField<T> for NestedMap<T, U> {
    fn predicate(&self, cursor: SelectorCursor<'_>) -> Result<Predicate<T>, FilterError> {
        let get = self.get;
        let Some(key) = cursor.name().map(str::to_owned) else {
            return key_predicate(get, cursor);
        };
        let inner = resolve_selector(self.fields, cursor.descend())?;
        let if_missing = cursor.comparison.operator.holds_for_missing();
        Ok(Box::new(move |item| get(item).get(&key).map_or(if_missing, &inner)))
    }
}

impl<T> NestedField<T> for StringListMap<T> {
    fn predicate(&self, cursor: SelectorCursor<'_>) -> Result<Predicate<T>, FilterError> {
        let get = self.get;
        let Some(key) = cursor.name().map(str::to_owned) else {
            return key_predicate(get, cursor);
        };
        let cursor = cursor.descend();
        cursor.expect_end("it has no fields")?;
        let test = cursor.list_test()?;
        Ok(Box::new(move |item| {
            let texts = get(item).get(&key).map_or(&[][..], Vec::as_slice);
            test.holds(texts.is_empty(), |value| texts.iter().any(|text| text == value))
        }))
    }
}

impl<'a> SelectorCursor<'a> {
    /// The next name of the selector; `None` at its end.
    fn name(&self) -> Option<&'a str> {
        self.comparison.path.get(self.depth).map(String::as_str)
    }

    fn descend(self) -> Self {
        Self { depth: self.depth + 1, ..self }
    }

    /// Fails if the selector goes on.
    fn expect_end(&self, problem: &str) -> Result<(), FilterError> {
        if self.name().is_some() { Err(self.invalid_selector(problem.to_owned())) } else { Ok(()) }
    }

    fn selector(&self) -> String {
        self.comparison.path.join(".")
    }

    fn invalid_selector(&self, known: String) -> FilterError {
        let followed = self.comparison.path.get(..=self.depth).unwrap_or(&self.comparison.path);
        FilterError::Selector { selector: followed.join("."), at: self.at(self.comparison.path_at), known }
    }

    fn invalid_operator(&self, possible: &'static str) -> FilterError {
        let operator = self.comparison.operator.name();
        FilterError::Operator { operator, selector: self.selector(), at: self.at(self.comparison.path_at), possible }
    }

    fn at(&self, offset: usize) -> ExpressionPosition {
        ExpressionPosition::of(self.text, offset)
    }

    /// The test for a string field.
    fn string_test(&self) -> Result<StringTest, FilterError> {
        let value = || self.comparison.value.clone();
        Ok(match self.comparison.operator {
            Operator::Equal => StringTest::Equal(value(), true),
            Operator::NotEqual => StringTest::Equal(value(), false),
            Operator::In => StringTest::Contains(value(), true),
            Operator::NotIn => StringTest::Contains(value(), false),
            Operator::Matches => StringTest::Matches(self.pattern()?, true),
            Operator::NotMatches => StringTest::Matches(self.pattern()?, false),
            Operator::IsEmpty | Operator::IsNotEmpty => {
                return Err(self.invalid_operator("strings support ==, !=, in, contains, matches"));
            }
        })
    }

    fn pattern(&self) -> Result<CompiledPattern, FilterError> {
        let given = &self.comparison.value;
        go_regex::compile(given).map_err(|problem| FilterError::Pattern {
            pattern: given.clone(),
            problem,
            at: self.at(self.comparison.value_at),
        })
    }

    /// The test for a list, or for the keys of a map.
    fn list_test(&self) -> Result<ListTest, FilterError> {
        Ok(match self.comparison.operator {
            Operator::In => ListTest::Contains(self.comparison.value.clone(), true),
            Operator::NotIn => ListTest::Contains(self.comparison.value.clone(), false),
            Operator::IsEmpty => ListTest::Empty(true),
            Operator::IsNotEmpty => ListTest::Empty(false),
            _ => return Err(self.invalid_operator("lists support in, contains, is empty")),
        })
    }

    /// The test for a list of structs: true for `is empty`, false for `is not empty`.
    fn emptiness(&self) -> Result<bool, FilterError> {
        match self.comparison.operator {
            Operator::IsEmpty => Ok(true),
            Operator::IsNotEmpty => Ok(false),
            _ => Err(self.invalid_operator("lists of objects support is empty, and comparisons of a field")),
        }
    }

    /// The test for a field that is not a string: the parsed value, and true for `==`, false for `!=`.
    fn equality<V>(
        &self,
        read: impl Fn(&str) -> Result<V, String>,
        possible: &'static str,
    ) -> Result<(V, bool), FilterError> {
        let equal = match self.comparison.operator {
            Operator::Equal => true,
            Operator::NotEqual => false,
            _ => return Err(self.invalid_operator(possible)),
        };
        let value = read(&self.comparison.value).map_err(|problem| FilterError::Value {
            value: self.comparison.value.clone(),
            selector: self.selector(),
            problem,
            at: self.at(self.comparison.value_at),
        })?;
        Ok((value, equal))
    }
}

/// A test of a string; `false` negates it.
enum StringTest {
    Equal(String, bool),
    Contains(String, bool),
    Matches(CompiledPattern, bool),
}

impl StringTest {
    fn holds(&self, text: &str) -> bool {
        match self {
            Self::Equal(value, wanted) => (text == value) == *wanted,
            Self::Contains(value, wanted) => text.contains(value.as_str()) == *wanted,
            Self::Matches(pattern, wanted) => pattern.is_match(text) == *wanted,
        }
    }
}

/// A test of a list; `false` negates it.
enum ListTest {
    Contains(String, bool),
    Empty(bool),
}

impl ListTest {
    fn holds(&self, empty: bool, contains: impl Fn(&str) -> bool) -> bool {
        match self {
            Self::Contains(value, wanted) => contains(value) == *wanted,
            Self::Empty(wanted) => empty == *wanted,
        }
    }
}
