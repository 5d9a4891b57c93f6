//! Volumes with a single copy: records that an operator has chosen that, and finds those for which nobody has.

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::limits::BOARD_REPLICAS;
use cluster_proto::placement::pinned_by_volume;
use cluster_proto::state::types::{Manager, Operation, Volume, VolumeKind, VolumeOptions};
use hearth_pack::FullClusterState;

use crate::base::ids::TroubleId;
use crate::base::trouble::Trouble;
use crate::cluster::submit::submit;
use crate::operations::replicas::names_of;
use crate::operations::volumes::disks::{Disk, disk_of, disks};
use crate::{Client, ClusterView, Result, Text};

/// Records whether a single copy is what the operator wants for a guest, also after its pending change.
pub fn record_choice(client: &mut Client, guest: GuestId, is_chosen: bool) -> Result<()> {
    let state = client.view()?.state;
    let mut definitions = state.definitions_of(guest);
    if definitions.all(|it| it.is_single_copy_chosen() == is_chosen)
        || state.manager(guest) == Manager::Group
    {
        return Ok(());
    }
    let options = |volume: &Volume| VolumeOptions {
        is_single_copy_chosen: is_chosen && volume.kind == VolumeKind::Local,
        ..volume.options.clone()
    };
    let options = state.volumes_of(guest).map(options).collect();
    submit(client, Operation::SetVolumeOptions { guest, options }).map(drop)
}

/// The guests with a single copy that nobody has chosen, for which another board has space.
pub fn ask_unchosen(client: &mut Client, view: &ClusterView) -> Result<Vec<GuestId>> {
    let state = &view.state;
    let mut guests = Vec::from_iter(state.guests().map(|it| it.0));
    guests
        .retain(|it| unchosen_volume(state, *it).is_some() && !other_boards(view, *it).is_empty());
    if !guests.is_empty() {
        let disks = disks(client, view, &[])?;
        guests.retain(|it| has_space_for_second(view, &disks, *it));
    }
    Ok(guests)
}

/// The trouble of a guest that [`ask_unchosen`] has found, unless it has ended since.
pub fn trouble(view: &ClusterView, guest: GuestId) -> Option<Trouble> {
    let state = &view.state;
    let volume = unchosen_volume(state, guest)?;
    let (name, board) = (view.guest_name(guest), view.board_name(volume.board));
    let [add, keep] = [2, 1].map(|copies| advice!("hearth volume copies {} {copies}", volume.name));
    let fact = format!("its volumes have one copy, and are lost if the disk of {board} fails");
    let trouble = |remedy: Text| TroubleId::SingleCopy.with(text!("{fact}. {remedy}"));
    Some(match state.pending(guest) {
        None => trouble(text!("{add} adds a second, and {keep} accepts the risk")),
        Some(next) if next.replicated().next().is_some() => trouble(text!(
            "They get a second at its next start: `hearth guest reboot {name}`"
        )),
        // Copies cannot be added while a change is pending.
        Some(_) => trouble(text!(
            "{keep} accepts the risk. A second can be added after `hearth guest reboot {name}`"
        )),
    })
}

/// A guest's first writable local volume, if nobody has chosen that and its volumes can be replicated. A group's
/// members and trials are left out: they are replaceable, and their copies cannot be changed one by one.
fn unchosen_volume(state: &FullClusterState, guest: GuestId) -> Option<&Volume> {
    if state.definition(guest).is_single_copy_chosen()
        || state.replicas(guest).is_some()
        || matches!(state.manager(guest), Manager::Group | Manager::Trial)
    {
        return None;
    }
    replicable_volume(state, guest)
}

/// A guest's first writable local volume, if all its volumes can be replicated.
pub(crate) fn replicable_volume(state: &FullClusterState, guest: GuestId) -> Option<&Volume> {
    let local = state.definition(guest).volumes_of_kind(VolumeKind::Local);
    let (read, written): (Vec<&Volume>, Vec<_>) = local.partition(|it| it.read_only);
    let can_replicate = read.iter().all(|it| state.is_own_image(it));
    written.first().copied().filter(|_| can_replicate)
}

/// The boards that may have a second copy of a guest's volumes.
fn other_boards(view: &ClusterView, guest: GuestId) -> Vec<BoardId> {
    let state = &view.state;
    let allowed = state
        .guest(guest)
        .map(|it| it.settings.allowed)
        .unwrap_or_default();
    let boards = state.boards().filter(|(id, board)| {
        !board.witness
            && !board.drained
            && Some(*id) != pinned_by_volume(state, guest)
            && (allowed.is_empty() || allowed.has(*id))
            && state.replica_count(*id) < BOARD_REPLICAS
    });
    boards.map(|it| it.0).collect()
}

fn has_space_for_second(view: &ClusterView, disks: &[(BoardId, Disk)], guest: GuestId) -> bool {
    let names = names_of(&view.state, guest);
    let home = pinned_by_volume(&view.state, guest).and_then(|it| disk_of(disks, it));
    let originals: Option<Vec<_>> = names.iter().map(|it| home?.volume(it)).collect();
    let Some(originals) = originals else {
        return false;
    };
    let others = other_boards(view, guest).into_iter();
    others.filter_map(|it| disk_of(disks, it)).any(|disk| {
        let mut volumes = names.iter().zip(&originals);
        volumes.all(|(name, original)| disk.check_copy(name, original).is_ok())
            && disk.check_total(originals.iter().copied()).is_ok()
    })
}
