//! Merges two TOML texts that descend from one, key by key.
//!
//! A merge by lines would fail in the most common case, in which both sides have added a table at the end.

use std::collections::BTreeSet;

use serde_json::Value as Json;
use toml_edit::visit_mut::{VisitMut, visit_table_mut};
use toml_edit::{ArrayOfTables, DocumentMut, Item, Table, TableLike, Value};

use crate::workflows::create::configuration::put;

/// The lists whose tables are matched by name. Any other list counts as one value.
const NAMED_LISTS: [&str; 6] = ["board", "witness", "guest", "group", "service", "notify"];

/// What the other side has changed, by names such as `guest.web.memory`. Values are left out: some are secret.
#[derive(Debug, Default, PartialEq)]
pub struct Changes {
    /// What only the other side has changed.
    pub taken: Vec<String>,
    /// What both have changed, in different ways.
    pub conflicts: Vec<String>,
}

/// Carries the difference between `base` and `theirs` into `ours`, which keeps its comments and wins every conflict.
pub fn merge(base: &DocumentMut, ours: &mut DocumentMut, theirs: &DocumentMut) -> Changes {
    let mut changes = Changes::default();
    changes.merge_table(
        "",
        &meaning(base.as_item()),
        ours.as_table_mut(),
        theirs.as_table(),
    );
    // Where a file interleaves its subtables, a new header could come between a table and one of those.
    if !ours.to_string().parse().is_ok_and(|it| is_same(&it, ours)) {
        ClearPositions.visit_document_mut(ours);
    }
    changes
}

/// Whether two documents differ in nothing but comments and layout.
pub fn is_same(one: &DocumentMut, other: &DocumentMut) -> bool {
    meaning(one.as_item()) == meaning(other.as_item())
}

impl Changes {
    fn merge_table(
        &mut self,
        prefix: &str,
        base: &Json,
        ours: &mut dyn TableLike,
        theirs: &dyn TableLike,
    ) {
        let former = base
            .as_object()
            .into_iter()
            .flatten()
            .map(|it| it.0.as_str());
        for key in BTreeSet::from_iter(theirs.iter().map(|it| it.0).chain(former)) {
            let new = theirs.get(key);
            if prefix.is_empty() && NAMED_LISTS.contains(&key) {
                let list = ours.entry(key).or_insert(ArrayOfTables::new().into());
                self.merge_list(key, &base[key], list, new.unwrap_or(&Item::None));
            } else if self.should_replace(
                format!("{prefix}{key}"),
                &base[key],
                ours.get_mut(key),
                new,
            ) {
                match new {
                    Some(new) if new.is_value() => put(ours, key, new),
                    Some(new) => _ = ours.insert(key, detached(new)),
                    None => _ = ours.remove(key),
                }
            }
            // A table without a header or braces of its own would vanish with its last key.
            match ours.get_mut(key) {
                Some(Item::Table(table)) if table.is_empty() => {
                    table.set_dotted(false);
                    table.set_implicit(false);
                }
                Some(Item::Value(Value::InlineTable(table))) if table.is_empty() => {
                    table.set_dotted(false)
                }
                _ => {}
            }
        }
    }

    fn merge_list(&mut self, key: &str, base: &Json, ours: &mut Item, theirs: &Item) {
        let (former, present) = (names(base), names(&meaning(theirs)));
        let removed = former.iter().filter(|it| !present.contains(it));
        for name in removed.chain(&present) {
            let find = |names: &[String]| names.iter().position(|it| it == name);
            let old = find(&former).map_or(&Json::Null, |at| &base[at]);
            let new = find(&present).and_then(|at| theirs.get(at));
            let position = find(&names(&meaning(ours)));
            let own = position.and_then(|at| ours.get_mut(at));
            if !self.should_replace(format!("{key}.{name}"), old, own, new) {
                continue;
            }
            match (&mut *ours, position, new.map(detached)) {
                (Item::ArrayOfTables(list), Some(at), None) => _ = list.remove(at),
                (Item::ArrayOfTables(list), None, Some(new)) => list.extend(new.into_table()),
                (Item::Value(Value::Array(list)), Some(at), None) => _ = list.remove(at),
                (Item::Value(Value::Array(list)), None, Some(new)) => list.extend(new.into_value()),
                // It is no list of tables, which the reader of the configuration reports.
                _ => {}
            }
        }
    }

    /// Merges a table that all three sides have. For anything else, returns whether theirs takes the place of ours.
    fn should_replace(
        &mut self,
        name: String,
        base: &Json,
        ours: Option<&mut Item>,
        theirs: Option<&Item>,
    ) -> bool {
        let [own, new] = [ours.as_deref(), theirs].map(|it| it.map_or(Json::Null, meaning));
        if new == *base || new == own {
            return false;
        }
        let tables = ours
            .and_then(Item::as_table_like_mut)
            .zip(theirs.and_then(Item::as_table_like));
        match tables.filter(|_| base.is_object()) {
            Some((ours, theirs)) => self.merge_table(&format!("{name}."), base, ours, theirs),
            None if own != *base => self.conflicts.push(name),
            None => {
                self.taken.push(name);
                return true;
            }
        }
        false
    }
}

/// The names of a list's tables. A `[[notify]]` is named after its kind by default.
fn names(list: &Json) -> Vec<String> {
    let name = |it: &Json| {
        it["name"]
            .as_str()
            .or(it["kind"].as_str())
            .unwrap_or_default()
            .into()
    };
    list.as_array().into_iter().flatten().map(name).collect()
}

/// An item's value, however it is written. It is null for an item that would not be written at all.
fn meaning(item: &Item) -> Json {
    if let Some(table) = item.as_table_like() {
        let entries = table.iter().map(|(key, item)| (key, meaning(item)));
        return entries.filter(|it| !it.1.is_null()).collect();
    }
    match item {
        Item::ArrayOfTables(list) if list.is_empty() => Json::Null,
        Item::ArrayOfTables(_) | Item::Value(Value::Array(_)) => (0..)
            .map_while(|at: usize| item.get(at))
            .map(meaning)
            .collect(),
        Item::Value(Value::String(it)) => it.value().as_str().into(),
        Item::Value(Value::Integer(it)) => (*it.value()).into(),
        Item::Value(other) => other.clone().decorated("", "").to_string().into(),
        Item::None | Item::Table(_) => Json::Null,
    }
}

/// A copy that does not remember its place in its own document.
fn detached(item: &Item) -> Item {
    let mut item = item.clone();
    ClearPositions.visit_item_mut(&mut item);
    item
}

struct ClearPositions;

impl VisitMut for ClearPositions {
    fn visit_table_mut(&mut self, table: &mut Table) {
        table.set_position(None);
        visit_table_mut(self, table);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn merged(texts: [&str; 3]) -> (String, Changes) {
        let [base, mut ours, theirs] = texts.map(|it| it.parse().unwrap());
        let changes = merge(&base, &mut ours, &theirs);
        (ours.to_string(), changes)
    }

    #[test]
    fn both_sides_keep_their_changes_and_ours_wins_a_conflict() {
        let (text, changes) = merged([
            "[[guest]]\nname = 'db'\nmemory = 1\nvcpus = 1\n[[guest]]\nname = 'old'\n",
            "[[guest]]\nname = 'db'\nmemory = 1 # small\nvcpus = 2\n[[guest]]\nname = 'old'\n[[guest]]\nname = 'new'\n",
            "[[guest]]\nname = \"db\"\nmemory = 8\nvcpus = 3\n[[notify]]\nkind = 'ntfy'\n",
        ]);
        assert_eq!(
            text,
            "[[guest]]\nname = 'db'\nmemory = 8 # small\nvcpus = 2\n[[guest]]\nname = 'new'\n[[notify]]\nkind = 'ntfy'\n"
        );
        assert_eq!(
            changes.taken,
            ["guest.old", "guest.db.memory", "notify.ntfy"]
        );
        assert_eq!(changes.conflicts, ["guest.db.vcpus"]);
    }

    #[test]
    fn an_unedited_text_becomes_theirs_however_both_are_written() {
        let texts = [
            "guest = [{ name = 'a', disk = [{ size = 1 }] }]\nbackup = { keep_last = 1 }\n",
            "backup.keep_last = 2\nguest = [{ name = 'a', cloud.user = 'x' }, { name = 'b' }]\n",
            "[[guest]]\nname = 'a'\n[[guest.nic]]\n[[guest.disk]]\n[[guest.nic]]\nvlan = 2\n",
            "[[guest]]\nname = 'a'\nnic = [{}, { vlan = 2 }]\ndisk = [{}]\n# B\n[[guest]]\n# C\nname = 'b' # D\n[[guest.nic]]\n",
            "[backup]\n[[guest]]\nname = 'a'\n[guest.cloud]\nuser = 'y' # me\n[[guest.disk]]\nsize = 2\n",
        ];
        for (ours, theirs) in texts
            .iter()
            .flat_map(|one| texts.map(|other| (*one, other)))
        {
            let (text, changes) = merged([ours, ours, theirs]);
            assert!(
                is_same(&text.parse().unwrap(), &theirs.parse().unwrap()),
                "{text}"
            );
            assert_eq!(changes.conflicts, [""; 0]);
        }
    }
}
