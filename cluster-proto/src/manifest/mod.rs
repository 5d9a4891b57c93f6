//! What a cluster is made of: its boards, its guests and their images.
//!
//! The operator writes it in `cluster.toml`; `hearth pack` checks it and puts it, as the entry
//! `manifest`, into every board's boot package ([`crate::package`]). It is the first state of the
//! cluster state, so its types stand here. They cannot hold what would be wrong: a [`Name`] is a DNS label, a
//! [`VcpuCount`] is one to eight, and decoding goes through the same checks as the operator's text.
//!
//! Its bytes ([`encode`], [`ManifestView`]) are a head of [`HEAD_BYTES`], a [`Summary`], and lists of records in the
//! protocol's encoding. `docs/reference/formats.md` has the layout.

mod codec;
mod disk;
#[cfg(test)]
mod tests;

use crate::ids::{GuestId, GuestSet};
use crate::limits::{BOARDS, GUESTS, IMAGES, IMAGES_PER_GUEST, REJOIN_GRACE_MS};
use crate::wire::codec::{Full, Malformed, Reader, Wire, Writer, choice, record};
use heapless::Vec;

pub use crate::state::nics::{Nic, NicRules};
use crate::state::types::{
    CONTAINER_SERIAL, GroupSpec, GuestPolicy, ServiceSpec, VolumeOptionList,
};
pub use crate::state::types::{MachineOptions, NicAddress, Protection, ReplicaRules};
pub use crate::values::devices::{
    DiskSize, Ipv4Cidr, MAX_DISKS, MAX_GUEST_DISKS, MAX_GUEST_VOLUMES, MAX_NIC_MACS, MAX_NIC_RULES,
    MAX_NICS, MULTICAST_MAX, MULTICAST_MIN, Mac, Serial, VLAN_MAX, is_station_address, octets_of,
};
pub use crate::values::network::Ipv4Net;
pub use crate::values::{CommandLine, Digest, MemoryMib, Name, OutOfRange, VcpuCount};
pub use codec::{
    EncodeError, Envelope, HEAD_BYTES, MAX_MANIFEST_BYTES, ManifestError, ManifestView, VERSION,
    encode,
};
pub use disk::{Backing, Disk};

/// Most boards in a cluster, witnesses among them.
pub const MAX_BOARDS: usize = 16;
/// Most guests in a cluster.
pub const MAX_GUESTS: usize = GUESTS;
/// Most images in a package.
pub const MAX_IMAGES: usize = IMAGES;
/// The priority of a guest whose description names none.
pub const DEFAULT_PRIORITY: Priority = Priority(100);

/// A board's place in its cluster's list, below [`MAX_BOARDS`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct BoardNumber(pub u8);

/// An image's place in its manifest's list, below [`MAX_IMAGES`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ImageNumber(pub u16);

/// Who goes first when not every guest fits: the greater runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Priority(pub u8);

macro_rules! numbers {
    ($($name:ident),*) => {$(
        impl Wire for $name {
            fn put(&self, to: &mut Writer<'_>) -> Result<(), Full> {
                self.0.put(to)
            }

            fn get(from: &mut Reader<'_>) -> Result<Self, Malformed> {
                Wire::get(from).map(Self)
            }
        }
    )*};
}
numbers!(BoardNumber, ImageNumber, Priority);

choice! {
    /// Whose output a board's console shows.
    #[derive(Default)]
    ConsoleMode {
        /// One guest at a time, which also gets the input; the operator switches.
        #[default]
        Focus = 0,
        /// All guests' lines, each behind its guest's name.
        All = 1,
    }
}

record! {
    /// What stands before the lists.
    Summary {
        /// The cluster's name.
        cluster: Name,
        /// The board that this package is for.
        board: BoardNumber,
        /// What that board's console shows.
        console: ConsoleMode,
        /// The CRC-32C of the cluster's key, if the package has one: a board whose key is damaged would be mute without
        /// knowing why.
        key: Option<u32>,
        /// The cluster's rejoin grace, in milliseconds.
        rejoin_grace_ms: u32,
        /// True if the only board is a cluster with one voter, and not standalone.
        is_cluster_of_one: bool,
    }
}

impl Summary {
    /// The summary of a package without a key, for a cluster with the default settings.
    pub fn new(cluster: Name, board: BoardNumber) -> Self {
        Self {
            cluster,
            board,
            console: ConsoleMode::default(),
            key: None,
            rejoin_grace_ms: REJOIN_GRACE_MS,
            is_cluster_of_one: false,
        }
    }
}

record! {
    /// A board of the cluster, or a witness.
    Board {
        /// Its name, different from every other board's.
        name: Name,
        /// How much memory it has, where the operator says so.
        memory: Option<MemoryMib>,
        /// Its own place on the network, where the operator gives it one.
        address: Option<Ipv4Cidr>,
        /// Its own Ethernet address, where it is not to be its network card's.
        mac: Option<Mac>,
        /// Whether it is a witness: a program on any machine that votes and runs no guest.
        witness: bool,
    }
}

impl Board {
    /// Keeps the place of a board or witness that was removed, so that those behind it keep their numbers. It is
    /// written as what no witness is: one with memory.
    ///
    /// # Errors
    /// `number` is none of a board's.
    pub fn unused(number: usize) -> Result<Self, OutOfRange> {
        let mut name = heapless::String::<16>::new();
        core::fmt::write(&mut name, format_args!("unused-{number}"))
            .map_err(|_| OutOfRange::Name)?;
        Ok(Self {
            name: Name::new(&name)?,
            memory: Some(MemoryMib::new(MemoryMib::MIN)?),
            address: None,
            mac: None,
            witness: true,
        })
    }

    /// Whether it only keeps a place.
    #[must_use]
    pub fn is_unused(&self) -> bool {
        self.witness && self.memory.is_some()
    }
}

record! {
    /// An image that travels in the package, under the name of its digest.
    #[derive(Copy)]
    Image {
        /// SHA-256 of its bytes: its name, and how a later copy is known to be the same.
        digest: Digest,
        /// Its length in bytes.
        length: u32,
        /// CRC-32C of its bytes, which a board can check at boot with one instruction for eight of them.
        crc32c: u32,
    }
}

record! {
    /// A guest: a virtual machine and what starts in it.
    Guest {
        /// Its name, different from every other guest's.
        name: Name,
        /// Its processors.
        vcpus: VcpuCount,
        /// Its memory.
        memory: MemoryMib,
        /// Who goes first when not all fit.
        priority: Priority,
        /// What it starts with.
        kernel: ImageNumber,
        /// What it finds in memory besides.
        initrd: Option<ImageNumber>,
        /// What its kernel is told.
        command_line: CommandLine,
        /// The board whose disk has its volumes, where the operator names one.
        board: Option<BoardNumber>,
        /// The boards that it may run on, bit *n* for board *n*; none for all.
        allowed: u16,
        /// Guests of one group other than 0 never share a board.
        apart: u8,
        /// Whether it is started in the beginning.
        starts: bool,
        /// Its disks, in the order in which it finds them.
        disks: Vec<Disk, MAX_GUEST_DISKS, u8>,
        /// Its network cards, in the order in which it finds them.
        nics: Vec<Nic, MAX_NICS, u8>,
        /// Whether it has a virtio console besides its PL011.
        virtio_console: bool,
        /// Whether it has a source of random numbers.
        entropy: bool,
        /// Whether the cluster leaves it on a board that is short of cores.
        stay: bool,
        /// What is left of its memory when its board is lost.
        protect: Protection,
        /// Guests with the same number, other than 0, run on different boards where they can.
        prefer_apart: u8,
        /// How it boots, and the optional parts of its machine.
        machine: MachineOptions,
    }
}

impl Guest {
    /// The board whose disk has its volumes: the one that the operator named, else the first.
    pub fn first_board(&self) -> BoardNumber {
        self.board.unwrap_or(BoardNumber(0))
    }

    /// True if it runs a container image.
    pub fn is_container(&self) -> bool {
        self.disks.iter().any(|it| {
            matches!(it.backing, Backing::Ephemeral { .. })
                && it.serial.as_str() == CONTAINER_SERIAL
        })
    }

    /// Whether its NICs are valid, and it can run on one of `hosts`. Otherwise it would run nowhere, and nobody would
    /// say so.
    fn is_valid(&self, hosts: u16) -> bool {
        let is_host = |board: BoardNumber| hosts.unbounded_shr(board.0.into()) & 1 != 0;
        self.board.is_none_or(is_host)
            && (self.allowed == 0 || self.allowed & hosts != 0)
            && self.nics.iter().all(Nic::is_valid)
    }
}

record! {
    /// A group of copies of one guest.
    Group {
        /// Its name, size and addresses.
        spec: GroupSpec,
        /// The position in the manifest's list of the guest that is copied. That guest never runs.
        template: GuestId,
    }
}

/// Everything that a cluster runs.
#[derive(Clone, Copy, Debug, Default)]
pub struct Workload<'a> {
    /// The guests, groups' templates among them.
    pub guests: &'a [Guest],
    /// The options of each guest's volumes. Guests beyond the end have the defaults.
    pub volume_options: &'a [VolumeOptionList],
    /// The guests that each guest starts after, by position. Guests beyond the end start after none.
    pub after: &'a [GuestSet],
    /// Each guest's failover delay and check. Guests beyond the end have neither.
    pub policies: &'a [GuestPolicy],
    /// Up to [`GROUPS`](crate::limits::GROUPS) groups.
    pub groups: &'a [Group],
    /// Up to [`SERVICES`](crate::limits::SERVICES) services. Their back ends are positions in `guests` and `groups`.
    pub services: &'a [ServiceSpec],
}

impl<'a> Workload<'a> {
    /// These guests, and nothing else.
    pub fn of(guests: &'a [Guest]) -> Self {
        Self {
            guests,
            ..Self::default()
        }
    }
}

// The numbers fit the types that carry them.
const _: () = assert!(MAX_BOARDS < MAX_GUESTS && MAX_GUESTS <= u8::MAX as usize);
const _: () = assert!(MAX_IMAGES <= u16::MAX as usize);
const _: () = assert!(MAX_BOARDS <= u16::BITS as usize);

// The cluster state can hold every manifest.
const _: () = assert!(BOARDS >= MAX_BOARDS);
const _: () = assert!(GUESTS * IMAGES_PER_GUEST >= MAX_IMAGES);
