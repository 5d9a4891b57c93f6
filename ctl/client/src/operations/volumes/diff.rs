//! Reads what differs between two snapshots of a volume, for incremental backups.

use std::path::PathBuf;

use cluster_proto::service::jobs::ExportMode;
use hearth_common::private::PartialFile;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use storage::VolumeName;

use super::disks::{VolumeCopy, board_ids, disks, volume_name};
use super::download::{ChangedRange, Dataset, Destination, Download};
use super::repair::first_sound;
use super::source::choose_snapshot;
use crate::base::ids::hex;
use crate::operations::output_file::replaced_file;
use crate::plan::executor::{self, Effects, Request, impl_plan};
use crate::plan::loss::Loss;
use crate::plan::planned::Planned;
use crate::{Client, Code, Result};

/// Asks for the difference of two snapshots. They need not descend from each other, and the guest may be running.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DiffRequest {
    /// The volume's name.
    pub name: String,
    /// The snapshot that the reader has.
    pub from: String,
    /// The snapshot that the reader wants.
    pub to: String,
    /// A sparse file for the data. It is as large as `to`, and holds its bytes in the changed ranges.
    #[serde(default)]
    pub file: Option<PathBuf>,
    /// Replace the file if it exists.
    #[serde(default)]
    pub overwrite: bool,
    /// The boards to read from. The default is any that has both snapshots.
    #[serde(default)]
    pub boards: Vec<String>,
}

/// What turns one snapshot into another: resize it to `bytes`, and overwrite the `ranges`.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct Difference {
    /// The volume's name.
    pub volume: String,
    /// The first snapshot's name.
    pub from: String,
    /// Its ID. A name can be used again, so a backup must compare this with the ID of what it has.
    #[serde(with = "hex")]
    #[schemars(with = "String")]
    pub from_id: u64,
    /// The second snapshot's name.
    pub to: String,
    /// Its ID.
    #[serde(with = "hex")]
    #[schemars(with = "String")]
    pub to_id: u64,
    /// Its size.
    pub bytes: u64,
    /// The total length of the ranges.
    pub changed_bytes: u64,
    /// Where the snapshots may differ, in order.
    pub ranges: Vec<ChangedRange>,
}

/// Plans to read a difference.
///
/// # Errors
/// The file exists, or no board that answers has both snapshots.
pub fn plan_diff(client: &mut Client, request: &DiffRequest) -> Result<Planned<DiffRequest>> {
    executor::plan(client, request.clone())
}

impl_plan!(Planned<DiffRequest> => Difference);

impl Request for DiffRequest {
    type Found = Diff;
    type Output = Difference;

    fn check(&self, client: &mut Client) -> Result<(Effects, Diff)> {
        let (diff, Self { name, from, to, .. }) = (Diff::check(client, self)?, self);
        let step = format!("compare the snapshots {from} and {to} of volume {name}");
        Ok((Effects::step(step).losing(diff.losses.clone()), diff))
    }

    fn run(&self, client: &mut Client, diff: Diff, _: &Effects) -> Result<Difference> {
        let read = |client: &mut Client, copy| diff.read(client, copy, self);
        let ranges = first_sound(client, &diff.name, &diff.copies, read)?.map_err(|it| it.error)?;
        Ok(Difference {
            volume: self.name.clone(),
            from: self.from.clone(),
            from_id: diff.from_id,
            to: self.to.clone(),
            to_id: diff.to_id,
            bytes: diff.copies[0].bytes,
            changed_bytes: ranges.iter().map(|it| it.bytes).sum(),
            ranges,
        })
    }
}

pub(crate) struct Diff {
    name: VolumeName,
    from_id: u64,
    to_id: u64,
    /// The boards with both snapshots; at least one.
    copies: Vec<VolumeCopy>,
    losses: Vec<Loss>,
}

impl Diff {
    fn check(client: &mut Client, request: &DiffRequest) -> Result<Self> {
        let name = volume_name(&request.name)?;
        let losses = match &request.file {
            Some(file) => replaced_file(file, request.overwrite)?,
            None => Vec::new(),
        };
        let (view, named) = (client.view()?, board_ids(client, &request.boards)?);
        let disks = disks(client, &view, &[])?;
        let from = choose_snapshot(&view, &name, &request.from, &disks, &named)?;
        let mut to = choose_snapshot(&view, &name, &request.to, &disks, &named)?;
        to.copies
            .retain(|copy| from.copies.iter().any(|it| it.board == copy.board));
        if to.copies.is_empty() {
            return Err(Code::NotFound.error(text!(
                "no board that answers has both snapshots: see `hearth volume list`"
            )));
        }
        Ok(Self {
            name,
            from_id: from.id,
            to_id: to.id,
            copies: to.copies,
            losses,
        })
    }

    fn read(
        &self,
        client: &mut Client,
        copy: VolumeCopy,
        request: &DiffRequest,
    ) -> Result<Vec<ChangedRange>> {
        let download = |mode| Download {
            name: &self.name,
            copy,
            dataset: Dataset::Snapshot(self.to_id),
            base: Some(self.from_id),
            mode,
        };
        let Some(path) = &request.file else {
            return download(ExportMode::Ranges).run(client, None);
        };
        let mut partial = PartialFile::create(path)?;
        let (file, path) = partial.file()?;
        let ranges = download(ExportMode::Verified).run(
            client,
            Some(&Destination {
                file,
                path,
                offset: 0,
            }),
        )?;
        partial.finish()?;
        Ok(ranges)
    }
}
