//! A USB bridge in front of a drive: Bulk-Only Transport 1.0, with the quirks and faults of real ones.

use std::collections::VecDeque;

use super::device::{Answer, Refusal, Setup, require};
use super::drive::{self, Drive, Sense};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Stage {
    #[default]
    Command,
    Data,
    Status,
}

/// How a bridge ends a data stage for which it has too little data, or none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Shortfall {
    #[default]
    Stall,
    ShortPacket,
    Padding,
    /// It sends the status in place of the data, which the specification forbids.
    EarlyStatus,
}

impl Shortfall {
    pub const ALL: [Self; 4] = [
        Self::Stall,
        Self::ShortPacket,
        Self::Padding,
        Self::EarlyStatus,
    ];
}

/// A fault that hits one command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Glitch {
    /// One transaction is refused. A NAK lasts until reset recovery.
    Refuse(Stage, Refusal),
    /// Every packet of a stage is lost, until reset recovery.
    Noise(Stage),
    /// The bridge hangs until its port is reset.
    Crash,
    /// The command takes this many microseconds.
    Delay(u64),
    PhaseError,
    /// The command is dropped, and a good status of another one is sent.
    WrongTag,
    /// Half of the data is moved, and only the residue says so.
    Partial,
    /// The command fails, and does no harm.
    Fail(Sense),
    /// The command fails, and the drive's cache is lost.
    LoseCache(Sense),
}

#[derive(Default)]
pub struct Bridge {
    pub drive: Drive,
    pub glitches: VecDeque<Glitch>,
    /// The opcode that the glitches hit. By default they hit reads, writes and flushes.
    pub target: Option<u8>,
    pub shortfall: Shortfall,
    /// Every status claims that no data was moved.
    pub has_wrong_residue: bool,
    /// A zero-length packet follows data that ends with a full packet.
    pub sends_empty_packet: bool,
    /// Any reset loses the drive's cache, without a unit attention.
    pub reset_loses_cache: bool,
    /// Any reset makes the drive ready.
    pub reset_makes_ready: bool,
    pub max_transfer_bytes: Option<usize>,
    command: Command,
}

#[derive(Default)]
struct Command {
    stage: Stage,
    glitch: Option<Glitch>,
    ready_at: u64,
    tag: Vec<u8>,
    block: Vec<u8>,
    is_in: bool,
    /// The bytes that the host still expects to move.
    remaining: usize,
    data: Vec<u8>,
    residue: usize,
    status: u8,
    before_status: Option<Answer>,
}

impl Bridge {
    pub fn reset(&mut self) {
        self.command = Command::default();
        if self.reset_makes_ready {
            self.drive.ready_at = 0;
        }
        if self.reset_loses_cache {
            self.drive.cache.clear();
        }
    }

    pub fn request(&mut self, setup: Setup) -> Answer {
        match (
            setup.kind,
            setup.request,
            setup.value,
            setup.index,
            setup.length,
        ) {
            _ if self.command.glitch == Some(Glitch::Crash) => Err(Refusal::Nak),
            // A device with a single unit may stall GET MAX LUN.
            (0xa1, 0xfe, 0, 0, 1) => Err(Refusal::Stall),
            (0x21, 0xff, 0, 0, 0) => {
                self.reset();
                Ok(Vec::new())
            }
            _ => Err(Refusal::Violation("a bridge has no such request")),
        }
    }

    fn interfere(&mut self, now: u64) -> Answer<()> {
        let command = &mut self.command;
        match command.glitch {
            Some(Glitch::Refuse(stage, refusal)) if stage == command.stage => {
                if refusal != Refusal::Nak {
                    command.glitch = None;
                }
                if (stage, refusal) == (Stage::Command, Refusal::Silence) {
                    // The bridge has not seen the wrapper.
                    command.tag.clear();
                }
                if (stage, refusal) == (Stage::Data, Refusal::Stall) {
                    (command.stage, command.status) = (Stage::Status, 1);
                    self.drive.sense = drive::ABORTED;
                }
                Err(refusal)
            }
            Some(Glitch::Noise(stage)) if stage == command.stage => Err(Refusal::Silence),
            Some(Glitch::Crash) => Err(Refusal::Nak),
            _ if now < command.ready_at => Err(Refusal::Nak),
            _ => Ok(()),
        }
    }

    /// Takes a transfer on the OUT endpoint.
    pub fn receive(&mut self, now: u64, bytes: &[u8], packet: usize) -> Answer<()> {
        self.interfere(now)?;
        let command = &mut self.command;
        if command.stage == Stage::Command {
            return self.start(now, bytes);
        }
        let is_expected = command.stage == Stage::Data && !command.is_in;
        require(
            is_expected && bytes.len() <= command.remaining,
            "unexpected data",
        )?;
        command.remaining -= bytes.len();
        require(
            command.remaining == 0 || bytes.len().is_multiple_of(packet),
            "a short packet within the data",
        )?;
        command.data.extend(bytes);
        if command.remaining == 0 {
            command.stage = Stage::Status;
            self.execute(now);
            if self.command.status == 1 && self.shortfall == Shortfall::Stall {
                return Err(Refusal::Stall);
            }
        }
        Ok(())
    }

    fn start(&mut self, now: u64, wrapper: &[u8]) -> Answer<()> {
        require(
            wrapper.len() == 31 && wrapper.starts_with(b"USBC"),
            "an invalid CBW",
        )?;
        require(
            matches!(wrapper[12..15], [0 | 0x80, 0, 6..=16]),
            "a meaningless CBW",
        )?;
        require(wrapper[4..8] != self.command.tag, "a tag was repeated")?;
        let length = u32::from_le_bytes(wrapper[8..12].try_into().unwrap()) as usize;
        require(
            length <= self.max_transfer_bytes.unwrap_or(1 << 20),
            "too long a transfer",
        )?;
        let (block, is_in) = (
            wrapper[15..][..wrapper[14].into()].to_vec(),
            wrapper[12] != 0,
        );
        self.drive.check(&block, length, is_in)?;
        let is_target = self
            .target
            .map_or(drive::accesses_medium(block[0]), |opcode| {
                opcode == block[0]
            });
        self.command = Command {
            glitch: self.glitches.pop_front_if(|_| is_target),
            tag: wrapper[4..8].to_vec(),
            block,
            is_in,
            remaining: length,
            residue: length,
            ..Command::default()
        };
        self.interfere(now)?;
        if let Some(Glitch::Delay(us)) = self.command.glitch {
            self.command.ready_at = now + us;
        }
        self.command.stage = if length == 0 {
            Stage::Status
        } else {
            Stage::Data
        };
        if is_in || length == 0 {
            self.execute(now);
        }
        Ok(())
    }

    fn execute(&mut self, now: u64) {
        let (command, drive) = (&mut self.command, &mut self.drive);
        let mut received = std::mem::take(&mut command.data);
        match command.glitch {
            Some(Glitch::PhaseError) => command.status = 2,
            Some(Glitch::WrongTag) => (command.tag[3], command.residue) = (!command.tag[3], 0),
            Some(Glitch::Fail(sense)) => (command.status, drive.sense) = (1, sense),
            Some(Glitch::LoseCache(sense)) => {
                (command.status, drive.sense) = (1, sense);
                drive.cache.clear();
            }
            glitch => {
                let limit = command.residue >> u32::from(glitch == Some(Glitch::Partial));
                received.truncate(limit);
                match drive.execute(now, &command.block, &received) {
                    Ok(data) => command.data = data[..limit.min(data.len())].to_vec(),
                    Err(sense) => (command.status, drive.sense) = (1, sense),
                }
                if !self.has_wrong_residue {
                    command.residue -= received.len() + command.data.len();
                }
            }
        }
    }

    /// Answers a transfer of `room` bytes on the IN endpoint.
    pub fn send(&mut self, now: u64, room: usize, packet: usize) -> Answer {
        match (self.command.stage, self.command.is_in) {
            (Stage::Command, _) | (Stage::Data, false) => return Err(Refusal::Nak),
            _ => self.interfere(now)?,
        }
        let command = &mut self.command;
        let skips_data = command.data.is_empty() && self.shortfall == Shortfall::EarlyStatus;
        if command.stage == Stage::Status || skips_data {
            return command.before_status.take().unwrap_or_else(|| {
                (command.stage, command.glitch) = (Stage::Command, None);
                let residue = (command.residue as u32).to_le_bytes();
                Ok([b"USBS", &command.tag[..], &residue, &[command.status]].concat())
            });
        }
        if self.shortfall == Shortfall::Padding {
            command.data.resize(command.remaining, 0);
        }
        let rest = command
            .data
            .split_off(room.next_multiple_of(packet).min(command.data.len()));
        let data = std::mem::replace(&mut command.data, rest);
        command.remaining -= data.len();
        let ends_with_full_packet = data.len().is_multiple_of(packet);
        if command.remaining == 0 {
            command.stage = Stage::Status;
            command.before_status =
                (self.sends_empty_packet && ends_with_full_packet).then(|| Ok(Vec::new()));
        } else if data.len() < room {
            command.stage = Stage::Status;
            match self.shortfall {
                Shortfall::Stall if ends_with_full_packet => return Err(Refusal::Stall),
                Shortfall::Stall => command.before_status = Some(Err(Refusal::Stall)),
                _ => {}
            }
        }
        Ok(data)
    }
}
