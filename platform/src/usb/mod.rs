//! USB for disks: an xHCI controller on PCIe, hubs, and the bulk-only transport.
//!
//! [`Usb::scan`] lists the attached disks, and [`Usb::open`] makes one of them a [`UsbDisk`]. No register is touched
//! before either is polled, and nothing blocks: whatever waits is an `async` task that its owner polls.
//!
//! In reading order:
//! - [`descriptor`] and [`scsi`] parse what devices send.
//! - `xhci` drives the controller.
//! - `hub` resets ports, and `enumerate` sets up the device on one.
//! - `transport` runs a SCSI command, and `probe` asks a disk what it is.
//! - `topology` is the scan. [`crate::disk::usb`] serves requests.

pub mod descriptor;
mod enumerate;
mod error;
mod hub;
mod info;
mod probe;
pub mod scsi;
mod topology;
pub(crate) mod transport;
pub(crate) mod xhci;

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::future::poll_fn;
use core::pin::{Pin, pin};
use core::task::{Context, Poll, Waker};

use spin::mutex::SpinMutex;

use crate::disk::usb::UsbDisk;
use crate::dma::Page;
use crate::pci::{Board, Hooks};
use crate::tree::PciHost;
pub use error::Error;
pub use info::{DiskId, DiskInfo, MAX_SERIAL_BYTES, Port, Speed};
pub(crate) use topology::Claim;
use topology::Topology;
pub use transport::{COMMAND_TIMEOUT_US, FLUSH_TIMEOUT_US};

/// The most attached devices, hubs included.
pub const MAX_DEVICES: u8 = 16;
/// The memory for that many devices, a VL805's scratchpads, and four open disks. The controller has to reach it.
pub const PAGES: usize = 256;

/// Work that is polled without ever being woken.
pub(crate) type Task<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Polls a task that nothing wakes.
#[inline(always)]
pub fn poll_task<F: Future + ?Sized>(task: &mut Pin<Box<F>>) -> Poll<F::Output> {
    task.as_mut().poll(&mut Context::from_waker(Waker::noop()))
}

/// How a disk is opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// Decides between disks with the same ID.
    pub port: Option<Port>,
    /// Allows discards. Some bridges that advertise UNMAP corrupt their disk with it.
    pub unmap: bool,
}

/// A board's USB. Its clones share it.
pub struct Usb<B: Board = Hooks>(Arc<SpinMutex<Scanner<B>>>);

type Listing = Result<Vec<DiskInfo>, Error>;

struct Scanner<B: Board> {
    /// A running scan has it, so no disk is claimed while it is being probed.
    topology: Option<Box<Topology<B>>>,
    running: Option<Task<(Box<Topology<B>>, Listing)>>,
    /// How many scans have finished, and what the last one has found.
    finished: u64,
    listing: Listing,
}

impl<B: Board> Clone for Usb<B> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<B: Board> Usb<B> {
    /// The first xHCI controller behind `host`, with [`PAGES`] of memory.
    pub fn new(board: B, host: PciHost, pages: &'static mut [Page]) -> Self {
        Self(Arc::new(SpinMutex::new(Scanner {
            topology: Some(Box::new(Topology::new(board, host, pages))),
            running: None,
            finished: 0,
            listing: Ok(Vec::new()),
        })))
    }

    /// Lists the disks that are attached now, without disturbing those in use. It starts the controller if that has not
    /// run yet or has failed. A disk may take seconds to appear after that.
    pub fn scan(&self) -> Scan<B> {
        let scanner = self.0.lock();
        Scan {
            usb: self.clone(),
            // A scan that is running may have passed a port long ago.
            number: scanner.finished + 1 + u64::from(scanner.running.is_some()),
        }
    }

    /// The disk with this ID. It is disconnected until [`reconnect`](crate::disk::Disk::reconnect) has found it.
    pub fn open(&self, id: DiskId, options: Options) -> UsbDisk<B> {
        UsbDisk::new(self.clone(), id, options)
    }

    /// Claims a disk that the last scan has found. If a scan is running, this advances it.
    pub(crate) fn claim(
        &self,
        id: &DiskId,
        port: Option<Port>,
        knows_of_twin: bool,
    ) -> Poll<Result<Claim<B::Host>, Error>> {
        let mut scanner = self.0.lock();
        scanner.advance();
        let topology = scanner.topology.as_mut();
        topology.map_or(Poll::Pending, |it| {
            Poll::Ready(it.claim(id, port, knows_of_twin))
        })
    }
}

/// A request for the list of disks. It may be dropped at any time.
pub struct Scan<B: Board = Hooks> {
    usb: Usb<B>,
    number: u64,
}

impl<B: Board> Scan<B> {
    /// Takes a short step. Call it every millisecond or so.
    ///
    /// # Errors
    /// PCIe or the controller has failed. A device's failure is in its [`DiskInfo`].
    pub fn poll(&mut self) -> Poll<Result<Vec<DiskInfo>, Error>> {
        let mut scanner = self.usb.0.lock();
        if scanner.finished < self.number {
            scanner.begin();
            scanner.advance();
        }
        match scanner.finished < self.number {
            true => Poll::Pending,
            false => Poll::Ready(scanner.listing.clone()),
        }
    }
}

impl<B: Board> Scanner<B> {
    /// Begins a scan unless one is running. Not inlined, since the task passes over the stack.
    #[inline(never)]
    fn begin(&mut self) {
        if let Some(mut topology) = self.topology.take() {
            self.running = Some(Box::pin(async move {
                let listing = scan(&mut topology).await.map(|()| topology.list());
                (topology, listing)
            }));
        }
    }

    fn advance(&mut self) {
        if let Some(Poll::Ready((topology, listing))) = self.running.as_mut().map(poll_task) {
            (self.topology, self.running, self.listing) = (Some(topology), None, listing);
            self.finished += 1;
        }
    }
}

async fn scan(topology: &mut Topology<impl Board>) -> Result<(), Error> {
    let root = topology.start().await?;
    let mut scanning = pin!(topology.scan(&root));
    poll_fn(|context| {
        let mut outcome = Poll::Pending;
        root.controller.drive(|| {
            if outcome.is_pending() {
                outcome = scanning.as_mut().poll(context);
            }
            false
        });
        outcome
    })
    .await
}
