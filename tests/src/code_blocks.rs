//! Finds the code blocks of a Markdown document, for tests that run what the manual shows.

use std::{fs, iter};

use crate::workspace;

/// Indentation of a block without fences.
const INDENT: &str = "    ";

/// A fenced or an indented block.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CodeBlock {
    /// The title or second-level heading above the block.
    pub heading: String,
    /// The word after the opening fence, which may be empty. `None` for an indented block.
    pub language: Option<String>,
    /// The lines without the block's indentation, each with its line end.
    pub text: String,
}

/// The blocks of a page in `docs`, such as `dns.md`.
pub fn of_page(name: &str) -> Vec<CodeBlock> {
    let path = workspace().join("docs").join(name);
    parse(&fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display())))
}

/// The texts of the blocks in one section of a page in `docs`.
pub fn of_section(name: &str, heading: &str) -> Vec<String> {
    of_page(name).into_iter().filter(|block| block.heading == heading).map(|block| block.text).collect()
}

/// The blocks of a document, in order.
pub fn parse(document: &str) -> Vec<CodeBlock> {
    let (mut blocks, mut heading, mut follows_gap) = (Vec::new(), "", true);
    let mut lines = document.lines().peekable();
    while let Some(line) = lines.next() {
        if let Some((indent, language)) = line.split_once("```").filter(|(indent, _)| indent.trim().is_empty()) {
            let text = without_indent(lines.by_ref().take_while(|line| line.trim() != "```"), indent);
            blocks.push(CodeBlock { heading: heading.to_owned(), language: Some(language.to_owned()), text });
        } else if follows_gap && line.starts_with(INDENT) {
            let rest = iter::from_fn(|| lines.next_if(|line| line.is_empty() || line.starts_with(INDENT)));
            let text = without_indent(iter::once(line).chain(rest), INDENT);
            blocks.push(CodeBlock { heading: heading.to_owned(), language: None, text });
        } else if let Some(title) = line.strip_prefix("# ").or_else(|| line.strip_prefix("## ")) {
            heading = title;
        }
        follows_gap = line.is_empty();
    }
    blocks
}

fn without_indent<'a>(lines: impl Iterator<Item = &'a str>, indent: &str) -> String {
    let lines: Vec<&str> = lines.map(|line| line.trim_prefix(indent)).collect();
    format!("{}\n", lines.join("\n").trim_end())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocks_are_fenced_or_indented() {
        let document = "# A\n\n```sh\n# no heading\n\n    b\n```\n\n## B\n\n1. Step\n    goes on\n\n   ```\n   c\n   ```\n\n\
                        ### Smaller\n\n    d\n\n      e\n\nEnd\n";
        let blocks = parse(document);
        let found: Vec<_> = blocks
            .iter()
            .map(|block| (block.heading.as_str(), block.language.as_deref(), block.text.as_str()))
            .collect();
        assert_eq!(
            found,
            [("A", Some("sh"), "# no heading\n\n    b\n"), ("B", Some(""), "c\n"), ("B", None, "d\n\n  e\n")]
        );
    }
}
