//! Columns of text in the layout of Consul's commands, so that scripts that parse them keep working.
//!
//! Cells in, one text without a final newline out. Pure.

use super::style::StyledText;

/// Spaces between columns.
pub(super) const GAP: usize = 2;

/// Formats rows as columns with two spaces in between. Every cell but the last of its row is padded to the width of its
/// column. White space around a cell's text is removed.
pub fn columns<R, C>(rows: R) -> String
where
    R: IntoIterator<Item = C>,
    C: IntoIterator<Item = String>,
{
    styled_columns(rows.into_iter().map(|row| row.into_iter().map(|cell| cell.trim().into()))).to_string()
}

/// Like [`columns`], for cells with styles. Cells stay as they are.
pub fn styled_columns<R, C>(rows: R) -> StyledText
where
    R: IntoIterator<Item = C>,
    C: IntoIterator<Item = StyledText>,
{
    format_rows(rows.into_iter().map(|row| row.into_iter().collect()).collect(), GAP)
}

/// Formats rows as columns with `gap` spaces in between. Cells stay as they are.
pub fn columns_with_gap<R, C>(rows: R, gap: usize) -> String
where
    R: IntoIterator<Item = C>,
    C: IntoIterator<Item = String>,
{
    format_rows(rows.into_iter().map(|row| row.into_iter().map(Into::into).collect()).collect(), gap).to_string()
}

fn format_rows(rows: Vec<Vec<StyledText>>, gap: usize) -> StyledText {
    let mut widths: Vec<usize> = Vec::new();
    for row in &rows {
        widths.resize(widths.len().max(row.len()), 0);
        for (width, cell) in widths.iter_mut().zip(row) {
            *width = (*width).max(cell.width());
        }
    }
    let mut table = StyledText::default();
    for (number, row) in rows.into_iter().enumerate() {
        table.fill('\n', usize::from(number > 0));
        let mut padding = 0;
        for (cell, width) in row.into_iter().zip(&widths) {
            table.fill(' ', padding);
            padding = width - cell.width() + gap;
            table += cell;
        }
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows(text: &[&[&str]]) -> Vec<Vec<String>> {
        text.iter().map(|row| row.iter().map(|cell| (*cell).to_owned()).collect()).collect()
    }

    #[test]
    fn sets_columns() {
        let table: [(&[&[&str]], &str); 5] = [
            (&[], ""),
            (&[&["Node", "DC"], &["n1", "dc1"]], "Node  DC\nn1    dc1"),
            // An empty cell is padded, except at the end of a row.
            (&[&["a", "b", "c"], &["", "", ""]], "a  b  c\n      "),
            // Rows of different lengths, and characters of two bytes.
            (&[&["ünï"], &["x", "y"], &["wide", "z", "w"]], "ünï\nx     y\nwide  z  w"),
            (&[&[" a ", "b"], &["long", " c"]], "a     b\nlong  c"),
        ];
        for (given, expected) in table {
            assert_eq!(columns(rows(given)), expected);
        }
    }

    #[test]
    fn colours_take_no_room() {
        let table =
            styled_columns([[crate::output::style::paint_state("ok"), "a".into()], ["wide".into(), "b".into()]]);
        assert_eq!(table.to_ansi(), "\u{1b}[32mok\u{1b}[0m    a\nwide  b");
    }

    #[test]
    fn sets_tabs() {
        assert_eq!(columns_with_gap(rows(&[&["consul", ""], &["web", "a,b"]]), 6), "consul      \nweb         a,b");
    }
}
