//! Values that tables of several kinds have.

use std::collections::HashMap;
use std::ops::Range;

use cluster_proto::manifest::{MemoryMib, Name};
use hearth_common::units::Unit;
use toml::de::DeTable;

use crate::config::syntax::keys::{Keys, Located};
use crate::config::syntax::reported::Checked;

/// The `name` of a table, which it must have, and which no other `what` that was `seen` may have.
pub fn read_name(
    keys: &mut Keys<'_, '_, '_>,
    example: &str,
    seen: &mut HashMap<Name, Range<usize>>,
    what: &str,
) -> Checked<Located<Name>> {
    let text = keys.required_text("name", example)?;
    let name = parse_name(keys, &text, "a name")?;
    if seen.insert(name.value.clone(), name.span.clone()).is_some() {
        let message = format!("there is another {what} called \"{}\"", name.value);
        let help = format!("give each {what} a name of its own");
        keys.problem(name.span.clone(), message, help);
    }
    Ok(name)
}

/// Checks that `text` can be `what`, such as "a volume's name".
pub fn parse_name(
    keys: &mut Keys<'_, '_, '_>,
    text: &Located<&str>,
    what: &str,
) -> Checked<Located<Name>> {
    let message = format!("\"{}\" cannot be {what}", text.value);
    keys.accept(text.span.clone(), Name::new(text.value), message)
}

/// An amount of memory in MiB.
pub fn read_memory(
    keys: &mut Keys<'_, '_, '_>,
    key: &'static str,
    example: &str,
) -> Option<Located<MemoryMib>> {
    let number = keys.amount(key, Unit::MIB, MemoryMib::MIN..=MemoryMib::MAX, example)?;
    let message = format!("`{key}` is an odd number of MiB");
    keys.accept(number.span, MemoryMib::new(number.value), message)
        .ok()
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
