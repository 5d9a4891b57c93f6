//! The hiccups that QEMU cannot make: transaction errors, resets and stalls of USB disks.
//!
//! Whole boards run in virtual time. Each one's disk is the shipped USB driver on the model of a Raspberry Pi 4
//! (`ssd`), and a guest writes throughout (`writer`). `scripts/bench hiccups` reports the results.

mod ssd;
mod writer;

#[path = "../../../platform/tests/usb"]
#[expect(dead_code, reason = "the driver's own tests use the rest")]
mod usb {
    pub mod model;
    pub mod rig;
}

use cluster_proto::ids::GuestId;
use kernel::board::rig::cluster::Cluster;
use kernel::testing::disk_program::Drive;
use kernel::testing::package::{disk_guest, local, replicated};
use kernel::testing::{FakeDisk, advance_us, machine};
use storage::Kind;

use ssd::ModelSsd;
use usb::model::bridge::{Glitch, Stage};
use usb::model::device::Refusal;
use usb::model::{MS, SECOND};
use writer::Writer;

const GUEST: &str = "db";
const VOLUME: &str = "data";
const TEN_YEARS_US: u64 = 3_653 * 86_400 * SECOND;
const SHORTEST_STALL_US: u64 = 200 * MS;
const LONGEST_STALL_US: u64 = 50 * SECOND;
/// The longest step of the boards' clock.
const STEP_US: u64 = 10 * MS;
/// How long a cluster may take to be whole again after a hiccup.
const RECOVERY_US: u64 = 200 * SECOND;
/// The glitches after which the driver resets the disk.
const RESETS: [Glitch; 6] = [
    Glitch::PhaseError,
    Glitch::WrongTag,
    Glitch::Noise(Stage::Data),
    Glitch::Noise(Stage::Status),
    Glitch::Refuse(Stage::Status, Refusal::Babble),
    Glitch::Crash,
];

/// What a series of hiccups has done to the guest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Harm {
    /// How often it has booted again.
    pub reboots: u32,
    /// Its requests that have failed.
    pub io_errors: u32,
    /// The reads that lacked a completed write, also after a final flush and power cut.
    pub lost_writes: u32,
}

/// The result of a series.
#[derive(Clone, Copy, Debug)]
pub struct Series {
    /// What went wrong.
    pub harm: Harm,
    /// The guest's completed writes.
    pub writes: u64,
    /// How often a board has found its disk again and written the unflushed data again.
    pub pauses: usize,
}

struct Site {
    cluster: Cluster,
    ssds: Vec<ModelSsd>,
    writer: Writer,
    random: fastrand::Rng,
}

/// Runs hiccups on a new cluster of `boards`, whose guest has two copies if it can. They are a transaction error, a
/// reset and a stall in turn. The stalls rise to 50 s, and the seed chooses the rest, also the boards' uptime.
///
/// # Panics
/// If the cluster does not recover from one.
#[must_use]
pub fn series(boards: u8, hiccups: u32, seed: u64) -> Series {
    let mut site = Site::start(boards, seed);
    let stalls = hiccups / 3;
    for number in 0..hiccups {
        let glitch = match number % 3 {
            0 => {
                let stages = [Stage::Command, Stage::Data, Stage::Status];
                Glitch::Refuse(stages[site.random.usize(..3)], Refusal::Silence)
            }
            1 => RESETS[site.random.usize(..RESETS.len())],
            _ => Glitch::Delay(stall_us(number / 3 + 1, stalls)),
        };
        site.strike(glitch);
    }
    site.finish()
}

/// The length of a stall, which rises logarithmically with its number from 1 to `count`.
fn stall_us(number: u32, count: u32) -> u64 {
    let range = (LONGEST_STALL_US / SHORTEST_STALL_US) as f64;
    (SHORTEST_STALL_US as f64 * range.powf(f64::from(number) / f64::from(count))) as u64
}

impl Site {
    fn start(boards: u8, seed: u64) -> Self {
        // The benchmark's results are on standard output.
        machine::log_to_stderr();
        let mut random = fastrand::Rng::with_seed(seed);
        advance_us(random.u64(..TEN_YEARS_US));
        let new_disk =
            |_| ModelSsd::behind(FakeDisk::with_pool().with_volume(VOLUME, Kind::Thin, 1));
        let (disks, ssds): (Vec<_>, _) = (0..boards).map(new_disk).unzip();
        let backing = match boards {
            1 => local(VOLUME),
            _ => replicated(VOLUME),
        };
        let (guest, disks) = (
            disk_guest(GUEST, &[backing]),
            std::cell::RefCell::new(disks),
        );
        let writer = Writer::new(Drive::of(&guest, 0), random.u64(..));
        let mut cluster = Cluster::start_with(boards, &[guest], || disks.borrow_mut().pop());
        cluster.max_step_us = STEP_US;
        let mut site = Self {
            cluster,
            ssds,
            writer,
            random,
        };
        site.recover();
        site
    }

    /// Hits the disks of any non-empty set of the boards that have a copy.
    fn strike(&mut self, glitch: Glitch) {
        let targets = self.random.u8(1..1 << self.ssds.len().min(2));
        // The disks are in the reverse order of their boards.
        for (board, ssd) in self.ssds.iter().rev().enumerate() {
            if targets >> board & 1 != 0 {
                eprintln!("board {board}: {glitch:?}");
                ssd.set_reset_loses_cache(self.random.bool());
                ssd.inject(glitch);
            }
        }
        self.recover();
    }

    /// Lets the guest write until every glitch has struck and all copies are in sync, and checks its data.
    fn recover(&mut self) {
        let deadline = kernel::time::after_us(RECOVERY_US);
        loop {
            let has_struck = !self.ssds.iter().any(ModelSsd::has_pending_glitch);
            self.writer.write_batch(&mut self.cluster);
            let copies = || self.cluster.state(0, |it| it.in_sync(GuestId(0)).len());
            if has_struck && (self.ssds.len() == 1 || copies() == 2) {
                return self.writer.verify(&mut self.cluster);
            }
            assert!(
                kernel::time::now() < deadline,
                "the cluster does not recover"
            );
            self.cluster.run_ms(self.random.u64(..200));
        }
    }

    fn finish(mut self) -> Series {
        let boards = self.cluster.boards.iter();
        let pauses = boards.map(|it| it.logged("the disk paused for")).sum();
        let reboots = self.writer.drive.boots() - 1;
        self.writer.flush(&mut self.cluster);
        (0..self.ssds.len()).for_each(|board| self.cluster.reboot(board));
        self.writer.verify(&mut self.cluster);
        Series {
            harm: Harm {
                reboots,
                ..self.writer.harm
            },
            writes: self.writer.writes,
            pauses,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn harms_nobody(boards: u8) {
        let series = series(boards, 6, boards.into());
        assert_eq!(series.harm, Harm::default());
        assert!(series.writes > 100 && series.pauses > 0, "{series:?}");
    }

    #[test]
    fn hiccups_only_delay_a_sole_copy() {
        harms_nobody(1);
    }

    #[test]
    fn hiccups_only_delay_a_replicated_volume() {
        harms_nobody(3);
    }
}
