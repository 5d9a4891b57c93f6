//! A hook for measuring what compression would gain in a migration. Ordinary images leave that code out.

use crate::guests::CopyError;
use crate::stream::StreamHost;
use crate::warn;

/// A running measurement of one guest.
pub trait CompressionProbe: Sized {
    /// Queues a measurement of the guest in `slot`.
    fn start(host: &impl StreamHost, slot: usize) -> Result<(), CopyError>;
    /// Whether a measurement needs a core.
    fn is_waiting() -> bool;
    /// Claims the waiting measurement for this core.
    fn take() -> Option<Self>;
    /// Takes one step. Returns the measurement if more remain.
    fn step(self, host: &impl StreamHost) -> Option<Self>;
}

/// The probe of an image that has none.
pub enum NoProbe {}

impl CompressionProbe for NoProbe {
    fn start(_: &impl StreamHost, _: usize) -> Result<(), CopyError> {
        warn!("only the image from `scripts/build packing` measures that");
        Ok(())
    }

    fn is_waiting() -> bool {
        false
    }

    fn take() -> Option<Self> {
        None
    }

    fn step(self, _: &impl StreamHost) -> Option<Self> {
        match self {}
    }
}
