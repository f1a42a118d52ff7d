//! Tables for terminals.

use crate::escape;

/// Formats a table with one line per row. Cells are escaped, and each column is as wide as its widest cell.
pub fn columns(rows: &[Vec<String>]) -> String {
    columns_with_numbers(rows, usize::MAX)
}

/// Like [`columns`], but the columns from index `first_number` onwards are aligned to the right.
pub fn columns_with_numbers(rows: &[Vec<String>], first_number: usize) -> String {
    let rows: Vec<Vec<_>> = rows.iter().map(|row| row.iter().map(|cell| escape(cell)).collect()).collect();
    let width = |column: usize| rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max();
    let widths: Vec<_> = (0..).map_while(width).collect();
    let mut text = String::new();
    for row in &rows {
        let cells = row.iter().zip(&widths).enumerate().map(|(column, (cell, width))| {
            if column < first_number { format!("{cell:<width$}") } else { format!("{cell:>width$}") }
        });
        text.push_str(Vec::from_iter(cells).join("  ").trim_end());
        text.push('\n');
    }
    text
}
