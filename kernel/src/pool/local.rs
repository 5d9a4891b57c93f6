//! A local volume with the requests of its guest's device.
//!
//! A request is cut into parts at the boundaries of chunks. One that finds the pool full gives its buffers back and is
//! *parked*. The device's other requests pass it, as virtio allows, so the guest can still read and discard.

use cluster_proto::replication::lineage::Lineage;
use el2_hyp::device::virtio::block::IN_FLIGHT;
use el2_hyp::device::virtio::block::disk::Tag;
use el2_hyp::volume::SECTOR_BYTES;
use storage::VolumeName;
use storage::requests::{BLOCK_SECTORS, Busy, Client, Requests, Sectors};
use storage::{CHUNK_BYTES, DatasetId, DatasetInfo, Error};

use super::memory::GuestBuffers;
use crate::disk::BlockReports;
use crate::guests::DeviceAddress;
use crate::{info, warn};

const CHUNK_SECTORS: u64 = CHUNK_BYTES as u64 / SECTOR_BYTES;

/// Finished requests, and whether each succeeded.
pub type Finished = heapless::Vec<(Tag, bool), IN_FLIGHT>;

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Action {
    #[default]
    Read,
    Write,
    Discard,
    Flush,
}

/// Offsets count sectors from the request's start.
#[derive(Clone, Copy, Default)]
struct Request {
    action: Action,
    first: u64,
    sectors: u32,
    submitted: u32,
    parts_in_flight: u32,
    /// The first part that found the pool full.
    full_at: Option<u32>,
    has_failed: bool,
}

pub struct LocalVolume {
    pub address: DeviceAddress,
    pub name: VolumeName,
    pub dataset: DatasetId,
    pub client: Client,
    pub buffers: GuestBuffers,
    /// The size, and what the guest is known to have been told.
    pub sectors: u64,
    pub announced_sectors: u64,
    /// It takes no new requests, and is dropped when it is idle.
    pub is_detached: bool,
    /// The guest has had an I/O error because the whole pool has failed.
    pub has_failed: bool,
    /// Marks its writes as outside any replicated stream, in case it has been a replica or becomes one.
    position: u64,
    /// Its lineage does not say yet that it has local writes, which a resync must not destroy.
    must_note_write: bool,
    requests: [Request; IN_FLIGHT],
    /// The requests with parts that have not been submitted, oldest first.
    backlog: heapless::Deque<u8, IN_FLIGHT>,
    /// Sets of tags: in flight; parked now; and parked at some time.
    busy: u32,
    parked: u32,
    delayed: u32,
}

impl LocalVolume {
    pub fn new(
        address: DeviceAddress,
        name: VolumeName,
        dataset: &DatasetInfo<'_>,
        client: Client,
        buffers: GuestBuffers,
    ) -> Self {
        let lineage = Lineage::read(&dataset.metadata().replication[Lineage::OFFSET..]);
        let mut written = lineage;
        written.note_local_write();
        Self {
            address,
            name,
            dataset: dataset.id,
            client,
            buffers,
            sectors: u64::from(dataset.properties.blocks) * BLOCK_SECTORS,
            announced_sectors: 0,
            is_detached: false,
            has_failed: false,
            position: lineage.outside_stamp(dataset.position),
            must_note_write: written != lineage,
            requests: Default::default(),
            backlog: heapless::Deque::new(),
            busy: 0,
            parked: 0,
            delayed: 0,
        }
    }

    pub fn is_idle(&self) -> bool {
        self.busy == 0
    }

    pub fn waits_for_space(&self) -> bool {
        self.delayed != 0
    }

    /// Takes a request with a free tag. A read or write has its memory in [`Self::buffers`].
    #[inline(always)]
    pub fn start(
        &mut self,
        queue: &mut Requests,
        tag: usize,
        action: Action,
        first: u64,
        sectors: u32,
    ) {
        self.requests[tag] = Request {
            action,
            first,
            sectors,
            ..Request::default()
        };
        self.busy |= 1 << tag;
        if !self.backlog.is_empty() || self.submit(queue, tag, action).is_err() {
            self.defer(tag);
        }
    }

    fn defer(&mut self, tag: usize) {
        let pushed = self.backlog.push_back(tag as u8);
        assert!(pushed.is_ok(), "a tag is queued once");
    }

    /// Submits the rest of a request. Its action is passed so that each caller gets only the code that it needs.
    #[inline(always)]
    fn submit(&mut self, queue: &mut Requests, tag: usize, action: Action) -> Result<(), Busy> {
        if matches!(action, Action::Write | Action::Discard) && self.must_note_write {
            self.note_write(queue)?;
        }
        let request = &mut self.requests[tag];
        loop {
            let id = u64::from(request.submitted) << 32 | tag as u64;
            let rest = Sectors {
                dataset: self.dataset,
                first: request.first + u64::from(request.submitted),
                count: request.sectors - request.submitted,
            };
            let part = match action {
                Action::Discard => rest,
                _ => Sectors {
                    count: rest
                        .count
                        .min((CHUNK_SECTORS - rest.first % CHUNK_SECTORS) as u32),
                    ..rest
                },
            };
            match action {
                Action::Read => queue.read(self.client, id, part),
                Action::Write => {
                    let mut cursor = self
                        .buffers
                        .cursor(tag, request.submitted as usize * SECTOR_BYTES as usize);
                    queue.write_from(self.client, id, part, self.position, &mut |to| {
                        cursor.read_and_sum(to)
                    })
                }
                Action::Discard => queue.discard(self.client, id, part, self.position),
                Action::Flush => queue.flush(self.client, id),
            }?;
            request.parts_in_flight += 1;
            request.submitted += part.count;
            if request.submitted == request.sectors {
                return Ok(());
            }
        }
    }

    /// Enters the first write in the lineage, ahead of that write in the pool's log.
    #[cold]
    #[inline(never)]
    fn note_write(&mut self, queue: &mut Requests) -> Result<(), Busy> {
        let noted = queue.with_pool(|pool, _| {
            let mut metadata = pool.get(self.dataset)?.metadata();
            let stored = &mut metadata.replication[Lineage::OFFSET..][..Lineage::BYTES];
            let mut lineage = Lineage::read(stored);
            lineage.note_local_write();
            stored.copy_from_slice(&lineage.to_bytes());
            pool.set_metadata(self.dataset, &metadata.encode())
        });
        // After any other error the write fails too.
        self.must_note_write = noted == Err(Error::Busy);
        if self.must_note_write {
            Err(Busy)
        } else {
            Ok(())
        }
    }

    /// Takes the completions of parts, and submits more.
    pub fn poll(
        &mut self,
        queue: &mut Requests,
        reports: &BlockReports<'_>,
        finished: &mut Finished,
    ) {
        while let Some(part) = queue.take_completion(self.client) {
            let (tag, offset) = (part.id as u32 as usize, (part.id >> 32) as u32);
            match part.result {
                Ok(()) if part.data.is_empty() => {}
                Ok(()) => self
                    .buffers
                    .cursor(tag, offset as usize * SECTOR_BYTES as usize)
                    .write(part.data),
                Err(error) => {
                    self.report_bad_blocks(tag, offset, part.bad, reports);
                    self.stop(queue, tag, offset, error);
                }
            }
            let request = &mut self.requests[tag];
            request.parts_in_flight -= 1;
            if request.parts_in_flight > 0 || request.submitted < request.sectors {
                continue;
            }
            if !request.has_failed && request.full_at.is_some() {
                self.park(tag);
                continue;
            }
            if !request.has_failed && matches!(request.action, Action::Write | Action::Discard) {
                let end = request.first + u64::from(request.sectors);
                reports.written(
                    self.name.as_str(),
                    request.first.div_ceil(BLOCK_SECTORS)..end / BLOCK_SECTORS,
                );
            }
            self.finish(tag, finished);
        }
        if !self.backlog.is_empty() {
            self.submit_backlog(queue);
        }
    }

    #[inline(never)]
    fn submit_backlog(&mut self, queue: &mut Requests) {
        while let Some(&tag) = self.backlog.front()
            && self
                .submit(queue, tag.into(), self.requests[usize::from(tag)].action)
                .is_ok()
        {
            self.backlog.pop_front();
        }
    }

    #[cold]
    fn report_bad_blocks(&self, tag: usize, offset: u32, mut bad: u32, reports: &BlockReports<'_>) {
        let request = &self.requests[tag];
        while bad != 0 {
            let sector = match (request.action, bad.trailing_zeros()) {
                (Action::Discard, 1) => u64::from(request.sectors) - 1,
                (_, index) => u64::from(offset) + u64::from(index) * BLOCK_SECTORS,
            };
            reports.damaged(self.name.as_str(), (request.first + sector) / BLOCK_SECTORS);
            bad &= bad - 1;
        }
    }

    /// Submits no further parts of a request, because one has failed.
    #[cold]
    fn stop(&mut self, queue: &Requests, tag: usize, offset: u32, error: Error) {
        self.has_failed |= queue.is_disk_lost() || queue.pool().health().failure == Some(error);
        let request = &mut self.requests[tag];
        match error {
            Error::Full => request.full_at = Some(request.full_at.unwrap_or(offset).min(offset)),
            _ => request.has_failed = true,
        }
        // Only the backlog's oldest request can have been submitted in part.
        if request.submitted < request.sectors {
            request.submitted = request.sectors;
            self.backlog.pop_front();
        }
    }

    #[cold]
    fn park(&mut self, tag: usize) {
        if self.delayed == 0 {
            warn!(
                "disk: the pool is full: writes to volume {} wait for space",
                self.name
            );
        }
        self.parked |= 1 << tag;
        self.delayed |= 1 << tag;
    }

    /// Tries the parked requests again, but fails those with a bit in `unwanted`.
    #[cold]
    pub fn unpark(&mut self, unwanted: u32, finished: &mut Finished) {
        while self.parked != 0 {
            let tag = self.parked.trailing_zeros() as usize;
            self.parked &= self.parked - 1;
            let request = &mut self.requests[tag];
            request.submitted = request.full_at.take().unwrap_or(0);
            request.has_failed = unwanted >> tag & 1 != 0;
            match request.has_failed {
                false => self.defer(tag),
                true => self.finish(tag, finished),
            }
        }
    }

    #[inline]
    fn finish(&mut self, tag: usize, finished: &mut Finished) {
        let has_succeeded = !self.requests[tag].has_failed;
        if self.delayed == 1 << tag && has_succeeded {
            info!("disk: writes to volume {} continue", self.name);
        }
        self.busy &= !(1 << tag);
        self.delayed &= !(1 << tag);
        self.buffers.forget(tag);
        let pushed = finished.push((Tag(tag as u32), has_succeeded));
        assert!(pushed.is_ok(), "a tag finishes once");
    }
}
