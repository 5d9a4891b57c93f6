//! The kernel of the guest that the self-test boots.

use el2_hyp::machine::UART_BASE;
use kernel::self_test::{GUEST_BATCH, GUEST_RESULTS};

const BATCHES: u64 = 16;
const BYTES: usize = 256;

core::arch::global_asm!(
    include_str!("test_guest.S"),
    BATCHES = const BATCHES,
    BATCH = const GUEST_BATCH,
    BYTES = const BYTES,
    RESULTS = const GUEST_RESULTS,
    UART = const UART_BASE,
);

// SAFETY: the assembly defines the symbol as read-only data, and pads it to this length.
unsafe extern "C" {
    pub safe static TEST_GUEST: [u8; BYTES];
}
