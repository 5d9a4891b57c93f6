//! Reads a backup from its repository, and checks every file against its digest.

use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;
use std::process::ChildStdout;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

use hearth_client::backup_schedule::REPAIR_ADVICE;
use hearth_client::{Client, Code, Environment, Error, Result};
use hearth_common::private;
use hearth_pack::content::ReadAt;
use hearth_pack::{DiskImage, FoundImage};

use super::catalog::Backup;
use super::contents::{Contents, SEGMENT_BYTES, StoredVolume, image_path, segment_digest};
use super::record::record_damage;
use super::restic::{Mounted, Restic, Running};
use super::scratch::{Scratch, scratch_error};
use super::site::Site;

/// The segments that are read ahead of a board.
const READ_AHEAD_SEGMENTS: usize = 4;
const CANCEL_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// A backup that is open for reading. It takes no lock, so the repository may be read-only; what is pruned meanwhile
/// fails to be read.
pub struct Stored {
    pub restic: Restic,
    pub backup: Backup,
    /// All backups of the same guest, with this one.
    pub series: Vec<Backup>,
    /// The passes of that guest's unfinished backup.
    pub passes: Vec<Backup>,
    /// True if the cluster's guest of that name is the one that it was made of, or was restored from that.
    pub is_of_present_guest: bool,
    pub contents: Contents,
    pub site: Site,
}

impl Stored {
    pub fn open(restic: Restic, backup: Backup, series: Vec<Backup>) -> Result<Self> {
        let contents = Contents::read(&restic, &backup)?;
        Ok(Self {
            site: Site::decode(&contents.manifest)?,
            restic,
            backup,
            series,
            passes: Vec::new(),
            is_of_present_guest: false,
            contents,
        })
    }

    /// Tells the cluster if reading it has met damage so far.
    pub fn record_seen_damage(&self, client: &mut Client) {
        if self.restic.has_seen_damage() {
            record_damage(client);
        }
    }

    /// Describes it for a plan.
    pub fn describe(&self) -> String {
        let clock = &self.restic.environment.clock;
        format!(
            "{} ({})",
            self.backup,
            clock.format(self.backup.time * 1000)
        )
    }

    /// True if a guest whose record at the cluster says `succeeded_at` continues this backup's series.
    pub fn is_continued_by(&self, succeeded_at: u32) -> bool {
        self.series.iter().any(|it| it.is_recorded_as(succeeded_at))
    }

    /// The position of its guest in [`Self::site`].
    pub fn position(&self) -> Result<usize> {
        let guest = self.backup.guest.as_deref();
        let position = guest.and_then(|it| self.site.position(it));
        position.ok_or_else(|| damaged(&self.backup, "its manifest lacks the guest"))
    }

    /// One of its volumes, to be read later.
    pub fn source(&self, volume: &StoredVolume) -> VolumeSource {
        VolumeSource {
            restic: self.restic.clone(),
            backup: self.backup.clone(),
            volume: volume.clone(),
        }
    }

    /// Starts to read the segments of a volume that are not all zeros, in order.
    pub fn segments(&self, volume: &StoredVolume) -> Segments {
        self.source(volume).segments()
    }

    /// Reads all of it, and checks every digest.
    pub fn read_whole(&self) -> Result<()> {
        self.read_until(&|| false).map(drop)
    }

    /// The same, but returns false as soon as `must_stop` says so.
    pub fn read_until(&self, must_stop: &dyn Fn() -> bool) -> Result<bool> {
        let meter = (self.restic.environment).meter(format!("reading {}", self.backup));
        self.fetch_images(Scratch::new()?.path())?;
        let mut done = 0;
        for volume in &self.contents.volumes {
            let mut segments = self.segments(volume);
            while let Some((_, bytes)) = segments.next()? {
                done += bytes.len() as u64;
                meter.show_part(done, self.backup.data_bytes);
                if must_stop() {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Writes an image to an empty file, which is at `path`.
    pub fn write_image(&self, sha256: &str, file: File, path: &Path) -> Result<FoundImage> {
        let name = format!("/{}", image_path(sha256));
        let arguments = ["dump", "--no-lock", &self.backup.id, &name];
        let found = self.restic.run_into(None, &arguments, file).and_then(|()| {
            let found = FoundImage::plain(path).map_err(|why| why.into_failure(path))?;
            match found.image.digest.to_string() == sha256 {
                true => Ok(found),
                false => Err(damaged(
                    &self.backup,
                    format!("image {sha256} has other contents"),
                )),
            }
        });
        self.restic.note_damage(found)
    }

    /// Writes all images into a folder, and returns them by their SHA-256.
    pub fn fetch_images(&self, folder: &Path) -> Result<BTreeMap<String, FoundImage>> {
        let fetch = |sha256: &String| {
            let path = folder.join(sha256);
            let file = private::options()
                .create_new(true)
                .open(&path)
                .map_err(|error| scratch_error(&path, error))?;
            Ok((sha256.clone(), self.write_image(sha256, file, &path)?))
        };
        self.contents.images.keys().map(fetch).collect()
    }
}

/// A volume in a backup, with all that it takes to read it.
#[derive(Clone)]
pub struct VolumeSource {
    pub restic: Restic,
    pub backup: Backup,
    pub volume: StoredVolume,
}

impl VolumeSource {
    pub fn environment(&self) -> &Environment {
        &self.restic.environment
    }

    /// Starts to read its segments that are not all zeros, in order.
    pub fn segments(&self) -> Segments {
        Segments {
            source: self.clone(),
            stream: None,
            next: 0,
        }
    }

    /// Lends it to `read` as an image for a board, which may begin anywhere if it `is_resumed`. restic has started by
    /// then, since that may take longer than a board waits. If restic fails later, that is the error.
    pub fn with_image<T>(
        &self,
        is_resumed: bool,
        read: impl FnOnce(&mut DiskImage) -> Result<T>,
    ) -> Result<T> {
        let mounted = is_resumed
            .then(|| self.clone().random_access())
            .filter(RandomAccess::has_mount);
        let failure = Arc::<OnceLock<Error>>::default();
        let mut reader = SegmentImage {
            segments: self.segments(),
            mounted,
            current: None,
            failure: failure.clone(),
        };
        if let Some(first) = self.volume.segments.keys().next() {
            reader.seek(*first)?;
        }
        let mut image =
            DiskImage::from_reader(&self.volume.name, self.volume.bytes, Box::new(reader));
        read(&mut image).map_err(|error| failure.get().cloned().unwrap_or(error))
    }

    /// Prepares to read any of its segments.
    pub fn random_access(self) -> RandomAccess {
        RandomAccess {
            source: self,
            mounted: OnceCell::new(),
        }
    }

    fn check(&self, number: u32, bytes: Vec<u8>) -> Result<Vec<u8>> {
        let Self { backup, volume, .. } = self;
        let is_right = bytes.len() as u64 == volume.segment_bytes(number)
            && volume.segments.get(&number) == Some(&segment_digest(&bytes));
        match is_right {
            true => Ok(bytes),
            false => Err(damaged(
                backup,
                format!(
                    "segment {number} of volume {} has other contents",
                    volume.name
                ),
            )),
        }
    }
}

/// Reads single segments of one volume. Without FUSE, each takes a run of restic.
pub struct RandomAccess {
    pub source: VolumeSource,
    mounted: OnceCell<Option<Mounted>>,
}

impl RandomAccess {
    pub fn has_mount(&self) -> bool {
        self.mounted().is_some()
    }

    fn mounted(&self) -> Option<&Mounted> {
        let open = || Mounted::open(&self.source.restic, &self.source.backup.id);
        self.mounted.get_or_init(open).as_ref()
    }

    /// Reads and checks a segment.
    pub fn read(&self, number: u32) -> Result<Vec<u8>> {
        let VolumeSource {
            restic,
            backup,
            volume,
        } = &self.source;
        restic.check_cancelled()?;
        let Some(path) = volume.file(number) else {
            return Ok(vec![0; volume.segment_bytes(number) as usize]);
        };
        // A mount does not say why it fails, and a dump does.
        let read = self
            .mounted()
            .and_then(|it| it.read(&path, SEGMENT_BYTES).ok());
        let dump = || restic.run(&["dump", "--no-lock", &backup.id, &format!("/{path}")]);
        restic.note_damage(
            read.map_or_else(dump, Ok)
                .and_then(|it| self.source.check(number, it)),
        )
    }
}

/// The segments of one volume.
pub struct Segments {
    source: VolumeSource,
    stream: Option<Stream>,
    /// The segments before this one have been returned.
    next: u32,
}

/// A `restic dump` of a volume's folder. The channel is dropped first, so that the thread closes restic's pipe.
struct Stream {
    files: Receiver<io::Result<Vec<u8>>>,
    running: Running,
}

impl Segments {
    /// The next segment's number and bytes; `None` after the last one.
    pub fn next(&mut self) -> Result<Option<(u32, Vec<u8>)>> {
        let next = self.receive();
        self.source.restic.note_damage(next)
    }

    /// The bytes of a segment of data that has not been passed yet.
    pub fn skip_to(&mut self, number: u32) -> Result<Vec<u8>> {
        loop {
            match self.next()? {
                Some((found, bytes)) if found == number => return Ok(bytes),
                Some(_) => {}
                None => {
                    return Err(damaged(
                        &self.source.backup,
                        format!("segment {number} is missing"),
                    ));
                }
            }
        }
    }

    fn receive(&mut self) -> Result<Option<(u32, Vec<u8>)>> {
        let VolumeSource {
            restic,
            backup,
            volume,
        } = &self.source;
        let Some((&number, _)) = volume.segments.range(self.next..).next() else {
            self.stream = None;
            return Ok(None);
        };
        let stream = self.stream.take().map_or_else(|| self.start(), Ok)?;
        let received = loop {
            match stream.files.recv_timeout(CANCEL_CHECK_INTERVAL) {
                _ if restic.environment.is_cancelled() => {
                    return Err(Code::Cancelled.error("cancelled"));
                }
                Err(RecvTimeoutError::Timeout) => {}
                received => break received,
            }
        };
        let place = format!("segment {number} of volume {}", volume.name);
        let Ok(Ok(bytes)) = received else {
            restic.finish(stream.running)?;
            return Err(damaged(backup, format!("{place} is missing")));
        };
        let bytes = self.source.check(number, bytes)?;
        (self.stream, self.next) = (Some(stream), number + 1);
        Ok(Some((number, bytes)))
    }

    fn start(&self) -> Result<Stream> {
        let folder = format!("/{}", self.source.volume.folder());
        let arguments = ["dump", "--no-lock", &self.source.backup.id, &folder];
        let (running, output) = self.source.restic.stream(&arguments)?;
        let (sender, files) = sync_channel(READ_AHEAD_SEGMENTS);
        thread::spawn(move || {
            if let Err(error) = unpack(output, &sender) {
                // Nobody may be listening any more.
                let _ = sender.send(Err(error));
            }
        });
        Ok(Stream { files, running })
    }
}

/// Sends the regular files of a tar archive, until nobody listens.
fn unpack(archive: ChildStdout, to: &SyncSender<io::Result<Vec<u8>>>) -> io::Result<()> {
    for entry in tar::Archive::new(io::BufReader::new(archive)).entries()? {
        let entry = entry?;
        if entry.header().entry_type().is_file() {
            let (size, mut bytes) = (entry.size(), Vec::with_capacity(SEGMENT_BYTES as usize));
            entry.take(SEGMENT_BYTES).read_to_end(&mut bytes)?;
            if bytes.len() as u64 != size {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            if to.send(Ok(bytes)).is_err() {
                break;
            }
        }
    }
    Ok(())
}

struct SegmentImage {
    segments: Segments,
    /// If set, it is read instead, so that nothing before the first segment that is needed has to be fetched.
    mounted: Option<RandomAccess>,
    current: Option<(u32, Vec<u8>)>,
    /// An image's own errors have no code.
    failure: Arc<OnceLock<Error>>,
}

impl SegmentImage {
    /// The bytes of a segment that holds data. An earlier one than the last starts the stream again.
    fn seek(&mut self, number: u32) -> Result<&[u8]> {
        if let Some(mounted) = self
            .mounted
            .as_ref()
            .filter(|_| self.current.as_ref().is_none_or(|it| it.0 != number))
        {
            self.current = Some((number, mounted.read(number)?));
        }
        if self.current.as_ref().is_none_or(|it| it.0 > number) {
            (self.segments.stream, self.segments.next, self.current) = (None, 0, None);
        }
        while self.current.as_ref().is_none_or(|it| it.0 < number) {
            // A failure ends the stream, so the next call has to start again too.
            self.current = None;
            self.current = self.segments.next()?;
        }
        Ok(self.current.as_ref().map_or(&[], |it| &it.1))
    }
}

impl ReadAt for SegmentImage {
    fn read_at(&mut self, mut bytes: &mut [u8], mut from: u64) -> io::Result<()> {
        if from.saturating_add(bytes.len() as u64) > self.segments.source.volume.bytes {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        while !bytes.is_empty() {
            let number = (from / SEGMENT_BYTES) as u32;
            let at = (from % SEGMENT_BYTES) as usize;
            let part;
            (part, bytes) = bytes.split_at_mut(bytes.len().min(SEGMENT_BYTES as usize - at));
            if self.segments.source.volume.segments.contains_key(&number) {
                let failure = self.failure.clone();
                let segment = self
                    .seek(number)
                    .map_err(|error| io::Error::other(failure.get_or_init(|| error).clone()))?;
                part.copy_from_slice(&segment[at..][..part.len()]);
            } else {
                part.fill(0);
            }
            from += part.len() as u64;
        }
        Ok(())
    }
}

fn damaged(backup: &Backup, why: impl std::fmt::Display) -> Error {
    Code::Damaged.error(text!(
        "{backup} is damaged: {why}. `hearth backup list` shows earlier ones, and {REPAIR_ADVICE}"
    ))
}
