//! What a manifest says of a guest, as the cluster state has it.

use crate::ids::{BoardId, BoardSet, GuestId};
use crate::manifest::{
    Backing, Disk, Guest, ImageNumber, MAX_GUEST_DISKS, MemoryMib, ReplicaRules, Serial, rules_of,
};
use crate::state::records::{
    CommandLine, Digest, GuestSpec, NO_IMAGE, Name, Volume, VolumeKind, Wanted,
};
use crate::state::settings::{DeviceSpec, DiskSpec};

/// What a guest may write over a disk's image, which is kept in memory, MiB.
fn memory_overlay_mib(disk: &Disk) -> Option<u32> {
    match disk.backing {
        Backing::Ephemeral { overlay, .. } => overlay.map(MemoryMib::get),
        Backing::Local { .. } | Backing::Replicated { .. } => None,
    }
}

/// A guest as the cluster state has it, if `digest` knows its images.
pub fn guest_spec(
    guest: &Guest,
    digest: &dyn Fn(ImageNumber) -> Option<Digest>,
) -> Option<GuestSpec> {
    let overlays = guest.disks.iter().filter_map(memory_overlay_mib);
    Some(GuestSpec {
        name: Name::try_from(guest.name.as_str()).unwrap_or_default(),
        memory_mib: overlays.fold(
            guest.memory.get() + guest.machine.flash_mib(),
            u32::saturating_add,
        ),
        vcpus: u16::from(guest.vcpus.get()),
        priority: guest.priority.0,
        apart: guest.apart,
        allowed: BoardSet(guest.allowed.into()),
        wanted: if guest.starts {
            Wanted::Running
        } else {
            Wanted::Stopped
        },
        mac: guest.nics.first().map_or([0; 6], |nic| nic.mac.octets()),
        kernel: digest(guest.kernel)?,
        initrd: match guest.initrd {
            Some(initrd) => digest(initrd)?,
            None => NO_IMAGE,
        },
        command_line: CommandLine::try_from(guest.command_line.as_str()).unwrap_or_default(),
    })
}

/// A disk of `guest`, whose number in the cluster state is `id`, as the cluster state has it, if `digest` knows its
/// image.
pub fn guest_volume(
    guest: &Guest,
    disk: &Disk,
    id: GuestId,
    digest: &dyn Fn(ImageNumber) -> Option<Digest>,
) -> Option<Volume> {
    // Its size is the board's to know.
    let on_disk = |volume: &crate::manifest::Name, kind| Volume {
        name: Name::try_from(volume.as_str()).unwrap_or_default(),
        guest: id,
        kind,
        board: BoardId(guest.first_board().0),
        size_mib: 0,
        image: NO_IMAGE,
    };
    Some(match &disk.backing {
        Backing::Ephemeral { image, size, .. } => Volume {
            name: Name::try_from(disk.serial.as_str()).unwrap_or_default(),
            guest: id,
            kind: VolumeKind::Ephemeral,
            board: BoardId(0),
            size_mib: u32::try_from(size.bytes().div_ceil(1 << 20)).unwrap_or(u32::MAX),
            image: digest(*image)?,
        },
        Backing::Local { volume } => on_disk(volume, VolumeKind::Local),
        Backing::Replicated { volume, .. } => on_disk(volume, VolumeKind::Replicated),
    })
}

/// How a guest's replicated volumes are kept, if it has any.
#[must_use]
pub fn replica_rules(guest: &Guest) -> Option<ReplicaRules> {
    guest.disks.iter().find_map(|disk| match disk.backing {
        Backing::Replicated { rules, .. } => Some(rules),
        Backing::Local { .. } | Backing::Ephemeral { .. } => None,
    })
}

/// What a guest of a manifest has beyond its description in the cluster state.
#[must_use]
pub fn device_spec_of(guest: &Guest) -> DeviceSpec {
    let disk = |disk: &Disk| DiskSpec {
        read_only: disk.read_only,
        overlay_mib: memory_overlay_mib(disk),
        serial: disk.serial.as_str().try_into().unwrap_or_default(),
    };
    DeviceSpec {
        virtio_console: guest.virtio_console,
        entropy: guest.entropy,
        cards: guest
            .nics
            .iter()
            .skip(1)
            .map(|nic| nic.mac.octets())
            .collect(),
        disks: guest.disks.iter().map(disk).collect(),
        rules: rules_of(&guest.nics),
    }
}

/// What a guest with these volumes and one card at the most has where the cluster state has no gear of it.
#[must_use]
pub fn default_device_spec<'a>(volumes: impl IntoIterator<Item = &'a Volume>) -> DeviceSpec {
    let disk = |volume: &Volume| DiskSpec {
        read_only: false,
        overlay_mib: match volume.kind {
            VolumeKind::Ephemeral => Some(overlay_mib(volume)),
            VolumeKind::Local | VolumeKind::Replicated => None,
        },
        serial: serial_of(&volume.name).try_into().unwrap_or_default(),
    };
    DeviceSpec {
        disks: volumes
            .into_iter()
            .take(MAX_GUEST_DISKS)
            .map(disk)
            .collect(),
        ..DeviceSpec::PLAIN
    }
}

/// What a disk can say of itself of its volume's name, which may be longer.
#[must_use]
pub fn serial_of(name: &str) -> &str {
    name.get(..Serial::MAX_BYTES).unwrap_or(name)
}

/// What is kept in memory for what a guest writes to a volume of which nothing more is said, MiB.
#[must_use]
pub fn overlay_mib(volume: &Volume) -> u32 {
    match volume.kind {
        VolumeKind::Ephemeral => volume.size_mib.next_multiple_of(2),
        VolumeKind::Local | VolumeKind::Replicated => 0,
    }
}
