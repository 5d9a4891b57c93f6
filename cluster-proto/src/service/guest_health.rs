//! Guests that run, but are dead or seem so.
//!
//! This is not in the cluster state: a guest's board works it out from what the guest does, and so does the next board
//! after a migration. Tools ask for it, and other boards are told so that the balancer leaves such guests alone.

use heapless::Vec;

use crate::ids::GuestId;
use crate::limits::BOARD_GUESTS;
use crate::wire::codec::{choice, record};

choice! {
    /// What is wrong with a guest.
    Symptom {
        /// Its last console output is a kernel panic, and it has spun in its kernel since.
        KernelPanic = 0,
        /// Its last console output is a kernel panic, but it idles, so that may be an old log.
        PanicOutput = 1,
        /// Its firmware has printed an exception, and has spun since.
        FirmwareCrash = 2,
        /// It is in its firmware or boot loader, and does no I/O.
        FirmwareStall = 3,
        /// Its agent has stopped answering, and it does no I/O.
        AgentSilent = 4,
    }
}

impl Symptom {
    /// Whether the guest is dead for sure. The other symptoms can be those of a healthy guest.
    #[must_use]
    pub fn is_certain(self) -> bool {
        matches!(self, Self::KernelPanic | Self::FirmwareCrash)
    }
}

record! {
    /// A guest with a symptom.
    #[derive(Copy)]
    GuestHealth {
        /// The guest.
        guest: GuestId,
        /// What is wrong with it.
        symptom: Symptom,
    }
}

/// Those of a board.
pub type GuestHealthList = Vec<GuestHealth, BOARD_GUESTS>;

/// The most bytes of an encoded [`GuestHealthList`].
pub const MAX_BYTES: usize = 2 + BOARD_GUESTS * (2 + 1);
