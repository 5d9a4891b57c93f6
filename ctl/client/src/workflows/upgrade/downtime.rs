//! What restarting a board costs its cluster. A plan lists this, and its execution causes nothing that is not listed.

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::placement::{
    Verdict, failover_targets, fits_elsewhere, pinned_by_volume, verdict_live,
};
use cluster_proto::state::types::{Reason, Wanted};
use hearth_pack::FullClusterState;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::outdated::OutdatedBoard;
use super::readiness::{is_indispensable, resync_targets};
use crate::base::ids::identifiers;
use crate::operations::guests::lost_images::is_durable;
use crate::{ClusterView, Preview, Text};

identifiers! {
    /// How a board's restart interrupts guests.
    DowntimeKind {
        /// All guests pause, since there is no quorum without the board.
        ClusterPause = "cluster_pause",
        /// All guests reboot, since that board also forgets its votes: it has no disk.
        ClusterReset = "cluster_reset",
        /// A guest cannot leave the board, so it is shut down and boots again.
        GuestRestart = "guest_restart",
        /// A guest cannot migrate live, so it is stopped and boots on another board.
        ColdMigration = "cold_migration",
        /// A guest's disk requests wait, since it needs the board for its `min_copies`.
        DiskPause = "disk_pause",
        /// A guest's uploaded image is only in the board's memory.
        ImageLoss = "image_loss",
        /// All guests shut down and boot again, since the boards change their protocol.
        ClusterRestart = "cluster_restart",
        /// The cluster is re-formed without this board, which does not answer.
        Reform = "reform",
    }
}

/// An interruption that a board's restart causes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Downtime {
    /// Its kind.
    pub kind: DowntimeKind,
    /// The guest, unless it concerns all.
    pub guest: Option<String>,
    /// What happens, for how long and why.
    pub text: Text,
}

impl Downtime {
    /// True if `accepted` has this interruption for any board. Guests change boards during a rolling restart.
    pub(super) fn is_among(&self, accepted: &[Self]) -> bool {
        (accepted.iter()).any(|it| it.kind == self.kind && it.guest == self.guest)
    }

    pub(super) fn add_to(&self, preview: &mut Preview) {
        match self.kind {
            DowntimeKind::ClusterPause | DowntimeKind::DiskPause => &mut preview.steps,
            _ => &mut preview.destroys,
        }
        .push(self.text.clone());
    }
}

/// Predicts the downtime of restarting `board` in this `state`.
pub(super) fn predict(
    view: &ClusterView,
    state: &FullClusterState,
    board: &OutdatedBoard,
) -> Vec<Downtime> {
    let (limit_s, board) = (board.limit_s, board.id());
    let name = view.board_name(board);
    let until = text!("until {name} is back (one boot, which may take up to {limit_s} s)");
    let mut all = Vec::new();
    let mut add = |kind, guest: Option<GuestId>, text| {
        let guest = guest.map(|it| view.guest_name(it));
        all.push(Downtime { kind, guest, text });
    };
    if is_indispensable(view, board) {
        if view.has_journal(board) {
            let text = text!("all guests pause {until}: there is no quorum without it");
            // The guests of a single board are off meanwhile, and each is named below.
            if state.board_set().len() > 1 {
                add(DowntimeKind::ClusterPause, None, text);
            }
        } else {
            let text = text!(
                "all guests pause {until}, and then reboot as after a power cut: there is no quorum without it, and \
                 it has no working journal for its votes. Shut down first those that must end cleanly"
            );
            add(DowntimeKind::ClusterReset, None, text);
        }
    }
    // Which guests find no memory depends on the order in which they leave, so each of them is named.
    let is_crowded = failover_targets(state, board)
        .any(|(id, target)| target.is_none() && fits_elsewhere(state, id, board));
    for (id, _, guest) in state.guests() {
        let (runs, guest) = (guest.wanted == Wanted::Running, guest);
        let is_here = runs && view.owner(id) == Some(board);
        if is_here && (is_crowded || is_stuck(view, state, id, board)) {
            let text = text!(
                "guest {} loses its memory ({} MiB) and is off {until}: {}",
                guest.name,
                view.ram_mib(id),
                why_stuck(view, state, id, board)
            );
            add(DowntimeKind::GuestRestart, Some(id), text);
        } else if is_here && !can_migrate(state, id, board) && resync_targets(view, id).is_empty() {
            let text = text!(
                "guest {} loses its memory ({} MiB) and reboots on another board, since it cannot migrate live",
                guest.name,
                view.ram_mib(id)
            );
            add(DowntimeKind::ColdMigration, Some(id), text);
        }
        let copies = state.in_sync(id) | resync_targets(view, id);
        let needed = state.replicas(id).map_or(0, |it| it.rules.min_copies);
        if view.is_owned(id)
            && needed > 1
            && copies.has(board)
            && copies.len() == usize::from(needed)
        {
            let text = text!(
                "guest {} waits for its disks {until} and has resynced: it has min_copies = {needed}",
                guest.name
            );
            add(DowntimeKind::DiskPause, Some(id), text);
        }
        if has_image_only_on(view, id, board) {
            let text = text!(
                "an image of guest {} is only in the memory of {name}: unless the boot package has it, it must be \
                 uploaded again (`hearth apply`)",
                guest.name
            );
            add(DowntimeKind::ImageLoss, Some(id), text);
        }
    }
    all
}

/// True if no other board can take a guest, not even after the resyncs in flight.
pub(super) fn is_stuck(
    view: &ClusterView,
    state: &FullClusterState,
    guest: GuestId,
    board: BoardId,
) -> bool {
    !fits_elsewhere(state, guest, board) && resync_targets(view, guest).is_empty()
}

/// False if a drain can take a guest to another board only by a restart, as when their processors differ.
fn can_migrate(state: &FullClusterState, guest: GuestId, from: BoardId) -> bool {
    // The drain lets a guest share the cores of a board that has too few.
    let takes_it = |to| matches!(verdict_live(state, guest, to), Verdict::Fits { .. });
    state
        .guest(guest)
        .is_some_and(|it| it.stay != Reason::CannotMove)
        && state.board_set().without(from).iter().any(takes_it)
}

fn why_stuck(view: &ClusterView, state: &FullClusterState, id: GuestId, board: BoardId) -> Text {
    let (guest, name) = (view.guest_name(id), view.board_name(board));
    if pinned_by_volume(state, id).is_some() {
        return text!("it has a local volume on {name}");
    }
    let why = match is_stuck(view, state, id, board) {
        true => text!("no other board can run it (`hearth why {guest}`)"),
        false => "unless it is among those for which the other boards have capacity".into(),
    };
    let priority = |id| state.guest(id).map(|it| it.settings.priority);
    let mut owned = state.owned_guests().iter();
    match owned.any(|it| priority(it) < priority(id)) {
        true => why + "; it may displace a guest of lower priority meanwhile",
        false => why,
    }
}

fn has_image_only_on(view: &ClusterView, guest: GuestId, board: BoardId) -> bool {
    let state = &view.state;
    state.images_of(guest).any(|digest| {
        let image = state.images.iter().find(|it| it.digest == *digest);
        image.is_some_and(|it| it.holders().iter().eq([board])) && !is_durable(view, digest)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{ALPHA, BETA, GAMMA, Scene, WEB};

    #[test]
    fn a_guest_cannot_migrate_to_other_processors_or_after_that_has_proved_impossible() {
        let mut scene = Scene::new();
        assert!(can_migrate(&scene.0.state, WEB, ALPHA));
        scene.migrate(GAMMA);
        scene.abort_migration(Reason::CannotMove);
        assert!(!can_migrate(&scene.0.state, WEB, ALPHA));

        let mut scene = Scene::new();
        for board in [BETA, GAMMA] {
            scene.board(board).capacity.class.frequency += 1;
        }
        assert!(!can_migrate(&scene.0.state, WEB, ALPHA));
    }
}
