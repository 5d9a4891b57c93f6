//! Fills the cells of Markdown tables from the record. `docs/internals/testing.md#recording-figures` has the rules.

use std::collections::BTreeSet;

use super::Record;
use crate::figures::{Bound, Figure};
use crate::subjects;

/// The page with all its generated cells up to date.
pub fn fill(page: &str, record: &Record) -> String {
    let (mut filled, mut header) = (String::new(), Vec::new());
    for line in page.lines() {
        let row = line.strip_prefix('|').and_then(|it| it.strip_suffix('|'));
        let cells: Vec<_> = row
            .iter()
            .flat_map(|it| it.split('|'))
            .map(str::trim)
            .collect();
        if cells.is_empty() || header.is_empty() {
            header = cells;
            filled += line;
        } else {
            let new = fill_row(&header, &cells, record);
            filled += &if new == cells {
                line.to_owned()
            } else {
                format!("| {} |", new.join(" | "))
            };
        }
        filled.push('\n');
    }
    filled
}

fn fill_row(header: &[&str], cells: &[&str], record: &Record) -> Vec<String> {
    let Some(key) = code_span(cells[0]).filter(|_| header.contains(&"commit")) else {
        return cells.iter().map(|it| fill_marked(it, record)).collect();
    };
    let source = |column: &str| match column {
        "measured" => Some(key.to_owned()),
        _ => code_span(column).map(|field| format!("{key}.{field}")),
    };
    let entries = header.iter().filter_map(|it| record.0.get(&source(it)?));
    let commits: BTreeSet<_> = entries.map(|it| it.commit.as_str()).collect();
    let commits = Vec::from_iter(commits).join(", ");
    let cell = |(index, &column): (usize, &&str)| {
        let generated = match column {
            "commit" => Some(commits.clone()),
            "budget" => figure(key).map(|it| match it.bound {
                Bound::Most(most) => format!("at most {}", grouped(most)),
                Bound::Least(least) => format!("at least {}", grouped(least)),
            }),
            _ => source(column).map(|key| show(&key, record)),
        };
        generated.unwrap_or_else(|| cells.get(index).copied().unwrap_or_default().into())
    };
    header.iter().enumerate().map(cell).collect()
}

/// Fills a cell that ends with `<!-- KEY -->`, and leaves any other as it is.
fn fill_marked(cell: &str, record: &Record) -> String {
    match cell
        .strip_suffix(" -->")
        .and_then(|it| it.split_once("<!-- "))
    {
        Some((_, key)) => format!("{} <!-- {key} -->", show(key, record)),
        None => cell.into(),
    }
}

/// The code span with which a cell starts.
fn code_span(cell: &str) -> Option<&str> {
    Some(cell.strip_prefix('`')?.split_once('`')?.0)
}

fn figure(key: &str) -> Option<&'static Figure> {
    let mut prefixes = ["hiccups.", "large."].into_iter();
    let key = prefixes.find_map(|it| key.strip_prefix(it)).unwrap_or(key);
    subjects::all_figures().find(|it| it.key == key)
}

/// A value, with its range if it has one, and with a mark if it misses its budget.
fn show(key: &str, record: &Record) -> String {
    let Some(entry) = record.0.get(key) else {
        return "not measured".into();
    };
    let mut text = grouped(entry.value);
    if let [Some(least), Some(most)] = [0, 1].map(|end| record.0.get(&format!("{key}_range.{end}")))
    {
        text += &format!(" ({} to {})", grouped(least.value), grouped(most.value));
    }
    if figure(key).is_some_and(|it| !it.is_met(entry.value)) {
        text += " (**misses**)";
    }
    text
}

/// A number with commas between its thousands, and five decimals at most.
fn grouped(value: f64) -> String {
    let mut text = format!("{value:.5}");
    let mut end = text.find('.').unwrap_or_default();
    while end > 3 + usize::from(value < 0.0) {
        end -= 3;
        text.insert(end, ',');
    }
    text.trim_end_matches('0').trim_end_matches('.').into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn assert_fills(header: &str, row: &str, wanted: &str) {
        let record = "commit_commands 3 c1\nx.y 1200 c2\nx.y_range.0 900 c2\nx.y_range.1 1300.5 c2";
        let page = |row| format!("Text.\n\n{header}\n|---|\n{row}\n");
        assert_eq!(fill(&page(row), &Record::parse(record)), page(wanted));
    }

    #[test]
    fn a_row_gets_its_value_budget_and_commit() {
        assert_fills(
            "| figure | measured | budget | commit |",
            "| `commit_commands`: text | 1 |",
            "| `commit_commands`: text | 3 (**misses**) | at most 2 | c1 |",
        );
    }

    #[test]
    fn a_number_that_the_record_lacks_does_not_stay() {
        assert_fills(
            "| figure | `y` | `z` | commit |",
            "| `x` | 1 | 2 | c0 |",
            "| `x` | 1,200 (900 to 1,300.5) | not measured | c2 |",
        );
    }

    #[test]
    fn other_tables_change_only_in_marked_cells() {
        assert_fills(
            "| | `y` | b |",
            "| `x` | 1 | 2 <!-- x.y_range.0 --> |",
            "| `x` | 1 | 900 <!-- x.y_range.0 --> |",
        );
    }

    #[test]
    fn thousands_are_grouped() {
        let shown = [0.0, -100.0, -1e6, 1.000_18].map(grouped);
        assert_eq!(shown, ["0", "-100", "-1,000,000", "1.00018"]);
    }
}
