//! Kernels, firmware and disks that a stranger has made, as `hearth pack` reads them: something to pack or a refusal,
//! never a panic.
#![no_main]

use std::fs;
use std::path::PathBuf;
use std::sync::LazyLock;

use hearth_pack::content::{Content, Use};
use hearth_pack::{ImageStore, boot, uefi};
use libfuzzer_sys::fuzz_target;

/// How much is read of what a file holds, bytes: a disk may say that it has many TiB.
const READ: usize = 16 << 10;

/// The volume that a compressed image must fit.
const VOLUME_BYTES: u64 = 1 << 20;

static FILE: LazyLock<PathBuf> = LazyLock::new(|| {
    let name = format!("hearth-fuzz-{}", std::process::id());
    std::env::temp_dir().join(name)
});

/// The start of a file that is taken for one of its kind, whatever the fuzzer has put there.
const STARTS: [&[(usize, &[u8])]; 15] = [
    &[],
    &[
        (0, b"QFI\xfb\0\0\0\x03"),
        (8, &[0; 8]),
        (20, &[0, 0, 0, 9]),
        (32, &[0; 4]),
        (36, &[0xff]),
        (72, &[0; 7]),
    ],
    &[(4, b"zimg"), (24, b"gzip\0")],
    &[(4, b"zimg"), (24, b"zstd\0")],
    &[
        (0, b"\x7fELF\x02\x01\x01"),
        (16, &[2, 0, 183, 0, 1]),
        (32, &[64, 0, 0, 0, 0, 0, 0, 0]),
        (52, &[64, 0, 56, 0, 3, 0]),
    ],
    &[(0, b"\xfd7zXZ\0\0\0\xff\x12\xd9\x41")],
    &[(0, b"\x1f\x8b\x08")],
    &[(0, b"\x28\xb5\x2f\xfd")],
    &[(0, b"BZh11AY&SY")],
    &[(0, b"PK\x03\x04")],
    // A tar archive of GNU's, and one that begins with a pax header.
    &[(257, b"ustar  \0"), (511, &[0])],
    &[(156, b"x"), (257, b"ustar\x0000"), (511, &[0])],
    // A FAT file system, a GPT, and an ISO whose catalog is its first block.
    &[
        (11, &[0, 2, 1, 1, 0, 1]),
        (22, &[1, 0]),
        (1024, b"EFI        \x10"),
        (8191, &[0]),
    ],
    &[
        (510, b"\x55\xaaEFI PART"),
        (584, &[2, 0, 0, 0, 0, 0, 0, 0]),
        (8191, &[0]),
    ],
    &[(0x8800, b"\0CD001\x01EL TORITO"), (0x8fff, &[0])],
];

/// Gives each block that looks like a tar header its checksum, which the fuzzer would hardly find.
fn seal_tar_headers(file: &mut [u8]) {
    for block in file.as_chunks_mut::<512>().0 {
        if block[257..].starts_with(b"ustar") {
            block[148..156].fill(b' ');
            let sum: u32 = block.iter().copied().map(u32::from).sum();
            block[148..155].copy_from_slice(format!("{sum:06o}\0").as_bytes());
        }
    }
}

fuzz_target!(|input: (u8, bool, u64, &[u8])| {
    let (kind, is_disk, from, bytes) = input;
    let mut file = bytes.to_vec();
    let start = STARTS[usize::from(kind) % STARTS.len()];
    for (at, field) in start {
        file.resize(file.len().max(at + field.len()), 0);
        file[*at..][..field.len()].copy_from_slice(field);
    }
    seal_tar_headers(&mut file);
    fs::write(&*FILE, &file).expect("a file to read");
    if !is_disk {
        assert!(uefi::open(&FILE).map_or(0, |it| it.length()) <= file.len() as u64);
    } else if let Ok(mut image) =
        ImageStore::default().open(&(&*FILE).into(), Some(VOLUME_BYTES), &())
        && let boot::Loader::NeedsEntry(loader) = boot::inspect(&mut image).loader
    {
        assert!(boot::variable_store(&loader).ends_with(&[0xff; 4096]));
    }
    let used = if is_disk { Use::Disk } else { Use::Kernel };
    if let Ok(mut content) = Content::open(&FILE, used) {
        let length = content.length();
        let from = from % length.max(1);
        let mut part = vec![0; (length - from).min(READ as u64) as usize];
        let _ = content.read_at(&mut part, from);
    }
});
