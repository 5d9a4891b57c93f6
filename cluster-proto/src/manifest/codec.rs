//! A manifest as bytes.

use core::fmt;
use core::marker::PhantomData;

use serde::de::DeserializeOwned;

use super::extension::{self, EXTENSION_BYTES, Extension, Group, GuestExtension, Workload};
use super::nic::NicRulesRecord;
use super::policies::{POLICIES_BYTES, Policies, PoliciesView};
use super::{
    Board, CommandLine, Guest, Image, MAX_BOARDS, MAX_GUEST_DISKS, MAX_GUESTS, MAX_IMAGES,
    MAX_NIC_RULES, MAX_NICS, Name, Protection, Serial, Summary,
};
use crate::checksum::crc32c;
use crate::ids::GuestSet;
use crate::limits::{BASE_GUESTS, GROUPS, SERVICES};
use crate::state::start_order::dependency_set;
use crate::state::types::{GuestPolicy, ServiceSpec, VolumeOptionList};
use crate::wire::codec::{Reader, Writer};

/// The first bytes of a manifest.
const MAGIC: [u8; 8] = *b"HEARTHPK";
/// The version of the format that this writes.
const VERSION: u32 = 3;
/// The version of one in which numbers of boards are unused: who does not know that would wait for them.
const WITH_UNUSED: u32 = 4;
/// The version of one in which a network card may do more than the usual, which stands behind the guests: who does not
/// know that would run them without.
const WITH_RULES: u32 = 5;
/// The version of one in which guests are to stay on their boards. Which ones stands behind the guests and before the
/// rules, bit *n* for guest *n*.
const WITH_STAYS: u32 = 6;
/// The version of one in which guests are protected. Two more such sets follow: those with snapshots, and those whose
/// memory is kept.
const WITH_PROTECTION: u32 = 7;
/// The version of one with an [`Extension`], which takes the place of the sets. Only it can have more than
/// [`BASE_GUESTS`] guests.
const WITH_SERVICES: u32 = 8;
/// The version of one with [`Policies`] behind that extension. Only it can have guests that skip PCI device numbers.
const WITH_POLICIES: u32 = 9;
/// Bytes before the records: magic, then version, length and CRC-32C of the records as little-endian words.
pub const HEAD_BYTES: usize = 20;
/// The longest manifest, head included.
pub const MAX_MANIFEST_BYTES: usize = 768 << 10;

/// More than the encoding of any record adds to its text: counts, numbers, a digest, addresses.
const RECORD_BYTES: usize = 64;
/// Most that a guest's disks take up in its record.
const DISKS_BYTES: usize = MAX_GUEST_DISKS * (16 + Name::MAX_BYTES + Serial::MAX_BYTES);
/// Most that its cards' rules take up.
const RULES_BYTES: usize = MAX_NICS * (2 + MAX_NIC_RULES);
/// Most that [`Sets`] take up.
const SETS_BYTES: usize = 3 * 10;
const _: () = assert!(BASE_GUESTS <= u64::BITS as usize);
const _: () = assert!(
    HEAD_BYTES
        + SETS_BYTES
        + EXTENSION_BYTES
        + POLICIES_BYTES
        + RECORD_BYTES
        + Name::MAX_BYTES
        + MAX_BOARDS * (RECORD_BYTES + Name::MAX_BYTES)
        + MAX_IMAGES * RECORD_BYTES
        + MAX_GUESTS
            * (RECORD_BYTES + Name::MAX_BYTES + CommandLine::MAX_BYTES + DISKS_BYTES + RULES_BYTES)
        <= MAX_MANIFEST_BYTES
);

/// The guests that are to stay, those with snapshots, and those whose memory is kept: bit *n* for guest *n*.
type Sets = [u64; 3];

/// Why bytes are not a manifest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ManifestError {
    /// They do not begin like one.
    NotAManifest,
    /// It is of another version.
    Version {
        /// Which.
        found: u32,
    },
    /// It ends early, or goes on behind its end.
    Length {
        /// What its head says, bytes behind the head.
        said: u32,
        /// What is there.
        found: u32,
    },
    /// It is longer than [`MAX_MANIFEST_BYTES`].
    TooLarge {
        /// How long it is, in bytes.
        bytes: u32,
    },
    /// Its bytes changed since it was written.
    Checksum,
    /// The summary makes no sense: no or too many boards, images or guests, or a board that is not there.
    Summary,
    /// A record makes no sense.
    Record {
        /// Boards first, then images, then guests, then addresses, groups and services as one; counted from 0.
        index: u16,
    },
    /// Something stands behind the last record.
    Trailing,
}

impl fmt::Display for ManifestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotAManifest => write!(f, "does not begin like a manifest"),
            Self::Version { found } => {
                write!(
                    f,
                    "has format version {found}; this image reads {VERSION}: pack it again"
                )
            }
            Self::Length { said, found } => {
                write!(
                    f,
                    "is {found} bytes long after its header, which says {said}"
                )
            }
            Self::TooLarge { bytes } => {
                write!(f, "is {bytes} bytes long; the most is {MAX_MANIFEST_BYTES}")
            }
            Self::Checksum => write!(f, "is corrupted: its checksum is wrong"),
            Self::Summary => write!(f, "has an invalid summary"),
            Self::Record { index } => write!(f, "has an invalid record ({index})"),
            Self::Trailing => write!(f, "has extra bytes after its last record"),
        }
    }
}

impl core::error::Error for ManifestError {}

/// Why a manifest was not written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EncodeError {
    /// There are more boards, images or guests than a manifest holds, or no board.
    Count,
    /// The buffer is too small.
    Buffer,
}

impl fmt::Display for EncodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Count => write!(
                f,
                "a cluster has 1 to {MAX_BOARDS} boards, up to {MAX_GUESTS} guests, {MAX_IMAGES} images, \
                 {GROUPS} groups and {SERVICES} services"
            ),
            Self::Buffer => write!(f, "the buffer is too small for the manifest"),
        }
    }
}

impl core::error::Error for EncodeError {}

/// Writes a manifest into `buffer` and gives the part that it fills; [`MAX_MANIFEST_BYTES`] are always enough.
/// The counts in `summary` are set from the lists.
///
/// # Errors
/// [`EncodeError`] where a list is too long or the buffer too small.
pub fn encode<'b>(
    summary: Summary,
    boards: &[Board],
    images: &[Image],
    guests: &[Guest],
    buffer: &'b mut [u8],
) -> Result<&'b [u8], EncodeError> {
    let workload = Workload {
        guests,
        ..Workload::default()
    };
    encode_workload(summary, boards, images, workload, buffer)
}

/// Like [`encode`], with groups and services.
///
/// # Errors
/// [`EncodeError`] where a list is too long or the buffer too small.
pub fn encode_workload<'b>(
    summary: Summary,
    boards: &[Board],
    images: &[Image],
    workload: Workload<'_>,
    buffer: &'b mut [u8],
) -> Result<&'b [u8], EncodeError> {
    encode_with_policies(summary, boards, images, workload, Policies::DEFAULT, buffer)
}

/// Like [`encode_workload`], with failover delays, checks and the rejoin grace.
///
/// # Errors
/// [`EncodeError`] where a list is too long or the buffer too small.
pub fn encode_with_policies<'b>(
    mut summary: Summary,
    boards: &[Board],
    images: &[Image],
    workload: Workload<'_>,
    policies: Policies<'_>,
    buffer: &'b mut [u8],
) -> Result<&'b [u8], EncodeError> {
    let skips_pci_numbers = |it: &Guest| it.machine.bus.vacant() != 0;
    let has_policies = !policies.is_default() || workload.guests.iter().any(skips_pci_numbers);
    let (guests, is_extended) = (workload.guests, has_policies || workload.needs_extension());
    let count = |length: usize, most: usize| {
        u16::try_from(length)
            .ok()
            .filter(|_| length <= most)
            .ok_or(EncodeError::Count)
    };
    let narrow = |count| u8::try_from(count).map_err(|_| EncodeError::Count);
    summary.boards = narrow(count(boards.len(), MAX_BOARDS)?)?;
    summary.images = count(images.len(), MAX_IMAGES)?;
    summary.guests = narrow(count(guests.len(), MAX_GUESTS)?)?;
    count(workload.groups.len(), GROUPS)?;
    count(workload.services.len(), SERVICES)?;
    if summary.board.0 >= summary.boards {
        return Err(EncodeError::Count);
    }
    let mut end = HEAD_BYTES;
    put(&summary, buffer, &mut end)?;
    boards
        .iter()
        .try_for_each(|board| put(board, buffer, &mut end))?;
    images
        .iter()
        .try_for_each(|image| put(image, buffer, &mut end))?;
    guests
        .iter()
        .try_for_each(|guest| put(guest, buffer, &mut end))?;
    let set = |has: fn(&Guest) -> bool| {
        let numbered = (0..u64::BITS).zip(guests);
        numbered.fold(0, |set, it| set | u64::from(has(it.1)) << it.0)
    };
    let stays = set(|it| it.stay);
    let snapshot = set(|it| it.protect == Protection::Snapshot);
    let memory = set(|it| it.protect == Protection::Memory);
    let protects = snapshot | memory != 0;
    if is_extended {
        let mut to = Writer::new(&mut buffer[end..]);
        workload
            .put_extension(&mut to)
            .map_err(|_| EncodeError::Buffer)?;
        if has_policies {
            policies
                .put(guests.len(), &mut to)
                .map_err(|_| EncodeError::Buffer)?;
        }
        end += to.used();
    } else if protects {
        put(&[stays, snapshot, memory], buffer, &mut end)?;
    } else if stays != 0 {
        put(&stays, buffer, &mut end)?;
    }
    let plain = end;
    for (guest, of) in (0..).zip(guests) {
        for (nic, it) in (0..).zip(&of.nics).filter(|it| !it.1.rules.is_default()) {
            let rules = it.rules.clone();
            put(&NicRulesRecord { guest, nic, rules }, buffer, &mut end)?;
        }
    }

    let (head, records) = buffer[..end].split_at_mut(HEAD_BYTES);
    let length = u32::try_from(records.len()).map_err(|_| EncodeError::Buffer)?;
    head[..8].copy_from_slice(&MAGIC);
    let gaps = boards.iter().any(Board::is_unused);
    let version = match end > plain {
        _ if has_policies => WITH_POLICIES,
        _ if is_extended => WITH_SERVICES,
        _ if protects => WITH_PROTECTION,
        _ if stays != 0 => WITH_STAYS,
        true => WITH_RULES,
        false if gaps => WITH_UNUSED,
        false => VERSION,
    };
    head[8..12].copy_from_slice(&version.to_le_bytes());
    head[12..16].copy_from_slice(&length.to_le_bytes());
    head[16..20].copy_from_slice(&crc32c(records).to_le_bytes());
    Ok(&buffer[..end])
}

/// Appends one record.
fn put(
    record: &impl serde::Serialize,
    buffer: &mut [u8],
    end: &mut usize,
) -> Result<(), EncodeError> {
    let room = buffer.get_mut(*end..).ok_or(EncodeError::Buffer)?;
    *end += postcard::to_slice(record, room)
        .map_err(|_| EncodeError::Buffer)?
        .len();
    Ok(())
}

/// A manifest whose bytes have been checked: all its records decode.
#[derive(Clone, Debug)]
pub struct ManifestView<'a> {
    bytes: &'a [u8],
    summary: Summary,
    boards: &'a [u8],
    images: &'a [u8],
    guests: &'a [u8],
    sets: Sets,
    extension: Extension<'a>,
    policies: PoliciesView<'a>,
    rules: &'a [u8],
}

impl<'a> ManifestView<'a> {
    /// Checks `bytes`, all of them, and decodes every record once.
    ///
    /// # Errors
    /// A [`ManifestError`] for bytes that [`encode`] has not written.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, ManifestError> {
        let (version, records) = check_head(bytes)?;
        let (summary, boards) =
            postcard::take_from_bytes::<Summary>(records).map_err(|_| ManifestError::Summary)?;
        let (boards_said, images_said) = (u16::from(summary.boards), summary.images);
        let guests_said = u16::from(summary.guests);
        let most_guests = if version < WITH_SERVICES {
            BASE_GUESTS
        } else {
            MAX_GUESTS
        };
        if usize::from(summary.boards) > MAX_BOARDS
            || usize::from(summary.images) > MAX_IMAGES
            || usize::from(summary.guests) > most_guests
            || summary.board.0 >= summary.boards
        {
            return Err(ManifestError::Summary);
        }
        let images = skip::<Board>(boards, boards_said, 0)?;
        let guests = skip::<Image>(images, images_said, boards_said)?;
        let behind = skip::<Guest>(guests, guests_said, boards_said + images_said)?;
        let (sets, behind) = match version {
            WITH_STAYS | WITH_PROTECTION => take_sets(behind, version, summary.guests)?,
            _ => ([0; 3], behind),
        };
        let mut behind = Reader::new(behind);
        let extension = match version {
            WITH_SERVICES.. => Extension::take(&mut behind, summary.guests),
            _ => Some(Extension::default()),
        };
        let policies = match version {
            WITH_POLICIES.. => PoliciesView::take(&mut behind, summary.guests),
            _ => Some(PoliciesView::DEFAULT),
        };
        let index = boards_said + images_said + guests_said;
        let (extension, rules) = (
            extension.ok_or(ManifestError::Record { index })?,
            behind.rest(),
        );
        if !rules.is_empty() && version < WITH_RULES {
            return Err(ManifestError::Trailing);
        }
        let view = Self {
            bytes,
            summary,
            boards,
            images,
            guests,
            sets,
            extension,
            policies: policies.ok_or(ManifestError::Record { index })?,
            rules,
        };
        view.check_rules(boards_said + images_said)?;
        // A guest of boards that are not in the list, or run none, would run nowhere, and nobody would say so.
        let hosts = view.hosts();
        let elsewhere = |guest: Guest| {
            let first = 1u16.checked_shl(guest.first_board().0.into());
            let starts = guest.board.is_none() || first.unwrap_or(0) & hosts != 0;
            !starts || (guest.allowed != 0 && guest.allowed & hosts == 0)
        };
        match (boards_said + images_said..)
            .zip(view.guests())
            .find_map(|(index, guest)| elsewhere(guest).then_some(index))
        {
            Some(index) => Err(ManifestError::Record { index }),
            None => Ok(view),
        }
    }

    /// All its bytes.
    pub fn bytes(&self) -> &'a [u8] {
        self.bytes
    }

    /// What stands before the lists.
    pub fn summary(&self) -> &Summary {
        &self.summary
    }

    /// The boards, in order of [`super::BoardNumber`].
    pub fn boards(&self) -> impl Iterator<Item = Board> + use<'a> {
        Records::new(self.boards, self.summary.boards.into())
    }

    /// The boards that run guests, bit *n* for board *n*.
    pub fn hosts(&self) -> u16 {
        let numbered = self.boards().zip(0..u16::BITS);
        numbered.fold(0, |hosts, (board, number)| {
            hosts | u16::from(!board.witness) << number
        })
    }

    /// The images, in order of [`super::ImageNumber`].
    pub fn images(&self) -> impl Iterator<Item = Image> + use<'a> {
        Records::new(self.images, self.summary.images)
    }

    /// The guests, in the operator's order, and then the groups' templates.
    pub fn guests(&self) -> impl Iterator<Item = Guest> + use<'a> {
        let mut rules = self.rules().peekable();
        let (sets, mut extensions) = (self.sets, Reader::new(self.extension.guests));
        let guests = Records::<Guest>::new(self.guests, self.summary.guests.into());
        (0..).zip(guests).map(move |(number, mut guest)| {
            let [stays, snapshot, memory] =
                sets.map(|set| set.unbounded_shr(u32::from(number)) & 1 != 0);
            guest.stay = stays;
            if memory {
                guest.protect = Protection::Memory;
            } else if snapshot {
                guest.protect = Protection::Snapshot;
            }
            while let Some(it) = rules.next_if(|it| it.guest == number) {
                if let Some(nic) = guest.nics.get_mut(usize::from(it.nic)) {
                    nic.rules = it.rules;
                }
            }
            extension::extend(&mut guest, &mut extensions);
            guest
        })
    }

    /// The options of each guest's volumes, in the order of [`Self::guests`]. Earlier versions yield nothing.
    pub fn volume_options(&self) -> impl Iterator<Item = VolumeOptionList> + use<'a> {
        extension::decode::<GuestExtension>(self.extension.guests).map(|it| it.volumes)
    }

    /// The guests that each guest starts after, by position. An earlier version has none.
    pub fn dependencies(&self) -> impl Iterator<Item = GuestSet> + use<'a> {
        extension::decode::<GuestExtension>(self.extension.guests)
            .map(|it| dependency_set(&it.after))
    }

    /// Each guest's failover delay and check, in the order of [`Self::guests`]. Earlier versions yield nothing.
    pub fn policies(&self) -> impl Iterator<Item = GuestPolicy> + use<'a> {
        extension::decode(self.policies.guests)
    }

    /// True if the board runs its guests by itself, without a cluster state, and answers no tool.
    pub fn is_standalone(&self) -> bool {
        self.summary().boards < 2 && !self.policies.is_cluster_of_one
    }

    /// The cluster's rejoin grace, in milliseconds.
    pub fn rejoin_grace_ms(&self) -> u32 {
        self.policies.rejoin_grace_ms
    }

    /// The groups, in the operator's order.
    pub fn groups(&self) -> impl Iterator<Item = Group> + use<'a> {
        extension::decode(self.extension.groups)
    }

    /// The services, in the operator's order. Their back ends are positions in [`Self::guests`] or [`Self::groups`].
    pub fn services(&self) -> impl Iterator<Item = ServiceSpec> + use<'a> {
        extension::decode(self.extension.services)
    }

    /// What cards may do, in the order of guests and cards.
    fn rules(&self) -> Records<'a, NicRulesRecord> {
        // As many as there are.
        Records::new(self.rules, u16::MAX)
    }

    /// Whether the rules are those of cards that there are, in order, and each once. The first guest's record has the
    /// number `first`.
    fn check_rules(&self, first: u16) -> Result<(), ManifestError> {
        let mut guests = (0..).zip(Records::<Guest>::new(
            self.guests,
            self.summary.guests.into(),
        ));
        let mut last: Option<(u8, usize)> = None;
        let (mut cards, mut rest) = (0, self.rules);
        while !rest.is_empty() {
            let (it, behind) = postcard::take_from_bytes::<NicRulesRecord>(rest)
                .map_err(|_| ManifestError::Trailing)?;
            rest = behind;
            let wrong = ManifestError::Record {
                index: first + u16::from(it.guest),
            };
            let place = (it.guest, usize::from(it.nic));
            if last.is_none_or(|last| last.0 < it.guest) {
                let guest = guests.find(|guest| guest.0 == it.guest).ok_or(wrong)?;
                cards = guest.1.nics.len();
            }
            let follows = last.is_none_or(|last| last < place);
            if !follows || place.1 >= cards || it.rules.is_default() || !it.rules.is_valid() {
                return Err(wrong);
            }
            last = Some(place);
        }
        Ok(())
    }
}

/// Checks the head and gives the version, and the records behind it.
fn check_head(bytes: &[u8]) -> Result<(u32, &[u8]), ManifestError> {
    if bytes.len() > MAX_MANIFEST_BYTES {
        return Err(ManifestError::TooLarge {
            bytes: saturated(bytes.len()),
        });
    }
    let rest = bytes
        .strip_prefix(&MAGIC)
        .ok_or(ManifestError::NotAManifest)?;
    let (words, records) = rest
        .split_at_checked(HEAD_BYTES - 8)
        .ok_or(ManifestError::NotAManifest)?;
    let word = |index: usize| {
        let bytes = words[index * 4..].first_chunk().copied();
        bytes
            .map(u32::from_le_bytes)
            .ok_or(ManifestError::NotAManifest)
    };
    let (version, said, checksum) = (word(0)?, word(1)?, word(2)?);
    if !(VERSION..=WITH_POLICIES).contains(&version) {
        return Err(ManifestError::Version { found: version });
    }
    let found = saturated(records.len());
    if said != found {
        return Err(ManifestError::Length { said, found });
    }
    if crc32c(records) != checksum {
        return Err(ManifestError::Checksum);
    }
    Ok((version, records))
}

/// The sets of so many guests, and what stands behind them. If an older version could say the same, that would be
/// written.
fn take_sets(mut bytes: &[u8], version: u32, guests: u8) -> Result<(Sets, &[u8]), ManifestError> {
    let mut sets: Sets = [0; 3];
    let protects = version >= WITH_PROTECTION;
    let written = if protects { sets.len() } else { 1 };
    for set in &mut sets[..written] {
        (*set, bytes) = postcard::take_from_bytes(bytes).map_err(|_| ManifestError::Trailing)?;
    }
    let [stays, snapshot, memory] = sets;
    let newest = if protects { snapshot | memory } else { stays };
    let beyond = (stays | snapshot | memory).checked_shr(guests.into());
    match newest != 0 && beyond.unwrap_or(0) == 0 && snapshot & memory == 0 {
        true => Ok((sets, bytes)),
        false => Err(ManifestError::Trailing),
    }
}

/// A length as a word; no entry of an archive is longer.
fn saturated(length: usize) -> u32 {
    u32::try_from(length).unwrap_or(u32::MAX)
}

/// Decodes `count` records of one kind and gives what stands behind them.
fn skip<T: DeserializeOwned>(
    mut bytes: &[u8],
    count: u16,
    first: u16,
) -> Result<&[u8], ManifestError> {
    for index in first..first + count {
        let taken = postcard::take_from_bytes::<T>(bytes);
        bytes = taken.map_err(|_| ManifestError::Record { index })?.1;
    }
    Ok(bytes)
}

/// Records of one kind, decoded one at a time.
struct Records<'a, T> {
    bytes: &'a [u8],
    left: u16,
    kind: PhantomData<T>,
}

impl<'a, T> Records<'a, T> {
    fn new(bytes: &'a [u8], left: u16) -> Self {
        Self {
            bytes,
            left,
            kind: PhantomData,
        }
    }
}

impl<T: DeserializeOwned> Iterator for Records<'_, T> {
    type Item = T;

    fn next(&mut self) -> Option<T> {
        self.left = self.left.checked_sub(1)?;
        let (record, rest) = postcard::take_from_bytes(self.bytes).ok()?;
        self.bytes = rest;
        Some(record)
    }
}
