//! Carries the difference between two tables of a guest into `cluster.toml`. The rest of its text stays as it is, also
//! where that differs from the cluster.

use cluster_proto::manifest::{Backing, Guest};
use hearth_common::source::Source;
use hearth_convert::configuration::OLDER_TIMEOUT_KEY;
use hearth_pack::Uuid;
use toml_edit::{Array, ArrayOfTables, DocumentMut, Item, Table, TableLike, Value, value};

use super::table::GuestTable;
use crate::operations::load::{check_known, document_of, load_configuration};
use crate::plan::executor::refusal;
use crate::workflows::create::configuration::{self, has, put, replace, tables, values};
use crate::{Client, ClusterView, Code, Result, Text, WithCode as _};

/// How the name of the folder with images from the cluster ends.
const FIRMWARE_FOLDER: &str = ".firmware/";
/// The keys of one disk that count for all volumes of its guest.
const SHARED_DISK_KEYS: [&str; 4] = [
    "min_copies",
    "replica_timeout",
    OLDER_TIMEOUT_KEY,
    "replace_after",
];

/// True if the client's configuration file has a table for that guest.
///
/// # Errors
/// The file cannot be read.
pub fn is_in_file(client: &Client, guest: &str) -> Result<bool> {
    let mut document = document_of(&Source::read(&client.config().path)?)?;
    let guests = tables(document.get_mut("guest"));
    Ok(guests.iter().any(|it| has(*it, "name", guest)))
}

/// Refuses to edit a guest to which the file gives a name that the cluster lacks. Its table would miss the edit.
pub(crate) fn refuse_unfinished_rename(client: &mut Client, guest: &str) -> Result<()> {
    let mut document = document_of(&Source::read(&client.config().path)?)?;
    let guests = tables(document.get_mut("guest"));
    let renamed = guests.iter().find(|it| has(**it, "was", guest));
    let Some(name) = renamed.and_then(|it| it.get("name")?.as_str()) else {
        return Ok(());
    };
    if client.view()?.guest_named(name).is_ok() {
        return Ok(());
    }
    let why = text!("the configuration renames {guest} to {name}: run `hearth apply` first");
    Err(refusal(Code::Conflict, why))
}

/// A new text for the configuration file, which has no mistakes.
pub struct FileEdit {
    old: Source,
    /// What the file says until the cluster has the change. A renamed guest has `was` in it, so that `apply` finishes
    /// an interrupted rename instead of replacing the guest.
    interim: Source,
    new: Source,
}

impl FileEdit {
    /// Returns `None` if the file needs no change.
    pub fn prepare(
        client: &mut Client,
        view: &ClusterView,
        before: &GuestTable,
        after: &GuestTable,
    ) -> Result<Option<Self>> {
        let (plan, mut lock) = load_configuration(client)?;
        let old = Source::read(&client.config().path)?;
        let mut document = document_of(&old)?;
        let mut guests = tables(document.get_mut("guest"))
            .into_iter()
            .zip(&plan.guests);
        let Some((table, planned)) = guests.find(|it| has(it.0, "name", &before.name)) else {
            return Err(refusal(
                Code::Busy,
                "the configuration file is being edited: try again",
            ));
        };
        carry(table, &planned.guest, before, after);
        if before.name != after.name {
            rename_references(&mut document, &before.name, &after.name);
            lock.rename_guest(&before.name, &after.name)
                .code(Code::Failed)?;
        }
        let new = configuration::with_text(&old, document.to_string());
        check_known(client, &new, &lock, &view.state, after.known())?;
        let is_needed = new.text != old.text
            || before.seed != after.seed
            || before.container != after.container;
        if before.name != after.name {
            let mut guests = tables(document.get_mut("guest"));
            guests.retain(|it| has(*it, "name", &after.name));
            put(guests[0], "was", &value(&before.name));
        }
        let interim = configuration::with_text(&old, document.to_string());
        Ok(is_needed.then_some(Self { old, interim, new }))
    }

    /// Says what the file could not be given. The cluster does not know where its images came from.
    pub fn remark(&self, before: &GuestTable, after: &GuestTable, is_revert: bool) -> Option<Text> {
        if before.seed != after.seed {
            let undo = text!(
                "its [guest.cloud] is as you wrote it: undo that change too, or the next `hearth apply` makes it again"
            );
            return Some(undo);
        }
        let digests = |source: &Source| source.text.matches(FIRMWARE_FOLDER).count();
        let has_returned =
            |it: &(String, Table)| before.disk_tables().iter().all(|old| old.0 != it.0);
        let lacks_origin =
            digests(&self.new) > digests(&self.old) || after.disk_tables().iter().any(has_returned);
        (is_revert && lacks_origin).then(|| {
            text!(
                "{} no longer says where its kernel or a disk came from: put your own lines back",
                self.name()
            )
        })
    }

    /// The file's name without its folder.
    pub fn name(&self) -> String {
        let name = self.new.path.file_name().unwrap_or_default();
        name.display().to_string()
    }

    pub fn text(&self) -> &str {
        &self.new.text
    }

    /// Writes what the file says while the cluster is changed.
    pub fn begin(&self) -> Result<()> {
        if Source::read(&self.old.path)?.text != self.old.text {
            return Err(Code::Busy.error("the configuration file has just changed: try again"));
        }
        configuration::write(&self.interim)
    }

    /// Writes the final text, once the cluster has the change. It leaves a file alone that somebody has edited since.
    pub fn finish(&self) -> Result<()> {
        let text = Source::read(&self.new.path)?.text;
        match text == self.interim.text && text != self.new.text {
            true => configuration::write(&self.new),
            false => Ok(()),
        }
    }

    /// Puts the old text back, unless somebody has edited the file since.
    pub fn undo(&self) -> Result<()> {
        match Source::read(&self.new.path)?.text {
            text if text == self.old.text => Ok(()),
            text if text == self.interim.text => configuration::write(&self.old),
            _ => Err(Code::Conflict.error("somebody has edited the file meanwhile")),
        }
    }
}

/// Changes the file's `table`, which describes `configured`, as `before` differs from `after`.
fn carry(table: &mut dyn TableLike, configured: &Guest, before: &GuestTable, after: &GuestTable) {
    let ids = |devices: &[(String, Table)]| Vec::from_iter(devices.iter().map(|it| it.0.clone()));
    let (old_nics, nics) = (before.nic_tables(), after.nic_tables());
    let (old_disks, disks) = (before.disk_tables(), after.disk_tables());
    let is_renamed = before.name != after.name;
    let has_other_disks = ids(&old_disks) != ids(&disks);

    if let Some((old, new)) = before.container.as_ref().zip(after.container.as_ref()) {
        new.carry(old, table);
        // A container has a NIC without a table, which needs one to change.
        let texts =
            |devices: &[(String, Table)]| Vec::from_iter(devices.iter().map(|it| it.1.to_string()));
        if !table.contains_key("nic") && (is_renamed || texts(&old_nics) != texts(&nics)) {
            insert_device(table, "nic", 0, Table::new());
        }
    }
    // What the file derives from the guest's name, or from its other devices, is spelled out before those change.
    let macs = Vec::from_iter(configured.nics.iter().map(|it| it.mac.to_string()));
    if is_renamed || !ids(&nics).starts_with(&ids(&old_nics)) {
        for (nic, mac) in tables(table.get_mut("nic")).into_iter().zip(&macs) {
            spell_out(nic, "mac", mac);
        }
    }
    for (keys, disk) in tables(table.get_mut("disk"))
        .into_iter()
        .zip(&configured.disks)
    {
        if is_renamed {
            spell_out(keys, "serial", disk.serial.as_str());
        }
        if let Backing::Local { volume } | Backing::Replicated { volume, .. } = &disk.backing
            && (is_renamed || has_other_disks)
        {
            spell_out(keys, "volume", volume.as_str());
        }
    }
    if is_renamed {
        put(table, "name", &value(&after.name));
        table.remove("was");
        if configured.machine.has_firmware() {
            spell_out(table, "uuid", &Uuid(configured.machine.uuid).to_string());
        }
    }

    let mut old_keys = before.own_keys();
    old_keys.retain(|key, _| !after.given.iter().any(|it| it == key));
    let keys = after.own_keys();
    if has_other_disks && keys.contains_key("variables") {
        old_keys.remove("variables");
    }
    carry_keys(table, &old_keys, &keys, &|key, item| {
        after.is_default(key, item)
    });
    // A rename changes which serials the two tables spell out, and no device.
    if !is_renamed {
        let serials = configured
            .disks
            .iter()
            .map(|it| it.serial.as_str().to_string());
        let serials = serials.take(tables(table.get_mut("disk")).len()).collect();
        let macs = macs
            .into_iter()
            .take(tables(table.get_mut("nic")).len())
            .collect();
        carry_devices(table, "nic", macs, &old_nics, &nics);
        carry_devices(table, "disk", serials, &old_disks, &disks);
    }
    if after.container.is_some() && nics.is_empty() && !old_nics.is_empty() {
        table.remove("nic");
        put(table, "nic", &value(Array::new()));
    }
}

/// Gives `table` the keys of `new` that differ from `old`. One that it lacks is not added just to state its default.
pub(super) fn carry_keys(
    table: &mut dyn TableLike,
    old: &Table,
    new: &Table,
    is_default: &dyn Fn(&str, &Item) -> bool,
) {
    for (key, _) in old.iter().filter(|it| !new.contains_key(it.0)) {
        table.remove(key);
    }
    for (key, item) in new {
        let differs = old
            .get(key)
            .is_none_or(|it| it.to_string() != item.to_string());
        if differs && (table.contains_key(key) || !is_default(key, item)) {
            put(table, key, item);
        }
    }
}

/// Removes, changes and adds the tables under `key`. `ids` says which device each of them is.
fn carry_devices(
    guest: &mut dyn TableLike,
    key: &str,
    mut ids: Vec<String>,
    old: &[(String, Table)],
    new: &[(String, Table)],
) {
    let position = |ids: &[String], id: &str| ids.iter().position(|it| it == id);
    for (id, _) in old.iter().filter(|old| new.iter().all(|it| it.0 != old.0)) {
        if let Some(at) = position(&ids, id) {
            ids.remove(at);
            remove_device(guest, key, at);
        }
    }
    for (index, (id, keys)) in new.iter().enumerate() {
        match (old.iter().find(|it| it.0 == *id), position(&ids, id)) {
            (Some((_, old)), Some(at)) => {
                let table = tables(guest.get_mut(key)).swap_remove(at);
                carry_keys(table, old, keys, &|_, _| false);
            }
            (None, None) => {
                let following = new[index..].iter().find_map(|it| position(&ids, &it.0));
                let at = following.unwrap_or(ids.len());
                ids.insert(at, id.clone());
                insert_device(guest, key, at, keys.clone());
            }
            // The file has this change already, or has dropped the device.
            _ => {}
        }
    }
}

fn remove_device(guest: &mut dyn TableLike, key: &str, at: usize) {
    let removed = match guest.get_mut(key) {
        Some(Item::ArrayOfTables(list)) => list.remove(at),
        Some(Item::Value(Value::Array(list))) => match list.remove(at) {
            Value::InlineTable(table) => table.into_table(),
            _ => return,
        },
        _ => return,
    };
    let mut others = tables(guest.get_mut(key));
    others.retain(|it| it.contains_key("volume"));
    for (key, item) in removed.iter().filter(|it| SHARED_DISK_KEYS.contains(&it.0)) {
        if !others.iter().any(|it| it.contains_key(key))
            && let Some(heir) = others.first_mut()
        {
            put(*heir, key, item);
        }
    }
}

fn insert_device(guest: &mut dyn TableLike, key: &str, at: usize, mut table: Table) {
    match guest.get_mut(key) {
        Some(Item::ArrayOfTables(list)) => {
            // A file's tables are written in the order of their positions.
            table.set_position(list.get(at).and_then(Table::position));
            list.insert(at, table);
        }
        Some(Item::Value(Value::Array(list))) => list.insert(at, table.into_inline_table()),
        _ => drop(guest.insert(key, ArrayOfTables::from_iter([table]).into())),
    }
}

/// Renames a guest where others start after it, and where it is a service's back end.
fn rename_references(document: &mut DocumentMut, old: &str, new: &str) {
    for (list, key) in [("guest", "after"), ("service", "to")] {
        for table in tables(document.get_mut(list)) {
            let names = values(table.get_mut(key)).into_iter();
            names
                .filter(|it| it.as_str() == Some(old))
                .for_each(|it| replace(it, new.into()));
        }
    }
}

/// Adds a key that the table lacks.
pub(super) fn spell_out(table: &mut dyn TableLike, key: &str, text: &str) {
    if !table.contains_key(key) {
        put(table, key, &value(text));
    }
}
