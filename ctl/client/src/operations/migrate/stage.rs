//! Works out from the cluster state how far a live migration is.

use cluster_proto::ids::{BoardId, Epoch, GuestId, Index, MigrationId};
use cluster_proto::placement::{Verdict, choose_live, pinned_by_volume, verdict, verdict_live};
use cluster_proto::state::types::{Denied, Event, EventKind, Guest, Origin, Phase, Reason, Wanted};

use crate::cluster::words;
use crate::operations::guests::stopping::stop_command;
use crate::{ClusterView, Text};

/// Why a running guest's latest migration was aborted, unless another one is in flight.
pub fn abort_reason(guest: &Guest) -> Option<Reason> {
    let stays = guest.phase == Phase::Running && guest.stays > 0 && guest.moving.is_none();
    stays.then_some(guest.stay)
}

/// Identifies one migration in successive views of the cluster.
#[derive(Clone, Debug)]
pub struct MigrationWatch {
    /// The guest that migrates.
    pub guest: GuestId,
    /// The source.
    pub from: BoardId,
    /// The destination, once it is known.
    pub to: Option<BoardId>,
    /// The guest's ownership epoch at the source.
    epoch: Epoch,
    /// The migration's ID, once a view has shown it.
    id: Option<MigrationId>,
    /// The migration starts after this log index.
    since: Index,
    /// The guest was on its way already when the order came, perhaps by a start instead of a migration.
    pub has_left_by_itself: bool,
}

/// How far a migration is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The view does not show the migration yet.
    Ordered,
    /// The guest runs and is copied.
    Copying,
    /// It was handed over to the destination, which starts what arrived.
    HandedOver,
    /// It runs at the destination.
    Moved,
    /// The migration was aborted, and the guest keeps running at the source.
    Aborted(Reason),
    /// The guest stopped running for another reason, before or after the hand-over.
    Ended {
        /// Whether it was handed over before.
        handed: bool,
        /// Why it left.
        reason: Reason,
    },
    /// There is no such guest any more.
    Gone,
}

impl MigrationWatch {
    /// Watches the migration that is about to be requested, or the one that is already in flight.
    pub fn before_order(view: &ClusterView, guest: GuestId, to: Option<BoardId>) -> Self {
        let known = view.state.guest(guest);
        let order = known.and_then(|known| known.moving.as_ref());
        Self {
            guest,
            from: known.map_or(BoardId(0), |known| known.owner),
            to,
            epoch: view.state.epoch(guest),
            id: None,
            since: order.map_or(view.state.index, |order| Index(order.id.0 - 1)),
            has_left_by_itself: false,
        }
    }

    /// The epoch of the guest once it is handed over.
    pub fn next_epoch(&self) -> Epoch {
        Epoch(self.epoch.0 + 1)
    }

    /// True if this is the migration with that ID.
    pub fn is(&self, id: MigrationId) -> bool {
        self.id == Some(id)
    }

    /// The migration's stage according to `view`.
    pub fn stage(&mut self, view: &ClusterView) -> Stage {
        let Some(guest) = view.state.guest(self.guest) else {
            return Stage::Gone;
        };
        let epoch = view.state.epoch(self.guest);
        if self.id.is_none() {
            self.identify(view, guest);
        }
        let Some(id) = self.id else {
            return match guest.phase {
                _ if !self.has_left_by_itself => Stage::Ordered,
                Phase::Starting => Stage::HandedOver,
                Phase::Running => Stage::Moved,
                _ => Stage::Ended {
                    handed: true,
                    reason: guest.reason,
                },
            };
        };
        let runs = guest.phase == Phase::Running;
        if epoch == self.epoch && runs {
            let same = guest.moving.as_ref().is_some_and(|order| order.id == id);
            return if same {
                Stage::Copying
            } else {
                Stage::Aborted(guest.stay)
            };
        }
        if epoch == self.next_epoch() {
            match (&guest.origin, guest.phase) {
                // The migration was aborted, and the guest has since failed over to its standby.
                (Origin::Arrived { id: by }, _) if *by != id => {}
                (Origin::Arrived { .. }, Phase::Starting) => return Stage::HandedOver,
                (Origin::Arrived { .. }, Phase::Running) => return Stage::Moved,
                (Origin::Kept {}, Phase::Running) => return Stage::Aborted(guest.stay),
                _ => {}
            }
        }
        // The guest's entry has changed again since, so only the events show how the migration ended.
        let handed = self.has_event(view, EventKind::Handed);
        if handed && self.has_event(view, EventKind::Ran) {
            return Stage::Moved;
        }
        Stage::Ended {
            handed,
            reason: self.departure_reason(view, handed).unwrap_or(guest.reason),
        }
    }

    /// Why the guest left its board, or the destination if it was handed over.
    fn departure_reason(&self, view: &ClusterView, handed: bool) -> Option<Reason> {
        let at = if handed {
            self.next_epoch()
        } else {
            self.epoch
        };
        let mut events = view.state.events.iter();
        let left = events.find(|event| {
            matches!(event.what, EventKind::Leaving | EventKind::Left)
                && (event.guest, event.epoch) == (Some(self.guest), at)
        });
        left.map(Event::cause)
    }

    /// Learns the migration's ID and destination, if `view` shows them.
    fn identify(&mut self, view: &ClusterView, guest: &Guest) {
        let now = view.state.epoch(self.guest);
        let ordered = |event: &&Event| {
            event.what == EventKind::Moving
                && event.guest == Some(self.guest)
                && event.index > self.since
        };
        let found = match &guest.moving {
            Some(order) => Some((order.id, order.to, now)),
            None => {
                let newest = view.state.events.iter().filter(ordered).last();
                newest
                    .and_then(|event| Some((MigrationId(event.index.0), event.board?, event.epoch)))
            }
        };
        if let Some((id, to, epoch)) = found {
            (self.id, self.to, self.epoch) = (Some(id), Some(to), epoch);
            if epoch == now {
                self.from = guest.owner;
            }
        }
    }

    /// True if the guest has such an event in the epoch after the hand-over.
    fn has_event(&self, view: &ClusterView, what: EventKind) -> bool {
        let mut events = view.state.events.iter();
        events.any(|event| {
            (event.what, event.guest, event.epoch) == (what, Some(self.guest), self.next_epoch())
        })
    }
}

/// Explains why the cluster refuses to start or cancel a migration of guest `id`, and what to do.
pub fn refusal(view: &ClusterView, id: GuestId, to: Option<BoardId>, why: Denied) -> Text {
    let Some(guest) = view.state.guest(id) else {
        return words::denied(why);
    };
    let name = &guest.name;
    let on = view.board_name(guest.owner);
    match why {
        Denied::NotRunning => not_running(name, &on, guest),
        Denied::AlreadyThere => text!(
            "{name} is on {on} already; without --to it moves to the board that suits it best"
        ),
        Denied::LocalVolume => {
            let holder = pinned_by_volume(&view.state, id).map_or(on, |at| view.board_name(at));
            text!(
                "a local volume of {name} is on {holder}, so it can run only there. If {holder} is to be switched off, \
                 shut {name} down first ({})",
                stop_command(&view.state, id)
            )
        }
        Denied::NoBoard => no_board(view, id, guest, to),
        Denied::Moving => {
            let order = guest.moving.as_ref();
            let to = order.map_or_else(|| "another board".into(), |it| view.board_name(it.to));
            text!(
                "{name} is on its way to {to}: wait for that (`hearth why {name}` shows it), or cancel it first (`hearth migrate {name} --cancel`)"
            )
        }
        Denied::NotMoving if guest.phase == Phase::Unowned => {
            text!("{name} is not migrating: it does not run")
        }
        Denied::NotMoving => text!(
            "{name} is not migrating: it is {} on {on}",
            words::phase(guest.phase)
        ),
        other => words::denied(other),
    }
}

fn not_running(name: &str, on: &str, guest: &Guest) -> Text {
    let what = match (guest.phase, guest.wanted) {
        (Phase::Unowned, Wanted::Stopped) => {
            return text!(
                "{name} is stopped, and only a running guest can migrate: `hearth guest start {name}` starts it"
            );
        }
        (Phase::Unowned, Wanted::Running) => "does not run now".into(),
        (Phase::Running, _) => format!("is paused on {on}"),
        (phase, _) => format!("is {} on {on}", words::phase(phase)),
    };
    text!(
        "{name} {what}, and only a running guest can migrate: `hearth why {name}` says what it waits for; try again then"
    )
}

/// Says what keeps a running guest from `to`, or from every other board, and what to do.
fn no_board(view: &ClusterView, id: GuestId, guest: &Guest, to: Option<BoardId>) -> Text {
    let name = &guest.name;
    let others = view.state.boards().map(|(board, _)| board);
    let others = others.filter(|board| *board != guest.owner);
    let asked: Vec<_> = match to {
        Some(to) => vec![to],
        None => others.collect(),
    };
    let verdicts: Vec<_> = asked
        .iter()
        .map(|board| (*board, verdict_live(&view.state, id, *board)))
        .collect();
    let fits = |(_, verdict): &(BoardId, Verdict)| matches!(verdict, Verdict::Fits { .. });
    if verdicts.iter().any(fits) {
        return text!("no board could take {name} just now, but one can now: try again");
    }
    let board = |board: BoardId| view.board_name(board);
    let reasons = verdicts.iter().map(|(at, verdict)| {
        let guest = |guest| view.guest_name(guest);
        text!("{} {}", board(*at), words::verdict(verdict, &board, &guest))
    });
    let reasons: Vec<_> = reasons.collect();
    let mut text = match reasons.len() {
        0 => text!("there is no other board than {}", board(guest.owner)),
        _ => text!(
            "no board can take {name} while it runs: {}",
            Text::join(&reasons, "; ")
        ),
    };
    if to.is_some() {
        text = Text::join(&reasons, "; ");
    }
    let class = verdicts.iter().any(|(at, live)| {
        let afresh = verdict(&view.state, id, *at);
        matches!((live, afresh), (Verdict::Class(_), Verdict::Fits { .. }))
    });
    let is_full = |(_, verdict): &(BoardId, Verdict)| {
        matches!(verdict, Verdict::Memory { .. } | Verdict::Full)
    };
    if let Some(other) = to.and_then(|_| choose_live(&view.state, id)) {
        let other = board(other);
        text += &text!(". {other} can take it: `hearth migrate {name} --to {other}`");
    } else if verdicts.iter().any(is_full) {
        text += ". A migration never displaces other guests: move or stop one there first";
    } else if class {
        let on = board(guest.owner);
        text += &text!(
            ". Live migration needs a board of the same class; `hearth drain {on}` restarts such guests elsewhere"
        );
    }
    text
}

#[cfg(test)]
mod tests {
    use cluster_proto::ids::{BoardSet, Tenure};
    use cluster_proto::state::types::{Operation, VolumeKind};

    use super::*;
    use crate::testing::{ALPHA, BETA, GAMMA, Scene, WEB};

    /// The explanation for refusing to migrate `web`.
    fn refused(scene: &mut Scene, to: Option<BoardId>) -> Text {
        let why = scene.refused(Operation::Migrate {
            guest: WEB,
            to,
            downtime: None,
        });
        refusal(&scene.0, WEB, to, why.expect("it is refused"))
    }

    #[test]
    fn a_guest_that_does_not_run_is_named_with_what_to_do() {
        let mut scene = Scene::new();
        let wanted = Wanted::Stopped;
        scene.submit(Operation::Want { guest: WEB, wanted });
        let text = refused(&mut scene, None);
        assert!(
            text.starts_with("web is leaving on alpha, and only"),
            "{text}"
        );
        scene.fence(ALPHA);
        let text = refused(&mut scene, None);
        assert!(
            text.ends_with("`hearth guest start web` starts it"),
            "{text}"
        );
        let wanted = Wanted::Running;
        scene.submit(Operation::Want { guest: WEB, wanted });
        let text = refused(&mut scene, None);
        assert!(text.starts_with("web does not run now"), "{text}");
        assert!(text.contains("`hearth why web`"), "{text}");
        let cancel = Operation::CancelMove { guest: WEB };
        let why = scene.refused(cancel).expect("nothing to cancel");
        assert_eq!(
            refusal(&scene.0, WEB, None, why),
            "web is not migrating: it does not run"
        );
    }

    #[test]
    fn a_guest_that_is_there_or_under_way_is_named() {
        let mut scene = Scene::new();
        let text = refused(&mut scene, Some(ALPHA));
        assert!(text.starts_with("web is on alpha already"), "{text}");
        let cancel = Operation::CancelMove { guest: WEB };
        let why = scene.refused(cancel).expect("nothing to cancel");
        assert_eq!(
            refusal(&scene.0, WEB, None, why),
            "web is not migrating: it is running on alpha"
        );
        scene.migrate(GAMMA);
        let text = refused(&mut scene, Some(BETA));
        assert!(text.starts_with("web is on its way to gamma"), "{text}");
        assert!(text.contains("`hearth migrate web --cancel`"), "{text}");
    }

    #[test]
    fn a_local_volume_is_named_with_its_board() {
        let mut scene = Scene::new();
        scene.fence(ALPHA);
        let volume = test_kit::volume("data", VolumeKind::Local, ALPHA.0);
        scene.definition().volumes.extend([volume]);
        scene.board(ALPHA).tenure = Tenure(99);
        scene.place(WEB, ALPHA);
        let text = refused(&mut scene, None);
        assert!(
            text.starts_with("a local volume of web is on alpha, so it can run only there"),
            "{text}"
        );
    }

    #[test]
    fn a_board_that_cannot_take_it_is_named_with_one_that_can() {
        let mut scene = Scene::new();
        scene.board(BETA).drained = true;
        assert_eq!(
            refused(&mut scene, Some(BETA)),
            "beta is drained (see `hearth undrain`). gamma can take it: `hearth migrate web --to gamma`"
        );
        let db = scene.create("db", 1_700);
        scene.place(db, GAMMA);
        let text = refused(&mut scene, Some(GAMMA));
        assert!(
            text.starts_with(
                "gamma has 300 MiB of memory left, and the guest and its images need 400 MiB. A migration never"
            ),
            "{text}"
        );
        let text = refused(&mut scene, None);
        assert!(
            text.starts_with(
                "no board can take web while it runs: beta is drained (see `hearth undrain`); gamma has 300 MiB"),
            "{text}"
        );
    }

    #[test]
    fn the_only_board_of_its_class_holds_a_guest_that_runs() {
        let mut scene = Scene::new();
        scene.board(BETA).capacity.class.frequency = 54_000_000;
        scene.fence(GAMMA);
        let text = refused(&mut scene, None);
        let counter =
            "beta is of another class: its counter runs at 54000000 Hz, and the guest's at 0 Hz";
        assert!(text.contains(counter), "{text}");
        assert!(
            text.contains("gamma is offline") && text.contains("`hearth drain alpha`"),
            "{text}"
        );
        // It may not start there either.
        let place = &mut scene.0.state.guests[WEB.at()];
        let guest = place.guest.as_mut().expect("web");
        guest.settings.allowed = BoardSet(0);
        guest.settings.allowed.set(ALPHA, true);
        let text = refused(&mut scene, Some(BETA));
        assert_eq!(
            text,
            "beta is not among the boards that the guest is allowed on"
        );
        scene.0.state.boards[BETA.at()] = None;
        scene.0.state.boards[GAMMA.at()] = None;
        let text = refused(&mut scene, None);
        assert_eq!(text, "there is no other board than alpha");
    }

    #[test]
    fn a_move_that_was_given_up_counts_until_the_next() {
        let mut scene = Scene::new();
        assert_eq!(abort_reason(scene.web()), None);
        scene.migrate(GAMMA);
        scene.abort_migration(Reason::NotConverged);
        assert_eq!(abort_reason(scene.web()), Some(Reason::NotConverged));
        scene.migrate(GAMMA);
        assert_eq!(abort_reason(scene.web()), None);
    }
}
