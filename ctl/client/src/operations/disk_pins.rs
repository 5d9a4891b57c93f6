//! Tells the reader of a configuration which disks the cluster's guests have, and where new volumes cannot go.

use cluster_proto::ids::BoardId;
use hearth_pack::{DiskPin, Lock};
use toml_edit::{DocumentMut, Item};

use crate::cluster::connection::template_name;
use crate::operations::containers::pins::configured_names;
use crate::operations::volumes::disks::{Disk, disks, hosts};
use crate::{Client, ClusterView, Result};

/// Pins the disks of the existing guests and groups that `configuration` names. One that the cluster lacks keeps its
/// pin, since it may come back with its volumes.
pub fn update(
    client: &mut Client,
    view: &ClusterView,
    configuration: &str,
    lock: &mut Lock,
) -> Result<()> {
    // Without a leader the state may lack guests that exist, which would then pass for new ones.
    let Some(mut pins) = lock.disk_pins().or(view.leader.map(|_| Default::default())) else {
        return Ok(());
    };
    for name in configured_names(configuration) {
        if let Some((guest, ..)) = view.state.guests().find(|it| it.2.name == *name) {
            pins.remove(&name);
            pins.extend(DiskPin::of(&view.state, guest).map(|it| (name, it)));
        }
    }
    lock.set_disk_pins(&pins);
    let is_new = |name: &String| pins.get(name).is_none_or(|it| it.copies.is_none());
    let mut unusable = Vec::new();
    if names_with_disks(configuration).iter().any(is_new) {
        unusable = unusable_boards(view, &disks(client, view, &[])?);
    }
    lock.set_unusable_boards(unusable.iter().map(|it| view.board_name(*it)).collect());
    Ok(())
}

/// The boards that cannot take a copy of a new volume: they are drained, or have no disk. A board that is away is not
/// among them, so that its absence leads to a refusal and not to a single copy.
pub fn unusable_boards(view: &ClusterView, disks: &[(BoardId, Disk)]) -> Vec<BoardId> {
    let is_unusable = |board: &BoardId| {
        let is_present = view.report(*board).is_some() && view.is_member(*board);
        let is_drained = view.state.board(*board).is_some_and(|it| it.drained);
        is_present && (is_drained || disks.iter().all(|it| it.0 != *board))
    };
    hosts(view).into_iter().filter(is_unusable).collect()
}

/// The guests and groups' templates of a configuration that have a container or a disk with a volume.
fn names_with_disks(configuration: &str) -> Vec<String> {
    let document: DocumentMut = configuration.parse().unwrap_or_default();
    let names = |list: &str| {
        let tables = elements(document.get(list)).filter(|table| {
            table.get("container").is_some()
                || elements(table.get("disk")).any(|it| it.get("volume").is_some())
        });
        Vec::from_iter(tables.filter_map(|it| Some(it.get("name")?.as_str()?.to_string())))
    };
    let templates = names("group").iter().map(|it| template_name(it)).collect();
    [names("guest"), templates].concat()
}

fn elements(list: Option<&Item>) -> impl Iterator<Item = &Item> {
    (0_usize..).map_while(move |at| list?.get(at))
}
