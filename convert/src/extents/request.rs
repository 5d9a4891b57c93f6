//! The request for a conversion at the next boot. It lies in the sector that will hold the pool's third label.

use alloc::vec::Vec;

use crate::extents::table::Table;
use el2_hyp::volume::SECTOR_BYTES;
use storage::Device;
use storage::label::tail_offset;

use super::trust::VolumeUses;
use disk_layout::checksum;

const MAGIC: [u8; 8] = *b"HEARTHCV";
/// The boots that try a conversion. A board that it crashes must not restart for ever.
const MAX_ATTEMPTS: u64 = 3;

type SectorBytes = [u8; SECTOR_BYTES as usize];

/// A request to convert a disk. Only a disk with a [`Plan`](super::Plan) has the sector for one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Request {
    /// How the volumes were used when it was made.
    pub uses: VolumeUses,
    attempts_left: u64,
}

impl Request {
    /// A request that no boot has tried yet.
    #[must_use]
    pub fn new(uses: VolumeUses) -> Self {
        Self {
            uses,
            attempts_left: MAX_ATTEMPTS,
        }
    }

    /// The sector for [`tail_offset`]. Its checksum covers the table too, so that any change of that voids the request.
    #[must_use]
    pub fn encode(&self, table: &Table) -> SectorBytes {
        let fields = [
            MAGIC,
            self.attempts_left.to_le_bytes(),
            self.uses.replicated.to_le_bytes(),
        ];
        let fields = fields.as_flattened();
        let mut covered = Vec::from(fields);
        covered.extend_from_slice(&table.sequence().to_le_bytes());
        for volume in table.volumes() {
            covered.extend_from_slice(volume.name().as_str().as_bytes());
        }
        let mut sector = [0; _];
        sector[..fields.len()].copy_from_slice(fields);
        sector[fields.len()..][..size_of::<u32>()]
            .copy_from_slice(&checksum(&covered).to_le_bytes());
        sector
    }

    /// Returns the disk's request, if it has one with an attempt left, after counting that attempt on the disk.
    pub fn begin_attempt(device: &mut dyn Device, table: &Table) -> Option<Self> {
        let (offset, mut sector) = (tail_offset(device.bytes()), [0; SECTOR_BYTES as usize]);
        device.read(offset, &mut sector).ok()?;
        let field = |at: usize| u64::from_le_bytes(sector.as_chunks().0[at]);
        let mut request = Self {
            attempts_left: field(1),
            uses: VolumeUses {
                replicated: field(2),
            },
        };
        if request.encode(table) != sector {
            return None;
        }
        request.attempts_left = request.attempts_left.checked_sub(1)?;
        device.write(offset, &request.encode(table)).ok()?;
        device.flush().ok().map(|()| request)
    }

    /// Erases the request, or the label that has replaced it, so that no later boot converts the disk unasked.
    ///
    /// # Errors
    /// The disk has failed.
    pub fn withdraw(device: &mut dyn Device) -> storage::Result<()> {
        device.write(tail_offset(device.bytes()), &[0; SECTOR_BYTES as usize])?;
        Ok(device.flush()?)
    }
}
