//! Hands a backup's files to restic, although only those that have changed are on this machine.
//!
//! restic does not read a file whose name, size and time are those in the parent snapshot. So a sparse *placeholder*
//! stands for each of these. If restic read one all the same, it would store zeros. That is why a pass counts only if
//! restic's own figures show that it took exactly the placeholders from the parent, and read exactly the other files.
//!
//! Large backups take several passes, each the parent of the next, which bounds the space that is needed here.
//! The server guest makes small passes in memory, since its disk is a replicated volume on the boards' SD cards.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use serde::Deserialize;

use super::catalog::{Backup, COMPLETE_TAG, Catalog};
use super::contents::{CONTENTS_FILE, Contents, SEGMENT_BYTES, SEGMENTS_PER_FOLDER, StoredVolume};
use super::restic::{Restic, is_damaged};
use super::scratch::{Scratch, scratch_error};
use super::stored::Stored;
use crate::operations::backup_schedule::REPAIR_ADVICE;
use crate::{Code, Environment, Error, Result};

/// New data is handed to restic whenever there is this much.
const PASS_BYTES: u64 = 1 << 30;
/// A stage in memory takes this fraction of its tmpfs. restic's temporary packs can take as much again, and the guest
/// needs the rest for its programs.
const MEMORY_DIVISOR: u64 = 3;
/// Up to this many segments of zeros in a row are one link.
const ZERO_RUN_SEGMENTS: u32 = 16;
const _: () = assert!(SEGMENTS_PER_FOLDER.is_multiple_of(ZERO_RUN_SEGMENTS));
/// The time of all files that are named after their contents, in seconds since 1970.
const FIXED_TIME: Duration = Duration::from_secs(1_000_000_000);

/// What a backup needs of its stage, however small the passes are.
#[derive(Clone, Copy, Default)]
pub struct Demand {
    /// Each can need a placeholder.
    pub segments: u64,
    /// The images that the parent lacks. They are added first, and cannot be split.
    pub image_bytes: u64,
}

impl Demand {
    /// The size of a pass in a tmpfs with these limits; `None` if the backup does not fit.
    fn pass_bytes_within(self, bytes: u64, files: u64) -> Option<u64> {
        let pass_bytes = PASS_BYTES.min(bytes / MEMORY_DIVISOR);
        (self.image_bytes <= pass_bytes && self.segments <= files / MEMORY_DIVISOR)
            .then_some(pass_bytes)
    }

    /// Returns the folder for the stage, and the size of a pass.
    fn allocate(self, environment: &Environment) -> Result<(Scratch, u64)> {
        let memory = std::env::temp_dir();
        if environment.is_inside_cluster()
            && let Ok(limits) = rustix::fs::statvfs(&memory)
            && let Some(pass_bytes) =
                self.pass_bytes_within(limits.f_blocks * limits.f_frsize, limits.f_files)
        {
            return Ok((Scratch::inside(&memory)?, pass_bytes));
        }
        Ok((Scratch::new()?, PASS_BYTES))
    }
}

/// A backup that is being put together.
pub struct Stage<'a> {
    restic: &'a Restic,
    scratch: Scratch,
    /// What the snapshots are tagged with.
    backup: Backup,
    /// The snapshot that has the contents of all placeholders.
    parent: Option<String>,
    placeholders: u64,
    placeholder_bytes: u64,
    /// The files that restic has yet to read, and their sizes.
    unread: Vec<(PathBuf, u64)>,
    /// The snapshots of the passes so far. They are forgotten when this is dropped.
    passes: Vec<String>,
    /// What restic has added to the repository, before compression.
    pub added_bytes: u64,
    pass_bytes: u64,
}

/// The last line of `restic backup --json`.
#[derive(Deserialize)]
pub struct Summary {
    files_new: u64,
    files_changed: u64,
    files_unmodified: u64,
    total_bytes_processed: u64,
    data_added: u64,
    pub snapshot_id: String,
}

impl Summary {
    pub fn find(output: &[u8]) -> Option<Self> {
        let mut lines = output.split(|it| *it == b'\n');
        lines.find_map(|it| serde_json::from_slice(it).ok())
    }
}

impl<'a> Stage<'a> {
    pub fn new(
        restic: &'a Restic,
        backup: Backup,
        parent: Option<&Backup>,
        demand: Demand,
    ) -> Result<Self> {
        let (scratch, pass_bytes) = demand.allocate(&restic.environment)?;
        Ok(Self {
            restic,
            scratch,
            backup,
            parent: parent.map(|it| it.id.clone()),
            placeholders: 0,
            placeholder_bytes: 0,
            unread: Vec::new(),
            passes: Vec::new(),
            added_bytes: 0,
            pass_bytes,
        })
    }

    /// True until a pass has taken the place of the parent that this began with.
    pub fn has_first_parent(&self) -> bool {
        self.passes.is_empty() && self.parent.is_some()
    }

    /// Keeps a file of the [first parent](Self::has_first_parent).
    pub fn reuse(&mut self, path: &str, bytes: u64) -> Result<()> {
        assert!(self.has_first_parent());
        let path = self.prepare(path)?;
        self.put_placeholder(&path, bytes)
    }

    /// Adds a file that is named after its contents, and that the parent does not have.
    pub fn add(&mut self, path: &str, bytes: &[u8]) -> Result<()> {
        self.add_with(path, |path| {
            fs::write(path, bytes).map_err(|error| scratch_error(path, error))
        })
    }

    /// The same for a file that `write` creates.
    pub fn add_with(&mut self, path: &str, write: impl FnOnce(&Path) -> Result<()>) -> Result<()> {
        let path = self.prepare(path)?;
        write(&path)?;
        let finish = |file: File| {
            file.set_modified(SystemTime::UNIX_EPOCH + FIXED_TIME)?;
            file.metadata()
        };
        let metadata = File::open(&path).and_then(finish);
        let bytes = metadata.map_err(|error| scratch_error(&path, error))?.len();
        self.unread.push((path, bytes));
        if self.unread_bytes() >= self.pass_bytes {
            self.pass()?;
            for (path, bytes) in std::mem::take(&mut self.unread) {
                self.put_placeholder(&path, bytes)?;
            }
        }
        Ok(())
    }

    /// Adds the list of all files, which must be there by now, and `texts` for people to read. Then it marks the backup
    /// as complete.
    pub fn finish(&mut self, contents: &Contents, texts: &[(&str, Vec<u8>)]) -> Result<Backup> {
        let staged_bytes = self.placeholder_bytes + self.unread_bytes();
        if staged_bytes != contents.data_bytes() {
            return Err(incomplete(format!(
                "{staged_bytes} bytes were read instead of {}",
                contents.data_bytes()
            )));
        }
        let mut zeros = Vec::new();
        for volume in &contents.volumes {
            self.link_zeros(volume, &mut zeros)?;
        }
        for bytes in zeros {
            self.add_always(&format!("zeros/{bytes}"), |file| file.set_len(bytes))?;
        }
        let listing = serde_json::to_vec_pretty(contents).expect("it has only strings and numbers");
        for (name, text) in [(CONTENTS_FILE, listing)].iter().chain(texts) {
            self.add_always(name, |mut file| file.write_all(text))?;
        }
        self.backup.data_bytes = contents.data_bytes();
        let id = self.pass()?;
        self.confirm(&id)?;
        self.restic.run(&["tag", "--add", COMPLETE_TAG, &id])?;
        // restic reports success even if it could not write the tagged snapshot, which has another ID.
        let mut catalog = Catalog::default();
        catalog.read(self.restic)?;
        catalog.retain_cluster(&self.backup.cluster);
        let is_own = |it: &Backup| {
            (&it.guest, it.number, it.source)
                == (&self.backup.guest, self.backup.number, self.backup.source)
        };
        let tagged = catalog.complete.into_iter().find(is_own).ok_or_else(|| {
            let location = &self.restic.config.location;
            Code::Failed.error(format!(
                "restic could not mark the backup as complete: is {location} full?"
            ))
        })?;
        self.passes.pop();
        Ok(tagged)
    }

    /// Checks that the repository has all that the snapshot `id` refers to. A prune that has ignored the lock may have
    /// removed some of it. In a repository that may be damaged, only reading the snapshot proves that.
    fn confirm(&self, id: &str) -> Result<()> {
        let checked = self.restic.run(&["check", "--with-cache"]);
        is_damaged(self.restic.note_damage(checked))?;
        if !self.restic.is_in_doubt() {
            return Ok(());
        }
        let backup = Backup {
            id: id.into(),
            ..self.backup.clone()
        };
        let read = Stored::open(self.restic.without_cache(), backup, Vec::new());
        read.and_then(|it| it.read_whole()).map_err(|error| match error.code {
            Code::Damaged => Code::DiskFailed.error(format!(
                "the new backup does not count, since it would share data that {} has lost. {REPAIR_ADVICE}",
                self.restic.config.location
            )),
            _ => error,
        })
    }

    /// Adds a file that restic reads whatever the parent has.
    fn add_always(
        &mut self,
        path: &str,
        write: impl FnOnce(&File) -> io::Result<()>,
    ) -> Result<()> {
        let path = self.prepare(path)?;
        let written =
            File::create(&path).and_then(|file| write(&file).and_then(|()| file.metadata()));
        let bytes = written.map_err(|error| scratch_error(&path, error))?.len();
        self.unread.push((path, bytes));
        Ok(())
    }

    /// Fills a volume's gaps with links to files of zeros, so that `cat` gives all of it. `sizes` gathers those files.
    fn link_zeros(&self, volume: &StoredVolume, sizes: &mut Vec<u64>) -> Result<()> {
        let mut number = 0;
        while number < volume.segment_count() {
            let run = number..number + ZERO_RUN_SEGMENTS;
            let is_whole_run = number.is_multiple_of(ZERO_RUN_SEGMENTS)
                && u64::from(run.end) * SEGMENT_BYTES <= volume.bytes
                && volume.segments.range(run.clone()).next().is_none();
            let end = if is_whole_run { run.end } else { number + 1 };
            if !volume.segments.contains_key(&number) {
                let bytes: u64 = (number..end).map(|it| volume.segment_bytes(it)).sum();
                let path = self.prepare(&volume.path(number, "zeros"))?;
                symlink(format!("../../../zeros/{bytes}"), &path)
                    .map_err(|error| scratch_error(&path, error))?;
                if !sizes.contains(&bytes) {
                    sizes.push(bytes);
                }
            }
            number = end;
        }
        Ok(())
    }

    /// The place of a file, in a folder that exists.
    fn prepare(&self, path: &str) -> Result<PathBuf> {
        let path = self.scratch.path().join(path);
        let folder = path.parent().unwrap_or(self.scratch.path());
        fs::create_dir_all(folder).map_err(|error| scratch_error(folder, error))?;
        Ok(path)
    }

    fn put_placeholder(&mut self, path: &Path, bytes: u64) -> Result<()> {
        let create = |file: File| {
            file.set_len(bytes)?;
            file.set_modified(SystemTime::UNIX_EPOCH + FIXED_TIME)
        };
        let created = File::create(path).and_then(create);
        created.map_err(|error| scratch_error(path, error))?;
        self.placeholders += 1;
        self.placeholder_bytes += bytes;
        Ok(())
    }

    fn unread_bytes(&self) -> u64 {
        self.unread.iter().map(|it| it.1).sum()
    }

    /// Has restic make a snapshot of the folder, checks its figures, and returns its ID.
    fn pass(&mut self) -> Result<String> {
        let meter = self.restic.environment.meter("repository");
        meter.status(format!(
            "storing {}",
            hearth_pack::Size(self.unread_bytes())
        ));
        let mut arguments = self.backup.arguments();
        let parent = self.parent.as_ref().map(|id| format!("--parent={id}"));
        arguments.push(parent.unwrap_or("--force".into()));
        let mut all = vec!["backup", ".", "--json", "--quiet", "--ignore-inode"];
        all.extend(arguments.iter().map(String::as_str));
        let output = self.restic.run_in(Some(self.scratch.path()), &all).output?;
        let summary = Summary::find(&output);
        let summary = summary.ok_or_else(|| incomplete("restic gave no summary".into()))?;
        self.passes.push(summary.snapshot_id.clone());
        self.added_bytes += summary.data_added;
        let expected = (self.placeholders, self.unread.len() as u64);
        let counted = (
            summary.files_unmodified,
            summary.files_new + summary.files_changed,
        );
        if counted != expected
            || summary.total_bytes_processed != self.placeholder_bytes + self.unread_bytes()
        {
            return Err(incomplete(format!(
                "restic has kept {} files and read {}, instead of {} and {}",
                counted.0, counted.1, expected.0, expected.1
            )));
        }
        self.parent = Some(summary.snapshot_id.clone());
        Ok(summary.snapshot_id)
    }
}

impl Drop for Stage<'_> {
    fn drop(&mut self) {
        if self.passes.is_empty() {
            return;
        }
        let mut arguments = vec!["forget"];
        arguments.extend(self.passes.iter().map(String::as_str));
        // They are never listed, so it does no harm if they stay until the next pruning.
        let _ = self.restic.run_once(None, &arguments);
    }
}

fn incomplete(why: String) -> Error {
    Code::Damaged.error(format!(
        "the backup is incomplete, and does not count: {why}"
    ))
}

#[cfg(test)]
mod tests {
    use hearth_pack::backup::RepositoryConfig;

    use super::super::contents::{FORMAT, segment_digest};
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
    fn a_backup_of_several_passes_is_one_snapshot_that_cat_restores() {
        let folder = tempfile::tempdir().unwrap();
        let path = |name: &str| folder.path().join(name);
        test_kit::create_repository(&path("repository"));
        fs::write(path("password"), test_kit::REPOSITORY_PASSWORD).unwrap();
        fs::write(
            path("env"),
            format!("RESTIC_CACHE_DIR={}", path("cache").display()),
        )
        .unwrap();
        let config = RepositoryConfig {
            location: path("repository").display().to_string(),
            password_file: path("password"),
            environment_file: Some(path("env")),
        };
        let restic = Restic::open(&config, &Default::default()).unwrap();
        let backup = Backup {
            guest: Some("db".into()),
            cluster: "home".into(),
            ..Backup::default()
        };
        let mut stage = Stage::new(&restic, backup, None, Demand::default()).unwrap();
        stage.pass_bytes = 2 * SEGMENT_BYTES;
        // It has a whole run of zeros, single segments of them, and a short one at its end.
        let mut disk = vec![0; (35 * SEGMENT_BYTES + (1 << 20)) as usize];
        let mut volume = StoredVolume {
            name: "data".into(),
            bytes: disk.len() as u64,
            thin: true,
            shared: false,
            template_id: None,
            segments: Default::default(),
        };
        for number in [0, 1, 3, 32, 34] {
            let segment = disk
                .chunks_mut(SEGMENT_BYTES as usize)
                .nth(number as usize)
                .unwrap();
            segment[..4].copy_from_slice(&u32::to_le_bytes(number + 1));
            let digest = segment_digest(segment);
            stage.add(&volume.path(number, &digest), segment).unwrap();
            volume.segments.insert(number, digest);
        }
        assert_eq!(stage.passes.len(), 2);
        let (volumes, images) = (vec![volume], Default::default());
        stage
            .finish(
                &Contents {
                    format: FORMAT,
                    volumes,
                    images,
                    manifest: String::new(),
                    policies: Default::default(),
                },
                &[],
            )
            .unwrap();
        drop(stage);

        let mut catalog = Catalog::default();
        catalog.read(&restic).unwrap();
        assert_eq!((catalog.complete.len(), catalog.partial.len()), (1, 0));
        restic
            .run_in(
                Some(folder.path()),
                &["restore", "latest", "--target", "out"],
            )
            .output
            .unwrap();
        let mut cat = std::process::Command::new("sh");
        let output = cat
            .args(["-c", "cat volumes/data/*/*"])
            .current_dir(path("out"))
            .output();
        assert!(output.unwrap().stdout == disk);
    }
}
