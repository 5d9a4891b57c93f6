//! A voter's journal on a raw disk: two areas of it that take turns.
//!
//! A new journal is written into the area that the newest one does not have. It counts when its head is there, which is
//! written last; then the old one's head is cleared, so that damage to the new one never brings an old memory back.
//! Records lie behind one another in sectors that each have the journal's name and a sum. What is written at once
//! begins with a sector of its own, so no sector that says something durable is written again.

use core::fmt;

use crate::checksum::fnv1a;
use crate::ids::BoardId;
use crate::limits::{
    GUESTS, JOURNAL_GROWTH, LOG, MAX_LOG_COMMAND, MAX_RECORD, PAYLOAD, SECTOR_BODY, VOLUMES,
};
use crate::node::{FrameKey, Journal};
use crate::package::{KEY_BYTES, Package};
use crate::state::size::max_encoded_bytes;

/// Bytes of a sector.
pub const SECTOR_BYTES: usize = SECTOR_BODY + NAME_BYTES + CHECKSUM_BYTES;
/// Bytes of an area.
pub const AREA_BYTES: usize = 1 << 20;
/// The format of the journals that this release writes, on a disk and in a witness's file.
pub const FORMAT: u32 = 2;

/// Bytes of a journal's name, at a sector's start.
const NAME_BYTES: usize = 8;
/// Bytes of the sum, at a sector's end.
const CHECKSUM_BYTES: usize = 8;
/// Bytes of a record's length, before it.
const LENGTH_BYTES: usize = 2;
/// Sectors of an area.
const AREA_SECTORS: usize = AREA_BYTES / SECTOR_BYTES;
/// How a head begins. In every format, the format's number and the journal's number follow.
const MAGIC: [u8; 8] = *b"HEARTHJB";

const _: () = assert!(SECTOR_BYTES == 512 && MAX_RECORD <= u16::MAX as usize);

/// What a record adds to a page: its length, kind and checksum.
const PAGE_RECORD_BYTES: usize = LENGTH_BYTES + 1 + CHECKSUM_BYTES;
/// The longest record of a log entry, which also has the entry's index and term.
const LONG_RECORD_BYTES: usize = PAGE_RECORD_BYTES + 2 * size_of::<u64>() + MAX_LOG_COMMAND;
/// The longest record of a log entry that is not an operator's.
const SHORT_RECORD_BYTES: usize = 128;

/// The largest journal of a cluster with so many guests and volumes, in bytes of its area.
const fn max_journal_bytes(guests: usize, volumes: usize) -> usize {
    let state = max_encoded_bytes(guests, volumes);
    // Two pages in a row hold more than one could.
    let pages = 2 * state.div_ceil(PAYLOAD);
    // Operators' commands are refused while half of the log is not applied.
    let log = LOG / 2 * (LONG_RECORD_BYTES + SHORT_RECORD_BYTES);
    let snapshot = (state + pages * PAGE_RECORD_BYTES + log).div_ceil(SECTOR_BODY);
    // Besides, there are the head, the identity and votes, and the input that exceeds the allowed growth.
    let rest = 2 + 2 * MAX_RECORD.div_ceil(SECTOR_BODY);
    (snapshot + JOURNAL_GROWTH as usize + rest) * SECTOR_BYTES
}

const _: () = assert!(max_journal_bytes(GUESTS, VOLUMES) <= AREA_BYTES);

/// One of the two areas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Area {
    /// The one of which a disk's first journal is.
    First,
    /// The other.
    Second,
}

impl Area {
    /// Both, in the order of [`find`].
    pub const BOTH: [Self; 2] = [Self::First, Self::Second];

    fn other(self) -> Self {
        match self {
            Self::First => Self::Second,
            Self::Second => Self::First,
        }
    }
}

/// Whose a journal is: one cluster's, on one board, whatever else the board's package says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JournalOwner {
    /// Digests of the board's number with the cluster's name, its key and its former key; zero for none. Any one of
    /// them identifies the cluster, so that each can change, and change back after a failed trial boot.
    marks: [u64; 3],
    /// The board's Ethernet address.
    station: u64,
}

impl JournalOwner {
    /// The board with the Ethernet address `station`, in the cluster with this `name`, `key` and former key.
    #[must_use]
    pub fn new(
        board: BoardId,
        name: &str,
        (key, former_key): ([u8; KEY_BYTES], Option<[u8; KEY_BYTES]>),
        station: [u8; 6],
    ) -> Self {
        let mark = |bytes: &[u8]| (fnv1a(bytes) ^ fnv1a(&[board.0]).rotate_left(17)).max(1);
        let key_mark = |key| mark(&FrameKey::new(key, "").cluster.to_le_bytes());
        Self {
            marks: [
                mark(name.as_bytes()),
                key_mark(key),
                former_key.map_or(0, key_mark),
            ],
            station: fnv1a(&station),
        }
    }

    /// The board of `package`, or `None` if the package has no key.
    #[must_use]
    pub fn of(package: &Package<'_>, station: [u8; 6]) -> Option<Self> {
        let keys = (package.key()?, package.settings().former_key);
        let board = BoardId(package.board_number().0);
        Some(Self::new(board, package.cluster().as_str(), keys, station))
    }

    fn shares_mark(&self, other: &Self) -> bool {
        let mut marks = self.marks.iter().filter(|it| **it != 0);
        marks.any(|it| other.marks.contains(it))
    }
}

/// What makes a sector's sum: its bytes, and its place.
fn checksum_of(place: usize, covered: &[u8]) -> [u8; CHECKSUM_BYTES] {
    (fnv1a(covered) ^ (place as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15)).to_le_bytes()
}

/// Writes the sum of a sector at its end.
fn seal(place: usize, sector: &mut [u8]) {
    if let Some((covered, end)) = sector.split_last_chunk_mut::<CHECKSUM_BYTES>() {
        *end = checksum_of(place, covered);
    }
}

/// A sector's name and body, if its sum is right.
fn open(place: usize, sector: &[u8]) -> Option<(u64, &[u8])> {
    let (covered, end) = sector.split_last_chunk::<CHECKSUM_BYTES>()?;
    let (name, body) = covered.split_first_chunk::<NAME_BYTES>()?;
    (checksum_of(place, covered) == *end).then_some((u64::from_le_bytes(*name), body))
}

/// A journal's head.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Header {
    name: u64,
    /// Only this, the name and the number have a meaning in other formats than [`FORMAT`].
    format: u32,
    number: u64,
    owner: JournalOwner,
    /// How many sectors of records there were when it was written: all that it began with.
    initial_sectors: u64,
}

impl Header {
    fn write(&self, sector: &mut [u8]) {
        sector.fill(0);
        let JournalOwner {
            marks: [name, key, former_key],
            station,
        } = self.owner;
        let words = [
            self.number,
            self.initial_sectors,
            name,
            key,
            former_key,
            station,
        ];
        let words = words.map(u64::to_le_bytes);
        let format = self.format.to_le_bytes();
        let body = MAGIC.iter().chain(&format).chain(words.as_flattened());
        let bytes = self.name.to_le_bytes();
        for (to, byte) in sector.iter_mut().zip(bytes.iter().chain(body)) {
            *to = *byte;
        }
        seal(0, sector);
    }

    fn read(sector: &[u8]) -> Option<Self> {
        let (name, body) = open(0, sector)?;
        let (format, rest) = body.strip_prefix(&MAGIC)?.split_first_chunk()?;
        let (words, _) = rest.as_chunks();
        let [number, initial_sectors, marks @ .., station] =
            words.first_chunk::<6>()?.map(u64::from_le_bytes);
        Some(Self {
            name,
            format: u32::from_le_bytes(*format),
            number,
            owner: JournalOwner { marks, station },
            initial_sectors,
        })
    }
}

/// The newest journal that a disk has: the next one does not overwrite it, and counts for more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Newest {
    number: u64,
    area: Area,
}

/// What was in the areas.
#[derive(Debug)]
pub enum Found<'a> {
    /// No journal.
    Nothing,
    /// A journal of another cluster or board.
    Foreign,
    /// A journal that is not whole: what it promised is not known.
    Damaged,
    /// A journal in another format than [`FORMAT`].
    OtherFormat {
        /// Its format.
        format: u32,
        /// Both areas, as they were.
        areas: [&'a mut [u8]; 2],
    },
    /// A journal's records.
    Records(Records<'a>),
}

/// The result of [`find`].
#[derive(Debug)]
pub struct Located<'a> {
    /// What was in the areas.
    pub found: Found<'a>,
    /// Where the next journal goes.
    pub newest: Newest,
    /// True if this board's journal was written on other hardware. See
    /// [`Node::disown_journal`](crate::node::Node::disown_journal).
    pub has_moved: bool,
}

/// Looks for the newest journal in both areas, as they were read from the disk, and takes it if it is `owner`'s.
/// Without an owner it takes any, which is for tools that only read it.
pub fn find<'a>(areas: [&'a mut [u8]; 2], owner: Option<&JournalOwner>) -> Located<'a> {
    let heads = areas
        .each_ref()
        .map(|area| Header::read(area.get(..SECTOR_BYTES)?));
    let known = Area::BOTH
        .into_iter()
        .zip(heads)
        .filter_map(|(area, head)| Some((head?, area)));
    let Some((head, area)) = known.max_by_key(|(head, _)| head.number) else {
        let has_magic = |area: &&mut [u8]| {
            area.get(NAME_BYTES..)
                .is_some_and(|it| it.starts_with(&MAGIC))
        };
        return Located {
            found: match areas.iter().any(has_magic) {
                true => Found::Damaged,
                false => Found::Nothing,
            },
            newest: Newest {
                number: 0,
                area: Area::Second,
            },
            has_moved: false,
        };
    };
    let found = if head.format != FORMAT {
        Found::OtherFormat {
            format: head.format,
            areas,
        }
    } else if owner.is_some_and(|it| !it.shares_mark(&head.owner)) {
        Found::Foreign
    } else {
        let [first, second] = areas;
        let bytes = if area == Area::First { first } else { second };
        gather(&head, bytes).map_or(Found::Damaged, Found::Records)
    };
    Located {
        has_moved: matches!(found, Found::Records(_))
            && owner.is_some_and(|it| it.station != head.owner.station),
        found,
        newest: Newest {
            number: head.number,
            area,
        },
    }
}

/// Puts the bodies of a journal's sectors behind one another; none, if one is damaged or lacks.
fn gather<'a>(head: &Header, area: &'a mut [u8]) -> Option<Records<'a>> {
    let mut used = 0;
    for place in 1..area.len() / SECTOR_BYTES {
        let start = place * SECTOR_BYTES;
        let sector = &area[start..start + SECTOR_BYTES];
        if sector.iter().all(|byte| *byte == 0) {
            break;
        }
        if open(place, sector)?.0 != head.name {
            // An older journal's.
            break;
        }
        let body = start + NAME_BYTES;
        area.copy_within(body..body + SECTOR_BODY, used);
        used += SECTOR_BODY;
    }
    let whole = (used / SECTOR_BODY) as u64 >= head.initial_sectors;
    whole.then_some(Records {
        bytes: &area[..used],
        at: 0,
    })
}

/// The records of a journal, in order. A last one of which the end is missing is left out: it was never answered for.
#[derive(Clone, Debug)]
pub struct Records<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Iterator for Records<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        loop {
            let left = SECTOR_BODY - self.at % SECTOR_BODY;
            let length = self.bytes.get(self.at..self.at + LENGTH_BYTES)?;
            let length = usize::from(u16::from_le_bytes([length[0], length[1]]));
            if left >= LENGTH_BYTES && length > 0 {
                let start = self.at + LENGTH_BYTES;
                let record = self.bytes.get(start..start + length)?;
                self.at = start + length;
                return Some(record);
            }
            // What was written at once ended here.
            self.at += left;
        }
    }
}

/// The journal does not fit: it is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Full;

impl fmt::Display for Full {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the journal does not fit its area on the disk")
    }
}

impl core::error::Error for Full {}

/// Something to write, and to make durable before the next is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Write {
    /// Where.
    pub area: Area,
    /// The first sector, within the area.
    pub first: usize,
    /// How many bytes of the room, whole sectors.
    pub bytes: usize,
}

/// What is on its way to the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// Nothing.
    None,
    /// Records behind the last.
    Append,
    /// The records of a new journal.
    Records,
    /// Its head.
    Head,
    /// Zeros, in the place of the old one's.
    OldHead,
}

/// Turns the records of a journal into sectors to write, one [`Write`] at a time. What comes meanwhile is collected,
/// and written at once.
#[derive(Debug)]
pub struct JournalWriter<'a> {
    owner: JournalOwner,
    /// Added to a journal's number, it is the journal's name, which no other journal of this disk has had.
    salt: u64,
    newest: Newest,
    /// Which areas have nothing but sectors of this life's journals, and zeros.
    clean: [bool; 2],
    /// How many sectors the newest journal began with.
    initial_sectors: usize,
    /// The first free sector behind its records.
    free: usize,
    step: Step,
    /// Records that are durable when the present step, and what belongs to it, is done.
    in_flight: u32,
    staging: &'a mut [u8],
    used: usize,
    /// Records that were given since, also those that a new journal has made needless.
    staged: u32,
    /// Whether what is staged is a new journal.
    begins: bool,
}

impl<'a> JournalWriter<'a> {
    /// For `owner`'s journals on a disk whose newest is `newest`. `salt` is random. What is not written yet waits in
    /// `staging`, which is as long as an area.
    pub fn new(owner: JournalOwner, salt: u64, newest: Newest, staging: &'a mut [u8]) -> Self {
        Self {
            owner,
            salt,
            newest,
            clean: [false; 2],
            initial_sectors: 0,
            free: AREA_SECTORS,
            step: Step::None,
            in_flight: 0,
            staging,
            used: 0,
            staged: 0,
            begins: false,
        }
    }

    /// Takes a record, as it comes from a node.
    ///
    /// # Errors
    /// [`Full`], if so much waits that it does not fit an area.
    pub fn write(&mut self, place: Journal, record: &[u8]) -> Result<(), Full> {
        if place == Journal::Begin {
            // What still waits belongs to the journal that this one replaces.
            (self.used, self.begins) = (0, true);
        }
        let left = SECTOR_BODY - self.used % SECTOR_BODY;
        if left < LENGTH_BYTES {
            self.put(&[0; LENGTH_BYTES][..left])?;
        }
        // A record is at most `MAX_RECORD` long.
        self.put(&(record.len() as u16).to_le_bytes())?;
        self.put(record)?;
        self.staged += 1;
        Ok(())
    }

    fn put(&mut self, bytes: &[u8]) -> Result<(), Full> {
        let end = self.used + bytes.len();
        let buffer = self.staging.get_mut(self.used..end).ok_or(Full)?;
        buffer.copy_from_slice(bytes);
        self.used = end;
        Ok(())
    }

    /// What is to be written next, if anything: it is in `buffer`, which is as long as an area and belongs to the disk
    /// until [`JournalWriter::done`].
    ///
    /// # Errors
    /// [`Full`], if the area has no room for it.
    pub fn next(&mut self, buffer: &mut [u8]) -> Result<Option<Write>, Full> {
        let area = self.newest.area;
        match self.step {
            Step::None if self.staged == 0 => Ok(None),
            Step::None => self.next_records(buffer).map(Some),
            Step::Append | Step::Records => Ok(None),
            Step::Head => {
                let head = Header {
                    name: self.name(),
                    format: FORMAT,
                    number: self.newest.number,
                    owner: self.owner,
                    initial_sectors: self.initial_sectors as u64,
                };
                head.write(&mut buffer[..SECTOR_BYTES]);
                Ok(Some(Self::header_of(area)))
            }
            Step::OldHead => {
                buffer[..SECTOR_BYTES].fill(0);
                Ok(Some(Self::header_of(area.other())))
            }
        }
    }

    fn header_of(area: Area) -> Write {
        Write {
            area,
            first: 0,
            bytes: SECTOR_BYTES,
        }
    }

    fn name(&self) -> u64 {
        self.salt.wrapping_add(self.newest.number)
    }

    fn next_records(&mut self, buffer: &mut [u8]) -> Result<Write, Full> {
        self.step = Step::Append;
        if self.begins {
            self.step = Step::Records;
            self.newest = Newest {
                number: self.newest.number + 1,
                area: self.newest.area.other(),
            };
            self.free = 1;
        }
        let name = self.name().to_le_bytes();
        let first = self.free;
        for body in self.staging[..self.used].chunks(SECTOR_BODY) {
            let start = (self.free - first) * SECTOR_BYTES;
            if self.free >= AREA_SECTORS {
                return Err(Full);
            }
            let sector = &mut buffer[start..start + SECTOR_BYTES];
            sector.fill(0);
            sector[..NAME_BYTES].copy_from_slice(&name);
            sector[NAME_BYTES..NAME_BYTES + body.len()].copy_from_slice(body);
            seal(self.free, sector);
            self.free += 1;
        }
        if self.begins {
            self.initial_sectors = self.free - first;
        }
        let mut end = (self.free - first) * SECTOR_BYTES;
        let clean = &mut self.clean[usize::from(self.newest.area == Area::Second)];
        if !core::mem::replace(clean, true) {
            // What lay here before would look like damage behind a write that is torn.
            let all = (AREA_SECTORS - first) * SECTOR_BYTES;
            buffer[end..all].fill(0);
            end = all;
        } else if self.free < AREA_SECTORS {
            // The journal ends here, whatever an older one left.
            buffer[end..end + SECTOR_BYTES].fill(0);
            end += SECTOR_BYTES;
        }
        (self.in_flight, self.staged) = (self.staged, 0);
        (self.used, self.begins) = (0, false);
        Ok(Write {
            area: self.newest.area,
            first,
            bytes: end,
        })
    }

    /// What [`JournalWriter::next`] gave is durable. Returns how many more of the records are.
    pub fn done(&mut self) -> u32 {
        self.step = match self.step {
            Step::Records => Step::Head,
            Step::Head => Step::OldHead,
            Step::None | Step::Append | Step::OldHead => Step::None,
        };
        if self.step == Step::None {
            core::mem::take(&mut self.in_flight)
        } else {
            0
        }
    }
}
