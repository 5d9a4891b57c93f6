//! Guest configurations and boot packages.

use std::io::Write as _;

use cluster_proto::manifest::{
    Backing, Board, BoardNumber, CommandLine, DEFAULT_PRIORITY, Digest, Disk, Guest, Image,
    ImageNumber, Ipv4Cidr, MAX_MANIFEST_BYTES, Mac, MemoryMib, Name, Nic, NicRules, Protection,
    ReplicaRules, Serial, Summary, VcpuCount, Workload, encode,
};
use cluster_proto::package::{EntryName, KEY_BYTES, KEY_ENTRY, MANIFEST_ENTRY, Package, crc32c};
use cluster_proto::state::types::{MachineOptions, VARIABLES_SERIAL};

use super::{disk_program, flash_program, program};
use crate::images::GuestSource;

pub const CLUSTER: &str = "home";
pub const KEY: [u8; KEY_BYTES] = [42; KEY_BYTES];
const KERNELS: [&[u8]; 4] = [
    program::COUNTER,
    program::SILENT,
    disk_program::DISK_USER,
    flash_program::FIRMWARE,
];
/// The kernel that runs [`program::SILENT`].
pub const SILENT_KERNEL: ImageNumber = ImageNumber(1);

/// A small guest with one NIC, which runs [`program::COUNTER`].
pub fn guest(name: &str) -> Guest {
    let [a, b, c, d] = crc32c(name.as_bytes()).to_be_bytes();
    let nic = Nic {
        mac: Mac::new([2, 1, a, b, c, d]).unwrap(),
        rules: NicRules::default(),
        address: None,
    };
    Guest {
        name: Name::new(name).unwrap(),
        vcpus: VcpuCount::new(1).unwrap(),
        memory: MemoryMib::new(4).unwrap(),
        priority: DEFAULT_PRIORITY,
        kernel: ImageNumber(0),
        initrd: None,
        command_line: CommandLine::default(),
        board: None,
        allowed: 0,
        apart: 0,
        starts: true,
        disks: heapless::Vec::new(),
        nics: [nic].into_iter().collect(),
        virtio_console: false,
        entropy: false,
        stay: false,
        protect: Protection::None,
        prefer_apart: 0,
        machine: Default::default(),
    }
}

/// A guest that runs [`disk_program`] on these volumes. With a local one it belongs to board 0.
pub fn disk_guest(name: &str, volumes: &[Backing]) -> Guest {
    let disk = |(at, backing): (usize, &Backing)| Disk {
        backing: backing.clone(),
        read_only: false,
        serial: Serial::new(&format!("disk{at}")).unwrap(),
    };
    Guest {
        kernel: ImageNumber(2),
        memory: MemoryMib::new(
            disk_program::MEMORY_MIB + 2 * volumes.len().saturating_sub(2) as u32,
        )
        .unwrap(),
        disks: volumes.iter().enumerate().map(disk).collect(),
        board: volumes
            .iter()
            .any(|it| matches!(it, Backing::Local { .. }))
            .then_some(BoardNumber(0)),
        ..guest(name)
    }
}

/// A guest that runs [`flash_program`], with its variables on that volume.
pub fn firmware_guest(name: &str, volume: Option<Backing>) -> Guest {
    let mut guest = disk_guest(name, volume.as_slice());
    (guest.kernel, guest.machine) = (ImageNumber(3), MachineOptions::uefi([1; 16]));
    for disk in &mut guest.disks {
        disk.serial = Serial::new(VARIABLES_SERIAL).unwrap();
    }
    guest
}

pub fn local(volume: &str) -> Backing {
    Backing::Local {
        volume: Name::new(volume).unwrap(),
    }
}

pub fn replicated(volume: &str) -> Backing {
    Backing::Replicated {
        volume: Name::new(volume).unwrap(),
        rules: ReplicaRules::DEFAULT,
    }
}

pub fn source(guest: Guest) -> Box<GuestSource> {
    Box::new(
        package(0, 1, &[guest])
            .guests()
            .next()
            .unwrap()
            .unwrap()
            .into(),
    )
}

pub fn board_address(board: u8) -> [u8; 4] {
    [10, 7, 0, board + 1]
}

pub fn board_mac(board: u8) -> [u8; 6] {
    [2, 0, 0, 0, 0, board + 1]
}

/// The package of one board in a cluster of `boards`.
pub fn package(board: u8, boards: u8, guests: &[Guest]) -> Package<'static> {
    Package::parse(archive(board, boards, guests).leak()).unwrap()
}

/// The bytes of that package.
pub fn archive(board: u8, boards: u8, guests: &[Guest]) -> Vec<u8> {
    let summary = Summary {
        key: Some(crc32c(&KEY)),
        ..Summary::new(Name::new(CLUSTER).unwrap(), BoardNumber(board))
    };
    let boards = Vec::from_iter((0..boards).map(|number| Board {
        name: Name::new(&format!("board-{number}")).unwrap(),
        memory: None,
        address: Some(Ipv4Cidr::new(board_address(number).into(), 24, None).unwrap()),
        mac: Some(Mac::new(board_mac(number)).unwrap()),
        witness: false,
    }));
    // Only fetched images are hashed, so any distinct digests will do.
    let images = KERNELS.map(|bytes| Image {
        digest: Digest([bytes[0]; 32]),
        length: bytes.len() as u32,
        crc32c: crc32c(bytes),
    });
    let mut archive = Vec::new();
    let mut add = |name: &str, bytes: &[u8]| {
        let mut entry = cpio::newc::Builder::new(name)
            .mode(0o100_644)
            .write(&mut archive, bytes.len() as u32);
        entry.write_all(bytes).unwrap();
        entry.finish().unwrap();
    };
    add(
        MANIFEST_ENTRY,
        encode(
            &summary,
            &boards,
            &images,
            Workload::of(guests),
            &mut vec![0; MAX_MANIFEST_BYTES],
        )
        .unwrap(),
    );
    add(KEY_ENTRY, &KEY);
    for (image, bytes) in images.iter().zip(KERNELS) {
        add(&EntryName::Image(image.digest).to_string(), bytes);
    }
    cpio::newc::trailer(&mut archive).unwrap();
    archive
}
