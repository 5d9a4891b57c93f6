//! The board's [`kernel::net::Network`] on its physical NICs.

pub use kernel::net::Addresses;
use kernel::net::FrameQueues;
use platform::nic::any::AnyNic;
use spin::Once;

use crate::devices::OpenedNic;

pub type Network = kernel::net::Network<AnyNic>;

pub static NETWORK: Once<Network> = Once::new();
static QUEUES: FrameQueues = FrameQueues::new();

/// The network; `None` early in the boot.
#[inline]
pub fn network() -> Option<&'static Network> {
    NETWORK.get()
}

/// Builds the network on the NICs that were found.
pub fn initialise(nic: Option<OpenedNic>, link_nic: Option<OpenedNic>, addresses: Addresses) {
    let parts = |opened: OpenedNic| opened.device;
    NETWORK.call_once(|| Network::new(nic.map(parts), link_nic.map(parts), addresses, &QUEUES));
}
