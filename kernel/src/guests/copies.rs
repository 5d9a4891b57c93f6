//! The slots at the two ends of a migration, a save or a stream of checkpoints.
//!
//! A stream pins the slot that it reads ([`Guests::begin_copy`]) or fills ([`Guests::create_for_arrival`]). A pinned
//! guest can still be destroyed, but its memory is not freed until the stream has noticed
//! ([`Guests::is_being_copied`]) and unpinned it.
//!
//! When the cluster has handed the guest over, the source calls [`Guests::depart`] and the destination
//! [`Guests::arrive`]. A failover to a standby is an `arrive` without a `depart`.

use core::fmt;
use core::sync::atomic::Ordering;

use el2_hyp::psci::VcpuPower;
use el2_hyp::record::intake::GuestState;

use super::host::GuestHost;
use super::lifecycle::{GuestEvent, Stage};
use super::silence::SilenceDetector;
use super::slot::GuestSlot;
use super::table::Guests;
use crate::warn;

/// Why a guest cannot be copied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyError {
    /// It is not running.
    NotRunning,
    /// It is frozen.
    Frozen,
    /// Another stream is copying it, and the dirty log serves only one.
    Copied,
    /// It uses a volume that exists only on this board.
    Pinned,
}

impl fmt::Display for CopyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NotRunning => "it does not run",
            Self::Frozen => "it is frozen: resume it first",
            Self::Copied => "it is already being migrated, saved or protected",
            Self::Pinned => "a local volume pins it to this board",
        })
    }
}

impl Guests {
    /// Pins a running guest for a stream that reads it, until [`end_copy`](Self::end_copy).
    pub fn begin_copy(&self, host: &impl GuestHost, id: usize) -> Result<(), CopyError> {
        if host.has_local_volume(id) {
            return Err(CopyError::Pinned);
        }
        self.begin_copy_with_volumes(id)
    }

    /// Like [`begin_copy`](Self::begin_copy), for a caller that copies the guest's local volumes, too.
    pub fn begin_copy_with_volumes(&self, id: usize) -> Result<(), CopyError> {
        let mut lifecycle = self.lifecycles[id].lock();
        let slot = self.find(id).ok_or(CopyError::NotRunning)?;
        if lifecycle.is_being_copied {
            return Err(CopyError::Copied);
        }
        if lifecycle.holds.frozen {
            return Err(CopyError::Frozen);
        }
        if lifecycle.is_doomed || !lifecycle.is_running() || slot.guest.is_stopping() {
            return Err(CopyError::NotRunning);
        }
        lifecycle.is_being_copied = true;
        Ok(())
    }

    /// Returns a pinned guest, or `None` if it has stopped or was destroyed, in which case its stream must end.
    pub(crate) fn being_copied(&self, id: usize) -> Option<&'static GuestSlot> {
        let lifecycle = self.lifecycles[id].lock();
        let is_live =
            matches!(lifecycle.stage, Stage::Running | Stage::Arriving) && !lifecycle.is_doomed;
        self.find(id)
            .filter(|slot| lifecycle.is_being_copied && is_live && !slot.guest.is_stopping())
    }

    /// Whether a guest is pinned, and has neither stopped nor been destroyed.
    pub fn is_being_copied(&self, id: usize) -> bool {
        self.being_copied(id).is_some()
    }

    /// Unpins a guest. If it was destroyed in the meantime, its teardown proceeds.
    pub fn end_copy(&self, id: usize) {
        let mut lifecycle = self.lifecycles[id].lock();
        lifecycle.is_being_copied = false;
        if matches!(lifecycle.stage, Stage::Teardown(_)) {
            self.request_poll(id);
        }
    }

    /// Destroys the stopped source of a migration. Its NICs leave the switch at once, so that frames for the guest go
    /// to the destination.
    pub fn depart(&self, host: &impl GuestHost, id: usize) {
        if let Some(slot) = self.find(id) {
            slot.resources.detach_ports(host);
        }
        self.lifecycles[id].lock().has_departed = true;
        self.destroy(host, id);
    }

    /// Resumes a guest in the slot that has received its RAM, unless that slot was destroyed in the meantime. `state`
    /// holds its vCPUs and devices. The caller opens the gate.
    ///
    /// # Panics
    /// If `state` does not [match the slot](el2_hyp::guest::Guest::can_adopt).
    pub fn arrive(&self, host: &impl GuestHost, id: usize, state: GuestState) {
        let lifecycle = &mut *self.lifecycles[id].lock();
        lifecycle.is_being_copied = false;
        let Some(slot) = self.find(id) else { return };
        if lifecycle.is_doomed || !matches!(lifecycle.stage, Stage::Arriving) {
            return self.request_poll(id);
        }
        let guest = &slot.guest;
        if slot.resources.connect_ports(host, &slot.source).is_err() {
            warn!(
                "guest {}: the address of one of its NICs is already in use on this board",
                guest.name
            );
        }
        slot.resources.adopt_stations(host, &state);
        guest.adopt(state);
        slot.publish_generation();
        slot.starts.fetch_add(1, Ordering::Relaxed);
        lifecycle.stage = Stage::Running;
        // What the guest printed on other boards counts as a sign of life.
        lifecycle.silence = SilenceDetector::start(0);
        lifecycle.lost_time.note_arrival();
        for vcpu in (0..guest.vcpus().len()).filter(|vcpu| guest.power(*vcpu) != VcpuPower::Off) {
            host.turn_on(id, vcpu);
        }
        guest.announce(host);
        self.emit(lifecycle, GuestEvent::Started);
        self.start_announcing(id, lifecycle);
    }

    /// Frees a slot whose guest will not arrive.
    pub fn arrival_failed(&self, id: usize) {
        let lifecycle = &mut *self.lifecycles[id].lock();
        lifecycle.is_being_copied = false;
        match lifecycle.stage {
            Stage::Free => {}
            Stage::Teardown(_) => self.request_poll(id),
            _ => {
                lifecycle.is_doomed = true;
                self.tear_down_if_doomed(id, lifecycle);
            }
        }
    }
}
