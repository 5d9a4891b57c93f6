//! Asks a disk that is not in use what it is. It only reads, and uses only commands that every common host sends.

use super::scsi::{self, Capacity, Command, Condition, Inquiry};
use super::transport::{Data, Transport};
use super::{DiskInfo, Error};
use crate::device::Host;
use crate::disk::{Operation, SECTOR_BYTES};

/// How often a command is sent. A disk may have several unit attentions to report first.
const ATTEMPTS: usize = 6;

/// Fills in `info` as far as it gets, and returns why the disk cannot be used. It does not wait for a disk that is
/// starting.
pub async fn probe(transport: &mut Transport<impl Host>, info: &mut DiskInfo) -> Result<(), Error> {
    let mut buffer = [0; SECTOR_BYTES as usize];
    (info.sectors, info.sector_bytes) = (0, 0);
    let bytes = query(
        transport,
        &Command::INQUIRY,
        &mut buffer[..Inquiry::BYTES],
        Length::Variable,
    )
    .await?;
    let inquiry = Inquiry::parse(bytes).ok_or(Error::Protocol)?;
    (info.vendor, info.model) = (inquiry.vendor, inquiry.model);
    if !inquiry.is_disk {
        return Err(Error::Unsupported);
    }
    query(
        transport,
        &Command::TEST_UNIT_READY,
        &mut [],
        Length::Variable,
    )
    .await?;

    let bytes = query(
        transport,
        &Command::READ_CAPACITY_10,
        &mut buffer[..Capacity::SHORT_BYTES],
        Length::Fixed,
    )
    .await?;
    let mut capacity = Capacity::parse_short(bytes).ok_or(Error::NoMedium)?;
    // Some bridges report a large disk's capacity modulo 2 TiB, so a small one proves nothing.
    let is_large = capacity.sectors > u32::MAX.into();
    if is_large || !inquiry.is_old_stick {
        let buffer = &mut buffer[..Capacity::LONG_BYTES];
        let bytes = match query(
            transport,
            &Command::READ_CAPACITY_16,
            buffer,
            Length::Variable,
        )
        .await
        {
            Err(Error::Scsi(sense)) if sense.condition() == Condition::Unsupported => &[],
            outcome if is_large => outcome?,
            outcome => optional(transport, outcome)?,
        };
        match Capacity::parse_long(bytes) {
            Some(long) if is_large || long.sectors as u32 == capacity.sectors as u32 => {
                capacity = long
            }
            // Without the long commands, this much can be reached.
            _ => capacity.sectors = capacity.sectors.min(u32::MAX.into()),
        }
    }
    (info.sectors, info.sector_bytes) = (capacity.sectors, capacity.sector_bytes);
    if u64::from(capacity.sector_bytes) != SECTOR_BYTES {
        return Err(Error::SectorSize(capacity.sector_bytes));
    }
    let mode = query(
        transport,
        &Command::MODE_SENSE,
        &mut buffer[..scsi::MODE_BYTES],
        Length::Variable,
    )
    .await;
    info.is_read_only = scsi::is_write_protected(optional(transport, mode)?);
    // This shows whether the residues of reads are right. A bad sector does not make the disk unusable.
    let read = Command::transfer(Operation::Read, 0, 1, capacity.sectors);
    match query(transport, &read, &mut buffer, Length::Fixed).await {
        Ok(_) | Err(Error::Scsi(_)) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Whether an answer always fills its buffer. If not, a device may pad it and report that as the residue.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Length {
    Fixed,
    Variable,
}

/// The answer is empty if the disk cannot give it, and still works.
fn optional<'a>(
    transport: &Transport<impl Host>,
    answer: Result<&'a [u8], Error>,
) -> Result<&'a [u8], Error> {
    match answer {
        Err(error) if error == Error::NotReady || transport.device.check().is_err() => Err(error),
        outcome => Ok(outcome.unwrap_or_default()),
    }
}

/// Returns the part of `buffer` that holds a command's answer.
async fn query<'a>(
    transport: &mut Transport<impl Host>,
    command: &Command,
    buffer: &'a mut [u8],
    length: Length,
) -> Result<&'a [u8], Error> {
    let (mut error, mut was_reset) = (Error::NotReady, false);
    for _ in 0..ATTEMPTS {
        error = match attempt(transport, command, buffer, length).await {
            Ok(bytes) => return Ok(&buffer[..bytes]),
            Err(error) => error,
        };
        if let Error::Scsi(sense) = error {
            match sense.condition() {
                Condition::NoMedium => return Err(Error::NoMedium),
                Condition::NotReady => return Err(Error::NotReady),
                Condition::Unsupported | Condition::Refused => break,
                _ => {}
            }
        } else if transport.reset().await.is_err() {
            transport.device.abandon().await;
            break;
        } else if core::mem::replace(&mut was_reset, true) {
            break;
        }
    }
    Err(error)
}

async fn attempt(
    transport: &mut Transport<impl Host>,
    command: &Command,
    buffer: &mut [u8],
    length: Length,
) -> Result<usize, Error> {
    let wanted = buffer.len();
    let mut data = if wanted == 0 {
        Data::None
    } else {
        Data::Answer(buffer)
    };
    // One residue may be the truth about padded data. Only one that comes every time is the bridge's mistake.
    for round in 1..=ATTEMPTS {
        let reply = transport.run(command, &mut data).await?;
        if !reply.status.has_passed {
            break;
        }
        let is_doubtful =
            length == Length::Fixed && reply.bytes == wanted && reply.status.residue != 0;
        transport.has_wrong_residues |= is_doubtful && round == ATTEMPTS;
        if !is_doubtful || transport.has_wrong_residues {
            return Ok(reply.bytes);
        }
    }
    let sense = transport.sense().await?;
    if sense.condition() == Condition::Stopped {
        transport.run(&Command::START_UNIT, &mut Data::None).await?;
    }
    Err(Error::Scsi(sense))
}
