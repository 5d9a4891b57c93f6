//! Creates a volume, empty or from an image or a template.

use std::path::PathBuf;

use cluster_proto::ids::{BoardId, BoardSet, VolumeId};
use cluster_proto::limits::REPLICAS;
use cluster_proto::service::jobs::{ImportTarget, JobTask, Origin};
use cluster_proto::state::types::{Guest, Operation, Phase, Reason, Volume, VolumeKind, Wanted};
use hearth_pack::{DiskImage, ImageSource, Size};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use storage::VolumeName;

use super::board_choice::{Candidate, rank};
use super::disks::{
    Disk, VolumeCopy, board_ids, claims, disk, disk_of, disks, expected_boards, marked_disks, mib,
    name_list, no_disk, volume_name,
};
use super::identity::NewCopies;
use super::import::{Import, thin_bytes};
use super::inventory::VolumeInfo;
use super::task::{start_task, wire_name};
use super::template_copy;
use super::temporary::to_temporary;
use crate::cluster::submit::submit;
use crate::cluster::words::listed;
use crate::operations::guest_agent::FreezeOutcome;
use crate::plan::executor::{self, Effects, Request, impl_plan};
use crate::plan::planned::Planned;
use crate::{Client, ClusterView, Code, Result, Wait};

/// Asks for a new volume.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CreateVolumeRequest {
    /// The volume's name.
    pub name: String,
    /// Its size, rounded up to whole MiB. The default is that of the image or template.
    pub bytes: Option<u64>,
    /// A disk image to fill it with.
    pub image: Option<PathBuf>,
    /// Take the file byte for byte, whatever its format seems to be.
    #[serde(default)]
    pub raw: bool,
    /// Instead of `image`: the template that it is a thin clone of.
    pub template: Option<String>,
    /// Reserve no space for it.
    #[serde(default)]
    pub thin: bool,
    /// The boards that get it. The default is wherever a guest is missing it.
    #[serde(default)]
    pub boards: Vec<String>,
    /// Instead of `boards`: this many, either its guest's or those with the most free space.
    pub copies: Option<u8>,
    /// How long to wait for the boards to reserve its space. Contents are always sent in full.
    #[serde(default = "crate::plan::planned::wait_unlimited")]
    pub wait: Wait,
}

/// A volume that was created, replaced or removed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct VolumeChanged {
    /// The volume's name.
    pub volume: String,
    /// Its size; absent if it was removed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bytes: Option<u64>,
    /// The boards on which that happened.
    pub boards: Vec<String>,
    /// True if the boards are still working on it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub pending: bool,
    /// Whether file systems were frozen; only for a new snapshot of a running guest that has an agent port.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub freeze: Option<FreezeOutcome>,
}

/// Plans a new volume.
///
/// # Errors
/// The image cannot be read or does not fit, the name is taken, or a board has no space or does not answer.
pub fn plan_create(
    client: &mut Client,
    request: &CreateVolumeRequest,
) -> Result<Planned<CreateVolumeRequest>> {
    executor::plan(client, request.clone())
}

impl_plan!(Planned<CreateVolumeRequest> => VolumeChanged);

impl Request for CreateVolumeRequest {
    type Found = Creation;
    type Output = VolumeChanged;

    fn check(&self, client: &mut Client) -> Result<(Effects, Creation)> {
        let creation = prepare(client, self)?;
        let (name, size) = (&creation.spec.name, Size(creation.spec.bytes));
        let boards = listed(&name_list(&creation.view, &creation.boards), "and");
        Ok((
            Effects::step(format!("create volume {name} ({size}) on {boards}")),
            creation,
        ))
    }

    fn run(&self, client: &mut Client, creation: Creation, _: &Effects) -> Result<VolumeChanged> {
        creation.start(client, self.wait)
    }
}

fn prepare(client: &mut Client, request: &CreateVolumeRequest) -> Result<Creation> {
    let name = volume_name(&request.name)?;
    let image = request
        .image
        .as_ref()
        .map(|it| client.open_image(&ImageSource::file(it, request.raw), request.bytes))
        .transpose()?;
    let image_bytes = image.as_ref().map_or(0, DiskImage::length);
    let bytes = request.bytes.unwrap_or(image_bytes);
    if bytes < image_bytes {
        return Err(Code::InvalidRequest.error(format!(
            "the image has {}, more than the {} of the volume: give a larger --size, or none",
            Size(image_bytes),
            Size(bytes)
        )));
    }
    let contents = match (image, &request.template) {
        (Some(_), Some(_)) => {
            return Err(Code::InvalidRequest.error("give either an image or a template"));
        }
        (None, Some(template)) => Contents::Template(volume_name(template)?),
        _ if bytes == 0 => {
            return Err(Code::InvalidRequest.error("a volume needs a size or an image"));
        }
        (Some(image), None) => Contents::Image(image),
        (None, None) => Contents::Zeros,
    };
    let spec = VolumeSpec {
        name,
        id: None,
        bytes,
        is_thin: request.thin || request.template.is_some(),
        contents,
    };
    let boards = match request.copies {
        Some(_) if !request.boards.is_empty() => {
            return Err(Code::InvalidRequest.error("give either boards or a number of copies"));
        }
        Some(copies) => boards_with_space(client, &spec, check_copy_count(copies)?)?,
        None => board_ids(client, &request.boards)?,
    };
    Creation::check(client, spec, &boards)
}

/// Checks that a volume can have this many copies.
pub fn check_copy_count(copies: u8) -> Result<usize> {
    match usize::from(copies) {
        copies @ 1..=REPLICAS => Ok(copies),
        _ => Err(Code::InvalidRequest.error(format!("a volume has 1 to {REPLICAS} copies"))),
    }
}

/// The boards with the most space for a new volume; empty if a guest determines where it goes.
fn boards_with_space(
    client: &mut Client,
    spec: &VolumeSpec,
    copies: usize,
) -> Result<Vec<BoardId>> {
    let (name, view) = (&spec.name, client.view()?);
    match expected_boards(&view.state, name.as_str()).len() {
        0 => {}
        expected if expected == copies => return Ok(Vec::new()),
        expected => {
            return Err(Code::Conflict.error(format!(
                "the guest of {name} has `copies = {expected}`: leave --copies out, or \
                 change its configuration"
            )));
        }
    }
    let mut disks = disks(client, &view, &[])?;
    let mut obstacles = disks.iter().filter_map(|it| spec.check_on(&it.1).err());
    let obstacle = obstacles.find(|it| it.code != Code::NoSpace);
    // A board that already has the name is chosen first, so that the clash is reported.
    disks.retain(|(_, disk)| disk.volume(name).is_some() || spec.check_on(disk).is_ok());
    if disks.len() < copies {
        return Err(obstacle.unwrap_or_else(|| {
            let boards = match disks.len() {
                0 => "no board has".into(),
                1 => "only one board has".into(),
                count => format!("only {count} boards have"),
            };
            Code::NoSpace.error(text!(
                "{boards} space for it: `hearth volume list` shows how much each has"
            ))
        }));
    }
    let candidates = disks
        .iter()
        .map(|(board, disk)| Candidate::new(*board, disk, spec.bytes));
    let mut boards = rank(&view, candidates, BoardSet(0));
    boards.sort_by_key(|board| disk_of(&disks, *board).map(|disk| disk.volume(name).is_none()));
    boards.truncate(copies);
    Ok(boards)
}

/// Checks and creates a volume as part of another operation.
pub fn create_volume(client: &mut Client, spec: VolumeSpec, boards: &[BoardId]) -> Result<()> {
    Creation::check(client, spec, boards)?
        .start(client, Wait::Unlimited)
        .map(drop)
}

/// A volume that is to be created.
pub struct VolumeSpec {
    pub name: VolumeName,
    /// The volume of which this is a further copy.
    pub id: Option<VolumeId>,
    /// Its size; with a template, 0 stands for the template's.
    pub bytes: u64,
    pub is_thin: bool,
    pub contents: Contents,
}

/// What a new volume holds.
pub enum Contents {
    Zeros,
    /// Nothing that may be used, until a resync has filled it.
    Replica,
    Image(DiskImage),
    Template(VolumeName),
    /// What this volume of the same disk holds now.
    CopyOf(VolumeName),
}

impl VolumeSpec {
    /// An empty volume that a resync turns into a copy of `original`.
    pub fn replica(name: &VolumeName, original: &VolumeInfo) -> Self {
        Self {
            name: name.clone(),
            id: Some(original.id),
            bytes: original.bytes,
            is_thin: original.thin,
            contents: Contents::Replica,
        }
    }

    fn check_on(&self, disk: &Disk) -> Result<()> {
        let shares = matches!(self.contents, Contents::CopyOf(_));
        disk.check_new_volume(&self.name, self.bytes, self.is_thin || shares)
    }

    /// Creates it without further checks, and returns true if the boards finish within `wait`. They must have its
    /// template already.
    pub fn start(
        self,
        client: &mut Client,
        view: &ClusterView,
        boards: &[BoardId],
        wait: Wait,
    ) -> Result<bool> {
        let all = boards.iter().copied().collect();
        let copies = NewCopies::prepare(client, view, (&self.name, self.id), all)?;
        let is_filled = !matches!(self.contents, Contents::Replica);
        let is_finished = self.create(client, view, (copies.id, boards), wait)?;
        copies.record(client, view, is_filled).map(|()| is_finished)
    }

    fn create(
        self,
        client: &mut Client,
        view: &ClusterView,
        (volume_id, boards): (VolumeId, &[BoardId]),
        wait: Wait,
    ) -> Result<bool> {
        let (name, mib, is_thin) = (wire_name(&self.name), mib(self.bytes)?, self.is_thin);
        let create = |is_thin, origin| JobTask::Create {
            name: name.clone(),
            volume_id,
            mib,
            is_thin,
            origin,
        };
        // Only a reservation can take long. A caller may rely on a clone's instant having passed.
        let wait = match self.contents {
            Contents::Zeros if !is_thin => wait,
            _ => Wait::Unlimited,
        };
        let task = match self.contents {
            Contents::Zeros => create(is_thin, None),
            Contents::Replica => JobTask::CreateReplica {
                name,
                volume_id,
                mib,
                is_thin,
                origin: None,
            },
            Contents::Template(it) => create(
                is_thin,
                Some(Origin::Template {
                    name: wire_name(&it),
                }),
            ),
            Contents::CopyOf(it) => create(
                true,
                Some(Origin::Volume {
                    name: wire_name(&it),
                }),
            ),
            Contents::Image(mut image) => {
                let import = Import::whole(
                    &self.name,
                    mib,
                    ImportTarget::Volume { volume_id, is_thin },
                    &mut image,
                );
                return import.run(client, view, boards).map(|()| true);
            }
        };
        start_task(client, view, boards, task, wait)
    }
}

/// A new volume that has passed all checks.
pub struct Creation {
    view: ClusterView,
    disks: Vec<(BoardId, Disk)>,
    spec: VolumeSpec,
    boards: Vec<BoardId>,
    /// A board whose copy the new ones must start from, instead of being empty.
    seed: Option<BoardId>,
}

impl Creation {
    /// Checks a new volume on the `named` boards or, if there are none, wherever a guest is missing it.
    pub fn check(client: &mut Client, mut spec: VolumeSpec, named: &[BoardId]) -> Result<Self> {
        let (name, view) = (&spec.name, client.view()?);
        client.permit_new_volume(name.as_str())?;
        // Any board may supply a template.
        let asked = if let Contents::Template(_) = spec.contents {
            &[]
        } else {
            named
        };
        let disks = marked_disks(client, &view, asked)?;
        let expected = expected_boards(&view.state, name.as_str());
        let boards = match named {
            [] => missing_on(&view, name, &disks, &expected)?,
            _ => named.to_vec(),
        };
        let other = expected.iter().copied().find(|it| !boards.contains(it));
        if let (Contents::Image(_) | Contents::Template(_), Some(other), []) =
            (&spec.contents, other, named)
        {
            return Err(Code::Conflict.error(format!(
                "{} may have a volume {name} already, and its guest would start with that \
                 one: remove it first, or leave --from out",
                view.board_name(other)
            )));
        }
        spec.is_thin |= claims(&view, name).any(|it| it.options.is_thin);
        for &board in &boards {
            spec.check_on(disk_of(&disks, board).ok_or_else(|| no_disk(&view, board))?)?;
        }
        match &mut spec.contents {
            Contents::Template(template) => {
                spec.bytes = template_copy::check(
                    &disks,
                    &boards,
                    template,
                    Some(spec.bytes).filter(|it| *it > 0),
                )?;
            }
            // An upload that fills the pool would pause its guests before it fails.
            Contents::Image(image) if spec.is_thin => {
                let chosen = || boards.iter().filter_map(|it| disk_of(&disks, *it));
                let least_free = chosen().map(|it| it.free_bytes).min().unwrap_or(0);
                let bytes = thin_bytes(client, image, least_free)?;
                chosen().try_for_each(|it| it.check_new_volume(name, bytes, false))?;
            }
            _ => {}
        }
        let mib = mib(spec.bytes)?;
        spec.bytes = u64::from(mib) << 20;
        // Until a guest has used its volume, an empty copy could win over one that holds data.
        let seed = match (&spec.contents, other) {
            (Contents::Zeros, Some(other)) if !is_settled(&view, name) => {
                has_copy(client, &view, other, name, mib)?.then_some(other)
            }
            _ => None,
        };
        Ok(Self {
            view,
            disks,
            spec,
            boards,
            seed,
        })
    }

    /// Creates the volume, and waits for it as long as `wait` says.
    pub fn start(mut self, client: &mut Client, wait: Wait) -> Result<VolumeChanged> {
        let (name, bytes) = (&self.spec.name.clone(), self.spec.bytes);
        if let Contents::Image(image) = &self.spec.contents {
            client.notes(image.note());
        }
        if let Some(board) = self.seed {
            self.spec.contents =
                Contents::Image(to_temporary(client, name, VolumeCopy { board, bytes })?);
        }
        if let Contents::Template(template) = &self.spec.contents {
            template_copy::provide(client, &self.view, &self.disks, template, &self.boards)?;
        }
        let is_finished = self.spec.start(client, &self.view, &self.boards, wait)?;
        if is_finished {
            retry_waiting_guests(client, |it| it.name == name.as_str())?;
        }
        Ok(VolumeChanged {
            volume: name.to_string(),
            bytes: Some(bytes),
            boards: name_list(&self.view, &self.boards),
            pending: !is_finished,
            freeze: None,
        })
    }
}

/// The `expected` boards that do not have the volume. It is an error if there are none.
fn missing_on(
    view: &ClusterView,
    name: &VolumeName,
    disks: &[(BoardId, Disk)],
    expected: &[BoardId],
) -> Result<Vec<BoardId>> {
    let mut missing = expected.to_vec();
    missing.retain(|it| disk_of(disks, *it).is_none_or(|disk| disk.volume(name).is_none()));
    if !missing.is_empty() {
        return Ok(missing);
    }
    Err(match &name_list(view, expected)[..] {
        [] => Code::InvalidRequest.error(format!(
            "no guest needs a volume {name} yet, so choose its boards: add `--board {}`, or `--copies 2` for two copies",
            disks.first().map_or("BOARD", |it| &it.1.board)
        )),
        [one] => Code::AlreadyExists.error(format!(
            "{one} has a volume {name} already, and its guest wants no other"
        )),
        all => Code::AlreadyExists.error(format!(
            "{} have a volume {name} already",
            listed(all, "and")
        )),
    })
}

/// True if `board` has the volume. It is an error if that is unknown, or if the size differs.
fn has_copy(
    client: &mut Client,
    view: &ClusterView,
    board: BoardId,
    name: &VolumeName,
    mib: u32,
) -> Result<bool> {
    let holder = view.board_name(board);
    let Some(disk) = disk(client, view, board)? else {
        return Err(Code::Unreachable.error(format!(
            "{holder} does not answer, or has no disk with volumes. It should have the \
             volume too, so it is unclear which copy would count. Bring it back first"
        )));
    };
    match disk.volume(name) {
        Some(it) if it.bytes != u64::from(mib) << 20 => Err(Code::Conflict.error(format!(
            "{holder} has a volume {name} of {}: the other copy has to be as large (`--size {}M`)",
            Size(it.bytes),
            it.bytes >> 20
        ))),
        found => Ok(found.is_some()),
    }
}

/// True if the cluster knows which copy of a volume counts, which it does once a guest has used it.
fn is_settled(view: &ClusterView, name: &VolumeName) -> bool {
    let volumes = view.state.all_volumes();
    let mut matching = volumes.filter(|it| it.name == name.as_str());
    matching.any(|it| match it.kind {
        VolumeKind::Local => true,
        VolumeKind::Replicated => {
            // A volume that a pending change adds has not been used yet.
            let is_present = view
                .state
                .replicated(it.guest)
                .any(|own| own.name == it.name);
            let replicas = view.state.replicas(it.guest).filter(|_| is_present);
            replicas.is_some_and(|it| !it.in_sync.is_empty())
        }
        VolumeKind::Ephemeral => false,
    })
}

/// True if a guest has failed to start, possibly because a volume is missing.
fn may_lack_volume(guest: &Guest) -> bool {
    (guest.phase, guest.wanted) == (Phase::Unowned, Wanted::Running)
        && matches!(
            guest.reason,
            Reason::NoVolume | Reason::OldVolumes | Reason::StartFailed
        )
}

/// Retries at once the guests that could not start without a volume that `is_provided` now.
pub fn retry_waiting_guests(
    client: &mut Client,
    is_provided: impl Fn(&Volume) -> bool,
) -> Result<()> {
    let view = client.view()?;
    let volumes = view.state.all_volumes();
    for volume in volumes.filter(|it| is_provided(it)) {
        let (guest, wanted) = (volume.guest, Wanted::Running);
        let known = view.state.guest(guest);
        if known.is_some_and(may_lack_volume) {
            submit(client, Operation::Want { guest, wanted })?;
        }
    }
    Ok(())
}
