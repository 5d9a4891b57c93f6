//! Tables of text.

use std::fmt;

/// Begins a table with its row of headings, which are given as `"NAME | MEMORY FREE"`.
pub fn headed(headings: &str) -> Vec<Vec<String>> {
    vec![headings.split('|').map(|it| it.trim().into()).collect()]
}

/// Writes an empty line and a table, unless that has only its headings.
pub fn write_section(f: &mut fmt::Formatter<'_>, rows: &[Vec<String>]) -> fmt::Result {
    if rows.len() == 1 {
        return Ok(());
    }
    writeln!(f)?;
    write(f, rows)
}

/// Writes rows as left-aligned columns, two spaces apart.
pub fn write(f: &mut fmt::Formatter<'_>, rows: &[Vec<String>]) -> fmt::Result {
    let columns = rows.iter().map(Vec::len).max().unwrap_or(0);
    let width = |column: usize| {
        let cells = rows.iter().filter_map(|row| row.get(column));
        cells.map(|cell| cell.chars().count()).max().unwrap_or(0)
    };
    let widths: Vec<_> = (0..columns).map(width).collect();
    for row in rows {
        let mut line = String::new();
        for (cell, width) in row.iter().zip(&widths) {
            line.push_str(&format!("{cell:width$}  "));
        }
        writeln!(f, "{}", line.trim_end())?;
    }
    Ok(())
}

/// A cell for a value that may be unknown.
pub fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "-".into(), |it| it.to_string())
}

/// Removes the column with that heading if every cell below it is `usual`.
pub fn drop_if_all(rows: &mut [Vec<String>], heading: &str, usual: &str) {
    drop_if(rows, heading, |cell| cell == usual);
}

/// Removes the column with that heading unless `--verbose` was given.
pub fn drop_unless_verbose(rows: &mut [Vec<String>], heading: &str) {
    drop_if(rows, heading, |_| !super::VERBOSE.get());
}

/// Removes the column with that heading if every cell below it is needless.
pub fn drop_if(rows: &mut [Vec<String>], heading: &str, is_needless: impl Fn(&str) -> bool) {
    let column = rows
        .first()
        .and_then(|row| row.iter().position(|it| it == heading));
    if let Some(column) = column.filter(|it| rows[1..].iter().all(|row| is_needless(&row[*it]))) {
        for row in rows {
            row.remove(column);
        }
    }
}

/// A row of cells.
#[macro_export]
macro_rules! row {
    ($($cell:expr),* $(,)?) => { vec![$($cell.to_string()),*] };
}

pub(crate) use row;

/// A cell for a percentage that may be unknown.
pub fn percent_cell(percent: Option<f64>) -> String {
    or_dash(percent.map(|percent| format!("{percent:.0} %")))
}
