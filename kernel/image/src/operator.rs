//! What the operator asks for at the board's own console.

use core::sync::atomic::Ordering;

use el2_hyp::arch::timer;
use el2_hyp::guest::Stop;

use crate::console::{self, Command};
use crate::host::CoreHost;
use crate::wiring::streams::{MIGRATIONS, PROTECTIONS};
use crate::{
    agent, guests, health, info, memory, net, percore, power, replication, standalone, usage, warn,
};

/// Sees to everything that has come in on the line.
pub fn serve(host: &CoreHost) {
    console::CONSOLE.interrupt(|command| match command {
        Command::Input { guest, byte } => {
            if let Some(slot) = guests::find(guest) {
                // A guest that does not read loses what its FIFO cannot hold, as on a real line.
                let _ = slot.guest.receive(host, byte);
            }
        }
        Command::Freeze { .. }
        | Command::Restart { .. }
        | Command::Migrate { .. }
        | Command::Protect { .. }
            if agent::is_member() =>
        {
            info!("the cluster decides over this board's guests: see 'hearth guest --help'");
        }
        Command::Freeze { guest } => {
            if let Some(slot) = guests::find(guest) {
                standalone::freeze_or_resume(slot);
            }
        }
        Command::Restart { guest } => {
            if let Some(slot) = guests::find(guest) {
                standalone::recreate(host, slot);
            }
        }
        Command::Migrate { guest } => {
            if let Some(slot) = guests::find(guest) {
                kernel::rehearsal::migrate(host, slot);
            }
        }
        Command::Protect { guest } => {
            if let Some(slot) = guests::find(guest) {
                kernel::rehearsal::toggle_protection(host, slot);
            }
        }
        Command::MeasureDirtyRate { guest, every_ms } => {
            if let Some(slot) = guests::find(guest)
                && let Err(why) = kernel::migration::DirtyRateProbe::start(host, guest, every_ms)
            {
                warn!("guest {} is not measured: {why}", slot.guest.name);
            }
        }
        #[cfg(not(feature = "packing"))]
        Command::MeasureCompression { .. } => {
            warn!("only the image from `scripts/build packing` measures that")
        }
        #[cfg(feature = "packing")]
        Command::MeasureCompression { guest } => {
            if let Some(slot) = guests::find(guest)
                && let Err(why) = crate::packing::start(host, guest)
            {
                warn!("guest {} is not measured: {why}", slot.guest.name);
            }
        }
        Command::Hold { step } => MIGRATIONS.breakpoint.set(step),
        Command::History => MIGRATIONS.log_history(),
        Command::Status => print_status(),
        Command::PowerOff => {
            guests::all().for_each(|slot| slot.guest.end(host, Stop::Ended));
            power::off();
        }
        Command::Reboot => {
            guests::all().for_each(|slot| slot.guest.end(host, Stop::Ended));
            power::restart();
        }
    });
    guests::all().for_each(|slot| slot.guest.resume_consoles(host));
}

/// Tells the operator how the board is.
fn print_status() {
    let (free, frames) = memory::frames();
    let own = crate::boot::image::end() - crate::boot::image::start();
    info!(
        "status: {} cores, {free} of {frames} frames free, own memory {own} bytes (heap {} in use)",
        crate::smp::running(),
        memory::heap_used(),
    );
    for slot in guests::all() {
        let id = slot.guest.id;
        let state = match (guests::is_running(id), guests::is_frozen(id)) {
            (true, false) if slot.guest.is_asleep() => "asleep",
            (true, false) => "running",
            (true, true) => "frozen",
            _ => "stopped",
        };
        let starts = slot.starts.load(Ordering::Relaxed);
        info!(
            "status: guest {} {state}, started {starts} times",
            slot.guest.name
        );
    }
    usage::log_status();
    power::log_status();
    health::print_status();
    agent::log_status();
    replication::print_status();
    PROTECTIONS.stats.log_status(&guests::GUESTS);
    if let Some(network) = net::network() {
        network.print_status(&guests::GUESTS);
    }
    for (core, instructions) in percore::instructions().enumerate() {
        let now = timer::microseconds(timer::now());
        match instructions {
            0 => info!("status: core {core} does not count instructions"),
            _ => info!(
                "status: core {core} has retired {instructions} instructions at EL2 by {now} us"
            ),
        }
    }
}
