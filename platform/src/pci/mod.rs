//! PCI Express: starts a host bridge, finds a function by its class, and gives it registers, DMA and an interrupt.
//!
//! Whatever has to wait is `async`, and never wakes its task: poll it every millisecond or so.
//!
//! In reading order: `root` is the configuration space, `brcmstb` starts the controller of a Raspberry Pi 4, `search`
//! walks the bridges, and `function` is what a driver gets.
//!
//! Sources: PCI Express Base Specification 3.0, chapter 7; PCI-to-PCI Bridge Architecture Specification 1.2.

mod brcmstb;
mod function;
mod root;
mod search;

use core::fmt;
use core::future::poll_fn;
use core::task::Poll;

use crate::device::{BoardHost, Host};
use crate::tree::{Interrupt, Region};
pub(crate) use function::Function;

/// What the drivers of a host bridge and its devices need of the board, or of a model of it.
pub trait Board: Send + Sync + 'static {
    /// A block of registers.
    type Host: Host + Clone + Send + Sync + 'static;

    /// Makes registers accessible. It may be asked for the same ones again.
    fn map(&self, registers: Region, coherent: bool) -> Option<Self::Host>;

    /// Microseconds since some moment, as [`Host::now`] counts them.
    fn now(&self) -> u64;

    /// Lets a core take the device's interrupt.
    fn enable_interrupt(&self, interrupt: Interrupt);

    /// Asks a Raspberry Pi's firmware to load that of the VL805 at this ECAM offset, and returns whether it agreed. It
    /// sends one message, however often it is polled until it is ready.
    fn load_vl805_firmware(&self, address: u32) -> Poll<bool>;
}

/// The real [`Board`], as the functions of the same names.
#[derive(Clone, Copy)]
pub struct Hooks {
    /// See [`Board::map`].
    pub map: fn(Region, bool) -> Option<BoardHost>,
    /// See [`Board::now`].
    pub now: fn() -> u64,
    /// See [`Board::enable_interrupt`].
    pub enable_interrupt: fn(Interrupt),
    /// See [`Board::load_vl805_firmware`].
    pub load_vl805_firmware: fn(u32) -> Poll<bool>,
}

impl Board for Hooks {
    type Host = BoardHost;

    fn map(&self, registers: Region, coherent: bool) -> Option<BoardHost> {
        (self.map)(registers, coherent)
    }

    fn now(&self) -> u64 {
        (self.now)()
    }

    fn enable_interrupt(&self, interrupt: Interrupt) {
        (self.enable_interrupt)(interrupt);
    }

    fn load_vl805_firmware(&self, address: u32) -> Poll<bool> {
        (self.load_vl805_firmware)(address)
    }
}

/// Why a PCI function cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Error {
    /// The device tree has no usable host bridge.
    NoHost,
    /// The host bridge cannot have the registers or windows that the device tree gives it.
    Windows,
    /// The link did not come up, or has gone down.
    LinkDown,
    /// The function has no memory BAR 0, or its BARs do not fit in the window.
    Bars,
    /// The function has no interrupt pin, or the device tree does not route it.
    NoInterrupt,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoHost => "the device tree has no usable PCIe controller",
            Self::Windows => "the device tree gives the PCIe controller unusable addresses",
            Self::LinkDown => "the PCIe link is down. Check the power supply",
            Self::Bars => "the PCIe device's registers cannot be mapped",
            Self::NoInterrupt => "the PCIe device has no interrupt in the device tree",
        })
    }
}

impl core::error::Error for Error {}

/// Waits until `condition` holds, and returns false if it still does not after the timeout.
pub(crate) async fn wait_until(
    host: &impl Host,
    timeout_us: u64,
    mut condition: impl FnMut() -> bool,
) -> bool {
    let deadline = host.now() + timeout_us;
    poll_fn(|_| match (host.now() > deadline, condition()) {
        (false, false) => Poll::Pending,
        (_, holds) => Poll::Ready(holds),
    })
    .await
}

/// Lets at least this time pass.
pub(crate) async fn sleep(host: &impl Host, microseconds: u64) {
    wait_until(host, microseconds, || false).await;
}
