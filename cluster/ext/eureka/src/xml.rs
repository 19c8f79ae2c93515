//! Converts between XML and JSON as Eureka's clients do. Pure.
//!
//! An attribute becomes a member whose name begins with `@`, the text beside attributes becomes `$`, and repeated
//! elements become a list.

use serde_json::{Map, Value};

/// Limit of nested elements. An instance has five.
const MAX_DEPTH: usize = 16;
/// Limit of attributes in a document. An instance has four. The parser compares each with all before it.
const MAX_ATTRIBUTES: usize = 1000;

/// Parses a document and returns the content of its root element.
pub(super) fn read(text: &str) -> Result<Value, String> {
    if text.split('=').skip(1).filter(|value| value.trim_start().starts_with(['"', '\''])).count() > MAX_ATTRIBUTES {
        return Err(format!("there are more than {MAX_ATTRIBUTES} attributes"));
    }
    let document = roxmltree::Document::parse(text).map_err(|error| error.to_string())?;
    value(document.root_element(), MAX_DEPTH)
}

fn value(element: roxmltree::Node<'_, '_>, depth: usize) -> Result<Value, String> {
    if depth == 0 {
        return Err(format!("elements are more than {MAX_DEPTH} deep"));
    }
    let mut members = Map::new();
    for attribute in element.attributes() {
        members.insert(format!("@{}", attribute.name()), attribute.value().into());
    }
    let mut children = element.children().filter(roxmltree::Node::is_element).peekable();
    if children.peek().is_none() {
        let text = element.text().unwrap_or_default().trim();
        if members.is_empty() {
            return Ok(text.into());
        }
        if !text.is_empty() {
            members.insert("$".to_owned(), text.into());
        }
    }
    for child in children {
        let (name, value) = (child.tag_name().name(), value(child, depth - 1)?);
        match members.get_mut(name) {
            None => _ = members.insert(name.to_owned(), value),
            Some(Value::Array(all)) => all.push(value),
            Some(first) => *first = Value::Array(vec![first.take(), value]),
        }
    }
    Ok(members.into())
}

/// Appends an element with its content. A list becomes repeated elements.
pub(super) fn write(name: &str, value: &Value, output: &mut String) {
    if let Value::Array(all) = value {
        return all.iter().for_each(|value| write(name, value, output));
    }
    let name = element_name(name);
    output.push('<');
    output.push_str(&name);
    let mut content = String::new();
    match value {
        Value::Object(members) => {
            for (member, value) in members {
                match member.strip_prefix('@').map(element_name) {
                    Some(attribute) => {
                        output.push_str(&format!(" {attribute}=\""));
                        escape(&text(value), output);
                        output.push('"');
                    }
                    None if member == "$" => escape(&text(value), &mut content),
                    None => write(member, value, &mut content),
                }
            }
        }
        value => escape(&text(value), &mut content),
    }
    if content.is_empty() {
        output.push_str("/>");
    } else {
        output.push_str(&format!(">{content}</{name}>"));
    }
}

fn text(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

/// Replaces characters that XML does not allow in names: keys of metadata can be any text.
fn element_name(name: &str) -> String {
    // The parsers of Java and Go know only the letters of XML 1.0's fourth edition. These are its common ones.
    let is_letter = |c: char| {
        matches!(c, 'À'..='Ö' | 'Ø'..='ö' | 'ø'..='ı' | 'Ł'..='ň' | 'Ŋ'..='ž' | 'Ύ'..='Ρ' | 'Σ'..='ώ' | 'Ў'..='я' | 'ё'..='ќ')
            || matches!(c, 'ぁ'..='ゔ' | 'ァ'..='ヺ' | '一'..='龥' | '가'..='힣')
    };
    let is_valid = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-' | '.') || is_letter(c);
    let valid: String = name.chars().map(|c| if is_valid(c) { c } else { '_' }).collect();
    if valid.starts_with(|c: char| c.is_alphabetic() || c == '_') { valid } else { format!("_{valid}") }
}

/// Escapes text for content and attributes. Characters that XML cannot represent are dropped.
fn escape(text: &str, output: &mut String) {
    for c in text.chars() {
        match c {
            '&' => output.push_str("&amp;"),
            '<' => output.push_str("&lt;"),
            '>' => output.push_str("&gt;"),
            '"' => output.push_str("&quot;"),
            '\t' | '\n' | '\r' => output.push_str(&format!("&#{};", u32::from(c))),
            '\0'..='\x1f' | '\u{fffe}' | '\u{ffff}' => {}
            c => output.push(c),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{read, write};

    #[test]
    fn both_ways() {
        let instance = json!({
            "hostName": "a & <b>\n\"c\"",
            "port": {"@enabled": "true", "$": "8080"},
            "metadata": {"zone": "a", "management.port": "81"},
            "empty": "",
            "part": [{"name": "x"}, "y"],
        });
        let mut text = String::new();
        write("instance", &instance, &mut text);
        assert!(text.starts_with(
            "<instance><hostName>a &amp; &lt;b&gt;&#10;&quot;c&quot;</hostName><port enabled=\"true\">8080"
        ));
        assert_eq!(read(&text).unwrap(), instance);
    }

    #[test]
    fn names_of_any_kind_make_well_formed_text() {
        let mut text = String::new();
        write("metadata", &json!({"a b": "1", "1": 2, "<x>": null, "": "\u{0}ü", "@x y": true}), &mut text);
        let parsed = read(&text).unwrap();
        assert_eq!(parsed, json!({"a_b": "1", "_1": "2", "_x_": "", "_": "ü", "@x_y": "true"}), "{text}");
    }

    #[test]
    fn what_is_no_instance_is_refused() {
        let deep = format!("{}{}", "<a>".repeat(100_000), "</a>".repeat(100_000));
        let laughs = "<!DOCTYPE a [<!ENTITY b \"ha\">]><a>&b;</a>";
        let wide = format!("<a {}/>", (0..1001).map(|number| format!("a{number} = '' ")).collect::<String>());
        for text in ["", "<a", "<a></b>", laughs, &deep, &wide] {
            assert!(read(text).is_err(), "{}", text.chars().take(50).collect::<String>());
        }
    }
}
