//! Sends a backup's volumes to the boards, beside those of the same names if there are any.

use cluster_proto::ids::BoardId;
use cluster_proto::service::jobs::{ImportTarget, Origin};
use hearth_client::toolkit::transfers::{Import, ImportMode};
use hearth_client::toolkit::volumes::{
    NewCopies, clean_up, disks, exchange, mib, run_when_released,
};
use hearth_client::volumes::Disk;
use hearth_client::{Client, ClusterView, Code, Result};
use storage::VolumeName;

use super::blueprint::PlannedVolume;
use super::placement::Capacity;
use crate::stored::Stored;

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

/// The volumes that a restore has created or begun, and removes if it fails.
#[derive(Default)]
pub struct Imported(Vec<(VolumeName, BoardId)>);

impl Imported {
    /// Creates a volume under its final or staging name.
    pub fn import(
        &mut self,
        client: &mut Client,
        stored: &Stored,
        transfer: &Transfer,
    ) -> Result<()> {
        let Transfer { volume, boards, .. } = transfer;
        let displaces = transfer.displaces.as_ref();
        let name = displaces.map_or(&volume.name, |it| &it.staged_as);
        // Hours may have passed since the plan, and what somebody has given that name meanwhile is not ours to remove.
        let view = client.view()?;
        for (_, disk) in disks(client, &view, boards)? {
            disk.check_creatable(name, 0)?;
        }
        let board_set = boards.iter().copied().collect();
        let volume_id = NewCopies::prepare(client, &view, (name, None), board_set)?.id;
        let image = || stored.disk_image(&volume.stored);
        let (mib, is_thin) = (mib(volume.stored.bytes)?, volume.is_thin);
        let result = match (&volume.difference, &transfer.base) {
            (Some(difference), _) => boards
                .iter()
                .try_for_each(|it| difference.send(client, *it, (name, volume_id), None)),
            (None, base) => Import {
                name,
                mib,
                target: ImportTarget::Volume { volume_id, is_thin },
                image: &mut image()?,
                mode: base.clone().map_or(ImportMode::Whole, ImportMode::Over),
            }
            .run(client, &view, boards),
        };
        if !matches!(&result, Err(error) if error.code == Code::AlreadyExists) {
            self.0.extend(boards.iter().map(|it| (name.clone(), *it)));
        }
        result
    }

    /// Removes them. A cancellation stays in effect.
    pub fn remove(self, client: &mut Client, view: &ClusterView) {
        for (name, board) in self.0 {
            client.uncancellable(|client| clean_up(client, view, &[name], board));
        }
    }
}
