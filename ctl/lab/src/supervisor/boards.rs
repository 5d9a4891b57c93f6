//! Watches over the boards: their starts, consoles and ends.

use std::os::unix::net::UnixStream;

use lab_clock::Pace;
use nix::errno::Errno;
use nix::sys::epoll::{EpollEvent, EpollFlags};
use nix::sys::signal::Signal;

use super::super::board::{Board, Process};
use super::super::protocol::{Condition, STARTS};
use super::super::sd_card::SdCard;
use super::super::switch::pipe::Time;
use super::{END, START, Supervisor, Token};

impl Supervisor<'_> {
    /// The console has something to say, or takes what is typed.
    pub fn on_console(&mut self, board: usize) {
        let entry = &mut self.boards[board];
        entry.type_on();
        let ended = entry.listen();
        self.note_lines(board);
        self.news = true;
        if ended {
            self.unwatch(board, |process| Some(&process.console));
        } else {
            self.watch_console(board);
        }
    }

    /// QEMU's control says something, or has ended.
    pub fn on_control(&mut self, board: usize, flags: EpollFlags) {
        if self.boards[board].read_control() {
            self.restart_links(board);
        }
        self.check_clock(board);
        self.news = true;
        if flags.intersects(EpollFlags::EPOLLHUP | EpollFlags::EPOLLERR) {
            self.unwatch(board, |process| process.control.as_ref());
        }
    }

    /// An emulator that asks something else than the C library for the time lives by this machine's. So does its lab
    /// then: anything else would be worse.
    fn check_clock(&mut self, board: usize) {
        let entry = &self.boards[board];
        if entry.condition == Condition::Running
            && self.clock.followers() == 0
            && self.clock.pace() != Pace::Real
        {
            let name = entry.plan.name.clone();
            self.clock.let_go();
            self.note(&format!(
                "board {name} does not follow the lab's clock, so the lab runs in real time"
            ));
        }
    }

    /// A socket of the board has ended and would be ready for ever.
    fn unwatch(&self, board: usize, which: impl Fn(&Process) -> Option<&UnixStream>) {
        let process = self.boards[board].process.as_ref();
        if let Some(socket) = process.and_then(which) {
            // It may have been taken out already.
            let _ = self.epoll.delete(socket);
        }
    }

    /// Watches the console for what is to be done there.
    pub fn watch_console(&self, board: usize) {
        let entry = &self.boards[board];
        let mut interest = EpollFlags::EPOLLIN;
        interest.set(EpollFlags::EPOLLOUT, entry.is_typing());
        if let Some(process) = &entry.process {
            let event = &mut EpollEvent::new(interest, Token::Console(board).number());
            // A console that has ended is not watched any more.
            let _ = self.epoll.modify(&process.console, event);
        }
    }

    /// Starts a board.
    pub fn start(&mut self, board: usize) -> Result<(), String> {
        let entry = &mut self.boards[board];
        let networks = entry.start(&self.plan.qemu, self.clock.file())?;
        let (name, port, second) = (entry.plan.name.clone(), entry.port, entry.second);
        let trouble = |error: Errno| format!("cannot watch board {name}: {error}");
        let input = |token: Token| EpollEvent::new(EpollFlags::EPOLLIN, token.number());
        let watch = |socket, token| self.epoll.add(socket, input(token)).map_err(trouble);
        if let Some(process) = &entry.process {
            watch(&process.console, Token::Console(board))?;
            if let Some(control) = &process.control {
                watch(control, Token::Control(board))?;
            }
        }
        if let Some(socket) = entry.sd_card.as_ref().and_then(SdCard::socket) {
            let edges = EpollFlags::EPOLLIN | EpollFlags::EPOLLOUT | EpollFlags::EPOLLET;
            let event = EpollEvent::new(edges, Token::SdCard(board).number());
            self.epoll.add(socket, event).map_err(trouble)?;
        }
        let mut plug = |port, socket, token: Token| self.ports.plug(port, socket, token.number());
        match networks {
            Some((network, its_second)) => {
                plug(port, network, Token::Network(board)).map_err(trouble)?;
                if let Some((port, network)) = second.zip(its_second) {
                    plug(port, network, Token::Second(board)).map_err(trouble)?;
                }
                self.restart_links(board);
            }
            None => self.ports.plug_inside(port),
        }
        self.note(&format!("board {name} {STARTS}"));
        Ok(())
    }

    /// Does what signals mean.
    pub fn take_signals(&mut self) {
        while let Ok(Some(signal)) = self.signals.read_signal() {
            if signal.ssi_signo == Signal::SIGCHLD as u32 {
                self.reap();
            } else {
                self.end();
            }
        }
    }

    /// Sees which boards have ended.
    fn reap(&mut self) {
        for board in 0..self.boards.len() {
            let entry = &mut self.boards[board];
            if !entry.reap() {
                continue;
            }
            let (ports, state) = ([Some(entry.port), entry.second], entry.state());
            for port in ports.into_iter().flatten() {
                self.ports.unplug(port);
                self.switch.unplug(port);
            }
            self.news = true;
            self.note(&format!("board {} {}", state.name, state.condition));
            if std::mem::take(&mut self.revive[board])
                && self.ending.is_none()
                && let Err(trouble) = self.start(board)
            {
                self.boards[board].condition = Condition::Ended(trouble);
            }
        }
    }

    /// Tells that all boards run, or why they do not.
    pub fn announce(&mut self, now: Time) {
        if self.report.is_none() || self.ending.is_some() {
            return;
        }
        let is_starting = |board: &Board| board.condition == Condition::Starting;
        if let Some(trouble) = self.boards.iter().find_map(Board::failed_start) {
            self.fail(trouble.trim_end().to_string());
        } else if !self.boards.iter().any(is_starting) {
            let state = self.state();
            let heard = self.report.take().is_none_or(|report| report(Ok(state)));
            if !heard {
                self.end();
            }
        } else if now.0 >= START.as_nanos() as u64 {
            self.fail(format!(
                "boards do not begin to run within {} s",
                START.as_secs()
            ));
        }
    }

    /// The process with which the lab ends has ended.
    pub fn lose_owner(&mut self) {
        if let Some(owner) = self.owner.take() {
            let _ = self.epoll.delete(owner);
            self.note("the process that wanted the lab has ended");
            self.end();
        }
    }

    /// Ends the lab for this reason.
    pub fn fail(&mut self, trouble: String) {
        self.trouble = Some(trouble);
        self.end();
    }

    /// Begins to end the lab.
    pub fn end(&mut self) {
        if self.ending.is_some() {
            return;
        }
        self.note("the lab ends");
        // Boards that are stopped, or that get no core, must not hold that up.
        self.clock.let_go();
        self.ending = Some(self.after(END));
        self.news = true;
        for board in &mut self.boards {
            // One that has ended needs none; one that is paused takes the first only with the second.
            let _ = board.signal(Signal::SIGTERM);
            let _ = board.signal(Signal::SIGCONT);
        }
    }
}
