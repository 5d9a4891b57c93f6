//! The commands that an operator types at the board's serial console.

use core::sync::atomic::Ordering;

use el2_hyp::guest::Stop;

use super::core::Core;
use super::parts::Platform;
use super::probe::CompressionProbe as _;
use crate::agent::MemberHost as _;
use crate::console::Command;
use crate::guests::{CopyError, GuestSlot};
use crate::migration::DirtyRateProbe;
use crate::{info, rehearsal, standalone, time, warn};

impl<P: Platform> Core<P> {
    /// Sends queued output, executes the input, and resumes the guests that were waiting for the line.
    #[inline(never)]
    pub(super) fn serve_console(&self) {
        self.board()
            .console
            .interrupt(|command| self.execute(command));
        self.board()
            .guests
            .all()
            .for_each(|slot| slot.guest.resume_consoles(self));
    }

    fn execute(&self, command: Command) {
        let board = self.board();
        match command {
            Command::Input { guest, byte } => {
                if let Some(slot) = board.guests.find(guest) {
                    // As on a real line, a guest that does not read loses what its FIFO cannot hold.
                    let _ = slot.guest.receive(self, byte);
                }
            }
            Command::Freeze { guest } => {
                self.if_standalone(guest, |slot| standalone::toggle_freeze(board.guests, slot))
            }
            Command::Restart { guest } => {
                self.if_standalone(guest, |slot| board.standalone.recreate(self, slot))
            }
            Command::Migrate { guest } => {
                self.if_standalone(guest, |slot| rehearsal::migrate(self, slot))
            }
            Command::Protect { guest } => {
                self.if_standalone(guest, |slot| rehearsal::toggle_protection(self, slot))
            }
            Command::MeasureDirtyRate { guest, every_ms } => {
                self.measure(guest, || DirtyRateProbe::start(self, guest, every_ms))
            }
            Command::MeasureCompression { guest } => {
                self.measure(guest, || P::Probe::start(self, guest))
            }
            Command::Hold { step } => board.migrations.breakpoint.set(step),
            Command::History => board.migrations.log_history(),
            Command::Status => self.platform.log_status(|| self.log_parts()),
            Command::PowerOff => {
                self.stop_guests();
                self.sync_pool();
                self.platform.power_off();
            }
            Command::Reboot => {
                self.stop_guests();
                self.sync_pool();
                self.platform.reboot();
            }
        }
    }

    fn if_standalone(&self, guest: usize, command: impl FnOnce(&GuestSlot)) {
        if self.board().member.has_joined() {
            info!("the cluster decides over this board's guests: see 'hearth guest --help'");
        } else if let Some(slot) = self.board().guests.find(guest) {
            command(slot);
        }
    }

    fn measure(&self, guest: usize, start: impl FnOnce() -> Result<(), CopyError>) {
        if let Some(slot) = self.board().guests.find(guest)
            && let Err(error) = start()
        {
            warn!("guest {} is not measured: {error}", slot.guest.name);
        }
    }

    fn stop_guests(&self) {
        self.board()
            .guests
            .all()
            .for_each(|slot| slot.guest.end(self, Stop::Ended));
    }

    fn log_parts(&self) {
        let (board, now) = (self.board(), time::now());
        for GuestSlot { guest, starts, .. } in board.guests.all() {
            let state = match (
                board.guests.is_running(guest.id),
                board.guests.is_frozen(guest.id),
            ) {
                (true, false) if guest.is_asleep() => "asleep",
                (true, false) => "running",
                (true, true) => "frozen",
                (false, _) => "stopped",
            };
            info!(
                "status: guest {} {state}, started {} times",
                guest.name,
                starts.load(Ordering::Relaxed)
            );
        }
        let idle_ms = time::microseconds(self.idle_time(now)) / 1_000;
        info!("status: load: the cores have had nothing to do for {idle_ms} ms");
        for slot in board.guests.all() {
            let time = board.guests.cpu_time(slot, now);
            info!(
                "status: load: guest {} has run for {} ms, and waited for a core for {} ms",
                slot.guest.name,
                time.used_us / 1_000,
                time.waited_us / 1_000
            );
        }
        board.member.log_status();
        self.board().replication.log_status();
        board.protections.stats.log_status(board.guests);
        board.net().print_status(board.guests);
    }
}
