//! Derives a clone's configuration from what the cluster state says about the original.

use std::net::Ipv4Addr;

use cluster_proto::guest_from_state::{ManifestGuest, manifest_guest};
use cluster_proto::manifest::{Backing, BoardNumber, Disk, Guest, ImageNumber, Name};
use cluster_proto::state::types::{
    Digest, GuestPolicy, Manager, NewGuest, Protection, VolumeOptions,
};
use hearth_pack::{Uuid, variables_name};
use storage::VolumeName;

use super::{CloneRequest, addresses};
use crate::operations::snapshots::copies::GuestVolumes;
use crate::operations::volumes::provision::{ChosenBoards, VolumeChoices};
use crate::operations::volumes::volume_name;
use crate::workflows::create::entry::{GuestEntry, check_new_name};
use crate::{Client, Code, Result, WithCode as _};

/// A clone that is not in the cluster state yet.
pub struct CloneDefinition {
    pub guest: Guest,
    /// The names of its volumes, in the order of the original's.
    pub volumes: Vec<VolumeName>,
    pub ips: Vec<Ipv4Addr>,
    /// The digests of its images, by number.
    images: Vec<Digest>,
    /// `None` unless its volumes are replicated.
    replica_boards: Option<ChosenBoards>,
    policy: GuestPolicy,
    is_single_copy_chosen: bool,
}

impl CloneDefinition {
    pub fn new(
        client: &mut Client,
        original: &GuestVolumes,
        request: &CloneRequest,
    ) -> Result<Self> {
        let (view, name) = (&original.view, volume_name(&request.name)?);
        check_new_name(&view.state, name.as_str())?;
        let ManifestGuest {
            mut guest,
            kernel,
            initrd,
            disks,
            ..
        } = definition_of(original)?;
        let volumes = new_identity(&mut guest, &original.volumes, &name)?;
        detach(&mut guest, &name, &original.volumes, &volumes)?;
        let mut images = Vec::new();
        let mut number = |digest| {
            images.push(digest);
            // A guest has a kernel, an initrd and a few disks.
            ImageNumber(images.len() as u16 - 1)
        };
        guest.kernel = number(kernel);
        guest.initrd = initrd.map(&mut number);
        for (disk, digest) in guest.disks.iter_mut().zip(disks) {
            if let (Backing::Ephemeral { image, .. }, Some(digest)) = (&mut disk.backing, digest) {
                *image = number(digest);
            }
        }
        let allowed = view
            .state
            .guest(original.guest)
            .map(|it| it.settings.allowed);
        // A cluster has at most 16 boards.
        guest.allowed = allowed.map_or(0, |it| it.0 as u16);
        guest.board = original.boards.iter().next().map(|it| BoardNumber(it.0));
        Ok(Self {
            ips: addresses::replace(client, view, &mut guest, &request.addresses)?,
            guest,
            volumes,
            images,
            replica_boards: None,
            is_single_copy_chosen: view
                .state
                .definition(original.guest)
                .is_single_copy_chosen(),
            policy: view.state.guest_policy(original.guest).clone(),
        })
    }

    /// Sets the boards that have its volumes.
    pub fn set_boards(&mut self, boards: ChosenBoards) {
        self.guest.board = Some(BoardNumber(boards.home.0));
        self.replica_boards = Some(boards).filter(|it| it.all.len() > 1);
    }

    /// The clone as a stopped guest.
    pub fn build(&self) -> Result<NewGuest> {
        let options = |disk: &Disk| VolumeOptions {
            is_thin: !matches!(disk.backing, Backing::Ephemeral { .. }),
            is_single_copy_chosen: self.is_single_copy_chosen
                && matches!(disk.backing, Backing::Local { .. }),
            ..VolumeOptions::default()
        };
        let entry = GuestEntry {
            guest: &self.guest,
            images: self.images.clone(),
            volumes: VolumeChoices::on(self.replica_boards),
            manager: Manager::Command,
            policy: self.policy.clone(),
            volume_options: self.guest.disks.iter().map(options).collect(),
            stop_timeout_s: 0,
        };
        entry.build_stopped()
    }
}

fn definition_of(original: &GuestVolumes) -> Result<ManifestGuest> {
    let (id, state) = (original.guest, &original.view.state);
    manifest_guest(state, id, state.definition(id)).map_err(|why| {
        Code::Conflict.error(format!(
            "{} is not a guest that a board can start ({why:?})",
            original.name
        ))
    })
}

/// Draws a new UUID for a guest with firmware, and returns the names that its `volumes` get under its new `name`.
pub fn new_identity(
    guest: &mut Guest,
    volumes: &[VolumeName],
    name: &VolumeName,
) -> Result<Vec<VolumeName>> {
    let rename = |it| clone_name(it, (guest.name.as_str(), volumes), name.as_str());
    let mut names = volumes.iter().map(rename).collect::<Result<Vec<_>>>()?;
    if guest.machine.has_firmware() {
        guest.machine.uuid = Uuid::random().code(Code::Failed)?.0;
        name_variables(volumes, &mut names);
    }
    Ok(names)
}

/// Renames a guest and its volumes, so that it can exist beside its original.
pub fn detach(
    guest: &mut Guest,
    name: &VolumeName,
    old: &[VolumeName],
    new: &[VolumeName],
) -> Result<()> {
    guest.name = manifest_name(name)?;
    for disk in &mut guest.disks {
        if let Backing::Local { volume } | Backing::Replicated { volume, .. } = &mut disk.backing
            && let Some(at) = old.iter().position(|it| it.as_str() == volume.as_str())
        {
            *volume = manifest_name(&new[at])?;
        }
    }
    // It is nobody's peer, may have its volumes on the original's boards, and needs no standby.
    (guest.apart, guest.prefer_apart, guest.protect) = (0, 0, Protection::None);
    Ok(())
}

/// For a clone `test` of `nas`, both `nas-data` and `data` become `test-data`, unless `nas` has both.
fn clone_name(
    volume: &VolumeName,
    (original, volumes): (&str, &[VolumeName]),
    clone: &str,
) -> Result<VolumeName> {
    let stem = volume.as_str().strip_prefix(&format!("{original}-"));
    let stem = stem.filter(|stem| volumes.iter().all(|it| it.as_str() != *stem));
    let name = format!("{clone}-{}", stem.unwrap_or(volume.as_str()));
    volume_name(&name).map_err(|error| {
        error.map_message(|why| text!("its volume would be called {name}, but {why}"))
    })
}

/// Names the UEFI variables, which come last, as a configuration would, so that `apply` can take the clone over.
fn name_variables(originals: &[VolumeName], clones: &mut [VolumeName]) {
    let derived = |volume: &VolumeName| VolumeName::new(variables_name(volume.as_str())?.as_str());
    let is_namesake = |it| derived(it).as_ref() == originals.last();
    if let Some(at) = originals.iter().position(is_namesake)
        && let Some((name, last)) = derived(&clones[at]).zip(clones.last_mut())
    {
        *last = name;
    }
}

fn manifest_name(name: &VolumeName) -> Result<Name> {
    Name::new(name.as_str()).map_err(|why| Code::InvalidRequest.error(why.to_string()))
}
