//! Gives another board a replica of a guest's volumes: in place of an existing one, or as the third.

use cluster_proto::ids::{BoardId, BoardSet, GuestId};
use cluster_proto::limits::{MIN_REPLICAS, REPLICAS};
use cluster_proto::state::types::{Operation, Replicas};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use storage::VolumeName;

use super::board_choice::{Candidate, rank};
use super::cleanup::remove_when_released;
use super::create::{VolumeSpec, create_volume};
use super::disks::{Disk, VolumeInfo, disk_of, no_disk, optional_board};
use super::drop_replica::choose_from;
use super::figures::counted_disks;
use crate::cluster::submit::{submit, would_accept};
use crate::cluster::wait::{DISK_WAIT, wait_until};
use crate::cluster::words::listed;
use crate::operations::replicas::{self, board_names};
use crate::plan::executor::{self, Effects, Request, impl_plan};
use crate::plan::loss::Loss;
use crate::plan::planned::Planned;
use crate::{Client, ClusterView, Code, Done, Error, Result, Text, Wait, Waited};

/// Asks to move one replica of a guest's volumes to another board.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct MoveRequest {
    /// The guest's name.
    pub guest: String,
    /// The board that gets a copy. The default is the one with the most free space.
    pub to: Option<String>,
    /// The board whose copy is dropped; its volumes stay there, unused. The default is the least valuable copy.
    pub from: Option<String>,
    /// How long to wait until the new copy is in sync.
    #[serde(default)]
    pub wait: Wait,
}

/// Plans to move a replica. Unused volumes of the same names on the destination are listed as losses.
///
/// # Errors
/// The old copy is the owner's or the only complete one, or no board can take the new one.
pub fn plan_move(client: &mut Client, request: &MoveRequest) -> Result<Planned<MoveRequest>> {
    executor::plan(client, request.clone())
}

impl_plan!(Planned<MoveRequest> => Done);

impl Request for MoveRequest {
    type Found = (ClusterView, GuestId, BoardId, Move);
    type Output = Done;

    fn check(&self, client: &mut Client) -> Result<(Effects, Self::Found)> {
        let guest = client.view()?.guest_named(&self.guest)?;
        let view = replicas::view_when_verified(client, guest)?;
        let (from, planned) = prepare(client, &view, self)?;
        let (name, old) = (&self.guest, view.board_name(from));
        let effects = match &planned {
            Move::Begin(replica) => {
                Effects::step(replica.step(&view)).losing_in(&view, replica.losses(&view))
            }
            Move::Ongoing => {
                Effects::step(format!("the copy of {name} on {old} is moving already"))
            }
            Move::Cancel { to } => Effects::step(format!(
                "{} keeps its copy of the volumes of {name}, instead of {old}",
                view.board_name(*to)
            )),
        };
        Ok((effects, (view, guest, from, planned)))
    }

    fn run(
        &self,
        client: &mut Client,
        (view, guest, from, planned): Self::Found,
        _: &Effects,
    ) -> Result<Done> {
        let prefix = match planned {
            Move::Cancel { .. } => "the earlier move is cancelled, so ",
            _ => "",
        };
        let new = match planned {
            Move::Begin(replica) => {
                replica.create(client)?;
                BoardSet::of(replica.to)
            }
            Move::Ongoing => replicas::require(&view, guest)?.staying() - view.state.in_sync(guest),
            Move::Cancel { to } => {
                submit(client, Operation::MoveReplica { guest, from, to })?;
                BoardSet::of(to)
            }
        };
        let mut complete = wait_for_copies(client, guest, new, self.wait)?;
        if complete == Some(true) {
            complete = Some(wait_until_dropped(client, guest, from, self.wait)?);
        }
        let names = replicas::names_of(&view.state, guest);
        let names: Vec<_> = names.iter().map(VolumeName::to_string).collect();
        let old = view.board_name(from);
        let commands: Vec<_> = names
            .iter()
            .map(|it| text!("`hearth volume remove {it} --board {old}`"))
            .collect();
        let to = match new.is_empty() {
            true => String::new(),
            false => format!(" to {}", board_names(&view, new)),
        };
        let (verb, when) = match complete {
            Some(true) => ("has moved", "now"),
            _ => ("is moving", "once the other copies are in sync"),
        };
        let done = text!(
            "{prefix}the copy of {} {verb} from {old}{to}. What is on {old} is unused {when}: {} frees its space",
            listed(&names, "and"),
            Text::listed(&commands, "and")
        );
        Ok(Done {
            complete,
            ..Done::new(done)
        })
    }
}

/// What a request to move a replica comes to.
pub(crate) enum Move {
    Begin(Box<NewReplica>),
    /// That replica is leaving already.
    Ongoing,
    /// Another replica was leaving, and stays in its place.
    Cancel {
        to: BoardId,
    },
}

/// Returns the board that gives its replica up, and how.
fn prepare(
    client: &mut Client,
    view: &ClusterView,
    request: &MoveRequest,
) -> Result<(BoardId, Move)> {
    let guest = view.guest_named(&request.guest)?;
    let to = optional_board(client, request.to.as_deref())?;
    let from = optional_board(client, request.from.as_deref())?;
    let set = replicas::require(view, guest)?;
    if let Some(leaving) = set.leaving() {
        if from.is_none_or(|it| it == leaving) && to.is_none_or(|it| set.staying().has(it)) {
            return Ok((leaving, Move::Ongoing));
        }
        if to.is_some_and(|it| it != leaving) || from == Some(leaving) {
            return Err(move_in_progress(view, guest, leaving));
        }
        let from = choose_from(view, guest, from)?;
        check_move(view, guest, from, leaving)?;
        return Ok((from, Move::Cancel { to: leaving }));
    }
    let from = choose_from(view, guest, from)?;
    let replica = NewReplica::check(client, view, guest, Some(from), to)?;
    if request.wait.waits() && !can_resync(view, guest) {
        return Err(Code::Conflict.error(format!(
            "{} does not run, and the new copy gets its data when it does: leave --wait out",
            view.guest_name(guest)
        )));
    }
    Ok((from, Move::Begin(Box::new(replica))))
}

/// The error for a change that has to wait for the end of a move.
pub(super) fn move_in_progress(view: &ClusterView, guest: GuestId, leaving: BoardId) -> Error {
    Code::Busy.error(text!(
        "the copy of {0} on {1} is still moving: wait for that with `hearth volume move {0} --wait`, or cancel it with \
         `hearth volume move {0} --to {1}`",
        view.guest_name(guest),
        view.board_name(leaving)
    ))
}

/// Checks that the cluster would accept a move, and returns its operation.
fn check_move(view: &ClusterView, guest: GuestId, from: BoardId, to: BoardId) -> Result<Operation> {
    let (set, in_sync) = (replicas::require(view, guest)?, view.state.in_sync(guest));
    if set.boards.len() == REPLICAS && in_sync.has(from) && in_sync.len() <= MIN_REPLICAS {
        let (name, behind) = (view.guest_name(guest), set.boards - in_sync);
        return Err(Code::Conflict.error(text!(
            "{name} needs its copy on {}, since {} is not in sync. Wait until it is (`hearth status`), or move that \
             copy first",
            view.board_name(from),
            board_names(view, behind)
        )));
    }
    let operation = Operation::MoveReplica { guest, from, to };
    would_accept(view, &operation).map(|()| operation)
}

/// Returns whether the replicas on `boards` got in sync in time, if they were waited for.
fn wait_for_copies(
    client: &mut Client,
    guest: GuestId,
    boards: BoardSet,
    wait: Wait,
) -> Result<Option<bool>> {
    if !wait.waits() {
        return Ok(None);
    }
    for board in boards.iter() {
        match replicas::wait_in_sync(client, guest, board, wait.timeout())? {
            Waited::Complete => {}
            Waited::TimedOut(_) => return Ok(Some(false)),
            Waited::Cancelled(_) => {
                return Err(Code::Cancelled.error(text!(
                    "stopped waiting: {} continues to resync, and `hearth status` shows its progress",
                    client.board_name(board)
                )));
            }
        }
    }
    Ok(Some(true))
}

/// Returns whether the boards have dropped the replica on `from` in time. With the new copy in sync, only a fault that
/// has come between keeps them from that for long.
fn wait_until_dropped(
    client: &mut Client,
    guest: GuestId,
    from: BoardId,
    wait: Wait,
) -> Result<bool> {
    let timeout = wait.timeout().unwrap_or(DISK_WAIT);
    let waited = wait_until(client, Some(timeout), &mut |view| {
        let is_leaving = (view.state.replicas(guest)).is_some_and(|it| it.leaving() == Some(from));
        Vec::from_iter(replicas::move_note(view, guest).filter(|_| is_leaving))
    })?;
    Ok(waited == Waited::Complete)
}

/// Whether the guest has an owner that fills a new copy, or can get a keeper for that.
fn can_resync(view: &ClusterView, guest: GuestId) -> bool {
    view.is_owned(guest) || view.state.is_kept_by_boards(guest)
}

/// A replica that a further board is to get.
pub struct NewReplica {
    guest: GuestId,
    /// The board whose replica it replaces, if any.
    from: Option<BoardId>,
    to: BoardId,
    /// What makes it a replica.
    operation: Box<Operation>,
    volumes: Vec<ReplicaVolume>,
}

struct ReplicaVolume {
    name: VolumeName,
    original: VolumeInfo,
    /// The unused volume of that name on the new board, which is overwritten. Only its own snapshots are listed.
    existing: Option<VolumeInfo>,
}

impl NewReplica {
    fn check(
        client: &mut Client,
        view: &ClusterView,
        guest: GuestId,
        from: Option<BoardId>,
        to: Option<BoardId>,
    ) -> Result<Self> {
        let guest_name = view.guest_name(guest);
        let replicas = replicas::require(view, guest)?;
        if let Some(leaving) = replicas.leaving() {
            return Err(move_in_progress(view, guest, leaving));
        }
        let disks = counted_disks(client, view, &replicas::names_of(&view.state, guest))?;
        let Some(to) = to.or_else(|| best_other_board(view, guest, replicas, &disks)) else {
            return Err(Code::NoSpace.error(text!(
                "no board can take a copy of {guest_name}: each has one already, is offline, has no disk or may not \
                 run that guest (`hearth volume list`)"
            )));
        };
        let new = view.board_name(to);
        if replicas.boards.has(to) {
            return Err(Code::AlreadyExists.error(format!("{new} has a copy already")));
        }
        let operation = match from {
            Some(from) => check_move(view, guest, from, to)?,
            None => {
                let boards = replicas.boards | BoardSet::of(to);
                let operation = Operation::Relocate { guest, boards };
                would_accept(view, &operation).map(|()| operation)?
            }
        };
        let Some(originals) = replica_volumes(view, guest, replicas, from, &disks) else {
            return Err(Code::Unreachable.error(format!(
                "no board that has the volumes of {guest_name} answers, so their sizes are unknown"
            )));
        };
        let disk = disk_of(&disks, to).ok_or_else(|| no_disk(view, to))?;
        let mut volumes = Vec::new();
        for (name, original) in originals {
            let mut existing = disk.volume(&name).cloned();
            if existing
                .as_ref()
                .is_some_and(|it| it.used || !it.ready || it.bytes != original.bytes)
            {
                return Err(Code::AlreadyExists.error(text!(
                    "{new} has another volume {name}: `hearth volume list` shows it, and `hearth \
                     volume remove {name} --board {new}` removes it if it is unused"
                )));
            }
            match &mut existing {
                Some(existing) => {
                    existing
                        .snapshots
                        .retain(|it| original.snapshot(it.id).is_none());
                }
                None => disk.check_copy(&name, &original)?,
            }
            volumes.push(ReplicaVolume {
                name,
                original,
                existing,
            });
        }
        disk.check_total(
            volumes
                .iter()
                .filter(|it| it.existing.is_none())
                .map(|it| &it.original),
        )?;
        Ok(Self {
            guest,
            from,
            to,
            operation: Box::new(operation),
            volumes,
        })
    }

    /// The replica that a running guest needs before it can migrate to `to`, if it needs one.
    pub fn for_migration(
        client: &mut Client,
        view: &ClusterView,
        guest: GuestId,
        to: BoardId,
    ) -> Result<Option<Self>> {
        if view
            .state
            .replicas(guest)
            .is_none_or(|it| it.boards.has(to))
            || !view.is_owned(guest)
        {
            return Ok(None);
        }
        let replica = choose_from(view, guest, None)
            .and_then(|from| Self::check(client, view, guest, Some(from), Some(to)));
        let holders = view.state.with_data(guest);
        let have = if holders.len() == 1 { "has" } else { "have" };
        let context = format!(
            "{} does not have all of the guest's data, which {} {have}, and cannot get a copy",
            view.board_name(to),
            board_names(view, holders)
        );
        replica
            .map(Some)
            .map_err(|error| error.map_message(|why| text!("{context}: {why}")))
    }

    /// A third replica, on `to` or on the board with the most free space. It never overwrites a volume.
    pub fn third(
        client: &mut Client,
        view: &ClusterView,
        guest: GuestId,
        to: Option<BoardId>,
    ) -> Result<Self> {
        let replica = Self::check(client, view, guest, None, to)?;
        if let Some(ReplicaVolume { name, .. }) =
            replica.volumes.iter().find(|it| it.existing.is_some())
        {
            let board = view.board_name(replica.to);
            return Err(Code::AlreadyExists.error(text!(
                "{board} has an unused volume {name}: run `hearth volume remove {name} \
                 --board {board}` first"
            )));
        }
        Ok(replica)
    }

    /// The plan's line for it.
    pub fn step(&self, view: &ClusterView) -> String {
        let instead = self
            .from
            .map(|it| format!(", instead of {}", view.board_name(it)));
        format!(
            "{} gets a copy of the volumes of {}{}",
            view.board_name(self.to),
            view.guest_name(self.guest),
            instead.unwrap_or_default()
        )
    }

    /// The unused volumes on the new board that it overwrites.
    pub fn losses(&self, view: &ClusterView) -> Vec<Loss> {
        let board = view.board_name(self.to);
        self.volumes
            .iter()
            .filter_map(|it| Some(it.existing.as_ref()?.loss(&it.name, &board)))
            .collect()
    }

    /// Announces and [creates](Self::create) the replica. It is not waited for if nobody can resync it yet.
    pub fn add(&self, client: &mut Client, view: &ClusterView, wait: Wait) -> Result<Option<bool>> {
        client.note(self.step(view));
        self.create(client)?;
        match can_resync(view, self.guest) {
            true => wait_for_copies(client, self.guest, BoardSet::of(self.to), wait),
            false => Ok(None),
        }
    }

    /// Creates the volumes and makes them a replica.
    fn create(&self, client: &mut Client) -> Result<()> {
        let (to, view) = (self.to, client.view()?);
        let advice = "The copies are where they were: repeat this command";
        for volume in &self.volumes {
            match &volume.existing {
                // The guest's own former copy only has to catch up.
                Some(it)
                    if it.id == volume.original.id
                        && it.replica != 0
                        && it.snapshots.is_empty() =>
                {
                    continue;
                }
                // Its data until the resync begins, and its snapshots for good, would pass for the guest's.
                Some(_) => remove_when_released(client, &view, &volume.name, to)?,
                None => {}
            }
            create_volume(
                client,
                VolumeSpec::replica(&volume.name, &volume.original),
                &[to],
            )
            .map_err(|error| error.map_message(|why| text!("{why}. {advice}")))?;
        }
        submit(client, (*self.operation).clone()).map(drop)
    }
}

/// A guest's replicated volumes, preferably according to a board other than `from`.
fn replica_volumes(
    view: &ClusterView,
    id: GuestId,
    replicas: &Replicas,
    from: Option<BoardId>,
    disks: &[(BoardId, Disk)],
) -> Option<Vec<(VolumeName, VolumeInfo)>> {
    let mut holders: Vec<_> = disks
        .iter()
        .filter(|it| replicas.boards.has(it.0))
        .collect();
    holders.sort_by_key(|it| Some(it.0) == from);
    let mut all = holders.into_iter().map(|(_, disk)| {
        let volumes = view.state.replicated(id).map(|volume| {
            let mut matching = disk.volumes.iter();
            let found = matching.find(|it| it.id == volume.id)?;
            Some((VolumeName::new(&volume.name)?, found.clone()))
        });
        volumes.collect::<Option<Vec<_>>>()
    });
    all.find_map(|it| it)
}

/// The best board for a copy, among those that may run the guest and have none.
fn best_other_board(
    view: &ClusterView,
    id: GuestId,
    replicas: &Replicas,
    disks: &[(BoardId, Disk)],
) -> Option<BoardId> {
    let allowed = view.state.guest(id)?.settings.allowed;
    let may =
        |board: BoardId| !replicas.boards.has(board) && (allowed.is_empty() || allowed.has(board));
    let others = disks.iter().filter(|it| may(it.0));
    let needed_bytes = replicas.sizes.iter().map(|mib| u64::from(*mib) << 20).sum();
    let candidates = others.map(|(board, disk)| Candidate::new(*board, disk, needed_bytes));
    // Among equals the last board is chosen, since new guests start on the first.
    rank(view, candidates.rev(), BoardSet(0)).first().copied()
}
