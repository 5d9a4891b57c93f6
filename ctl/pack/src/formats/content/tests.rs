//! Files are made here as the programs of the field make them, and read back as a guest gets them.

use std::fs;
use std::io::{Read as _, Write as _};

use el2_hyp::image::{HEAD_BYTES, Kernel, KernelKind};
use flate2::Compression as Level;
use flate2::write::{DeflateEncoder, GzEncoder};
use proptest::prelude::*;
use ruzstd::encoding::{CompressionLevel, compress_to_vec};

use super::*;

/// All of a file with these bytes, as a guest gets it.
fn taken(bytes: &[u8], used: Use) -> Result<(Vec<u8>, Option<String>), Unusable> {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("file");
    fs::write(&path, bytes).unwrap();
    let mut content = Content::open(&path, used)?;
    let (length, mut all) = (content.length(), Vec::new());
    content.stream(0, length).read_to_end(&mut all)?;
    Ok((all, content.wrapping()))
}

/// Why a file cannot be used.
fn refused(bytes: &[u8], used: Use) -> (String, String) {
    match taken(bytes, used).map(|(_, wrapping)| wrapping) {
        Err(Unusable::Refused { what, help }) => (what, help),
        other => panic!("{other:?}"),
    }
}

/// The smallest clusters that there are, so that two L2 tables are soon needed.
const CLUSTER: usize = 512;
const DISK_CLUSTERS: usize = 70;

/// A disk, the last of whose clusters is not whole, and the same in qcow2: its clusters are missing, zero, plain and
/// compressed in turn.
fn qcow2(version: u32, zstd: bool) -> (Vec<u8>, Vec<u8>) {
    let mut disk = vec![0; DISK_CLUSTERS * CLUSTER];
    let mut tables = vec![0u64; 2 * CLUSTER / 8];
    // Header and L1 take a cluster each, the tables two.
    let mut data = Vec::new();
    let mut place = |bytes: &[u8]| {
        let at = 4 * CLUSTER + data.len();
        data.extend_from_slice(bytes);
        data.resize(data.len().next_multiple_of(CLUSTER), 0);
        at as u64
    };
    for (number, cluster) in disk.chunks_mut(CLUSTER).enumerate() {
        let kind = number % 4;
        if kind >= 2 {
            (0..)
                .zip(cluster.iter_mut())
                .for_each(|(at, byte): (usize, _)| *byte = (at / 9 + number) as u8);
        }
        tables[number] = match kind {
            0 => 0,
            1 => u64::from(version == 3),
            2 => 1 << 63 | place(cluster),
            _ => {
                let packed = match zstd {
                    true => compress_to_vec(&*cluster, CompressionLevel::Fastest),
                    false => {
                        let mut packer = DeflateEncoder::new(Vec::new(), Level::best());
                        packer.write_all(cluster).unwrap();
                        packer.finish().unwrap()
                    }
                };
                // The sectors behind the first are counted above the offset.
                let more = (packed.len() as u64 - 1) / 512;
                assert!(more < 2);
                1 << 62 | more << 61 | place(&packed)
            }
        };
    }
    let length = disk.len() - 100;
    disk.truncate(length);
    let mut file = vec![0; 4 * CLUSTER];
    let mut put = |at: usize, bytes: &[u8]| file[at..][..bytes.len()].copy_from_slice(bytes);
    put(0, b"QFI\xfb");
    put(4, &version.to_be_bytes());
    put(20, &9u32.to_be_bytes());
    put(24, &(length as u64).to_be_bytes());
    put(36, &2u32.to_be_bytes());
    put(40, &(CLUSTER as u64).to_be_bytes());
    if version == 3 {
        put(72, &(u64::from(zstd) << 3).to_be_bytes());
        put(100, &112u32.to_be_bytes());
        put(104, &[u8::from(zstd)]);
    }
    for table in 0..2 {
        let at = (2 + table) * CLUSTER;
        put(CLUSTER + 8 * table, &(1 << 63 | at as u64).to_be_bytes());
    }
    for (at, entry) in tables.iter().enumerate() {
        put(2 * CLUSTER + 8 * at, &entry.to_be_bytes());
    }
    file.extend(data);
    (disk, file)
}

#[test]
fn a_qcow2_disk_is_read_as_what_it_holds() {
    for (version, zstd) in [(2, false), (3, false), (3, true)] {
        let (disk, file) = qcow2(version, zstd);
        let (read, wrapping) = taken(&file, Use::Disk).unwrap();
        assert!(read == disk, "version {version}, zstd {zstd}");
        assert_eq!(wrapping.as_deref(), Some("qcow2"));
    }
}

#[test]
fn disks_that_are_not_read_are_refused_with_the_command_that_converts() {
    let with = |at: usize, bytes: &[u8]| {
        let (_, mut file) = qcow2(3, false);
        file[at..][..bytes.len()].copy_from_slice(bytes);
        file
    };
    let converts = |help: &str| help.starts_with("convert it: qemu-img convert -O raw /");
    for (at, bytes, expected) in [
        (
            8,
            &[0, 0, 0, 0, 0, 0, 0, 64, 0, 0, 0, 4][..],
            "over another file, ",
        ),
        (79, &[4], "whose data are in another file"),
        (79, &[16], "with extended L2 entries"),
        (79, &[32], "with unknown features, 0x20"),
        (7, &[4], "with version 4"),
    ] {
        let (what, help) = refused(&with(at, bytes), Use::Disk);
        assert!(what.contains(expected) && converts(&help), "{what}; {help}");
    }
    let (what, help) = refused(&with(35, &[2]), Use::Disk);
    assert_eq!(what, "is an encrypted qcow2 disk");
    assert!(help.contains("encrypt.key-secret"), "{help}");

    for (at, sign, name) in [
        (0, &b"KDMV"[..], "a VMDK disk"),
        (64, b"\x7f\x10\xda\xbe", "a VDI disk"),
        (0, b"vhdxfile", "a VHDX disk"),
        (0, b"conectix", "a VHD disk"),
    ] {
        let mut file = vec![0; 4096];
        file[at..][..sign.len()].copy_from_slice(sign);
        let (what, help) = refused(&file, Use::Disk);
        assert!(what.contains(name) && converts(&help), "{what}; {help}");
        assert!(refused(&file, Use::Kernel).0.ends_with("not a kernel"));
    }
}

#[test]
fn a_damaged_qcow2_disk_is_no_empty_one() {
    let (_, mut file) = qcow2(3, false);
    file.truncate(file.len() - 8 * CLUSTER);
    match taken(&file, Use::Disk).map(|(_, wrapping)| wrapping) {
        Err(Unusable::Io(error)) => assert_eq!(error.kind(), io::ErrorKind::InvalidData),
        other => panic!("{other:?}"),
    }
}

/// The start of an arm64 `Image` that says so, with something behind it.
fn image() -> Vec<u8> {
    let mut image: Vec<u8> = (0..20_000u32)
        .flat_map(|word| (word / 7).to_le_bytes())
        .collect();
    image[..HEAD_BYTES].fill(0);
    image[16..24].copy_from_slice(&(1u64 << 20).to_le_bytes());
    image[56..60].copy_from_slice(b"ARM\x64");
    image
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut packer = GzEncoder::new(Vec::new(), Level::fast());
    packer.write_all(bytes).unwrap();
    packer.finish().unwrap()
}

fn zstd(bytes: &[u8]) -> Vec<u8> {
    compress_to_vec(bytes, CompressionLevel::Fastest)
}

/// An EFI application with that payload, as Linux makes it: the payload's length stands behind it.
fn zboot(compression: &[u8], payload: &[u8]) -> Vec<u8> {
    let mut file = vec![0; 4096];
    file[..2].copy_from_slice(b"MZ");
    file[4..8].copy_from_slice(b"zimg");
    file[8..12].copy_from_slice(&4096u32.to_le_bytes());
    file[12..16].copy_from_slice(&(payload.len() as u32).to_le_bytes());
    file[24..][..compression.len()].copy_from_slice(compression);
    file[56..60].copy_from_slice(b"\xcd\x23\x82\x81");
    file.extend_from_slice(payload);
    file.extend([9; 4000]);
    file
}

#[test]
fn kernels_are_taken_out_of_what_distributions_ship() {
    let image = image();
    for (file, wrapping) in [
        (image.clone(), None),
        (gzip(&image), Some("gzip")),
        (zstd(&image), Some("zstd")),
        (zboot(b"gzip", &gzip(&image)), Some("EFI zboot, gzip")),
        (zboot(b"zstd", &zstd(&image)), Some("EFI zboot, zstd")),
        (
            gzip(&zboot(b"zstd", &zstd(&image))),
            Some("gzip, EFI zboot, zstd"),
        ),
        (gzip(&elf(0xffff_8000_0000_0000, &image)), Some("gzip, ELF")),
    ] {
        let (read, found) = taken(&file, Use::Kernel).unwrap();
        assert_eq!(found.as_deref(), wrapping);
        assert!(read == image, "{wrapping:?}");
    }
    // An initrd is for its kernel to unpack.
    let (read, found) = taken(&gzip(&image), Use::Initrd).unwrap();
    assert_eq!((read, found), (gzip(&image), None));
}

#[test]
fn kernels_that_cannot_be_unpacked_are_refused_by_name() {
    let why = |file: &[u8]| refused(file, Use::Kernel).0;
    assert_eq!(why(b"\xfd7zXZ\0 and so on"), "is compressed with xz");
    let other = zboot(b"lzma", &[1; 100]);
    assert_eq!(why(&other), "is an EFI kernel compressed with \"lzma\"");
    let cut = &zboot(b"gzip", &gzip(&image()))[..5000];
    assert_eq!(why(cut), "is an EFI kernel that is cut short");
    let cut = &gzip(&image())[..900];
    assert!(why(cut).starts_with("is compressed with gzip and cannot be unpacked: "));
    let nested = (0..5).fold(image(), |inner, _| gzip(&inner));
    assert_eq!(why(&nested), "is packed too many times over");
}

#[test]
fn a_small_file_does_not_become_a_huge_kernel() {
    // A zstd frame without a length: a window of 1 MiB, and blocks that repeat a byte 131,072 times.
    let mut bomb = b"\x28\xb5\x2f\xfd\x00\x50".to_vec();
    let block = |last: u32| (last | 1 << 1 | 131_072 << 3).to_le_bytes();
    for _ in 0..MAX_KERNEL_BYTES >> 17 {
        bomb.extend_from_slice(&block(0)[..3]);
        bomb.push(0);
    }
    bomb.extend_from_slice(&block(1)[..3]);
    bomb.push(0);
    assert_eq!(refused(&bomb, Use::Kernel).0, "becomes longer than 256 MiB");
}

/// A program for that physical address, with one part, its entry 8 bytes into it, and a page of uninitialised data.
fn elf(address: u64, program: &[u8]) -> Vec<u8> {
    let mut file = vec![0; 120];
    let mut put = |at: usize, bytes: &[u8]| file[at..][..bytes.len()].copy_from_slice(bytes);
    put(0, b"\x7fELF\x02\x01\x01");
    put(16, &[2, 0, 183, 0, 1]);
    // It is linked to run elsewhere once it has its tables.
    let linked = address ^ 1 << 46;
    put(24, &(linked + 8).to_le_bytes());
    put(32, &64u64.to_le_bytes());
    put(52, &[64, 0, 56, 0, 1]);
    put(64, &[1, 0, 0, 0, 7]);
    let length = program.len() as u64;
    for (place, value) in [120, linked, address, length, length + 4096]
        .iter()
        .enumerate()
    {
        put(72 + 8 * place, &u64::to_le_bytes(*value));
    }
    file.extend_from_slice(program);
    file
}

#[test]
fn a_program_lies_where_it_was_linked_and_gets_its_first_bytes_back() {
    let program: Vec<u8> = (0..1001u32).map(|at| at as u8 | 1).collect();
    // On a page, and not.
    for address in [0x4000_0000u64, 0x4008_0010] {
        let (made, _) = taken(&elf(address, &program), Use::Kernel).unwrap();
        let kernel = Kernel::new(&made[..HEAD_BYTES], made.len() as u64).unwrap();
        assert_eq!(kernel.kind(), KernelKind::Image);
        let place = kernel.layout(64 << 20, None).unwrap().kernel_extent;
        let start = address / 4096 * 4096;
        assert_eq!((place.offset, place.size), (start - RAM, made.len() as u64));
        let long = |at: usize| u64::from_le_bytes(*made[at..].first_chunk().unwrap());
        let stub = (long(40) - start) as usize;
        // The literals behind the stub's 18 instructions, and what it puts back.
        assert_eq!((long(stub + 72), long(stub + 80)), (start, address + 8));
        let saved = &made[stub + 88..];
        assert_eq!(saved.len(), HEAD_BYTES);
        let whole = [saved, &made[HEAD_BYTES..stub]].concat();
        let within = (address - start) as usize;
        assert_eq!(whole[within..][..program.len()], program);
        assert!(
            whole[within + program.len()..]
                .iter()
                .all(|byte| *byte == 0)
        );
        assert!(whole.len() >= within + program.len() + 4096);
    }
}

const RAM: u64 = el2_hyp::machine::RAM_BASE;

#[test]
fn programs_that_cannot_start_are_refused_with_the_reason() {
    let with = |at: usize, bytes: &[u8]| {
        let mut file = elf(RAM, &[1; 100]);
        file[at..][..bytes.len()].copy_from_slice(bytes);
        refused(&file, Use::Kernel).0
    };
    assert_eq!(with(4, &[1]), "is a 32-bit ELF file");
    assert_eq!(
        with(18, &[62]),
        "is an ELF file for another machine (x86-64)"
    );
    assert_eq!(
        with(16, &[3]),
        "is an ELF file that was not linked to a fixed address"
    );
    assert_eq!(with(16, &[1]), "is an ELF file that is no program");
    assert_eq!(
        with(64, &[3]),
        "is a dynamic program of an operating system"
    );
    assert_eq!(with(64, &[4]), "is an ELF file that loads nothing");
    assert_eq!(with(64 + 44, &[1]), "becomes longer than 256 MiB");
    let below = refused(&elf(0x8_0000, &[1; 100]), Use::Kernel).0;
    assert_eq!(
        below,
        "is an ELF file for address 0x80000, where a guest has no memory"
    );
}

proptest! {
    /// Whatever a file says of itself, it is read or refused.
    #[test]
    fn damage_is_survived(
        kind in 0..5usize,
        changes in prop::collection::vec((0..5000usize, any::<u8>()), 1..6),
        from in 0..40_000u64,
    ) {
        let program = elf(RAM, &[1; 100]);
        let (mut file, used) = match kind {
            0 => (qcow2(3, false).1, Use::Disk),
            1 => (qcow2(3, true).1, Use::Disk),
            2 => (zboot(b"zstd", &zstd(&image())), Use::Kernel),
            3 => (gzip(&program), Use::Kernel),
            _ => (program, Use::Kernel),
        };
        for (at, byte) in changes {
            let at = at % file.len();
            file[at] = byte;
        }
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        fs::write(&path, &file).unwrap();
        if let Ok(mut content) = Content::open(&path, used) {
            let from = from % content.length().max(1);
            let _ = content.read_at(&mut [0; 5000], from);
        }
    }
}
