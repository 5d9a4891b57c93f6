//! Repairs the damaged blocks that pools have reported, with the bytes that other boards have for them.
//!
//! Boards do that by themselves only while the guest runs. It is safe whichever copy is newer, since a pool takes only
//! bytes that have the version and the checksum of its own block.

use std::collections::BTreeSet;
use std::io;

use cluster_proto::ids::{BoardId, VolumeId};
use cluster_proto::manifest::Name;
use cluster_proto::service::jobs::{ExportMode, ImportTarget};
use cluster_proto::service::volume_stream::CHUNK;
use hearth_pack::DiskImage;
use hearth_pack::content::ReadAt;
use storage::VolumeName;

use super::disks::{Disk, VolumeCopy, disks};
use super::download::{Dataset, Download};
use super::import::{Import, ImportMode};
use crate::operations::boards::damage::{self, Damage};
use crate::{Client, ClusterView, Code, Result};

/// A volume, snapshot or template on one board.
struct Stored {
    dataset: Dataset,
    /// As the board's damage log names it.
    listed_as: String,
    bytes: u64,
}

/// Repairs what it can of the volume or template `name` and its snapshots on these boards. Returns the number of blocks
/// by which their known damage has shrunk.
pub fn repair_from_copies(
    client: &mut Client,
    name: &VolumeName,
    boards: &[BoardId],
) -> Result<u64> {
    let view = client.view()?;
    let disks = disks(client, &view, boards)?;
    let copies = Vec::from_iter(
        disks
            .iter()
            .map(|(board, disk)| (*board, datasets(disk, name))),
    );
    let mut repaired = 0;
    for (board, own) in &copies {
        let before = unrepaired(client, &view, *board, own)?;
        for stored in own {
            let sources = copies
                .iter()
                .filter(|it| it.0 != *board)
                .filter_map(|(board, all)| {
                    let bytes = all.iter().find(|it| it.dataset == stored.dataset)?.bytes;
                    Some(VolumeCopy {
                        board: *board,
                        bytes,
                    })
                });
            for chunk in damaged_chunks(&before, stored) {
                for source in sources.clone() {
                    match copy_chunk(client, (name, stored.dataset, chunk), source, *board) {
                        Err(error) if error.code == Code::Cancelled => return Err(error),
                        Err(error) => {
                            client.note(text!("{error}; a block of {name} is not repaired"))
                        }
                        Ok(()) => {}
                    }
                }
            }
        }
        let blocks = |all: &[Damage]| all.iter().map(|it| it.count).sum::<u64>();
        repaired +=
            blocks(&before).saturating_sub(blocks(&unrepaired(client, &view, *board, own)?));
    }
    Ok(repaired)
}

fn datasets(disk: &Disk, name: &VolumeName) -> Vec<Stored> {
    let stored = |dataset, mut listed_as: String, bytes| {
        listed_as.truncate(Name::MAX_BYTES);
        Stored {
            dataset,
            listed_as,
            bytes,
        }
    };
    let volume = disk.volume(name);
    let snapshots = volume.iter().flat_map(|it| &it.snapshots);
    let snapshots = snapshots.map(|it| {
        stored(
            Dataset::Snapshot(it.id),
            format!("{name}@{}", it.name),
            it.bytes,
        )
    });
    let template = disk
        .template(name)
        .map(|it| stored(Dataset::Template, format!("@{name}"), it.bytes));
    let volume = volume.map(|it| stored(Dataset::Volume, name.to_string(), it.bytes));
    volume
        .into_iter()
        .chain(snapshots)
        .chain(template)
        .collect()
}

fn unrepaired(
    client: &mut Client,
    view: &ClusterView,
    board: BoardId,
    of: &[Stored],
) -> Result<Vec<Damage>> {
    let mut findings = damage::ask(client, view, board)?
        .unwrap_or_default()
        .findings;
    findings.retain(|it| it.is_unrepaired() && of.iter().any(|stored| stored.has(it)));
    Ok(findings)
}

impl Stored {
    fn has(&self, damage: &Damage) -> bool {
        damage.volume.as_ref() == Some(&self.listed_as)
    }
}

fn damaged_chunks(findings: &[Damage], stored: &Stored) -> BTreeSet<u32> {
    let its = findings.iter().filter(|it| stored.has(it));
    let chunks = its
        .filter_map(|it| it.offset.zip(it.bytes))
        .flat_map(|(offset, bytes)| {
            let end = offset.saturating_add(bytes).min(stored.bytes);
            offset / CHUNK as u64..end.div_ceil(CHUNK as u64)
        });
    // A volume has fewer than 2^32 chunks.
    chunks.map(|it| it as u32).collect()
}

/// Offers `board` the bytes that `source` has for a chunk.
fn copy_chunk(
    client: &mut Client,
    (name, dataset, chunk): (&VolumeName, Dataset, u32),
    source: VolumeCopy,
    board: BoardId,
) -> Result<()> {
    let download = Download {
        name,
        copy: source,
        dataset,
        base: None,
        mode: ExportMode::Versioned,
    };
    let mut bytes = vec![0; CHUNK];
    let offset = u64::from(chunk) * CHUNK as u64;
    let version =
        client.with_key_volume(|client| download.read_versioned(client, offset, &mut bytes))?;
    let image = &mut DiskImage::from_reader(name.as_str(), CHUNK as u64, Box::new(InMemory(bytes)));
    let import = Import {
        name,
        mib: 0,
        target: ImportTarget::Volume {
            volume_id: VolumeId::NONE,
            is_thin: false,
        },
        image,
        mode: ImportMode::Repair(dataset.origin(name), chunk, version),
    };
    let view = client.view()?;
    import.run(client, &view, &[board])
}

struct InMemory(Vec<u8>);

impl ReadAt for InMemory {
    fn read_at(&mut self, bytes: &mut [u8], from: u64) -> io::Result<()> {
        let part = self
            .0
            .get(from as usize..)
            .and_then(|it| it.get(..bytes.len()));
        bytes.copy_from_slice(part.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }
}
