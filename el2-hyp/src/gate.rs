//! The output gate: a guest's output needs a [`Permit`] from the board's lease, and a [`Cleared`] from its standby.
//!
//! **Leases.** At most one board's copy of a guest may affect the outside world at any time. So that no output path can
//! forget the check, each takes a value that only the [`Authority`] can create:
//!
//! ```compile_fail,E0451
//! use el2_hyp::gate::{Permit, Ticks};
//! let forged = Permit { until: Ticks(u64::MAX), epoch: 0 };
//! ```
//!
//! Guest frames reach the wire only through [`Uplink::send`](crate::switch::Uplink::send), which owns the NIC's
//! transmit side and compares the permit's expiry with the current time. That time must be read after the decision to
//! send, and nothing may delay the doorbell after the check. EL2 runs with interrupts masked, so the core cannot be
//! preempted in between.
//!
//! Leases are renewed on one core and guests send on others, so each guest has a [`Gate`] between them. The lease
//! holder opens it until a deadline, and senders take the current permit from it. Opening it needs the authority too:
//!
//! ```compile_fail,E0061
//! use el2_hyp::gate::{Gate, Ticks};
//! Gate::shut().open(Ticks::NEVER, 0);
//! ```
//!
//! **Checkpoints.** A protected guest's output must not leave before its standby has the checkpoint that produced it,
//! or a failover would undo something that others have seen. So forwarding a frame, showing a console byte and writing
//! to a replicated volume each take a [`Cleared`]. Only the gate creates one: for output from before an acknowledged
//! checkpoint, or for a guest whose output is not held.
//!
//! ```compile_fail,E0423
//! use el2_hyp::gate::Cleared;
//! let forged = Cleared(());
//! ```

use core::ops::AddAssign;
use core::sync::atomic::{AtomicU64, Ordering};

/// A value of the board's physical counter, or a duration in the same unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticks(pub u64);

impl Ticks {
    /// A deadline that is never reached.
    pub const NEVER: Self = Self(u64::MAX);

    /// The time `distance` later, saturating at [`NEVER`](Self::NEVER).
    pub const fn after(self, distance: Self) -> Self {
        Self(self.0.saturating_add(distance.0))
    }

    /// The time elapsed since `earlier`, or zero if that is in the future.
    pub const fn since(self, earlier: Self) -> Self {
        Self(self.0.saturating_sub(earlier.0))
    }
}

impl AddAssign for Ticks {
    #[inline]
    fn add_assign(&mut self, distance: Self) {
        *self = self.after(distance);
    }
}

/// Proof that this board owns a guest until a deadline, in an ownership epoch. It originates from an [`Authority`].
#[derive(Debug)]
pub struct Permit {
    until: Ticks,
    epoch: u64,
}

impl Permit {
    /// True if `now` is before the deadline.
    #[inline]
    pub fn covers(&self, now: Ticks) -> bool {
        now < self.until
    }

    /// The ownership epoch for which the permit was issued.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }
}

/// The capability to issue permits. The kernel gives it only to the code that tracks the board's lease.
#[derive(Debug)]
pub struct Authority(());

impl Authority {
    /// The board's authority.
    #[expect(
        clippy::new_without_default,
        reason = "an authority is appointed, not defaulted"
    )]
    pub const fn new() -> Self {
        Self(())
    }

    /// A permit that never expires, in epoch 0. It is for a board without a cluster, whose guests exist nowhere else.
    pub const fn always(&self) -> Permit {
        self.until(Ticks::NEVER, 0)
    }

    /// A permit until a lease ends.
    pub const fn until(&self, until: Ticks, epoch: u64) -> Permit {
        Permit { until, epoch }
    }
}

/// Proof that output may be released: the standby, if any, has the checkpoint that produced it. Only a [`Gate`] creates
/// one.
#[derive(Debug)]
pub struct Cleared(());

/// The lease deadline and the checkpoint numbers that govern one guest's output. All cores read it without a lock.
#[derive(Debug)]
pub struct Gate {
    /// The lease's deadline in ticks, or zero while the gate is shut.
    until: AtomicU64,
    epoch: AtomicU64,
    /// The checkpoint that new output waits for, or zero if output is not held. Numbers are never reused.
    awaited: AtomicU64,
    /// The latest checkpoint that the standby has acknowledged.
    acknowledged: AtomicU64,
}

impl Gate {
    /// A gate that is shut.
    pub const fn shut() -> Self {
        Self {
            until: AtomicU64::new(0),
            epoch: AtomicU64::new(0),
            awaited: AtomicU64::new(0),
            acknowledged: AtomicU64::new(0),
        }
    }

    /// Assigns a number to the checkpoint for which the guest is paused. Later output waits for the next one.
    pub fn checkpoint(&self) -> u64 {
        let number = self
            .awaited()
            .max(self.acknowledged.load(Ordering::Acquire) + 1);
        self.awaited.store(number + 1, Ordering::Release);
        number
    }

    /// Releases the output from before `checkpoint`. Either the standby has acknowledged it, or the cluster has dropped
    /// the standby, so the guest will never resume from an earlier state.
    pub fn note_acknowledged(&self, checkpoint: u64) {
        self.acknowledged.fetch_max(checkpoint, Ordering::AcqRel);
    }

    /// Lets new output pass at once. The guest must have no standby, and all held output must have left.
    pub fn stop_holding(&self) {
        self.awaited.store(0, Ordering::Release);
    }

    /// The checkpoint that new output has to wait for. It is zero, which counts as acknowledged, if output is not held.
    #[inline]
    pub fn awaited(&self) -> u64 {
        self.awaited.load(Ordering::Acquire)
    }

    /// Clears new output, unless it has to be held.
    #[inline]
    pub fn clear(&self) -> Option<Cleared> {
        (self.awaited() == 0).then_some(Cleared(()))
    }

    /// Clears the output from before `checkpoint`, if that is acknowledged.
    pub fn clearance_for(&self, checkpoint: u64) -> Option<Cleared> {
        (self.acknowledged.load(Ordering::Acquire) >= checkpoint).then_some(Cleared(()))
    }

    /// Opens the gate until the deadline `until` (exclusive), or shuts it if that is zero. Only one core may call this
    /// at a time.
    ///
    /// A core may still use a permit that it took just before. A shortened deadline therefore takes full effect only
    /// when all cores have finished their current batch.
    pub fn open(&self, _: &Authority, until: Ticks, epoch: u64) {
        if self.epoch.load(Ordering::Relaxed) != epoch {
            // No reader may see the new deadline with the old epoch.
            self.until.store(0, Ordering::SeqCst);
            self.epoch.store(epoch, Ordering::SeqCst);
        }
        self.until.store(until.0, Ordering::Release);
    }

    /// Shuts the gate. That is always safe, so it needs no authority.
    pub fn close(&self) {
        self.until.store(0, Ordering::Release);
    }

    /// The current permit, which may have expired.
    #[inline]
    pub fn permit(&self) -> Permit {
        loop {
            let until = self.until.load(Ordering::Acquire);
            let epoch = self.epoch.load(Ordering::Acquire);
            if self.until.load(Ordering::Relaxed) == until {
                return Permit {
                    until: Ticks(until),
                    epoch,
                };
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_permit_ends_with_its_lease() {
        let authority = Authority::new();
        let permit = authority.until(Ticks(100), 7);
        assert!(permit.covers(Ticks(0)) && permit.covers(Ticks(99)));
        assert!(!permit.covers(Ticks(100)) && !permit.covers(Ticks::NEVER));
        assert_eq!(permit.epoch(), 7);
        assert!(authority.always().covers(Ticks(u64::MAX - 1)));
    }

    #[test]
    fn a_gate_is_as_open_as_was_last_said() {
        let authority = Authority::new();
        let gate = Gate::shut();
        assert!(!gate.permit().covers(Ticks(0)));
        gate.open(&authority, Ticks(100), 3);
        assert!(gate.permit().covers(Ticks(99)) && !gate.permit().covers(Ticks(100)));
        assert_eq!(gate.permit().epoch(), 3);
        gate.open(&authority, Ticks(150), 3);
        assert!(gate.permit().covers(Ticks(149)));
        gate.close();
        assert!(!gate.permit().covers(Ticks(0)));
        gate.open(&authority, Ticks::NEVER, 4);
        assert!(gate.permit().covers(Ticks(u64::MAX - 1)));
        assert_eq!(gate.permit().epoch(), 4);
        gate.open(&authority, Ticks(0), 5);
        assert!(!gate.permit().covers(Ticks(0)));
    }

    /// A reader never sees a deadline together with the wrong epoch.
    #[test]
    fn end_and_epoch_belong_together() {
        static GATE: Gate = Gate::shut();
        const EPOCHS: u64 = 20_000;
        let writer = std::thread::spawn(|| {
            let authority = Authority::new();
            for epoch in 1..=EPOCHS {
                GATE.open(&authority, Ticks(epoch * 10), epoch);
                GATE.open(&authority, Ticks(epoch * 10 + 5), epoch);
            }
        });
        let mut last = 0;
        while last < EPOCHS {
            let permit = GATE.permit();
            if permit.until == Ticks(0) {
                continue;
            }
            assert_eq!(permit.until.0 / 10, permit.epoch());
            assert!(permit.epoch() >= last, "time goes on");
            last = permit.epoch();
        }
        writer.join().unwrap();
    }

    #[test]
    fn what_is_sent_waits_for_the_checkpoint_behind_it() {
        let gate = Gate::shut();
        assert!(gate.clear().is_some());
        let first = gate.checkpoint();
        let sent = gate.awaited();
        gate.note_acknowledged(first);
        assert!(gate.clear().is_none() && gate.clearance_for(sent).is_none());
        gate.note_acknowledged(gate.checkpoint());
        assert!(gate.clear().is_none() && gate.clearance_for(sent).is_some());
        gate.stop_holding();
        assert!(gate.clear().is_some());
        // With a new standby, released output stays released and new output is held.
        gate.note_acknowledged(gate.checkpoint());
        assert!(gate.clearance_for(sent).is_some() && gate.clearance_for(gate.awaited()).is_none());
    }

    #[test]
    fn time_saturates() {
        assert_eq!(Ticks(5).since(Ticks(7)), Ticks(0));
        assert_eq!(Ticks(7).since(Ticks(5)), Ticks(2));
        assert_eq!(Ticks(7).after(Ticks::NEVER), Ticks::NEVER);
    }
}
