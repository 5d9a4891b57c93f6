//! Tests that need the agent's private parts. Whole clusters of agents are tested in `tests/agent`.

use super::*;
use crate::node::{Effect, Journal, Sink};
use crate::service::load::{BoardLoad, MAX_LOAD};
use crate::state::types::Protection;
use crate::wire::auth::ClusterKey;
use crate::wire::codec::{Wire as _, Writer};

/// Its board is number 0.
type SmallAgent = Agent<ClusterKey, 4, 4, 4, 8>;

struct UnusedHost;

impl NoGuests for UnusedHost {}

impl AgentHost<4, 4, 4> for UnusedHost {
    fn send(&mut self, _: Destination, _: &[u8]) {
        panic!("nothing should be sent");
    }

    fn persist(&mut self, _: Journal, _: &[u8]) {
        panic!("nothing should be written");
    }
}

#[test]
fn a_standby_without_an_address_is_given_up() {
    let mut agent = SmallAgent::new();
    let (_, out) = node_and_out!(agent, &mut UnusedHost);
    out.emit(Effect::Protect {
        guest: GuestId(0),
        epoch: Epoch(1),
        id: MigrationId(9),
        to: BoardId(1),
        wanted: Protection::Memory,
    });
    let event = agent.deferred.pop_front();
    assert!(matches!(
        event,
        Some(Local::Unbacked {
            id: MigrationId(9),
            ..
        })
    ));
}

#[test]
fn what_is_no_load_changes_nothing() {
    let mut agent = SmallAgent::new();
    let (own, peer) = (BoardId(0), BoardId(1));
    let load = BoardLoad {
        cores: 1,
        used: 500,
        memory_free_mib: 64,
        guests: heapless::Vec::new(),
    };
    let mut buffer = [0; MAX_LOAD + 1];
    let mut writer = Writer::new(&mut buffer);
    load.put(&mut writer).expect("it fits");
    let used = writer.used();
    agent.on_load_report(Party::Board(peer), &buffer[..used]);

    // From here on the report has another value, so accepting it would show.
    buffer[2] ^= 1;
    for length in (0..used).chain([used + 1]) {
        agent.on_load_report(Party::Board(peer), &buffer[..length]);
    }
    for sender in [
        Party::Operator(200),
        Party::Board(own),
        Party::Board(BoardId(63)),
    ] {
        agent.on_load_report(sender, &buffer[..used]);
    }
    assert_eq!(agent.load(peer), Some(&load));
    assert_eq!(agent.load(own), None);
}
