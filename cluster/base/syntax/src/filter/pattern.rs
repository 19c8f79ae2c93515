//! Runs regular expressions at the cost that they have in Go. Pure.
//!
//! ```text
//!   text ─► regex_syntax ─► steps, one for each character or class ─► all ways through them at once (Pike's machine)
//! ```
//!
//! The `regex` crate builds automata over bytes, in which every repetition of a Unicode class has thousands of states, and
//! keeps a cache for each thread. Here a repetition is one step, and nothing is kept between searches. A search takes at
//! most the number of steps times the length of the text.

use std::{collections::HashMap, rc::Rc};

use regex_syntax::hir::{Class, Hir, HirKind, Look, Repetition};

/// A compiled regular expression.
#[derive(Clone, Debug, Default)]
pub struct CompiledPattern {
    steps: Vec<PatternStep>,
    /// Each class as its ranges, in order.
    classes: Vec<Box<[(char, char)]>>,
    /// Number of groups, with the whole match as the first.
    groups: usize,
    /// The text that every match begins with.
    prefix: String,
    /// Whether a match can begin only at the start of the text.
    is_anchored: bool,
}

#[derive(Clone, Copy, Debug)]
enum PatternStep {
    Char(char),
    /// A character of the class with this index.
    Class(usize),
    Look(Look),
    /// Records the position: twice the number of a group for its start, one more for its end.
    Save(usize),
    /// Continues at both steps, and prefers the first.
    Split(usize, usize),
    Jump(usize),
    Match,
}

/// Positions of the start and the end of each group.
type GroupBounds = Rc<[Option<usize>]>;

impl CompiledPattern {
    /// Compiles a pattern in the syntax of the `regex` crate to at most `max_steps` steps.
    pub fn new(pattern: &str, max_steps: usize) -> Result<Self, String> {
        // The last line has the problem, the lines before show its position.
        let hir = regex_syntax::parse(pattern).map_err(|error| {
            error.to_string().lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned()
        })?;
        let mut compiler = PatternCompiler { pattern: Self::default(), class_indexes: HashMap::new(), max_steps };
        compiler.group(0, &hir)?;
        compiler.push(PatternStep::Match)?;
        let mut pattern = compiler.pattern;
        pattern.steps.shrink_to_fit();
        let first = pattern.steps.iter().filter(|step| !matches!(step, PatternStep::Save(_)));
        pattern.is_anchored = matches!(first.clone().next(), Some(PatternStep::Look(Look::Start)));
        pattern.prefix =
            first.map_while(|step| if let PatternStep::Char(it) = step { Some(it) } else { None }).collect();
        Ok(pattern)
    }

    /// Whether the pattern matches anywhere in the text.
    pub fn is_match(&self, text: &str) -> bool {
        self.search(text, 0).is_some()
    }

    /// The leftmost match and then its groups, of which the unused ones are empty. Nothing without a match.
    pub fn captures<'t>(&self, text: &'t str) -> Vec<&'t str> {
        let bounds = self.search(text, self.groups).unwrap_or_default();
        let group = |&[start, end]: &[Option<usize>; 2]| text.get(start?..end?);
        bounds.as_chunks().0.iter().map(|bounds| group(bounds).unwrap_or_default()).collect()
    }

    /// Finds the leftmost match, with the bounds of its first `groups` groups.
    fn search(&self, text: &str, groups: usize) -> Option<GroupBounds> {
        let unset: GroupBounds = vec![None; 2 * groups].into();
        // The ways that have come as far as `at`, the preferred one first, each with its next step.
        let mut ways: Vec<(usize, GroupBounds)> = Vec::new();
        let mut pending = Vec::new();
        let mut last_visits = vec![usize::MAX; self.steps.len()];
        let mut at = 0;
        let mut found = None;
        loop {
            if found.is_none() && (at == 0 || !self.is_anchored) {
                if ways.is_empty() && !self.prefix.is_empty() {
                    at += text.get(at..)?.find(&self.prefix)?;
                }
                ways.push((0, unset.clone()));
            }
            let (before, after) = text.split_at_checked(at)?;
            let next = after.chars().next();
            pending.extend(ways.drain(..).rev());
            while let Some((step, mut bounds)) = pending.pop() {
                if std::mem::replace(last_visits.get_mut(step)?, at) == at {
                    continue;
                }
                match *self.steps.get(step)? {
                    PatternStep::Char(wanted) if next == Some(wanted) => ways.push((step + 1, bounds)),
                    PatternStep::Class(class) if next.is_some_and(|it| self.class_has(class, it)) => {
                        ways.push((step + 1, bounds));
                    }
                    PatternStep::Look(look) if holds(look, before.chars().next_back(), next) => {
                        pending.push((step + 1, bounds));
                    }
                    PatternStep::Char(_) | PatternStep::Class(_) | PatternStep::Look(_) => {}
                    PatternStep::Save(slot) => {
                        if slot < bounds.len() {
                            *Rc::make_mut(&mut bounds).get_mut(slot)? = Some(at);
                        }
                        pending.push((step + 1, bounds));
                    }
                    PatternStep::Split(first, second) => pending.extend([(second, bounds.clone()), (first, bounds)]),
                    PatternStep::Jump(to) => pending.push((to, bounds)),
                    PatternStep::Match if groups == 0 => return Some(bounds),
                    PatternStep::Match => {
                        // Only the ways that are preferred to this one go on.
                        pending.clear();
                        found = Some(bounds);
                    }
                }
            }
            let is_over = ways.is_empty() && (found.is_some() || self.is_anchored);
            let Some(next) = next.filter(|_| !is_over) else { return found };
            at += next.len_utf8();
        }
    }

    fn class_has(&self, class: usize, character: char) -> bool {
        let Some(ranges) = self.classes.get(class) else { return false };
        ranges.get(ranges.partition_point(|(_, last)| *last < character)).is_some_and(|(first, _)| *first <= character)
    }
}

/// Whether an assertion holds between two characters. `None` is the start or the end of the text.
fn holds(look: Look, before: Option<char>, after: Option<char>) -> bool {
    let sides = |is_word: fn(char) -> bool| (before.is_some_and(is_word), after.is_some_and(is_word));
    let ascii = || sides(|it| it.is_ascii_alphanumeric() || it == '_');
    let unicode = || sides(regex_syntax::is_word_character);
    let is_within_crlf = (before, after) == (Some('\r'), Some('\n'));
    match look {
        Look::Start => before.is_none(),
        Look::End => after.is_none(),
        Look::StartLF => matches!(before, None | Some('\n')),
        Look::EndLF => matches!(after, None | Some('\n')),
        Look::StartCRLF => matches!(before, None | Some('\r' | '\n')) && !is_within_crlf,
        Look::EndCRLF => matches!(after, None | Some('\r' | '\n')) && !is_within_crlf,
        Look::WordAscii => ascii().0 != ascii().1,
        Look::WordAsciiNegate => ascii().0 == ascii().1,
        Look::WordUnicode => unicode().0 != unicode().1,
        Look::WordUnicodeNegate => unicode().0 == unicode().1,
        Look::WordStartAscii => ascii() == (false, true),
        Look::WordEndAscii => ascii() == (true, false),
        Look::WordStartUnicode => unicode() == (false, true),
        Look::WordEndUnicode => unicode() == (true, false),
        Look::WordStartHalfAscii => !ascii().0,
        Look::WordEndHalfAscii => !ascii().1,
        Look::WordStartHalfUnicode => !unicode().0,
        Look::WordEndHalfUnicode => !unicode().1,
    }
}

struct PatternCompiler {
    pattern: CompiledPattern,
    /// The classes by their place in the syntax tree, so that repetitions share them.
    class_indexes: HashMap<*const Class, usize>,
    max_steps: usize,
}

impl PatternCompiler {
    /// Adds the steps of an expression. The parser limits the depth of this recursion.
    fn add(&mut self, hir: &Hir) -> Result<(), String> {
        match hir.kind() {
            HirKind::Empty => Ok(()),
            HirKind::Literal(literal) => {
                String::from_utf8_lossy(&literal.0).chars().try_for_each(|it| self.push(PatternStep::Char(it)))
            }
            HirKind::Class(class) => self.class(class),
            HirKind::Look(look) => self.push(PatternStep::Look(*look)),
            HirKind::Capture(capture) => self.group(capture.index as usize, &capture.sub),
            HirKind::Concat(parts) => parts.iter().try_for_each(|part| self.add(part)),
            HirKind::Alternation(choices) => self.alternation(choices),
            HirKind::Repetition(repetition) => self.repetition(repetition),
        }
    }

    fn class(&mut self, class: &Class) -> Result<(), String> {
        let classes = &mut self.pattern.classes;
        let index = *self.class_indexes.entry(std::ptr::from_ref(class)).or_insert_with(|| {
            classes.push(match class {
                Class::Unicode(class) => class.iter().map(|it| (it.start(), it.end())).collect(),
                // The parser allows only ASCII in these.
                Class::Bytes(class) => class.iter().map(|it| (it.start().into(), it.end().into())).collect(),
            });
            classes.len() - 1
        });
        self.push(PatternStep::Class(index))
    }

    fn group(&mut self, number: usize, content: &Hir) -> Result<(), String> {
        self.pattern.groups = self.pattern.groups.max(number + 1);
        self.push(PatternStep::Save(2 * number))?;
        self.add(content)?;
        self.push(PatternStep::Save(2 * number + 1))
    }

    fn alternation(&mut self, choices: &[Hir]) -> Result<(), String> {
        let Some((last, others)) = choices.split_last() else { return Ok(()) };
        let mut jumps = Vec::new();
        for choice in others {
            let split = self.reserve()?;
            self.add(choice)?;
            jumps.push(self.reserve()?);
            self.set(split, PatternStep::Split(split + 1, self.end()));
        }
        self.add(last)?;
        jumps.into_iter().for_each(|jump| self.set(jump, PatternStep::Jump(self.end())));
        Ok(())
    }

    fn repetition(&mut self, Repetition { min, max, greedy, sub }: &Repetition) -> Result<(), String> {
        let split = |more, done| if *greedy { PatternStep::Split(more, done) } else { PatternStep::Split(done, more) };
        let mut optional = Vec::new();
        let mut last_copy = self.end();
        // `x*` is `(?:x+)?`, which prefers the same matches as Go if `x` can be empty.
        for copy in 0..max.unwrap_or(*min.max(&1)) {
            if copy >= *min {
                optional.push(self.reserve()?);
            }
            last_copy = self.end();
            self.add(sub)?;
        }
        if max.is_none() {
            self.push(split(last_copy, self.end() + 1))?;
        }
        optional.into_iter().for_each(|at| self.set(at, split(at + 1, self.end())));
        Ok(())
    }

    /// The index of the next step.
    fn end(&self) -> usize {
        self.pattern.steps.len()
    }

    fn push(&mut self, step: PatternStep) -> Result<(), String> {
        if self.end() >= self.max_steps {
            return Err(format!(
                "expression too large: with its repetitions it has more than {} parts",
                self.max_steps
            ));
        }
        self.pattern.steps.push(step);
        Ok(())
    }

    /// Adds a step that is [set](Self::set) later, and returns its index.
    fn reserve(&mut self) -> Result<usize, String> {
        self.push(PatternStep::Match).map(|()| self.end() - 1)
    }

    fn set(&mut self, index: usize, step: PatternStep) {
        if let Some(reserved) = self.pattern.steps.get_mut(index) {
            *reserved = step;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::{collection::vec, prelude::*, sample::select};

    use super::*;

    fn patterns() -> impl Strategy<Value = String> {
        let atoms =
            r"a b ab ü . [^a] [b-ü] (?i:A) (?-u:\w) ^ $ (?m:^) (?m:$) (?Rm:^) (?Rm:$) \b \B (?-u:\b) \< \> () \n";
        let counts = || select(Vec::from_iter("* + ? *? +? ?? {2} {0} {0,2} {1,2}? {2,}".split(' ')));
        select(Vec::from_iter(atoms.split(' '))).prop_map(str::to_owned).prop_recursive(4, 16, 3, move |inner| {
            prop_oneof![
                vec(inner.clone(), 2..4).prop_map(|parts| parts.concat()),
                vec(inner.clone(), 2..4).prop_map(|parts| format!("({})", parts.join("|"))),
                (inner, counts()).prop_map(|(part, count)| format!("({part}){count}")),
            ]
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn matches_and_groups_are_those_of_the_regex_crate(pattern in patterns(), texts in vec("[abü \r\n]{0,6}", 8)) {
            let ours = CompiledPattern::new(&pattern, usize::MAX).unwrap();
            let theirs = regex::Regex::new(&pattern).unwrap();
            for text in &texts {
                let found = theirs.captures(text);
                let groups: Vec<_> = found.iter().flat_map(|it| it.iter()).map(|it| it.map_or("", |it| it.as_str())).collect();
                prop_assert_eq!((ours.is_match(text), ours.captures(text)), (found.is_some(), groups), "{:?}", text);
            }
        }
    }

    #[test]
    fn a_repetition_is_one_step_whatever_its_class() {
        let pattern = CompiledPattern::new(r"\pL{1000}", 1003).unwrap();
        assert_eq!(pattern.classes.len(), 1);
        assert!(pattern.is_match(&"ü".repeat(1000)) && !pattern.is_match(&"ü".repeat(99)));
        assert!(CompiledPattern::new("((a{1000}){1000}){1000}", 1003).unwrap_err().contains("more than 1003 parts"));
    }
}
