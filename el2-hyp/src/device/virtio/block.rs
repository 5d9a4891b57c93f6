//! The virtio block device that a guest sees (VIRTIO 1.2, section 5.2). Every disk request of a guest starts here.
//!
//! The device has one of two backends. An *ephemeral* disk is a copy-on-write overlay in memory, and its requests
//! complete at once. A *local* disk is an extent of the board's physical disk: its requests are passed to a
//! [`BoardDisk`] with the physical addresses of the guest's buffers, and complete later in any order. The device does
//! not know whether the kernel replicates that extent.
//!
//! The caller keeps the device behind one lock, which is taken before that of the board's disk:
//!
//! | event | call |
//! |---|---|
//! | a register access traps | [`Block::read`] or [`Block::write`] |
//! | `write` returns [`Written::Notified`] | [`Block::serve`], then ring the physical disk's doorbell |
//! | `serve` returns [`Served::Rest`] | nothing: the driver notifies when it has more |
//! | `serve` returns [`Served::More`] | `serve` again later, without waiting for a notification |
//! | `serve` returns [`Served::Full`] | `serve` again after the board's disk has completed any request |
//! | requests complete | [`Block::complete`] for each, then [`Block::finish`] once |
//! | [`Block::has_next_part`] after that | `serve` again |
//! | the guest reboots | [`Block::restart`], once nothing is in flight |
//! | the board's disk breaks | [`Block::lose_disk`] |
//!
//! After each call, update the interrupt line if [`Signals`] reports a change. The guest's memory must not be reused
//! while [`Block::in_flight`] is above zero, because the disk may still access it by DMA.
//!
//! **Resets.** A driver may reuse its buffers as soon as the status register reads 0 after a reset (section 2.1.2).
//! Requests cannot be cancelled, so the register keeps its old value until all of them have completed. Linux's
//! virtio-mmio driver does not wait for that, so the caller must also stall the resetting vCPU while
//! [`Block::is_draining`]. Completions after a reset update only the dirty log.
//!
//! In reading order: `request` parses and validates a descriptor chain; `local` and `ephemeral` are the backends;
//! [`disk`] is the interface to the kernel; [`config`] has the features and the configuration space; [`record`] saves
//! and restores the device.

pub mod config;
mod counters;
pub mod disk;
mod ephemeral;
mod local;
pub mod record;
mod request;
#[cfg(test)]
mod tests;

pub use config::Serial;
use config::{Shape, feature};
pub use counters::Counters;
use disk::{BoardDisk, Limits, NoDisk, Tag};
use ephemeral::Ephemeral;
pub use ephemeral::STEP_BYTES;
pub use local::IN_FLIGHT;
use local::Local;
use request::Status;

use super::queue::{Queue, QueueError};
use super::signals::Signals;
use super::transport::{self, Transport};
use super::{DeviceId, Served};
use crate::memory::GuestMemory;
use crate::vgic::Width;
use crate::volume::overlay::{BLOCK_BYTES, Overlay};
use crate::volume::{Extent, SECTOR_BYTES};

/// What the caller must do after a register write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Written {
    /// Nothing.
    Nothing,
    /// The driver has made requests available: [`Block::serve`] is due.
    Notified,
    /// The driver has reset the device. Stall its vCPU while [`Block::is_draining`].
    Reset,
}

/// The usage of an ephemeral disk whose overlay is full or nearly full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FullDisk {
    /// The disk's serial number.
    pub serial: Serial,
    /// Bytes of the overlay that are in use.
    pub written: u64,
    /// The overlay's capacity in bytes.
    pub most: u64,
    /// Requests that failed for lack of space since the guest last booted.
    pub failed: u64,
}

/// Where the device's data is stored.
enum Backend<'a> {
    Ephemeral(Ephemeral<'a>),
    Local(Local),
}

/// Completions that have not been applied yet, with a bit for each tag.
#[derive(Default)]
struct Deferred {
    done: u32,
    failed: u32,
}

/// A virtio block device with one request queue.
pub struct Block<'a> {
    transport: Transport<1>,
    queue: Queue,
    backend: Backend<'a>,
    shape: Shape,
    /// While a reset waits for requests in flight: the value that the status register keeps showing.
    draining: Option<u64>,
    /// The completions that have arrived while the device is [paused](Self::pause).
    deferred: Option<Deferred>,
    fault: Option<QueueError>,
    counters: Counters,
}

impl<'a> Block<'a> {
    /// Creates a device on an overlay in memory.
    pub fn ephemeral(overlay: Overlay<'a>, read_only: bool, serial: Serial) -> Self {
        let sectors = overlay.sectors();
        Self::ephemeral_with_room(overlay, sectors, read_only, serial)
    }

    /// Like [`Self::ephemeral`], but the guest sees only the overlay's first `sectors`. The rest is room for a guest
    /// that arrives with a disk which its board has [rounded up](Self::ephemeral_room).
    ///
    /// # Panics
    /// If the overlay has fewer sectors.
    pub fn ephemeral_with_room(
        overlay: Overlay<'a>,
        sectors: u64,
        read_only: bool,
        serial: Serial,
    ) -> Self {
        assert!(sectors <= overlay.sectors());
        let shape = Shape::ephemeral(sectors, read_only, serial);
        Self::new(Backend::Ephemeral(Ephemeral::new(overlay)), shape)
    }

    /// The sectors that an ephemeral disk of `sectors` may have on another board. A boot package has the exact size,
    /// but a board whose package lacks the guest goes by the cluster state, which counts whole MiB.
    pub fn ephemeral_room(sectors: u64) -> u64 {
        sectors.next_multiple_of((1 << 20) / SECTOR_BYTES)
    }

    /// Creates a device on an extent of the board's disk.
    ///
    /// It allocates 20 KiB for the requests in flight, and nothing afterwards.
    pub fn local(extent: Extent, limits: Limits, read_only: bool, serial: Serial) -> Self {
        let shape = Shape::local(extent.sectors(), limits, read_only, serial);
        Self::new(Backend::Local(Local::new(extent, limits)), shape)
    }

    /// Makes a new local disk offer discard and write-zeroes, which go to [`BoardDisk::discard`].
    pub fn offer_discards(&mut self) {
        if let Backend::Local(local) = &mut self.backend {
            local.offers_discards = true;
            self.reset_registers();
        }
    }

    /// Lets a new local disk take requests with any number of buffers, since the board copies their data. A guest that
    /// boots here is still told the original limit, so that it can migrate to a board that has it.
    pub fn lift_segment_limit(&mut self) {
        if let Backend::Local(local) = &mut self.backend {
            local.limits.pieces = disk::MAX_DMA_SEGMENTS;
        }
    }

    /// Grows a local disk to `sectors`, and tells the driver by a configuration interrupt. It never shrinks.
    pub fn grow(&mut self, sectors: u64, signals: &Signals) {
        if let Backend::Local(local) = &mut self.backend
            && sectors > self.shape.sectors()
            && local.grow(sectors).is_some()
        {
            self.shape = self
                .shape
                .reshaped(sectors, self.shape.has(feature::DISCARD));
            self.transport.configuration_changed(signals);
        }
    }

    /// A guest that came from another board keeps the capacity and features that it knew, until it reboots.
    fn reset_registers(&mut self) {
        if let Backend::Local(local) = &self.backend {
            self.shape = self
                .shape
                .reshaped(local.extent().sectors(), local.offers_discards);
        }
        self.transport = transport(&self.shape);
    }

    fn new(backend: Backend<'a>, shape: Shape) -> Self {
        Self {
            transport: transport(&shape),
            queue: Queue::new(),
            backend,
            shape,
            draining: None,
            deferred: None,
            fault: None,
            counters: Counters::default(),
        }
    }

    /// The device's statistics.
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// The driver's last violation of the virtqueue rules since the guest booted, for diagnostics.
    pub fn fault(&self) -> Option<QueueError> {
        self.fault
    }

    /// The overlay of an ephemeral disk.
    pub fn overlay(&self) -> Option<&Overlay<'a>> {
        match &self.backend {
            Backend::Ephemeral(ephemeral) => Some(ephemeral.overlay()),
            Backend::Local(_) => None,
        }
    }

    /// The overlay's usage, if it is full or nearly full.
    pub fn fullness(&self) -> Option<FullDisk> {
        let overlay = self.overlay()?;
        let failed = self.counters.overlay_full;
        let (written, most) = overlay.usage();
        (failed > 0 || overlay.is_nearly_full()).then(|| FullDisk {
            serial: *self.shape.serial(),
            written: u64::from(written) * BLOCK_BYTES,
            most: u64::from(most) * BLOCK_BYTES,
            failed,
        })
    }

    /// The overlay of an ephemeral disk, to be filled before an arriving guest runs.
    pub fn overlay_mut(&mut self) -> Option<&mut Overlay<'a>> {
        match &mut self.backend {
            Backend::Ephemeral(ephemeral) => Some(ephemeral.overlay_mut()),
            Backend::Local(_) => None,
        }
    }

    /// Whether a long request waits for [`serve`](Self::serve) to submit its next part. It is not in flight meanwhile.
    #[inline]
    pub fn has_next_part(&self) -> bool {
        matches!(&self.backend, Backend::Local(local) if local.has_next_part())
    }

    /// Whether [`complete`](Self::complete) may submit a flush. Otherwise it can be given [`NoDisk`].
    #[inline]
    pub(crate) fn is_write_through(&self) -> bool {
        matches!(&self.backend, Backend::Local(local) if local.is_write_through())
    }

    /// Lets a new local disk have one request less than [`IN_FLIGHT`] in flight.
    pub fn give_up_slot(&mut self) {
        if let Backend::Local(local) = &mut self.backend {
            local.give_up_slot();
        }
    }

    /// Whether writes are refused.
    pub fn is_read_only(&self) -> bool {
        self.shape.has(feature::READ_ONLY)
    }

    /// The extent of a local disk.
    pub fn extent(&self) -> Option<Extent> {
        match &self.backend {
            Backend::Ephemeral(_) => None,
            Backend::Local(local) => Some(local.extent()),
        }
    }

    /// The number of requests that were submitted to the board's disk and have not completed.
    pub fn in_flight(&self) -> usize {
        match &self.backend {
            Backend::Ephemeral(_) => 0,
            Backend::Local(local) => local.in_flight(),
        }
    }

    /// True if a request has been in flight since the last call.
    pub(crate) fn poll_stall(&mut self) -> bool {
        match &mut self.backend {
            Backend::Ephemeral(_) => false,
            Backend::Local(local) => local.poll_stall(),
        }
    }

    /// A bit for the tag of each request in flight whose driver has reset the device or stopped the queue since.
    pub fn orphans(&self) -> u32 {
        match &self.backend {
            Backend::Ephemeral(_) => 0,
            Backend::Local(local) => local.orphans(),
        }
    }

    /// Returns true if the driver has reset the device, and earlier requests are still in flight.
    pub fn is_draining(&self) -> bool {
        self.draining.is_some()
    }

    /// Emulates a read of an MMIO register.
    pub fn read(&self, offset: u64, width: Width, signals: &Signals) -> u64 {
        match self.draining {
            Some(before) if transport::is_status(offset, width) => before,
            _ => self.registers(offset, width, signals),
        }
    }

    fn registers(&self, offset: u64, width: Width, signals: &Signals) -> u64 {
        let config = self.shape.config();
        self.transport.read(offset, width, config, signals)
    }

    /// Emulates a write to an MMIO register.
    #[inline]
    pub fn write(&mut self, offset: u64, width: Width, value: u64, signals: &Signals) -> Written {
        match transport::notified(offset, width, value) {
            Some(0) => Written::Notified,
            _ if transport::is_interrupt_ack(offset, width) => {
                signals.acknowledge(value as u32);
                Written::Nothing
            }
            _ => self.write_register(offset, width, value, signals),
        }
    }

    #[inline(never)]
    fn write_register(
        &mut self,
        offset: u64,
        width: Width,
        value: u64,
        signals: &Signals,
    ) -> Written {
        if !transport::is_status(offset, width) {
            match self.transport.write(offset, width, value, signals) {
                transport::Written::Notify(_) => return Written::Notified,
                transport::Written::StartQueue(_) => self.start(),
                transport::Written::StopQueue(_) => self.stop(),
                _ => {}
            }
            return Written::Nothing;
        }
        let before = self.read(offset, width, signals);
        match self.transport.write(offset, width, value, signals) {
            transport::Written::Start => self.start(),
            transport::Written::Stop => {
                self.stop();
                signals.clear();
            }
            _ => {}
        }
        let is_reset = self.registers(offset, width, signals) == 0;
        // A driver that starts initialising again without waiting for the reset reads back what it writes.
        self.draining = (is_reset && before != 0 && self.in_flight() > 0).then_some(before);
        if is_reset {
            Written::Reset
        } else {
            Written::Nothing
        }
    }

    /// Resets the device for a reboot of the guest. An overlay loses what was written.
    ///
    /// # Panics
    /// If requests are in flight.
    pub fn restart(&mut self, signals: &Signals) {
        assert_eq!(self.in_flight(), 0, "the board's disk still has requests");
        self.stop();
        self.reset_registers();
        signals.clear();
        self.draining = None;
        self.fault = None;
        self.counters.overlay_full = 0;
        if let Backend::Ephemeral(ephemeral) = &mut self.backend {
            ephemeral.reset();
        }
    }

    fn start(&mut self) {
        let features = self.transport.features();
        if let Backend::Local(local) = &mut self.backend {
            local.start(features & feature::FLUSH != 0);
        }
        if let Some(layout) = self.transport.layout(0) {
            self.queue.start(layout, features);
        }
    }

    fn stop(&mut self) {
        self.queue.stop();
        match &mut self.backend {
            Backend::Ephemeral(ephemeral) => ephemeral.stop(),
            Backend::Local(local) => local.stop(),
        }
    }

    /// Stops the device after the driver has violated the virtqueue rules, and asks the driver for a reset.
    #[cold]
    fn fail_queue(&mut self, error: QueueError, signals: &Signals) {
        self.fault = Some(error);
        self.stop();
        signals.fail();
    }

    /// Takes requests from the available ring, and raises at most one interrupt.
    ///
    /// It stops after `budget` steps, so that a guest cannot monopolise the core. A step is one request, or
    /// [`STEP_BYTES`] of an ephemeral disk's request. An ephemeral disk can be given [`NoDisk`], and is never `Full`.
    pub fn serve(
        &mut self,
        memory: &GuestMemory,
        signals: &Signals,
        disk: &mut impl BoardDisk,
        budget: u32,
    ) -> Served {
        let served = self.serve_queue(memory, disk, budget);
        if let Err(error) = served {
            self.fail_queue(error, signals);
        }
        self.finish(memory, signals);
        served.unwrap_or(Served::Rest)
    }

    fn serve_queue(
        &mut self,
        memory: &GuestMemory,
        disk: &mut impl BoardDisk,
        mut budget: u32,
    ) -> Result<Served, QueueError> {
        let Self {
            queue,
            shape,
            counters,
            ..
        } = self;
        queue.disable_notifications(memory)?;
        loop {
            loop {
                let has_unfinished = match &self.backend {
                    Backend::Ephemeral(it) => it.is_busy(),
                    Backend::Local(it) => !it.resubmit.is_empty() || it.has_next_part(),
                };
                if !has_unfinished && !queue.has_available(memory)? {
                    break;
                }
                if budget == 0 {
                    return Ok(Served::More);
                }
                budget -= 1;
                match &mut self.backend {
                    Backend::Ephemeral(it) => it.step(queue, memory, shape, counters)?,
                    Backend::Local(it) => {
                        if !it.start_next(queue, memory, shape, counters, disk)? {
                            return Ok(Served::Full);
                        }
                    }
                }
            }
            if !queue.enable_notifications(memory)? {
                return Ok(Served::Rest);
            }
        }
    }

    /// Returns true if a device that returned [`Served::Full`] can accept a request now. If its own slots are all in
    /// use, a call of [`complete`](Self::complete) is still to come.
    pub fn has_room(&self, disk: &mut impl BoardDisk) -> bool {
        match &self.backend {
            Backend::Ephemeral(_) => true,
            Backend::Local(local) => local.can_accept(disk),
        }
    }

    /// Completes request `tag`, with an I/O error unless `ok`. Call [`finish`](Self::finish) after a batch.
    #[inline(always)]
    pub fn complete(
        &mut self,
        memory: &GuestMemory,
        signals: &Signals,
        (tag, ok): (Tag, bool),
        disk: &mut impl BoardDisk,
    ) {
        let Backend::Local(local) = &mut self.backend else {
            return;
        };
        if let Some(Deferred { done, failed }) = &mut self.deferred {
            let bit = 1_u32.checked_shl(tag.0).unwrap_or(0);
            *done |= bit;
            *failed |= if ok { 0 } else { bit };
            return;
        }
        let status = if ok { Status::Ok } else { Status::Failed };
        let (queue, counters) = (&mut self.queue, &mut self.counters);
        if let Err(error) = local.complete(queue, memory, counters, tag, status, disk) {
            self.fail_queue(error, signals);
        }
        if self.draining.is_some() && self.in_flight() == 0 {
            self.draining = None;
        }
    }

    /// Takes request `tag` back instead of completing it, unless the driver no longer waits for it. It changes neither
    /// the guest's memory nor the set of requests in a record, so it is allowed during a [pause](Self::pause).
    pub(crate) fn requeue(&mut self, tag: Tag) -> bool {
        match &mut self.backend {
            Backend::Ephemeral(_) => false,
            Backend::Local(local) => local.requeue(tag),
        }
    }

    /// Defers completions, so that their requests stay in flight. A checkpoint saves the guest's memory and this device
    /// at different moments, and a completion in between would appear in only one of them.
    pub fn pause(&mut self) {
        self.deferred.get_or_insert_default();
    }

    /// Ends the pause. Returns the deferred completions, which the caller passes to [`complete`](Self::complete).
    pub fn unpause(&mut self) -> impl Iterator<Item = (Tag, bool)> + use<> {
        let Deferred { done, failed } = self.deferred.take().unwrap_or_default();
        let tags = (0..IN_FLIGHT as u32).filter(move |tag| done >> tag & 1 != 0);
        tags.map(move |tag| (Tag(tag), failed >> tag & 1 == 0))
    }

    /// Fails all requests in flight, because the board's disk is broken and will never complete them.
    pub fn lose_disk(&mut self, memory: &GuestMemory, signals: &Signals) {
        if let Backend::Local(local) = &mut self.backend {
            local.abandon_next_parts();
            for tag in local.tags() {
                self.complete(memory, signals, (tag, false), &mut NoDisk);
            }
        }
        self.finish(memory, signals);
    }

    /// Raises the interrupt for completed requests, unless the driver has suppressed it.
    #[inline]
    pub fn finish(&mut self, memory: &GuestMemory, signals: &Signals) {
        match self.queue.should_interrupt(memory) {
            Ok(true) => signals.used(),
            Ok(false) => {}
            Err(error) => self.fail_queue(error, signals),
        }
    }
}

/// The MMIO registers in their reset state.
fn transport(shape: &Shape) -> Transport<1> {
    // The driver may accept any combination of the features.
    Transport::new(DeviceId::Block, shape.features(), |_| true)
}
