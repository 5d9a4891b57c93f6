//! Copies a volume as it is at one instant to a new volume on the same disk, while its guest keeps writing.

use cluster_proto::ids::GuestId;
use hearth_pack::Size;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use storage::VolumeName;

use super::create::{Contents, Creation, VolumeChanged, VolumeSpec};
use super::disks::{Disk, VolumeCopy, board_ids, disks, is_known_name, volume_name};
use super::repair::{first_sound, with_repair};
use super::source;
use crate::cluster::key_guard::Use;
use crate::operations::guest_agent::while_frozen;
use crate::plan::executor::{Effects, Request, impl_plan};
use crate::plan::planned::Planned;
use crate::{Client, ClusterView, Code, Result, Wait};

/// Asks for a snapshot of a volume.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SnapshotRequest {
    /// The volume's name.
    pub name: String,
    /// The name of the new volume.
    pub snapshot: String,
    /// The boards that take a snapshot. The default is one that has the current data.
    #[serde(default)]
    pub boards: Vec<String>,
    /// How long to wait for the copy. Damaged blocks are reported and repaired only while waiting.
    #[serde(default = "crate::plan::planned::wait_unlimited")]
    pub wait: Wait,
    /// Do not have the guest's agent freeze its file systems.
    #[serde(default)]
    pub no_freeze: bool,
}

/// Plans a snapshot.
///
/// # Errors
/// No board has the volume's current data, the new name is taken, or there is no space.
pub fn plan_snapshot(
    client: &mut Client,
    request: &SnapshotRequest,
) -> Result<Planned<SnapshotRequest>> {
    let (effects, snapshot) = request.check(client)?;
    // The execution may read another copy, so it checks the space itself.
    snapshot.creation(client, snapshot.copies[0])?;
    Ok(effects.into_plan(request.clone()))
}

impl_plan!(Planned<SnapshotRequest> => VolumeChanged);

impl Request for SnapshotRequest {
    type Found = Snapshot;
    type Output = VolumeChanged;

    fn check(&self, client: &mut Client) -> Result<(Effects, Snapshot)> {
        let snapshot = Snapshot::check(client, self)?;
        let size = Size(snapshot.copies[0].bytes);
        let step = format!("copy volume {} ({size}) to {}", self.name, self.snapshot);
        Ok((Effects::step(step), snapshot))
    }

    fn run(
        &self,
        client: &mut Client,
        snapshot: Snapshot,
        approved: &Effects,
    ) -> Result<VolumeChanged> {
        with_repair(client, self, (snapshot, approved), |client, snapshot| {
            first_sound(
                client,
                &snapshot.source,
                &snapshot.copies,
                |client, copy| snapshot.take(client, copy, self),
            )
        })
    }
}

pub(crate) struct Snapshot {
    source: VolumeName,
    name: VolumeName,
    /// The copies that may be read; at least one.
    copies: Vec<VolumeCopy>,
    /// Several boards get a snapshot only when they are named. Their copies are in sync, so it is the same one.
    on_all: bool,
    view: ClusterView,
    /// The running guest that has the volume.
    writer: Option<GuestId>,
}

impl Snapshot {
    fn check(client: &mut Client, request: &SnapshotRequest) -> Result<Self> {
        let (source, name) = (volume_name(&request.name)?, volume_name(&request.snapshot)?);
        let view = client.view()?;
        client.permit_volume(&request.name, Use::Copy)?;
        client.permit_volume(&request.snapshot, Use::Copy)?;
        let named = board_ids(client, &request.boards)?;
        let disks = disks(client, &view, &[])?;
        let mut copies = source::choose(&view, &source, &disks, &named, |it| client.note(it))?;
        // A configuration refers to a snapshot by its name alone, so no other board may have that name.
        if let Some((_, Disk { board, .. })) =
            disks.iter().find(|it| it.1.any_volume(&name).is_some())
        {
            return Err(Code::AlreadyExists.error(text!(
                "{board} has a volume {name} already: choose another name, or remove it \
                 first (`hearth volume remove {name} --board {board}`)"
            )));
        }
        if is_known_name(&view.state, name.as_str()) {
            return Err(Code::AlreadyExists.error(format!(
                "the cluster has a volume {name} already: choose another name"
            )));
        }
        let writer = copies
            .iter()
            .find_map(|it| source::writer(&view, &source, it.board));
        if let Some((guest, owner)) = writer {
            // Only the owner's copy is consistent at every instant: replicas apply writes in any order.
            copies.retain(|it| it.board == owner);
            if copies.is_empty() {
                let (guest, board) = (view.guest_name(guest), view.board_name(owner));
                let why = text!("{guest} runs on {board}, so the snapshot must be taken there");
                return Err(match view.answers(owner) {
                    true => Code::Conflict.error(text!("{why}: leave --board out")),
                    false => Code::Unreachable
                        .error(text!("{why}, but it does not answer: see `hearth status`")),
                });
            }
        }
        Ok(Self {
            source,
            name,
            copies,
            on_all: !named.is_empty(),
            view,
            writer: writer.map(|(guest, _)| guest),
        })
    }

    fn take(
        &self,
        client: &mut Client,
        copy: VolumeCopy,
        request: &SnapshotRequest,
    ) -> Result<VolumeChanged> {
        let creation = self.creation(client, copy)?;
        let start = |client: &mut Client| creation.start(client, request.wait);
        let Some(guest) = self.writer else {
            return start(client);
        };
        let (created, freeze) = while_frozen(client, &self.view, guest, request.no_freeze, start)?;
        Ok(VolumeChanged { freeze, ..created? })
    }

    fn creation(&self, client: &mut Client, copy: VolumeCopy) -> Result<Creation> {
        let boards = self.copies.iter().map(|it| it.board);
        let boards: Vec<_> = boards
            .filter(|it| self.on_all || *it == copy.board)
            .collect();
        let spec = VolumeSpec {
            name: self.name.clone(),
            id: None,
            bytes: copy.bytes,
            is_thin: false,
            contents: Contents::CopyOf(self.source.clone()),
        };
        Creation::check(client, spec, &boards)
    }
}
