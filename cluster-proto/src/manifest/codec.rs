//! A manifest as bytes.

use core::fmt;

use super::{
    Board, CommandLine, Group, Guest, Image, MAX_BOARDS, MAX_GUEST_DISKS, MAX_GUESTS, MAX_IMAGES,
    MAX_NIC_RULES, MAX_NICS, Name, NicAddress, Serial, Summary, Workload,
};
use crate::checksum::crc32c;
use crate::ids::{GuestId, GuestSet};
use crate::limits::{GROUPS, REJOIN_GRACE_MAX_MS, SERVICES};
use crate::state::start_order::{dependency_list, dependency_set};
use crate::state::types::{
    Backends, DependencyList, GuestPolicy, ServiceSpec, VolumeOptionList, VolumeOptions,
};
use crate::wire::codec::{Full, Reader, Wire, Writer, record};

/// The first bytes of a manifest.
const MAGIC: [u8; 8] = *b"HEARTHPK";
/// The version of the format. Backups store manifests, so a change of any record's encoding needs a new version, and a
/// reader of this one in the converter.
pub const VERSION: u32 = 10;
/// Bytes before the records: magic, then version, length and CRC-32C of the records as little-endian words.
pub const HEAD_BYTES: usize = 20;
/// The longest manifest, head included.
pub const MAX_MANIFEST_BYTES: usize = 768 << 10;

/// More than the encoding of any record adds to its text and its lists: counts, numbers, a digest, addresses.
const RECORD_BYTES: usize = 64;
/// An upper bound on a guest's record.
const GUEST_BYTES: usize = RECORD_BYTES
    + Name::MAX_BYTES
    + CommandLine::MAX_BYTES
    + MAX_GUEST_DISKS * (16 + Name::MAX_BYTES + Serial::MAX_BYTES)
    + MAX_NICS * (12 + MAX_NIC_RULES + size_of::<NicAddress>());
// No record of the cluster state has an encoding that is half as long again as its value.
const _: () = assert!(
    HEAD_BYTES
        + (1 + MAX_BOARDS) * (RECORD_BYTES + Name::MAX_BYTES)
        + MAX_IMAGES * RECORD_BYTES
        + MAX_GUESTS * GUEST_BYTES
        + (MAX_GUESTS * size_of::<GuestOptions>()
            + GROUPS * size_of::<Group>()
            + SERVICES * size_of::<ServiceSpec>())
            * 3
            / 2
        <= MAX_MANIFEST_BYTES
);

record! {
    /// What only a cluster needs to know about a guest.
    GuestOptions {
        /// See [`Workload::volume_options`].
        volumes: VolumeOptionList,
        /// See [`Workload::after`].
        after: DependencyList,
        /// See [`Workload::policies`].
        policy: GuestPolicy,
    }
}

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
    /// The summary is invalid, or names a board that is not in the list.
    Summary,
    /// A record is invalid, or a list is too long.
    Record {
        /// The record's position among all that follow the summary, counted from 0.
        index: u16,
    },
    /// Something stands behind the last record.
    Trailing,
}

impl fmt::Display for ManifestError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotAManifest => write!(f, "does not begin like a manifest"),
            Self::Version { found } if *found > VERSION => write!(
                f,
                "has format version {found}, which is newer than this release's {VERSION}: use the release that wrote it"
            ),
            Self::Version { found } => {
                write!(f, "has the unknown format version {found}: pack it again")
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
    /// A list is longer than a manifest allows, or there is no board.
    Count,
    /// The buffer is too small.
    Buffer,
}

impl From<Full> for EncodeError {
    fn from(_: Full) -> Self {
        Self::Buffer
    }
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

/// A manifest of any version, whose length and checksum are right.
#[derive(Clone, Copy, Debug)]
pub struct Envelope<'a> {
    /// The version of the records' format.
    pub version: u32,
    /// All that follows the head.
    pub records: &'a [u8],
}

impl<'a> Envelope<'a> {
    /// Checks the head of `bytes`.
    ///
    /// # Errors
    /// They are no manifest, or are damaged.
    pub fn open(bytes: &'a [u8]) -> Result<Self, ManifestError> {
        if bytes.len() > MAX_MANIFEST_BYTES {
            return Err(ManifestError::TooLarge {
                bytes: saturated(bytes.len()),
            });
        }
        let rest = bytes.strip_prefix(&MAGIC);
        let mut from = Reader::new(rest.ok_or(ManifestError::NotAManifest)?);
        let mut word = || u32::get(&mut from).map_err(|_| ManifestError::NotAManifest);
        let (version, said, checksum) = (word()?, word()?, word()?);
        let records = from.rest();
        let found = saturated(records.len());
        if said != found {
            return Err(ManifestError::Length { said, found });
        }
        if crc32c(records) != checksum {
            return Err(ManifestError::Checksum);
        }
        Ok(Self { version, records })
    }

    /// The bytes that precede the records.
    pub fn head(&self) -> [u8; HEAD_BYTES] {
        let mut head = [0; HEAD_BYTES];
        head[..8].copy_from_slice(&MAGIC);
        head[8..12].copy_from_slice(&self.version.to_le_bytes());
        head[12..16].copy_from_slice(&saturated(self.records.len()).to_le_bytes());
        head[16..].copy_from_slice(&crc32c(self.records).to_le_bytes());
        head
    }
}

/// A length as a word; no entry of an archive is longer.
fn saturated(length: usize) -> u32 {
    u32::try_from(length).unwrap_or(u32::MAX)
}

/// Writes a manifest into `buffer`, and returns the part that it fills. [`MAX_MANIFEST_BYTES`] are always enough.
///
/// # Errors
/// A list is too long, or the buffer is too small.
pub fn encode<'b>(
    summary: &Summary,
    boards: &[Board],
    images: &[Image],
    workload: Workload<'_>,
    buffer: &'b mut [u8],
) -> Result<&'b [u8], EncodeError> {
    if usize::from(summary.board.0) >= boards.len() {
        return Err(EncodeError::Count);
    }
    let (head, rest) = buffer.split_at_mut_checked(HEAD_BYTES).ok_or(Full)?;
    let mut to = Writer::new(rest);
    summary.put(&mut to)?;
    put_list(boards, MAX_BOARDS, &mut to)?;
    put_list(images, MAX_IMAGES, &mut to)?;
    put_list(workload.guests, MAX_GUESTS, &mut to)?;
    for at in 0..workload.guests.len() {
        let after = workload.after.get(at).copied().unwrap_or_default();
        let options = GuestOptions {
            volumes: workload.volume_options.get(at).cloned().unwrap_or_default(),
            after: dependency_list(after).ok_or(EncodeError::Count)?,
            policy: workload.policies.get(at).cloned().unwrap_or_default(),
        };
        options.put(&mut to)?;
    }
    put_list(workload.groups, GROUPS, &mut to)?;
    put_list(workload.services, SERVICES, &mut to)?;
    let envelope = Envelope {
        version: VERSION,
        records: to.bytes(),
    };
    head.copy_from_slice(&envelope.head());
    let end = HEAD_BYTES + to.used();
    Ok(&buffer[..end])
}

fn put_list(items: &[impl Wire], most: usize, to: &mut Writer<'_>) -> Result<(), EncodeError> {
    let count = u16::try_from(items.len()).ok();
    let count = count.filter(|_| items.len() <= most);
    count.ok_or(EncodeError::Count)?.put(to)?;
    Ok(items.iter().try_for_each(|item| item.put(to))?)
}

/// The bytes of a list's records, all of which are valid.
#[derive(Clone, Copy, Debug)]
struct List<'a> {
    bytes: &'a [u8],
    count: u16,
}

impl<'a> List<'a> {
    /// Decodes one record at a time, so that a board needs no space for all of them.
    fn records<T: Wire>(self) -> impl Iterator<Item = T> + use<'a, T> {
        let mut from = Reader::new(self.bytes);
        core::iter::from_fn(move || T::get(&mut from).ok())
    }

    /// The boards of this list that run guests, bit *n* for board *n*.
    fn hosts(self) -> u16 {
        let numbered = self.records::<Board>().zip(0..u16::BITS);
        numbered.fold(0, |hosts, (board, number)| {
            hosts | u16::from(!board.witness) << number
        })
    }
}

/// Checks the lists that follow the summary.
struct ListReader<'a> {
    from: Reader<'a>,
    /// The position of the next record.
    index: u16,
}

impl<'a> ListReader<'a> {
    /// Takes a count of up to `most`, and so many records.
    fn counted<T: Wire>(
        &mut self,
        most: usize,
        is_valid: impl Fn(&T) -> bool,
    ) -> Result<List<'a>, ManifestError> {
        match u16::get(&mut self.from) {
            Ok(count) if usize::from(count) <= most => self.take(count, is_valid),
            _ => Err(ManifestError::Record { index: self.index }),
        }
    }

    #[inline(never)] // Otherwise the records of all lists would be on the stack at once.
    fn take<T: Wire>(
        &mut self,
        count: u16,
        is_valid: impl Fn(&T) -> bool,
    ) -> Result<List<'a>, ManifestError> {
        let start = self.from.clone().rest();
        for _ in 0..count {
            if !T::get(&mut self.from).as_ref().is_ok_and(&is_valid) {
                return Err(ManifestError::Record { index: self.index });
            }
            self.index += 1;
        }
        let bytes = &start[..start.len() - self.from.left()];
        Ok(List { bytes, count })
    }
}

/// A manifest whose bytes have been checked: all its records decode.
#[derive(Clone, Debug)]
pub struct ManifestView<'a> {
    bytes: &'a [u8],
    summary: Summary,
    boards: List<'a>,
    images: List<'a>,
    guests: List<'a>,
    options: List<'a>,
    groups: List<'a>,
    services: List<'a>,
}

impl<'a> ManifestView<'a> {
    /// Checks all of `bytes`, and decodes every record once.
    ///
    /// # Errors
    /// A [`ManifestError`] for bytes that [`encode`] has not written.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, ManifestError> {
        let Envelope { version, records } = Envelope::open(bytes)?;
        if version != VERSION {
            return Err(ManifestError::Version { found: version });
        }
        let mut from = Reader::new(records);
        let summary = Summary::get(&mut from).map_err(|_| ManifestError::Summary)?;
        let mut lists = ListReader { from, index: 0 };
        let boards = lists.counted(MAX_BOARDS, |_: &Board| true)?;
        if u16::from(summary.board.0) >= boards.count
            || summary.rejoin_grace_ms > REJOIN_GRACE_MAX_MS
        {
            return Err(ManifestError::Summary);
        }
        let hosts = boards.hosts();
        let images = lists.counted(MAX_IMAGES, |_: &Image| true)?;
        let guests = lists.counted(MAX_GUESTS, |it: &Guest| it.is_valid(hosts))?;
        let exists = |guest: GuestId| guest.0 < guests.count;
        let options = lists.take(guests.count, |it: &GuestOptions| {
            VolumeOptions::are_valid(&it.volumes)
                && dependency_set(&it.after).iter().all(exists)
                && it.policy.is_valid()
        })?;
        let groups = lists.counted(GROUPS, |it: &Group| {
            it.spec.is_valid() && exists(it.template)
        })?;
        let services = lists.counted(SERVICES, |it: &ServiceSpec| {
            it.is_valid()
                && match it.backends {
                    Backends::Guests { guests } => guests.iter().all(exists),
                    Backends::Group { group } => u16::from(group.0) < groups.count,
                }
        })?;
        lists.from.end().map_err(|_| ManifestError::Trailing)?;
        Ok(Self {
            bytes,
            summary,
            boards,
            images,
            guests,
            options,
            groups,
            services,
        })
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
        self.boards.records()
    }

    /// The boards that run guests, bit *n* for board *n*.
    pub fn hosts(&self) -> u16 {
        self.boards.hosts()
    }

    /// The images, in order of [`super::ImageNumber`].
    pub fn images(&self) -> impl Iterator<Item = Image> + use<'a> {
        self.images.records()
    }

    /// The guests, in the operator's order, and then the groups' templates.
    pub fn guests(&self) -> impl Iterator<Item = Guest> + use<'a> {
        self.guests.records()
    }

    /// The options of each guest's volumes, in the order of [`Self::guests`].
    pub fn volume_options(&self) -> impl Iterator<Item = VolumeOptionList> + use<'a> {
        self.options.records::<GuestOptions>().map(|it| it.volumes)
    }

    /// For each guest, the positions of those that it starts after.
    pub fn dependencies(&self) -> impl Iterator<Item = GuestSet> + use<'a> {
        let options = self.options.records::<GuestOptions>();
        options.map(|it| dependency_set(&it.after))
    }

    /// Each guest's failover delay and check.
    pub fn policies(&self) -> impl Iterator<Item = GuestPolicy> + use<'a> {
        self.options.records::<GuestOptions>().map(|it| it.policy)
    }

    /// True if the board runs its guests by itself, without a cluster state, and answers no tool.
    pub fn is_standalone(&self) -> bool {
        self.boards.count < 2 && !self.summary.is_cluster_of_one
    }

    /// The cluster's rejoin grace, in milliseconds.
    pub fn rejoin_grace_ms(&self) -> u32 {
        self.summary.rejoin_grace_ms
    }

    /// The groups, in the operator's order.
    pub fn groups(&self) -> impl Iterator<Item = Group> + use<'a> {
        self.groups.records()
    }

    /// The services, in the operator's order. Their back ends are positions in [`Self::guests`] or [`Self::groups`].
    pub fn services(&self) -> impl Iterator<Item = ServiceSpec> + use<'a> {
        self.services.records()
    }
}
