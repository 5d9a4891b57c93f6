//! Agents whose boards die, sleep, refuse and forget.

use cluster_proto::agent::peers::Endpoint;
use cluster_proto::ids::{BoardId, GuestId, Micros, Span};
use cluster_proto::limits::HEARTBEAT;
use cluster_proto::node::{LinkState, Path};
use cluster_proto::service::{ImageRefusal, ServiceMessage};
use cluster_proto::state::types::{Operation, Outcome, Phase, Wanted};
use test_kit::{Cluster, FullAgent, board_endpoint, create, example_kernel, image_of, new_guest};

use super::{WEB, linked, new_cluster, upload};

#[test]
fn a_guest_starts_once_and_again_elsewhere_when_its_board_dies() {
    let mut cluster = new_cluster(&[0, 1, 2]);
    cluster.run_until("a running guest", Span::millis(3_000), |cluster| {
        cluster.owner(WEB).is_some()
    });
    let first = cluster.owner(WEB).expect("just seen");
    cluster.turn_off(first);
    let died = cluster.now;
    cluster.run_until(
        "a running guest elsewhere",
        Span::millis(2_000),
        |cluster| cluster.owner(WEB).is_some_and(|owner| owner != first),
    );
    let took = cluster.now.since(died);
    assert!(took < Span::millis(1_000), "it took {took} us");
    let starts: usize = cluster.boards.iter().map(|board| board.started.len()).sum();
    assert_eq!(starts, 2);
}

#[test]
fn a_board_that_wakes_late_is_silent_by_the_clock_and_gives_its_copy_up() {
    let mut cluster = new_cluster(&[0, 1, 2]);
    cluster.run_until("a running guest", Span::millis(3_000), |cluster| {
        cluster.owner(WEB).is_some()
    });
    let paused = cluster.owner(WEB).expect("just seen");
    cluster.turn_off(paused);
    cluster.run(Span::millis(5_000));
    // Its permit ran out while it slept, whatever it does first.
    assert!(cluster.boards[paused].guests[&GuestId(0)].until < cluster.now);
    cluster.off.remove(&paused);
    cluster.run_until("its copy gone", Span::millis(3_000), |cluster| {
        cluster.boards[paused].guests.is_empty()
    });
    cluster.run(Span::millis(1_000));
    assert!(cluster.owner(WEB).is_some_and(|owner| owner != paused));
}

#[test]
fn an_image_is_fetched_where_it_is_not() {
    let mut cluster = new_cluster(&[2]);
    cluster.network.loss_per_mille = 30;
    cluster.run_until("a running guest", Span::millis(8_000), |cluster| {
        cluster.owner(WEB).is_some()
    });
    let owner = cluster.owner(WEB).expect("just seen");
    assert_eq!(owner, 0);
    let (kernel, bytes) = example_kernel();
    let stored = &cluster.boards[owner].images[&kernel];
    assert!(stored.is_complete && stored.bytes == bytes);
    cluster.network.loss_per_mille = 0;
    cluster.run(Span::millis(500));
    let state = cluster.agents[0].node().cluster_state();
    let image = state
        .images
        .iter()
        .find(|image| image.digest == kernel)
        .expect("known");
    assert!(
        image.held.has(BoardId(owner as u8)),
        "it is known to be there now"
    );
}

#[test]
fn a_source_that_dies_is_replaced() {
    let mut cluster = new_cluster(&[1, 2]);
    cluster.run_until("a fetch under way", Span::millis(3_000), |cluster| {
        cluster.boards[0]
            .images
            .values()
            .any(|image| !image.is_complete)
    });
    // Board 0 asks the next one first.
    cluster.turn_off(1);
    cluster.run_until("a running guest", Span::millis(6_000), |cluster| {
        cluster.owner(WEB) == Some(0)
    });
}

#[test]
fn a_guest_whose_image_nobody_has_fails_and_is_tried_again() {
    let mut cluster = new_cluster(&[]);
    cluster.run(Span::millis(9_000));
    assert_eq!(cluster.owner(WEB), None);
    let failures = cluster.agents[0]
        .node()
        .cluster_state()
        .guest(GuestId(0))
        .expect("known")
        .failures;
    assert!(failures > 0, "its start has failed");
    assert!(cluster.boards.iter().all(|board| board.guests.is_empty()));
}

#[test]
fn a_tool_gives_an_image_and_a_guest_starts_from_it() {
    let mut cluster = new_cluster(&[0, 1, 2]);
    cluster.run_until("a running guest", Span::millis(3_000), |cluster| {
        cluster.owner(WEB).is_some()
    });
    cluster.network.loss_per_mille = 20;
    let (digest, bytes) = image_of(11, 100_001);
    assert_eq!(upload(&mut cluster, 1, digest, &bytes), Ok(()));
    let stored = &cluster.boards[1].images[&digest];
    assert!(stored.is_complete && stored.bytes == bytes);
    cluster.network.loss_per_mille = 0;
    cluster.run(Span::millis(500));
    let outcome = cluster.submit(create(new_guest("new", digest)));
    assert_eq!(outcome, Outcome::Done { number: 1 });
    cluster.run_until("the new guest", Span::millis(5_000), |cluster| {
        cluster
            .boards
            .iter()
            .any(|board| board.guests.contains_key(&GuestId(1)))
    });
}

#[test]
fn an_image_that_is_not_what_it_is_called_is_refused() {
    let mut cluster = new_cluster(&[0, 1, 2]);
    cluster.run(Span::millis(1_000));
    let (_, bytes) = image_of(11, 5_000);
    assert_eq!(
        upload(&mut cluster, 1, [5; 32], &bytes),
        Err(ImageRefusal::Digest)
    );
    assert!(
        !cluster.boards[1].images.contains_key(&[5; 32]),
        "nothing is left of it"
    );
    let (digest, bytes) = image_of(12, 300_000);
    assert_eq!(
        upload(&mut cluster, 1, digest, &bytes),
        Err(ImageRefusal::NoRoom)
    );
}

#[test]
fn a_start_that_is_refused_is_reported() {
    let mut cluster = new_cluster(&[0, 1, 2]);
    cluster.script.start_error = Some("refused");
    cluster.run(Span::millis(2_000));
    let guest = cluster.agents[0]
        .node()
        .cluster_state()
        .guest(GuestId(0))
        .expect("known")
        .clone();
    assert!(guest.failures > 0);
    cluster.script.start_error = None;
    cluster.run_until("a running guest", Span::millis(20_000), |cluster| {
        cluster.owner(WEB).is_some()
    });
}

#[test]
fn a_guest_waiting_for_its_image_can_be_called_off() {
    let mut cluster = new_cluster(&[2]);
    cluster.network.loss_per_mille = 0;
    cluster.run_until("a fetch under way", Span::millis(3_000), |cluster| {
        cluster
            .boards
            .iter()
            .any(|board| board.images.values().any(|image| !image.is_complete))
    });
    let wanted = Wanted::Stopped;
    cluster.submit(Operation::Want {
        guest: GuestId(0),
        wanted,
    });
    cluster.run(Span::millis(1_000));
    let guest = cluster.agents[0]
        .node()
        .cluster_state()
        .guest(GuestId(0))
        .expect("known")
        .clone();
    assert_eq!(guest.phase, Phase::Unowned);
    assert!(cluster.boards.iter().all(|board| board.guests.is_empty()));
}

#[test]
fn a_console_is_read_and_typed_at_where_the_guest_is() {
    let mut cluster = new_cluster(&[0, 1, 2]);
    cluster.run_until("a running guest", Span::millis(3_000), |cluster| {
        cluster.owner(WEB).is_some()
    });
    let owner = cluster.owner(WEB).expect("just seen");
    let guest = GuestId(0);
    while !cluster.send_message(owner, &ServiceMessage::Listen { guest, from: 10 }) {
        cluster.run(Span::millis(5));
    }
    cluster.send_message(
        owner,
        &ServiceMessage::Input {
            guest,
            stream: 1,
            from: 0,
            bytes: b"root",
        },
    );
    cluster.run(Span::millis(5));
    let said = ServiceMessage::get(&cluster.messages[0].1);
    assert_eq!(
        said,
        Ok(ServiceMessage::Said {
            guest,
            from: 10,
            bytes: b"gin: "
        })
    );
    assert_eq!(cluster.script.consoles.typed, b"root");
    cluster.messages.clear();
    let other = (owner + 1) % 3;
    while !cluster.send_message(other, &ServiceMessage::Listen { guest, from: 0 }) {
        cluster.run(Span::millis(5));
    }
    cluster.run(Span::millis(5));
    assert_eq!(
        ServiceMessage::get(&cluster.messages[0].1),
        Ok(ServiceMessage::Elsewhere { guest })
    );
}

#[test]
fn strangers_and_noise_change_nothing() {
    let mut cluster = new_cluster(&[0, 1, 2]);
    cluster.run_until("a running guest", Span::millis(3_000), |cluster| {
        cluster.owner(WEB).is_some()
    });
    let stranger = Endpoint {
        address: [10, 7, 0, 66],
        port: 7_266,
        station: [0; 6],
    };
    cluster.run_until("a frame in flight", HEARTBEAT, |it| {
        it.network.deadline().is_some()
    });
    let datagrams = cluster.network.take_due(Micros(u64::MAX));
    for mut frame in datagrams.into_iter().map(|it| it.bytes) {
        let at = frame.len() / 2;
        frame[at] ^= 1;
        assert!(!cluster.receive(0, Path::Network, stranger, &frame));
        assert!(!cluster.receive(0, Path::Network, stranger, &frame[..at]));
    }
    assert!(
        cluster.boards[0].sent.is_empty(),
        "nobody who proves nothing is answered"
    );
    cluster.run(Span::millis(1_000));
    assert!(cluster.owner(WEB).is_some());
}

#[test]
fn a_board_without_the_network_is_given_no_guests() {
    let guest = GuestId(0);
    for cut_off in 0..3 {
        let mut cluster = linked();
        cluster.run_until("a running guest", Span::millis(3_000), |cluster| {
            cluster.owner(WEB).is_some()
        });
        cluster.network.unplugged = Some(cut_off);
        cluster.run(Span::millis(500));
        for wanted in [Wanted::Stopped, Wanted::Running] {
            cluster.submit(Operation::Want { guest, wanted });
            cluster.run_until("what is wanted", Span::millis(3_000), |cluster| {
                cluster.owner(WEB).is_some() == (wanted == Wanted::Running)
            });
        }
        let owner = cluster.owner(WEB).expect("just seen");
        assert_ne!(owner, cut_off, "where it starts");
        let moved = cluster.submit(Operation::Migrate {
            guest,
            to: None,
            downtime: None,
        });
        assert_eq!(moved, Outcome::Done { number: 0 });
        cluster.run(Span::millis(500));
        let to = cluster.boards[owner].migrations[&guest].to.at();
        assert_ne!(to, cut_off, "where it moves");
    }
}

#[test]
fn a_board_without_the_network_can_be_drained() {
    let mut cluster = linked();
    cluster.run_until("a running guest", Span::millis(3_000), |cluster| {
        cluster.owner(WEB).is_some()
    });
    let owner = cluster.owner(WEB).expect("just seen");
    cluster.network.unplugged = Some(owner);
    cluster.run(Span::millis(500));
    assert_eq!(cluster.owner(WEB), Some(owner), "it stays until then");
    cluster.submit(Operation::Drain {
        board: BoardId(owner as u8),
        on: true,
        downtime: None,
    });
    cluster.run_until("a move", Span::millis(1_000), |cluster| {
        cluster.boards[owner].migrations.contains_key(&GuestId(0))
    });
}

#[test]
fn a_twin_with_two_networks_has_one_address() {
    let (mut cluster, mut other) = (linked(), new_cluster(&[0]));
    // Another life, under the same number.
    other.boot(0);
    let mut told = vec![None];
    other.off.extend([1, 2]);
    for _ in 1..100 {
        other.run_until("a heartbeat", Span(2 * HEARTBEAT.0), |it| {
            it.network.deadline().is_some()
        });
        let sent = other.network.take_due(Micros(u64::MAX));
        for datagram in sent.iter().filter(|it| it.board == Some(1)) {
            for path in [Path::Link, Path::Network] {
                let station = [2 + path as u8; 6];
                let from = Endpoint {
                    station,
                    ..board_endpoint(0)
                };
                cluster.receive(0, path, from, &datagram.bytes);
                told.push(cluster.agents[0].twin().map(|twin| twin.station));
            }
        }
    }
    told.dedup();
    assert_eq!(told, [None, Some([3; 6]), Some([2; 6])]);
}

#[test]
fn the_loss_of_one_of_two_networks_costs_nothing() {
    let mut cluster = linked();
    cluster.run_until("a running guest", Span::millis(3_000), |cluster| {
        cluster.owner(WEB).is_some()
    });
    let owner = cluster.owner(WEB);
    // Of how many others each board knows that the link carries both ways.
    let heard = |cluster: &Cluster| {
        let is_sound = |agent: &FullAgent| {
            let linked = agent.linked();
            linked.filter(|it| it.state == LinkState::Sound).count()
        };
        [0, 1, 2].map(|board| is_sound(&cluster.agents[board]))
    };
    cluster.run(Span::millis(500));
    let freezes = |cluster: &Cluster| -> u64 {
        let counters = cluster.agents.iter().map(|agent| agent.node().counters());
        counters.map(|it| it.freezes + it.replayed).sum()
    };
    let before = freezes(&cluster);
    for (left, expected) in [(Path::Link, 2), (Path::Network, 0)] {
        assert_eq!(heard(&cluster), [2; 3]);
        cluster.network.paths = vec![left];
        cluster.run(Span::millis(250));
        assert_eq!(heard(&cluster), [expected; 3], "{left:?} is left");
        cluster.run(Span::millis(3_000));
        cluster.network.paths = vec![Path::Network, Path::Link];
        cluster.run(Span::millis(250));
    }
    assert_eq!((cluster.owner(WEB), freezes(&cluster)), (owner, before));
    let starts: usize = cluster.boards.iter().map(|board| board.started.len()).sum();
    assert_eq!(starts, 1);
}
