//! Writes a backup's volumes to disk images on this machine.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use cluster_proto::service::volume_stream::is_zero;
use hearth_client::toolkit::transfers::replaced_file;
use hearth_client::words::listed;
use hearth_client::{Code, Error, Result};
use hearth_common::private::PartialFile;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::catalog::{Backup, Selection};
use crate::contents::{SEGMENT_BYTES, StoredVolume};
use crate::store::Store;
use crate::stored::Stored;

/// The unit in which zeros become holes in a raw image, in bytes.
const HOLE_BYTES: usize = 64 << 10;

/// The format of a disk image.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum FileFormat {
    /// The disk's bytes, in a sparse file.
    #[default]
    Raw,
    /// QEMU's format. It needs `qemu-img`, and space for the raw image meanwhile.
    Qcow2,
}

/// Asks to write a backup to files.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RestoreToFilesRequest {
    /// The guest's name.
    pub guest: String,
    /// Which backup.
    #[serde(default)]
    pub backup: Selection,
    /// Only this volume.
    pub volume: Option<String>,
    /// A file for one volume, or a folder that exists. That gets all volumes, the images and the configuration.
    pub to: PathBuf,
    /// The default is qcow2 for a file whose name ends so, and otherwise raw.
    pub format: Option<FileFormat>,
    /// Replace files that exist.
    #[serde(default)]
    pub overwrite: bool,
}

/// The files that were written.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct WrittenFiles {
    /// The backup that they come from.
    pub backup: Backup,
    /// Their paths.
    pub files: Vec<PathBuf>,
}

impl Store {
    /// Writes a backup to files, which only their owner can read. Each appears only once it is complete.
    ///
    /// # Errors
    /// There is no such backup or volume, a file exists or cannot be written, or the backup is damaged.
    pub fn restore_to_files(&self, request: &RestoreToFilesRequest) -> Result<WrittenFiles> {
        let (stored, warning) = self.find(&request.guest, &request.backup)?;
        self.environment.notes(warning);
        let format = request.format.unwrap_or(match request.to.extension() {
            Some(extension) if extension == "qcow2" => FileFormat::Qcow2,
            _ => FileFormat::Raw,
        });
        let volumes = destinations(&stored, request, format)?;
        let mut others = Vec::new();
        if request.to.is_dir() && request.volume.is_none() {
            let images = stored.contents.images.keys().map(String::as_str);
            let names = images.chain(CONFIGURATION_FILES);
            others.extend(names.map(|it| (it, request.to.join(it))));
        }
        let mut files = Vec::from_iter(volumes.iter().map(|it| it.1.clone()));
        files.extend(others.iter().map(|it| it.1.clone()));
        for file in &files {
            replaced_file(file, request.overwrite)?;
        }
        for (volume, path) in volumes {
            write_volume(&stored, volume, &path, format)?;
        }
        for (name, path) in others {
            copy_file(&stored, name, &path)?;
        }
        Ok(WrittenFiles {
            backup: stored.backup,
            files: files.into_iter().filter(|it| it.exists()).collect(),
        })
    }
}

const CONFIGURATION_FILES: [&str; 2] = ["cluster.toml", "cluster.lock"];

/// The volumes that are meant, each with its file.
fn destinations<'a>(
    stored: &'a Stored,
    request: &RestoreToFilesRequest,
    format: FileFormat,
) -> Result<Vec<(&'a StoredVolume, PathBuf)>> {
    let all = &stored.contents.volumes;
    let names = listed(&Vec::from_iter(all.iter().map(|it| it.name.clone())), "and");
    let mut chosen: Vec<_> = all
        .iter()
        .filter(|it| request.volume.as_ref().is_none_or(|name| *name == it.name))
        .collect();
    if let Some(name) = request.volume.as_ref().filter(|_| chosen.is_empty()) {
        return Err(Code::NotFound.error(format!(
            "{} has no volume {name}; it has {names}",
            stored.backup
        )));
    }
    if request.to.is_dir() {
        let extension = match format {
            FileFormat::Raw => "img",
            FileFormat::Qcow2 => "qcow2",
        };
        let path = |name: &str| request.to.join(format!("{name}.{extension}"));
        return Ok(chosen.into_iter().map(|it| (it, path(&it.name))).collect());
    }
    // The UEFI variables come last, and are no disk that anybody means.
    let guests = &stored.site.guests;
    if request.volume.is_none() && guests[stored.position()?].machine.has_firmware() {
        chosen.pop();
    }
    match chosen[..] {
        [volume] => Ok(vec![(volume, request.to.clone())]),
        [] => Err(Code::NotFound.error(format!(
            "{} has no volume: name a folder for its images",
            stored.backup
        ))),
        _ => Err(Code::InvalidRequest.error(format!(
            "{} has the volumes {names}: choose one with --volume, or name a folder that exists",
            stored.backup
        ))),
    }
}

fn write_volume(
    stored: &Stored,
    volume: &StoredVolume,
    path: &Path,
    format: FileFormat,
) -> Result<()> {
    let mut raw = PartialFile::create(path)?;
    let (file, temporary) = raw.file()?;
    write_raw(stored, volume, file, path)?;
    if format == FileFormat::Raw {
        return Ok(raw.finish()?);
    }
    let mut converted = PartialFile::create(path)?;
    convert(temporary, converted.file()?.1).map_err(|error| Error::file("write", path, error))?;
    Ok(converted.finish()?)
}

fn write_raw(stored: &Stored, volume: &StoredVolume, file: &File, path: &Path) -> Result<()> {
    let failed = |error| Error::file("write", path, error);
    file.set_len(volume.bytes).map_err(failed)?;
    let meter = stored.restic.environment.meter(path.display().to_string());
    let (mut segments, mut done, total) = (stored.segments(volume), 0, volume.data_bytes());
    while let Some((number, bytes)) = segments.next()? {
        let offsets = (u64::from(number) * SEGMENT_BYTES..).step_by(HOLE_BYTES);
        for (offset, part) in offsets
            .zip(bytes.chunks(HOLE_BYTES))
            .filter(|it| !is_zero(it.1))
        {
            file.write_all_at(part, offset).map_err(failed)?;
        }
        done += bytes.len() as u64;
        meter.show_part(done, total);
    }
    Ok(())
}

fn convert(raw: &Path, qcow2: &Path) -> std::io::Result<()> {
    // A relative path could be taken for an option or a protocol.
    let (raw, qcow2) = (std::path::absolute(raw)?, std::path::absolute(qcow2)?);
    let output = Command::new("qemu-img")
        .args(["convert", "-f", "raw", "-O", "qcow2"])
        .args([raw, qcow2])
        .stdin(Stdio::null())
        .output()
        .map_err(|why| {
            std::io::Error::other(format!(
                "qcow2 needs qemu-img (`apt install qemu-utils`): {why}"
            ))
        })?;
    match output.status.success() {
        true => Ok(()),
        false => Err(std::io::Error::other(
            String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        )),
    }
}

/// Writes an image, or one of the configuration's files if the backup has it.
fn copy_file(stored: &Stored, name: &str, path: &Path) -> Result<()> {
    let mut partial = PartialFile::create(path)?;
    if stored.contents.images.contains_key(name) {
        let (file, temporary) = partial.file()?;
        let file = file
            .try_clone()
            .map_err(|error| Error::file("write", path, error))?;
        stored.write_image(name, file, temporary)?;
    } else {
        let restic = &stored.restic;
        match restic.run(&["dump", "--no-lock", &stored.backup.id, &format!("/{name}")]) {
            Err(error) if error.code == Code::Cancelled => return Err(error),
            Err(error) => {
                restic
                    .environment
                    .note(text!("{name} is left out: {error}"));
                return Ok(());
            }
            Ok(bytes) => partial.write(&bytes)?,
        }
    }
    Ok(partial.finish()?)
}
