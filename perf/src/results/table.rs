//! The writer of all tables: as aligned text, as Markdown, and as HTML.

use std::fmt::{self, Display};
use std::iter::once;

/// The space between two columns of text, and before the rows under a heading.
const GAP: &str = "  ";

/// Rows of cells. The first cell of each row is its label.
pub struct Table {
    head: Vec<String>,
    rows: Vec<Row>,
}

enum Row {
    Cells(Vec<String>),
    /// It spans all columns, and applies to the rows below it.
    Heading(String),
}

impl Table {
    /// Returns a table without rows. `corner` is the title of the labels.
    pub fn new(corner: impl Display, titles: impl IntoIterator<Item = impl Display>) -> Self {
        Self { head: texts(corner, titles), rows: Vec::new() }
    }

    /// Adds a row.
    pub fn push(&mut self, label: impl Display, cells: impl IntoIterator<Item = impl Display>) {
        self.rows.push(Row::Cells(texts(label, cells)));
    }

    /// Adds a heading for the next rows.
    pub fn push_heading(&mut self, heading: impl Display) {
        self.rows.push(Row::Heading(heading.to_string()));
    }

    /// The table as text. Labels are aligned to the left, and all other cells to the right.
    #[must_use]
    pub fn lines(&self) -> Vec<String> {
        let has_headings = self.rows.iter().any(|row| matches!(row, Row::Heading(_)));
        let indent = if has_headings { GAP } else { "" };
        let line = |cells: &[String]| {
            let mut line = format!("{indent}{:<1$}", cells[0], self.width(0));
            for (column, cell) in cells.iter().enumerate().skip(1) {
                line += &format!("{GAP}{cell:>0$}", self.width(column));
            }
            line.trim_end().to_owned()
        };
        let rows = self.rows.iter().map(|row| match row {
            Row::Cells(cells) => line(cells),
            Row::Heading(heading) => heading.clone(),
        });
        once(line(&self.head)).chain(rows).collect()
    }

    fn width(&self, column: usize) -> usize {
        let cells = self.rows.iter().filter_map(|row| match row {
            Row::Cells(cells) => cells.get(column),
            Row::Heading(_) => None,
        });
        cells.chain(self.head.get(column)).map(|cell| cell.chars().count()).max().unwrap_or(0)
    }

    /// The table as Markdown.
    #[must_use]
    pub fn markdown(&self) -> String {
        let rows = self.rows.iter().map(|row| match row {
            Row::Cells(cells) => markdown_row(cells),
            Row::Heading(heading) => markdown_row(&[format!("**{heading}**")]),
        });
        Vec::from_iter(once(markdown_head(&self.head)).chain(rows)).join("\n")
    }

    /// The table as an element of HTML.
    #[must_use]
    pub fn html(&self) -> String {
        let mut html = "<table><tr>".to_owned();
        html.extend(self.head.iter().map(|title| format!("<th scope=\"col\">{}</th>", escape(title))));
        for row in &self.rows {
            html += "</tr>\n<tr>";
            match row {
                Row::Cells(cells) => {
                    html += &format!("<th scope=\"row\">{}</th>", escape(&cells[0]));
                    html.extend(cells[1..].iter().map(|cell| format!("<td>{}</td>", escape(cell))));
                }
                Row::Heading(heading) => {
                    html += &format!("<th colspan=\"{}\">{}</th>", self.head.len(), escape(heading));
                }
            }
        }
        html + "</tr></table>"
    }
}

impl Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.lines().join("\n"))
    }
}

fn texts(first: impl Display, others: impl IntoIterator<Item = impl Display>) -> Vec<String> {
    once(first.to_string()).chain(others.into_iter().map(|cell| cell.to_string())).collect()
}

/// The first two lines of a Markdown table. Its rows need no alignment, so each can be printed as soon as it is measured.
pub fn markdown_head(titles: &[impl Display]) -> String {
    format!("{}\n|{}", markdown_row(titles), "---|".repeat(titles.len()))
}

/// One line of a Markdown table.
pub fn markdown_row(cells: &[impl Display]) -> String {
    cells.iter().map(|cell| format!("| {cell} ")).collect::<String>() + "|"
}

/// Replaces the characters that have a meaning in HTML.
#[must_use]
pub fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '"' => escaped.push_str("&quot;"),
            '\'' => escaped.push_str("&#39;"),
            _ => escaped.push(character),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    fn table() -> Table {
        let mut table = Table::new("load", ["a", "<b>"]);
        table.push_heading("A heading is not a cell");
        table.push("first", ["1–2", "3"]);
        table.push("", ["4"]);
        table
    }

    #[test]
    fn text_is_aligned_by_the_widest_cell_of_each_column() {
        let expected = ["  load     a  <b>", "A heading is not a cell", "  first  1–2    3", "           4"];
        assert_eq!(table().lines(), expected);
    }

    #[test]
    fn markdown_has_a_separator_below_its_head() {
        let expected = "| load | a | <b> |\n|---|---|---|\n| **A heading is not a cell** |\n| first | 1–2 | 3 |\n|  | 4 |";
        assert_eq!(table().markdown(), expected);
    }

    #[test]
    fn html_escapes_its_cells_and_a_heading_spans_all_columns() {
        let html = table().html();
        assert!(
            html.contains("<th scope=\"col\">&lt;b&gt;</th></tr>\n<tr><th colspan=\"3\">A heading"),
            "{html}"
        );
        assert!(html.contains("<tr><th scope=\"row\">first</th><td>1–2</td><td>3</td></tr>"), "{html}");
    }
}
