//! The records of versions 3 to 9. The order and the types of their fields must never change.

use cluster_proto::manifest::{
    Backing, Board, BoardNumber, CommandLine, Digest, Disk, DiskSize, Guest, Image, ImageNumber,
    Ipv4Cidr, MAX_GUEST_DISKS, MAX_NICS, Mac, MachineOptions, MemoryMib, Name, Nic, NicRules,
    Priority, Protection, ReplicaRules, Serial, VcpuCount,
};
use cluster_proto::state::types::{DependencyList, NicAddress, VolumeOptionList};
use cluster_proto::wire::codec::{Full, Malformed, Reader, Wire, Writer};
use heapless::Vec;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
pub struct SummaryRecord {
    pub cluster: Name,
    pub board: u8,
    pub shows_all_consoles: bool,
    pub key: Option<u32>,
    pub boards: u8,
    pub images: u16,
    pub guests: u8,
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Board")]
struct BoardFields {
    name: Name,
    memory: Option<MemoryMib>,
    address: Option<Ipv4Cidr>,
    mac: Option<Mac>,
    witness: bool,
}

#[derive(Serialize, Deserialize)]
pub struct BoardRecord(#[serde(with = "BoardFields")] pub Board);

#[derive(Serialize, Deserialize)]
#[serde(remote = "Image")]
struct ImageFields {
    digest: Digest,
    length: u32,
    crc32c: u32,
}

#[derive(Serialize, Deserialize)]
pub struct ImageRecord(#[serde(with = "ImageFields")] pub Image);

#[derive(Serialize, Deserialize)]
#[serde(remote = "ImageNumber")]
struct ImageNumberField(u16);

#[derive(Serialize, Deserialize)]
#[serde(remote = "Backing")]
enum BackingFields {
    Ephemeral {
        #[serde(with = "ImageNumberField")]
        image: ImageNumber,
        size: DiskSize,
        overlay: Option<MemoryMib>,
    },
    Local {
        volume: Name,
    },
    Replicated {
        volume: Name,
        rules: ReplicaRules,
    },
}

#[derive(Serialize, Deserialize)]
#[serde(remote = "Disk")]
struct DiskFields {
    #[serde(with = "BackingFields")]
    backing: Backing,
    read_only: bool,
    serial: Serial,
}

#[derive(Serialize, Deserialize)]
struct DiskRecord(#[serde(with = "DiskFields")] Disk);

#[derive(Serialize, Deserialize)]
pub struct GuestRecord {
    name: Name,
    vcpus: VcpuCount,
    memory: MemoryMib,
    priority: u8,
    kernel: u16,
    initrd: Option<u16>,
    command_line: CommandLine,
    board: Option<u8>,
    allowed: u16,
    apart: u8,
    starts: bool,
    disks: Vec<DiskRecord, MAX_GUEST_DISKS>,
    nics: Vec<Mac, MAX_NICS>,
    virtio_console: bool,
    entropy: bool,
}

impl From<GuestRecord> for Guest {
    fn from(record: GuestRecord) -> Self {
        Self {
            name: record.name,
            vcpus: record.vcpus,
            memory: record.memory,
            priority: Priority(record.priority),
            kernel: ImageNumber(record.kernel),
            initrd: record.initrd.map(ImageNumber),
            command_line: record.command_line,
            board: record.board.map(BoardNumber),
            allowed: record.allowed,
            apart: record.apart,
            starts: record.starts,
            disks: record.disks.into_iter().map(|it| it.0).collect(),
            nics: record.nics.into_iter().map(Nic::from).collect(),
            virtio_console: record.virtio_console,
            entropy: record.entropy,
            stay: false,
            protect: Protection::None,
            prefer_apart: 0,
            machine: MachineOptions::KERNEL,
        }
    }
}

impl From<&Guest> for GuestRecord {
    fn from(guest: &Guest) -> Self {
        Self {
            name: guest.name.clone(),
            vcpus: guest.vcpus,
            memory: guest.memory,
            priority: guest.priority.0,
            kernel: guest.kernel.0,
            initrd: guest.initrd.map(|it| it.0),
            command_line: guest.command_line.clone(),
            board: guest.board.map(|it| it.0),
            allowed: guest.allowed,
            apart: guest.apart,
            starts: guest.starts,
            disks: guest.disks.iter().cloned().map(DiskRecord).collect(),
            nics: guest.nics.iter().map(|it| it.mac).collect(),
            virtio_console: guest.virtio_console,
            entropy: guest.entropy,
        }
    }
}

/// The rules of a NIC that does not have the defaults.
#[derive(Serialize, Deserialize)]
pub struct RulesRecord {
    pub guest: u8,
    pub nic: u8,
    pub rules: NicRules,
}

/// What version 8 adds to each guest.
pub struct Extension {
    pub prefer_apart: u8,
    /// Empty if no NIC has an address.
    pub addresses: Vec<Option<NicAddress>, MAX_NICS, u8>,
    pub stay: bool,
    pub protect: Protection,
    pub volumes: VolumeOptionList,
    pub machine: MachineOptions,
    pub after: DependencyList,
}

impl Wire for Extension {
    fn put(&self, to: &mut Writer<'_>) -> Result<(), Full> {
        self.prefer_apart.put(to)?;
        self.addresses.put(to)?;
        self.stay.put(to)?;
        self.protect.put(to)?;
        self.volumes.put(to)?;
        self.machine.put(to)?;
        self.after.put(to)
    }

    fn get(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self {
            prefer_apart: Wire::get(from)?,
            addresses: Wire::get(from)?,
            stay: Wire::get(from)?,
            protect: Wire::get(from)?,
            volumes: Wire::get(from)?,
            machine: Wire::get(from)?,
            after: Wire::get(from)?,
        })
    }
}
