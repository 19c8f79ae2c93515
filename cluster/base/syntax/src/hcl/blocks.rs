//! Reads a file that consists of named blocks, `keyword "name" { … }`, and keeps the line of each.
//!
//! In JSON they are `{"keyword": {"name": { … }}}`, where a list of objects can stand for any of the objects.

use std::{borrow::Cow, collections::HashMap, fmt, marker::PhantomData, rc::Rc};

use serde::{
    Deserialize, Deserializer,
    de::{MapAccess, SeqAccess, Visitor},
};
use serde_json::{Map, Value};

use super::{HclError, HclParser, TextPosition, is_json, json_error, lexer::HclToken};
use crate::key_path;

/// An occurrence of a keyword with its blocks. `keyword {}` has none.
#[derive(Debug)]
pub struct BlockGroup {
    pub keyword: String,
    pub line: usize,
    pub blocks: Vec<NamedBlock>,
}

#[derive(Debug)]
pub struct NamedBlock {
    pub name: String,
    pub line: usize,
    /// An object.
    pub fields: Value,
    /// The path of the block in `lines`.
    path: String,
    lines: Rc<HashMap<String, usize>>,
}

impl NamedBlock {
    /// The line of a field, such as `ports[0].name`, or else that of the nearest thing around it.
    pub fn line_of(&self, field: &str) -> usize {
        let ends = [field.len()].into_iter().chain(field.rmatch_indices(['.', '[']).map(|(at, _)| at));
        let line = |end| self.lines.get(&key_path::of_key(&self.path, field.get(..end)?));
        ends.filter_map(line).copied().next().unwrap_or(self.line)
    }
}

/// Parses HCL, or JSON if the text begins with `{`.
pub fn parse_blocks(text: &str) -> Result<Vec<BlockGroup>, HclError> {
    if is_json(text) {
        return json_blocks(text);
    }
    let (mut parser, mut groups) = (HclParser::new(text), Vec::new());
    while !parser.take_if(&HclToken::End)? {
        let (at, mut item) = (parser.peek()?.at, Map::new());
        parser.item(&mut item, "", 0)?;
        parser.take_if(&HclToken::Comma)?;
        let lines = Rc::new(parser.positions.drain().map(|(path, at)| (path, at.line)).collect());
        for (keyword, value) in item {
            groups.push(hcl_group(keyword, value, at, &lines)?);
        }
    }
    Ok(groups)
}

fn hcl_group(
    keyword: String,
    value: Value,
    at: TextPosition,
    lines: &Rc<HashMap<String, usize>>,
) -> Result<BlockGroup, HclError> {
    let objects = |value| {
        let expected =
            |_| HclError { at, problem: format!("expected a block with a name: {keyword} \"NAME\" {{ … }}") };
        serde_json::from_value::<Vec<Map<String, Value>>>(value).map_err(expected)
    };
    let mut blocks = Vec::new();
    for (name, value) in objects(value)?.into_iter().flatten() {
        let path = key_path::of_key(&keyword, &name);
        let line = lines.get(&path).copied().unwrap_or(at.line);
        blocks.extend(objects(value)?.into_iter().map(|fields| NamedBlock {
            name: name.clone(),
            line,
            fields: fields.into(),
            path: path.clone(),
            lines: Rc::clone(lines),
        }));
    }
    Ok(BlockGroup { keyword, line: at.line, blocks })
}

fn json_blocks(text: &str) -> Result<Vec<BlockGroup>, HclError> {
    let document: JsonObjects<'_, JsonObjects<'_, JsonObjects<'_, Value>>> =
        serde_json::from_str(text).map_err(|error| json_error(&error, text))?;
    let line_ends: Vec<_> = text.match_indices('\n').map(|(at, _)| text.as_ptr().addr() + at).collect();
    // A key with escapes is a copy, whose place is not known.
    let line_of = |key: &JsonKey<'_>| match key.0 {
        Cow::Borrowed(key) => Some(1 + line_ends.partition_point(|end| *end < key.as_ptr().addr())),
        Cow::Owned(_) => None,
    };
    let mut groups = Vec::new();
    for (keyword, named) in document.0.into_iter().flatten() {
        let (line, mut blocks) = (line_of(&keyword).unwrap_or(1), Vec::new());
        for (name, bodies) in named.0.into_iter().flatten() {
            blocks.extend(bodies.0.into_iter().map(|fields| NamedBlock {
                name: name.0.to_string(),
                line: line_of(&name).unwrap_or(line),
                path: String::new(),
                lines: Rc::new(fields.iter().filter_map(|(key, _)| Some((key.0.to_string(), line_of(key)?))).collect()),
                fields: fields.into_iter().map(|(key, value)| (key.0, value)).collect(),
            }));
        }
        groups.push(BlockGroup { keyword: keyword.0.into_owned(), line, blocks });
    }
    Ok(groups)
}

/// A key that points into the text.
#[derive(Deserialize)]
struct JsonKey<'t>(#[serde(borrow)] Cow<'t, str>);

/// An object or a list of them, each with all its entries, also those that repeat a key.
struct JsonObjects<'t, T>(Vec<Vec<(JsonKey<'t>, T)>>);

impl<'t, T: Deserialize<'t>> Deserialize<'t> for JsonObjects<'t, T> {
    fn deserialize<D: Deserializer<'t>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(ObjectsVisitor(PhantomData))
    }
}

struct ObjectsVisitor<T>(PhantomData<T>);

impl<'t, T: Deserialize<'t>> Visitor<'t> for ObjectsVisitor<T> {
    type Value = JsonObjects<'t, T>;

    fn expecting(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(r#"an object, as in {"KIND": {"NAME": { … }}}"#)
    }

    fn visit_map<A: MapAccess<'t>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let entries = std::iter::from_fn(|| map.next_entry().transpose());
        Ok(JsonObjects(vec![entries.collect::<Result<_, _>>()?]))
    }

    fn visit_seq<A: SeqAccess<'t>>(self, mut list: A) -> Result<Self::Value, A::Error> {
        let mut objects = Vec::new();
        while let Some(JsonObjects(more)) = list.next_element()? {
            objects.extend(more);
        }
        Ok(JsonObjects(objects))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_formats_give_blocks_with_their_lines() {
        let hcl = "a \"x\" {\n  f = 1\n}\na \"x\" {\n\n  f = 2 }\nb {}";
        let json = "{\"a\": {\"x\": {\n\"f\": 1}\n},\n\"a\": [{\"x\": [{\n\n\"f\": 2}]}],\n\"b\": {}}";
        for text in [hcl, json] {
            let describe = |it: &NamedBlock| {
                format!("{} {} {} {} {}", it.name, it.fields, it.line, it.line_of("f[0].g"), it.line_of("other"))
            };
            let groups = parse_blocks(text).unwrap();
            let found =
                groups.iter().map(|it| (&*it.keyword, it.line, it.blocks.iter().map(describe).collect::<String>()));
            let expected = [("a", 1, r#"x {"f":1} 1 2 1"#), ("a", 4, r#"x {"f":2} 4 6 4"#), ("b", 7, "")];
            assert_eq!(
                Vec::from_iter(found),
                expected.map(|(keyword, line, blocks)| (keyword, line, blocks.to_owned()))
            );
        }
    }

    #[test]
    fn a_block_needs_a_name() {
        for text in ["\na { name = \"x\" }", "\na = 1", "{\n\"a\": {\"name\": \"x\"}}"] {
            let error = parse_blocks(text).unwrap_err();
            assert!(error.at.line == 2 && error.problem.contains("\"NAME\""), "{error}");
        }
    }
}
