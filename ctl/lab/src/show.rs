//! Answers as they are printed for people; as JSON they are what the lab has sent.

use std::fmt;
use std::net::{SocketAddr, SocketAddrV4};

use hearth_common::plural::counted;
use lab_clock::Pace;
use serde::{Deserialize, Serialize};

use super::pcap::CaptureState;
use super::protocol::{
    BoardState, Condition, ConsoleLog, DirectionState, Done, Echo, Found, Journal, LabEvent,
    LabEventKind, LabState, LinksState, SdCardState,
};

impl fmt::Display for Done {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.done)
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Starting => f.write_str("starting"),
            Self::Running => f.write_str("running"),
            Self::Paused => f.write_str("paused"),
            Self::Ended(how) => write!(f, "ended: {how}"),
        }
    }
}

impl fmt::Display for BoardState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:<12} {}, {}", self.name, self.condition, self.mac)?;
        if let Some(pid) = self.pid {
            write!(f, ", process {pid}")?;
        }
        if self.starts > 1 {
            write!(f, ", start {}", self.starts)?;
        }
        Ok(())
    }
}

impl fmt::Display for LabState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let folder = self.folder.display();
        writeln!(
            f,
            "lab {}: process {}, seed {}, logs in {folder}",
            self.lab, self.pid, self.seed
        )?;
        match self.pace {
            Pace::Real => writeln!(f, "  time    real time, even while boards wait for a core")?,
            Pace::Served { .. } => writeln!(
                f,
                "  time    {:.0} % as fast as this machine's, of {:.0} %",
                100.0 * self.speed,
                100.0 * self.pace.most()
            )?,
        }
        for board in &self.boards {
            writeln!(f, "  board   {board}")?;
        }
        for forward in &self.forwards {
            writeln!(
                f,
                "  forward {} to {} as {}: {} open, {} in all",
                forward.listen,
                forward.to,
                forward.from,
                counted(forward.connections, "connection"),
                forward.total
            )?;
        }
        for capture in &self.captures {
            writeln!(f, "  capture {capture}")?;
        }
        Ok(())
    }
}

impl fmt::Display for CaptureState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let of = self.link.as_ref().map_or("the switch", String::as_str);
        write!(
            f,
            "{} of {of}: {}",
            self.file.display(),
            counted(self.frames, "frame")
        )?;
        match &self.trouble {
            Some(trouble) => write!(f, ", and no more: {trouble}"),
            None => Ok(()),
        }
    }
}

/// All labs.
#[derive(Debug, Serialize)]
pub struct Labs {
    /// By name.
    pub labs: Vec<LabState>,
}

impl fmt::Display for Labs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.labs.is_empty() {
            return f.write_str("no lab is up: `hearth lab up` starts one");
        }
        self.labs.iter().try_for_each(|lab| write!(f, "{lab}"))
    }
}

impl fmt::Display for DirectionState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let it = &self.counters;
        write!(
            f,
            "{}; {}, {} bytes, {} passed",
            self.faults,
            counted(it.frames, "frame"),
            it.bytes,
            it.passed
        )?;
        for (name, count) in [
            ("cut", it.cut),
            ("to groups and lost", it.multicast),
            ("too long", it.long),
            ("lost", it.lost),
            ("overrun", it.overrun),
            ("corrupted", it.corrupted),
            ("tampered", it.tampered),
            ("duplicated", it.duplicated),
            ("reordered", it.reordered),
        ] {
            if count > 0 {
                write!(f, ", {count} {name}")?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for LinksState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for link in &self.links {
            let state = if link.coming_up { " (coming up)" } else { "" };
            writeln!(f, "{}{state}", link.name)?;
            writeln!(f, "  from  {}", link.from)?;
            writeln!(f, "  to    {}", link.to)?;
            for (name, count) in [
                ("not taken by the board", link.untaken),
                ("malformed", link.malformed),
            ] {
                if count > 0 {
                    writeln!(f, "  {} {name}", counted(count, "frame"))?;
                }
            }
            for station in &link.stations {
                writeln!(f, "  heard {station}")?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for SdCardState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the SD card of {} is {}: {}, {}, {}, {}",
            self.board,
            self.kind,
            counted(self.reads, "read"),
            counted(self.writes, "write"),
            counted(self.discards, "discard"),
            counted(self.stalls, "stall")
        )
    }
}

/// Captures that have ended.
#[derive(Debug, Serialize, Deserialize)]
pub struct Captures {
    captures: Vec<CaptureState>,
}

impl fmt::Display for Captures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.captures.is_empty() {
            return f.write_str("there was no capture");
        }
        self.captures
            .iter()
            .try_for_each(|capture| writeln!(f, "ended: {capture}"))
    }
}

/// A forward that was made.
#[derive(Debug, Serialize, Deserialize)]
pub struct Forwarded {
    listen: SocketAddr,
    to: SocketAddrV4,
}

impl fmt::Display for Forwarded {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} leads to {}", self.listen, self.to)
    }
}

impl fmt::Display for Echo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { address, micros } = self;
        write!(f, "{address} answers in {micros} us")
    }
}

impl fmt::Display for Journal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for LabEvent { at_us, what } in &self.happened {
            let (seconds, micros) = (at_us / 1_000_000, at_us % 1_000_000);
            write!(f, "{seconds}.{micros:06} ")?;
            match what {
                LabEventKind::Lab(what) => writeln!(f, "{what}")?,
                LabEventKind::Said { board, line } => writeln!(f, "{board} says: {line}")?,
                LabEventKind::Heard { guest, link, .. } => {
                    writeln!(f, "guest {guest} is heard on link {link}")?;
                }
            }
        }
        Ok(())
    }
}

/// A datagram that came back.
#[derive(Debug, Serialize)]
pub struct Answered {
    /// Who sent it.
    pub from: SocketAddrV4,
    /// What it holds, with escapes for what is no ASCII letter.
    pub text: String,
}

impl fmt::Display for Answered {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} answers: {}", self.from, self.text)
    }
}

impl fmt::Display for ConsoleLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl fmt::Display for Found {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.line)
    }
}
