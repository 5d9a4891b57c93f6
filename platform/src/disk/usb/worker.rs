//! The task that serves a disk's requests in order, and decides what an error leads to.
//!
//! One rule matters most: while a completed write is not flushed, nothing is retried that may have emptied the disk's
//! cache. The worker ends instead, so that the disk's user finds out what has survived.

use alloc::sync::Arc;
use core::future::poll_fn;
use core::task::Poll;

use spin::mutex::SpinMutex;

use super::data::{BounceBuffer, Mapping, Segments};
use super::queue::{Action, Queue, Request};
use super::{MOST_SEGMENTS, RETRY_WINDOW_US};
use crate::device::Host;
use crate::disk::{Failure, Operation, SECTOR_BYTES};
use crate::pci::sleep;
use crate::usb::scsi::{self, Command, Condition, Inquiry};
use crate::usb::transport::{Data, Reply, Transport};
use crate::usb::xhci::{BOUNDARY, MAX_BATCH};
use crate::usb::{COMMAND_TIMEOUT_US, DiskInfo, Error, FLUSH_TIMEOUT_US, Speed};

/// The most data of a command.
const MAX_COMMAND_BYTES: u64 = 1 << 20;
/// The same below SuperSpeed, and for the bridges that fail with more.
const CAUTIOUS_COMMAND_BYTES: u64 = 120 << 10;
/// ASMedia's ASM1051 and ASM1053, which share their IDs with sound chips.
const SHORT_COMMAND_BRIDGES: [[u16; 2]; 2] = [[0x174c, 0x5106], [0x174c, 0x55aa]];
// A command's wrapper and its data fit in a batch, even if every segment crosses a boundary.
const _: () = assert!(2 * MOST_SEGMENTS + ((MAX_COMMAND_BYTES / BOUNDARY) as usize) < MAX_BATCH);
/// The most commands of one discard.
const MAX_UNMAPS: u64 = 256;

/// How often a command may fail before it is given up.
const ATTEMPTS: u32 = 3;
/// How soon a disk that is not ready, or has reported an event, is asked again.
const PAUSE_US: u64 = 50_000;

/// Why a request has not succeeded.
#[derive(Clone, Copy)]
enum Abort {
    /// Only this request fails.
    Request(Failure),
    /// The disk is given up.
    Disk(Error),
}

pub struct Worker<H> {
    transport: Transport<H>,
    queue: Arc<SpinMutex<Queue>>,
    capacity: u64,
    max_command_sectors: u64,
    /// It is zero until the first discard has asked the disk.
    max_unmap_sectors: u32,
    /// A write has succeeded since the last flush that did.
    has_unflushed_writes: bool,
    /// A flush has succeeded, so the disk knows the command.
    has_flushed: bool,
}

impl<H: Host + Clone + Sync> Worker<H> {
    pub fn new(mut transport: Transport<H>, info: &DiskInfo, queue: Arc<SpinMutex<Queue>>) -> Self {
        let is_cautious = info.speed < Speed::Super
            || SHORT_COMMAND_BRIDGES.contains(&[info.id.vendor, info.id.product]);
        let max_bytes = if is_cautious {
            CAUTIOUS_COMMAND_BYTES
        } else {
            MAX_COMMAND_BYTES
        };
        transport.overlaps = !queue.lock().is_fragile;
        transport.timeout_us = COMMAND_TIMEOUT_US;
        Self {
            transport,
            queue,
            capacity: info.sectors,
            max_command_sectors: max_bytes / SECTOR_BYTES,
            max_unmap_sectors: 0,
            has_unflushed_writes: false,
            has_flushed: false,
        }
    }

    /// Serves requests until the disk is given up, and returns why. Its DMA has stopped by then.
    pub async fn run(mut self, bounce: Arc<BounceBuffer>) -> Error {
        let host = self.transport.device.host().clone();
        let (mut data, mut mapped) = (Segments::new(), Segments::new());
        loop {
            let Some(request) = poll_fn(|_| self.poll_request(&mut data)).await else {
                return self
                    .transport
                    .device
                    .check()
                    .err()
                    .unwrap_or(Error::Disconnected);
            };
            let outcome = match request.action {
                Action::Read | Action::Write => {
                    self.transfer(&host, &bounce, &request, &data, &mut mapped)
                        .await
                }
                Action::Flush => self.flush().await,
                Action::Park => self.execute(&Command::STOP_UNIT, Data::None).await,
                Action::Discard => self
                    .discard(&request)
                    .await
                    .inspect_err(|_| self.queue.lock().can_discard = false),
            };
            let result = match outcome {
                Ok(()) => Ok(()),
                Err(Abort::Request(failure)) => Err(failure),
                Err(Abort::Disk(error)) => return error,
            };
            self.queue
                .lock()
                .completions
                .push_back((request.tag, result));
        }
    }

    /// Returns `None` if the device has failed while it was idle.
    #[inline(always)]
    fn poll_request(&self, data: &mut Segments) -> Poll<Option<Request>> {
        if let Some(request) = self.queue.lock().pop(data) {
            return Poll::Ready(Some(request));
        }
        self.transport
            .device
            .check()
            .map_or(Poll::Ready(None), |()| Poll::Pending)
    }

    async fn transfer(
        &mut self,
        host: &H,
        bounce: &BounceBuffer,
        request: &Request,
        data: &Segments,
        mapped: &mut Segments,
    ) -> Result<(), Abort> {
        let operation = match request.action {
            Action::Read => Operation::Read,
            _ => Operation::Write,
        };
        let mut done = 0;
        while done < request.sectors {
            let bytes = (request.sectors - done).min(self.max_command_sectors) * SECTOR_BYTES;
            let part = (data.as_slice(), done * SECTOR_BYTES, bytes as u32);
            // SAFETY: the caller of `submit` has promised it until the request completes or this task ends. The buffer
            // came with the disk's claim.
            let mapping = unsafe { Mapping::new(host, bounce, operation, part, mapped) };
            let count = u64::from(mapping.bytes) / SECTOR_BYTES;
            let command =
                Command::transfer(operation, request.first + done, count as u16, self.capacity);
            let peek = || mapping.peek(host);
            let mut data = Data::Sectors {
                operation,
                segments: mapped,
                bytes: mapping.bytes,
                peek: &peek,
            };
            let outcome = match self.transport.run(&command, &mut data).await {
                Ok(reply) if reply.status.has_passed && self.is_complete(reply, mapping.bytes) => {
                    Ok(())
                }
                reply => self.recover(&command, &mut data, reply).await,
            };
            if operation == Operation::Read {
                mapping.take(host);
            }
            outcome?;
            match operation {
                Operation::Read => mapping.deliver(),
                Operation::Write => self.has_unflushed_writes = true,
            }
            done += count;
        }
        Ok(())
    }

    /// Every disk is asked, since some bridges hide its cache, and FUA is broken on others.
    async fn flush(&mut self) -> Result<(), Abort> {
        self.transport.timeout_us = FLUSH_TIMEOUT_US;
        let outcome = self.execute(&Command::SYNCHRONIZE_CACHE, Data::None).await;
        self.transport.timeout_us = COMMAND_TIMEOUT_US;
        match outcome {
            Ok(()) => (self.has_unflushed_writes, self.has_flushed) = (false, true),
            // Such a disk claims to have no cache. In case it has one, its writes go on counting as unflushed.
            Err(Abort::Request(Failure::Unsupported)) if !self.has_flushed => {
                self.queue.lock().rejects_flushes = true
            }
            // The disk may have dropped what it could not write, and then the next flush would succeed.
            Err(Abort::Request(_)) if self.has_unflushed_writes => {
                return Err(Abort::Disk(Error::CacheLost));
            }
            Err(abort) => return Err(abort),
        }
        Ok(())
    }

    async fn discard(&mut self, request: &Request) -> Result<(), Abort> {
        if self.max_unmap_sectors == 0 {
            let mut page = [0; Inquiry::BYTES];
            self.execute(&Command::BLOCK_LIMITS, Data::Answer(&mut page))
                .await?;
            self.max_unmap_sectors = scsi::unmap_limit(&page);
        }
        let limit @ 1.. = u64::from(self.max_unmap_sectors) else {
            return Err(Abort::Request(Failure::Unsupported));
        };
        // It is only a hint, so a disk with a tiny limit gets a part of it.
        let (mut first, end) = (
            request.first,
            request.first + request.sectors.min(MAX_UNMAPS * limit),
        );
        while first < end {
            let count = limit.min(end - first);
            let list = scsi::unmap_list(first, count as u32);
            self.execute(&Command::UNMAP, Data::Parameters(&list))
                .await?;
            first += count;
        }
        Ok(())
    }

    async fn execute(&mut self, command: &Command, mut data: Data<'_>) -> Result<(), Abort> {
        match self.transport.run(command, &mut data).await {
            Ok(reply) if reply.status.has_passed => Ok(()),
            reply => self.recover(command, &mut data, reply).await,
        }
    }

    #[inline(always)]
    fn is_complete(&self, reply: Reply, bytes: u32) -> bool {
        let has_residue =
            reply.status.residue != 0 && bytes > 0 && !self.transport.has_wrong_residues;
        reply.bytes == bytes as usize && !has_residue
    }

    /// Deals with a command whose first attempt has ended with `reply`. No DMA is in flight afterwards.
    async fn recover(
        &mut self,
        command: &Command,
        data: &mut Data<'_>,
        reply: Result<Reply, Error>,
    ) -> Result<(), Abort> {
        let outcome = self.retry(command, data, reply).await;
        if let Err(Abort::Disk(_)) = outcome {
            self.transport.device.abandon().await;
        }
        outcome
    }

    async fn retry(
        &mut self,
        command: &Command,
        data: &mut Data<'_>,
        mut reply: Result<Reply, Error>,
    ) -> Result<(), Abort> {
        let deadline = self.transport.started_at + RETRY_WINDOW_US;
        // A flush that succeeds after a failed one proves nothing.
        let is_flush = matches!(data, Data::None);
        let is_write = matches!(
            data,
            Data::Sectors {
                operation: Operation::Write,
                ..
            }
        );
        let mut failures = 0;
        while let Err(error) = self.diagnose(reply, data.shape().1).await {
            let condition = match error {
                Error::Scsi(sense) => Some(sense.condition()),
                Error::Incomplete => Some(Condition::MediumError),
                _ => None,
            };
            let is_optional = !matches!(data, Data::Sectors { .. });
            if !(is_optional && condition == Some(Condition::Unsupported)) {
                self.queue.lock().error = Some(error);
            }
            let last_resort = match condition {
                Some(Condition::Unsupported) => return Err(Abort::Request(Failure::Unsupported)),
                Some(Condition::Refused) => return Err(Abort::Request(Failure::Medium)),
                Some(Condition::NoMedium | Condition::Changed) => return Err(Abort::Disk(error)),
                // This is also how a bridge reports a disk that has lost its power for a moment.
                Some(Condition::Other) if self.has_unflushed_writes => {
                    return Err(Abort::Disk(Error::CacheLost));
                }
                // The caller can wait for such a disk. A read may only have met a bad sector.
                Some(Condition::Other) if is_flush || is_write => {
                    failures += if is_flush { ATTEMPTS } else { 1 };
                    Abort::Disk(error)
                }
                Some(Condition::MediumError | Condition::Other | Condition::Recovered) => {
                    failures += if is_flush { ATTEMPTS } else { 1 };
                    Abort::Request(Failure::Medium)
                }
                Some(
                    condition @ (Condition::Attention | Condition::NotReady | Condition::Stopped),
                ) => {
                    self.wait_for_disk(condition).await.map_err(Abort::Disk)?;
                    Abort::Disk(error)
                }
                None => {
                    failures += 1;
                    self.reset_transport(error).await.map_err(Abort::Disk)?;
                    Abort::Disk(error)
                }
            };
            if failures >= ATTEMPTS || self.transport.device.host().now() > deadline {
                return Err(last_resort);
            }
            reply = self.transport.run(command, data).await;
        }
        Ok(())
    }

    /// Finds out what, if anything, is wrong with an attempt that was to move `bytes`.
    async fn diagnose(&mut self, reply: Result<Reply, Error>, bytes: u32) -> Result<(), Error> {
        let reply = reply?;
        if !reply.status.has_passed {
            let sense = self.transport.sense().await?;
            if sense.condition() != Condition::Recovered {
                return Err(Error::Scsi(sense));
            }
        }
        self.is_complete(reply, bytes)
            .then_some(())
            .ok_or(Error::Incomplete)
    }

    /// Call it after anything that may have emptied the disk's cache.
    fn check_cache(&self) -> Result<(), Error> {
        match self.has_unflushed_writes {
            true => Err(Error::CacheLost),
            false => Ok(()),
        }
    }

    async fn wait_for_disk(&mut self, condition: Condition) -> Result<(), Error> {
        self.check_cache()?;
        if condition == Condition::Stopped {
            self.transport
                .run(&Command::START_UNIT, &mut Data::None)
                .await?;
        }
        sleep(self.transport.device.host(), PAUSE_US).await;
        Ok(())
    }

    async fn reset_transport(&mut self, cause: Error) -> Result<(), Error> {
        let outcome = self.transport.reset().await;
        self.transport.device.check()?;
        // The device may be one that cannot take a stage early.
        (self.transport.overlaps, self.queue.lock().is_fragile) = (false, true);
        outcome.map_err(|_| cause)?;
        self.check_cache()
    }
}
