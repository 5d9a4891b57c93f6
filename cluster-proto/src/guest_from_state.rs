//! Turns a guest of the cluster state into one of a manifest: for a board that starts it, a clone or a backup.

use heapless::Vec;

use crate::guest_from_manifest::{Digests, definition};
use crate::ids::GuestId;
use crate::manifest::{
    Backing, CommandLine, Disk, DiskSize, Guest, ImageNumber, MAX_GUEST_DISKS, MAX_GUEST_VOLUMES,
    MemoryMib, Name, OutOfRange, Priority, ReplicaRules, Serial, VcpuCount,
};
use crate::state::ClusterState;
use crate::state::types::{Definition, Digest, NO_IMAGE, Volume, VolumeKind};

/// A guest and the digests of its images. The image numbers in `guest` mean nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ManifestGuest {
    /// Its description.
    pub guest: Guest,
    /// Its kernel.
    pub kernel: Digest,
    /// Its initial RAM disk.
    pub initrd: Option<Digest>,
    /// The images of its disks, in their order; none for a local volume.
    pub disks: Vec<Option<Digest>, MAX_GUEST_DISKS>,
}

/// Why a guest of the cluster state cannot be one on a board.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DefinitionError {
    /// There is no such guest.
    Unknown,
    /// A value is out of a board's range.
    Range(OutOfRange),
    /// It has more disks than a board gives a guest.
    Disks,
    /// Its disks leave it no memory.
    Memory,
}

impl From<OutOfRange> for DefinitionError {
    fn from(range: OutOfRange) -> Self {
        Self::Range(range)
    }
}

/// The guest `id` of `state`, with its present or its pending `definition`.
///
/// # Errors
/// Why no board could start it.
pub fn manifest_guest<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
    definition: &Definition,
) -> Result<ManifestGuest, DefinitionError> {
    let guest = state.guest(id).ok_or(DefinitionError::Unknown)?;
    if definition.stored().count() > MAX_GUEST_VOLUMES {
        return Err(DefinitionError::Disks);
    }
    if definition.ram_mib() == 0 {
        return Err(DefinitionError::Memory);
    }
    let plan = state.replica_plan(id, definition);
    let rules = plan.map_or(ReplicaRules::DEFAULT, |it| it.rules);
    let (volumes, has_initrd) = (&definition.volumes, definition.initrd != NO_IMAGE);
    let vcpus = u8::try_from(definition.vcpus).map_err(|_| OutOfRange::Vcpus)?;
    let guest = Guest {
        name: Name::new(&guest.name)?,
        vcpus: VcpuCount::try_from(vcpus)?,
        memory: MemoryMib::new(definition.ram_mib())?,
        priority: Priority(guest.settings.priority),
        kernel: ImageNumber(0),
        initrd: has_initrd.then_some(ImageNumber(0)),
        command_line: CommandLine::new(&definition.command_line)?,
        board: None,
        allowed: 0,
        apart: guest.settings.apart,
        starts: true,
        disks: volumes
            .iter()
            .map(|it| disk(it, rules))
            .collect::<Result<_, _>>()?,
        nics: definition.nics.clone(),
        virtio_console: definition.virtio_console,
        entropy: definition.entropy,
        stay: guest.settings.stay,
        protect: guest.protection.wanted,
        prefer_apart: guest.settings.prefer_apart,
        machine: definition.machine,
    };
    let image = |it: &Volume| (!it.is_stored()).then_some(it.image);
    Ok(ManifestGuest {
        guest,
        kernel: definition.kernel,
        initrd: has_initrd.then_some(definition.initrd),
        disks: volumes.iter().map(image).collect(),
    })
}

/// Whether the guest `id` of `state` is this one of a package, and not another that took its name or was changed since.
#[must_use]
pub fn is_packed<const B: usize, const G: usize, const D: usize>(
    packed: &Guest,
    digest: Digests<'_>,
    state: &ClusterState<B, G, D>,
    id: GuestId,
) -> bool {
    state
        .guest(id)
        .is_some_and(|it| it.name == packed.name.as_str())
        && definition(packed, digest).is_some_and(|it| it.is_same_machine(state.definition(id)))
}

fn disk(volume: &Volume, rules: ReplicaRules) -> Result<Disk, OutOfRange> {
    let backing = match volume.kind {
        VolumeKind::Ephemeral => Backing::Ephemeral {
            image: ImageNumber(0),
            size: DiskSize::holding(u64::from(volume.size_mib) << 20)?,
            overlay: volume.overlay_mib.map(MemoryMib::new).transpose()?,
        },
        VolumeKind::Local => Backing::Local {
            volume: Name::new(&volume.name)?,
        },
        VolumeKind::Replicated => Backing::Replicated {
            volume: Name::new(&volume.name)?,
            rules,
        },
    };
    Ok(Disk {
        backing,
        read_only: volume.read_only,
        serial: Serial::new(&volume.serial)?,
    })
}

#[cfg(test)]
mod tests {
    use std::boxed::Box;

    use super::*;
    use crate::guest_from_manifest::new_guest;
    use crate::ids::BoardId;
    use crate::manifest::{Mac, Protection};
    use crate::state::types::{Board, NewGuest};

    const WEB: GuestId = GuestId(0);

    fn digest(number: ImageNumber) -> Option<Digest> {
        Some([1 + number.0 as u8; 32])
    }

    /// A guest with an ephemeral disk of 41 MiB, and a local one.
    fn packed() -> Guest {
        let root = Backing::Ephemeral {
            image: ImageNumber(0),
            size: DiskSize::holding(41 << 20).unwrap(),
            overlay: Some(MemoryMib::new(42).unwrap()),
        };
        let data = Backing::Local {
            volume: Name::new("web-data").unwrap(),
        };
        let disks = [(root, "root"), (data, "data")].map(|(backing, serial)| Disk {
            read_only: serial == "data",
            backing,
            serial: Serial::new(serial).unwrap(),
        });
        Guest {
            name: Name::new("web").unwrap(),
            vcpus: VcpuCount::try_from(2).unwrap(),
            memory: MemoryMib::new(128).unwrap(),
            priority: Priority(3),
            kernel: ImageNumber(0),
            initrd: Some(ImageNumber(0)),
            command_line: CommandLine::new("quiet").unwrap(),
            board: None,
            allowed: 0,
            apart: 4,
            starts: true,
            disks: disks.into_iter().collect(),
            nics: [Mac::new([2, 0, 0, 0, 0, 9]).unwrap().into()]
                .into_iter()
                .collect(),
            virtio_console: true,
            entropy: false,
            stay: true,
            protect: Protection::None,
            prefer_apart: 5,
            machine: Default::default(),
        }
    }

    fn state_with(change: fn(&mut NewGuest)) -> Box<ClusterState<2, 2, 8>> {
        let mut state = Box::new(ClusterState::new());
        state.boards[0] = Some(Board::new(Default::default(), true, false));
        let mut guest = new_guest(&packed(), &[], &digest).unwrap();
        change(&mut guest);
        state.create_guest(&guest).unwrap();
        state
    }

    fn described(change: fn(&mut NewGuest)) -> Result<ManifestGuest, DefinitionError> {
        let state = state_with(change);
        manifest_guest(&state, WEB, state.definition(WEB))
    }

    #[test]
    fn a_guest_comes_out_of_the_state_as_it_went_in() {
        assert_eq!(state_with(|_| {}).definition(WEB).memory_mib, 128 + 42);
        let found = described(|_| {}).unwrap();
        assert_eq!(found.guest, packed());
        assert_eq!((found.kernel, found.initrd), ([1; 32], Some([1; 32])));
        assert_eq!(found.disks[..], [Some([1; 32]), None]);
    }

    #[test]
    fn a_guest_of_the_package_is_known_from_one_that_took_its_name() {
        let is_packed = |change| is_packed(&packed(), &digest, &state_with(change), WEB);
        assert!(is_packed(|it| it.settings.priority = 9));
        assert!(!is_packed(|it| it.definition.memory_mib += 128));
        assert!(!is_packed(|it| it.definition.nics.clear()));
        assert!(!is_packed(|it| it.definition.nics[0].rules.any = true));
        assert!(!is_packed(|it| it.definition.kernel = [9; 32]));
        assert!(!is_packed(|it| it.definition.volumes.truncate(1)));
        assert!(!is_packed(|it| it.definition.volumes[0].size_mib = 42));
    }

    #[test]
    fn what_no_board_could_make_is_refused() {
        assert_eq!(
            described(|it| it.definition.memory_mib += 1),
            Err(DefinitionError::Range(OutOfRange::Memory))
        );
        assert_eq!(
            described(|it| it.definition.memory_mib = 42),
            Err(DefinitionError::Memory)
        );
        let local = |it: &mut NewGuest| {
            let name = |at| std::format!("v{at}").as_str().try_into().unwrap();
            let volume = |at| Volume::new(name(at), VolumeKind::Local, BoardId(0));
            it.definition.volumes = (0..=MAX_GUEST_VOLUMES).map(volume).collect();
        };
        assert_eq!(described(local), Err(DefinitionError::Disks));
    }
}
