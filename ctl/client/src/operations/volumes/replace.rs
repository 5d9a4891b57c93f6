//! Replaces the contents of an unused volume with an image.
//!
//! The image is uploaded under another name. Only when every board has all of it does each exchange the two volumes,
//! which is atomic, and remove the old one. So whatever interrupts the import, each board has a whole volume.

use std::path::PathBuf;

use cluster_proto::ids::{BoardId, BoardSet};
use cluster_proto::state::types::VolumeFate;
use hearth_pack::{DiskImage, ImageSource, Size};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use storage::VolumeName;

use super::cleanup::clean_up;
use super::create::{Contents, VolumeChanged, VolumeSpec, create_volume};
use super::disks::{Disk, VolumeInfo, board_ids, disk_of, disks, no_disk, volume_name};
use super::identity::record;
use super::import::thin_bytes;
use super::remove::{Removal, UnusedCopy, boards_of};
use super::task::{exchange, run_task};
use crate::cluster::key_guard::Use;
use crate::plan::executor::{self, Effects, Request, authorize, impl_plan};
use crate::plan::loss::Loss;
use crate::plan::planned::Planned;
use crate::{Client, Code, Error, Result};

/// The new contents are called `NAME-importing-1` until the exchange, and the old ones `NAME-before-1` after it.
const STAGING_SUFFIX: &str = "importing";
const FORMER_SUFFIX: &str = "before";

/// Asks to replace the contents of a volume that no guest has. It keeps its size and its snapshots.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ImportRequest {
    /// The volume's name.
    pub name: String,
    /// A disk image.
    pub image: PathBuf,
    /// Take the file byte for byte, whatever its format seems to be.
    #[serde(default)]
    pub raw: bool,
    /// The boards whose copies are replaced. The default is all that have one.
    #[serde(default)]
    pub boards: Vec<String>,
}

/// Plans the import of an image.
///
/// # Errors
/// The volume does not exist or belongs to a guest, the image cannot be read or is too large, or a board has no space
/// for the new contents beside the old.
pub fn plan_import(client: &mut Client, request: &ImportRequest) -> Result<Planned<ImportRequest>> {
    let plan = executor::plan(client, request.clone())?;
    // A wrong download should be noticed before the old contents are given up.
    client.notes(client.open_image(&request.source(), None)?.note());
    Ok(plan)
}

impl_plan!(Planned<ImportRequest> => VolumeChanged);

impl Request for ImportRequest {
    type Found = Replacement;
    type Output = VolumeChanged;

    fn check(&self, client: &mut Client) -> Result<(Effects, Replacement)> {
        client.permit_volume(&self.name, Use::Copy)?;
        let replacement = Replacement::check(client, self)?;
        let step = format!("fill volume {} from {}", self.name, self.image.display());
        let effects = Effects::step(step).losing(losses(&replacement.old));
        Ok((effects, replacement))
    }

    fn run(
        &self,
        client: &mut Client,
        found: Replacement,
        approved: &Effects,
    ) -> Result<VolumeChanged> {
        let old = &found.old;
        client.notes(old.absent_note(&self.boards));
        let uploaded = found.upload(client, self).and_then(|()| {
            // The upload may have taken hours, in which somebody could give the volume to a guest or change it.
            let now = found.recheck(client)?;
            authorize(client, &approved.losses, &now)
        });
        if let Err(error) = uploaded {
            client.uncancellable(|client| found.discard_upload(client, &error));
            return Err(
                error.map_message(|why| text!("{why}. Volume {} keeps its old contents", old.name))
            );
        }
        client.uncancellable(|client| found.exchange(client))?;
        Ok(old.answer(old.copies.iter().map(|it| it.volume.bytes).min()))
    }
}

impl ImportRequest {
    fn source(&self) -> ImageSource {
        ImageSource::file(&self.image, self.raw)
    }
}

/// The loss of the copies' contents. Snapshots belong to the volume's name, and stay.
fn losses(old: &Removal) -> Vec<Loss> {
    let loss = |copy: &UnusedCopy| {
        let contents = VolumeInfo {
            snapshots: Vec::new(),
            ..copy.volume.clone()
        };
        contents.loss(&old.name, &old.view.board_name(copy.board))
    };
    old.copies.iter().map(loss).collect()
}

/// An import that has passed all checks.
pub(crate) struct Replacement {
    old: Removal,
    staged_as: VolumeName,
    former_as: VolumeName,
}

impl Replacement {
    fn check(client: &mut Client, request: &ImportRequest) -> Result<Self> {
        let (name, named) = (
            volume_name(&request.name)?,
            board_ids(client, &request.boards)?,
        );
        let old = Removal::check(client, name, &named)?;
        let disks = disks(client, &old.view, &boards_of(&old.copies))?;
        // An interrupted upload does not take its name, so a repeated import continues it.
        let volumes = disks.iter().flat_map(|it| &it.1.volumes);
        let taken = Vec::from_iter(volumes.filter_map(|it| VolumeName::new(&it.name)));
        let [staged_as, former_as] = [STAGING_SUFFIX, FORMER_SUFFIX]
            .map(|it| Disk::default().unused_name(&old.name, it, &taken));
        let smallest = old
            .copies
            .iter()
            .map(|it| it.volume.bytes)
            .min()
            .unwrap_or(0);
        let mut image = client.open_image(&request.source(), Some(smallest))?;
        if image.length() > smallest {
            return Err(Code::NoSpace.error(text!(
                "the image has {}, and the volume {}: create a larger one (`hearth volume create NAME --from {}`)",
                Size(image.length()),
                Size(smallest),
                request.image.display()
            )));
        }
        let replacement = Self {
            old,
            staged_as,
            former_as,
        };
        for copy in &replacement.old.copies {
            let disk = disk_of(&disks, copy.board)
                .ok_or_else(|| no_disk(&replacement.old.view, copy.board))?;
            replacement.check_space(client, request, &mut image, copy, disk)?;
        }
        Ok(replacement)
    }

    fn check_space(
        &self,
        client: &Client,
        request: &ImportRequest,
        image: &mut DiskImage,
        copy: &UnusedCopy,
        disk: &Disk,
    ) -> Result<()> {
        let VolumeInfo { bytes, thin, .. } = copy.volume;
        let resumed = disk.reusable_bytes(self.upload_name(copy));
        let needed = match thin {
            true => thin_bytes(client, image, disk.free_bytes + resumed)?,
            false => bytes,
        };
        let fits = disk.check_space(
            needed.saturating_sub(resumed),
            "for the new contents beside the old",
        );
        fits.map_err(|error| {
            let (name, image) = (&self.old.name, request.image.display());
            // All copies are named, or those with enough space would keep the old contents under the same name.
            let copies = self.old.copies.iter();
            let boards = Vec::from_iter(copies.map(|it| self.old.view.board_name(it.board))).join(",");
            let create = advice!("hearth volume create {name} --from {image} --board {boards} --size {}M", bytes >> 20);
            let create = create.with_flag("--thin", thin).with_flag("--raw", request.raw);
            error.map_message(|why| {
                text!(
                    "{why}. Free some space, or give up the old contents and their snapshots first: `hearth volume \
                     remove {name} --board {boards}`, then {create}"
                )
            })
        })
    }

    /// A copy that is only the remains of an interrupted upload has nothing to keep, and is continued in place.
    fn upload_name(&self, copy: &UnusedCopy) -> &VolumeName {
        match copy.volume.ready {
            true => &self.staged_as,
            false => &self.old.name,
        }
    }

    /// The boards that have old contents.
    fn holders(&self) -> Vec<BoardId> {
        let whole = self.old.copies.iter().filter(|it| it.volume.ready);
        whole.map(|it| it.board).collect()
    }

    fn upload(&self, client: &mut Client, request: &ImportRequest) -> Result<()> {
        // One transfer fills all copies of the same size and kind.
        let kind = |it: &UnusedCopy| (it.volume.bytes, it.volume.thin, it.volume.ready);
        for copies in self
            .old
            .copies
            .chunk_by(|one, other| kind(one) == kind(other))
        {
            let spec = VolumeSpec {
                name: self.upload_name(&copies[0]).clone(),
                id: None,
                bytes: copies[0].volume.bytes,
                is_thin: copies[0].volume.thin,
                contents: Contents::Image(client.open_image(&request.source(), None)?),
            };
            create_volume(client, spec, &boards_of(copies))?;
        }
        Ok(())
    }

    /// What the exchange would destroy now. Fails if a guest has the volume.
    fn recheck(&self, client: &mut Client) -> Result<Vec<Loss>> {
        match &self.holders()[..] {
            [] => Ok(Vec::new()),
            holders => Ok(losses(&Removal::check(
                client,
                self.old.name.clone(),
                holders,
            )?)),
        }
    }

    /// Frees the space of an upload that has failed with `error`, except for what a repeated import can continue.
    fn discard_upload(&self, client: &mut Client, error: &Error) {
        let holders = self.holders();
        // If somebody else has taken the name meanwhile, that volume is not ours to remove.
        if holders.is_empty() || error.code == Code::AlreadyExists {
            return;
        }
        let is_resumable = matches!(error.code, Code::Unreachable | Code::Transport);
        let (view, staged) = (&self.old.view, &self.staged_as);
        // A board that does not answer keeps what it has, which `hearth volume list` shows.
        for (board, disk) in disks(client, view, &holders).unwrap_or_default() {
            if disk
                .volume_or_remains(staged)
                .is_some_and(|it| it.ready || !is_resumable)
            {
                clean_up(client, view, std::slice::from_ref(staged), board);
            }
        }
    }

    /// Gives the new contents the volume's name, and removes the old ones once that has succeeded everywhere.
    fn exchange(&self, client: &mut Client) -> Result<()> {
        let (Removal { view, name, .. }, boards) = (&self.old, self.holders());
        let (staged, former) = (&self.staged_as, &self.former_as);
        self.record_current(client, &[])?;
        run_task(client, view, &boards, exchange(name, staged, former)).map_err(|error| {
            error.map_message(|why| {
                text!(
                    "{why}. Nothing is lost, but the copies of {name} may differ: repeat the import, and then remove \
                     the volumes {staged} and {former}"
                )
            })
        })?;
        for &board in &boards {
            clean_up(client, view, std::slice::from_ref(former), board);
        }
        self.record_current(client, &boards)
    }

    /// Records that only `boards` are known to have the volume's newest contents.
    fn record_current(&self, client: &mut Client, boards: &[BoardId]) -> Result<()> {
        let (Removal { view, name, .. }, boards) =
            (&self.old, BoardSet::from_iter(boards.iter().copied()));
        let is_replaced = |id| self.old.copies.iter().any(|it| it.volume.id == id);
        let mut kept = view
            .state
            .kept_volumes()
            .filter(|it| (it.boards.len() > 1 || it.is_outdated()) && is_replaced(it.id));
        kept.try_for_each(|it| {
            let fate = match boards.is_empty() {
                true => it.fate,
                false => VolumeFate::Kept,
            };
            record(client, (name, it.id, fate), it.boards, it.boards & boards)
        })
    }
}
