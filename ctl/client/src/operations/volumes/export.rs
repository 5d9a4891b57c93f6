//! Writes a volume's contents to a file.

use std::path::PathBuf;

use cluster_proto::ids::{BoardId, Epoch};
use cluster_proto::service::jobs::ExportMode;
use cluster_proto::state::types::Wanted;
use hearth_common::private::PartialFile;
use hearth_pack::Size;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use storage::VolumeName;

use super::disks::{Disk, VolumeCopy, board_ids, disk_of, disks, is_to_run, volume_name};
use super::download::{Dataset, Destination, Download};
use super::repair::{damage_of, first_sound};
use super::source;
use crate::cluster::key_guard::Use;
use crate::operations::boards::damage::Damage;
use crate::operations::guests::stopping::stop_command;
use crate::operations::output_file::replaced_file;
use crate::operations::replicas::fallback::incomplete_boards;
use crate::plan::executor::{self, Effects, Request, impl_plan};
use crate::plan::loss::Loss;
use crate::plan::planned::Planned;
use crate::{Client, ClusterView, Code, Result, Text};

/// Asks to export a snapshot, or a volume that no guest is writing to.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ExportRequest {
    /// The volume's name.
    pub name: String,
    /// The snapshot to export instead of the present contents.
    #[serde(default)]
    pub snapshot: Option<String>,
    /// The raw image to write. It appears only once it is complete.
    pub file: PathBuf,
    /// Replace the file if it exists.
    #[serde(default)]
    pub overwrite: bool,
    /// Write the file even if every copy is damaged.
    #[serde(default)]
    pub salvage: bool,
    /// The boards to read from. The default is any that has the current data.
    #[serde(default)]
    pub boards: Vec<String>,
}

/// A volume that was written to a file.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Exported {
    /// The volume's name.
    pub volume: String,
    /// Its snapshot, if one was read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot: Option<String>,
    /// Its size.
    pub bytes: u64,
    /// The board whose copy was read.
    pub board: String,
    /// The file.
    pub file: PathBuf,
    /// Present if the volume had to be salvaged: where it is known to be damaged.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub damage: Option<Vec<Damage>>,
}

/// Plans an export.
///
/// # Errors
/// The file exists, a guest writes to the volume, or it is unclear which copy is meant.
pub fn plan_export(client: &mut Client, request: &ExportRequest) -> Result<Planned<ExportRequest>> {
    executor::plan(client, request.clone())
}

impl_plan!(Planned<ExportRequest> => Exported);

impl Request for ExportRequest {
    type Found = Export;
    type Output = Exported;

    fn check(&self, client: &mut Client) -> Result<(Effects, Export)> {
        let export = Export::check(client, self)?;
        let size = Size(export.copies[0].bytes);
        let step = text!(
            "write volume {} ({size}) to {}",
            self.name,
            self.file.display()
        );
        let effects = Effects::steps([step].into_iter().chain(export.warning.clone()));
        Ok((effects.losing(export.losses.clone()), export))
    }

    fn run(&self, client: &mut Client, export: Export, _: &Effects) -> Result<Exported> {
        client.notes(&export.warning);
        let write =
            |client: &mut Client, copy| export.write(client, copy, ExportMode::Verified, self);
        if !export.is_incomplete {
            match first_sound(client, &export.name, &export.copies, write)? {
                Ok(exported) => return Ok(exported),
                Err(unreadable) if !self.salvage => return Err(unreadable.error),
                Err(_) => {}
            }
        }
        let (copy, names) = (export.copies[0], std::slice::from_ref(&export.name));
        let mut exported = export.write(client, copy, ExportMode::Salvage, self)?;
        exported.damage = Some(damage_of(client, &export.view, copy.board, names)?);
        Ok(exported)
    }
}

/// The copy of a guest's volume on `board`, if that board reports it as incomplete.
fn incomplete_copy(
    view: &ClusterView,
    name: &VolumeName,
    disks: &[(BoardId, Disk)],
    board: BoardId,
) -> Option<VolumeCopy> {
    let bytes = disk_of(disks, board)?.volume(name)?.bytes;
    let mut users = source::users(view, name, board).into_iter();
    (users.any(|it| incomplete_boards(view, it).has(board))).then_some(VolumeCopy { board, bytes })
}

pub(crate) struct Export {
    view: ClusterView,
    name: VolumeName,
    /// The ID of the snapshot that is read instead of the volume.
    snapshot: Option<u64>,
    /// The copies that may be read; at least one.
    copies: Vec<VolumeCopy>,
    /// The only one is a copy whose resync has not finished, which can only be salvaged.
    is_incomplete: bool,
    losses: Vec<Loss>,
    warning: Option<Text>,
}

impl Export {
    fn check(client: &mut Client, request: &ExportRequest) -> Result<Self> {
        let name = volume_name(&request.name)?;
        client.permit_volume(&request.name, Use::Copy)?;
        let losses = replaced_file(&request.file, request.overwrite)?;
        let view = client.view()?;
        let named = board_ids(client, &request.boards)?;
        let disks = disks(client, &view, &[])?;
        if let Some(snapshot) = &request.snapshot {
            let found = source::choose_snapshot(&view, &name, snapshot, &disks, &named)?;
            return Ok(Self {
                view,
                name,
                snapshot: Some(found.id),
                copies: found.copies,
                is_incomplete: false,
                losses,
                warning: None,
            });
        }
        if let (true, &[board]) = (request.salvage, &named[..])
            && let Some(copy) = incomplete_copy(&view, &name, &disks, board)
        {
            let warning = text!(
                "the copy on {} is incomplete, so any part of the file may be missing or out of date",
                view.board_name(board)
            );
            return Ok(Self {
                view,
                name,
                snapshot: None,
                copies: vec![copy],
                is_incomplete: true,
                losses,
                warning: Some(warning),
            });
        }
        let mut warning = None;
        let copies = source::choose(&view, &name, &disks, &named, |it| warning = Some(it.into()))?;
        let writer = copies
            .iter()
            .flat_map(|it| source::users(&view, &name, it.board))
            .find(|it| is_to_run(&view, *it));
        let Some(id) = writer else {
            return Ok(Self {
                view,
                name,
                snapshot: None,
                copies,
                is_incomplete: false,
                losses,
                warning,
            });
        };
        let guest = view.guest_name(id);
        let is_stopping = view
            .state
            .guest(id)
            .is_some_and(|it| it.wanted == Wanted::Stopped);
        Err(Code::Conflict.error(match (is_stopping, request.salvage) {
            (true, _) => text!(
                "{guest} has not stopped yet: `hearth guest stop {guest} --wait` waits for that"
            ),
            (false, true) => text!(
                "{guest} runs, and writes to it: run {} first",
                stop_command(&view.state, id)
            ),
            (false, false) => text!(
                "{guest} runs, and writes to it: `hearth volume snapshot {name} {name}-copy` \
                 takes a snapshot, which can be exported. For the volume itself, run {} first",
                stop_command(&view.state, id)
            ),
        }))
    }

    /// A value that changes whenever a guest that has the volume is started.
    fn starts(&self, view: &ClusterView) -> Vec<(Epoch, bool)> {
        let users = self
            .copies
            .iter()
            .flat_map(|it| source::users(view, &self.name, it.board));
        users
            .map(|it| (view.state.run_epoch(it), is_to_run(view, it)))
            .collect()
    }

    fn write(
        &self,
        client: &mut Client,
        copy: VolumeCopy,
        mode: ExportMode,
        request: &ExportRequest,
    ) -> Result<Exported> {
        let mut partial = PartialFile::create(&request.file)?;
        let (file, temporary) = partial.file()?;
        let to = Destination {
            file,
            path: temporary,
            offset: 0,
        };
        let download = Download {
            name: &self.name,
            copy,
            dataset: self.snapshot.map_or(Dataset::Volume, Dataset::Snapshot),
            base: None,
            mode,
        };
        download.run(client, Some(&to))?;
        if self.snapshot.is_none() && self.starts(&client.view()?) != self.starts(&self.view) {
            return Err(Code::Conflict.error(
                "its guest was started meanwhile, so the data may be inconsistent and no \
                 file was written: export it again",
            ));
        }
        partial.finish()?;
        Ok(Exported {
            volume: self.name.to_string(),
            bytes: copy.bytes,
            board: self.view.board_name(copy.board),
            file: request.file.clone(),
            snapshot: request.snapshot.clone(),
            damage: None,
        })
    }
}
