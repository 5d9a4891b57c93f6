//! Finds the journals in the files of `tests/releases`.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use cluster_proto::ids::BoardId;
use cluster_proto::limits::{BOARDS, GUESTS, VOLUMES};
use cluster_proto::node::JournalError;
use cluster_proto::state::ClusterState;
use disk_layout::{checksum, partition};
use hearth_convert::journal::{Position, read_areas, read_records};
use hearth_convert::manifest::open_package;
use storage::label::PoolLabel;
use storage::{Device, DiskError};
use tempfile::TempDir;

pub type State = ClusterState<BOARDS, GUESTS, VOLUMES>;
pub type Outcome = Result<Option<Position>, JournalError>;

pub const SECTOR_BYTES: usize = 512;
pub const CHECKSUM_BYTES: usize = 8;
/// The first byte of a record with a page of the snapshot.
pub const PAGE: u8 = 2;
/// The first byte of a record with a log entry.
pub const ENTRY: u8 = 3;

pub fn empty_state() -> Box<State> {
    Box::default()
}

pub fn releases() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../tests/releases")
}

/// The files of a cluster after a power cut.
pub struct Site {
    folder: PathBuf,
    unpacked: TempDir,
}

impl Site {
    pub fn open(name: &str) -> Self {
        let (folder, unpacked) = (releases().join(name), TempDir::new().unwrap());
        let archive = folder.join("site.tar.xz");
        if archive.exists() {
            let mut tar = Command::new("tar");
            tar.arg("-xf").arg(archive).current_dir(&unpacked);
            assert!(tar.status().unwrap().success());
        }
        Self { folder, unpacked }
    }

    /// What the release's tool printed, if it was asked.
    pub fn answer(&self, command: &str) -> Option<serde_json::Value> {
        let bytes = fs::read(self.folder.join(format!("answers/{command}.json"))).ok()?;
        Some(serde_json::from_slice(&bytes).unwrap())
    }

    fn find(&self, name: &str) -> Option<PathBuf> {
        let unpacked = self.unpacked.path();
        let compressed = self.folder.join(format!("{name}.xz"));
        if compressed.exists() {
            let to = File::create(unpacked.join(name)).unwrap();
            let mut xz = Command::new("xz");
            xz.arg("-dc").arg(compressed).stdout(to);
            assert!(xz.status().unwrap().success());
        }
        let folders = [unpacked, &unpacked.join("lab"), &self.folder];
        let mut paths = folders.into_iter().map(|it| it.join(name));
        paths.find(|it| it.exists())
    }

    pub fn package(&self, board: &str) -> Vec<u8> {
        fs::read(self.find(&format!("{board}.cpio")).unwrap()).unwrap()
    }

    pub fn journal(&self, board: &str) -> Journal {
        let package = self.package(board);
        let mut converted = Vec::new();
        let number = BoardId(
            open_package(&package, &mut converted)
                .unwrap()
                .board_number()
                .0,
        );
        let disk = |suffix| self.find(&format!("{board}{suffix}")).map(Disk::open);
        let areas = (disk(".ssd.img").and_then(Disk::pool_areas))
            .or_else(|| disk(".img")?.pool_areas())
            .or_else(|| disk(".img").map(Disk::extent_areas));
        let records = match &areas {
            Some(areas) => area_records(areas),
            None => {
                let file = self.find(&format!("{board}.state/journal"));
                witness_records(&file.or_else(|| self.find("witness-journal")).unwrap())
            }
        };
        Journal {
            package,
            board: number,
            areas,
            records,
        }
    }
}

/// The journal of a board or a witness.
#[derive(Clone)]
pub struct Journal {
    pub package: Vec<u8>,
    pub board: BoardId,
    /// A witness has none.
    pub areas: Option<[Vec<u8>; 2]>,
    pub records: Vec<Vec<u8>>,
}

impl Journal {
    /// Reads it as its board or witness does.
    pub fn read(&self, state: &mut State) -> Outcome {
        let Some([mut first, mut second]) = self.areas.clone() else {
            return self.read_records(&self.records, state);
        };
        let mut converted = Vec::new();
        let package = open_package(&self.package, &mut converted).unwrap();
        read_areas([&mut first, &mut second], &package, state)
    }

    pub fn read_records(&self, records: &[Vec<u8>], state: &mut State) -> Outcome {
        let mut converted = Vec::new();
        let package = open_package(&self.package, &mut converted).unwrap();
        let mut records = records.iter().map(Vec::as_slice);
        read_records(&mut records, self.board, Some(package.manifest()), state)
    }

    /// Reads it as if the power had failed after the log entry with that index.
    pub fn read_up_to(&self, index: u64, state: &mut State) {
        let mut parts = self.records.split(|it| entry_index(it) > Some(index));
        let end = self.read_records(parts.next().unwrap(), state);
        assert_eq!(end.unwrap().unwrap().index.0, index);
    }

    /// The number of records up to the last page of the snapshot.
    pub fn snapshot_records(&self) -> usize {
        self.records.iter().rposition(|it| it[0] == PAGE).unwrap() + 1
    }
}

pub fn entry_index(record: &[u8]) -> Option<u64> {
    let index = record.strip_prefix(&[ENTRY])?.first_chunk()?;
    Some(u64::from_le_bytes(*index))
}

fn witness_records(file: &Path) -> Vec<Vec<u8>> {
    let bytes = fs::read(file).unwrap();
    let mut rest = bytes.strip_prefix(b"HEARTHJL\x01\0\0\0").unwrap();
    let mut records = Vec::new();
    while let Some((length, behind)) = rest.split_first_chunk() {
        let record;
        (record, rest) = behind.split_at(u32::from_le_bytes(*length) as usize);
        records.push(record.to_vec());
    }
    records
}

/// Which of the two areas has a header.
pub fn used_area(areas: &[Vec<u8>; 2]) -> usize {
    let has_header = |area: &Vec<u8>| area[8..].starts_with(b"HEARTHJB");
    assert_eq!(areas.iter().filter(|it| has_header(it)).count(), 1);
    areas.iter().position(has_header).unwrap()
}

fn area_records(areas: &[Vec<u8>; 2]) -> Vec<Vec<u8>> {
    const BODY_BYTES: usize = 496;
    let area = &areas[used_area(areas)];
    let sectors = area.chunks(SECTOR_BYTES).skip(1);
    let sectors = sectors.take_while(|it| it[..8] == area[..8]);
    let bytes = Vec::from_iter(sectors.flat_map(|it| &it[8..][..BODY_BYTES]).copied());
    let (mut records, mut at) = (Vec::new(), 0);
    while let Some(length) = bytes[at..].first_chunk() {
        let (length, left) = (u16::from_le_bytes(*length), BODY_BYTES - at % BODY_BYTES);
        if length == 0 || left < 2 {
            at += left;
        } else {
            records.push(bytes[at + 2..][..length.into()].to_vec());
            at += 2 + usize::from(length);
        }
    }
    records
}

struct Disk(File);

impl Disk {
    fn open(path: PathBuf) -> Self {
        Self(File::open(path).unwrap())
    }

    fn read_at(&self, offset: u64, bytes: usize) -> Vec<u8> {
        let mut buffer = vec![0; bytes];
        self.0.read_exact_at(&mut buffer, offset).unwrap();
        buffer
    }

    fn pool_areas(mut self) -> Option<[Vec<u8>; 2]> {
        let label = PoolLabel::find(&mut self, checksum)?;
        Some(label.journal_offsets().map(|it| self.read_at(it, 1 << 20)))
    }

    fn extent_areas(self) -> [Vec<u8>; 2] {
        let sector = SECTOR_BYTES as u64;
        let first = self.read_at(0, SECTOR_BYTES).try_into().unwrap();
        let start = partition::find(&first, self.bytes() / sector).map_or(0, |it| it.first().0);
        [16, 1040].map(|it| self.read_at((start + it) * sector, 992 * SECTOR_BYTES))
    }
}

impl Device for Disk {
    fn bytes(&self) -> u64 {
        self.0.metadata().unwrap().len()
    }

    fn has_write_cache(&self) -> bool {
        false
    }

    fn read(&mut self, offset: u64, buffer: &mut [u8]) -> Result<(), DiskError> {
        self.0.read_exact_at(buffer, offset).unwrap();
        Ok(())
    }

    fn write(&mut self, _: u64, _: &[u8]) -> Result<(), DiskError> {
        unreachable!("the disk is only read")
    }

    fn flush(&mut self) -> Result<(), DiskError> {
        Ok(())
    }
}
