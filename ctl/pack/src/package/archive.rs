//! The plan as an archive: written piece by piece beside its place, read back as a board does, and only then put there.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::{self, BufWriter, Seek as _, Write};
use std::path::Path;

use cluster_proto::package::{
    CONFIGURATION_ENTRY, EntryName, KEY_BYTES, KEY_ENTRY, MANIFEST_ENTRY, MAX_SETTINGS_BYTES,
    Package, SETTINGS_ENTRY,
};
use hearth_common::private::PartialFile;
use hearth_common::report::Failure;

use crate::config::images::crc32c;
use crate::config::planned::Plan;

/// The mode of an archive's entries: a file that all may read.
const ENTRY_MODE: u32 = 0o100_444;
/// The shortest hole that a package has, bytes.
const HOLE_BYTES: usize = 64 << 10;
/// How much is collected before it is written.
const BUFFER_BYTES: usize = 1 << 20;

/// Writes beside the output first, so that there is never half a package under its name. Gives the package's length.
///
/// # Errors
/// [`Failure::Trouble`] where a file cannot be read or written, or what was written is not a package.
pub fn write_out(
    output: &Path,
    plan: &Plan,
    key: &[u8; KEY_BYTES],
    configuration: Option<&[u8]>,
) -> Result<u64, Failure> {
    let mut partial = PartialFile::create(output)?;
    let (file, temporary) = partial.file()?;
    write_archive(file, plan, key, configuration)
        .map_err(|error| Failure::file("write", output, error))?;
    let length = check(temporary, plan, key)?;
    partial.finish()?;
    Ok(length)
}

/// A new file, in which nothing is written where it holds zeros: disks are mostly empty. [`SparseFile::finish`] gives
/// it its length.
struct SparseFile(File);

impl SparseFile {
    fn finish(mut self) -> io::Result<()> {
        let length = self.0.stream_position()?;
        self.0.set_len(length)
    }
}

impl Write for SparseFile {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let is_zero = |part: &[u8]| part.iter().all(|byte| *byte == 0);
        let mut parts = bytes.chunks(HOLE_BYTES);
        let first = parts.next().unwrap_or_default();
        if first.len() == HOLE_BYTES && is_zero(first) {
            self.0.seek_relative(HOLE_BYTES as i64)?;
            return Ok(HOLE_BYTES);
        }
        // As far as the next hole.
        let more = parts.take_while(|part| !is_zero(part));
        let length = first.len() + more.map(<[u8]>::len).sum::<usize>();
        self.0.write(&bytes[..length])
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

/// The manifest first, then the key, then the images in the manifest's order, with nothing in it that differs from run
/// to run. A witness runs no guests and is given no images. Who can read the package has the key, so only its owner
/// can.
fn write_archive(
    file: &File,
    plan: &Plan,
    key: &[u8; KEY_BYTES],
    configuration: Option<&[u8]>,
) -> io::Result<()> {
    let manifest = plan.manifest(Some(crc32c(key))).map_err(io::Error::other)?;
    let mut out = BufWriter::with_capacity(BUFFER_BYTES, SparseFile(file.try_clone()?));
    let entry = |name: &str, number: u32| {
        cpio::newc::Builder::new(name)
            .ino(number)
            .mode(ENTRY_MODE)
            .nlink(1)
    };
    let add = |out: &mut BufWriter<_>, name, number, bytes: &[u8]| {
        let length = u32::try_from(bytes.len()).map_err(io::Error::other)?;
        let mut writer = entry(name, number).write(out, length);
        writer.write_all(bytes)?;
        writer.finish().map(drop)
    };
    add(&mut out, MANIFEST_ENTRY, 0, &manifest)?;
    add(&mut out, KEY_ENTRY, 1, key)?;
    let images = plan.images.iter().filter(|_| !plan.is_for_witness());
    for (found, number) in images.zip(2..) {
        let name = EntryName::Image(found.image.digest).to_string();
        let mut writer = entry(&name, number).write(&mut out, found.image.length);
        plan.images.copy(found, &mut writer)?;
        writer.finish()?;
    }
    let mut room = [0; MAX_SETTINGS_BYTES];
    let length = plan.settings.encode(&mut room);
    if length > 0 {
        // A few bytes; whoever reads it finds it by its name.
        add(&mut out, SETTINGS_ENTRY, u32::MAX, &room[..length])?;
    }
    if let Some(bytes) = configuration.filter(|_| !plan.is_for_witness()) {
        add(&mut out, CONFIGURATION_ENTRY, u32::MAX - 1, bytes)?;
    }
    cpio::newc::trailer(&mut out)?;
    out.into_inner()?.finish()
}

/// Reads the package as a board will, each image once. Gives its length.
fn check(path: &Path, plan: &Plan, key: &[u8; KEY_BYTES]) -> Result<u64, Failure> {
    let archive = fs::read(path).map_err(|error| Failure::file("read", path, error))?;
    sound(&archive, plan, key).map_err(Failure::Trouble)?;
    Ok(archive.len() as u64)
}

fn sound(archive: &[u8], plan: &Plan, key: &[u8; KEY_BYTES]) -> Result<(), String> {
    let package = Package::parse(archive).map_err(|error| error.to_string())?;
    if package.key().as_ref() != Some(key) {
        return Err("the key changed in packing".to_string());
    }
    if package.settings() != plan.settings {
        return Err("the settings changed in packing".to_string());
    }
    let mut checked = HashSet::new();
    let guests = package.guests().filter(|_| !plan.is_for_witness());
    for (guest, planned) in guests.zip(plan.machines()) {
        let view = guest.map_err(|error| error.to_string())?;
        if view.guest != planned.guest {
            return Err(format!("guest {} changed in packing", planned.guest.name));
        }
        for image in view.images() {
            if checked.insert(image.image.digest) {
                let sound = image.check(crc32c);
                sound.map_err(|fault| format!("{}: {fault}", image.entry()))?;
            }
        }
    }
    match package.damage() {
        Some(damage) => Err(damage.to_string()),
        None => Ok(()),
    }
}
