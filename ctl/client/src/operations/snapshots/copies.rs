//! A guest's volumes on the boards' disks, and which of their copies are current.

use std::collections::BTreeSet;

use cluster_proto::ids::{BoardId, BoardSet, GuestId};
pub use cluster_proto::replication::pool::BACKUP_PREFIX;

/// Names the snapshots that a restore in place makes. Like a backup's, they hold nothing that exists only here, so a
/// full pool or a later backup may delete them.
pub const RESTORE_PREFIX: &str = "auto-backup-restore";
use cluster_proto::replication::pool::DIVERGED_PREFIX;
use cluster_proto::service::jobs::VolumeNames;
use cluster_proto::state::types::{Phase, Volume, VolumeKind};
use storage::VolumeName;
use storage::dataset_info::MAX_SNAPSHOTS;

use crate::cluster::words::listed;
use crate::operations::guests::stopping::stop_command;
use crate::operations::replicas::fallback::incomplete_boards;
use crate::operations::replicas::{
    awaits_keeper, board_names, boards_of, undecided, view_when_verified,
};
use crate::operations::volumes::disks::{disk_of, disks, is_to_run, no_disk};
use crate::operations::volumes::task::wire_name;
use crate::operations::volumes::{Disk, SnapshotInfo, VolumeInfo, source};
use crate::plan::executor::refusal;
use crate::{Client, ClusterView, Code, Error, Result};

/// The volumes that a guest writes to, as the boards list them.
pub struct GuestVolumes {
    /// The view in which the boards were asked.
    pub view: ClusterView,
    /// The guest.
    pub guest: GuestId,
    /// The guest's name.
    pub name: String,
    /// Its volumes, except read-only ones that other guests have too.
    pub volumes: Vec<VolumeName>,
    /// The boards that should have a copy.
    pub boards: BoardSet,
    /// The disks of those that answer.
    pub disks: Vec<(BoardId, Disk)>,
}

/// The copies that have a guest's current data.
#[derive(Clone, Copy)]
pub struct CurrentCopies {
    /// The board that runs the guest, or else the best one to start it on.
    pub primary: BoardId,
    /// The boards that get a job. For a running guest that is its owner, which passes it on; for a stopped one, all
    /// whose copies provably equal the primary's.
    pub targets: BoardSet,
    /// The other boards on which a stopped guest might start. Their copies may differ in unflushed writes.
    pub unproven: BoardSet,
}

/// The volumes that a guest's snapshots cover: all that persist, except read-only ones that another guest has too.
pub fn own_volumes(view: &ClusterView, guest: GuestId) -> Vec<VolumeName> {
    let all = view.state.volumes();
    let is_shared = |volume: &Volume| {
        let is_others = |it: &&Volume| it.guest != guest;
        let mut others = view.state.all_volumes().filter(is_others);
        others.any(|it| {
            it.kind == VolumeKind::Local && it.name == volume.name && it.board == volume.board
        })
    };
    let own =
        all.filter(|it| it.guest == guest && it.is_stored() && !(it.read_only && is_shared(it)));
    let mut names: Vec<_> = own.filter_map(|it| VolumeName::new(&it.name)).collect();
    // Two disks may read one volume.
    let mut seen = BTreeSet::new();
    names.retain(|it| seen.insert(it.as_str().to_owned()));
    names
}

impl GuestVolumes {
    /// Asks the boards for the volumes of the guest of that name.
    pub fn query(client: &mut Client, name: &str) -> Result<Self> {
        let mut view = client.view()?;
        let guest = view.guest_named(name)?;
        // An operator's choice and copies that were never used need no verification.
        let is_doubtful = view
            .state
            .replicas(guest)
            .is_some_and(|it| it.generation != 0 && !it.forced);
        if is_doubtful && awaits_keeper(&view, guest) {
            view = view_when_verified(client, guest)?;
        }
        let volumes = own_volumes(&view, guest);
        let boards = boards_of(&view.state, guest);
        let disks = match volumes.is_empty() {
            true => Vec::new(),
            false => disks(client, &view, &Vec::from_iter(boards.iter()))?,
        };
        Ok(Self {
            view,
            guest,
            name: name.into(),
            volumes,
            boards,
            disks,
        })
    }

    /// The names of its volumes, as a job has them.
    pub fn wire_names(&self) -> VolumeNames {
        self.volumes.iter().map(wire_name).collect()
    }

    /// The names of these boards.
    pub fn board_list(&self, boards: BoardSet) -> Vec<String> {
        boards.iter().map(|it| self.view.board_name(it)).collect()
    }

    /// A board's disk. It fails if the board has not answered.
    pub fn disk(&self, board: BoardId) -> Result<&Disk> {
        disk_of(&self.disks, board).ok_or_else(|| no_disk(&self.view, board))
    }

    /// Those of the volumes that `board` has.
    pub fn on(&self, board: BoardId) -> impl Iterator<Item = &VolumeInfo> {
        let disk = disk_of(&self.disks, board);
        self.volumes.iter().filter_map(move |it| disk?.volume(it))
    }

    /// The snapshots of all copies. Each appears once for every volume and board.
    pub fn snapshots(&self) -> impl Iterator<Item = &SnapshotInfo> {
        self.disks
            .iter()
            .flat_map(|it| it.1.snapshots(&self.volumes))
    }

    /// The boards that have a snapshot of every volume that has it anywhere.
    pub fn holders(&self, id: u64) -> BoardSet {
        let count = |board| {
            self.on(board)
                .filter(|it| it.snapshot(id).is_some())
                .count()
        };
        let most = self.boards.iter().map(count).max().filter(|it| *it > 0);
        self.boards
            .iter()
            .filter(|it| Some(count(*it)) == most)
            .collect()
    }

    /// The boards that should have a copy, and whose disks are unknown.
    pub fn silent(&self) -> BoardSet {
        self.boards - self.disks.iter().map(|it| it.0).collect::<BoardSet>()
    }

    /// Whether a board has a snapshot of that name.
    pub fn has_snapshot(&self, board: BoardId, name: &str) -> bool {
        self.on(board)
            .flat_map(|it| &it.snapshots)
            .any(|it| it.name == name)
    }

    /// Looks a snapshot up on `board`.
    pub fn find(&self, board: BoardId, name: &str) -> Result<SnapshotInfo> {
        let mut named = self
            .disk(board)?
            .snapshots(&self.volumes)
            .filter(|it| it.name == name);
        let first = named.next().ok_or_else(|| self.no_snapshot(name))?;
        // Volumes bring their snapshots along when they pass from one guest to another.
        if named.any(|it| it.id != first.id) {
            let why = format!(
                "the volumes of {} have different snapshots called {name}, which were not taken together",
                self.name
            );
            return Err(refusal(Code::Conflict, why));
        }
        if !self.holders(first.id).has(board) {
            return Err(self.no_snapshot(name));
        }
        Ok(first.clone())
    }

    /// The error for a snapshot that the current copy lacks.
    pub fn no_snapshot(&self, name: &str) -> Error {
        let guest = &self.name;
        if let Some(elsewhere) = self.snapshots().find(|it| it.name == name) {
            return Code::Conflict.error(text!(
                "snapshot {name} of {guest} is only on {}, and not on the copy that counts: see `hearth why {guest}`",
                board_names(&self.view, self.holders(elsewhere.id))
            ));
        }
        let mut names: Vec<_> = self.snapshots().map(|it| it.name.clone()).collect();
        names.sort();
        names.dedup();
        let others = if names.is_empty() {
            "none".into()
        } else {
            listed(&names, "and")
        };
        Code::NotFound.error(format!("{guest} has no snapshot {name}; it has {others}"))
    }

    /// The first of `STEM-1`, `STEM-2` and so on that no copy has.
    pub fn unused_name(&self, stem: &str) -> VolumeName {
        (1..)
            .filter_map(|number| VolumeName::new(&format!("{stem}-{number}")))
            .find(|name| self.snapshots().all(|it| it.name != name.as_str()))
            .expect("a volume has few snapshots")
    }

    /// Checks that the copy on `board` can get a snapshot of that name, and that no other copy has one.
    pub fn check_new_snapshot(&self, board: BoardId, name: &VolumeName) -> Result<()> {
        let guest = &self.name;
        if name.as_str().starts_with(DIVERGED_PREFIX) {
            return Err(Code::InvalidRequest.error(format!(
                "only boards name snapshots `{DIVERGED_PREFIX}…`, to report lost writes: choose another name"
            )));
        }
        if name.as_str().starts_with(BACKUP_PREFIX) {
            return Err(Code::InvalidRequest.error(format!(
                "backups name their snapshots `{BACKUP_PREFIX}…`, and delete them: choose another name"
            )));
        }
        if self.snapshots().any(|it| it.name == name.as_str()) {
            return Err(Code::AlreadyExists.error(text!(
                "{guest} has a snapshot {name} already: choose another name, or delete it first (`hearth guest \
                 snapshot {guest} {name} --delete`)"
            )));
        }
        self.check_snapshot_count(board)
    }

    /// Checks that the copy on `board` can get one more snapshot.
    pub fn check_snapshot_count(&self, board: BoardId) -> Result<()> {
        self.check_room_for_snapshots(board, 1)
    }

    /// The same for `count` more.
    pub fn check_room_for_snapshots(&self, board: BoardId, count: usize) -> Result<()> {
        let (guest, present) = (
            &self.name,
            self.on(board)
                .map(|it| it.snapshots.len())
                .max()
                .unwrap_or(0),
        );
        let (more, delete) = match count {
            1 => ("another".into(), "one".into()),
            _ => (
                format!("{count} more"),
                (present + count).saturating_sub(MAX_SNAPSHOTS).to_string(),
            ),
        };
        if present + count > MAX_SNAPSHOTS {
            return Err(Code::NoSpace.error(text!(
                "{guest} has {present} snapshots, and this takes {more}: delete {delete} first (`hearth guest \
                 snapshot {guest} --list`)"
            )));
        }
        Ok(())
    }

    /// The board that runs the guest, or `None` if it is stopped. Anything in between is an error.
    pub fn steady_owner(&self) -> Result<Option<BoardId>> {
        self.view.refuse_if_waiting(self.guest)?;
        let running = self
            .view
            .state
            .guest(self.guest)
            .filter(|it| it.phase == Phase::Running);
        if running.is_none() && is_to_run(&self.view, self.guest) {
            return Err(Code::Busy.error(text!(
                "{0} is neither running nor stopped (see `hearth why {0}`): try again, or stop it first ({1})",
                self.name,
                stop_command(&self.view.state, self.guest)
            )));
        }
        Ok(running.map(|it| it.owner))
    }

    /// Finds the current copies. All disks that answer must have pools, or a failover could lose the snapshots.
    ///
    /// If only some current copies have the snapshot that is `needed`, the primary is one of those.
    pub fn current(&self, needed: Option<&str>) -> Result<CurrentCopies> {
        if self.volumes.is_empty() {
            return Err(Code::Conflict.error(text!(
                "{0} has no volume that it writes to; `hearth guest save {0}` keeps its memory and image-backed disks",
                self.name
            )));
        }

        let owner = self.view.owner(self.guest);
        let lacks = |board| needed.is_some_and(|name| !self.has_snapshot(board, name));
        let primary = match owner {
            Some(owner) if !lacks(owner) => owner,
            _ => self.best_copy(lacks)?,
        };
        let disk = self.disk(primary)?;
        if let Some(missing) = self.volumes.iter().find(|it| disk.volume(it).is_none()) {
            return Err(Code::NotFound.error(format!("{} has no volume {missing}", disk.board)));
        }
        let mut current = CurrentCopies {
            primary,
            targets: BoardSet::of(primary),
            unproven: BoardSet(0),
        };
        if let (None, Some(set)) = (owner, self.view.state.replicas(self.guest)) {
            let versions = |board| self.on(board).map(|it| (it.version, it.bytes));
            if self.on(primary).all(|it| it.version != 0) {
                current.targets = self
                    .boards
                    .iter()
                    .filter(|it| versions(*it).eq(versions(primary)))
                    .collect();
            }
            // A board takes no snapshot of an incomplete copy, even if its bytes are equal so far.
            let incomplete = incomplete_boards(&self.view, self.guest).without(primary);
            current.targets = current.targets - incomplete;
            current.unproven = set.members() - current.targets;
        }
        Ok(current)
    }

    /// A copy that answers, if others do not and the guest has never run. The absent disks have the last word on that,
    /// so this copy may be read, but must not be made the one that counts.
    pub fn unused_copy(&self) -> Option<CurrentCopies> {
        let set = self.view.state.replicas(self.guest)?;
        let mut all = self.boards.iter().flat_map(|it| self.on(it));
        let is_unused = set.generation == 0 && !set.forced && all.all(|it| it.replica == 0);
        let incomplete = incomplete_boards(&self.view, self.guest);
        let is_complete =
            |board: &BoardId| self.on(*board).filter(|it| it.ready).count() == self.volumes.len();
        let primary = self
            .boards
            .iter()
            .filter(is_complete)
            .filter(|it| !incomplete.has(*it))
            .min_by_key(|it| *it != set.first)?;
        (is_unused && !self.view.is_owned(self.guest) && !self.silent().is_empty()).then(|| {
            CurrentCopies {
                primary,
                targets: BoardSet::of(primary),
                unproven: self.boards - BoardSet::of(primary),
            }
        })
    }

    /// The best of the boards that have the guest's current data.
    fn best_copy(&self, is_worse: impl Fn(BoardId) -> bool) -> Result<BoardId> {
        let mut boards = self.boards;
        for name in &self.volumes {
            let copies =
                source::choose(&self.view, name, &self.disks, &[], drop).unwrap_or_default();
            boards = boards & copies.iter().map(|it| it.board).collect::<BoardSet>();
        }
        let last_owner = self.view.state.guest(self.guest).map(|it| it.owner);
        let best = boards
            .iter()
            .min_by_key(|it| (is_worse(*it), Some(*it) != last_owner));
        best.ok_or_else(|| match self.silent().iter().next() {
            Some(board) => no_disk(&self.view, board),
            None => self.undecided(),
        })
    }

    /// Checks that the primary copy may be declared the one that counts. A board that has restarted may have been
    /// given an old SD card, which only starting the guest would reveal.
    pub fn check_forceable(&self, current: CurrentCopies) -> Result<()> {
        match current.unproven.is_empty()
            || self.view.state.in_sync(self.guest).has(current.primary)
        {
            true => Ok(()),
            false => Err(self.undecided()),
        }
    }

    fn undecided(&self) -> Error {
        if self.view.state.is_kept_by_boards(self.guest) {
            let why = undecided(&self.view, self.guest);
            return Code::Conflict.error(text!("guest {}: {why}", self.name));
        }
        Code::Conflict.error(text!(
            "no copy of the volumes of {0} is known to be the newest: start {0} once, or choose a copy with `hearth \
             volume force`",
            self.name
        ))
    }
}
