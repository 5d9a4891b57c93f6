//! Shows files to restic for one run, and checks by restic's own figures that it has stored them.
//!
//! restic does not read a file whose name, size and time are those in the parent snapshot. With FUSE, any other file is
//! fetched when restic opens it, and nothing is written here. Without FUSE those are written to a folder first, and a
//! sparse *placeholder* stands for each of the rest. If restic read one all the same, it would store zeros.

use std::fs::{self, File};
use std::io::{self, Seek as _, Write as _};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::sync::mpsc::channel;
use std::time::{Duration, SystemTime};

use hearth_client::guest_files::fuse;
use hearth_client::{Code, Error, Result};
use serde::Deserialize;

use super::listing::{Content, Data, Item, Supplier};
use super::restic::Restic;
use super::scratch::{Scratch, scratch_error};

/// The least that one pass reads through FUSE, and the most that it writes to a folder.
const PASS_BYTES: u64 = 1 << 30;
/// The most passes through FUSE. A kill loses one, and each costs a visit of all segments.
const MAX_PASSES: u64 = 16;
/// A folder in memory takes this fraction of its tmpfs. restic's temporary packs can take as much again, and the guest
/// needs the rest for its programs.
const MEMORY_DIVISOR: u64 = 3;

/// What a backup needs of a folder, however small the passes are.
#[derive(Clone, Copy, Default)]
pub struct Demand {
    /// Each can need a placeholder.
    pub segments: u64,
    /// The images that the parent lacks. They cannot be split.
    pub image_bytes: u64,
}

impl Demand {
    /// The size of a pass in a tmpfs with these limits; `None` if the backup does not fit.
    fn pass_bytes_within(self, bytes: u64, files: u64) -> Option<u64> {
        let pass_bytes = PASS_BYTES.min(bytes / MEMORY_DIVISOR);
        (self.image_bytes <= pass_bytes && self.segments <= files / MEMORY_DIVISOR)
            .then_some(pass_bytes)
    }
}

/// How one backup's files reach restic.
pub struct Stage<'a> {
    restic: &'a Restic,
    pub has_fuse: bool,
    /// It is in memory in the server guest, whose disk is a replicated volume on the boards' SD cards.
    pub scratch: Scratch,
    folder_bytes: u64,
}

/// The last line of `restic backup --json`.
#[derive(Deserialize)]
pub struct Summary {
    files_new: u64,
    files_changed: u64,
    files_unmodified: u64,
    total_bytes_processed: u64,
    pub data_added: u64,
    pub snapshot_id: String,
}

impl Summary {
    pub fn find(output: &[u8]) -> Option<Self> {
        let mut lines = output.split(|it| *it == b'\n');
        lines.find_map(|it| serde_json::from_slice(it).ok())
    }

    /// Checks that restic has stored all `items`. With `has_placeholders` it must also have read none of those.
    fn check(&self, items: &[Item], has_placeholders: bool) -> Result<()> {
        let files = || {
            items
                .iter()
                .filter(|it| !matches!(it.content, Content::Link(_)))
        };
        let (all, stored) = (
            files().count() as u64,
            files().filter(|it| it.is_stored).count() as u64,
        );
        let (kept, read) = (self.files_unmodified, self.files_new + self.files_changed);
        let has_progress = files().any(|it| matches!(it.content, Content::Progress));
        let bytes: u64 = files().map(|it| it.bytes).sum();
        let has_all_bytes = self.total_bytes_processed == bytes
            || has_progress && self.total_bytes_processed > bytes;
        if kept + read == all
            && has_all_bytes
            && (kept == stored || kept < stored && !has_placeholders)
        {
            return Ok(());
        }
        Err(incomplete(format!(
            "restic has kept {kept} files and read {read}, instead of {stored} and {}",
            all - stored
        )))
    }
}

/// A run for which restic has saved a snapshot.
pub struct Saved {
    pub summary: Summary,
    /// True if the snapshot has no wrong file, and has the list of its files if that was among them.
    pub is_sound: bool,
    /// The failure that has kept files out of it, or that makes it unsound.
    pub error: Option<Error>,
}

/// What one pass through FUSE reads, if so many bytes have to be read in all.
fn fuse_pass_bytes(total_bytes: u64) -> u64 {
    PASS_BYTES.max(total_bytes.div_ceil(MAX_PASSES))
}

/// The most passes in which a backup reads so many bytes, if it has FUSE and is not interrupted. Each is a run of
/// restic, from which a later attempt can continue.
pub fn planned_passes(total_bytes: u64) -> u64 {
    total_bytes.div_ceil(fuse_pass_bytes(total_bytes))
}

impl<'a> Stage<'a> {
    pub fn new(restic: &'a Restic, mut demand: Demand) -> Result<Self> {
        let has_fuse = restic.may_use_fuse()
            && fuse::mount(std::iter::empty(), drop)
                .inspect_err(|error| tracing::debug!(%error, "FUSE is not available"))
                .is_ok();
        if has_fuse {
            demand.segments = 0;
        }
        let memory = std::env::temp_dir();
        let in_memory = rustix::fs::statvfs(&memory)
            .ok()
            .filter(|_| restic.environment.is_inside_cluster())
            .and_then(|it| demand.pass_bytes_within(it.f_blocks * it.f_frsize, it.f_files));
        Ok(Self {
            restic,
            has_fuse,
            scratch: in_memory.map_or_else(Scratch::new, |_| Scratch::inside(&memory))?,
            folder_bytes: in_memory.unwrap_or(PASS_BYTES),
        })
    }

    /// What one pass reads, if so many bytes have to be read in all.
    pub fn pass_bytes(&self, total_bytes: u64) -> u64 {
        match self.has_fuse {
            true => fuse_pass_bytes(total_bytes),
            false => self.folder_bytes,
        }
    }

    /// Has restic make a snapshot of `items`, with further `options`.
    pub fn run(
        &self,
        options: &[String],
        items: &[Item],
        supplier: &mut dyn Supplier,
    ) -> Result<Saved> {
        let mut arguments = vec!["backup", ".", "--json", "--quiet", "--ignore-inode"];
        arguments.extend(options.iter().map(String::as_str));
        match self.has_fuse {
            true => self.run_on_mount(&arguments, items, supplier),
            false => self.run_on_folder(&arguments, items, supplier),
        }
    }

    fn run_on_mount(
        &self,
        arguments: &[&str],
        items: &[Item],
        supplier: &mut dyn Supplier,
    ) -> Result<Saved> {
        let ((sender, openings), now) = (channel(), SystemTime::now());
        // An opening that nobody receives any more is dropped, and so fails.
        let mount = fuse::mount(items.iter().map(|it| it.entry(now)), move |it| {
            drop(sender.send(it))
        });
        let mount = mount.map_err(|error| {
            Code::Failed.error(format!("cannot mount the backup's files: {error}"))
        })?;
        let (mut openings, mut failure, mut has_left_out) = (Some(openings), None::<Error>, false);
        let mut serve = |timeout: Duration| {
            if let Some(opening) = openings
                .as_ref()
                .and_then(|it| it.recv_timeout(timeout).ok())
            {
                let item = &items[opening.entry];
                // After a failure restic still gets the list, so that the next attempt continues from here.
                let is_wanted = failure.is_none() || matches!(item.content, Content::Progress);
                match is_wanted.then(|| supplier.supply(item)) {
                    Some(Ok(Some(data))) => opening.accept(Box::new(data)),
                    Some(Err(error)) => failure = Some(error),
                    Some(Ok(None)) | None => has_left_out = true,
                }
            }
            // restic cannot end while it waits for a file.
            self.restic
                .check_cancelled()
                .inspect_err(|_| openings = None)
        };
        let ended = self
            .restic
            .run_serving(Some(&mount.path()), arguments, &mut serve);
        let is_cut_short = has_left_out || failure.is_some();
        let partial = ended.partial_output.as_deref().and_then(Summary::find);
        Ok(match (ended.output, partial) {
            (Err(_), Some(summary)) if is_cut_short => Saved {
                summary,
                is_sound: true,
                error: failure,
            },
            (Err(error), Some(summary)) => Saved {
                summary,
                is_sound: false,
                error: Some(error),
            },
            (Err(error), None) => return Err(failure.unwrap_or(error)),
            (Ok(output), _) => checked(&output, items, false)?,
        })
    }

    fn run_on_folder(
        &self,
        arguments: &[&str],
        items: &[Item],
        supplier: &mut dyn Supplier,
    ) -> Result<Saved> {
        let (folder, now) = (Scratch::inside(self.scratch.path())?, SystemTime::now());
        for item in items {
            let is_read = !item.is_stored && !matches!(item.content, Content::Link(_));
            let data = match is_read {
                true => supplier
                    .supply(item)?
                    .ok_or_else(|| incomplete(format!("{} is missing", item.path)))?,
                false => Data::Zeros(item.bytes),
            };
            let path = folder.path().join(&item.path);
            write(&path, &item.entry(now), data).map_err(|error| scratch_error(&path, error))?;
        }
        let meter = self.restic.environment.meter("repository");
        meter.status("storing what has been read");
        checked(
            &self.restic.run_in(Some(folder.path()), arguments).output?,
            items,
            true,
        )
    }
}

fn checked(output: &[u8], items: &[Item], has_placeholders: bool) -> Result<Saved> {
    let summary =
        Summary::find(output).ok_or_else(|| incomplete("restic gave no summary".into()))?;
    let error = summary.check(items, has_placeholders).err();
    Ok(Saved {
        summary,
        is_sound: error.is_none(),
        error,
    })
}

fn write(path: &Path, entry: &fuse::Entry<'_>, data: Data) -> io::Result<()> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    if let Some(target) = entry.link {
        return symlink(target, path);
    }
    let mut file = File::create_new(path)?;
    match data {
        Data::Memory(bytes) => file.write_all(&bytes)?,
        Data::File(mut source) => source
            .rewind()
            .and_then(|()| io::copy(&mut source, &mut file))
            .map(drop)?,
        Data::Zeros(bytes) => file.set_len(bytes)?,
    }
    file.set_modified(entry.modified)
}

pub fn incomplete(why: String) -> Error {
    Code::Damaged.error(format!(
        "the backup is incomplete, and does not count: {why}"
    ))
}

#[cfg(test)]
mod tests {
    use super::super::contents::SEGMENT_BYTES;
    use super::*;

    #[test]
    fn a_server_guest_of_512_mib_stages_a_full_volume_of_32_gib_in_memory() {
        let pass_mib = |volume_gib: u64, image_mib: u64| {
            let demand = Demand {
                segments: (volume_gib << 30) / SEGMENT_BYTES,
                image_bytes: image_mib << 20,
            };
            demand
                .pass_bytes_within(232 << 20, 59_392)
                .map(|it| it >> 20)
        };
        assert_eq!(pass_mib(32, 34), Some(77));
        assert_eq!([pass_mib(320, 34), pass_mib(32, 200)], [None, None]);
    }

    #[test]
    fn the_number_of_passes_through_fuse_is_bounded() {
        assert_eq!(
            [1 << 20, 8 << 30, 500_000_000_000, 4 << 40].map(planned_passes),
            [1, 8, 16, 16]
        );
    }
}
