//! Faults and checks that the tests of migration, saves and protection share.

use cluster_proto::ids::{BoardSet, GuestId};
use cluster_proto::manifest::Guest;
use cluster_proto::state::types::{GuestSettings, Operation, Outcome};

use super::cluster::{Cluster, Hop};
use crate::net::datagram::{self, BULK_PORT};
use crate::testing::package::guest;
use crate::testing::program::CLIENT_MAC;

pub const WEB: GuestId = GuestId(0);

impl Hop<'_> {
    /// True for the chunks and acks of a stream between boards.
    pub fn is_stream(&self) -> bool {
        datagram::port_of(self.frame) == Some(BULK_PORT)
    }
}

impl Cluster {
    /// Three boards, with a guest that has run on the first for a while and may move to any other.
    pub fn with_guest_on_first_board() -> Self {
        Self::with_first_board_running(guest("web"))
    }

    /// The same with any counting guest.
    pub fn with_first_board_running(guest: Guest) -> Self {
        let mut cluster = Self::start(
            3,
            &[Guest {
                allowed: 1,
                ..guest
            }],
        );
        // The switches must learn the client's address, or their flood limit would cut a burst of released frames.
        cluster
            .from_tool
            .push([&[0xff; 6][..], &CLIENT_MAC, &[0x88, 0xb5], &[0; 46]].concat());
        let allow_all = |it: &mut GuestSettings| it.allowed = BoardSet(0b111);
        cluster.execute(cluster.state(0, |state| test_kit::revise(state, WEB, allow_all)));
        cluster.let_guest_check_its_memory();
        cluster
    }

    /// Submits a command that the cluster must accept.
    #[track_caller]
    pub fn execute(&mut self, operation: Operation) {
        let outcome = self.submit(operation);
        assert!(!matches!(outcome, Outcome::Refused { .. }), "{outcome:?}");
    }

    /// Loses this share of all stream frames at random. Heartbeats still pass.
    pub fn lose_stream_frames(&mut self, percent: u32) {
        self.drops = Box::new(move |hop| {
            hop.is_stream() && u32::from_le_bytes(crate::random::draw()) % 100 < percent
        });
    }

    #[track_caller]
    pub(super) fn run_until_logged(&mut self, board: usize, text: &str) {
        let before = self.boards[board].logged(text);
        self.run_until(text, |cluster| cluster.boards[board].logged(text) > before);
    }

    /// Runs until the guest has counted far enough to check every page that it writes.
    #[track_caller]
    pub fn let_guest_check_its_memory(&mut self) {
        let count = self.received.len() + 40;
        self.run_until("the guest counts on", |cluster| {
            cluster.received.len() >= count
        });
    }

    /// The number of occupied guest slots on the boards that are on.
    pub fn copies(&self) -> usize {
        self.boards
            .iter()
            .filter(|board| board.is_on())
            .map(|board| board.parts.guests.all().count())
            .sum()
    }

    /// Checks that the client has received every number once, in order.
    #[track_caller]
    pub fn assert_nothing_lost(&self) {
        assert!(!self.received.is_empty());
        for (received, expected) in self.received.iter().zip(1..) {
            assert_eq!(received.number, expected, "{received:?}");
        }
    }
}
