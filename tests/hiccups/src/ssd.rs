//! The USB driver on the model, as a board's disk.
//!
//! The model checks DMA only within its own memory, so the data of each request is copied there and back.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::task::Poll;

use kernel::disk::IoResult;
use kernel::testing::{DiskBackend, FakeDisk, Request};
use kernel::time::now_micros;
use platform::disk::{Disk as _, Fault, Operation, Segment, SubmitError, Tag};

use crate::usb::model::bridge::Glitch;
use crate::usb::rig::{BUFFER_BYTES, DIRECT, Disk, Rig};

/// An SSD in a USB 3 port. Clones share it.
#[derive(Clone)]
pub struct ModelSsd(Rc<RefCell<Connected>>);

struct Connected {
    disk: Disk,
    rig: Rig,
    /// The board's time at which the model's clock was last advanced.
    synced_at_us: u64,
    /// The requests that wait for space in the model's memory.
    backlog: VecDeque<(Tag, Request)>,
    /// The driver's requests, each with its segments in the model's memory.
    submitted: Vec<(Tag, Request, Vec<Segment>)>,
    used_bytes: usize,
    /// The driver has refused a request, and reports why when it is polled.
    is_refusing: bool,
}

impl ModelSsd {
    /// Moves the contents of `disk` to a new SSD, which then carries out its requests.
    pub fn behind(disk: FakeDisk) -> (FakeDisk, Self) {
        let (sectors, mut ssd) = (disk.sectors().0, None);
        let disk = disk.with_backend(|contents| {
            let medium = contents.into_iter().map(|(at, data)| (at, data.to_vec()));
            let connected = Connected::new(sectors, medium.collect());
            ssd.insert(Self(Rc::new(RefCell::new(connected)))).clone()
        });
        (disk, ssd.expect("the disk has made its backend"))
    }

    /// Has the next read, write or flush meet this glitch.
    pub fn inject(&self, glitch: Glitch) {
        self.0
            .borrow()
            .rig
            .bridge(|it| it.glitches.push_back(glitch));
    }

    /// Returns true until a command has met the glitch.
    pub fn has_pending_glitch(&self) -> bool {
        self.0.borrow().rig.bridge(|it| !it.glitches.is_empty())
    }

    /// Chooses whether a reset empties the cache.
    pub fn set_reset_loses_cache(&self, loses_cache: bool) {
        self.0
            .borrow()
            .rig
            .bridge(|it| it.reset_loses_cache = loses_cache);
    }

    fn with<T>(&self, action: impl FnOnce(&mut Connected) -> T) -> T {
        let it = &mut *self.0.borrow_mut();
        let now_us = now_micros().0;
        let elapsed_us = now_us - std::mem::replace(&mut it.synced_at_us, now_us);
        it.rig.machine().advance(elapsed_us);
        action(it)
    }
}

impl Connected {
    fn new(sectors: u64, medium: BTreeMap<u64, Vec<u8>>) -> Self {
        let rig = Rig::new(DIRECT);
        rig.bridge(|it| (it.drive.sectors, it.drive.medium) = (sectors, medium));
        Self {
            disk: rig.disk(),
            rig,
            synced_at_us: now_micros().0,
            backlog: VecDeque::new(),
            submitted: Vec::new(),
            used_bytes: 0,
            is_refusing: false,
        }
    }

    fn submit_backlog(&mut self) {
        if self.submitted.is_empty() {
            self.used_bytes = 0;
        }
        while let Some((tag, request)) = self.backlog.pop_front() {
            let Some(segments) = self.submit(tag, &request) else {
                self.backlog.push_front((tag, request));
                break;
            };
            self.submitted.push((tag, request, segments));
        }
        self.disk.kick();
    }

    fn submit(&mut self, tag: Tag, request: &Request) -> Option<Vec<Segment>> {
        let (submitted, segments) = match request {
            Request::Transfer(operation, first, data) => {
                // SAFETY: the board has lent the segments, and nothing else uses them during this call.
                let data = Vec::from_iter(data.iter().map(|it| &*unsafe { bytes_of(it) })).concat();
                if self.used_bytes + data.len() > BUFFER_BYTES {
                    return None;
                }
                let segments = vec![self.rig.segment(self.used_bytes as u64, data.len())];
                self.used_bytes += data.len();
                self.rig.lend(&segments, &data);
                // SAFETY: the segments lie in the model's memory, which outlives the disk.
                let submitted = unsafe { self.disk.submit(tag, *operation, *first, &segments) };
                (submitted, segments)
            }
            Request::Flush => (self.disk.flush(tag).map(drop), Vec::new()),
            Request::Discard(_) => unreachable!("the disk has said that it cannot discard"),
        };
        if let Err(SubmitError::Broken(_)) = submitted {
            self.rig.reclaim(&segments);
            self.is_refusing = true;
            return None;
        }
        submitted.expect("the driver takes a valid request");
        Some(segments)
    }

    fn complete(&mut self, tag: Tag) {
        let index = self.submitted.iter().position(|it| it.0 == tag);
        let (_, request, segments) = self.submitted.remove(index.expect("a request's tag"));
        let contents = self.rig.reclaim(&segments);
        if let Request::Transfer(Operation::Read, _, data) = request {
            let mut rest = &contents[..];
            for segment in &data {
                let part = rest.split_off(..segment.bytes as usize);
                // SAFETY: the board has lent the segment until it gets this completion.
                unsafe { bytes_of(segment) }.copy_from_slice(part.expect("the same length"));
            }
        }
    }
}

/// # Safety
/// The segment is lent to the caller, who does not use it otherwise.
unsafe fn bytes_of<'a>(segment: &Segment) -> &'a mut [u8] {
    // SAFETY: the caller's promise. A test board's addresses are the process's own.
    unsafe { std::slice::from_raw_parts_mut(segment.address as *mut u8, segment.bytes as usize) }
}

impl DiskBackend for ModelSsd {
    fn start(&mut self, tag: Tag, request: Request) {
        self.with(|it| {
            it.backlog.push_back((tag, request));
            it.submit_backlog();
        });
    }

    fn in_flight(&self) -> usize {
        let it = self.0.borrow();
        it.backlog.len() + it.submitted.len()
    }

    fn is_due(&mut self) -> bool {
        self.with(|it| {
            let is_interrupting = it.rig.machine().is_interrupting();
            it.is_refusing || is_interrupting || it.rig.now() >= it.disk.poll_deadline()
        })
    }

    fn completions(&mut self, done: &mut dyn FnMut(Tag, IoResult)) -> Result<usize, Fault> {
        self.with(|it| {
            let mut completions = Vec::new();
            it.disk.acknowledge_interrupt();
            let polled =
                (it.disk).completions(usize::MAX, |tag, result| completions.push((tag, result)));
            for (tag, result) in completions {
                it.complete(tag);
                done(tag, result);
            }
            if polled.is_err() {
                it.is_refusing = false;
                it.backlog.clear();
                for (.., segments) in it.submitted.drain(..) {
                    it.rig.reclaim(&segments);
                }
            }
            it.submit_backlog();
            polled
        })
    }

    fn reconnect(&mut self) -> Poll<bool> {
        self.with(|it| {
            it.disk
                .reconnect()
                .map(|is_up| is_up && it.disk.listen().is_ok())
        })
    }

    fn cut_power(&mut self) {
        self.with(|it| {
            let take = |it: &mut crate::usb::model::bridge::Bridge| {
                (it.drive.sectors, std::mem::take(&mut it.drive.medium))
            };
            let (sectors, medium) = it.rig.bridge(take);
            *it = Connected::new(sectors, medium);
        });
    }
}
