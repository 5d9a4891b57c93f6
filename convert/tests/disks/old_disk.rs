//! Makes disks with extents, and reads what has become of them.

use disk_layout::{CHECKSUMS, checksum};
use el2_hyp::volume::{Extent, Sector};
use hearth_convert::extents::metadata::MetadataTable;
use hearth_convert::extents::table::{Condition, Copies, Table, TableError, UNIT_SECTORS, Volume};
use hearth_convert::extents::{ExtentDisk, Plan, StaleChecksums};
use storage::VolumeName;
use storage::label::PoolLabel;
use storage::requests::{Client, OnFailure, Requests, Sectors};
use storage::{Audit, BLOCK_BYTES, Device};

use crate::disk::Disk;
use crate::old_format::{TableBuilder, replica_metadata};

pub const MIB: u64 = 1 << 20;

#[derive(Clone)]
pub struct OldDisk {
    pub disk: Disk,
    pub table: Table,
    pub replicas: MetadataTable,
    pub partition: Extent,
    pub stale: StaleChecksums,
    pub builder: TableBuilder,
    pub payloads: Vec<(String, [u8; 32])>,
}

pub fn read_table(disk: &mut Disk) -> Result<(Table, Condition), TableError> {
    let mut copies = Copies::default();
    copies
        .each_mut()
        .for_each(|(at, bytes)| disk.read(at.0 * 512, bytes).unwrap());
    Table::inspect(&copies, disk.bytes / 512)
}

pub fn write_table(disk: &mut Disk, table: &mut Table) {
    table
        .commit_pair()
        .iter()
        .for_each(|it| disk.corrupt(it.start.0 * 512, &*it.bytes));
}

/// Destroys an erase block of a medium on which the disk starts at `first_sector`.
pub fn lose_erase_block(disk: &mut Disk, first_sector: u64, number: u64) {
    let [start, end] = [number, number + 1].map(|it| {
        (it * 4 * MIB)
            .saturating_sub(first_sector * 512)
            .min(disk.bytes)
    });
    disk.corrupt(start, &vec![0xff; (end - start) as usize]);
}

impl OldDisk {
    pub fn new(mib: u64, first_sector: u64) -> Self {
        Self {
            disk: Disk::new(mib * MIB, true),
            table: TableBuilder::new(mib * UNIT_SECTORS).build(),
            builder: TableBuilder::new(mib * UNIT_SECTORS),
            payloads: Vec::new(),
            replicas: MetadataTable::NONE,
            partition: Extent::new(Sector(first_sector), mib * UNIT_SECTORS).unwrap(),
            stale: StaleChecksums::default(),
        }
    }

    pub fn create(&mut self, name: &str, mib: u64, is_read_only: bool) -> Volume {
        self.builder.create(name, mib, is_read_only);
        self.commit();
        self.table
            .find(&VolumeName::new(name).unwrap())
            .unwrap()
            .clone()
    }

    pub fn remove(&mut self, volume: &Volume) {
        self.builder.remove(volume.name().as_str());
        self.commit();
    }

    fn commit(&mut self) {
        self.table = self.builder.build();
        write_table(&mut self.disk, &mut self.table);
    }

    pub fn set_replica_metadata(&mut self, volume: &Volume, payload: [u8; 32]) {
        self.payloads.push((volume.name().to_string(), payload));
        self.replicas = replica_metadata(&self.payloads);
    }

    /// Fills a block with `byte`, and gives it the checksum of a block of `summed`.
    pub fn write(&mut self, volume: &Volume, block: u64, byte: u8, summed: u8) {
        let block = volume.extent().first().0 / 8 + block;
        self.disk
            .corrupt(block * BLOCK_BYTES as u64, &[byte; BLOCK_BYTES]);
        self.set_checksum(block, checksum(&[summed; BLOCK_BYTES]));
    }

    /// Gives the disk's only snapshot its stamp.
    pub fn stamp(&mut self, volume: &Volume) {
        let mut bytes = volume.extent().first().0.to_le_bytes().to_vec();
        bytes.extend(volume.name().as_str().bytes());
        bytes.resize(8 + VolumeName::MAX_BYTES, 0);
        self.set_checksum(0, checksum(&bytes));
    }

    /// The offset of the page with the checksum of a block of the disk.
    pub fn checksum_page(&self, block: u64) -> u64 {
        let blocks = self.disk.bytes / BLOCK_BYTES as u64;
        (blocks - blocks.div_ceil(1020) + block / 1020) * BLOCK_BYTES as u64
    }

    fn set_checksum(&mut self, block: u64, sum: u32) {
        let (offset, mut page) = (self.checksum_page(block), [0; BLOCK_BYTES]);
        self.disk.read(offset, &mut page).unwrap();
        page[4..8].copy_from_slice(b"HCS1");
        page[8..16].copy_from_slice(&(block / 1020).to_le_bytes());
        page[16 + 4 * (block % 1020) as usize..][..4].copy_from_slice(&sum.to_le_bytes());
        let crc = checksum(&page[4..]);
        page[..4].copy_from_slice(&crc.to_le_bytes());
        self.disk.corrupt(offset, &page);
    }

    pub fn extents(&mut self) -> ExtentDisk {
        ExtentDisk {
            replicas: self.replicas.clone(),
            ..ExtentDisk::read(&mut self.disk).unwrap()
        }
    }

    pub fn convert(&mut self, id: u64) -> storage::Result<()> {
        let plan = Plan::new(&self.table, self.partition).unwrap();
        plan.execute(&mut self.disk, &self.replicas, self.stale, id, &mut |_| {})
    }
}

pub struct NewDisk {
    pub disk: Disk,
    pub label: PoolLabel,
    pub requests: Requests,
    client: Client,
}

impl NewDisk {
    /// Opens the pool as a board does.
    pub fn open(mut disk: Disk) -> Self {
        let label = PoolLabel::find(&mut disk, checksum).expect("a label");
        let mut requests = Requests::new(label.open(&mut disk, CHECKSUMS).unwrap());
        label.repair(&mut disk, checksum).unwrap();
        assert_eq!(label.bad_copies(&mut disk, checksum), 0);
        Self {
            client: requests.open_client(OnFailure::Continue).unwrap(),
            disk,
            label,
            requests,
        }
    }

    fn sectors(&self, name: &str, block: u64, count: u32) -> Sectors {
        Sectors {
            dataset: self.requests.pool().find(name).unwrap().id,
            first: 8 * block,
            count,
        }
    }

    /// The first byte of a block, or `None` for an I/O error.
    pub fn read(&mut self, name: &str, block: u64) -> Option<u8> {
        self.requests
            .read(self.client, 0, self.sectors(name, block, 8))
            .unwrap();
        self.requests.run(&mut self.disk);
        let done = self.requests.take_completion(self.client).unwrap();
        done.result.ok().map(|()| done.data[0])
    }

    pub fn write(&mut self, name: &str, block: u64, data: &[u8]) -> storage::Result<()> {
        let at = self.sectors(name, block, data.len() as u32 / 512);
        self.requests.write(self.client, 0, at, 3, data).unwrap();
        self.requests.run(&mut self.disk);
        self.requests.take_completion(self.client).unwrap().result
    }

    pub fn audit(&mut self) -> Audit {
        self.requests.with_pool(|pool, _| pool.apply(pool.end()));
        self.requests.run(&mut self.disk);
        self.requests.pool().audit(&mut self.disk).unwrap()
    }
}
