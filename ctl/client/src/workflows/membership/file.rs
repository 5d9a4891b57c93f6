//! Edits the boards of `cluster.toml`, and the keys of guests that depend on them. Comments stay.

use hearth_common::source::Source;
use hearth_convert::configuration::OLDER_TIMEOUT_KEY;
use toml_edit::{ArrayOfTables, DocumentMut, InlineTable, Item, Table, TableLike, Value, value};

use crate::Result;
use crate::operations::load::document_of;
use crate::workflows::create::configuration::{has, put, replace, tables, with_text};

/// The keys of a disk that need several copies.
const REPLICA_KEYS: [&str; 4] = [
    "min_copies",
    "replica_timeout",
    OLDER_TIMEOUT_KEY,
    "replace_after",
];

/// A configuration that is being edited.
pub struct ConfigurationFile {
    source: Source,
    document: DocumentMut,
}

impl ConfigurationFile {
    pub fn parse(source: Source) -> Result<Self> {
        let document = document_of(&source)?;
        Ok(Self { source, document })
    }

    /// The edited file.
    pub fn finish(self) -> Source {
        with_text(&self.source, self.document.to_string())
    }

    /// Adds a `[[board]]` after the others.
    pub fn add_board(&mut self, name: &str, address: &str, gateway: Option<&str>) {
        let mut table = Table::new();
        (table["name"], table["address"]) = (value(name), value(address));
        table.extend(gateway.map(|it| ("gateway", it)));
        match self
            .document
            .entry("board")
            .or_insert(ArrayOfTables::new().into())
        {
            Item::ArrayOfTables(tables) => tables.push(table),
            Item::Value(Value::Array(inline)) => inline.push(table.into_inline_table()),
            _ => {}
        }
    }

    /// Removes a board or witness, and its name from every `allowed`.
    pub fn remove_board(&mut self, name: &str) {
        for kind in ["board", "witness"] {
            match self.document.get_mut(kind) {
                Some(Item::ArrayOfTables(tables)) => tables.retain(|it| !is_called(it, name)),
                Some(Item::Value(Value::Array(inline))) => {
                    inline.retain(|it| it.as_inline_table().is_none_or(|it| !is_called(it, name)));
                }
                _ => {}
            }
        }
        for kind in ["guest", "group"] {
            for table in tables(self.document.get_mut(kind)) {
                if let Some(allowed) = table.get_mut("allowed").and_then(Item::as_array_mut)
                    && allowed.iter().any(|it| it.as_str() == Some(name))
                {
                    allowed.retain(|it| it.as_str() != Some(name));
                    allowed.fmt();
                }
                if table.get("board").and_then(Item::as_str) == Some(name) {
                    table.remove("board");
                }
            }
        }
    }

    /// The guests whose `board` is this one. Without that key it is the first.
    pub fn guests_at_home_on(&mut self, board: &str) -> Vec<String> {
        let is_first = self.is_first_board(board);
        let guests = tables(self.document.get_mut("guest")).into_iter();
        let guests = guests.filter(|it| {
            it.get("board")
                .map_or(is_first, |it| it.as_str() == Some(board))
        });
        guests
            .filter_map(|it| Some(it.get("name")?.as_str()?.into()))
            .collect()
    }

    /// The largest `copies` of a guest's disks or container; zero if none has that key.
    pub fn copies(&mut self, guest: &str) -> usize {
        let guests = tables(self.document.get_mut("guest")).into_iter();
        let disks = guests
            .filter(|it| is_called(&**it, guest))
            .flat_map(volume_tables);
        let copies = disks.filter_map(|it| it.get("copies")?.as_integer()?.try_into().ok());
        copies.max().unwrap_or(0)
    }

    fn is_first_board(&mut self, name: &str) -> bool {
        let boards = tables(self.document.get_mut("board"));
        boards.first().is_some_and(|it| is_called(&**it, name))
    }

    /// Keeps a single board from being standalone.
    pub fn stay_cluster(&mut self) {
        if let Some(cluster) = self
            .document
            .get_mut("cluster")
            .and_then(Item::as_table_like_mut)
        {
            put(cluster, "standalone", &value(false));
        }
    }

    /// Gives a guest's volumes so many copies, of which the first is on `home`. Does nothing if the file lacks the
    /// guest.
    pub fn place_volumes(&mut self, guest: &str, copies: u8, home: &str) {
        let is_default = self.is_first_board(home);
        let mut guests = tables(self.document.get_mut("guest")).into_iter();
        let Some(guest) = guests.find(|it| is_called(&**it, guest)) else {
            return;
        };
        if !is_default || guest.contains_key("board") {
            put(guest, "board", &value(home));
        }
        let is_container = guest.contains_key("container");
        if let Some(image) = guest.get_mut("container").and_then(Item::as_value_mut)
            && let Some(text) = image.as_str()
        {
            let table = InlineTable::from_iter([("image", text)]);
            replace(image, table.into());
        }
        for disk in volume_tables(guest) {
            if copies == 1 {
                for key in REPLICA_KEYS {
                    disk.remove(key);
                }
            }
            if copies == 1 {
                // Stating a single copy would choose it, which only the operator does.
                if disk.get("copies").and_then(Item::as_integer) != Some(1) {
                    disk.remove("copies");
                }
            } else if is_container || disk.contains_key("volume") || disk.contains_key("copies") {
                let copies = i64::from(copies);
                put(disk, "copies", &value(copies));
                if disk.get("min_copies").and_then(Item::as_integer) > Some(copies) {
                    put(disk, "min_copies", &value(copies));
                }
            }
        }
    }
}

/// The tables that can have `copies`: a guest's container, or else its disks.
fn volume_tables(guest: &mut dyn TableLike) -> Vec<&mut dyn TableLike> {
    match guest.contains_key("container") {
        true => Vec::from_iter(guest.get_mut("container").and_then(Item::as_table_like_mut)),
        false => tables(guest.get_mut("disk")),
    }
}

fn is_called(table: &dyn TableLike, name: &str) -> bool {
    has(table, "name", name)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: &str = "\
[cluster]
name = \"home\"
standalone = false

[[board]]   # in the hall
name = \"alpha\"
address = \"10.7.0.1/24\"

# The shop.
[[guest]]
name = \"db\"

[[guest.disk]]
volume = \"data\"   # the orders

[[guest.disk]]
image = \"tools.img\"
";

    fn edited(text: &str, edit: impl FnOnce(&mut ConfigurationFile)) -> String {
        let (path, text) = ("cluster.toml".into(), text.into());
        let mut file = ConfigurationFile::parse(Source { path, text }).unwrap();
        edit(&mut file);
        file.finish().text
    }

    #[test]
    fn removing_a_board_undoes_adding_it() {
        for one in [ONE.to_string(), ONE.replace('\n', "\r\n")] {
            let two = edited(&one, |file| {
                file.add_board("beta", "10.7.0.2/24", None);
                file.place_volumes("db", 2, "alpha");
            });
            let at = |text| two.find(text).unwrap();
            assert!(
                at("alpha") < at("beta") && at("beta") < at("# The shop."),
                "{two}"
            );
            assert_eq!(two.matches("copies = 2").count(), 1, "{two}");
            let again = edited(&two, |file| {
                file.remove_board("beta");
                file.place_volumes("db", 1, "alpha");
                file.stay_cluster();
            });
            assert_eq!(again, one);
        }
    }

    #[test]
    fn a_containers_copies_follow_the_boards() {
        for container in ["'app:1' # mine", "{ image = 'app:1', copies = 1 } # mine"] {
            let one = format!("[[guest]]\nname = 'app'\ncontainer = {container}\n");
            let two = edited(&one, |file| {
                file.place_volumes("app", 2, "alpha");
                assert_eq!(file.copies("app"), 2);
            });
            assert!(two.contains("copies = 2 } # mine"), "{two}");
            let again = edited(&two, |file| file.place_volumes("app", 1, "alpha"));
            assert!(
                !again.contains("copies") && again.contains("} # mine"),
                "{again}"
            );
        }
    }

    #[test]
    fn guests_no_longer_name_a_removed_board() {
        let text = "\
cluster.name = 'home'
board = [{ name = 'a' }, { name = 'b' }, { name = 'c' }]
[[guest]]
name = 'db'
board = 'a'
allowed = ['a', 'b', 'c']
disk = [{ volume = 'data', copies = 3, min_copies = 3 }]
";
        let text = edited(text, |file| {
            file.remove_board("a");
            file.place_volumes("db", 2, "c");
        });
        assert!(
            !text.contains("'a'") && text.contains("board = \"c\""),
            "{text}"
        );
        assert!(text.contains("copies = 2, min_copies = 2"), "{text}");
    }
}
