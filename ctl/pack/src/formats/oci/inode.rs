//! What a layer's member says about a file, checked and reduced to what a squashfs can hold.

use std::collections::BTreeMap;

use tar::EntryType;

use super::error::{Result, check_count, check_size, damaged};
use super::limits::{MAX_NAME_BYTES, MAX_XATTR_BYTES, MAX_XATTRS};
use super::{acl, path};
use crate::formats::image_store::ImageError;
use crate::formats::tar_reader::{Member, parse_number};

const XATTR_KEY_PREFIX: &str = "SCHILY.xattr.";
/// Squashfs has no others, and so no access control lists.
const XATTR_NAMESPACES: [&str; 3] = ["user", "trusted", "security"];
/// These would steer the guest's overlay, or are labels of the machine that has built the image.
const DROPPED_XATTRS: [&str; 3] = ["trusted.overlay.", "user.overlay.", "security.selinux"];
/// The memory that an extended attribute takes beside its name and value.
const XATTR_OVERHEAD_BYTES: usize = 64;
const PERMISSION_BITS: u32 = 0o7777;
const MAX_DEVICE_MAJOR: u32 = (1 << 12) - 1;
const MAX_DEVICE_MINOR: u32 = (1 << 20) - 1;

/// The key and value of a pax record with an extended attribute.
type Xattr = (Box<str>, Box<[u8]>);

pub struct Inode {
    pub kind: Kind,
    pub mode: u32,
    pub uid: u32,
    pub gid: u32,
    /// Seconds since 1970.
    pub mtime: u32,
    pub xattrs: Box<[Xattr]>,
    /// It had an access control list, which is dropped.
    pub had_acl: bool,
}

pub enum Kind {
    Folder,
    /// Its contents are those of the member with this number, counted through all layers.
    File {
        member: usize,
        length: u64,
    },
    Symlink(Box<[u8]>),
    Device {
        entry_type: EntryType,
        major: u32,
        minor: u32,
    },
    Fifo,
}

impl Inode {
    /// A folder that no member describes.
    pub fn implied_folder() -> Self {
        Self {
            kind: Kind::Folder,
            mode: 0o755,
            uid: 0,
            gid: 0,
            mtime: 0,
            xattrs: Box::default(),
            had_acl: false,
        }
    }

    /// `member` is not a hard link. As in Docker, blank fields mean zero, and the owner's name is ignored.
    pub fn of(member: &Member, number: usize) -> Result<Self> {
        let header = &member.header;
        let id = |key, in_header: u64| {
            let id = member
                .record(key)
                .map_or(Some(in_header), |it| parse_number(it).ok());
            let id = id
                .and_then(|it| u32::try_from(it).ok())
                .filter(|it| *it != u32::MAX);
            id.ok_or_else(|| invalid_member(member, "has an invalid owner"))
        };
        let mtime = match member.record("mtime") {
            Some(time) => time
                .split(|it| *it == b'.')
                .next()
                .and_then(|it| parse_number(it).ok()),
            None => header.mtime().ok().filter(|it| it.cast_signed() >= 0),
        };
        Ok(Self {
            kind: Kind::of(member, number)?,
            mode: acl::restrict(member, header.mode().unwrap_or(0) & PERMISSION_BITS),
            uid: id("uid", header.uid().unwrap_or(0))?,
            gid: id("gid", header.gid().unwrap_or(0))?,
            mtime: mtime.unwrap_or(0).try_into().unwrap_or(u32::MAX),
            xattrs: xattrs(member)?,
            had_acl: acl::is_present(member),
        })
    }

    pub fn is_folder(&self) -> bool {
        matches!(self.kind, Kind::Folder)
    }

    /// The memory that its link target and its extended attributes take.
    pub fn metadata_bytes(&self) -> usize {
        let target = match &self.kind {
            Kind::Symlink(target) => target.len(),
            _ => 0,
        };
        let xattrs = self.xattrs.iter();
        xattrs.fold(target, |sum, (key, value)| {
            sum + key.len() + value.len() + XATTR_OVERHEAD_BYTES
        })
    }
}

impl Kind {
    fn of(member: &Member, number: usize) -> Result<Self> {
        let header = &member.header;
        Ok(match header.entry_type() {
            EntryType::Directory => Self::Folder,
            // The oldest format has no type for folders.
            EntryType::Regular if member.path.ends_with(b"/") => Self::Folder,
            EntryType::Regular | EntryType::Continuous | EntryType::GNUSparse => Self::File {
                member: number,
                length: member.length,
            },
            EntryType::Symlink if member.link.is_empty() => {
                return Err(invalid_member(member, "is a link without a target"));
            }
            EntryType::Symlink => {
                path::check(&member.link)?;
                Self::Symlink(member.link[..].into())
            }
            EntryType::Fifo => Self::Fifo,
            entry_type @ (EntryType::Char | EntryType::Block) => {
                let numbers = [header.device_major(), header.device_minor()];
                let [major, minor] = numbers.map(|it| it.ok().flatten().unwrap_or(0));
                if major > MAX_DEVICE_MAJOR || minor > MAX_DEVICE_MINOR {
                    return Err(invalid_member(member, "has an invalid device number"));
                }
                Self::Device {
                    entry_type,
                    major,
                    minor,
                }
            }
            _ => return Err(invalid_member(member, "has an unknown type")),
        })
    }
}

fn xattrs(member: &Member) -> Result<Box<[Xattr]>> {
    let mut xattrs = BTreeMap::new();
    for (key, value) in member.records() {
        if let Ok(key) = str::from_utf8(key)
            && let Some(name) = key.strip_prefix(XATTR_KEY_PREFIX)
            && is_kept(name)
        {
            check_count(name.len(), MAX_NAME_BYTES, "bytes in a name")?;
            check_size(
                value.len() as u64,
                MAX_XATTR_BYTES as u64,
                "an extended attribute",
            )?;
            xattrs.insert(key.into(), value.into());
            check_count(xattrs.len(), MAX_XATTRS, "extended attributes of a file")?;
        }
    }
    Ok(xattrs.into_iter().collect())
}

fn is_kept(xattr: &str) -> bool {
    let (namespace, name) = xattr.split_once('.').unwrap_or_default();
    XATTR_NAMESPACES.contains(&namespace)
        && !name.is_empty()
        && !name.contains('\0')
        && !DROPPED_XATTRS.iter().any(|it| xattr.starts_with(it))
}

pub fn invalid_member(member: &Member, what: &str) -> ImageError {
    damaged(format_args!("{} {what}", member.path.escape_ascii()))
}
