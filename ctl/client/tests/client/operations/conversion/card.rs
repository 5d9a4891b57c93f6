//! An SD card whose volumes and journal are those that 0.3.0 has left in `tests/releases`.

use std::fs::File;
use std::path::Path;

use disk_layout::partition::PARTITION_TYPE;
use disk_layout::slots::{BOOT_TYPE, BootChoice};
use kernel::pool::BoardPool;
use test_boards::{FakeDisk, sparse_parts};

const SECTOR_BYTES: usize = 512;
pub const SLOT_SECTORS: u64 = 1024;
/// The first sectors of the loader's partition, and of the two boot partitions.
const PARTITIONS: [u64; 3] = [1024, 2048, 4096];
const CHOICE_SECTOR: u64 = PARTITIONS[0] + 1;
const VOLUMES_START: u64 = 8192;
/// None of these journals is longer.
const JOURNAL_SECTORS: u64 = 512;
/// The boot partition with 0.3.0, and the other one.
pub const EARLIER_SLOT: usize = 0;
pub const SPARE_SLOT: usize = 1;
/// Two sections of the pages (`convert/src/journal/frozen/state/page.rs`).
pub const HEAD_SECTION: u8 = 0;
pub const BOARD_SECTION: u8 = 1;

#[derive(Clone)]
pub struct Card {
    pub disk: FakeDisk,
    /// The pages of the snapshot in its journal.
    pub pages: Vec<Vec<u8>>,
    /// Where that journal starts.
    journal: u64,
}

impl Card {
    /// Puts the sparse `image` of a disk behind two boot partitions.
    pub fn new(image: &Path) -> Self {
        let (file, disk) = (File::open(image).unwrap(), FakeDisk::default());
        let sectors = file.metadata().unwrap().len() / SECTOR_BYTES as u64;
        disk.state().sectors = Some(VOLUMES_START + sectors);
        let (mut mbr, mut fat) = ([0; SECTOR_BYTES], [0; SECTOR_BYTES]);
        let boot = PARTITIONS.map(|first| (BOOT_TYPE, first, SLOT_SECTORS));
        let entries = boot
            .into_iter()
            .chain([(PARTITION_TYPE, VOLUMES_START, sectors)]);
        for (entry, (kind, first, sectors)) in mbr[446..].chunks_mut(16).zip(entries) {
            entry[4] = kind;
            entry[8..].copy_from_slice(&(first | sectors << 32).to_le_bytes());
        }
        mbr[510..].copy_from_slice(&[0x55, 0xaa]);
        // One sector per cluster.
        fat[13] = 1;
        disk.write(0, &mbr);
        disk.write(PARTITIONS[0], &fat);
        disk.write(PARTITIONS[1 + EARLIER_SLOT], &[3; SECTOR_BYTES]);

        let mut journal = 0;
        for (sector, bytes) in sparse_parts(&file) {
            let first = VOLUMES_START + sector;
            disk.write(first, &bytes);
            let is_header = |sector: &[u8]| sector[8..].starts_with(b"HEARTHJB");
            if let Some(header) = bytes.chunks(SECTOR_BYTES).position(is_header) {
                journal = first + header as u64;
            }
        }
        let pages = snapshot_pages(&disk.read(journal, JOURNAL_SECTORS));
        let card = Self {
            disk,
            pages,
            journal,
        };
        card.choose(BootChoice::Usual(EARLIER_SLOT));
        card
    }

    /// Passes each item of the pages to `edit`, with its section and its number. One that becomes empty is dropped.
    /// The journal stays as it is.
    pub fn edit_items(&mut self, edit: impl Fn(u8, u16, &mut Vec<u8>)) {
        for page in &mut self.pages {
            let (mut rest, mut edited) = (&page[..], Vec::new());
            while let Some((head, behind)) = rest.split_first_chunk::<5>() {
                let word = |at: usize| u16::from_le_bytes([head[at], head[at + 1]]);
                let mut bytes = behind[..word(3).into()].to_vec();
                rest = &behind[bytes.len()..];
                edit(head[0], word(1), &mut bytes);
                if !bytes.is_empty() {
                    edited.extend(&head[..3]);
                    edited.extend((bytes.len() as u16).to_le_bytes());
                    edited.extend(bytes);
                }
            }
            *page = edited;
        }
    }

    pub fn choice(&self) -> BootChoice {
        BootChoice::read(&self.disk.read(CHOICE_SECTOR, 1).try_into().unwrap()).unwrap()
    }

    pub fn choose(&self, choice: BootChoice) {
        self.disk.write(CHOICE_SECTOR, &choice.sector());
    }

    /// Whether 0.3.0 can use it as it could `before`. A pool may have applied its log since, in that release's format.
    pub fn is_as_usable_as(&self, before: &FakeDisk) -> bool {
        let journal = |disk: &FakeDisk| disk.read(self.journal, JOURNAL_SECTORS);
        let has_earlier_pool = || {
            let (pool, copy) = (BoardPool::new(), self.disk.image());
            copy.open(&pool);
            pool.lock().unwrap().pool().has_earlier_version()
        };
        self.disk.equals(before) || journal(&self.disk) == journal(before) && has_earlier_pool()
    }

    pub fn write_spare(&self, bytes: &[u8]) {
        self.disk.write(PARTITIONS[1 + SPARE_SLOT], bytes);
    }

    /// The boot package in the spare partition, where it follows its length. It is empty if that is erased.
    pub fn spare_package(&self) -> Vec<u8> {
        let partition = self.disk.read(PARTITIONS[1 + SPARE_SLOT], SLOT_SECTORS);
        let (length, rest) = partition.split_first_chunk().unwrap();
        rest[..u64::from_le_bytes(*length) as usize].into()
    }
}

/// Finds the pages among the first records of a journal's area (`convert/src/journal/area.rs`).
fn snapshot_pages(area: &[u8]) -> Vec<Vec<u8>> {
    const PAGE: u8 = 2;
    let bodies = area
        .chunks(SECTOR_BYTES)
        .skip(1)
        .map(|it| &it[8..SECTOR_BYTES - 8]);
    let bytes = Vec::from_iter(bodies).concat();
    let (mut rest, mut pages) = (&bytes[..], Vec::new());
    loop {
        let (length, behind) = rest.split_first_chunk().unwrap();
        let record;
        (record, rest) = behind.split_at(u16::from_le_bytes(*length).into());
        match record {
            [PAGE, page @ .., _, _, _, _, _, _, _, _] => pages.push(page.to_vec()),
            _ if pages.is_empty() => {}
            _ => return pages,
        }
    }
}
