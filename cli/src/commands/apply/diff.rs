//! Shows a change as a difference of blocks. Pure.

use similar::{ChangeTag, TextDiff};

use super::plan::Change;
use crate::output::style::{StyledText, TextStyle};

/// Number of unchanged lines before and after changed ones.
const CONTEXT: usize = 5;

/// A heading, the lines that differ, and an empty line.
pub(super) fn of(change: &Change<'_>) -> StyledText {
    let (heading, before, after) = match change {
        Change::Create(new) => (format!("Create {} ({})", new.object, new.place), String::new(), new.object.to_hcl()),
        Change::Update(old, new) => {
            (format!("Update {} ({})", new.object, new.place), old.object.to_hcl(), new.object.to_hcl())
        }
        Change::Delete(old) => (format!("Delete {}", old.object), old.object.to_hcl(), String::new()),
    };
    let diff = TextDiff::from_lines(&before, &after);
    let mut lines = vec![TextStyle::Strong.paint(heading)];
    for (number, group) in diff.grouped_ops(CONTEXT).iter().enumerate() {
        lines.extend((number > 0).then(|| TextStyle::Faint.paint("  …")));
        for line in group.iter().flat_map(|operation| diff.iter_changes(operation)) {
            let (sign, style) = match line.tag() {
                ChangeTag::Equal => (' ', TextStyle::Plain),
                ChangeTag::Delete => ('-', TextStyle::Bad),
                ChangeTag::Insert => ('+', TextStyle::Good),
            };
            lines.push(style.paint(format!("{sign} {}", line.value().trim_suffix('\n'))));
        }
    }
    StyledText::from_lines(lines) + "\n"
}
