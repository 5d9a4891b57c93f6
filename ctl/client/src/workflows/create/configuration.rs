//! The tools for editing `cluster.toml` so that the rest of its text stays as it is.

use std::fs;
use std::io::{self, Write as _};
use std::path::Path;

use hearth_common::source::Source;
use toml_edit::{ArrayOfTables, DocumentMut, Item, Table, TableLike, Value};

use crate::plan::executor::refusal;
use crate::{Code, Error, Result};

/// The configuration with this `[[guest]]` after its others.
pub fn with_guest(source: Source, guest: &Table) -> Result<Source> {
    let path = source.path.display();
    let invalid = || {
        Code::InvalidRequest.error(text!(
            "{path} has mistakes: `hearth apply --dry-run` lists them"
        ))
    };
    let mut document: DocumentMut = source.text.parse().map_err(|_| invalid())?;
    let guests = document
        .entry("guest")
        .or_insert(ArrayOfTables::new().into());
    let name = guest["name"].as_str().unwrap_or_default();
    // A guest with `was` would take the new one for itself.
    let names = (0..)
        .map_while(|at: usize| guests.get(at))
        .flat_map(|it| [it.get("name"), it.get("was")]);
    if names.flatten().any(|it| it.as_str() == Some(name)) {
        return Err(refusal(
            Code::AlreadyExists,
            text!(
                "{path} names a guest {name} already: choose another name, or run `hearth apply`. A `was = \"{name}\"` \
                 can be deleted after that"
            ),
        ));
    }
    match guests {
        Item::ArrayOfTables(tables) => tables.push(guest.clone()),
        Item::Value(Value::Array(inline)) => inline.push(guest.clone().into_inline_table()),
        _ => return Err(invalid()),
    }
    Ok(with_text(&source, document.to_string()))
}

/// The same file with an edited text, in the line endings that it had.
pub fn with_text(source: &Source, mut text: String) -> Source {
    if source.text.contains("\r\n") {
        text = text.replace("\r\n", "\n").replace('\n', "\r\n");
    }
    let path = source.path.clone();
    Source { path, text }
}

/// Replaces the file whole or not at all. It keeps its permissions, and a symbolic link to it stays one.
pub fn write(source: &Source) -> Result<()> {
    let write = || -> io::Result<()> {
        let path = source.path.canonicalize()?;
        let mut file = tempfile::NamedTempFile::new_in(path.parent().unwrap_or(Path::new("/")))?;
        file.write_all(source.text.as_bytes())?;
        file.as_file()
            .set_permissions(fs::metadata(&path)?.permissions())?;
        file.as_file().sync_all()?;
        Ok(file.persist(&path).map(drop)?)
    };
    write().map_err(|error| Error::file("write", &source.path, error))
}

/// The tables of a list, however that is written.
pub fn tables(item: Option<&mut Item>) -> Vec<&mut dyn TableLike> {
    match item {
        Some(Item::ArrayOfTables(list)) => list.iter_mut().map(|it| it as _).collect(),
        Some(Item::Value(Value::Array(list))) => list
            .iter_mut()
            .filter_map(Value::as_inline_table_mut)
            .map(|it| it as _)
            .collect(),
        _ => Vec::new(),
    }
}

/// One value, or those of a list.
pub fn values(item: Option<&mut Item>) -> Vec<&mut Value> {
    match item.and_then(Item::as_value_mut) {
        Some(Value::Array(list)) => list.iter_mut().collect(),
        value => value.into_iter().collect(),
    }
}

/// True if `key` is that string.
pub fn has(table: &dyn TableLike, key: &str, text: &str) -> bool {
    table.get(key).and_then(Item::as_str) == Some(text)
}

/// Sets a key, and keeps the comments around it.
pub fn put(table: &mut dyn TableLike, key: &str, item: &Item) {
    let Some(mut new) = item.as_value().cloned() else {
        return;
    };
    if let Some(old) = table.get_mut(key).and_then(Item::as_value_mut) {
        return replace(old, new);
    }
    // In an inline table, the space before the closing brace belongs to the last value.
    let last = table.iter_mut().last().and_then(|it| it.1.as_value_mut());
    if let Some(decor) = last.map(Value::decor_mut)
        && decor.suffix().and_then(|it| it.as_str()) == Some(" ")
    {
        decor.set_suffix("");
    }
    new.decor_mut().clear();
    table.insert(key, new.into());
}

/// Replaces a value, and keeps the comments around it.
pub fn replace(old: &mut Value, mut new: Value) {
    *new.decor_mut() = old.decor().clone();
    *old = new;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_guest_goes_behind_the_others_and_comments_stay() {
        let guest = Table::from_iter([("name", "nas")]);
        let add = |text: &str| {
            with_guest(
                Source {
                    path: "c".into(),
                    text: text.into(),
                },
                &guest,
            )
            .map(|it| it.text)
        };
        let (head, tail) = (
            "# mine\n[[guest]]\nname = 'web'  # old\n[[guest.nic]]\n",
            "\n# the lab\n[lab]\n",
        );
        assert_eq!(
            add(&[head, tail].concat()).unwrap(),
            format!("{head}\n[[guest]]\nname = \"nas\"\n{tail}")
        );
        assert_eq!(
            add("guest = []\n").unwrap(),
            "guest = [{ name = \"nas\" }]\n"
        );
        assert_eq!(
            add("guest = [{ was = 'nas' }]").unwrap_err().code,
            Code::AlreadyExists
        );
    }
}
