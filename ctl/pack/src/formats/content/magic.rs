//! What a file is by its first bytes, if it is not what it is to be.

use std::fmt;
use std::path::Path;

use super::Use;

/// How much of a file's start is looked at, bytes.
pub const START_BYTES: usize = 512;

/// QEMU's format, the one that is read.
pub const QCOW2: &str = "a qcow2 disk";

/// A format in which there is something else than it seems.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disguise {
    /// A disk that is not stored byte by byte.
    Disk(&'static str),
    /// Compressed, and with what it is unpacked.
    Compressed(&'static str, &'static str),
    /// Wrapped for U-Boot.
    UBoot,
}

/// First bytes, where they stand, and what they say. A VHD of fixed size has its mark at its end alone: it can be used
/// as it is.
const DISKS: &[(usize, &[u8], &str)] = &[
    (0, b"QFI\xfb\0\0\0\x01", "a qcow disk of version 1"),
    (0, b"QFI\xfb", QCOW2),
    (0, b"KDMV", "a VMDK disk"),
    (0, b"COWD", "a VMDK disk"),
    (0, b"# Disk DescriptorFile", "a VMDK disk's description"),
    (0x40, b"\x7f\x10\xda\xbe", "a VDI disk"),
    (0, b"vhdxfile", "a VHDX disk"),
    (0, b"conectix", "a VHD disk"),
    (0, b"QED\0", "a QED disk"),
    (0, b"WithoutFreeSpace", "a Parallels disk"),
    (0, b"WithouFreSpacExt", "a Parallels disk"),
];

/// What downloads of disks are compressed with, and what unpacks them.
const COMPRESSIONS: &[(&[u8], &str, &str)] = &[
    (b"\x1f\x8b\x08", "gzip", "gunzip -k"),
    (b"\xfd7zXZ\0", "xz", "unxz -k"),
    (b"\x28\xb5\x2f\xfd", "zstd", "unzstd"),
    (b"BZh", "bzip2", "bunzip2 -k"),
    (b"PK\x03\x04", "zip", "unzip"),
];

const UBOOT: &[u8] = b"\x27\x05\x19\x56";

impl Disguise {
    /// What a file with that start is, if that is not what it is to be `used` for.
    pub fn of(start: &[u8], used: Use) -> Option<Self> {
        let has = |at: usize, sign: &[u8]| start.get(at..).is_some_and(|it| it.starts_with(sign));
        let disk = || DISKS.iter().find(|(at, sign, _)| has(*at, sign));
        let disk = disk().map(|(_, _, name)| Self::Disk(name));
        let compressed = || COMPRESSIONS.iter().find(|(sign, _, _)| has(0, sign));
        match used {
            Use::Kernel => disk,
            Use::Initrd => has(0, UBOOT).then_some(Self::UBoot),
            Use::Disk => disk.or_else(|| {
                let (_, name, unpack) = compressed()?;
                Some(Self::Compressed(name, unpack))
            }),
        }
    }

    /// What to say of a file that is used nevertheless, since only its guest can know what to make of it.
    pub fn note(self, path: &Path) -> String {
        let path = path.display();
        match self {
            Self::UBoot => format!(
                "{path} is {self}, which Linux does not look into: `dumpimage -T ramdisk -p 0 -o initrd {path}` takes it out"
            ),
            Self::Compressed(_, unpack) => format!(
                "{path} is {self}, and so will the guest's disk be: if it is to find a file system there, `{unpack} {path}` first"
            ),
            Self::Disk(_) => format!("{path} is {self}"),
        }
    }
}

impl fmt::Display for Disguise {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Disk(name) => f.write_str(name),
            Self::Compressed(name, _) => write!(f, "compressed with {name}"),
            Self::UBoot => f.write_str("wrapped for U-Boot"),
        }
    }
}
