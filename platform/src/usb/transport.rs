//! The bulk-only transport: one SCSI command at a time, as a command, a data and a status stage.
//!
//! The standard lets a host ask for data and status early (section 3.3), which saves interrupts. A command is therefore
//! queued together with its data, and a flush or a short write with its status too. A read's status waits for the data,
//! since a device that fails the read may stall or skip that stage.
//!
//! Source: USB Mass Storage Class Bulk-Only Transport 1.0.

use core::future::poll_fn;
use core::task::Poll;

use super::Error;
use super::scsi::{Command, Sense, Status, WRAPPER_BYTES};
use super::xhci::{Device, Notify, PipeId, Pipes, Progress, Request};
use crate::device::Host;
use crate::disk::{Operation, Segment};
use crate::pci::sleep;

/// How long one SCSI command may take, in microseconds. Linux allows as much.
pub const COMMAND_TIMEOUT_US: u64 = 30_000_000;
/// The same for a flush.
pub const FLUSH_TIMEOUT_US: u64 = 2 * COMMAND_TIMEOUT_US;
/// The same while a disk is probed, which holds up the scan for all others.
const PROBE_TIMEOUT_US: u64 = 12_000_000;
/// The longest write whose status is asked for early. QEMU stalls that request while it cannot buffer all the data.
const EARLY_STATUS_BYTES: u32 = 64 << 10;
/// How often one command is continued after a transaction error. Linux allows as many for an endpoint.
const MAX_TRANSACTION_RETRIES: u8 = 4;
const RESET: Request = Request(0x21, 0xff);
/// Some bridges acknowledge a reset before they have finished it.
const RESET_PAUSE_US: u64 = 100_000;

/// A command's data.
pub enum Data<'a> {
    None,
    /// A short answer.
    Answer(&'a mut [u8]),
    /// A short parameter list, as little-endian words.
    Parameters(&'a [u64]),
    /// Sectors, which move by DMA.
    Sectors {
        operation: Operation,
        /// They have bus addresses.
        segments: &'a [Segment],
        bytes: u32,
        /// Returns the first bytes that were read.
        peek: &'a (dyn Fn() -> [u8; Status::BYTES] + Sync),
    },
}

impl Data<'_> {
    #[inline(always)]
    pub fn shape(&self) -> (Operation, u32) {
        match self {
            Self::None => (Operation::Write, 0),
            Self::Answer(bytes) => (Operation::Read, bytes.len() as u32),
            Self::Parameters(words) => (Operation::Write, size_of_val(*words) as u32),
            Self::Sectors {
                operation, bytes, ..
            } => (*operation, *bytes),
        }
    }
}

/// How a command has ended.
#[derive(Clone, Copy, Debug)]
pub struct Reply {
    pub status: Status,
    /// The bytes of data that the controller has moved.
    pub bytes: usize,
}

/// A device's bulk-only interface.
#[derive(Clone)]
pub struct Transport<H> {
    pub device: Device<H>,
    interface: u8,
    tag: u32,
    /// Whether stages are queued early. Otherwise each waits for the one before, as with most hosts.
    pub overlaps: bool,
    /// The device reports residues for data that it has transferred.
    pub has_wrong_residues: bool,
    /// How long a command may take.
    pub timeout_us: u64,
    /// When the last command began.
    pub started_at: u64,
    /// The tag of the last command that met a transaction error, and how often it was continued.
    retries: (u32, u8),
}

impl<H: Host> Transport<H> {
    pub fn new(device: Device<H>, interface: u8) -> Self {
        Self {
            device,
            interface,
            tag: 0,
            overlaps: false,
            has_wrong_residues: false,
            timeout_us: PROBE_TIMEOUT_US,
            started_at: 0,
            retries: (0, 0),
        }
    }

    /// Runs a command. After an error the controller may access `data` until the transport is [reset](Self::reset) or
    /// the device is [abandoned](Device::abandon).
    pub async fn run(&mut self, command: &Command, data: &mut Data<'_>) -> Result<Reply, Error> {
        self.tag = self.tag.wrapping_add(1);
        let (operation, length) = data.shape();
        let overlaps = self.overlaps && matches!(data, Data::None | Data::Sectors { .. });
        let mut is_status_asked =
            overlaps && operation == Operation::Write && length <= EARLY_STATUS_BYTES;
        self.started_at = self.device.with_pipes(|pipes| {
            let wrapper = command.wrap(self.tag, operation, length);
            match overlaps {
                true => start_together(pipes, &wrapper, data, is_status_asked),
                false => pipes.start(PipeId::Out, |it, host| {
                    it.send(host, &wrapper, WRAPPER_BYTES, Notify::ByInterrupt)
                }),
            }
            Ok(pipes.now)
        })?;
        match overlaps {
            true => next_poll().await,
            false => self.start_data_after_command(data).await?,
        }
        let (mut bytes, mut status) = (0, None);
        if length > 0 {
            let pipe = if operation == Operation::Read {
                PipeId::In
            } else {
                PipeId::Out
            };
            let end = loop {
                let waiting = self.device.wait(self.deadline(), |pipes| {
                    if !pipes.has_followed_up(pipe) {
                        return stage_end(pipes, pipe);
                    }
                    is_status_asked = true;
                    status_end(pipes, self.tag, &mut status)?;
                    Ok(Some(StageEnd::Moved(length as usize)))
                });
                match waiting.await {
                    Ok(end) => break end,
                    Err(error) => self.retry_transaction(error).await?,
                }
            };
            match end {
                StageEnd::Moved(moved) => bytes = moved,
                StageEnd::Stalled => self.clear_stall(pipe).await?,
            }
            if let Some(status) = status {
                return Ok(Reply { status, bytes });
            }
            if (bytes == Status::BYTES || matches!(data, Data::Answer(_)))
                && let Some(status) = self.collect(data, bytes)?
            {
                return Ok(Reply { status, bytes: 0 });
            }
        }
        // The device may stall once before its status, or end its data with an empty packet.
        for is_asked in [is_status_asked, false] {
            if !is_asked {
                self.device.with_pipes(|pipes| {
                    pipes.synchronize();
                    ask_for_status(pipes);
                    Ok(())
                })?;
            }
            let end = loop {
                let waiting = self.device.wait(self.deadline(), |pipes| {
                    status_end(pipes, self.tag, &mut status)
                });
                match waiting.await {
                    Ok(end) => break end,
                    Err(error) => self.retry_transaction(error).await?,
                }
            };
            match end {
                StageEnd::Stalled => self.clear_stall(PipeId::In).await?,
                StageEnd::Moved(0) => {}
                StageEnd::Moved(_) => {
                    return Ok(Reply {
                        status: status.ok_or(Error::Protocol)?,
                        bytes,
                    });
                }
            }
        }
        Err(Error::Protocol)
    }

    #[inline(always)]
    fn deadline(&self) -> u64 {
        self.started_at + self.timeout_us
    }

    /// Continues the command if `error` is a lost packet, and otherwise returns that. Unlike a [reset](Self::reset), it
    /// cannot empty the disk's cache.
    async fn retry_transaction(&mut self, error: Error) -> Result<(), Error> {
        let (tag, count) = self.retries;
        let count = if tag == self.tag { count } else { 0 };
        self.retries = (self.tag, count + 1);
        let may_retry = count < MAX_TRANSACTION_RETRIES && matches!(error, Error::Transfer(_));
        match may_retry && self.device.retry_transaction().await? {
            true => Ok(()),
            false => Err(error),
        }
    }

    async fn start_data_after_command(&mut self, data: &Data<'_>) -> Result<(), Error> {
        let command_end = |pipes: &mut Pipes<'_, H>| pipes.outcome(PipeId::Out);
        while let Err(error) = self.device.wait(self.deadline(), command_end).await {
            self.retry_transaction(error).await?;
        }
        self.device.with_pipes(|pipes| {
            match *data {
                Data::None => {}
                Data::Answer(ref buffer) => {
                    pipes.start(PipeId::In, |it, _| it.receive(buffer.len()))
                }
                Data::Parameters(words) => {
                    pipes.start(PipeId::Out, |it, host| {
                        it.send(host, words, size_of_val(words), Notify::ByInterrupt)
                    });
                }
                Data::Sectors {
                    operation,
                    segments,
                    bytes,
                    ..
                } => {
                    let pipe = if operation == Operation::Read {
                        PipeId::In
                    } else {
                        PipeId::Out
                    };
                    pipes.start(pipe, |it, _| {
                        it.transfer(segments, bytes, Notify::ByInterrupt)
                    });
                }
            }
            Ok(())
        })
    }

    /// Copies an answer of so many `bytes`. Returns the status if the device has sent that in place of the data.
    #[cold]
    fn collect(&self, data: &mut Data<'_>, bytes: usize) -> Result<Option<Status>, Error> {
        match data {
            Data::Answer(buffer) => self.device.with_pipes(|pipes| {
                pipes.read_buffer(PipeId::In, &mut buffer[..bytes]);
                Ok(Status::parse(&buffer[..bytes], self.tag))
            }),
            Data::Sectors {
                operation: Operation::Read,
                peek,
                ..
            } => Ok(Status::parse(&peek(), self.tag)),
            _ => Ok(None),
        }
    }

    async fn clear_stall(&self, pipe: PipeId) -> Result<(), Error> {
        self.device.cancel(pipe).await?;
        self.device.clear_halt(pipe).await
    }

    /// Asks why the last command has failed. Its errors are those of [`run`](Self::run).
    pub async fn sense(&mut self) -> Result<Sense, Error> {
        let mut buffer = [0; Sense::BYTES];
        let reply = self
            .run(&Command::REQUEST_SENSE, &mut Data::Answer(&mut buffer))
            .await?;
        let sense = Sense::parse(&buffer[..reply.bytes]);
        sense
            .filter(|_| reply.status.has_passed)
            .ok_or(Error::Protocol)
    }

    /// Reset recovery (section 5.3.4). A bridge may pass the reset on to its disk, which may drop its cache.
    pub async fn reset(&self) -> Result<(), Error> {
        self.device.cancel(PipeId::In).await?;
        self.device.cancel(PipeId::Out).await?;
        self.device.order(RESET, 0, self.interface.into()).await?;
        sleep(self.device.host(), RESET_PAUSE_US).await;
        self.device.clear_halt(PipeId::In).await?;
        self.device.clear_halt(PipeId::Out).await
    }
}

/// Saves a look at transfers that have only just been started. Their events have the task polled again.
#[inline(always)]
fn next_poll() -> impl Future<Output = ()> {
    let mut poll = Poll::Pending;
    poll_fn(move |_| core::mem::replace(&mut poll, Poll::Ready(())))
}

/// Queues a command with its sectors, if it has any. Only the last stage raises an interrupt.
#[inline(always)]
fn start_together(
    pipes: &mut Pipes<'_, impl Host>,
    wrapper: &[u64; 4],
    data: &Data<'_>,
    with_status: bool,
) {
    pipes.start(PipeId::Out, |pipe, host| {
        pipe.send(host, wrapper, WRAPPER_BYTES, Notify::Never);
        if let Data::Sectors {
            operation: Operation::Write,
            segments,
            bytes,
            ..
        } = *data
        {
            pipe.transfer(
                segments,
                bytes,
                if with_status {
                    Notify::Quietly
                } else {
                    Notify::ByInterrupt
                },
            );
        }
    });
    if with_status {
        ask_for_status(pipes);
    } else if let Data::Sectors {
        operation: Operation::Read,
        segments,
        bytes,
        ..
    } = *data
    {
        pipes.start(PipeId::In, |pipe, _| {
            pipe.transfer(segments, bytes, Notify::ByInterrupt)
        });
        pipes.follow_up(PipeId::In, Status::BYTES as u8);
    }
}

#[inline(always)]
fn ask_for_status(pipes: &mut Pipes<'_, impl Host>) {
    pipes.start(PipeId::In, |pipe, _| pipe.receive(Status::BYTES));
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum StageEnd {
    Moved(usize),
    Stalled,
}

/// How the status stage of command `tag` has ended, if it has. A valid status is put in `status`.
#[inline(always)]
fn status_end(
    pipes: &Pipes<'_, impl Host>,
    tag: u32,
    status: &mut Option<Status>,
) -> Result<Option<StageEnd>, Error> {
    let end = stage_end(pipes, PipeId::In)?;
    if end == Some(StageEnd::Moved(Status::BYTES)) {
        let mut buffer = [0; Status::BYTES.next_multiple_of(8)];
        pipes.read_buffer(PipeId::In, &mut buffer);
        *status = Status::parse(&buffer[..Status::BYTES], tag);
    }
    Ok(end)
}

/// How the stage on `pipe` has ended, if it has. It never will if the command has not reached the device.
#[inline(always)]
fn stage_end(pipes: &Pipes<'_, impl Host>, pipe: PipeId) -> Result<Option<StageEnd>, Error> {
    if let (PipeId::In, Progress::Halted(error)) = (pipe, pipes.progress(PipeId::Out)) {
        return Err(error);
    }
    match pipes.outcome(pipe) {
        Err(Error::Stall) => Ok(Some(StageEnd::Stalled)),
        outcome => Ok(outcome?.map(StageEnd::Moved)),
    }
}
