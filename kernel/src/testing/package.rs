//! Guest configurations and boot packages.

use std::io::Write as _;

use cluster_proto::manifest::{
    Board, BoardNumber, CommandLine, ConsoleMode, DEFAULT_PRIORITY, Digest, Guest, Image,
    ImageNumber, Ipv4Cidr, MAX_MANIFEST_BYTES, Mac, MemoryMib, Name, Nic, NicRules, Protection,
    Summary, VcpuCount, encode,
};
use cluster_proto::package::{EntryName, KEY_BYTES, KEY_ENTRY, MANIFEST_ENTRY, Package, crc32c};

use super::program;
use crate::images::GuestSource;

pub const CLUSTER: &str = "home";
pub const KEY: [u8; KEY_BYTES] = [42; KEY_BYTES];
const KERNELS: [&[u8]; 2] = [program::COUNTER, program::SILENT];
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
        cluster: Name::new(CLUSTER).unwrap(),
        board: BoardNumber(board),
        console: ConsoleMode::Focus,
        key: Some(crc32c(&KEY)),
        boards: 0,
        images: 0,
        guests: 0,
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
            summary,
            &boards,
            &images,
            guests,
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
