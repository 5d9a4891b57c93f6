//! Lets the pool of a disk whose board is off take the disk's unused space.

use std::fs::OpenOptions;
use std::path::{Path, PathBuf};

use disk_layout::{CHECKSUMS, DiskGrowth};
use el2_hyp::volume::SECTOR_BYTES;
use hearth_client::{Code, Error, Result, WithCode as _};
use hearth_pack::disk::{Access, Disk, VolumeRegion};
use hearth_pack::{Size, secret};
use storage::OpenMode;
use storage::label::PoolLabel;

use super::answer::Done;
use super::inputs::open_disk;
use super::pool_disk::{PoolDisk, explain};
use super::{open_pool, prepare};

/// A growth that has passed all checks.
pub struct PoolGrowth {
    path: PathBuf,
    /// The size to which an image file is enlarged first.
    size: Option<u64>,
    /// The pool's capacity before and after, in bytes.
    capacities: [u64; 2],
}

impl PoolGrowth {
    /// Returns `None` if the pool cannot gain anything.
    pub fn plan(path: &Path, size: Option<u64>) -> Result<Option<Self>> {
        let (disk, label) = open_pool(path, Access::Write)?;
        if !label.is_blank() {
            PoolDisk::open(&disk, &label, OpenMode::ReadOnly)?;
        }
        let whole = Disk::open(path, Access::Read, VolumeRegion::Whole)?;
        let (bytes, shown) = (whole.sectors() * SECTOR_BYTES, path.display());
        let size = size
            .map(|it| it - it % SECTOR_BYTES)
            .filter(|it| *it != bytes);
        let growth = plan_for(&whole, size.unwrap_or(bytes), &label)?;
        let refusal = match (size, growth) {
            (None, None) => return Ok(None),
            (Some(_), _) if !path.is_file() => {
                format!("{shown} is not an image file; leave --size out")
            }
            (Some(size), _) if size < bytes => {
                format!("{shown} has {} already, and no pool shrinks", Size(bytes))
            }
            (Some(size), None) => format!(
                "the pool of {shown} cannot grow on a disk of {}; give a larger --size, and see that no partition \
                 lies behind that for volumes",
                Size(size)
            ),
            (_, Some(growth)) => {
                return Ok(Some(Self {
                    path: path.into(),
                    size,
                    capacities: [&label, growth.label()].map(PoolLabel::capacity_bytes),
                }));
            }
        };
        Err(Code::InvalidRequest.error(refusal))
    }

    /// What it does.
    pub fn step(&self) -> String {
        let (disk, [before, after]) = (self.path.display(), self.capacities.map(Size));
        format!("the pool of {disk} grows from {before} to {after}; its volumes stay in place")
    }

    /// Plans again, since the disk was not locked while the operator was asked.
    pub fn execute(self) -> Result<Done> {
        let path = &self.path;
        // Closing any descriptor of a file gives up its lock, so this one outlives the others.
        let file = OpenOptions::new().write(true).open(path);
        let file = file.map_err(|error| Error::file("open", path, error))?;
        let (disk, label) = open_pool(path, Access::Write)?;
        if let Some(size) = self.size {
            let enlarged = file
                .metadata()
                .and_then(|it| file.set_len(size.max(it.len())));
            enlarged.map_err(|error| Error::file("enlarge", path, error))?;
        }
        let whole = Disk::open(path, Access::Write, VolumeRegion::Whole)?;
        let Some(growth) = plan_for(&whole, whole.sectors() * SECTOR_BYTES, &label)? else {
            return prepare::list(&disk).map(Done::List);
        };
        let mut device = whole.device();
        growth
            .enlarge_partition(&mut device)
            .map_err(|it| device.failure(it))?;

        let enlarged = open_disk(path, Access::Write)?;
        if label.is_blank() {
            enlarged.initialise()?;
        } else {
            let (id, mut device) = (
                secret::random_number().code(Code::Failed)?,
                enlarged.device(),
            );
            label
                .open(&mut device, CHECKSUMS)
                .and_then(|mut pool| growth.grow_pool(&mut device, &mut pool, id))
                .map_err(|it| explain(path, &mut device, it))?;
        }
        prepare::list(&enlarged).map(Done::Grown)
    }
}

fn plan_for(whole: &Disk, bytes: u64, label: &PoolLabel) -> Result<Option<DiskGrowth>> {
    let mut first = [0; SECTOR_BYTES as usize];
    whole.read(0, &mut first)?;
    Ok(DiskGrowth::plan(&first, bytes / SECTOR_BYTES, label))
}
