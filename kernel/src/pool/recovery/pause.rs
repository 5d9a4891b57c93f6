//! Ends the pause that follows a driver's fault: it finds the disk again, recognises it, and has its requests resumed.

use alloc::boxed::Box;
use core::future::poll_fn;
use core::task::Poll;

use storage::ReopenError;

use super::device::RecoveryDevice;
use super::{CHECK_US, RecoveryHost, STEP_US, Task, refuse};
use crate::alert;
use crate::disk::{BoardDisk, DiskDriver, HANG_TIMEOUT_US};
use crate::pool::BoardPool;
use crate::time::{self, AT_ONCE, Ticks};

const US_PER_SECOND: u64 = 1_000_000;

enum Step {
    /// The disk is looked for at that time.
    Waiting(Ticks),
    Checking(Task<Result<(), ReopenError>>),
    /// The unflushed writes are being written again.
    Resuming,
}

/// A time in which the disk does not answer, and its users wait.
pub(super) struct Pause {
    began: Ticks,
    step: Step,
    /// Why the last disk that answered was refused.
    error: Option<ReopenError>,
}

impl Pause {
    /// Raises the alert that lasts for the pause.
    pub fn begin(disk: &BoardDisk<impl DiskDriver>) -> Self {
        alert!(
            Disk,
            "the disk does not answer, and requests wait for up to {} s. Check its cable and its power",
            HANG_TIMEOUT_US / US_PER_SECOND
        );
        Self {
            began: time::now().since(time::ticks(disk.stalled_us())),
            step: Step::Waiting(AT_ONCE),
            error: None,
        }
    }

    /// Replaces the alert, because the disk answers again.
    pub fn end(self, host: &dyn RecoveryHost) {
        let seconds = time::microseconds(time::now().since(self.began)).div_ceil(US_PER_SECOND);
        host.clear_alert();
        alert!(
            DiskErrors,
            "the disk paused for {seconds} s, and nothing was lost. If this recurs, check its cable and its power"
        );
    }

    /// Starts over, because the driver has dropped its requests again.
    pub fn note_fault(&mut self) {
        if !matches!(self.step, Step::Waiting(_)) {
            self.retry_after(CHECK_US);
        }
    }

    /// Returns true if the pool cannot go on with its disk, however long it waits.
    pub fn is_hopeless(&self) -> bool {
        self.error == Some(ReopenError::Changed)
    }

    fn retry_after(&mut self, microseconds: u64) {
        self.step = Step::Waiting(time::after_us(microseconds));
    }

    /// Takes the next step for a [paused](BoardDisk::is_paused) disk, and returns when the next one is due.
    pub fn poll(
        &mut self,
        pool: &'static BoardPool,
        host: &dyn RecoveryHost,
        disk: &'static BoardDisk<impl DiskDriver>,
    ) -> Ticks {
        if matches!(self.step, Step::Waiting(until) if until <= time::now()) {
            match disk.reconnect() {
                Poll::Pending => self.retry_after(STEP_US),
                Poll::Ready(false) => self.retry_after(CHECK_US),
                Poll::Ready(true) => self.begin_check(pool, disk),
            }
        }
        match &mut self.step {
            Step::Waiting(until) => return *until,
            Step::Checking(check) => match check.poll() {
                Poll::Pending => {}
                Poll::Ready(Ok(())) => {
                    disk.check_usb_speed();
                    disk.resume();
                    self.step = Step::Resuming;
                }
                Poll::Ready(Err(error)) => {
                    if self.error.replace(error) != Some(error) {
                        refuse(host, &error);
                    }
                    self.retry_after(CHECK_US);
                }
            },
            Step::Resuming if disk.is_resuming() => {}
            Step::Resuming => self.retry_after(CHECK_US),
        }
        time::after_us(STEP_US)
    }

    fn begin_check(&mut self, pool: &'static BoardPool, disk: &'static BoardDisk<impl DiskDriver>) {
        let identity = pool.open().map(|it| it.queue.pool().disk_identity());
        let device = RecoveryDevice::open(disk, &pool.recovery.transfer);
        let Some((identity, mut device)) = identity.zip(device) else {
            return self.retry_after(CHECK_US);
        };
        self.step = Step::Checking(Task(Box::pin(async move {
            match poll_fn(|_| device.poll_has_partition()).await {
                true => identity.check(&mut device).await,
                false => Err(ReopenError::Missing),
            }
        })));
    }
}
