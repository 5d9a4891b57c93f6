//! Lets a guest gain or lose a replicated volume although one of its boards is off, or fails before the change takes
//! effect. That board catches up by a resync.

use std::collections::BTreeMap;

use cluster_proto::ids::{BoardSet, GuestId};
use cluster_proto::state::types::{Definition, Operation, VolumeKind};
use hearth_pack::FullClusterState;

use super::survey::Survey;
use super::types::Configured;
use crate::cluster::submit::{redefine, submit};
use crate::operations::guests::past_runs::may_have_run;
use crate::operations::replicas::{board_names, names_in, undecided};
use crate::operations::volumes::disks::disks;
use crate::operations::volumes::inventory::{VolumeInfo, VolumeRole};
use crate::plan::executor::refusal;
use crate::{Client, ClusterView, Code, Error, Result};

impl Survey<'_> {
    /// The boards on which a volume has to be now. Of its `boards`, those that do not answer can get a guest's further
    /// volume later, as long as another one is known to have all of the guest's data.
    ///
    /// # Errors
    /// A guest that has run would get a volume before that can be created. It would pass for a lost one then.
    pub(super) fn without_absent(
        &mut self,
        volume: &Configured,
        boards: BoardSet,
        is_present: bool,
    ) -> Result<BoardSet> {
        let (state, silent) = (&self.view.state, self.silent(boards));
        let is_further = !is_present && !silent.is_empty() && volume.origin().is_some();
        let is_left_to_boards =
            self.is_blank(volume, boards) || self.can_do_without_away(volume, boards);
        let Some(guest) = volume.id.filter(|_| is_further && !is_left_to_boards) else {
            return Ok(boards);
        };
        let is_replicated = volume.kind == VolumeKind::Replicated;
        let has_current_copy = state.replicas(guest).is_some_and(|set| {
            let current =
                state.in_sync(guest) | set.forced.then_some(set.first).into_iter().collect();
            set.boards == boards
                && state.replicated(guest).any(|it| !self.is_released(it))
                && !(current - silent).is_empty()
        });
        if !is_replicated || !has_current_copy {
            // A running guest's change waits for its next start, and a later run can create the volume before that.
            let can_wait = is_replicated && self.view.is_owned(guest);
            let silent = silent & state.board_set();
            let is_new = self.holders(boards, &volume.name).is_empty();
            return match is_new && !can_wait && !silent.is_empty() && may_have_run(state, guest) {
                true => Err(self.unreachable(volume, guest, silent)),
                false => Ok(boards),
            };
        }
        if self.holders(boards, &volume.name).is_empty() {
            let later = board_names(self.view, silent);
            let text = format!("{later} gets it later");
            self.effect(&volume.name, None, &text);
        }
        Ok(boards - silent)
    }

    /// Notes that `boards` have what `source` has under that name, or a volume that is made anew if there is none. That
    /// counts only if the volume was created for its guest, and `source` is known to have that one.
    pub(super) fn note_provided(&mut self, name: &str, source: BoardSet, boards: BoardSet) {
        let known = self.found.created_on.get_mut(name);
        if let Some(known) = known.filter(|it| source.is_empty() || !(**it & source).is_empty()) {
            *known = *known | boards;
        }
    }

    fn unreachable(&self, volume: &Configured, guest: GuestId, silent: BoardSet) -> Error {
        let mut why = text!(
            "the volume {} would be on {}, which does not answer or has no disk: see `hearth volume list`",
            volume.name,
            board_names(self.view, silent)
        );
        if self.view.state.is_kept_by_boards(guest) && self.view.state.in_sync(guest).is_empty() {
            why += &text!(
                ". As for guest {}, {}",
                volume.guest,
                undecided(self.view, guest)
            );
        }
        refusal(Code::Unreachable, why)
    }
}

/// The boards that are recorded to have the volumes which pending changes add, by volume.
pub(super) fn pending_volumes(state: &FullClusterState) -> BTreeMap<String, BoardSet> {
    let recorded = state
        .guests()
        .filter_map(|it| Some((it.0, state.provided_on(it.0)?)));
    let volumes = recorded.flat_map(|(guest, boards)| {
        state
            .gained_volumes(guest)
            .map(move |it| (it.name.to_string(), boards))
    });
    volumes.collect()
}

/// The boards that have all volumes of a guest's `next` definition, if that changes its set. When the change takes
/// effect, which may be in a failover, the guest would otherwise wait for all its boards to learn which copy is the
/// newest.
///
/// The guest may then start on any of these boards, and overwrites the other copies. So a board counts only if each
/// further volume was `created_on` it. The boards themselves confirm the blank ones.
pub fn provided_boards(
    client: &mut Client,
    view: &ClusterView,
    (guest, next): (GuestId, &Definition),
    created_on: &BTreeMap<String, BoardSet>,
) -> Result<Option<BoardSet>> {
    let (present, names) = (view.state.definition(guest), names_in(next));
    let changes_set =
        next.shares_volume(present, VolumeKind::Replicated) && names != names_in(present);
    let Some(set) = view.state.replicas(guest).filter(|_| changes_set) else {
        return Ok(None);
    };
    let mut filled = next.clone();
    let blank = Vec::from_iter(view.state.blank_volumes(guest).map(|it| &it.name));
    (filled.volumes).retain(|it| !it.is_blank && !blank.contains(&&it.name));
    let complete = boards_with(client, view, set.boards, &filled)?;
    let gained = filled
        .replicated()
        .filter(|new| present.replicated().all(|it| it.name != new.name));
    let boards = gained.fold(complete, |boards, it| {
        boards
            & created_on
                .get(it.name.as_str())
                .copied()
                .unwrap_or_default()
    });
    Ok(Some(boards).filter(|it| !it.is_empty()))
}

/// Those of `boards` whose disks have all replicated volumes of a definition.
fn boards_with(
    client: &mut Client,
    view: &ClusterView,
    boards: BoardSet,
    definition: &Definition,
) -> Result<BoardSet> {
    let (names, disks) = (
        names_in(definition),
        disks(client, view, &Vec::from_iter(boards.iter()))?,
    );
    let is_known = |it: &VolumeInfo| it.role != VolumeRole::Foreign;
    let complete = disks.iter().filter(|it| {
        names
            .iter()
            .all(|name| it.1.volume(name).is_some_and(is_known))
    });
    Ok(complete.map(|it| it.0).collect())
}

/// Tells the cluster if further boards have the volumes of a guest's pending change by now.
pub fn record_provided(
    client: &mut Client,
    guest: GuestId,
    created_on: &BTreeMap<String, BoardSet>,
) -> Result<()> {
    let view = client.view()?;
    let Some((present, next)) = view.state.guest(guest).zip(view.state.pending(guest)) else {
        return Ok(());
    };
    let Some(boards) = provided_boards(client, &view, (guest, next), created_on)? else {
        // The recorded copies are lost, and nothing is known of those that were made since. The disks must decide.
        if view
            .state
            .provided_on(guest)
            .is_some_and(|it| it.is_empty())
            && !boards_with(client, &view, present.replicas.boards, next)?.is_empty()
        {
            redefine(client, &view, guest, |it| it.clone_from(next))?;
        }
        return Ok(());
    };
    if !view
        .state
        .provided_on(guest)
        .unwrap_or_default()
        .covers(boards)
    {
        let expected = present.revision;
        submit(
            client,
            Operation::ProvideVolumes {
                guest,
                expected,
                boards,
            },
        )?;
    }
    Ok(())
}
