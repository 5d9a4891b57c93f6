//! Older keys of `cluster.toml`, which users' files and the configurations that clusters keep still have.
//!
//! The parsed document is converted, and not its text. Every key and value keeps its span, so an error points at what
//! the user has written.

use alloc::format;
use alloc::vec::Vec;
use core::ops::Range;

use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// The older name of both `failover_timeout` and `replica_timeout`. Programs that move a disk's keys in a file's text
/// have to move this one too.
pub const OLDER_TIMEOUT_KEY: &str = "patience";

/// A table that has both names of a key. The older one was dropped.
#[derive(Debug, PartialEq, Eq)]
pub struct Conflict {
    /// The value of the older key.
    pub span: Range<usize>,
    /// Its name.
    pub older: &'static str,
    /// Today's name.
    pub current: &'static str,
}

/// Replaces the older keys in `document` with today's.
#[must_use]
pub fn convert(document: &mut DeTable<'_>) -> Vec<Conflict> {
    let mut conflicts = Vec::new();
    for cluster in tables(document, "cluster") {
        conflicts.extend(rename_timeout(cluster, "failover_timeout", "ms"));
    }
    for role in ["guest", "group"] {
        for guest in tables(document, role) {
            for disk in tables(guest, "disk") {
                conflicts.extend(rename_timeout(disk, "replica_timeout", "s"));
            }
        }
    }
    conflicts
}

/// The table under `key`, or the tables of the array there.
fn tables<'t, 'i>(parent: &'t mut DeTable<'i>, key: &str) -> Vec<&'t mut DeTable<'i>> {
    match parent.get_mut(key).map(Spanned::get_mut) {
        Some(DeValue::Table(table)) => Vec::from([table]),
        Some(DeValue::Array(items)) => {
            let tables = items.iter_mut().filter_map(|item| match item.get_mut() {
                DeValue::Table(table) => Some(table),
                _ => None,
            });
            tables.collect()
        }
        _ => Vec::new(),
    }
}

/// Unlike today's keys, the older one could be a bare number of `unit`s.
fn rename_timeout(table: &mut DeTable<'_>, current: &'static str, unit: &str) -> Option<Conflict> {
    let (key, mut value) = table.remove_entry(OLDER_TIMEOUT_KEY)?;
    if table.contains_key(current) {
        return Some(Conflict {
            span: value.span(),
            older: OLDER_TIMEOUT_KEY,
            current,
        });
    }
    let bare = value.get_ref().as_integer();
    if let Some(number) = bare.and_then(|it| u64::from_str_radix(it.as_str(), it.radix()).ok()) {
        *value.get_mut() = DeValue::String(format!("{number}{unit}").into());
    }
    table.insert(Spanned::new(key.span(), current.into()), value);
    None
}
