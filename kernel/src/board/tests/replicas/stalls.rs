//! Disks that stall for up to [`DISK_STALL`]. That must delay the guest, and do nothing else.

use cluster_proto::limits::{DISK_STALL, DISK_TIMEOUT, STALLS_IN_A_ROW};
use cluster_proto::manifest::Name;
use cluster_proto::state::types::{ReplicaRules, Wanted};

use super::*;
use crate::net::datagram::BULK_PORT;
use crate::testing::disk_program::Ticket;
use crate::time::now_micros;

/// The stalls of each campaign. There are five.
const STALLS: u64 = 10;

impl Lab {
    fn members(&self) -> usize {
        self.cluster
            .state(2, |it| it.replicas(DB).unwrap().in_sync.len())
    }

    /// Writes small blocks and whole chunks, so that many commands queue up, and flushes them.
    fn start_burst(&self, byte: u8) -> Vec<Ticket> {
        let small = [8, 24, 40].map(|sector| Io::Write(sector, vec![byte; BLOCK_BYTES]));
        let large = [512, 1024].map(|sector| Io::Write(sector, vec![byte; 128 << 10]));
        let all = small.into_iter().chain(large).chain([Io::Flush]);
        all.map(|io| self.drive.start(io)).collect()
    }

    /// The resyncs and warnings so far.
    fn incidents(&self) -> usize {
        let boards = self.cluster.boards.iter();
        boards
            .map(|it| it.logged("is in sync again") + it.logged("warning"))
            .sum()
    }

    /// Checks that both copies are in sync, and that nothing has gone wrong since there were so many `incidents`.
    #[track_caller]
    fn assert_unharmed(&mut self, incidents: usize) {
        self.cluster.run_ms(100);
        assert_eq!((self.members(), self.incidents()), (2, incidents));
        let failures = self.cluster.state(2, |it| it.guest(DB).unwrap().failures);
        assert_eq!(failures, 0);
    }

    /// Stalls the three boards' disks in turn, one of which is the leader's. Each stall begins with a burst of writes
    /// and with `begin`, and is followed by `finish`.
    fn campaign(
        &mut self,
        seed: u64,
        mut begin: impl FnMut(&mut Self, u64),
        mut finish: impl FnMut(&mut Self, u64),
    ) {
        let mut random = seed;
        for round in 0..STALLS {
            random = random.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(1);
            // Each board has the longest stall first.
            let stall = match round {
                0..3 => DISK_STALL.0,
                _ => 250_000 + (random >> 32) % (DISK_STALL.0 - 250_000),
            };
            let (disk, byte) = (self.disk((round % 3) as usize).clone(), round as u8 + 2);
            // The stall hits one of the next four commands.
            let before = std::iter::repeat_n(0, (random >> 30) as usize % 4);
            disk.state().stalls.extend(before.chain([stall]));
            let burst = self.start_burst(byte);
            self.cluster.run_ms(1);
            begin(self, round);
            for ticket in burst {
                self.cluster.wait_for(ticket).unwrap();
            }
            finish(self, round);
            // Writes and log entries make sure that it has happened.
            while disk.state().is_stalling() {
                self.cluster.execute(Operation::Want {
                    guest: DB,
                    wanted: Wanted::Running,
                });
                self.write(0, 1);
                self.cluster.run_ms(200);
            }
            self.expect(1024, byte);
        }
    }
}

#[test]
fn stalls_under_writes_and_snapshots_drop_no_copy() {
    for takes_snapshots in [false, true] {
        let mut lab = Lab::replicated(|_| pool());
        let incidents = lab.incidents();
        let snapshot = |lab: &mut Lab, round: u64| {
            if takes_snapshots {
                lab.snapshot(round + 1, &format!("s{round}")).unwrap();
            }
        };
        lab.campaign(1 + u64::from(takes_snapshots), snapshot, |_, _| ());
        lab.assert_unharmed(incidents);
        assert_eq!(lab.cluster.boards[0].logged("is to start here"), 1);
    }
}

#[test]
fn stalls_abort_no_migration_and_drop_no_copy() {
    let mut lab = Lab::replicated(|_| pool());
    let (incidents, target) = (lab.incidents(), |round| 1 - round as usize % 2);
    let migrate = |lab: &mut Lab, round| {
        lab.cluster.execute(Operation::Migrate {
            guest: DB,
            to: Some(BoardId(target(round) as u8)),
            downtime: None,
        });
    };
    lab.campaign(3, migrate, |lab, round| {
        lab.cluster.run_until("it has migrated", |it| {
            it.owner("db") == Some(target(round))
        });
    });
    lab.assert_unharmed(incidents);
}

#[test]
fn stalls_keep_a_protected_guests_standby() {
    let mut lab = Lab::replicated(|_| pool());
    let protect = Operation::Protect {
        guest: DB,
        wanted: Protection::Memory,
    };
    lab.under_load(protect, |it| ready_standby(it, 0).is_some());
    let incidents = lab.incidents();
    lab.campaign(4, |_, _| (), |_, _| ());
    lab.assert_unharmed(incidents);
    assert_eq!(lab.cluster.boards[0].logged("has a standby"), 1);
}

#[test]
fn stalls_restart_no_resync() {
    let mut lab = Lab::replicated(|_| pool());
    let reboot_follower = |lab: &mut Lab| {
        lab.cluster.boards[1].kill();
        lab.wait_for_members(&[0]);
        lab.cluster.reboot(1);
    };
    reboot_follower(&mut lab);
    let finish = |lab: &mut Lab, _| {
        let began = now_micros();
        lab.wait_for_members(&[0, 1]);
        // A stream that has timed out would be opened again only after another ten seconds.
        assert!(now_micros().since(began).0 < DISK_STALL.0 + DISK_TIMEOUT.0);
        if !lab.disk(1).state().is_stalling() {
            reboot_follower(lab);
        }
    };
    lab.campaign(5, |_, _| (), finish);
    assert_eq!(lab.cluster.boards[0].logged("is to start here"), 1);
}

#[test]
fn a_former_owner_whose_disk_stalls_stays_in_sync() {
    let mut lab = Lab::replicated(|_| pool());
    let incidents = lab.incidents();
    // The barrier that follows a write is the owner's own request, which a migration does not wait for.
    lab.write(0, 2);
    lab.disk(0).state().stalls.extend([DISK_STALL.0]);
    lab.cluster.run_until("the barrier begins", |it| {
        !it.boards[0].parts.replication.write_back()
    });
    lab.cluster.execute(Operation::Migrate {
        guest: DB,
        to: Some(BoardId(1)),
        downtime: None,
    });
    lab.cluster
        .run_until("it has migrated", |it| it.owner("db") == Some(1));
    lab.write(0, 3);
    lab.assert_unharmed(incidents);
}

#[test]
fn a_guest_that_is_stopped_during_a_stall_needs_no_resync() {
    for board in [0, 1] {
        let mut lab = Lab::replicated(|_| pool());
        let incidents = lab.incidents();
        lab.disk(board).state().stalls.extend([DISK_STALL.0]);
        // These outgrow the follower's buffer, so that some have yet to be sent.
        for at in 0..8 {
            let write = Io::Write(at % 4 * 512, vec![2; MAX_BYTES]);
            lab.drive.start(write);
        }
        lab.cluster.run_ms(100);
        for wanted in [Wanted::Stopped, Wanted::Running] {
            lab.cluster.execute(Operation::Want { guest: DB, wanted });
            lab.cluster.run_until("the guest follows", |it| {
                it.owner("db").is_some() == (wanted == Wanted::Running)
            });
        }
        lab.write(0, 3);
        lab.assert_unharmed(incidents);
    }
}

#[test]
fn a_follower_is_kept_through_stalls_in_a_row_but_not_for_ever() {
    let timeout = DISK_TIMEOUT.0;
    // The follower also acknowledges the barrier that comes within five seconds, which counts as an answer.
    let slack = 5_500_000;
    // The stalls, and when the flush ends at the earliest.
    for (stalls, waited, members) in [
        (vec![DISK_STALL.0; 2], 2 * DISK_STALL.0, 2),
        (vec![2 * timeout], timeout, 1),
        (vec![timeout - 500_000; 9], STALLS_IN_A_ROW * timeout, 1),
    ] {
        let mut lab = Lab::replicated(|_| pool());
        lab.cluster.run_ms(100);
        lab.disk(1).state().stalls.extend(stalls);
        let began = now_micros();
        lab.write(8, 2);
        let flush = lab.drive.start(Io::Flush);
        lab.cluster.run_ms(waited / 1_000 - 100);
        assert!(flush.answer().is_none());
        lab.cluster.wait_for(flush).unwrap();
        assert!(now_micros().since(began).0 < waited + slack);
        assert_eq!(lab.members(), members);
    }
}

#[test]
fn only_a_restarted_owner_waits_a_long_replica_timeout_for_a_first_answer() {
    let rules = ReplicaRules {
        patience_s: 13,
        ..ReplicaRules::DEFAULT
    };
    for (has_restarted, limit) in [(false, DISK_TIMEOUT), (true, rules.timeout())] {
        let volume = Name::new("data").unwrap();
        let mut lab = Lab::boot(&[Backing::Replicated { volume, rules }], |_| pool());
        lab.wait_for_members(&[0, 1]);
        let want = |wanted| Operation::Want { guest: DB, wanted };
        lab.cluster.execute(want(Wanted::Stopped));
        lab.cluster.run_ms(500);
        // The members stay in the cluster, but their streams do not get through.
        let is_stream = |frame: &[u8]| frame.get(36..38) == Some(&BULK_PORT.to_be_bytes());
        lab.cluster.drops = Box::new(move |hop| is_stream(hop.frame));
        if has_restarted {
            (0..2).for_each(|board| lab.cluster.reboot(board));
            lab.cluster.run_ms(2_000);
        }
        lab.cluster.execute(want(Wanted::Running));
        let began = now_micros();
        lab.write(8, 2);
        let waited = now_micros().since(began);
        assert!(waited.0.abs_diff(limit.0) < 1_000_000, "{waited:?}");
        assert_eq!(lab.members(), 1);
    }
}
