//! `[[notify]]`: who is told of trouble.

use std::path::Path;

use hearth_common::source::Problem;
use toml::de::DeTable;

use super::keys::{Keys, Located};

/// What a configuration says about notifications.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NotifyConfig {}

/// Takes the tables of notifications from the file's keys.
pub(crate) fn tables<'a, 'i>(keys: &mut Keys<'_, 'a, 'i>) -> Vec<Located<&'a DeTable<'i>>> {
    keys.tables("notify", "[[notify]]")
}

/// Reads them. Paths start from `folder`.
pub(crate) fn read(
    _tables: &[Located<&DeTable<'_>>],
    _folder: &Path,
    _problems: &mut Vec<Problem>,
) -> NotifyConfig {
    NotifyConfig {}
}
