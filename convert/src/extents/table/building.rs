//! Builds and changes tables as earlier releases did, for the tests of the reader.

use super::*;

/// The smallest disk that can hold a volume.
pub const MIN_DISK_SECTORS: u64 = DATA_START.0 + UNIT_SECTORS;

/// Why a volume cannot be made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CreateError {
    /// There is one of that name.
    NameTaken,
    /// The table is full.
    TableFull,
    /// It would be empty.
    Empty,
    /// No free run is as long; the longest has this many sectors.
    NoRoom(u64),
}

impl Table {
    /// The table of a disk of `disk_sectors` without volumes; `None` if the disk is smaller than [`MIN_DISK_SECTORS`].
    ///
    /// A disk is made ready by writing both copies: [`commit_pair`](Self::commit_pair).
    pub fn new(disk_sectors: u64) -> Option<Self> {
        (disk_sectors >= MIN_DISK_SECTORS).then(|| Self {
            sequence: 0,
            disk_sectors,
            volumes: Vec::new(),
        })
    }

    /// How many of both copies are whole, from 0 to 2. A table with one is as good; the next change mends the other.
    pub fn whole_copies(copies: &Copies) -> usize {
        let places = copies.0.iter().enumerate();
        places
            .filter(|(place, bytes)| codec::whole(bytes, *place).is_some())
            .count()
    }

    /// Whether either copy begins as a table does, whole or not.
    pub fn is_present(copies: &Copies) -> bool {
        copies.0.iter().any(|copy| codec::has_magic(copy))
    }

    /// Adds a volume of at least `sectors`, rounded up to [`UNIT_SECTORS`], in the first free run that holds it. The
    /// disk knows of it after the next [`commit`](Self::commit); what the extent held before is still there.
    ///
    /// # Errors
    /// [`CreateError`]; the table is as before then.
    pub fn create(
        &mut self,
        name: VolumeName,
        sectors: u64,
        read_only: bool,
    ) -> Result<&Volume, CreateError> {
        if self.find(&name).is_some() {
            return Err(CreateError::NameTaken);
        }
        if self.volumes.len() == MAX_VOLUMES {
            return Err(CreateError::TableFull);
        }
        if sectors == 0 {
            return Err(CreateError::Empty);
        }
        let free = self.free();
        let rounded = sectors.checked_next_multiple_of(UNIT_SECTORS);
        let fits = rounded.and_then(|sectors| free.iter().find_map(|run| run.part(0, sectors)));
        let longest = free.iter().map(Extent::sectors).max().unwrap_or(0);
        let extent = fits.ok_or(CreateError::NoRoom(longest))?;
        self.volumes.push(Volume {
            name,
            extent,
            read_only,
        });
        Ok(&self.volumes[self.volumes.len() - 1])
    }

    /// Takes the volume called `name` out. The disk knows of it after the next [`commit`](Self::commit); the bytes
    /// stay.
    pub fn remove(&mut self, name: &VolumeName) -> Option<Volume> {
        let at = self
            .volumes
            .iter()
            .position(|volume| volume.name == *name)?;
        Some(self.volumes.swap_remove(at))
    }

    /// The runs of whole units in which no volume lies, lowest first.
    pub fn free(&self) -> Vec<Extent> {
        // There are few, and the library's sort would add kilobytes to the image.
        let mut taken: Vec<Extent> = Vec::with_capacity(self.volumes.len());
        for extent in self.volumes.iter().map(Volume::extent) {
            taken.insert(
                taken.partition_point(|it| it.first() < extent.first()),
                extent,
            );
        }
        let mut runs = Vec::new();
        let mut start = DATA_START;
        let ends = taken.iter().map(|next| (next.first(), next.end()));
        for (end, after) in ends.chain([(Sector(self.disk_sectors), Sector(self.disk_sectors))]) {
            // Whole units only: a table that other programs wrote may have volumes that start elsewhere.
            let first = start.0.next_multiple_of(UNIT_SECTORS);
            let sectors = end.0.saturating_sub(first) / UNIT_SECTORS * UNIT_SECTORS;
            runs.extend(Extent::new(Sector(first), sectors));
            start = after;
        }
        runs
    }
}
