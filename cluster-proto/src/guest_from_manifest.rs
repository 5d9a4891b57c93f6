//! Turns a guest of a manifest into what the cluster state has. Boot packages and all of the tool's commands use this.

use crate::ids::{BoardId, BoardSet};
use crate::manifest::{Backing, Disk, Guest, ImageNumber, MemoryMib, ReplicaRules};
use crate::state::types::{
    Definition, Digest, GuestSettings, NO_IMAGE, Name, NewGuest, ReplicaRequest, Volume,
    VolumeKind, VolumeOptions, Wanted,
};

/// Finds the digest of one of a manifest's images.
pub type Digests<'a> = &'a dyn Fn(ImageNumber) -> Option<Digest>;

/// A guest that the configuration file manages, whose volumes have these `options`. `None` if an image is unknown.
#[must_use]
pub fn new_guest(
    guest: &Guest,
    options: &[VolumeOptions],
    digest: Digests<'_>,
) -> Option<NewGuest> {
    let allowed = BoardSet(guest.allowed.into());
    let mut new = NewGuest {
        settings: GuestSettings {
            priority: guest.priority.0,
            apart: guest.apart,
            prefer_apart: guest.prefer_apart,
            allowed,
            wanted: match guest.starts {
                true => Wanted::Running,
                false => Wanted::Stopped,
            },
            stay: guest.stay,
        },
        protection: guest.protect,
        replicas: ReplicaRequest {
            rules: replica_rules(guest).unwrap_or(ReplicaRules::DEFAULT),
            among: allowed,
        },
        definition: definition(guest, digest)?,
        ..NewGuest::new(name(guest.name.as_str()), 0)
    };
    new.definition.set_volume_options(options);
    Some(new)
}

/// A guest's definition, with the default options for its volumes. `None` if an image is unknown.
#[must_use]
#[inline(never)]
pub fn definition(guest: &Guest, digest: Digests<'_>) -> Option<Definition> {
    let mut definition = Definition {
        vcpus: guest.vcpus.get().into(),
        kernel: digest(guest.kernel)?,
        initrd: guest.initrd.map_or(Some(NO_IMAGE), digest)?,
        command_line: guest.command_line.as_str().try_into().unwrap_or_default(),
        machine: guest.machine,
        virtio_console: guest.virtio_console,
        entropy: guest.entropy,
        nics: guest.nics.clone(),
        ..Definition::new(guest.memory.get() + guest.machine.flash_mib())
    };
    for disk in &guest.disks {
        let volume = volume(disk, BoardId(guest.first_board().0), digest)?;
        let overlay_mib = volume.overlay_mib.unwrap_or(0);
        definition.memory_mib = definition.memory_mib.saturating_add(overlay_mib);
        definition.volumes.push(volume).ok()?;
    }
    Some(definition)
}

fn volume(disk: &Disk, home: BoardId, digest: Digests<'_>) -> Option<Volume> {
    let volume = match &disk.backing {
        Backing::Ephemeral {
            image,
            size,
            overlay,
        } => Volume {
            size_mib: u32::try_from(size.bytes().div_ceil(1 << 20)).unwrap_or(u32::MAX),
            image: digest(*image)?,
            overlay_mib: overlay.map(MemoryMib::get),
            ..Volume::new(
                name(disk.serial.as_str()),
                VolumeKind::Ephemeral,
                BoardId(0),
            )
        },
        Backing::Local { volume } => Volume::new(name(volume.as_str()), VolumeKind::Local, home),
        Backing::Replicated { volume, .. } => {
            Volume::new(name(volume.as_str()), VolumeKind::Replicated, home)
        }
    };
    Some(Volume {
        read_only: disk.read_only,
        serial: disk.serial.as_str().try_into().unwrap_or_default(),
        ..volume
    })
}

/// A manifest's names are no longer than the cluster state's.
fn name(text: &str) -> Name {
    text.try_into().unwrap_or_default()
}

/// How a guest's replicated volumes are kept, if it has any.
#[must_use]
pub fn replica_rules(guest: &Guest) -> Option<ReplicaRules> {
    guest.disks.iter().find_map(|disk| match disk.backing {
        Backing::Replicated { rules, .. } => Some(rules),
        Backing::Local { .. } | Backing::Ephemeral { .. } => None,
    })
}
