//! Decodes the records of an earlier version. Today's parser checks the values once they are converted.

use alloc::vec::Vec;

use cluster_proto::ids::GuestId;
use cluster_proto::manifest::{
    BoardNumber, ConsoleMode, Envelope, MAX_BOARDS, MAX_GUESTS, MAX_IMAGES, ManifestError,
    Protection, Summary,
};
use cluster_proto::wire::codec::{Reader, Wire};
use serde::de::DeserializeOwned;

use super::records::{
    BoardRecord, Extension, GuestRecord, ImageRecord, RulesRecord, SummaryRecord,
};
use super::{Contents, WITH_EXTENSION, WITH_POLICIES, WITH_PROTECTION, WITH_STAYS};

/// The rejoin grace of a manifest that has none.
pub const IMPLIED_REJOIN_GRACE_MS: u32 = 15_000;

/// The records that remain to be read.
struct Records<'a> {
    from: Reader<'a>,
    /// How many have been read since the summary.
    index: u16,
}

impl Records<'_> {
    fn counted<T>(&mut self, record: Option<T>) -> Result<T, ManifestError> {
        let record = record.ok_or(ManifestError::Record { index: self.index })?;
        self.index = self.index.saturating_add(1);
        Ok(record)
    }

    fn postcard<T: DeserializeOwned>(&mut self) -> Result<T, ManifestError> {
        let taken = postcard::take_from_bytes(self.from.rest()).ok();
        let (record, rest) = self.counted(taken)?;
        self.from = Reader::new(rest);
        Ok(record)
    }

    fn wire<T: Wire>(&mut self) -> Result<T, ManifestError> {
        let record = T::get(&mut self.from).ok();
        self.counted(record)
    }

    fn wire_list<T: Wire>(&mut self) -> Result<Vec<T>, ManifestError> {
        (0..self.wire::<u8>()?).map(|_| self.wire()).collect()
    }
}

pub fn read(Envelope { version, records }: Envelope<'_>) -> Result<Contents, ManifestError> {
    let (counts, rest) =
        postcard::take_from_bytes::<SummaryRecord>(records).map_err(|_| ManifestError::Summary)?;
    if usize::from(counts.boards) > MAX_BOARDS
        || usize::from(counts.images) > MAX_IMAGES
        || usize::from(counts.guests) > MAX_GUESTS
    {
        return Err(ManifestError::Summary);
    }
    let mut records = Records {
        from: Reader::new(rest),
        index: 0,
    };
    let mut contents = Contents::empty(&counts);
    for _ in 0..counts.boards {
        contents.boards.push(records.postcard::<BoardRecord>()?.0);
    }
    for _ in 0..counts.images {
        contents.images.push(records.postcard::<ImageRecord>()?.0);
    }
    for _ in 0..counts.guests {
        let guest: GuestRecord = records.postcard()?;
        contents.guests.push(guest.into());
    }
    match version {
        WITH_STAYS => contents.apply_sets([records.postcard()?, 0, 0]),
        WITH_PROTECTION => contents.apply_sets(records.postcard()?),
        WITH_EXTENSION.. => contents.read_extension(&mut records)?,
        _ => {}
    }
    if version == WITH_POLICIES {
        contents.summary.rejoin_grace_ms = records.wire()?;
        contents.summary.is_cluster_of_one = records.wire()?;
        for _ in 0..counts.guests {
            contents.policies.push(records.wire()?);
        }
    }
    while records.from.left() > 0 {
        let record: RulesRecord = records.postcard()?;
        let guest = contents.guests.get_mut(usize::from(record.guest));
        let nic = guest.and_then(|it| it.nics.get_mut(usize::from(record.nic)));
        nic.ok_or(ManifestError::Trailing)?.rules = record.rules;
    }
    Ok(contents)
}

impl Contents {
    fn empty(record: &SummaryRecord) -> Self {
        let summary = Summary {
            cluster: record.cluster.clone(),
            board: BoardNumber(record.board),
            console: match record.shows_all_consoles {
                true => ConsoleMode::All,
                false => ConsoleMode::Focus,
            },
            key: record.key,
            rejoin_grace_ms: IMPLIED_REJOIN_GRACE_MS,
            is_cluster_of_one: false,
        };
        Self {
            summary,
            boards: Vec::new(),
            images: Vec::new(),
            // Growing this list would need it twice on a board's small heap.
            guests: Vec::with_capacity(record.guests.into()),
            volume_options: Vec::new(),
            after: Vec::new(),
            policies: Vec::new(),
            groups: Vec::new(),
            services: Vec::new(),
        }
    }

    /// Bit *n* of each set stands for guest *n*.
    fn apply_sets(&mut self, sets: [u64; 3]) {
        for (bit, guest) in (0..u64::BITS).zip(&mut self.guests) {
            let [stays, has_snapshots, has_memory] = sets.map(|set| set >> bit & 1 != 0);
            guest.stay = stays;
            if has_memory {
                guest.protect = Protection::Memory;
            } else if has_snapshots {
                guest.protect = Protection::Snapshot;
            }
        }
    }

    fn read_extension(&mut self, records: &mut Records<'_>) -> Result<(), ManifestError> {
        for guest in &mut self.guests {
            let extension: Extension = records.wire()?;
            guest.prefer_apart = extension.prefer_apart;
            guest.stay = extension.stay;
            guest.protect = extension.protect;
            guest.machine = extension.machine;
            for (nic, address) in guest.nics.iter_mut().zip(extension.addresses) {
                nic.address = address;
            }
            self.volume_options.push(extension.volumes);
            let after = extension.after.iter().map(|it| GuestId((*it).into()));
            self.after.push(after.collect());
        }
        self.groups = records.wire_list()?;
        self.services = records.wire_list()?;
        Ok(())
    }
}
