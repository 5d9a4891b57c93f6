//! Removes an unused volume, or replaces its contents with an image.

use std::path::PathBuf;

use cluster_proto::ids::BoardId;
use el2_hyp::volume::Label;
use hearth_pack::{ImageSource, Size};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::create::{Contents, VolumeChanged, VolumeSpec, create_volume};
use super::disks::{
    VolumeInfo, attachments, board_ids, disk_of, expected_boards, hosts, marked_disks, name_list,
    no_disk, no_volume, volume_name,
};
use super::figures::count_snapshots;
use super::import::{summarize, thin_bytes};
use super::job::{Job, Task};
use crate::cluster::key_guard::Use;
use crate::cluster::words::listed;
use crate::plan::executor::{self, Effects, Request, authorize, impl_plan, refuse_if_cancelled};
use crate::plan::loss::Loss;
use crate::plan::planned::Planned;
use crate::{Client, ClusterView, Code, Result};

/// Asks to remove a volume that no guest has.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RemoveRequest {
    /// The volume's name.
    pub name: String,
    /// The boards to remove it from. The default is all that have it.
    #[serde(default)]
    pub boards: Vec<String>,
}

/// Asks to replace the contents of a volume that no guest has. It is removed and created again at the same size.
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

/// Plans the removal of a volume.
///
/// # Errors
/// The volume does not exist or belongs to a guest, or a named board does not answer.
pub fn plan_remove(client: &mut Client, request: &RemoveRequest) -> Result<Planned<RemoveRequest>> {
    executor::plan(client, request.clone())
}

impl_plan!(Planned<RemoveRequest> => VolumeChanged);

impl Request for RemoveRequest {
    type Found = Removal;
    type Output = VolumeChanged;

    fn check(&self, client: &mut Client) -> Result<(Effects, Removal)> {
        let (name, named) = (volume_name(&self.name)?, board_ids(client, &self.boards)?);
        let removal = Removal::check(client, name, &named)?;
        let step = format!("remove volume {}", self.name);
        Ok((Effects::step(step).losing(removal.losses()), removal))
    }

    fn run(&self, client: &mut Client, removal: Removal, _: &Effects) -> Result<VolumeChanged> {
        removal.run(client)?;
        client.notes(removal.absent_note(&self.boards));
        Ok(removal.answer(None))
    }
}

/// Plans the import of an image.
///
/// # Errors
/// The volume does not exist or belongs to a guest, or the image cannot be read or does not fit.
pub fn plan_import(client: &mut Client, request: &ImportRequest) -> Result<Planned<ImportRequest>> {
    let plan = executor::plan(client, request.clone())?;
    // A wrong download should be noticed before the old contents are given up.
    client.notes(client.open_image(&request.source(), None)?.note());
    Ok(plan)
}

impl_plan!(Planned<ImportRequest> => VolumeChanged);

impl Request for ImportRequest {
    type Found = Removal;
    type Output = VolumeChanged;

    fn check(&self, client: &mut Client) -> Result<(Effects, Removal)> {
        client.permit_volume(&self.name, Use::Copy)?;
        let removal = self.prepare(client)?;
        let step = format!("fill volume {} from {}", self.name, self.image.display());
        Ok((Effects::step(step).losing(removal.losses()), removal))
    }

    /// An image that cannot be read to its end must fail while the old contents still exist.
    fn before_execution(&self, client: &mut Client) -> Result<impl Sized + use<>> {
        summarize(client, &mut client.open_image(&self.source(), None)?).map(drop)
    }

    fn run(&self, client: &mut Client, all: Removal, approved: &Effects) -> Result<VolumeChanged> {
        client.notes(all.absent_note(&self.boards));
        let (name, image) = (&all.name, &self.image);
        // All old copies go first, so that an interruption cannot leave old and new contents under one name. What an
        // interrupted import has left stays, to be continued.
        let old = Vec::from_iter(
            all.copies
                .iter()
                .filter(|it| it.volume.ready)
                .map(|it| it.board),
        );
        if !old.is_empty() {
            let removal = Removal::check(client, name.clone(), &old)?;
            client.uncancellable(|client| {
                authorize(client, &approved.losses, &removal.losses())?;
                removal.run(client)
            })?;
        }
        let mut missing = &all.copies[..];
        for copies in all.copies.chunk_by(UnusedCopy::can_share_import) {
            let VolumeInfo { bytes, thin, .. } = copies[0].volume;
            let spec = VolumeSpec {
                name: name.clone(),
                bytes,
                is_thin: thin,
                contents: Contents::Image(client.open_image(&self.source(), None)?),
            };
            let lacking = name_list(&all.view, &boards_of(missing));
            let advice = format!(
                "There is no volume {name} now on {}: `hearth volume create {name} --from {} --board {} --size \
                 {}M{}{}` creates it",
                listed(&lacking, "and"),
                image.display(),
                lacking.join(","),
                bytes >> 20,
                if thin { " --thin" } else { "" },
                if self.raw { " --raw" } else { "" }
            );
            create_volume(client, spec, &boards_of(copies))
                .map_err(|error| error.map_message(|why| format!("{why}. {advice}")))?;
            missing = &missing[copies.len()..];
        }
        Ok(all.answer(all.copies.iter().map(|it| it.volume.bytes).min()))
    }
}

impl ImportRequest {
    fn source(&self) -> ImageSource {
        ImageSource::file(&self.image, self.raw)
    }

    fn prepare(&self, client: &mut Client) -> Result<Removal> {
        let (name, view) = (volume_name(&self.name)?, client.view()?);
        let named = board_ids(client, &self.boards)?;
        let mut copies = Vec::new();
        let mut disks = marked_disks(client, &view, &named)?;
        if count_snapshots(client, &view, &disks, std::slice::from_ref(&name))? {
            disks = marked_disks(client, &view, &named)?;
        }
        if let Some(&silent) = named.iter().find(|it| disk_of(&disks, **it).is_none()) {
            return Err(no_disk(&view, silent));
        }
        for &(board, ref disk) in &disks {
            if disk.volume_or_remains(&name).is_some() {
                copies.push(UnusedCopy {
                    board,
                    volume: disk.check_removable(&name)?.clone(),
                });
            }
        }
        let smallest = copies
            .iter()
            .map(|it| it.volume.bytes)
            .min()
            .ok_or_else(|| no_volume(&name))?;
        let mut image = client.open_image(&self.source(), Some(smallest))?;
        let length = image.length();
        if length > smallest {
            return Err(Code::NoSpace.error(format!(
                "the image has {}, and the volume {}: create a larger one (`hearth volume \
                 create NAME --from {}`)",
                Size(length),
                Size(smallest),
                self.image.display()
            )));
        }
        for (_, disk) in &disks {
            if let Some(volume) = disk.volume(&name).filter(|it| it.thin) {
                let freed = volume.total_bytes();
                let bytes = thin_bytes(client, &mut image, disk.free_bytes + freed)?;
                disk.check_space(bytes.saturating_sub(freed), "for that image")?;
            }
        }
        Ok(Removal { view, name, copies })
    }
}

struct UnusedCopy {
    board: BoardId,
    volume: VolumeInfo,
}

fn boards_of(copies: &[UnusedCopy]) -> Vec<BoardId> {
    copies.iter().map(|it| it.board).collect()
}

impl UnusedCopy {
    /// True if both are of one size and kind, so that one transfer can fill them.
    fn can_share_import(&self, other: &Self) -> bool {
        (self.volume.bytes, self.volume.thin) == (other.volume.bytes, other.volume.thin)
    }
}

/// Refuses a volume that its guest gives up only at its next start.
fn refuse_until_restart(view: &ClusterView, name: &Label, board: BoardId) -> Result<()> {
    let here = attachments(view, name).filter(|it| view.state.boards_of(it).has(board));
    match here.map(|it| it.guest).collect::<Vec<_>>()[..] {
        // A successor that kept the volume would be a second user.
        [guest] if view.state.successor(guest).is_some() => Err(Code::Conflict.error(format!(
            "the volume {name} belongs to a guest until that restarts: run `hearth guest reboot {}`",
            view.guest_name(guest)
        ))),
        _ => Ok(()),
    }
}

/// Copies of a volume that no guest has according to `view`.
pub(crate) struct Removal {
    view: ClusterView,
    name: Label,
    copies: Vec<UnusedCopy>,
}

impl Removal {
    /// Checks the copies on the `named` boards or, if there are none, on all that have one.
    fn check(client: &mut Client, name: Label, named: &[BoardId]) -> Result<Self> {
        let view = client.view()?;
        let disks = marked_disks(client, &view, named)?;
        let holders = disks
            .iter()
            .filter(|it| it.1.volume_or_remains(&name).is_some());
        let boards = match named {
            [] => holders.map(|it| it.0).collect(),
            _ => named.to_vec(),
        };
        if boards.is_empty() && disks.iter().any(|it| it.1.template(&name).is_some()) {
            return Err(Code::NotFound.error(format!(
                "{name} is a template: `hearth image delete {name}` deletes it"
            )));
        }
        if boards.is_empty() {
            return Err(Code::NotFound.error(format!(
                "no board has a volume {name}: see `hearth volume list`"
            )));
        }
        let mut copies = Vec::new();
        for board in boards {
            let disk = disk_of(&disks, board).ok_or_else(|| no_disk(&view, board))?;
            refuse_until_restart(&view, &name, board)?;
            copies.push(UnusedCopy {
                board,
                volume: disk.check_removable(&name)?.clone(),
            });
        }
        Ok(Self { view, name, copies })
    }

    /// Warns that boards which are away keep their copies, unless the user has `named` the boards.
    fn absent_note(&self, named: &[String]) -> Option<String> {
        let mut absent = hosts(&self.view);
        absent.retain(|it| named.is_empty() && self.view.report(*it).is_none());
        (!absent.is_empty()).then(|| format!(
            "no answer from {}: a volume {} there keeps its old contents, so repeat this command later",
            listed(&name_list(&self.view, &absent), "and"), self.name
        ))
    }

    fn losses(&self) -> Vec<Loss> {
        let loss = |it: &UnusedCopy| it.volume.loss(&self.name, &self.view.board_name(it.board));
        self.copies.iter().map(loss).collect()
    }

    fn run(&self, client: &mut Client) -> Result<()> {
        // Somebody may have given the volume to a guest while the disks were listed.
        let expected = |view: &ClusterView| expected_boards(&view.state, self.name.as_str());
        if expected(&client.view()?) != expected(&self.view) {
            return Err(Code::StalePlan.error("a guest has the volume by now"));
        }
        refuse_if_cancelled(client)?;
        Job::new(&self.name, 0, Task::Remove).run(client, &self.view, &boards_of(&self.copies))
    }

    fn answer(&self, bytes: Option<u64>) -> VolumeChanged {
        VolumeChanged {
            volume: self.name.to_string(),
            bytes,
            boards: name_list(&self.view, &boards_of(&self.copies)),
            pending: false,
            freeze: None,
        }
    }
}
