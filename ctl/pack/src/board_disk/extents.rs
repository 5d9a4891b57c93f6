//! The volume table of a [`Disk`] with extents, the format before pools.

use disk_layout::checksum;
use el2_hyp::volume::SECTOR_BYTES;
use hearth_common::report::Failure;
use hearth_convert::extents::metadata::REGION_BYTES;
use hearth_convert::extents::table::{
    Condition, Copies, JOURNAL_SECTORS, JOURNAL_START, MIN_DISK_SECTORS, Table, TableError,
};
use storage::label::PoolLabel;

use super::disk::Disk;

impl Disk {
    /// Gives the disk this table and an empty journal.
    pub(super) fn initialise_extents(&self, mut table: Table) -> Result<(), Failure> {
        let mut device = self.device();
        PoolLabel::erase_tail(&mut device, checksum).map_err(|it| device.failure(it))?;
        self.clear_journal()?;
        self.commit(&mut table)
    }

    /// Erases the board's persistent state and replica metadata. Areas of zeros are not written, so that a new image
    /// stays sparse.
    fn clear_journal(&self) -> Result<(), Failure> {
        // The replica metadata follows each journal area.
        let mut area = vec![0; JOURNAL_SECTORS as usize * SECTOR_BYTES as usize + REGION_BYTES];
        for start in JOURNAL_START {
            let offset = start.0 * SECTOR_BYTES;
            self.read(offset, &mut area)?;
            if area.iter().any(|&byte| byte != 0) {
                area.fill(0);
                self.write(offset, &area)?;
            }
        }
        Ok(())
    }

    /// Both copies of the table, as they are. One that cannot be read is zeros, as are both on a disk that is too
    /// small.
    ///
    /// # Errors
    /// Neither can be read.
    pub fn copies(&self) -> Result<Copies, Failure> {
        let mut copies = Copies::default();
        if self.sectors() >= MIN_DISK_SECTORS {
            let mut failed_before = false;
            for (start, bytes) in copies.each_mut() {
                if let Err(failure) = self.read(start.0 * SECTOR_BYTES, bytes) {
                    bytes.fill(0);
                    if std::mem::replace(&mut failed_before, true) {
                        return Err(failure);
                    }
                }
            }
        }
        Ok(copies)
    }

    /// The table of volumes.
    ///
    /// # Errors
    /// There is none, or none that is known to be current.
    pub fn table(&self) -> Result<Table, Failure> {
        let shown = self.path().display();
        match self.inspect_table()? {
            (_, Condition::MaybeOutdated) => Err(Failure::Trouble(format!(
                "{shown}: one copy of the table of volumes is damaged, and the other may lack the last change; \
                 `hearth volume list {shown}` shows it, and `hearth volume repair-table {shown}` accepts it"
            ))),
            (table, _) => Ok(table),
        }
    }

    /// The table of volumes, even if it may be outdated, and the state of its copies.
    pub fn inspect_table(&self) -> Result<(Table, Condition), Failure> {
        let shown = self.path().display();
        Table::inspect(&self.copies()?, self.sectors()).map_err(|error| {
            if let (TableError::None, Err(failure)) = (&error, self.check_raw()) {
                return failure;
            }
            if self.has_moved() {
                return Failure::Trouble(format!(
                    "{shown}: its volumes have moved to its board's USB disk; name that disk instead"
                ));
            }
            let help = match error {
                TableError::None => format!("make it ready with `hearth volume init {shown}`"),
                TableError::Version(_) => "use the `hearth` that made it".into(),
                TableError::Disk(_) => "the file was cut short; copy it again, whole".into(),
                _ => format!(
                    "`hearth volume init --force {shown}` makes a new one, without the volumes"
                ),
            };
            Failure::Trouble(format!("{shown}: {error}; {help}"))
        })
    }

    /// Writes both copies of the table, one after the other; when this returns, the change counts.
    pub fn commit(&self, table: &mut Table) -> Result<(), Failure> {
        // What the table speaks of is on the disk before it does.
        self.sync()?;
        for write in table.commit_pair() {
            self.write(write.start.0 * SECTOR_BYTES, &write.bytes[..])?;
            self.sync()?;
        }
        Ok(())
    }
}
