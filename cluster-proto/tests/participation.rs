//! Boards whose journals are converted, damaged or unreadable, and parties of another protocol version.

use cluster_proto::client::Client;
use cluster_proto::ids::{BoardId, BoardSet, Era, Incarnation, Span};
use cluster_proto::limits::MAX_FRAME;
use cluster_proto::node::Recovered;
use cluster_proto::state::types::*;
use cluster_proto::wire::auth::{Authenticator as _, ClusterKey};
use cluster_proto::wire::frame::{self, Envelope, Party, Recipient, VERSION};
use test_kit::{FullNode, FullState, Rack, rack_key};

const POOL: DiskSummary = DiskSummary {
    has_pool: true,
    free_mib: 0,
    has_journal: true,
};
/// Much longer than a founding or a return takes.
const LONG: Span = Span::millis(6_000);
const GAMMA: BoardId = BoardId(2);

/// A cluster that is about to be converted, and its state before and after its last guest was created.
struct Site {
    rack: Rack,
    era: Era,
    older: Box<FullState>,
    newest: Box<FullState>,
}

impl Site {
    fn new() -> Self {
        let mut rack = Rack::new(&[POOL; 3]);
        let [older, newest] = ["first", "last"].map(|name| {
            rack.submit(test_kit::create(NewGuest::new(
                name.try_into().unwrap(),
                64,
            )))
            .unwrap();
            rack.run_until(|it| it.guests().all(|guest| guest.2.phase == Phase::Running));
            Box::new(rack.state().clone())
        });
        let era = rack.machines[0].node.era();
        Self {
            rack,
            era,
            older,
            newest,
        }
    }

    /// Cuts the power, and boots the first `count` boards with converted states. Only `best` has the newest.
    fn convert(&mut self, count: usize, best: usize, then: impl Fn(&mut FullNode)) {
        let machines = std::mem::take(&mut self.rack.machines);
        for (at, machine) in machines.into_iter().enumerate().take(count) {
            let converted = if at == best {
                &self.newest
            } else {
                &self.older
            };
            self.rack.bring_back_with(machine, |node| {
                let outcome = node.inherit_state(|state| {
                    state.clone_from(converted);
                    Ok(Some(self.era))
                });
                assert_eq!(outcome, Ok(Recovered::Remembered));
                then(node);
            });
        }
    }

    fn journals(&self) -> Vec<[Vec<u8>; 2]> {
        Vec::from_iter(self.rack.machines.iter().map(|it| it.areas.clone()))
    }

    #[track_caller]
    fn assert_waits_and_writes_nothing(&mut self) {
        let before = self.journals();
        self.rack.run_for(LONG);
        assert!(
            self.rack
                .machines
                .iter()
                .all(|it| it.node.era() == self.era)
        );
        assert!(self.journals() == before, "a journal was written");
    }

    #[track_caller]
    fn assert_both_guests_run_in_a_new_era(&mut self) {
        let end = self.newest.index;
        self.rack.run_until(|state| {
            let running = state.guests().filter(|it| it.2.phase == Phase::Running);
            state.index > end && running.count() == 2
        });
        assert!(self.rack.machines.iter().all(|it| it.node.era() > self.era));
    }
}

/// An empty heartbeat of `version`, with a valid tag under `key`.
fn frame_of(version: u8, sender: Party, key: &[u8; 32]) -> Vec<u8> {
    let envelope = Envelope {
        cluster: rack_key().cluster,
        kind: 2,
        sender,
        recipient: Recipient::All,
        incarnation: Incarnation(5),
        sequence: 1,
    };
    let mut buffer = [0; MAX_FRAME];
    frame::seal(&mut buffer, 0, &envelope, |_| [0; _]);
    let mut frame = buffer[..frame::HEADER].to_vec();
    frame[2] = version;
    let auth = ClusterKey::new(key);
    let tag = auth.tag(&auth.life(sender.number(), envelope.incarnation), &frame);
    frame.extend(tag);
    frame
}

#[test]
fn converted_boards_return_from_the_newest_state_and_then_survive_a_power_cut() {
    for best in 0..3 {
        let mut site = Site::new();
        site.convert(3, best, |_| {});
        site.assert_both_guests_run_in_a_new_era();
        site.rack.run_for(Span::millis(1_000));
        site.rack.cut_power();
        site.assert_both_guests_run_in_a_new_era();
    }
}

#[test]
fn converted_boards_wait_for_a_missing_voter_and_are_reformed_only_from_the_newest_state() {
    for (best, outcome) in [(1, Err(Denied::Behind)), (0, Ok(NO_NUMBER))] {
        let mut site = Site::new();
        site.convert(2, best, |_| {});
        site.assert_waits_and_writes_nothing();
        assert_eq!(site.rack.reform(BoardSet::of(GAMMA)), outcome);
    }
}

#[test]
fn a_board_that_stands_aside_counts_as_missing_and_cannot_be_called_lost() {
    let mut site = Site::new();
    site.convert(3, 2, |node| {
        if node.board() == GAMMA {
            node.stand_aside();
        }
    });
    site.assert_waits_and_writes_nothing();
    assert_eq!(
        site.rack.reform(BoardSet::of(GAMMA)),
        Err(Denied::Unaccounted)
    );
    assert_eq!(site.rack.machines[0].node.other_version(GAMMA), None);
}

#[test]
fn a_voter_that_runs_another_version_is_not_lost() {
    let mut site = Site::new();
    site.convert(2, 0, |_| {});
    site.rack.run_for(Span::millis(1_000));
    let other_version = |site: &Site| site.rack.machines[0].node.other_version(GAMMA);
    site.rack
        .inject(&frame_of(5, Party::Board(GAMMA), &[1; 32]));
    assert_eq!(other_version(&site), None, "a stranger's frame counts");
    site.rack
        .inject(&frame_of(5, Party::Board(GAMMA), &rack_key().key));
    assert_eq!(other_version(&site), Some(5));
    assert_eq!(
        site.rack.reform(BoardSet::of(GAMMA)),
        Err(Denied::Unaccounted)
    );
    site.rack.run_for(LONG);
    assert_eq!(site.rack.reform(BoardSet::of(GAMMA)), Ok(NO_NUMBER));
}

#[test]
fn blank_voters_found_no_cluster_beside_a_board_that_stands_aside() {
    let mut rack = Rack::new(&[POOL; 4]);
    for machine in std::mem::take(&mut rack.machines) {
        rack.bring_back_with(machine, |node| {
            if node.board() == BoardId(3) {
                node.stand_aside();
            }
        });
    }
    rack.run_for(LONG);
    assert!(rack.machines.iter().all(|it| it.node.era().is_blank()));
    rack.machines.pop();
    rack.run_until(|state| state.index.0 > 0);
}

#[test]
fn a_tool_of_another_version_learns_the_boards() {
    let mut rack = Rack::new(&[POOL]);
    let (tool, key) = (Party::Operator(200), rack_key());
    assert!(
        rack.inject(&frame_of(VERSION + 1, tool, &[1; 32]))
            .is_empty()
    );
    let answers = rack.inject(&frame_of(VERSION + 1, tool, &key.key));
    let [answer] = &answers[..] else {
        panic!("{answers:?}");
    };
    let view = frame::view(answer, key.cluster).unwrap();
    assert_eq!(view.recipient, Recipient::One(tool));
}

#[test]
fn a_tool_believes_only_an_authentic_frame_of_another_version() {
    let key = rack_key();
    let auth = ClusterKey::new(&key.key);
    let mut tool = Client::new(auth, &key.key, key.cluster, BoardSet(0b111), 1);
    for (key, learned) in [([1; 32], None), (key.key, Some((GAMMA, 11)))] {
        let frame = frame_of(11, Party::Board(GAMMA), &key);
        assert!(
            tool.receive(Default::default(), &frame, &mut |_, _| {})
                .is_none()
        );
        assert_eq!(tool.other_version(), learned);
    }
}

#[test]
fn a_board_with_a_lost_journal_joins_its_cluster_but_founds_none_unasked() {
    let mut site = Site::new();
    let gamma = site.rack.machines.pop().unwrap();
    site.rack
        .bring_back_with(gamma, FullNode::report_lost_journal);
    site.rack.run_until(|state| state.guests().count() == 2);
    assert!(!site.rack.machines[2].node.awaits_lost_cluster());

    for machine in std::mem::take(&mut site.rack.machines) {
        site.rack.bring_back_with(machine, |node| {
            if node.board() == GAMMA {
                node.report_lost_journal();
            }
        });
    }
    site.rack.run_for(LONG);
    assert!(site.rack.machines.iter().all(|it| it.node.era().is_blank()));
    assert!(site.rack.machines[2].node.awaits_lost_cluster());
    assert_eq!(site.rack.reform(BoardSet(0)), Ok(NO_NUMBER));
    site.rack
        .run_until(|state| state.boards().all(|it| it.1.tenure.0 != 0));
}
