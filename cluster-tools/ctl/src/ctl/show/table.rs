//! Formats text as a table with aligned columns.
//!
//! Invariant: each row has as many cells as there are headers; no line has trailing spaces.

/// A table of text, built row by row.
#[derive(Debug)]
pub(crate) struct Table {
    headers: Vec<&'static str>,
    rows: Vec<Vec<String>>,
}

impl Table {
    /// Creates an empty table with these column headers.
    pub(crate) fn new(headers: &[&'static str]) -> Self {
        Self { headers: headers.to_vec(), rows: Vec::new() }
    }

    /// Adds a row; missing cells are empty.
    pub(crate) fn row(&mut self, mut cells: Vec<String>) {
        cells.resize(self.headers.len(), String::new());
        self.rows.push(cells);
    }

    /// Renders the table, or the message `empty_message` if it has no rows.
    pub(crate) fn text(&self, empty_message: &str) -> String {
        if self.rows.is_empty() {
            return format!("{empty_message}\n");
        }
        let width = |column: usize| {
            let cells = self.rows.iter().map(|row| row[column].chars().count());
            cells.max().unwrap_or(0).max(self.headers[column].chars().count())
        };
        let widths: Vec<_> = (0..self.headers.len()).map(width).collect();
        let mut text = String::new();
        let headers = self.headers.iter().map(|header| (*header).to_owned()).collect();
        for row in std::iter::once(&headers).chain(&self.rows) {
            let cells = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}"));
            text.push_str(cells.collect::<Vec<_>>().join("  ").trim_end());
            text.push('\n');
        }
        text
    }
}

/// Returns the text, or `-` if it is empty.
pub(crate) fn or_dash(text: &str) -> String {
    if text.is_empty() { "-".to_owned() } else { text.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::Table;

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let mut table = Table::new(&["ID", "NAME"]);
        table.row(vec!["1".into(), "größe".into()]);
        table.row(vec!["12345".into()]);
        assert_eq!(table.text("none"), "ID     NAME\n1      größe\n12345\n");
        assert_eq!(Table::new(&["ID"]).text("no members"), "no members\n");
    }
}
