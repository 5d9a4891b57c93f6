//! Replaces a file's POSIX access control list, which a squashfs cannot hold, with a mode that grants no more.
//!
//! With a list, the mode's group bits are only its mask, and an entry may deny a user what everybody else has. So the
//! mode alone would grant more than the list does.

use crate::formats::tar_reader::Member;

/// The pax records with a file's own list: as Linux stores it, and as text.
const BINARY_KEY: &str = "SCHILY.xattr.system.posix_acl_access";
const TEXT_KEY: &str = "SCHILY.acl.access";
/// The same for the list that a folder gives to new files.
const DEFAULT_KEYS: [&str; 2] = [
    "SCHILY.xattr.system.posix_acl_default",
    "SCHILY.acl.default",
];
const BINARY_HEADER: [u8; 4] = 2_u32.to_le_bytes();
/// A tag of 16 bits, permissions of 16 bits, and an ID of 32 bits.
const BINARY_ENTRY_BYTES: usize = 8;
const ALL: u32 = 0o7;
const GROUP_AND_OTHER: u32 = 0o77;

/// Whom an entry is for.
#[derive(Clone, Copy, PartialEq)]
enum Tag {
    Owner,
    User,
    OwningGroup,
    Group,
    Mask,
    Other,
}

/// A tag and its permissions.
type Entry = (Tag, u32);

/// Whether a member has a list.
pub fn is_present(member: &Member) -> bool {
    let mut keys = [BINARY_KEY, TEXT_KEY].into_iter().chain(DEFAULT_KEYS);
    keys.any(|key| member.record(key).is_some_and(|it| !it.is_empty()))
}

/// Removes from `mode` what the member's list denies to anybody. Only the owner keeps access if it is unreadable.
pub fn restrict(member: &Member, mode: u32) -> u32 {
    let record = |key| member.record(key).filter(|it| !it.is_empty());
    let lists = [
        record(BINARY_KEY).map(parse_binary),
        record(TEXT_KEY).map(parse_text),
    ];
    let allowed = lists
        .into_iter()
        .flatten()
        .map(|it| it.map_or(0, |it| allowed_bits(&it)));
    allowed.fold(mode, |mode, allowed| mode & (allowed | !GROUP_AND_OTHER))
}

/// The group's and the others' bits. A named user may fall into either class, and a named group into the second.
fn allowed_bits(entries: &[Entry]) -> u32 {
    let common = |tag| {
        entries
            .iter()
            .filter(|it| it.0 == tag)
            .fold(ALL, |all, it| all & it.1)
    };
    let has_names = entries
        .iter()
        .any(|it| matches!(it.0, Tag::User | Tag::Group));
    let (mask, users) = (common(Tag::Mask), common(Tag::User));
    let group = common(Tag::OwningGroup) & users & mask;
    let named = if has_names {
        users & common(Tag::Group) & mask
    } else {
        ALL
    };
    (group << 3) | (common(Tag::Other) & named)
}

fn parse_binary(value: &[u8]) -> Option<Vec<Entry>> {
    let (entries, rest) = value
        .strip_prefix(&BINARY_HEADER)?
        .as_chunks::<BINARY_ENTRY_BYTES>();
    let entry = |bytes: &[u8; BINARY_ENTRY_BYTES]| {
        let tag = match u16::from_le_bytes([bytes[0], bytes[1]]) {
            0x01 => Tag::Owner,
            0x02 => Tag::User,
            0x04 => Tag::OwningGroup,
            0x08 => Tag::Group,
            0x10 => Tag::Mask,
            0x20 => Tag::Other,
            _ => return None,
        };
        Some((tag, u32::from(bytes[2]) & ALL))
    };
    rest.is_empty()
        .then(|| entries.iter().map(entry).collect())?
}

/// Entries such as `user:app:r-x` are separated by commas or line feeds. An ID or a comment may follow each.
fn parse_text(value: &[u8]) -> Option<Vec<Entry>> {
    let entry = |text: &str| {
        let mut fields = text.split(':');
        let tag = match (fields.next()?, fields.next()?.is_empty()) {
            ("user", true) => Tag::Owner,
            ("user", false) => Tag::User,
            ("group", true) => Tag::OwningGroup,
            ("group", false) => Tag::Group,
            ("mask", _) => Tag::Mask,
            ("other", _) => Tag::Other,
            _ => return None,
        };
        let letters = fields.next()?.bytes().zip(*b"rwx").zip([4, 2, 1]);
        Some((
            tag,
            letters
                .filter(|((found, letter), _)| found == letter)
                .map(|it| it.1)
                .sum(),
        ))
    };
    let entries = str::from_utf8(value).ok()?.split([',', '\n']);
    entries.filter(|it| !it.is_empty()).map(entry).collect()
}
