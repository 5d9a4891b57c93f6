//! Network outages: guests pause, and resume with their standbys and migrations. `replicas::outages` has the volumes.

use cluster_proto::ids::BoardId;
use cluster_proto::state::types::{EventKind, GuestPolicy, Operation, Protection};

use super::cluster::Cluster;
use super::protection::{protected, ready_standby};
use super::services::{announcers, create_service};
use super::streams::WEB;
use crate::time::now_micros;

/// How soon a guest has to work again once the last link is back.
const RESUME_MS: u64 = 600;
/// For how long each board's link is down, in milliseconds. The last two outlast every timeout while the others have a
/// quorum.
pub const OUTAGES: [[u64; 3]; 5] = [
    [200; 3],
    [1_000; 3],
    [40_000; 3],
    [1_000, 12_000, 1_000],
    [12_000, 1_000, 1_000],
];

impl Cluster {
    /// Cuts each board off from the others for its time, and runs until all are back.
    pub fn outage(&mut self, down_ms: [u64; 3]) {
        let back_at = down_ms.map(|ms| now_micros().0 + ms * 1_000);
        self.drops = Box::new(move |hop| {
            let ends = hop.from.zip(hop.to);
            ends.is_some_and(|(from, to)| now_micros().0 < back_at[from].max(back_at[to]))
        });
        self.run_ms(down_ms.into_iter().max().unwrap());
    }

    /// Checks that something is reached soon after an outage.
    #[track_caller]
    pub fn expect_resume(&mut self, has_resumed: impl Fn(&Self) -> bool) {
        let start = now_micros();
        self.run_until("the guest resumes", has_resumed);
        let took_ms = now_micros().since(start).0 / 1_000;
        println!("resumed after {took_ms} ms");
        assert!(took_ms <= RESUME_MS);
    }

    /// The number of events of each of these kinds.
    pub fn count_events<const N: usize>(&self, kinds: [EventKind; N]) -> [usize; N] {
        self.state(2, |state| {
            kinds.map(|kind| state.events.iter().filter(|it| it.what == kind).count())
        })
    }

    /// Has the first guest wait 20 s for its board.
    pub fn delay_failover(&mut self) {
        let policy = GuestPolicy {
            failover_delay_ms: 20_000,
            check: None,
        };
        self.execute(Operation::SetPolicy { guest: WEB, policy });
        self.run_ms(100);
    }

    #[track_caller]
    fn expect_output(&mut self) {
        let count = self.received.len();
        self.expect_resume(|it| it.received.len() > count);
        self.let_guest_check_its_memory();
        assert_eq!(self.boots(), 1);
    }
}

#[test]
fn a_guest_and_its_service_resume_where_they_were() {
    let mut cluster = Cluster::with_guest_on_first_board();
    create_service(&mut cluster);
    let before = announcers(&mut cluster);
    for outage in [[1_000; 3], [6_000, 1_000, 1_000]] {
        cluster.outage(outage);
        cluster.expect_output();
        assert_eq!(announcers(&mut cluster), before);
    }
}

#[test]
fn a_protected_guest_keeps_its_standby() {
    let (mut cluster, standby) = protected(Protection::Memory);
    for mut outage in OUTAGES {
        outage.swap(1, standby);
        cluster.outage(outage);
        cluster.expect_output();
        cluster.run_ms(500);
        assert_eq!(
            cluster.count_events([EventKind::Unbacked, EventKind::Fenced]),
            [0, 0],
            "{outage:?}"
        );
    }
    cluster.boards[0].kill();
    cluster.expect_output();
    assert_eq!(cluster.senders(), [0, standby]);
}

#[test]
fn a_standby_that_stays_silent_after_an_outage_is_dropped_in_the_usual_time() {
    let (mut cluster, _) = protected(Protection::Memory);
    cluster.outage([5_000; 3]);
    cluster.lose_stream_frames(100);
    cluster.run_ms(3_000 + RESUME_MS);
    assert_eq!(cluster.count_events([EventKind::Unbacked]), [1]);
}

/// Starts a migration to board 1, and runs until that many of its chunks have been sent, or the guest is there.
fn migrate_partly(cluster: &mut Cluster, chunks: u32) {
    let sent = std::rc::Rc::new(std::cell::Cell::new(0));
    let counter = sent.clone();
    cluster.drops = Box::new(move |hop| {
        counter.set(counter.get() + u32::from(hop.is_stream() && hop.from == Some(0)));
        hop.is_stream() && counter.get() > chunks
    });
    cluster.execute(Operation::Migrate {
        guest: WEB,
        to: Some(BoardId(1)),
        downtime: None,
    });
    cluster.run_until("the chunks are sent", |it| {
        sent.get() > chunks || it.owner("web") == Some(1)
    });
}

#[test]
fn a_migration_continues_wherever_it_was_interrupted() {
    for chunks in (0..150).step_by(15) {
        let mut cluster = Cluster::with_guest_on_first_board();
        migrate_partly(&mut cluster, chunks);
        cluster.outage([1_000, 4_500, 1_000]);
        cluster.expect_resume(|it| it.senders() == [0, 1]);
        cluster.expect_output();
    }
}

#[test]
fn a_fenced_source_resumes_its_guest_wherever_the_migration_was_interrupted() {
    for chunks in (0..150).step_by(15) {
        let mut cluster = Cluster::with_guest_on_first_board();
        cluster.delay_failover();
        migrate_partly(&mut cluster, chunks);
        cluster.outage([1_500, 0, 0]);
        cluster.expect_output();
        assert_eq!(
            (cluster.count_events([EventKind::Fenced]), cluster.copies()),
            ([1], 1)
        );
    }
}

#[test]
fn a_fenced_board_resumes_a_guest_whose_standby_was_not_ready() {
    let mut cluster = Cluster::with_guest_on_first_board();
    cluster.delay_failover();
    cluster.execute(Operation::Protect {
        guest: WEB,
        wanted: Protection::Memory,
    });
    // The first checkpoint has been taken, so output is held, but the standby has not acknowledged it.
    cluster.run_until("output is held", |it| {
        it.boards[0].parts.guests.gate(0).clear().is_none()
    });
    cluster.outage([5_000, 0, 0]);
    cluster.expect_output();
    assert_eq!(
        (cluster.count_events([EventKind::Fenced]), cluster.senders()),
        ([1], vec![0])
    );
    cluster.run_until("it has a standby", |it| ready_standby(it, 0).is_some());
    // The failure detector is more tolerant just after a gap.
    cluster.run_ms(1_000);
    cluster.boards[0].kill();
    cluster.expect_output();
}
