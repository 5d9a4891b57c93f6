//! A guest as the cluster state alone describes it: one that was created while the cluster ran, of which no package
//! says more.
//!
//! What a manifest says beyond a guest's description stands in its `DeviceSpec`. Where the cluster state has none it
//! is the same for all of them: one network card if it has an address, a source of random numbers, and disks in the
//! order of their volumes that can be written whole. The memory that is kept for what is written is counted in the
//! guest's `memory_mib`: whoever creates a guest asks [`memory_mib`] what to write there.

use heapless::Vec;

use crate::guest_from_manifest::{
    device_spec_of, guest_spec, guest_volume, overlay_mib, serial_of,
};
use crate::ids::GuestId;
use crate::manifest::{
    Backing, CommandLine, Disk, DiskSize, Guest, ImageNumber, MAX_GUEST_DISKS, MAX_GUEST_VOLUMES,
    Mac, MemoryMib, Name, Nic, NicRules, OutOfRange, Priority, ReplicaRules, Serial, VcpuCount,
};
use crate::state::ClusterState;
use crate::state::records::{Digest, GuestSpec, NO_IMAGE, Volume, VolumeKind};
use crate::state::settings::DiskSpec;

/// A guest and the digests of its images. The image numbers in `guest` mean nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GuestDefinition {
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

/// What a guest with `ram_mib` of its own and these volumes takes of a board, MiB.
#[must_use]
pub fn memory_mib<'a>(ram_mib: u32, volumes: impl IntoIterator<Item = &'a Volume>) -> u32 {
    let overlays = volumes.into_iter().map(overlay_mib);
    overlays.fold(ram_mib, u32::saturating_add)
}

/// The guest `id` of `state`.
///
/// # Errors
/// Why it cannot be one.
pub fn guest_definition<const B: usize, const G: usize, const D: usize>(
    state: &ClusterState<B, G, D>,
    id: GuestId,
) -> Result<GuestDefinition, DefinitionError> {
    let spec = &state.guest(id).ok_or(DefinitionError::Unknown)?.spec;
    let device_spec = state.device_spec(id);
    let (mut disks, mut images, mut overlays) = (Vec::new(), Vec::new(), 0_u32);
    for (at, volume) in state.volumes_of(id).enumerate() {
        let told = device_spec.and_then(|device_spec| device_spec.disks.get(at));
        let (disk, image) = disk(volume, told, state.extensions[id.at()].replicas.rules)?;
        if let Backing::Ephemeral { overlay, .. } = &disk.backing {
            overlays = overlays.saturating_add(overlay.map_or(0, MemoryMib::get));
        }
        disks.push(disk).map_err(|_| DefinitionError::Disks)?;
        images.push(image).map_err(|_| DefinitionError::Disks)?;
    }
    let volumes = images.iter().filter(|it| it.is_none()).count();
    if volumes > MAX_GUEST_VOLUMES {
        return Err(DefinitionError::Disks);
    }
    let machine = state.machine_options(id);
    let ram = spec
        .memory_mib
        .checked_sub(overlays.saturating_add(machine.flash_mib()));
    let more = device_spec.map_or(&[][..], |device_spec| &device_spec.cards);
    let mut nics = Vec::new();
    for mac in [&spec.mac]
        .into_iter()
        .chain(more)
        .filter(|mac| **mac != [0; 6])
    {
        let mac = Mac::try_from(*mac)?;
        let rules = device_spec.and_then(|device_spec| device_spec.rules.get(nics.len()));
        let rules = rules.cloned().unwrap_or_default();
        let address = state.nic_address(id, nics.len()).cloned();
        let nic = Nic {
            mac,
            rules,
            address,
        };
        nics.push(nic).map_err(|_| OutOfRange::Mac)?;
    }
    let vcpus = u8::try_from(spec.vcpus).map_err(|_| OutOfRange::Vcpus)?;
    let guest = Guest {
        name: Name::new(&spec.name)?,
        vcpus: VcpuCount::try_from(vcpus)?,
        memory: MemoryMib::new(ram.ok_or(DefinitionError::Memory)?)?,
        priority: Priority(spec.priority),
        kernel: ImageNumber(0),
        initrd: (spec.initrd != NO_IMAGE).then_some(ImageNumber(0)),
        command_line: CommandLine::new(&spec.command_line)?,
        board: None,
        allowed: 0,
        apart: spec.apart,
        starts: true,
        disks,
        nics,
        virtio_console: device_spec.is_some_and(|device_spec| device_spec.virtio_console),
        entropy: device_spec.is_none_or(|device_spec| device_spec.entropy),
        stay: state.is_to_stay(id),
        protect: state.protection_state(id).wanted,
        prefer_apart: state.prefer_apart(id),
        machine,
    };
    Ok(GuestDefinition {
        guest,
        kernel: spec.kernel,
        initrd: (spec.initrd != NO_IMAGE).then_some(spec.initrd),
        disks: images,
    })
}

/// Whether the guest `id` of `state` is this one of a package, and not another that took its name: a board would make
/// the same of both. `digest` knows the package's images.
#[must_use]
pub fn is_packed<const B: usize, const G: usize, const D: usize>(
    packed: &Guest,
    digest: &dyn Fn(ImageNumber) -> Option<Digest>,
    state: &ClusterState<B, G, D>,
    id: GuestId,
) -> bool {
    let (Some(guest), Some(spec)) = (state.guest(id), guest_spec(packed, digest)) else {
        return false;
    };
    // Who goes first, and where it may run, can be another's to say.
    let spec = GuestSpec {
        priority: guest.spec.priority,
        apart: guest.spec.apart,
        allowed: guest.spec.allowed,
        wanted: guest.spec.wanted,
        ..spec
    };
    let disks = || {
        let disks = packed.disks.iter();
        disks.map(|disk| guest_volume(packed, disk, id, digest))
    };
    let volumes = || state.volumes_of(id);
    // Two disks may be one volume.
    guest.spec == spec
        && packed.machine.is_same_machine(&state.machine_options(id))
        && state
            .device_spec(id)
            .is_none_or(|device_spec| *device_spec == device_spec_of(packed))
        && disks().all(|disk| volumes().any(|volume| Some(volume) == disk.as_ref()))
        && volumes().all(|volume| disks().any(|disk| Some(volume) == disk.as_ref()))
}

/// Resets the NIC rules of a packaged guest unless the cluster state has them, since a package may be newer than what
/// was applied. Its NICs get the addresses that the cluster state has, whatever the package says.
pub fn strip_uncommitted_rules<const B: usize, const G: usize, const D: usize>(
    packed: &mut Guest,
    state: &ClusterState<B, G, D>,
    id: GuestId,
) {
    if state.device_spec(id).is_none() {
        let nics = packed.nics.iter_mut();
        nics.for_each(|nic| nic.rules = NicRules::default());
    }
    for (index, nic) in packed.nics.iter_mut().enumerate() {
        nic.address = state.nic_address(id, index).cloned();
    }
}

fn disk(
    volume: &Volume,
    told: Option<&DiskSpec>,
    rules: ReplicaRules,
) -> Result<(Disk, Option<Digest>), DefinitionError> {
    let (backing, image) = match volume.kind {
        VolumeKind::Ephemeral => {
            let overlay = told.map_or(Some(overlay_mib(volume)), |told| told.overlay_mib);
            let backing = Backing::Ephemeral {
                image: ImageNumber(0),
                size: DiskSize::holding(u64::from(volume.size_mib) << 20)?,
                overlay: overlay.map(MemoryMib::new).transpose()?,
            };
            (backing, Some(volume.image))
        }
        VolumeKind::Local => {
            let volume = Name::new(&volume.name)?;
            (Backing::Local { volume }, None)
        }
        VolumeKind::Replicated => {
            let volume = Name::new(&volume.name)?;
            (Backing::Replicated { volume, rules }, None)
        }
    };
    let disk = Disk {
        backing,
        read_only: told.is_some_and(|told| told.read_only),
        serial: Serial::new(told.map_or(serial_of(&volume.name), |told| &told.serial))?,
    };
    Ok((disk, image))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::BoardId;
    use crate::state::types::{self, GuestSpec};

    fn spec() -> GuestSpec {
        GuestSpec {
            vcpus: 2,
            priority: 7,
            mac: [2, 0, 0, 0, 0, 9],
            kernel: [1; 32],
            initrd: [2; 32],
            command_line: types::CommandLine::try_from("quiet").expect("short"),
            ..GuestSpec::new(types::Name::try_from("web").expect("short"), 128 + 42)
        }
    }

    fn volume(name: &str, kind: VolumeKind, size_mib: u32) -> Volume {
        Volume {
            name: types::Name::try_from(name).expect("short"),
            guest: GuestId(0),
            kind,
            board: BoardId(1),
            size_mib,
            image: [3; 32],
        }
    }

    fn board() -> types::Board {
        types::Board {
            capacity: types::Capacity::NONE,
            ..types::Board::new(types::Name::new(), true, false)
        }
    }

    fn cluster_state(
        spec: &GuestSpec,
        volumes: &[Volume],
    ) -> std::boxed::Box<ClusterState<2, 2, 8>> {
        let mut state = std::boxed::Box::new(ClusterState::new());
        state.boards[1] = Some(board());
        state.create_guest(spec).expect("room");
        for volume in volumes {
            state.create_volume(volume).expect("room");
        }
        state
    }

    #[test]
    fn what_was_created_is_described() {
        let volumes = [
            volume("root", VolumeKind::Ephemeral, 41),
            volume("data", VolumeKind::Local, 500),
        ];
        assert_eq!(memory_mib(128, &volumes), spec().memory_mib);
        let found =
            guest_definition(&cluster_state(&spec(), &volumes), GuestId(0)).expect("in range");
        assert_eq!(found.guest.memory.get(), 128);
        assert_eq!(found.guest.vcpus.get(), 2);
        assert_eq!(found.guest.nics.len(), 1);
        assert_eq!((found.kernel, found.initrd), ([1; 32], Some([2; 32])));
        assert_eq!(found.disks[..], [Some([3; 32]), None]);
        assert_eq!(found.guest.disks[0].serial.as_str(), "root");
        assert!(
            matches!(&found.guest.disks[1].backing, Backing::Local { volume } if volume.as_str() == "data")
        );
    }

    #[test]
    fn a_guest_of_the_package_is_known_from_one_that_took_its_name() {
        let digest = |number: ImageNumber| Some([1 + number.0 as u8; 32]);
        let mac = Mac::try_from([2, 0, 0, 0, 0, 9]).expect("one of a card");
        let mut nics = Vec::new();
        let mut disks = Vec::new();
        assert!(nics.push(mac.into()).is_ok());
        let disk = Disk {
            backing: Backing::Ephemeral {
                image: ImageNumber(2),
                size: DiskSize::holding(41 << 20).expect("small"),
                overlay: Some(MemoryMib::new(42).expect("even")),
            },
            read_only: false,
            serial: Serial::new("root").expect("short"),
        };
        assert!(disks.push(disk).is_ok());
        let packed = Guest {
            name: Name::new("web").expect("short"),
            vcpus: VcpuCount::try_from(2).expect("few"),
            memory: MemoryMib::new(128).expect("even"),
            priority: Priority(3),
            kernel: ImageNumber(0),
            initrd: Some(ImageNumber(1)),
            command_line: CommandLine::new("quiet").expect("short"),
            board: None,
            allowed: 0,
            apart: 0,
            starts: true,
            disks,
            nics,
            virtio_console: true,
            entropy: true,
            stay: false,
            protect: crate::manifest::Protection::None,
            prefer_apart: 0,
            machine: Default::default(),
        };
        let is_packed = |spec: &GuestSpec, volumes: &[Volume]| {
            super::is_packed(&packed, &digest, &cluster_state(spec, volumes), GuestId(0))
        };
        let root = |size_mib| Volume {
            board: BoardId(0),
            ..volume("root", VolumeKind::Ephemeral, size_mib)
        };
        let disk = [root(41)];
        assert!(is_packed(&spec(), &disk));
        let changed = |change: fn(&mut GuestSpec)| {
            let mut spec = spec();
            change(&mut spec);
            is_packed(&spec, &disk)
        };
        assert!(changed(|spec| spec.priority = 9));
        assert!(!changed(|spec| spec.memory_mib += 128));
        assert!(!changed(|spec| spec.mac = [0; 6]));
        assert!(!changed(|spec| spec.kernel = [9; 32]));
        assert!(!is_packed(&spec(), &[]), "it has no disk");
        assert!(!is_packed(&spec(), &[root(42)]), "its disk is larger");
    }

    #[test]
    fn what_no_board_could_make_is_refused() {
        assert_eq!(
            guest_definition(&cluster_state(&spec(), &[]), GuestId(1)),
            Err(DefinitionError::Unknown)
        );
        let mut odd = spec();
        odd.memory_mib = 129;
        assert_eq!(
            guest_definition(&cluster_state(&odd, &[]), GuestId(0)),
            Err(DefinitionError::Range(OutOfRange::Memory))
        );
        let many: std::vec::Vec<_> = (0..=MAX_GUEST_VOLUMES)
            .map(|at| volume(&std::format!("v{at}"), VolumeKind::Local, 2))
            .collect();
        assert_eq!(
            guest_definition(&cluster_state(&spec(), &many), GuestId(0)),
            Err(DefinitionError::Disks)
        );
        let large = [volume("root", VolumeKind::Ephemeral, 500)];
        assert_eq!(
            guest_definition(&cluster_state(&spec(), &large), GuestId(0)),
            Err(DefinitionError::Memory)
        );
    }
}
