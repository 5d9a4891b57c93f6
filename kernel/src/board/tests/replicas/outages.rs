//! Volumes through network outages, fences that their guest outlasts, and ordinary starts.

use cluster_proto::state::types::EventKind::{Fenced, OutOfStep, Owned, Unbacked};
use cluster_proto::state::types::ReplicaRules;

use super::*;
use crate::board::tests::outages::OUTAGES;
use crate::testing::disk_program::Ticket;

impl Lab {
    /// Starts requests of each kind, and lets them advance for some steps.
    fn start_requests(&mut self, byte: u8, steps: u32) -> [Ticket; 4] {
        let requests = [
            Io::Write(0, vec![byte; BLOCK_BYTES]),
            Io::Write(64, vec![byte; MAX_BYTES]),
            Io::Flush,
            Io::Read(64, BLOCK_BYTES),
        ];
        let tickets = requests.map(|io| self.drive.start(io));
        (0..steps).for_each(|_| self.cluster.step());
        tickets
    }

    #[track_caller]
    fn expect_success(&mut self, tickets: [Ticket; 4]) {
        self.cluster
            .expect_resume(|_| tickets.iter().all(|it| it.answer().is_some()));
        assert!(tickets.iter().all(|it| it.answer().unwrap().is_ok()));
        self.cluster.run_ms(1_000);
    }

    #[track_caller]
    fn expect_written(&mut self, byte: u8) {
        self.expect(0, byte);
        assert!(self.cluster.io(self.drive, Io::Read(64, MAX_BYTES)) == Ok(vec![byte; MAX_BYTES]));
    }
}

#[test]
fn an_outage_drops_no_copy_even_with_the_shortest_timeout() {
    for wanted in [Protection::None, Protection::Memory] {
        let mut lab = Lab::replicated(|_| pool());
        let rules = ReplicaRules {
            patience_s: 1,
            ..ReplicaRules::DEFAULT
        };
        lab.cluster
            .execute(Operation::SetRules { guest: DB, rules });
        lab.cluster
            .execute(Operation::Protect { guest: DB, wanted });
        lab.cluster.run_ms(500);
        for (byte, outage) in (2..).zip(OUTAGES) {
            let tickets = lab.start_requests(byte, byte.into());
            lab.cluster.outage(outage);
            lab.expect_success(tickets);
            assert_eq!(
                lab.cluster.count_events([OutOfStep, Unbacked, Fenced]),
                [0; 3],
                "{outage:?}"
            );
        }
        lab.cluster.boards[0].kill();
        lab.expect_written(1 + OUTAGES.len() as u8);
    }
}

#[test]
fn a_fenced_board_resumes_its_writes_in_flight_and_keeps_the_copy() {
    let mut lab = Lab::replicated(|_| pool());
    lab.cluster.delay_failover();
    for (round, down_ms) in (1..).zip([1_000, 12_000, 1_000, 1_000]) {
        let tickets = lab.start_requests(round + 1, 3 * u32::from(round - 1));
        lab.cluster.outage([down_ms, 0, 0]);
        lab.expect_success(tickets);
        lab.expect_written(round + 1);
        assert_eq!(
            lab.cluster.count_events([OutOfStep, Fenced]),
            [0, round.into()]
        );
    }
    lab.cluster.reboot(0);
    lab.expect_written(5);
    assert_eq!(lab.cluster.owner("db"), Some(1));
}

#[test]
fn a_follower_that_restarts_while_the_owner_is_fenced_is_resynced() {
    let mut lab = Lab::replicated(|_| pool());
    lab.cluster.delay_failover();
    let tickets = lab.start_requests(2, 4);
    lab.cluster.outage([1_000, 0, 0]);
    lab.cluster.reboot(1);
    lab.cluster.outage([3_000, 0, 0]);
    lab.expect_success(tickets);
    lab.wait_for_members(&[0, 1]);
    lab.cluster.reboot(0);
    lab.expect_written(2);
    assert_eq!(lab.cluster.owner("db"), Some(1));
}

#[test]
fn a_fenced_board_resumes_a_guest_with_a_local_volume() {
    let mut lab = Lab::boot(&[local("data")], |_| pool());
    lab.cluster.delay_failover();
    lab.cluster.isolate(0);
    let mut tickets = lab.start_requests(2, 1);
    while !lab.cluster.boards[0]
        .parts
        .guests
        .find(0)
        .unwrap()
        .guest
        .is_frozen()
    {
        if tickets.iter().all(|it| it.answer().is_some()) {
            tickets = lab.start_requests(2, 0);
        }
        lab.cluster.step();
    }
    lab.cluster.outage([2_000, 0, 0]);
    lab.expect_success(tickets);
    lab.expect_written(2);
    assert_eq!(lab.cluster.count_events([Fenced]), [1]);
    assert_eq!(lab.cluster.boards[0].logged("is to start here"), 1);
}

#[test]
fn a_guest_that_never_writes_keeps_its_copy_when_it_restarts() {
    let guests = [disk_guest("db", &[replicated("data")])];
    let mut cluster = Cluster::start_with(3, &guests, || Some(pool()));
    cluster.run_until("both copies are in sync", |it| {
        it.state(2, |state| state.in_sync(DB).len() == 2)
    });
    cluster.execute(Operation::Restart { guest: DB });
    cluster.run_ms(4_000);
    assert_eq!(cluster.count_events([Owned, OutOfStep]), [2, 0]);
}
