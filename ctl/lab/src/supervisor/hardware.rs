//! The slow parts of boards: links that take time to come up, and model SD cards.

use std::time::Duration;

use super::super::protocol::{LINK_IS_UP, SdCardChange};
use super::super::switch::PortId;
use super::super::switch::pipe::Time;
use super::super::value;
use super::Supervisor;
use super::clients::Reply;

impl Supervisor<'_> {
    /// Restarts the links of a board that has just got power, or has reset itself.
    pub fn restart_links(&mut self, board: usize) {
        let entry = &self.boards[board];
        for port in [Some(entry.port), entry.second].into_iter().flatten() {
            self.switch.negotiate(self.now(), port);
            self.show_carrier(port);
        }
    }

    /// Lets a board's NIC see whether its link is up, if links take time to come up at all.
    pub fn show_carrier(&mut self, port: PortId) {
        if self.plan.line.comes_up_slowly() {
            let has_carrier = self.switch.has_carrier(port);
            for board in &mut self.boards {
                board.set_carrier(port, has_carrier);
            }
        }
    }

    /// Queues what a board asks of its SD card.
    pub fn on_sd_card(&mut self, board: usize) {
        let now = self.clock.now();
        let card = self.boards[board].sd_card.as_mut();
        for stall in card.map_or_else(Vec::new, |it| it.exchange(now)) {
            self.note_stall(board, stall);
        }
    }

    /// Brings up the links and completes the SD cards' commands that are due.
    pub fn poll_hardware(&mut self, now: Time) {
        while let Some(port) = self.switch.take_link_up(now) {
            self.show_carrier(port);
            if self.switch.has_carrier(port) {
                self.note(&format!("link {} {LINK_IS_UP}", self.switch.name(port)));
            }
        }
        // QEMU waits for its disk before it exits, and a stall must not hold up the lab's end.
        let now = (self.ending).map_or(Duration::from_nanos(now.0), |_| Duration::MAX);
        for board in 0..self.boards.len() {
            let entry = &mut self.boards[board];
            if let Some(Err(error)) = entry.sd_card.as_mut().map(|it| it.poll(now)) {
                let text = format!("the disk file of {} fails: {error}", entry.plan.name);
                self.note(&text);
            }
            let card = self.boards[board].sd_card.as_mut();
            if let Some(why) = card.and_then(|it| it.take_disconnect(now))
                && self.ending.is_none()
            {
                self.note(&disconnected(&self.boards[board].plan.name, why));
            }
        }
    }

    /// When the next command of an SD card completes.
    pub fn next_sd_card_due(&self) -> Option<Time> {
        let cards = self.boards.iter().filter_map(|it| it.sd_card.as_ref());
        let due = cards.filter_map(|it| it.next_due()).min()?;
        // 584 years fit.
        Some(Time(due.as_nanos() as u64))
    }

    /// `hearth lab sd-card`.
    pub fn change_sd_card(&mut self, name: &str, change: SdCardChange) -> Result<Reply, String> {
        let (board, now) = (self.board(name)?, self.clock.now());
        let entry = &mut self.boards[board];
        if change.stall.is_some() && entry.process.is_none() {
            return Err(entry.not_running());
        }
        let card = entry.sd_card.as_mut().ok_or_else(|| {
            format!("{name} has no model SD card. Set `disk_size` and `profile = \"pi4\"` under [lab], and start the lab again")
        })?;
        if entry.process.is_some() && card.socket().is_none() {
            return Err(disconnected(name, "its NBD connection has dropped"));
        }
        let stall = change.stall.map(|it| Duration::from_nanos(it.nanos()));
        if let Some(length) = stall {
            card.stall(now, length);
        }
        if let Some(kind) = change.kind {
            card.set_kind(kind);
        }
        let state = card.state(name);
        if let Some(kind) = change.kind {
            self.note(&format!("the SD card of {name} is {kind}"));
        }
        if let Some(length) = stall {
            self.note_stall(board, length);
        }
        Ok(Reply::Now(value(state)))
    }

    fn note_stall(&mut self, board: usize, length: Duration) {
        let name = &self.boards[board].plan.name;
        self.note(&format!("the SD card of {name} stalls for {length:?}"));
    }
}

fn disconnected(board: &str, why: &str) -> String {
    format!(
        "the SD card of {board} is disconnected: {why}. `hearth lab restart {board}` connects it again"
    )
}
