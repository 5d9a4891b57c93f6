//! Sends a backup's volumes to the boards, beside those of the same names if there are any.

use cluster_proto::ids::BoardId;
use cluster_proto::service::jobs::{ImportTarget, Origin};
use cluster_proto::state::types::Manager;
use hearth_client::toolkit::transfers::{Import, ImportMode};
use hearth_client::toolkit::volumes::{
    NewCopies, clean_up, disks, exchange, mib, run_when_released,
};
use hearth_client::volumes::Disk;
use hearth_client::{Client, ClusterView, Code, Error, Result};
use storage::VolumeName;

use super::blueprint::PlannedVolume;
use super::placement::{Capacity, is_unfinished};

/// A volume is called `NAME-restoring-1` until it takes the place of another.
const STAGING_SUFFIX: &str = "restoring";

/// The name under which a volume is restored, unless that is taken.
pub fn first_staging_name(volume: &VolumeName) -> VolumeName {
    Disk::default().unused_name(volume, STAGING_SUFFIX, &[])
}

/// A volume on its way to some boards.
pub struct Transfer {
    pub volume: PlannedVolume,
    pub boards: Vec<BoardId>,
    /// Set if these boards have a volume of that name.
    pub displaces: Option<Displaced>,
    /// What it shares its equal chunks with.
    pub base: Option<Origin>,
}

impl Transfer {
    /// The name under which it arrives.
    pub fn name(&self) -> &VolumeName {
        self.displaces
            .as_ref()
            .map_or(&self.volume.name, |it| &it.staged_as)
    }
}

/// The names that it takes to put a restored volume in the place of another.
pub struct Displaced {
    /// That of the restored volume until all have arrived.
    pub staged_as: VolumeName,
    /// That of the other volume afterwards.
    pub kept_as: VolumeName,
}

impl Displaced {
    /// Two names that none of the boards has, and that are added to those `taken`.
    pub fn new(name: &VolumeName, capacity: &Capacity, taken: &mut Vec<VolumeName>) -> Self {
        let all = capacity.disks.iter().flat_map(|it| &it.1.volumes);
        taken.extend(all.filter_map(|it| VolumeName::new(&it.name)));
        let [staged_as, kept_as] = [STAGING_SUFFIX, "before"].map(|suffix| {
            let unused = Disk::default().unused_name(name, suffix, taken);
            taken.push(unused.clone());
            unused
        });
        Self { staged_as, kept_as }
    }

    /// Gives the staged volume the name `name`. The snapshots stay with that name.
    pub fn exchange(
        &self,
        client: &mut Client,
        view: &ClusterView,
        name: &VolumeName,
        board: BoardId,
    ) -> Result<()> {
        let task = exchange(name, &self.staged_as, &self.kept_as);
        client.uncancellable(|client| run_when_released(client, view, board, &task))
    }
}

/// The volumes that a restore has created or begun.
#[derive(Default)]
pub struct Imported(Vec<(VolumeName, BoardId)>);

impl Imported {
    /// Creates a volume under its final or staging name, and continues what an interrupted restore has begun.
    pub fn import(&mut self, client: &mut Client, transfer: &Transfer) -> Result<()> {
        let volume = &transfer.volume;
        let name = transfer.name();
        let (view, mut boards, mut is_begun) = (client.view()?, transfer.boards.clone(), false);
        for (board, disk) in disks(client, &view, &transfer.boards)? {
            if disk
                .volume(name)
                .is_some_and(|it| volume.has_arrived_as(it))
            {
                client.note(format!(
                    "{} has volume {} from an interrupted restore",
                    disk.board, volume.name
                ));
                self.0.push((name.clone(), board));
                boards.retain(|it| *it != board);
                continue;
            }
            // Hours may have passed since the plan, and what somebody has given that name meanwhile is not ours to
            // remove.
            // The board refuses to take over an import that is still running.
            match disk.any_volume(name).is_some_and(is_unfinished) {
                true => is_begun = true,
                false => disk.check_creatable(name, 0)?,
            }
            is_begun |= disk.interrupted.iter().any(|it| it.name == name.as_str());
        }
        if boards.is_empty() {
            return Ok(());
        }
        // A trial's guest exists already, and expects its volumes under IDs of its own.
        let is_expected = view
            .state
            .volumes()
            .any(|it| it.name == name.as_str() && view.state.manager(it.guest) == Manager::Trial);
        let id = (!is_expected).then(|| volume.arrival_id());
        let volume_id =
            NewCopies::prepare(client, &view, (name, id), boards.iter().copied().collect())?.id;
        let (mib, is_thin) = (mib(volume.stored.bytes)?, volume.is_thin);
        let result = match &volume.difference {
            Some(difference) => boards
                .iter()
                .try_for_each(|it| difference.send(client, *it, (name, volume_id), None)),
            None => volume
                .source
                .with_image(is_begun && transfer.base.is_none(), |image| {
                    let import = Import {
                        name,
                        mib,
                        target: ImportTarget::Volume { volume_id, is_thin },
                        image,
                        mode: ImportMode::Identified(volume.stored.digest(), transfer.base.clone()),
                    };
                    import.run(client, &view, &boards)
                }),
        };
        // These say that the dataset is somebody else's.
        if !result
            .as_ref()
            .is_err_and(|it| matches!(it.code, Code::AlreadyExists | Code::Conflict))
        {
            self.0.extend(boards.iter().map(|it| (name.clone(), *it)));
        }
        result
    }

    /// Removes them after `error`, unless repeating the restore may get past that. Adds which it is to the error.
    pub fn keep_or_remove(self, client: &mut Client, view: &ClusterView, error: Error) -> Error {
        use Code::{Busy, Cancelled, NoLeader, Timeout, Transport, Unreachable};
        if !matches!(
            error.code,
            Busy | Cancelled | NoLeader | Timeout | Transport | Unreachable
        ) {
            for (name, board) in self.0 {
                client.uncancellable(|client| clean_up(client, view, &[name], board));
            }
            return error;
        }
        if self.0.is_empty() {
            return error;
        }
        let error = if error.code == Cancelled {
            Cancelled.error("cancelled")
        } else {
            error
        };
        error.map_message(|why| {
            text!(
                "{why}. The boards keep what has arrived, and repeating the restore continues from there. To give it \
                 up, remove the volumes that `hearth volume list` shows as foreign or interrupted"
            )
        })
    }
}
