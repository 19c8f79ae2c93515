//! YAML as a tree of JSON values, in which every scalar but `null` is a text. Pure.

use std::collections::BTreeMap;

use saphyr_parser::{Event, Parser, ScalarStyle};
use serde_json::Value;

/// Levels of lists and mappings. A deeper document is refused.
const MAX_DEPTH: usize = 64;

/// The first document of a text. Errors name the place, and not what stands there.
pub fn parse(text: &str) -> Result<Value, String> {
    let mut anchors = BTreeMap::<usize, Value>::new();
    // Lists and mappings that have begun, with their anchors and items. Keys and values of a mapping alternate.
    let mut open = Vec::<(usize, Vec<Value>)>::new();
    for event in Parser::new_from_str(text.trim_start_matches('\u{feff}')) {
        let (anchor, value) = match event.map_err(|error| format!("invalid YAML: {error}"))?.0 {
            Event::SequenceStart(..) | Event::MappingStart(..) if open.len() == MAX_DEPTH => {
                return Err(format!("it is nested more than {MAX_DEPTH} levels deep"));
            }
            Event::SequenceStart(anchor, ..) | Event::MappingStart(anchor, ..) => {
                open.push((anchor, Vec::new()));
                continue;
            }
            Event::SequenceEnd => open.pop().map_or_default(|(anchor, items)| (anchor, items.into())),
            Event::MappingEnd => open.pop().map_or_default(|(anchor, items)| (anchor, mapping(items))),
            Event::Scalar(text, ScalarStyle::Plain, anchor, _) if matches!(&*text, "" | "~" | "null") => {
                (anchor, Value::Null)
            }
            Event::Scalar(text, _, anchor, _) => (anchor, text.into()),
            Event::Alias(anchor) => (0, anchors.get(&anchor).cloned().unwrap_or_default()),
            _ => continue,
        };
        // The parser counts anchors from 1.
        if anchor != 0 {
            anchors.insert(anchor, value.clone());
        }
        match open.last_mut() {
            Some((_, items)) => items.push(value),
            None => return Ok(value),
        }
    }
    Ok(Value::Null)
}

fn mapping(items: Vec<Value>) -> Value {
    let mut items = items.into_iter();
    let pairs = std::iter::from_fn(|| items.next().zip(items.next()));
    pairs.filter_map(|(key, value)| Some((key.as_str()?.to_owned(), value))).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn scalars_are_texts() {
        let text = "---\na: &list\n- 007 # seven\n- 'null'\nb: {c: null, d: true}\ne: *list\nf:\ng: long\n  line\n";
        let list = json!(["007", "null"]);
        let expected = json!({"a": list, "b": {"c": null, "d": "true"}, "e": list, "f": null, "g": "long line"});
        assert_eq!(parse(text).unwrap(), expected);
        assert_eq!(parse("{\"a\":[\"b\"]}").unwrap(), json!({"a": ["b"]}));
        let problem = parse("a: b\ntoken: \"SECRET").unwrap_err();
        assert!(problem.contains("line 2") && !problem.contains("SECRET"), "{problem}");
        assert!(parse(&"- ".repeat(100)).unwrap_err().contains("nested"));
    }
}
