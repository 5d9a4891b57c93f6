//! Changes how many copies a guest's volumes have, including from local to replicated and back.

use std::time::Duration;

use cluster_proto::ids::{BoardId, BoardSet, GuestId};
use cluster_proto::placement::{Verdict, pinned_by_volume, verdict_live};
use cluster_proto::state::types::{Operation, Phase, Protection};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use storage::VolumeName;

use super::board_choice::{Candidate, rank};
use super::cleanup::{clean_up, remove_dropped};
use super::create::{VolumeSpec, check_copy_count};
use super::disks::{
    Disk, VolumeInfo, attachments, disk_of, hosts, no_disk, no_volume, optional_board,
    snapshots_on, volume_name,
};
use super::drop_replica::{DroppedReplica, replica_loss};
use super::figures::counted_disks;
use super::relocate::NewReplica;
use crate::cluster::submit::{accepted, submit, would_accept};
use crate::cluster::wait::wait_asking;
use crate::operations::replicas::{self, board_names, boards_of, names_of};
use crate::operations::single_copy;
use crate::plan::executor::{self, Effects, Request, impl_plan};
use crate::plan::loss::Loss;
use crate::plan::planned::Planned;
use crate::{Client, ClusterView, Code, Done, Result, Text, Wait, Waited};

/// How long a migrated guest's new board may take to get the last of its snapshots.
const SNAPSHOTS_TIMEOUT: Duration = crate::cluster::wait::DISK_WAIT;

/// Asks for another number of copies of all volumes of a guest.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CopiesRequest {
    /// The name of any of the guest's volumes.
    pub name: String,
    /// The number of copies, from 1 to 3.
    pub copies: u8,
    /// The board that gets the next copy. The default is the one with the most free space.
    pub to: Option<String>,
    /// Which of three boards loses its copy. The default is the least valuable copy.
    pub from: Option<String>,
    /// How long to wait until the last new copy is in sync.
    #[serde(default = "crate::plan::planned::wait_unlimited")]
    pub wait: Wait,
}

/// Plans to change the number of copies.
///
/// # Errors
/// No guest has the volume, no board can take a copy, or a copy cannot be spared.
pub fn plan_copies(client: &mut Client, request: &CopiesRequest) -> Result<Planned<CopiesRequest>> {
    executor::plan(client, request.clone())
}

impl_plan!(Planned<CopiesRequest> => Done);

impl Request for CopiesRequest {
    type Found = (ClusterView, GuestId, Transition);
    type Output = Done;

    fn check(&self, client: &mut Client) -> Result<(Effects, Self::Found)> {
        let mut view = client.view()?;
        let guest = attachments(&view, &volume_name(&self.name)?)
            .next()
            .map(|it| it.guest);
        if let Some(guest) = guest {
            view = replicas::view_when_verified(client, guest)?;
        }
        let (guest, transition) = prepare(client, &view, self)?;
        let step = format!(
            "the volumes of {} get copies = {}",
            view.guest_name(guest),
            self.copies
        );
        let effects = Effects::step(step).losing_in(&view, transition.losses().to_vec());
        Ok((effects, (view, guest, transition)))
    }

    fn run(
        &self,
        client: &mut Client,
        (view, guest, transition): Self::Found,
        _: &Effects,
    ) -> Result<Done> {
        let Self { copies, wait, .. } = *self;
        let complete = match transition {
            Transition::None => None,
            Transition::AddSecond(second) if copies == 2 => second.add(client, &view, wait)?,
            Transition::AddSecond(second) => {
                second.add(client, &view, Wait::Unlimited)?;
                let view = client.view()?;
                NewReplica::third(client, &view, guest, None)?.add(client, &view, wait)?
            }
            Transition::AddThird(third) => third.add(client, &view, wait)?,
            Transition::DropThird(third) => third.remove(client).map(|()| None)?,
            Transition::KeepOne(_) => localize(client, &view, guest).map(|()| None)?,
        };
        single_copy::record_choice(client, guest, copies == 1)?;
        let after = client.view()?;
        let mut done = format!(
            "the volumes of {} are kept on {}; if its configuration has `copies`, set copies = {copies} there",
            view.guest_name(guest),
            board_names(&after, boards_of(&after.state, guest))
        );
        let min_copies = |view: &ClusterView| {
            view.state
                .replicas(guest)
                .map_or(1, |it| it.rules.min_copies)
        };
        if min_copies(&after) < min_copies(&view) {
            done += &format!(". Its min_copies is {} now", min_copies(&after));
        }
        if complete == Some(false) {
            done += ". The new copy is not in sync yet";
        }
        Ok(Done {
            complete,
            ..Done::new(done)
        })
    }
}

/// The first step from the current number of copies towards the requested one.
pub(crate) enum Transition {
    None,
    AddSecond(SecondCopy),
    AddThird(NewReplica),
    DropThird(DroppedReplica),
    KeepOne(Vec<Loss>),
}

impl Transition {
    fn losses(&self) -> &[Loss] {
        match self {
            Self::None | Self::AddSecond(_) | Self::AddThird(_) => &[],
            Self::DropThird(third) => std::slice::from_ref(&third.loss),
            Self::KeepOne(losses) => losses,
        }
    }
}

fn prepare(
    client: &mut Client,
    view: &ClusterView,
    request: &CopiesRequest,
) -> Result<(GuestId, Transition)> {
    let name = volume_name(&request.name)?;
    let wanted = check_copy_count(request.copies)?;
    let to = optional_board(client, request.to.as_deref())?;
    let from = optional_board(client, request.from.as_deref())?;
    let Some(guest) = attachments(view, &name).next().map(|it| it.guest) else {
        return Err(Code::NotFound.error(text!(
            "no guest has a volume {name}: see `hearth volume list`"
        )));
    };
    let current = view
        .state
        .replicas(guest)
        .map_or(1, |it| usize::from(it.rules.copies));
    if to.is_some() && wanted <= current || from.is_some() && (current, wanted) != (3, 2) {
        return Err(Code::InvalidRequest.error(text!(
            "{name} has copies = {current}. --to is for a further one, --from for going \
             from three to two; `hearth volume move {}` moves a copy to another board",
            view.guest_name(guest)
        )));
    }
    let transition = match (current, wanted) {
        (1, 2..) => Transition::AddSecond(SecondCopy::check(client, view, guest, to, |_| None)?),
        (2.., 1) => Transition::KeepOne(check_keep_one(client, view, guest)?),
        (2, 3) => Transition::AddThird(NewReplica::third(client, view, guest, to)?),
        (3, 2) => Transition::DropThird(DroppedReplica::check(client, view, guest, from)?),
        // The cluster state that boards show meanwhile may be old.
        _ if view.leader.is_none() => {
            return Err(Code::NoLeader.error(text!(
                "there is no leader: see `hearth status`, and try again"
            )));
        }
        _ => Transition::None,
    };
    Ok((guest, transition))
}

/// Checks that a guest can do with the copy on its own board, and returns the loss of the others.
fn check_keep_one(client: &mut Client, view: &ClusterView, guest: GuestId) -> Result<Vec<Loss>> {
    let (owner, name) = (main_board(view, guest)?, view.guest_name(guest));
    if view.state.protection_state(guest).wanted != Protection::None {
        return Err(Code::Conflict.error(text!(
            "{name} is protected, and its standby needs another copy: run `hearth \
             protect {name} --off` first"
        )));
    }
    would_accept(view, &localization(view, guest, owner))?;
    let others = replicas::require(view, guest)?.boards.without(owner);
    others
        .iter()
        .map(|board| replica_loss(client, view, guest, board))
        .collect()
}

/// The board whose copy stays when a guest's volumes become local, or is copied when they become replicated.
fn main_board(view: &ClusterView, id: GuestId) -> Result<BoardId> {
    let name = view.guest_name(id);
    if view.state.pending(id).is_some() {
        return Err(Code::Conflict.error(text!(
            "a change of {name} waits for its next start, and counts on its volumes as \
             they are: run `hearth guest reboot {name}` or `hearth guest revert {name}` first"
        )));
    }
    let state = &view.state;
    let guest = state
        .guest(id)
        .ok_or_else(|| Code::NotFound.error(format!("{name} has been deleted")))?;
    match guest.phase {
        Phase::Running => return Ok(guest.owner),
        Phase::Unowned => {}
        _ => {
            return Err(Code::Busy.error(format!(
                "{name} is starting or stopping: try again in a moment"
            )));
        }
    }
    let Some(set) = state.replicas(id) else {
        let why = || Code::Conflict.error(format!("{name} has no volume on a board's disk"));
        return pinned_by_volume(state, id).ok_or_else(why);
    };
    let current = state
        .in_sync(id)
        .iter()
        .chain(set.forced.then_some(set.first));
    let is_drained = |board: BoardId| state.board(board).is_some_and(|it| it.drained);
    current
        .min_by_key(|it| (is_drained(*it), *it != guest.owner))
        .ok_or_else(|| {
            Code::Conflict.error(text!("guest {name}: {}", replicas::undecided(view, id)))
        })
}

/// The operation that leaves a guest with the copy on its [main board](main_board).
fn localization(view: &ClusterView, guest: GuestId, board: BoardId) -> Operation {
    match view.is_owned(guest) {
        true => Operation::Localize { guest },
        false => Operation::LocalizeStopped { guest, board },
    }
}

/// The operation that gives a guest's local volumes a second copy.
fn replication(view: &ClusterView, guest: GuestId, to: BoardId) -> Operation {
    match view.is_owned(guest) {
        true => Operation::Replicate { guest, to },
        false => Operation::ReplicateStopped { guest, to },
    }
}

/// A second copy that a guest's local volumes are to get.
pub struct SecondCopy {
    guest: GuestId,
    pub to: BoardId,
    names: Vec<VolumeName>,
    /// The owner's volumes, in the order of `names`.
    originals: Vec<VolumeInfo>,
}

impl SecondCopy {
    /// A second copy on a board to which the guest can then migrate.
    pub fn for_migration(
        client: &mut Client,
        view: &ClusterView,
        guest: GuestId,
        to: Option<BoardId>,
    ) -> Result<Self> {
        // Judge the boards as if the guest had no volumes that pin it.
        let mut unpinned = view.state.clone();
        if let Some(definition) = unpinned.definition_mut(guest) {
            definition.volumes.clear();
        }
        Self::check(client, view, guest, to, |board| {
            match verdict_live(&unpinned, guest, board) {
                Verdict::Fits { .. } => None,
                verdict => Some(view.verdict_text(board, &verdict)),
            }
        })
    }

    /// A second copy that can take the place of a stopped guest's first one, whose board is drained.
    pub fn for_evacuation(client: &mut Client, view: &ClusterView, guest: GuestId) -> Result<Self> {
        Self::check(client, view, guest, None, |board| {
            let is_drained = view.state.board(board).is_some_and(|it| it.drained);
            is_drained.then(|| text!("{} is drained", view.board_name(board)))
        })
    }

    /// Checks `to`, or chooses a board. `veto` may give a reason against a board.
    fn check(
        client: &mut Client,
        view: &ClusterView,
        guest: GuestId,
        to: Option<BoardId>,
        veto: impl Fn(BoardId) -> Option<Text>,
    ) -> Result<Self> {
        let (from, guest_name) = (main_board(view, guest)?, view.guest_name(guest));
        let names = names_of(&view.state, guest);
        let disks = counted_disks(client, view, &names)?;
        let originals = originals(
            disk_of(&disks, from).ok_or_else(|| no_disk(view, from))?,
            &names,
        )?;
        let obstacle = |board: BoardId| {
            let name = view.board_name(board);
            let Some(disk) = disk_of(&disks, board) else {
                return Some(text!("{name} does not answer, or has no disk with volumes"));
            };
            let clash = names
                .iter()
                .zip(&originals)
                .find_map(|(name, original)| disk.check_copy(name, original).err())
                .or_else(|| disk.check_total(originals.iter()).err());
            veto(board).or(clash.map(|it| it.message)).or_else(|| {
                let why = would_accept(view, &replication(view, guest, board)).err()?;
                Some(text!("{name}: {why}"))
            })
        };
        if to == Some(from) {
            return Err(Code::Conflict.error(text!(
                "{guest_name} is on {} already",
                view.board_name(from)
            )));
        }
        let mut candidates = hosts(view);
        candidates.retain(|it| *it != from && to.is_none_or(|to| to == *it));
        let suitable = candidates.iter().filter(|it| obstacle(**it).is_none());
        let needed_bytes = originals.iter().map(VolumeInfo::total_bytes).sum();
        let suitable = suitable
            .filter_map(|it| Some(Candidate::new(*it, disk_of(&disks, *it)?, needed_bytes)));
        // Among equals the last board is chosen, since new guests start on the first.
        let best = rank(view, suitable.rev(), BoardSet(0)).first().copied();
        let Some(to) = best else {
            let reasons: Text = candidates
                .into_iter()
                .filter_map(obstacle)
                .map(|it| text!("; {it}"))
                .collect();
            return Err(Code::Refused.error(text!(
                "a local volume of {guest_name} is on {}, and no other board \
                 can have a copy{reasons}",
                view.board_name(from)
            )));
        };
        Ok(Self {
            guest,
            to,
            names,
            originals,
        })
    }

    pub fn step(&self, view: &ClusterView) -> String {
        format!(
            "{} gets a copy of the volumes of {}",
            view.board_name(self.to),
            view.guest_name(self.guest)
        )
    }

    /// Creates the copy. Returns whether it got in sync in time, if it was waited for. After a failure or a
    /// cancellation the copy is removed again.
    pub fn add(&self, client: &mut Client, view: &ClusterView, wait: Wait) -> Result<Option<bool>> {
        let Self { guest, to, .. } = *self;
        let cancelled = Code::Cancelled.error(format!(
            "cancelled: the volumes of {} have one copy, as before",
            view.guest_name(guest)
        ));
        client.note(self.step(view));
        for (index, (name, original)) in self.names.iter().zip(&self.originals).enumerate() {
            let spec = VolumeSpec::replica(name, original);
            if let Err(error) = spec.start(client, view, &[to], Wait::Unlimited) {
                // A volume of that name that has appeared since the check is somebody else's.
                let created = index + usize::from(error.code != Code::AlreadyExists);
                let error = if client.is_cancelled() {
                    cancelled
                } else {
                    error
                };
                clean_up(client, view, &self.names[..created], to);
                return Err(error);
            }
        }
        // If no answer comes the new volumes may be in use, so only a refusal removes them.
        let outcome = client.propose(replication(view, guest, to))?;
        accepted(outcome).inspect_err(|_| clean_up(client, view, &self.names, to))?;
        if !wait.waits() {
            return Ok(None);
        }
        let error = match replicas::wait_in_sync(client, guest, to, wait.timeout()) {
            Ok(Waited::Cancelled(_)) => cancelled,
            Ok(waited) => return Ok(Some(waited == Waited::Complete)),
            Err(error) => error,
        };
        self.make_local(client, view);
        Err(error)
    }

    /// Goes back to one copy, on what is the [main board](main_board) now. A failure is reported as a note.
    pub fn make_local(&self, client: &mut Client, view: &ClusterView) {
        let localized = wait_for_snapshots(client, self.guest)
            .and_then(|()| client.view())
            .and_then(|now| localize(client, &now, self.guest));
        if let (Err(why), Some(name)) = (localized, self.names.first()) {
            client.note(text!(
                "the volumes of {} are still kept on two boards ({why}): `hearth volume \
                 copies {name} 1` ends that",
                view.guest_name(self.guest)
            ));
        }
    }
}

/// Looks these volumes up. Fails if one cannot be replicated.
fn originals(disk: &Disk, names: &[VolumeName]) -> Result<Vec<VolumeInfo>> {
    let find = |name| match disk.volume(name) {
        Some(volume) if !volume.read_only => Ok(volume.clone()),
        None => Err(no_volume(name)),
        _ => Err(Code::Conflict.error(format!(
            "{name} is read-only on {}, and such a volume has one copy",
            disk.board
        ))),
    };
    names.iter().map(find).collect()
}

/// Makes a guest's volumes local to its [main board](main_board), and removes the other copies.
fn localize(client: &mut Client, before: &ClusterView, guest: GuestId) -> Result<()> {
    submit(
        client,
        localization(before, guest, main_board(before, guest)?),
    )?;
    let boards = before.state.replicas(guest).map(|it| it.boards);
    remove_dropped(client, guest, boards.unwrap_or_default())
}

/// Waits until the main board of a guest has the snapshots of all other copies, so that those can go unasked.
fn wait_for_snapshots(client: &mut Client, guest: GuestId) -> Result<()> {
    let waited = wait_asking(client, Some(SNAPSHOTS_TIMEOUT), &mut |client, view| {
        let owner = main_board(view, guest)?;
        let kept = snapshots_on(client, view, guest, owner)?.unwrap_or_default();
        let mut missing = Vec::new();
        for board in boards_of(&view.state, guest).without(owner).iter() {
            let all = snapshots_on(client, view, guest, board)?.unwrap_or_default();
            let own = all
                .iter()
                .filter(|it| kept.iter().all(|other| other.id != it.id));
            missing.extend(
                own.map(|it| text!("only {} has snapshot {}", view.board_name(board), it.name)),
            );
        }
        Ok(missing)
    })?;
    match waited {
        Waited::Complete => Ok(()),
        Waited::Cancelled(missing) | Waited::TimedOut(missing) => {
            Err(Code::Conflict.error(Text::join(&missing, "; ")))
        }
    }
}
