//! Decides which checksums of a disk with extents the pool inherits.
//!
//! In a pool a checksum decides. One that is dropped lets damage pass for data, and a stale one turns good data into
//! an I/O error. So those count that were meant to be current: all of a stamped snapshot, and those in a replica's
//! settled regions. Whether they are current shows only in the data; see [`Mismatch`](super::Mismatch).

use alloc::vec::Vec;

use crate::extents::checksums::Checksums;
use crate::extents::intents::{IntentRecord, SettledRegions, layout_hash};
use crate::extents::metadata::MetadataTable;
use crate::extents::table::{BLOCK_SECTORS, MAX_VOLUMES, Table, Volume};
use cluster_proto::manifest::MAX_GUEST_VOLUMES;
use cluster_proto::replication::ReplicaMetadata;
use storage::takeover::OldChecksums;
use storage::{BLOCK_BYTES, Device};

/// Progress is reported after so many bytes of volumes.
const PROGRESS_BYTES: u64 = 64 << 20;
/// The stored checksum that stands for both 0 and 1.
const AMBIGUOUS: u32 = 1;

const _: () = assert!(MAX_VOLUMES <= u64::BITS as usize);

/// The volumes whose checksums the owner has declared stale, so that a pool inherits none of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StaleChecksums(u64);

impl StaleChecksums {
    /// Adds the volume in this entry of the table.
    pub fn insert(&mut self, entry: usize) {
        self.0 |= 1 << entry;
    }

    fn contains(self, entry: usize) -> bool {
        self.0 >> entry & 1 != 0
    }
}

/// Which checksums of a volume count.
enum Trust {
    None,
    All,
    /// Those in these regions.
    Settled(SettledRegions),
}

/// A volume with replica metadata and write intents.
#[derive(Clone, Copy)]
struct Member<'a> {
    volume: &'a Volume,
    replica: ReplicaMetadata,
    record: IntentRecord,
}

impl<'a> Member<'a> {
    fn of(volume: &'a Volume, replicas: &MetadataTable) -> Option<Self> {
        let payload = replicas.find(volume.name())?;
        Some(Self {
            volume,
            replica: ReplicaMetadata::read(payload).filter(|it| it.name != 0)?,
            record: IntentRecord::read(&payload[ReplicaMetadata::BYTES..])?,
        })
    }

    /// Write intents cover a replica's volumes in their guest's order, of which the disk has only a hash. This tries
    /// every continuation of `order` until the hash matches.
    fn find_intents(&self, members: &[Self], order: &mut Vec<Self>) -> Option<Trust> {
        if let Some(index) = order.iter().position(|it| it.volume == self.volume)
            && layout_hash(&mut order.iter().map(|it| it.volume.extent())) == self.record.layout
        {
            let volumes = Vec::from_iter(order.iter().map(|it| (it.volume.extent(), it.record)));
            return Some(Trust::Settled(SettledRegions::new(
                &volumes,
                index,
                self.record.layout,
            )));
        }
        members.iter().find_map(|next| {
            if order.len() == MAX_GUEST_VOLUMES || order.iter().any(|it| it.volume == next.volume) {
                return None;
            }
            order.push(*next);
            let found = self.find_intents(members, order);
            order.pop();
            found
        })
    }
}

pub struct TrustedChecksums<'a> {
    table: &'a Table,
    replicas: &'a MetadataTable,
    stale: StaleChecksums,
    /// `None` if a volume lies where they would be.
    stored: Option<Checksums>,
    /// That of the current volume.
    trust: Trust,
    done_bytes: u64,
    on_progress: &'a mut dyn FnMut(u64),
}

impl<'a> TrustedChecksums<'a> {
    pub fn new(
        table: &'a Table,
        replicas: &'a MetadataTable,
        stale: StaleChecksums,
        on_progress: &'a mut dyn FnMut(u64),
    ) -> Self {
        Self {
            table,
            replicas,
            stale,
            stored: Checksums::of(table),
            trust: Trust::None,
            done_bytes: 0,
            on_progress,
        }
    }

    /// Returns false if no checksum of the volume in this entry of the table counts.
    pub fn covers(&mut self, device: &mut dyn Device, entry: usize) -> bool {
        self.stored.is_some() && self.judge(device, entry).is_some()
    }

    #[cold]
    fn judge(&mut self, device: &mut dyn Device, entry: usize) -> Option<Trust> {
        let volumes = self.table.volumes();
        let volume = &volumes[entry];
        if self.stale.contains(entry) {
            return None;
        }
        // A snapshot that became a replica keeps its stamp, although it is written to.
        if self
            .replicas
            .find(volume.name())
            .is_none_or(|it| *it == [0; _])
        {
            return self
                .stored
                .as_mut()?
                .is_stamped(device, volume)
                .then_some(Trust::All);
        }
        let own = Member::of(volume, self.replicas)?;
        let members = volumes
            .iter()
            .filter_map(|it| Member::of(it, self.replicas));
        let members: Vec<_> = members
            .filter(|it| it.replica.name == own.replica.name)
            .collect();
        own.find_intents(&members, &mut Vec::new())
    }
}

impl OldChecksums for TrustedChecksums<'_> {
    fn expected(&mut self, device: &mut dyn Device, volume: usize, block: u32) -> Option<u32> {
        if block == 0 {
            self.trust = self.judge(device, volume).unwrap_or(Trust::None);
        }
        self.done_bytes += BLOCK_BYTES as u64;
        if self.done_bytes.is_multiple_of(PROGRESS_BYTES) {
            (self.on_progress)(self.done_bytes);
        }
        let first = u64::from(block) * BLOCK_SECTORS;
        let is_trusted = match &self.trust {
            Trust::None => false,
            Trust::All => true,
            Trust::Settled(regions) => regions.contains(first),
        };
        if !is_trusted {
            return None;
        }
        let sector = self.table.volumes()[volume].extent().first().0 + first;
        let sum = self.stored.as_mut()?.find(device, sector / BLOCK_SECTORS);
        sum.filter(|it| *it != AMBIGUOUS)
    }
}
