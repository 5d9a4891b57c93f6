//! Takes one backup into the repository, in *passes* from which a later attempt can continue.
//!
//! Each pass is a restic snapshot, and the parent of the next. A last run, which reads no segment from the boards, adds
//! the list of all files and the links for zeros.

use std::collections::{BTreeMap, BTreeSet};

use cluster_proto::manifest::Image;
use hearth_client::backup_lock::Turn;
use hearth_client::backup_schedule::REPAIR_ADVICE;
use hearth_client::toolkit::transfers::download_to;
use hearth_client::{Client, Code, Result};

use super::catalog::{Backup, COMPLETE_TAG, Catalog};
use super::contents::{CONTENTS_FILE, Contents, PROGRESS_FILE, image_path, segment_digest};
use super::listing::{self, Content, Data, Item, Supplier};
use super::restic::{Restic, is_damaged};
use super::scratch::scratch_error;
use super::stage::{Stage, incomplete};
use super::stored::Stored;
use super::volume_reader::{Pace, VolumeReader};

/// So much is read into memory instead of making a pass of it.
const PRELOAD_BYTES: u64 = 16 << 20;
/// A backup checks the structure of a repository that holds up to this many bytes, and so many times what it has read.
/// The cost of checking a larger one would be out of proportion, so the schedule does that once a day.
const CHECKED_BYTES: u64 = 8 << 30;
const CHECKED_MULTIPLE: u64 = 8;

/// A segment: the position of its volume, and its number.
type SegmentKey = (usize, u32);

/// What the attempts at one backup have done so far.
#[derive(Default)]
pub struct Attempts {
    /// What was read from the boards' volumes.
    pub read_bytes: u64,
    /// What was new to the repository, before compression.
    pub added_bytes: u64,
    /// The ID of the newest pass that can be continued.
    pub resumable: Option<String>,
    /// The IDs of the snapshots that are no longer needed.
    pub obsolete: Vec<String>,
}

/// A backup that is being stored.
pub struct Upload<'a> {
    pub restic: &'a Restic,
    pub stage: &'a Stage<'a>,
    /// What the snapshots are tagged with. Its `pass` is that of the last one.
    pub backup: Backup,
    /// The ID of the snapshot that has all that `contents` lists.
    pub parent: Option<String>,
    /// Its images are only those that the parent has, until the last run.
    pub contents: Contents,
    /// One for each volume of `contents`.
    pub readers: Vec<VolumeReader>,
    pub images: &'a BTreeMap<String, Image>,
    pub pace: Pace,
    pub attempts: &'a mut Attempts,
    /// The size of the newest backups of all that the repository holds.
    pub repository_bytes: u64,
}

/// Supplies the files of one run.
struct Run<'a, 'b> {
    upload: &'a mut Upload<'b>,
    client: &'a mut Client,
    /// `None` if the run cannot be ended early.
    turn: Option<&'a mut Turn>,
    preloaded: BTreeMap<SegmentKey, Vec<u8>>,
}

impl Upload<'_> {
    /// Returns the complete backup, or `None` if it has given way. `texts` are files for people to read.
    pub fn run(
        mut self,
        client: &mut Client,
        turn: &mut Turn,
        texts: Vec<(&str, Vec<u8>)>,
    ) -> Result<Option<Backup>> {
        let pass_bytes = self.stage.pass_bytes(self.contents.unread_bytes());
        while self.contents.unread_bytes() > PRELOAD_BYTES {
            let batch = self.next_batch(pass_bytes);
            self.pass(client, turn, &batch)?;
            if self.contents.unread_bytes() > PRELOAD_BYTES
                && self.may_give_way()
                && turn.is_over(client)
            {
                return Ok(None);
            }
        }
        let mut preloaded = BTreeMap::new();
        for key in self.next_batch(u64::MAX) {
            preloaded.insert(key, self.read(client, key)?);
        }
        self.finish(client, turn, preloaded, texts)
    }

    /// False once only volumes are left that a later attempt would have to read from their start.
    fn may_give_way(&self) -> bool {
        let mut volumes = self.contents.volumes.iter();
        volumes.any(|it| !it.shared && !it.unread.is_empty())
    }

    /// The next unread segments, until they have at least `bytes`. Those of shared volumes come last.
    fn next_batch(&self, bytes: u64) -> BTreeSet<SegmentKey> {
        let mut volumes = Vec::from_iter(self.contents.volumes.iter().enumerate());
        volumes.sort_by_key(|it| it.1.shared);
        let (mut batch, mut total) = (BTreeSet::new(), 0);
        for (at, volume) in volumes {
            for number in &volume.unread {
                if total >= bytes {
                    return batch;
                }
                total += volume.segment_bytes(*number);
                batch.insert((at, *number));
            }
        }
        batch
    }

    /// Reads a segment from the boards, and enters it in the contents.
    fn read(&mut self, client: &mut Client, (at, number): SegmentKey) -> Result<Vec<u8>> {
        let (volume, version) = (&mut self.contents.volumes[at], self.contents.version);
        let bytes = self.readers[at].read(client, volume, number, &mut self.pace)?;
        self.attempts.read_bytes += bytes.len() as u64;
        if volume.unread.contains(&number) {
            volume.enter(number, &bytes, version);
            self.pace.advance(client, bytes.len() as u64);
        } else if volume
            .segments
            .get(&number)
            .is_some_and(|it| *it != segment_digest(&bytes))
        {
            return Err(incomplete(format!(
                "segment {number} of {} differs from the parent's",
                volume.name
            )));
        }
        Ok(bytes)
    }

    /// The segments and images in the contents, and the unread segments in `new`.
    fn list(&self, new: &BTreeSet<SegmentKey>) -> Vec<Item> {
        let mut items = Vec::new();
        for (at, volume) in self.contents.volumes.iter().enumerate() {
            let unread = volume.unread.iter().filter(|it| new.contains(&(at, **it)));
            items.extend(volume.segments.keys().chain(unread).map(|&number| {
                Item {
                    path: volume
                        .file(number)
                        .unwrap_or_else(|| volume.versioned_file(number, self.contents.version)),
                    bytes: volume.segment_bytes(number),
                    content: Content::Segment { volume: at, number },
                    is_stored: !new.contains(&(at, number)),
                }
            }));
        }
        items.extend(self.contents.images.iter().map(|(sha256, bytes)| Item {
            is_stored: true,
            ..image_item(sha256, *bytes)
        }));
        items
    }

    /// restic's options for a run, which gets the tag of this `pass` unless that is 0.
    fn options(&self, pass: u32) -> Vec<String> {
        let backup = Backup {
            pass,
            data_bytes: self.contents.data_bytes(),
            ..self.backup.clone()
        };
        let parent = self.parent.as_ref().map(|id| format!("--parent={id}"));
        [backup.arguments(), vec![parent.unwrap_or("--force".into())]].concat()
    }

    /// Stores the segments of `batch`, or as many as it has read when its turn is over.
    fn pass(
        &mut self,
        client: &mut Client,
        turn: &mut Turn,
        batch: &BTreeSet<SegmentKey>,
    ) -> Result<()> {
        let mut items = self.list(batch);
        items.push(Item::new(PROGRESS_FILE.into(), 0, Content::Progress));
        self.backup.pass += 1;
        // A pass with placeholders is tagged only once it is known to have none of their zeros.
        let (stage, number) = (self.stage, self.backup.pass);
        let options = self.options(if stage.has_fuse { number } else { 0 });
        let turn = stage.has_fuse.then_some(turn);
        let saved = stage.run(
            &options,
            &items,
            &mut Run {
                upload: self,
                client,
                turn,
                preloaded: BTreeMap::new(),
            },
        )?;
        let mut id = saved.summary.snapshot_id;
        self.attempts.added_bytes += saved.summary.data_added;
        if !saved.is_sound {
            self.attempts.obsolete.push(id);
            return saved.error.map_or(Ok(()), Err);
        }
        if !stage.has_fuse {
            id = self.tag(&id, &format!("pass={number}"), number)?.id;
        }
        self.attempts
            .obsolete
            .extend(self.attempts.resumable.replace(id.clone()));
        self.parent = Some(id);
        saved.error.map_or(Ok(()), Err)
    }

    /// Makes the last run, and marks its snapshot as complete.
    fn finish(
        &mut self,
        client: &mut Client,
        turn: &Turn,
        preloaded: BTreeMap<SegmentKey, Vec<u8>>,
        texts: Vec<(&str, Vec<u8>)>,
    ) -> Result<Option<Backup>> {
        let mut items = self.list(&preloaded.keys().copied().collect());
        for (sha256, image) in self.images {
            if self
                .contents
                .images
                .insert(sha256.clone(), image.length.into())
                .is_none()
            {
                items.push(image_item(sha256, image.length.into()));
            }
        }
        items.extend(listing::zeros(&self.contents.volumes));
        for (name, text) in [(CONTENTS_FILE, self.contents.to_json())]
            .into_iter()
            .chain(texts)
        {
            items.push(Item::new(
                name.into(),
                text.len() as u64,
                Content::Text(text.into()),
            ));
        }
        let (stage, options) = (self.stage, self.options(0));
        let saved = stage.run(
            &options,
            &items,
            &mut Run {
                upload: self,
                client,
                turn: None,
                preloaded,
            },
        )?;
        drop(items);
        let id = saved.summary.snapshot_id;
        self.attempts.added_bytes += saved.summary.data_added;
        self.attempts.obsolete.push(id.clone());
        saved.error.map_or(Ok(()), Err)?;
        // Without a parent there is little to read back, and nothing to continue from.
        if !self.confirm(&id, &|| self.parent.is_some() && turn.is_wanted())? {
            return Ok(None);
        }
        let complete = self.tag(&id, COMPLETE_TAG, 0)?;
        self.attempts.obsolete.pop();
        self.attempts
            .obsolete
            .extend(self.attempts.resumable.take());
        Ok(Some(complete))
    }

    /// Adds a tag that makes a snapshot the `pass` of that number, or complete if that is 0. It gets another ID.
    fn tag(&self, id: &str, tag: &str, pass: u32) -> Result<Backup> {
        self.restic.run(&["tag", "--add", tag, id])?;
        // restic reports success even if it could not write the tagged snapshot.
        let mut catalog = Catalog::default();
        catalog.read(self.restic)?;
        let identity = |it: &Backup| {
            (
                it.cluster_id.clone(),
                it.guest.clone(),
                it.number,
                it.time,
                it.source,
            )
        };
        let candidates = if pass == 0 {
            catalog.complete
        } else {
            catalog.partial
        };
        let is_own = |it: &Backup| {
            (identity(it), it.pass) == (identity(&self.backup), pass)
                && !self.attempts.obsolete.contains(&it.id)
        };
        candidates.into_iter().find(is_own).ok_or_else(|| {
            let location = &self.restic.config.location;
            Code::Failed.error(format!(
                "restic could not mark the backup as complete: is {location} full?"
            ))
        })
    }

    /// Checks that the repository has all that the snapshot `id` refers to. A prune that has ignored the lock may have
    /// removed some of it. In a repository that may be damaged, only reading the snapshot proves that. Returns false
    /// if `must_stop` has ended that early.
    fn confirm(&self, id: &str, must_stop: &dyn Fn() -> bool) -> Result<bool> {
        if self.repository_bytes <= CHECKED_BYTES.max(CHECKED_MULTIPLE * self.attempts.read_bytes) {
            let checked = self.restic.run(&["check", "--with-cache"]);
            is_damaged(self.restic.note_damage(checked))?;
        }
        if !self.restic.is_in_doubt() {
            return Ok(true);
        }
        let backup = Backup {
            id: id.into(),
            pass: 0,
            ..self.backup.clone()
        };
        let read = Stored::open(self.restic.without_cache(), backup, Vec::new());
        read.and_then(|it| it.read_until(must_stop)).map_err(|error| match error.code {
            Code::Damaged => Code::DiskFailed.error(text!(
                "the new backup does not count, since it would share data that {} has lost. {REPAIR_ADVICE}",
                self.restic.config.location
            )),
            _ => error,
        })
    }
}

fn image_item(sha256: &str, bytes: u64) -> Item {
    Item::new(image_path(sha256), bytes, Content::Image(sha256.into()))
}

impl Supplier for Run<'_, '_> {
    fn supply(&mut self, item: &Item) -> Result<Option<Data>> {
        let Self {
            upload,
            client,
            turn,
            preloaded,
        } = self;
        Ok(Some(match &item.content {
            &Content::Segment { volume, number } => {
                let may_stop = !item.is_stored && upload.may_give_way();
                if may_stop && turn.as_mut().is_some_and(|it| it.is_over(client)) {
                    return Ok(None);
                }
                let key = (volume, number);
                Data::Memory(
                    preloaded
                        .remove(&key)
                        .map_or_else(|| upload.read(client, key), Ok)?,
                )
            }
            Content::Image(sha256) => {
                let (folder, view) = (upload.stage.scratch.path(), client.view()?);
                let file =
                    tempfile::tempfile_in(folder).map_err(|error| scratch_error(folder, error))?;
                download_to(
                    client,
                    &view,
                    &upload.images[&**sha256].digest.0,
                    (&file, folder),
                )?;
                Data::File(file)
            }
            Content::Text(text) => Data::Memory(text.to_vec()),
            Content::Progress => Data::Memory(upload.contents.to_json()),
            Content::Zeros | Content::Link(_) => Data::Zeros(item.bytes),
        }))
    }
}
