//! Rebuilds a lost `cluster.lock` from the running cluster, so that boards keep their numbers and guests their
//! Ethernet addresses.

use std::path::Path;

use cluster_proto::ids::GuestId;
use hearth_pack::{FullClusterState, Lock};

use crate::cluster::standalone::find_guest;
use crate::operations::load::record_pins;
use crate::{Client, ClusterView, Code, Result};

/// Reads the lock beside `configuration`, unless it is missing or empty.
///
/// # Errors
/// It cannot be read.
pub fn read(configuration: &Path) -> Result<Option<Lock>> {
    Ok(Lock::read(configuration)?.filter(|lock| !lock.boards.is_empty()))
}

/// Rebuilds the lock if it is missing or empty, and reconnects so that the client uses the boards' real numbers.
///
/// # Errors
/// No board answers, or the lock cannot be read or written.
pub fn rebuild_if_missing(client: &mut Client) -> Result<()> {
    if read(&client.config().path)?.is_some() {
        return Ok(());
    }
    let view = client.view_without_lock()?;
    read_or_rebuild(client, &view)?;
    client.reconnect()?;
    record_pins(client)
}

/// Writes the lock, unless the file already has these contents.
pub(crate) fn store(configuration: &Path, lock: &Lock) -> Result<()> {
    if Lock::read(configuration)?.unwrap_or_default() != *lock {
        lock.write(configuration)?;
    }
    Ok(())
}

/// Changes the client's lock file.
pub(crate) fn edit(
    client: &mut Client,
    change: impl FnOnce(&mut Client, &mut Lock) -> Result<()>,
) -> Result<()> {
    let path = client.config().path.clone();
    let before = Lock::read(&path)?.unwrap_or_default();
    let mut lock = before.clone();
    change(client, &mut lock)?;
    if lock != before {
        lock.write(&path)?;
    }
    Ok(())
}

/// Rebuilds a `lock` that is missing or empty, because it is about to get a pin.
pub(crate) fn ensure(client: &Client, view: &ClusterView, lock: &mut Lock) -> Result<()> {
    if lock.boards.is_empty() {
        *lock = read_or_rebuild(client, view)?;
    }
    Ok(())
}

/// Reads the lock. If there is none, rebuilds it from `view` and writes it.
pub fn read_or_rebuild(client: &Client, view: &ClusterView) -> Result<Lock> {
    let configuration = &client.config().path;
    if let Some(lock) = read(configuration)? {
        return Ok(lock);
    }
    let state = &view.state;
    let last = state.boards().map(|it| it.0.at()).max();
    let names = state.boards[..=last.unwrap_or(0)].iter();
    let names = names.map(|it| it.as_ref().map(|it| it.name.to_string()));
    let mut lock = Lock {
        edition: state.settings.edition,
        boards: names.map(Option::unwrap_or_default).collect(),
        ..Lock::read(configuration)?.unwrap_or_default()
    };
    for (id, _, guest) in state.guests().filter(|it| state.group_of(it.0).is_none()) {
        lock.pin(
            &guest.name,
            &Vec::from_iter(state.newest_definition(id).macs()),
        );
    }
    lock.write(configuration)?;
    client.note(format!(
        "{} was missing, and is rebuilt from the running cluster: keep it with the configuration",
        configuration.with_extension("lock").display()
    ));
    Ok(lock)
}

/// Refuses to pack boards without a lock if that would give a guest of `goal` other addresses than it has.
pub(crate) fn refuse_if_lost(
    configuration: &Path,
    view: &ClusterView,
    goal: &FullClusterState,
) -> Result<()> {
    if read(configuration)?.is_some() {
        return Ok(());
    }
    for (slot, _, guest) in goal.guests() {
        let present = find_guest(&view.state, &guest.name).map(|it| addresses(&view.state, it.0));
        if present.is_some_and(|it| it != addresses(goal, slot)) {
            return Err(Code::Conflict.error(text!(
                "{} is missing, and without it guest {} would get other Ethernet addresses. \
                 Put it back, or have `hearth apply --dry-run` rebuild it. Nothing was \
                 changed",
                configuration.with_extension("lock").display(),
                guest.name
            )));
        }
    }
    Ok(())
}

/// The Ethernet addresses of a guest's NICs, in their order.
pub fn addresses(state: &FullClusterState, id: GuestId) -> Vec<[u8; 6]> {
    state.definition(id).macs().collect()
}
