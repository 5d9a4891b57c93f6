//! The USB disks, and polled requests to one that is not the board's.

use alloc::boxed::Box;
use alloc::rc::Rc;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use core::future::poll_fn;

use el2_hyp::volume::{SECTOR_BYTES, Sector};
use platform::disk::Operation;

use super::{Fallible, NO_MEMORY, Task, yield_now};
use crate::disk::{BlockingIo, BootError, DiskDriver, DiskHooks, DmaBuffer, HANG_TIMEOUT_US};
use crate::time;

/// The longest request.
pub(super) const BUFFER_BYTES: usize = 1 << 20;
const FAILED: &str =
    "the USB disk has failed or was unplugged: check its cable and its power, and try again";

/// A board's USB ports. No hardware is touched before the first scan.
pub trait UsbPorts<D> {
    /// Lists the disks that are connected now, or says why USB does not work.
    fn scan(&self) -> Task<Result<Vec<UsbDevice<D>>, String>>;
}

/// A connected USB disk.
pub struct UsbDevice<D> {
    /// `usb` and its port.
    pub name: String,
    /// Its vendor and product.
    pub model: String,
    /// Its serial number, which may be empty.
    pub serial: String,
    /// Its capacity.
    pub bytes: u64,
    /// True while a driver has it.
    pub is_open: bool,
    /// Why it cannot be used.
    pub error: Option<String>,
    /// Makes a driver that has yet to [connect](platform::disk::Disk::reconnect), with or without discards.
    pub driver: Box<dyn Fn(bool) -> Box<D>>,
}

pub(super) async fn connect<D: DiskDriver>(
    device: Rc<UsbDevice<D>>,
    discard: bool,
) -> Fallible<Box<D>> {
    if let Some(error) = &device.error {
        return Err(error.clone());
    }
    let mut driver = (device.driver)(discard);
    match poll_fn(|_| driver.reconnect()).await {
        true => Ok(driver),
        false => Err(driver
            .connection_error()
            .map_or_else(|| FAILED.into(), |it| it.to_string())),
    }
}

/// A buffer that is freed when it is dropped, unless a disk may still use it.
pub(super) struct Buffer {
    memory: Option<DmaBuffer>,
    pub is_lent: bool,
}

impl Buffer {
    pub fn new(bytes: usize) -> Fallible<Self> {
        let memory = DmaBuffer::new(bytes as u32).ok_or(NO_MEMORY)?;
        Ok(Self {
            memory: Some(memory),
            is_lent: false,
        })
    }

    pub fn memory(&mut self) -> &mut DmaBuffer {
        self.memory.as_mut().expect("only `drop` takes it")
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        if let Some(memory) = self.memory.take().filter(|_| !self.is_lent) {
            memory.free();
        }
    }
}

/// A disk that takes one request at a time, through a buffer of its own. It must be dropped after an error.
pub(super) struct SpareDisk<D> {
    driver: Box<D>,
    buffer: Buffer,
    hooks: DiskHooks,
}

impl<D: DiskDriver> SpareDisk<D> {
    pub async fn open(device: Rc<UsbDevice<D>>, hooks: DiskHooks) -> Fallible<Self> {
        Ok(Self {
            driver: connect(device, false).await?,
            buffer: Buffer::new(BUFFER_BYTES)?,
            hooks,
        })
    }

    pub fn bytes(&self) -> u64 {
        self.driver.sectors().0 * SECTOR_BYTES
    }

    pub fn is_read_only(&self) -> bool {
        self.driver.is_read_only()
    }

    pub fn blocking(&mut self) -> BlockingIo<'_, D> {
        BlockingIo::new(&mut self.driver, self.hooks)
    }

    /// The start of the buffer, which [`write`](Self::write) takes its bytes from.
    pub fn data(&mut self, length: usize) -> &mut [u8] {
        self.buffer.memory().bytes(length)
    }

    pub async fn read(&mut self, offset: u64, length: usize) -> Fallible<&[u8]> {
        self.transfer(Operation::Read, offset, length).await?;
        Ok(self.data(length))
    }

    pub fn write(&mut self, offset: u64, length: usize) -> impl Future<Output = Fallible> {
        self.transfer(Operation::Write, offset, length)
    }

    async fn transfer(&mut self, operation: Operation, offset: u64, length: usize) -> Fallible {
        let mut io = BlockingIo::new(&mut *self.driver, self.hooks);
        io.start(
            operation,
            Sector(offset / SECTOR_BYTES),
            self.buffer.memory(),
            length,
        )
        .map_err(|_| FAILED)?;
        self.buffer.is_lent = true;
        let deadline = time::after_us(HANG_TIMEOUT_US);
        loop {
            yield_now().await;
            let polled = io.poll(deadline);
            // A fault ends the transfer, and a timeout does not.
            self.buffer.is_lent = !matches!(polled, Err(BootError::Broken));
            if let Some(result) = polled.map_err(|_| FAILED)? {
                self.buffer.is_lent = false;
                return result.map_err(|_| FAILED.into());
            }
        }
    }
}
