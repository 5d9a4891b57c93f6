//! What the boards report about absent boards that they wait for, and about boards that keep dropping out.

use std::iter::once;

use cluster_proto::client::Question;
use cluster_proto::ids::{BoardId, BoardSet, GuestId, Span};
use cluster_proto::placement::{
    Choice, PlacementHints, choose_except, fits_elsewhere, pinned_by_volume,
};
use cluster_proto::wire::note::Note;

use super::ClusterView;
use crate::{Advice, Client, Code, Result, Text};

/// The timers of an absent board, in milliseconds.
#[derive(Default)]
struct Absence {
    grace_ms: u32,
    absent_ms: u32,
}

/// A time in which a board had no quorum. It ended `ago_s` seconds ago.
pub(crate) struct PastOutage {
    pub board: BoardId,
    pub length_s: u32,
    pub ago_s: u32,
}

impl ClusterView {
    fn absence(&self, absent: BoardId) -> Absence {
        self.absence_at(self.source, absent)
    }

    /// The timers that `reporter` keeps for a board.
    fn absence_at(&self, reporter: BoardId, absent: BoardId) -> Absence {
        let mut notes = self.report(reporter).into_iter().flat_map(|it| &it.notes);
        let found = notes.find_map(|note| match *note {
            Note::Absent {
                board,
                grace_ms,
                absent_ms,
            } if board == absent => Some(Absence {
                grace_ms,
                absent_ms,
            }),
            _ => None,
        });
        found.unwrap_or_default()
    }

    /// The seconds that `board` has left of its `rejoin_grace`, if that is running.
    pub(crate) fn grace_left_s(&self, board: BoardId) -> Option<u32> {
        let left = self.absence(board).grace_ms.div_ceil(1_000);
        (self.leader.is_some() && left > 0).then_some(left)
    }

    /// For how long `board` has been out of the cluster.
    pub(crate) fn absent_for(&self, board: BoardId) -> Span {
        Span::millis(self.absence(board).absent_ms.into())
    }

    /// True if failover is off for `board`, or for all boards.
    pub(crate) fn is_disarmed(&self, board: BoardId) -> bool {
        self.state.disarmed || self.state.board(board).is_some_and(|it| it.disarmed)
    }

    pub(crate) fn has_ready_standby(&self, id: GuestId) -> bool {
        self.state
            .protection_state(id)
            .backup
            .is_some_and(|it| it.ready)
    }

    /// True if no board but its owner can run a guest, which therefore waits for that board without a time limit.
    pub(crate) fn has_nowhere_to_go(&self, id: GuestId) -> bool {
        self.owner(id).is_some_and(|owner| {
            let hints = PlacementHints {
                away: BoardSet::of(owner),
                ..PlacementHints::NOTHING
            };
            !self.has_ready_standby(id) && choose_except(&self.state, id, hints) == Choice::Nowhere
        })
    }

    /// True if a guest has an owner, and is not paused on a fenced board.
    pub fn is_active(&self, id: GuestId) -> bool {
        self.is_owned(id) && !self.state.awaits_board(id)
    }

    /// True if a guest's `failover_delay` ends later than its board's rejoin grace, which runs at the same time.
    pub(crate) fn waits_beyond_grace(&self, id: GuestId) -> bool {
        let delay_ms = self.state.guest_policy(id).failover_delay_ms;
        let absence = self
            .owner(id)
            .map(|it| self.absence(it))
            .unwrap_or_default();
        delay_ms > absence.absent_ms.saturating_add(absence.grace_ms)
    }

    /// What an operator must do first if `board` is lost while its failover is off, since nothing releases its guests.
    pub(crate) fn arm_advice(&self, board: BoardId) -> Option<Text> {
        let name = self.board_name(board);
        let arm = self.how_to_arm(board);
        (self.is_disarmed(board) && !self.is_heard(board))
            .then(|| text!("Failover is off: if {name} is lost, {arm} releases its guests"))
    }

    /// True if a board has joined, and has not been fenced since.
    pub(crate) fn is_member(&self, board: BoardId) -> bool {
        self.state.tenure(board).0 != 0
    }

    /// Those of `boards` that answer and are members, and so carry out what the cluster state asks of them.
    pub(crate) fn working(&self, boards: BoardSet) -> BoardSet {
        let joined = (boards & self.state.joined_boards()).iter();
        joined.filter(|it| self.answers(*it)).collect()
    }

    /// Whether its state has the whole log. After a power cut, boards show an older state until a leader has committed
    /// theirs.
    pub(crate) fn is_current(&self) -> bool {
        let source = self.report(self.source);
        self.leader.is_some() && source.is_none_or(|it| it.status.last <= self.state.index)
    }

    /// Whether all of `boards` are [working](Self::working).
    pub(crate) fn are_working(&self, boards: BoardSet) -> bool {
        self.working(boards) == boards
    }

    /// What turns failover on again for `board`.
    pub(crate) fn how_to_arm(&self, board: BoardId) -> Advice {
        match self.state.disarmed {
            true => advice!("hearth arm"),
            false => advice!("hearth arm {}", self.board_name(board)),
        }
    }

    /// Describes a guest that is paused on an absent board, and has not failed over yet because the cluster waits.
    pub(crate) fn failover_wait(&self, id: GuestId) -> Option<Text> {
        let owner = self.owner(id)?;
        let is_fenced = self.state.awaits_board(id);
        if !is_fenced && self.grace_left_s(owner).is_none() {
            return None;
        }
        let (name, board) = (self.guest_name(id), self.board_name(owner));
        let paused = text!("paused until {board} returns");
        if self.is_disarmed(owner) || self.leader.is_none() {
            return Some(paused);
        }
        if self.has_nowhere_to_go(id) {
            let why = match pinned_by_volume(&self.state, id) {
                Some(_) => "its local volume is there",
                None => "no other board can run it",
            };
            return Some(text!(
                "{paused}, since {why}. If {board} is lost, `hearth guest stop {name}` ends the wait"
            ));
        }
        let absence = self.absence(owner);
        let delay_ms = match self.has_ready_standby(id) {
            true => 0,
            false => self.state.guest_policy(id).failover_delay_ms,
        };
        let (left_ms, setting) = match delay_ms.saturating_sub(absence.absent_ms) {
            left_ms if left_ms >= absence.grace_ms => (left_ms, "failover_delay"),
            _ => (absence.grace_ms, "rejoin_grace"),
        };
        let text = text!(
            "{paused}, for at most {} s more (`{setting}`)",
            left_ms.div_ceil(1_000)
        );
        // A guest that can start nowhere else would lose its memory for nothing.
        Some(match is_fenced && fits_elsewhere(&self.state, id, owner) {
            true => {
                text!("{text}. `hearth guest restart {name}` gives up its memory and ends the wait")
            }
            false => text,
        })
    }

    /// Refuses an operation that the guest's board has to carry out, while the guest waits for that board.
    pub(crate) fn refuse_if_waiting(&self, id: GuestId) -> Result<()> {
        self.failover_wait(id).map_or(Ok(()), |wait| {
            Err(Code::Busy.error(text!("{} is {wait}", self.guest_name(id))))
        })
    }

    /// Each board's last outage. A witness is left out, since it has no guests to pause.
    pub(crate) fn last_outages(&self) -> impl Iterator<Item = PastOutage> {
        let boards = self.state.boards().filter(|it| !it.1.witness);
        boards.filter_map(|(board, _)| {
            self.report(board)?
                .notes
                .iter()
                .find_map(|note| match *note {
                    Note::LastOutage { length_s, ago_s } => Some(PastOutage {
                        board,
                        length_s,
                        ago_s,
                    }),
                    _ => None,
                })
        })
    }

    /// Corrects the `choice` of a board for a guest without one: the leader avoids boards that keep dropping out.
    pub(crate) fn prefer_steady(&self, id: GuestId, choice: Choice) -> Choice {
        let away = self.unsteady_boards();
        if !matches!(choice, Choice::Board(it) if away.has(it) && !self.is_owned(id)) {
            return choice;
        }
        match choose_except(
            &self.state,
            id,
            PlacementHints {
                away,
                ..PlacementHints::NOTHING
            },
        ) {
            steady @ Choice::Board(_) => steady,
            _ => choice,
        }
    }

    /// The boards that keep dropping out, according to any board.
    pub(crate) fn unsteady_boards(&self) -> BoardSet {
        let notes = self.reports.iter().flatten().flat_map(|it| &it.notes);
        notes.fold(BoardSet(0), |all, note| match note {
            Note::Unsteady { boards } => all | (*boards & self.state.board_set()),
            _ => all,
        })
    }
}

impl Client {
    /// Ends the rejoin grace of a silent board. Every node that gives one is asked, since any may become the leader.
    pub(crate) fn end_grace(&mut self, absent: BoardId) -> Result<()> {
        let view = self.view()?;
        let unanswered = || {
            let name = view.board_name(absent);
            Code::Timeout.error(format!(
                "the leader did not answer, and may still wait for {name}: repeat the command"
            ))
        };
        // The leader comes first, so that the wait stays visible on all boards if it cannot be reached.
        let leader = view
            .leader
            .filter(|it| view.report(*it).is_some())
            .ok_or_else(unanswered)?;
        let boards = once(leader).chain(view.state.board_set().without(leader).iter());
        for board in boards.filter(|it| view.absence_at(*it, absent).grace_ms > 0) {
            let answer = self.ask(Question::EndGrace { board, absent }, super::PEERS_TIMEOUT)?;
            if answer.is_none() && board == leader {
                return Err(unanswered());
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use cluster_proto::state::types::{GuestPolicy, Operation};

    use super::*;
    use crate::queries::status::ClusterStatus;
    use crate::testing::{ALPHA, BETA, GAMMA, Scene, WEB};

    /// The status when alpha is silent, and beta leads and sends this note.
    fn status_with(scene: &mut Scene, note: Note) -> ClusterStatus {
        scene.pack([1; 3]);
        (scene.0.source, scene.0.leader) = (BETA, Some(BETA));
        scene.0.reports[ALPHA.at()] = None;
        scene.0.reports[BETA.at()].as_mut().unwrap().notes = vec![note];
        ClusterStatus::of("home", &scene.0)
    }

    fn absent(grace_ms: u32, absent_ms: u32) -> Note {
        Note::Absent {
            board: ALPHA,
            grace_ms,
            absent_ms,
        }
    }

    #[test]
    fn status_counts_the_grace_down() {
        let troubles = status_with(&mut Scene::new(), absent(11_200, 3_800))
            .troubles
            .join("\n");
        assert!(
            troubles.contains("alpha is still silent after a network outage, and has 12 s"),
            "{troubles}"
        );
        assert!(
            troubles.ends_with(
                "web: paused until alpha returns, for at most 12 s more (`rejoin_grace`)"
            )
        );
    }

    #[test]
    fn status_counts_the_longer_of_delay_and_grace_down() {
        let mut scene = Scene::new();
        let policy = GuestPolicy {
            failover_delay_ms: 10_000,
            ..GuestPolicy::NONE
        };
        scene.submit(Operation::SetPolicy { guest: WEB, policy });
        scene.fence(ALPHA);
        for (grace_ms, expected) in [
            (0, "7 s more (`failover_delay`)"),
            (9_000, "9 s more (`rejoin_grace`)"),
        ] {
            let status = status_with(&mut scene, absent(grace_ms, 3_000));
            let trouble = status.guests[0].trouble.as_ref().unwrap();
            assert!(trouble.contains(expected), "{trouble}");
        }
        let advises_restart =
            |scene: &Scene| scene.0.failover_wait(WEB).unwrap().contains("restart");
        assert!(advises_restart(&scene));
        scene.fence(BETA);
        scene.fence(GAMMA);
        assert!(!advises_restart(&scene));
        let row = &ClusterStatus::of("home", &scene.0).guests[0];
        assert_eq!(
            (row.state().as_str(), row.state_text(), row.settled()),
            ("waiting", "paused", false)
        );
    }

    #[test]
    fn a_guest_is_paused_while_its_board_has_neither_leader_nor_lease() {
        let mut scene = Scene::new();
        scene.pack([1; 3]);
        let is_paused = |scene: &Scene| ClusterStatus::of("home", &scene.0).guests[0].is_paused();
        assert!(!is_paused(&scene));
        scene.0.reports[ALPHA.at()]
            .as_mut()
            .unwrap()
            .status
            .leaseless_ms = 900;
        assert!(is_paused(&scene));
    }

    #[test]
    fn a_delay_runs_beside_the_grace_and_not_after_it() {
        for (failover_delay_ms, outlasts) in [(5_000, false), (15_000, false), (20_000, true)] {
            let mut scene = Scene::new();
            let policy = GuestPolicy {
                failover_delay_ms,
                ..GuestPolicy::NONE
            };
            scene.submit(Operation::SetPolicy { guest: WEB, policy });
            status_with(&mut scene, absent(9_000, 6_000));
            assert_eq!(scene.0.waits_beyond_grace(WEB), outlasts);
        }
    }

    #[test]
    fn status_names_the_last_outage_for_a_day() {
        let notes = |outages: [(u32, u32); 3]| {
            let mut scene = Scene::new();
            scene.pack([1; 3]);
            for (report, (length_s, ago_s)) in scene.0.reports.iter_mut().flatten().zip(outages) {
                report.notes.push(Note::LastOutage { length_s, ago_s });
            }
            let notes = ClusterStatus::of("home", &scene.0).notes.into_iter();
            Vec::from_iter(notes.filter(|it| it.contains("quorum")))
        };
        assert_eq!(
            notes([(40, 604), (44, 600), (5, 9_000)]),
            [
                "alpha and beta had no quorum for 40 s to 44 s, 10 min ago. Guests cannot run without a quorum"
            ]
        );
        assert_eq!(notes([(40, 90_000); 3]), [""; 0]);
    }

    #[test]
    fn a_guest_is_not_said_to_go_to_an_unsteady_board() {
        for (unsteady, steady) in [(BETA, "gamma"), (GAMMA, "beta")] {
            let mut scene = Scene::new();
            scene.fence(ALPHA);
            let boards = BoardSet::of(unsteady);
            let troubles = status_with(&mut scene, Note::Unsteady { boards })
                .troubles
                .concat();
            assert!(
                troubles.contains(&format!("about to start on {steady}")),
                "{troubles}"
            );
            let why = crate::operations::why::explain(&scene.0, WEB).unwrap();
            assert_eq!(why.would_go.as_deref(), Some(steady));
        }
    }

    #[test]
    fn status_names_an_unsteady_board_in_a_note() {
        let boards = BoardSet::of(ALPHA);
        let status = status_with(&mut Scene::new(), Note::Unsteady { boards });
        assert!(
            status
                .notes
                .iter()
                .any(|it| it.starts_with("alpha keeps dropping out"))
        );
    }
}
