//! Tables and labelled lines that fit a terminal. The widest columns move to lines of their own below each row. Pure.

use super::{
    columns::{GAP, styled_columns},
    style::{StyledText, TextStyle},
};

const INDENT: &str = "  ";

/// Formats rows, of which the first is the head. Without a `width` this is [`styled_columns`].
pub fn fit_table<R, C>(rows: R, width: Option<usize>) -> StyledText
where
    R: IntoIterator<Item = C>,
    C: IntoIterator<Item = StyledText>,
{
    let rows: Vec<Vec<StyledText>> = rows.into_iter().map(Vec::from_iter).collect();
    let (Some(width), Some(head)) = (width, rows.first()) else { return styled_columns(rows) };
    let column_width = |column: usize| rows.iter().filter_map(|row| row.get(column)).map(StyledText::width).max();
    let kept = select_columns((0..head.len()).filter_map(column_width), width);
    let mut lines = Vec::new();
    for (number, row) in rows.iter().enumerate() {
        let mut line = StyledText::default();
        let mut padding = 0;
        let mut details = Vec::new();
        for ((cell, title), column_width) in row.iter().zip(head).zip(&kept) {
            if let Some(column_width) = column_width {
                line = line + " ".repeat(padding) + cell.clone();
                padding = column_width - cell.width() + GAP;
            } else if number > 0 && !matches!(cell.to_string().as_str(), "" | "-") {
                let label = TextStyle::Faint.paint(format!("{INDENT}{title}: "));
                details.push(labelled(label, TextStyle::Plain, &cell.to_string(), Some(width)));
            }
        }
        lines.push(line);
        lines.append(&mut details);
    }
    StyledText::from_lines(lines)
}

/// Like [`fit_table`], but a table that is too wide first loses the columns with the titles in `optional`.
pub fn fit_table_without(optional: &[&str], mut rows: Vec<Vec<StyledText>>, width: Option<usize>) -> StyledText {
    let whole = styled_columns(rows.clone());
    if width.is_none_or(|width| whole.to_string().lines().all(|line| line.chars().count() <= width)) {
        return whole;
    }
    for title in optional {
        if let Some(column) = rows.first().and_then(|head| head.iter().position(|it| it.to_string() == *title)) {
            rows.iter_mut().for_each(|row| _ = row.remove(column));
        }
    }
    fit_table(rows, width)
}

/// The widths of the columns that stay in the table. The first one always does.
fn select_columns(widths: impl Iterator<Item = usize>, max_width: usize) -> Vec<Option<usize>> {
    let mut kept: Vec<_> = widths.map(Some).collect();
    while kept.iter().flatten().map(|width| width + GAP).sum::<usize>() > max_width + GAP {
        if kept.iter_mut().skip(1).max().and_then(Option::take).is_none() {
            break;
        }
    }
    kept
}

/// A text after its label. Within a `width`, further lines are indented to the start of the text.
pub fn labelled(label: StyledText, style: TextStyle, text: &str, width: Option<usize>) -> StyledText {
    let Some(width) = width else { return label + style.paint(text) };
    let lines = wrap(text, ' ', width.saturating_sub(label.width()));
    let margin = StyledText::from(" ".repeat(label.width()));
    let labels = std::iter::once(label).chain(std::iter::repeat(margin));
    StyledText::from_lines(labels.zip(lines).map(|(label, line)| label + style.paint(line)))
}

/// Breaks a text into lines, after a `separator` if possible.
pub fn wrap(mut text: &str, separator: char, width: usize) -> Vec<String> {
    let mut lines = Vec::new();
    while let Some((end, _)) = text.char_indices().nth(width.max(1)) {
        let last_separator = text.split_at(end).0.rfind(separator);
        let (line, rest) = text.split_at(last_separator.map_or(end, |at| at + separator.len_utf8()));
        lines.push(line.trim_end().to_owned());
        text = rest;
    }
    lines.push(text.to_owned());
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_widest_columns_move_below_their_rows() {
        let rows = [
            ["Node", "ID", "Port", "Why"],
            ["a", "ä123456789abcdef", "80", "the disk is too full"],
            ["b", "x", "1", "-"],
        ];
        let fitted = |width| fit_table(rows.map(|row| row.map(StyledText::from)), width).to_string();
        assert_eq!(fitted(Some(50)), fitted(None));
        assert_eq!(fitted(Some(49)).lines().nth(2), Some("  Why: the disk is too full"));
        let narrow = "\
Node  Port
a     80
  ID: ä123456789abcd
      ef
  Why: the disk is
       too full
b     1
  ID: x";
        assert_eq!(fitted(Some(20)), narrow);
        assert!(fitted(Some(1)).starts_with("Node\na\n"));
    }

    #[test]
    fn optional_columns_go_only_if_there_is_no_room() {
        let rows = [["Node", "Protocol", "Port"], ["a", "2", "80"]].map(|row| row.map(StyledText::from).to_vec());
        let fitted = |width| fit_table_without(&["Protocol", "Other"], rows.to_vec(), width).to_string();
        assert_eq!([fitted(None), fitted(Some(20))], ["Node  Protocol  Port\na     2         80"; 2]);
        assert_eq!(fitted(Some(19)), "Node  Port\na     80");
    }
}
