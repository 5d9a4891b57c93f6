//! Changes `[backup]` or one `[[notify]]` in `cluster.toml`, and leaves the rest of its text as it is.
//!
//! Neither goes into a package, so a change needs no `apply`. Any key can be written here: which of them a stranger
//! may choose is for the caller to decide.

use std::fs::File;
use std::path::Path;

use hearth_common::source::{Problem, Source};
use hearth_pack::Outline;
use hearth_pack::notify::NotifyTarget;
use toml_edit::{Document, DocumentMut, InlineTable, Item, Table, TableLike, Value};

use super::create::configuration;
use super::kept_config;
use crate::plan::executor::{refusal, stale_plan};
use crate::{Client, Code, Error, Result};

/// A table of the configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Section {
    /// `[backup]`.
    Backup,
    /// The `[[notify]]` of this name.
    Notify(String),
}

/// What a key becomes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Setting {
    /// A string.
    Text(String),
    /// An integer.
    Number(u32),
    /// An array of strings.
    List(Vec<String>),
    /// The key is removed.
    Absent,
}

/// A change of one table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Edit {
    /// Sets these keys, and keeps the others. A table that is missing is added at the end of the file.
    Set(Section, Vec<(&'static str, Setting)>),
    /// Removes the table. The comments above and below it stay.
    Remove(Section),
}

impl Edit {
    /// The configuration as it would be after the change. Nothing is written.
    ///
    /// # Errors
    /// It would have mistakes, or the table has changed since `client` was connected ([`Code::StalePlan`]).
    pub fn rehearse(&self, client: &Client) -> Result<Outline> {
        self.edited(client).map(|it| it.1)
    }

    /// Replaces the file, has the cluster keep a copy, and returns the new configuration.
    ///
    /// # Errors
    /// Those of [`Self::rehearse`], or the file cannot be written. It is unchanged then.
    pub fn write(&self, client: &mut Client) -> Result<Outline> {
        let lock = lock_folder(&client.config().path);
        let (source, outline) = self.edited(client)?;
        configuration::write(&source)?;
        drop(lock);
        kept_config::keep(client);
        Ok(outline)
    }

    fn edited(&self, client: &Client) -> Result<(Source, Outline)> {
        let source = Source::read(&client.config().path)?;
        let present = hearth_pack::outline(&source).map_err(refuse_mistakes)?;
        let (Self::Set(section, _) | Self::Remove(section)) = self;
        if section.differs(&present, &client.outline) {
            return Err(stale_plan("somebody else has changed these settings"));
        }
        let position = section.position(&present);
        let text = match (self, position) {
            (Self::Set(_, keys), _) => with_keys(&source.text, section, position, keys),
            (Self::Remove(_), Some(position)) => without_table(&source.text, section, position),
            (Self::Remove(_), None) => return Err(section.not_found()),
        };
        let text = text
            .ok_or_else(|| Error::file("edit", &source.path, "change it with an editor instead"))?;
        let source = configuration::with_text(&source, text);
        let outline = hearth_pack::outline(&source).map_err(refuse_mistakes)?;
        Ok((source, outline))
    }
}

impl Section {
    fn key(&self) -> &'static str {
        match self {
            Self::Backup => "backup",
            Self::Notify(_) => "notify",
        }
    }

    /// Its place among the tables of its key, if the configuration has it.
    fn position(&self, outline: &Outline) -> Option<usize> {
        match self {
            Self::Backup => outline.backup.default.is_some().then_some(0),
            Self::Notify(name) => {
                let mut targets = outline.notify.targets.iter();
                targets.position(|it| it.name == *name)
            }
        }
    }

    fn differs(&self, one: &Outline, other: &Outline) -> bool {
        let target = |outline: &Outline| -> Option<NotifyTarget> {
            outline.notify.targets.get(self.position(outline)?).cloned()
        };
        match self {
            Self::Backup => one.backup != other.backup,
            Self::Notify(_) => target(one) != target(other),
        }
    }

    fn not_found(&self) -> Error {
        Code::NotFound.error(match self {
            Self::Backup => "the configuration has no [backup]".into(),
            Self::Notify(name) => format!("no [[notify]] is called {name}"),
        })
    }

    /// The table at `position`, whether it has a header, dotted keys or braces.
    fn table<'a>(
        &self,
        document: &'a mut DocumentMut,
        position: usize,
    ) -> Option<&'a mut dyn TableLike> {
        let item = document.get_mut(self.key())?;
        match self {
            Self::Backup => item.as_table_like_mut(),
            Self::Notify(_) => item.get_mut(position)?.as_table_like_mut(),
        }
    }
}

/// Keeps two edits from losing one another. Where there are no locks, as on some network file systems, they proceed.
pub(super) fn lock_folder(configuration: &Path) -> Option<File> {
    let path = configuration.canonicalize().ok()?;
    let folder = File::open(path.parent()?).ok()?;
    folder.lock().ok().map(|()| folder)
}

/// The error quotes no line of the file, since the caller has not seen that.
fn refuse_mistakes(problems: Vec<Problem>) -> Error {
    let describe = |it: Problem| match it.help.is_empty() {
        true => it.message,
        false => format!("{}: {}", it.message, it.help),
    };
    let mistakes = Vec::from_iter(problems.into_iter().map(describe));
    refusal(Code::InvalidRequest, mistakes.join("; "))
}

fn with_keys(
    text: &str,
    section: &Section,
    position: Option<usize>,
    keys: &[(&'static str, Setting)],
) -> Option<String> {
    let (mut document, position) = match position {
        Some(position) => (text.parse().ok()?, position),
        None => with_empty_table(text, section)?,
    };
    let table = section.table(&mut document, position)?;
    for (key, setting) in keys {
        let value = match setting {
            Setting::Text(text) => Value::from(text),
            Setting::Number(number) => Value::from(i64::from(*number)),
            Setting::List(texts) => Value::from_iter(texts),
            Setting::Absent => {
                table.remove(key);
                continue;
            }
        };
        configuration::put(table, key, &value.into());
    }
    Some(document.to_string())
}

/// Adds a table, and returns its position. Its header is appended as text, so that the comments at the end of the
/// file stay with the table that they follow.
fn with_empty_table(text: &str, section: &Section) -> Option<(DocumentMut, usize)> {
    let appended = |header: &str| format!("{}\n\n{header}\n", text.trim_end()).parse().ok();
    if *section == Section::Backup {
        return Some((appended("[backup]")?, 0));
    }
    let mut document: DocumentMut = text.parse().ok()?;
    let list = document.get_mut(section.key());
    match list {
        Some(Item::Value(Value::Array(inline))) => {
            let position = inline.len();
            inline.push(InlineTable::new());
            Some((document, position))
        }
        Some(Item::ArrayOfTables(tables)) => Some((appended("[[notify]]")?, tables.len())),
        _ => Some((appended("[[notify]]")?, 0)),
    }
}

fn without_table(text: &str, section: &Section, position: usize) -> Option<String> {
    let parsed = Document::parse(text).ok()?;
    let with_header = match parsed.get(section.key())? {
        Item::Table(table) if !table.is_dotted() => Some(table),
        Item::ArrayOfTables(tables) => tables.get(position),
        _ => None,
    };
    if let Some(table) = with_header {
        return without_lines_of(text, table);
    }
    let mut document = parsed.into_mut();
    match document.get_mut(section.key())?.as_array_mut() {
        Some(inline) => _ = inline.remove(position),
        None => _ = document.remove(section.key()),
    }
    Some(document.to_string())
}

/// Cuts from a table's header to the end of its last key's line. The parser would take the comments above it along.
fn without_lines_of(text: &str, table: &Table) -> Option<String> {
    let ends = table.iter().filter_map(|it| Some(it.1.span()?.end));
    let (before, rest) = (&text[..table.span()?.start], &text[ends.max()?..]);
    let after = rest.split_once('\n').map_or("", |it| it.1);
    // Otherwise an empty line would be left over for each table that has come and gone.
    let before = match before.ends_with("\n\n") && (after.is_empty() || after.starts_with('\n')) {
        true => &before[..before.len() - 1],
        false => before,
    };
    Some([before, after].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn phone() -> Section {
        Section::Notify("phone".into())
    }

    #[test]
    fn a_changed_key_keeps_its_comments() {
        let text = "# Off site\n[backup]\n# At night\nschedule = '03:00'  # quiet\ntrial = 'never'\n\n# The end\n";
        let keys = [
            ("schedule", Setting::Text("manual".into())),
            ("keep_last", Setting::Number(5)),
            ("trial", Setting::Absent),
        ];
        assert_eq!(
            with_keys(text, &Section::Backup, Some(0), &keys).unwrap(),
            "# Off site\n[backup]\n# At night\nschedule = \"manual\"  # quiet\nkeep_last = 5\n\n# The end\n"
        );
    }

    #[test]
    fn adding_and_removing_a_table_leaves_the_text_as_it_was() {
        let keys = [("to", Setting::List(vec!["me@example.org".into()]))];
        for (text, section, position) in [
            (
                "[[guest]]\nname = 'db'\n# memory = 64\n",
                Section::Backup,
                0,
            ),
            ("[[guest]]\nname = 'db'\n# memory = 64\n", phone(), 0),
            ("[[notify]]\nkind = 'json'\n[cluster]\n", phone(), 1),
            ("notify = [{ kind = 'json' }] # few\n", phone(), 1),
        ] {
            let added = with_keys(text, &section, None, &keys).unwrap();
            assert!(added.contains("to = [\"me@example.org\"]"), "{added}");
            assert!(added.starts_with(text) || text.contains('{'), "{added}");
            assert_eq!(without_table(&added, &section, position).unwrap(), text);
        }
    }

    #[test]
    fn a_table_is_removed_however_it_is_written() {
        let rest = "# Boards\n[[board]]\n";
        for (table, left) in [
            ("# Mine\n[backup]\nrepository = 'x' # near\n", "# Mine\n"),
            ("backup = { repository = 'x' }\n", ""),
            ("backup.repository = 'x'\nbackup.keep_last = 1\n", ""),
        ] {
            let removed = without_table(&[table, rest].concat(), &Section::Backup, 0);
            assert_eq!(removed.unwrap(), [left, rest].concat());
        }
    }
}
