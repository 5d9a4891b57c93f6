//! Booting a guest. Any core may load it, in short steps between its other work, and several cores load several
//! guests in parallel.

use core::sync::atomic::Ordering;

use el2_hyp::guest::Stop;

use super::host::GuestHost;
use super::lifecycle::{GuestEvent, Lifecycle, Stage};
use super::loader::{EntryPoint, LoadError, Loader};
use super::silence::SilenceDetector;
use super::slot::GuestSlot;
use super::table::Guests;
use crate::{cores, info, warn};

impl Guests {
    /// Boots a guest that is new or has stopped, and does nothing in any other stage. The outcome is
    /// [`GuestEvent::Started`] or [`GuestEvent::Failed`].
    pub fn start(&self, id: usize) {
        let mut lifecycle = self.lifecycles[id].lock();
        if matches!(lifecycle.stage, Stage::Created | Stage::Stopped) && !lifecycle.is_doomed {
            lifecycle.stage = Stage::Waiting;
            self.to_load.fetch_or(1 << id, Ordering::SeqCst);
            cores::reschedule_all();
        }
    }

    /// Whether a guest waits for a core to load it.
    #[inline]
    pub fn has_load_job(&self) -> bool {
        // SeqCst: this must not be read before the core has cleared the reschedule flag that announced the job.
        self.to_load.load(Ordering::SeqCst) != 0
    }

    /// Claims a waiting guest for this core.
    pub fn take_load_job(&self) -> Option<LoadJob> {
        loop {
            let waiting = self.to_load.load(Ordering::SeqCst);
            if waiting == 0 {
                return None;
            }
            let id = waiting.trailing_zeros() as usize;
            self.to_load.fetch_and(!(1 << id), Ordering::SeqCst);
            let mut lifecycle = self.lifecycles[id].lock();
            // Another core may have been quicker, or the guest may have been destroyed.
            if let (Stage::Waiting, Some(slot)) = (&lifecycle.stage, self.find(id)) {
                lifecycle.stage = Stage::Loading;
                return Some(LoadJob { slot, loader: None });
            }
        }
    }

    fn power_on(
        &self,
        host: &impl GuestHost,
        slot: &GuestSlot,
        lifecycle: &mut Lifecycle,
        entry: EntryPoint,
    ) {
        let guest = &slot.guest;
        let starts = match slot.starts.fetch_add(1, Ordering::Relaxed) {
            0 => "starts",
            _ => "starts again",
        };
        guest.reset(entry.pc, entry.device_tree.0);
        lifecycle.stage = Stage::Running;
        lifecycle.silence = SilenceDetector::start(host.console_position(guest.id));
        lifecycle
            .lost_time
            .note_boot(slot.source().guest.is_container());
        info!(
            "guest {} {starts}: {} vCPUs, {} MiB",
            guest.name,
            guest.vcpus().len(),
            guest.memory.size() >> 20
        );
        host.turn_on(guest.id, 0);
        self.emit(lifecycle, GuestEvent::Started);
        self.start_announcing(guest.id, lifecycle);
    }
}

/// A core's claim on a guest that it loads. The guest is not torn down while the claim exists.
pub struct LoadJob {
    slot: &'static GuestSlot,
    /// `None` until the devices have been reset.
    loader: Option<Loader>,
}

impl LoadJob {
    /// Takes one step. Returns the job if more remain.
    pub fn poll(mut self, host: &impl GuestHost) -> Option<Self> {
        let (guests, slot) = (host.guests(), self.slot);
        let progress = self.step(guests);
        let lifecycle = &mut *guests.lifecycles[slot.guest.id].lock();
        match progress {
            _ if lifecycle.is_doomed => guests.mark_stopped(slot, lifecycle, Stop::Ended),
            Ok(None) => return Some(self),
            Ok(Some(entry)) => guests.power_on(host, slot, lifecycle, entry),
            Err(error) => {
                warn!("guest {} does not start: {error}", slot.guest.name);
                lifecycle.stage = Stage::Stopped;
                guests.emit(lifecycle, GuestEvent::Failed(error));
            }
        }
        None
    }

    fn step(&mut self, guests: &Guests) -> Result<Option<EntryPoint>, LoadError> {
        if let Some(loader) = &mut self.loader {
            return loader.step(self.slot);
        }
        // A disk read from before the reboot could still overwrite the new kernel.
        if self.slot.guest.in_flight() > 0 {
            cores::relax();
        } else {
            self.slot.guest.reset_devices();
            self.loader = Some(Loader::new(self.slot, guests.hardware().timer_errata)?);
        }
        Ok(None)
    }
}
