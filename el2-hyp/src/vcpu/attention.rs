//! How one core gets the attention of a vCPU that another may be loading, running or parking.
//!
//! The order matters. The requester sets the flag and then looks where the vCPU is. A core that loads or parks the vCPU
//! sets the place and then looks at the flag. So at least one of them sees the other.

use core::sync::atomic::{AtomicBool, AtomicU8, Ordering};

use crate::addr::CACHE_LINE_BYTES;

/// Other cores write this, so it shares no cache line with the registers that every exit saves.
#[repr(align(128))]
pub(crate) struct Attention {
    /// Somebody has changed something that the vCPU must look at before it continues.
    is_requested: AtomicBool,
    /// The core on which it is loaded, plus one; zero while it is not.
    loaded_on: AtomicU8,
}

const _: () = assert!(align_of::<Attention>() == CACHE_LINE_BYTES);

impl Attention {
    pub const fn new() -> Self {
        Self {
            is_requested: AtomicBool::new(false),
            loaded_on: AtomicU8::new(0),
        }
    }

    /// Sets the flag. Returns the core to kick, if the vCPU is loaded on one.
    #[inline]
    pub fn request(&self) -> Option<u8> {
        self.is_requested.store(true, Ordering::SeqCst);
        self.loaded_on.load(Ordering::SeqCst).checked_sub(1)
    }

    /// Clears the flag, and returns whether it was set.
    #[inline]
    pub fn take(&self) -> bool {
        // The swap costs an exclusive pair; the load in front of it makes the common case cheap.
        self.is_requested() && self.is_requested.swap(false, Ordering::SeqCst)
    }

    #[inline]
    pub fn is_requested(&self) -> bool {
        self.is_requested.load(Ordering::SeqCst)
    }

    #[inline]
    pub fn set_loaded_on(&self, core: Option<u8>) {
        self.loaded_on
            .store(core.map_or(0, |core| core + 1), Ordering::SeqCst);
    }
}
