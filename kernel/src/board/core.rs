//! The handle by which code that runs on a core reaches the board.

use super::core_state::CoreState;
use super::parts::{Board, Platform};
use crate::cores::HOUSEKEEPING_CORE;

/// One core of a board. This is the `host` that is passed throughout the kernel: it implements all the host traits.
pub struct Core<P> {
    pub(super) platform: P,
}

impl<P: Platform> Core<P> {
    /// Must be used only on the core that `platform` belongs to.
    pub fn new(platform: P) -> Self {
        Self { platform }
    }

    #[inline(always)]
    pub(super) fn board(&self) -> &'static Board<P> {
        self.platform.board()
    }

    #[inline(always)]
    pub(super) fn state(&self) -> &CoreState {
        self.platform.state()
    }

    #[inline(always)]
    pub(super) fn is_housekeeper(&self) -> bool {
        usize::from(self.platform.core()) == HOUSEKEEPING_CORE
    }
}
