//! Values that tables of several kinds have.

use std::collections::HashMap;
use std::ops::Range;

use cluster_proto::manifest::{MemoryMib, Name};
use hearth_common::units::Unit;
use toml::de::DeTable;

use crate::config::syntax::keys::{Keys, Located};
use crate::config::syntax::reported::Checked;

/// The `name` of a table, which it must have.
pub fn read_name(keys: &mut Keys<'_, '_, '_>, example: &str) -> Checked<Located<Name>> {
    let text = keys.required_text("name", example)?;
    parse_name(keys, &text, "a name")
}

/// Checks that `text` can be `what`, such as "a volume's name".
pub fn parse_name(
    keys: &mut Keys<'_, '_, '_>,
    text: &Located<&str>,
    what: &str,
) -> Checked<Located<Name>> {
    let span = text.span.clone();
    match Name::new(text.value) {
        Ok(value) => Ok(Located { value, span }),
        Err(rule) => Err(keys.problem(
            span,
            format!("\"{}\" cannot be {what}", text.value),
            rule.to_string(),
        )),
    }
}

/// Notes a name that another table of the same kind has already.
pub fn note_twice(
    keys: &mut Keys<'_, '_, '_>,
    name: &Located<Name>,
    seen: &mut HashMap<Name, Range<usize>>,
    what: &str,
) {
    if seen.insert(name.value.clone(), name.span.clone()).is_some() {
        let message = format!("there is another {what} called \"{}\"", name.value);
        keys.problem(
            name.span.clone(),
            message,
            format!("give each {what} a name of its own"),
        );
    }
}

/// An amount of memory in MiB.
pub fn read_memory(
    keys: &mut Keys<'_, '_, '_>,
    key: &'static str,
    example: &str,
) -> Option<Located<MemoryMib>> {
    let number = keys.amount(key, Unit::MIB, MemoryMib::MIN..=MemoryMib::MAX, example)?;
    match MemoryMib::new(number.value) {
        Ok(value) => Some(Located {
            value,
            span: number.span,
        }),
        Err(rule) => {
            keys.problem(
                number.span,
                format!("`{key}` is an odd number of MiB"),
                rule.to_string(),
            );
            None
        }
    }
}

/// Notes the first of more tables than there may be.
pub fn limit(
    keys: &mut Keys<'_, '_, '_>,
    tables: &[Located<&DeTable<'_>>],
    most: usize,
    (whose, what): (&str, &str),
) {
    if let Some(extra) = tables.get(most) {
        let message = format!("{} {what}", tables.len());
        keys.problem(
            extra.span.clone(),
            message,
            format!("{whose} has at most {most} {what}"),
        );
    }
}
