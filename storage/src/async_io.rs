//! The disk while a pool is opened. Opening is `async` so that a running board can do it between its other duties.

use core::future::{Future, poll_fn};
use core::pin::Pin;
use core::task::{Context, Poll, Waker};

use crate::io::{Device, DiskError};
use crate::layout::SECTOR_BYTES;

/// A [`Device`] that does not block. A request is repeated with the same arguments until it is ready, and only one is
/// made at a time. Nothing is woken: whoever polls the future knows when the disk has answered.
pub trait AsyncDevice {
    /// The space that is available to the pool, in bytes.
    fn bytes(&self) -> u64;
    /// False if a write is durable as soon as it has completed.
    fn has_write_cache(&self) -> bool;
    /// Fills `buffer` from `offset`. It has at most [`MAX_OPENING_BYTES`].
    fn poll_read(&mut self, offset: u64, buffer: &mut [u8]) -> Poll<Result<(), DiskError>>;
    /// Writes `data`, which is no longer either, at `offset`.
    fn poll_write(&mut self, offset: u64, data: &[u8]) -> Poll<Result<(), DiskError>>;
    /// Makes all earlier writes durable.
    fn poll_flush(&mut self) -> Poll<Result<(), DiskError>>;
}

/// The longest request to an [`AsyncDevice`].
pub const MAX_OPENING_BYTES: usize = crate::layout::SUPERBLOCK_BYTES;
const _: () = assert!(crate::journal::RUN_SECTORS as usize * SECTOR_BYTES <= MAX_OPENING_BYTES);

impl dyn AsyncDevice + '_ {
    pub(crate) fn write(
        &mut self,
        offset: u64,
        data: &[u8],
    ) -> impl Future<Output = Result<(), DiskError>> {
        poll_fn(move |_| self.poll_write(offset, data))
    }

    pub(crate) fn flush(&mut self) -> impl Future<Output = Result<(), DiskError>> {
        poll_fn(move |_| self.poll_flush())
    }

    /// Reads up to 64 sectors, one by one if they fail together. Returns a bit for each unreadable one, which is
    /// zeroed.
    pub(crate) async fn read_salvaging(&mut self, offset: u64, buffer: &mut [u8]) -> u64 {
        let mut unreadable = 0;
        if poll_fn(|_| self.poll_read(offset, buffer)).await.is_err() {
            for (at, sector) in buffer.chunks_mut(SECTOR_BYTES).enumerate() {
                let offset = offset + (at * SECTOR_BYTES) as u64;
                if poll_fn(|_| self.poll_read(offset, sector)).await.is_err() {
                    sector.fill(0);
                    unreadable |= 1 << at;
                }
            }
        }
        unreadable
    }
}

/// A blocking device, whose requests are always ready.
pub struct Blocking<'a>(pub &'a mut dyn Device);

impl AsyncDevice for Blocking<'_> {
    fn bytes(&self) -> u64 {
        self.0.bytes()
    }

    fn has_write_cache(&self) -> bool {
        self.0.has_write_cache()
    }

    fn poll_read(&mut self, offset: u64, buffer: &mut [u8]) -> Poll<Result<(), DiskError>> {
        Poll::Ready(self.0.read(offset, buffer))
    }

    fn poll_write(&mut self, offset: u64, data: &[u8]) -> Poll<Result<(), DiskError>> {
        Poll::Ready(self.0.write(offset, data))
    }

    fn poll_flush(&mut self) -> Poll<Result<(), DiskError>> {
        Poll::Ready(self.0.flush())
    }
}

/// Runs a future whose device is [`Blocking`].
pub fn run_blocking<T>(future: Pin<&mut impl Future<Output = T>>) -> T {
    match future.poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result,
        Poll::Pending => unreachable!("a blocking device is always ready"),
    }
}
