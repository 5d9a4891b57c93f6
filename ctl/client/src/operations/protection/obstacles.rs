//! Explains why a guest that should be protected has no ready standby, and what to do about it.

use cluster_proto::ids::{BoardId, BoardSet, GuestId};
use cluster_proto::limits::BOARD_STANDBYS;
use cluster_proto::placement::{Choice, Verdict, choose, choose_standby, verdict_live};
use cluster_proto::state::types::{Definition, Phase, Protection, Reason};
use hearth_pack::protect;

use crate::base::ids::identifiers;
use crate::cluster::words;
use crate::{ClusterView, Text};

identifiers! {
    /// Why a guest has no ready standby.
    ObstacleId from Obstacle {
        FirstCopy = "first_copy",
        Volumes = "volumes",
        NotRunning = "not_running",
        Moving = "migrating",
        Limit = "board_limit",
        NoBoard = "no_board",
        Candidate = "awaiting_assignment",
    }
}

/// After this many dropped standbys, waiting for another is pointless.
const MAX_LAPSES: u8 = 3;

/// What keeps a guest from having a ready standby.
enum Obstacle {
    FirstCopy(BoardId),
    /// Why the guest's volumes allow none, and what to do.
    Volumes((&'static str, &'static str)),
    NotRunning(Phase),
    Moving,
    /// The guest's board has reached its limit of protected guests.
    Limit(BoardId),
    /// No board other than this one, the guest's own, is suitable.
    NoBoard(BoardId),
    /// This board is suitable, and the leader has yet to assign it.
    Candidate(BoardId),
}

fn find_obstacle(view: &ClusterView, id: GuestId) -> Option<Obstacle> {
    let state = &view.state;
    let (guest, protection) = (state.guest(id)?, state.protection_state(id));
    let neighbours = state.owned_by(guest.owner);
    let protected = neighbours
        .filter(|it| state.protection_state(it.0).backup.is_some())
        .count();
    Some(match protection.backup {
        _ if protection.wanted == Protection::None => return None,
        Some(standby) if standby.ready => return None,
        Some(standby) => Obstacle::FirstCopy(standby.board),
        None if let Some(why) = volume_conflict(state.definition(id), protection.wanted) => {
            Obstacle::Volumes(why)
        }
        None if guest.phase != Phase::Running => Obstacle::NotRunning(guest.phase),
        None if guest.moving.is_some() => Obstacle::Moving,
        None if protected >= BOARD_STANDBYS => Obstacle::Limit(guest.owner),
        None => choose_standby(state, id, BoardSet(0))
            .map_or(Obstacle::NoBoard(guest.owner), Obstacle::Candidate),
    })
}

/// Says briefly why a guest lacks the protection that it should have.
pub(crate) fn why(view: &ClusterView, id: GuestId) -> Option<String> {
    let name = |board| view.board_name(board);
    Some(match find_obstacle(view, id)? {
        Obstacle::FirstCopy(to) => format!("its first copy is on its way to {}", name(to)),
        Obstacle::Volumes((why, _)) => why.into(),
        Obstacle::NotRunning(_) => "it gets a standby when it runs".into(),
        Obstacle::Moving => "it gets a standby when it has migrated".into(),
        Obstacle::Limit(own) => format!(
            "{} protects {BOARD_STANDBYS} guests, as many as a board can",
            name(own)
        ),
        Obstacle::NoBoard(_) => "no board can be its standby".into(),
        Obstacle::Candidate(_) if view.leader.is_none() => {
            "it cannot get a standby while the cluster has no leader".into()
        }
        Obstacle::Candidate(to) => format!("{} is about to become its standby", name(to)),
    })
}

/// Like [`why`], worded as a trouble of a running guest.
pub(crate) fn trouble(view: &ClusterView, id: GuestId) -> Option<Text> {
    let (why, name) = (why(view, id)?, view.guest_name(id));
    Some(text!("not protected: {why} (`hearth why {name}`)"))
}

/// Lists the troubles of the guests whose obstacle [`is_permanent`], or else of the other guests, worded as in the
/// status.
pub(crate) fn troubles(view: &ClusterView, permanent: bool) -> impl Iterator<Item = Text> {
    let guests = view
        .state
        .guests()
        .filter(move |it| is_permanent(view, it.0) == permanent);
    guests.filter_map(|(id, _, it)| Some(text!("guest {}: {}", it.name, trouble(view, id)?)))
}

/// Lists the standbys that must still be set up elsewhere once the guests have left a drained board.
pub(crate) fn after_drain(view: &ClusterView, board: BoardId) -> impl Iterator<Item = Text> {
    let state = &view.state;
    let can_leave = move |id: &GuestId| choose_standby(state, *id, BoardSet(board.bit())).is_some();
    let here = state
        .standbys_on(board)
        .filter(can_leave)
        .map(|id| text!("the standby of {}", view.guest_name(id)));
    let copied = state.guests().filter(|it| {
        // A guest that has just migrated is `Starting` until its new board reports, and gets its standby only then.
        let is_coming = matches!(
            find_obstacle(view, it.0),
            Some(
                Obstacle::FirstCopy(_)
                    | Obstacle::Candidate(_)
                    | Obstacle::NotRunning(Phase::Starting)
            )
        );
        is_coming && !is_permanent(view, it.0)
    });
    here.chain(copied.map(|it| text!("the next standby of {}", it.2.name)))
}

/// Whether the guest will get no standby unless something else changes.
pub(crate) fn is_permanent(view: &ClusterView, id: GuestId) -> bool {
    let is_resyncing = |board| {
        let verdict = verdict_live(&view.state, id, board);
        matches!(verdict, Verdict::NoReplica(_)) && has_replica(view, id, board)
    };
    match find_obstacle(view, id) {
        Some(Obstacle::Volumes(_) | Obstacle::Limit(_)) => true,
        Some(_) if view.state.protection_state(id).lapses >= MAX_LAPSES => true,
        Some(Obstacle::NoBoard(own)) => !others(view, own).any(is_resyncing),
        Some(Obstacle::NotRunning(Phase::Unowned)) => {
            let fails = view.state.guest(id).is_some_and(|it| it.failures > 0);
            fails || matches!(choose(&view.state, id), Choice::Nowhere)
        }
        _ => false,
    }
}

/// What keeps each board from being the standby, what became of the last one, and what to do.
pub(crate) fn notes(view: &ClusterView, id: GuestId) -> Vec<Text> {
    let name = view.guest_name(id);
    let mut notes = match find_obstacle(view, id) {
        None => return Vec::new(),
        Some(Obstacle::Volumes((_, help))) => vec![help.into()],
        Some(Obstacle::Limit(_)) => vec![text!(
            "migrate it (`hearth migrate {name}`), or turn protection off for another guest on its board"
        )],
        Some(Obstacle::NoBoard(own)) => {
            let help = match view.state.replicas(id) {
                Some(_) => text!(
                    "its standby must be the board with the other copy of its volumes. Bring that online and free \
                     memory there, or move the copy (`hearth volume move {name} --to BOARD`)"),
                None =>
                    "a standby needs a second board of the same class that may run the guest and has memory for it: \
                     add one, or free memory on one by stopping or migrating guests".into(),
            };
            let boards = others(view, own).map(|board| board_obstacle(view, id, board));
            boards.chain([help]).collect()
        }
        Some(_) => Vec::new(),
    };
    let protection = view.state.protection_state(id);
    if protection.lapse != Reason::None {
        let why = words::standby_loss(protection.lapse);
        notes.push(text!("its last standby was dropped: {why}"));
    }
    notes
}

/// The boards that run guests, beside `own`.
fn others(view: &ClusterView, own: BoardId) -> impl Iterator<Item = BoardId> {
    let boards = view.state.boards();
    boards.filter_map(move |(id, board)| (id != own && !board.witness).then_some(id))
}

fn has_replica(view: &ClusterView, id: GuestId, board: BoardId) -> bool {
    view.state
        .replicas(id)
        .is_some_and(|it| it.boards.has(board))
}

/// Why a board cannot be the guest's standby.
fn board_obstacle(view: &ClusterView, id: GuestId, board: BoardId) -> Text {
    let name = view.board_name(board);
    match verdict_live(&view.state, id, board) {
        Verdict::NoReplica(_) if has_replica(view, id, board) => {
            text!("{name} can be the standby when its copy of the guest's volumes is in sync")
        }
        Verdict::Fits { .. } if view.state.standbys_on(board).count() >= BOARD_STANDBYS => {
            text!("{name} is the standby of {BOARD_STANDBYS} guests, as many as a board can be")
        }
        Verdict::Fits { .. } => {
            let kept = view.state.standbys_on(board);
            let kept: Text = kept
                .map(|it| {
                    text!(
                        ", and the copy of {} ({} MiB)",
                        view.guest_name(it),
                        view.state.definition(it).memory_mib
                    )
                })
                .collect();
            text!("{name} has no memory for a copy beside its guests{kept}")
        }
        other => view.verdict_text(board, &other),
    }
}

/// The identifier of the reason that [`why`] gives.
pub(super) fn why_id(view: &ClusterView, id: GuestId) -> Option<ObstacleId> {
    find_obstacle(view, id).map(ObstacleId::from)
}

/// Why a guest's volumes do not allow that protection, and what to do.
pub(crate) fn volume_conflict(
    definition: &Definition,
    wanted: Protection,
) -> Option<(&'static str, &'static str)> {
    let has_local = definition.local_board().is_some();
    protect::against(wanted, has_local, definition.replicated().next().is_some())
}

#[cfg(test)]
mod tests {
    use cluster_proto::state::types::Command;

    use super::*;
    use crate::queries::status::ClusterStatus;
    use crate::testing::{ALPHA, BETA, GAMMA, Scene, WEB};

    fn protected() -> Scene {
        let mut scene = Scene::new();
        scene.0.state.guest_mut(WEB).unwrap().protection.wanted = Protection::Memory;
        scene
    }

    #[test]
    fn each_board_has_its_reason() {
        let mut scene = protected();
        assert!(!is_permanent(&scene.0, WEB));
        scene.board(BETA).capacity.memory_mib = 100;
        scene.board(GAMMA).capacity.class.features = 2;
        let permanent: Vec<_> = troubles(&scene.0, true).collect();
        assert!(
            ClusterStatus::of("home", &scene.0)
                .troubles
                .contains(&permanent[0])
        );
        let text = notes(&scene.0, WEB);
        assert!(
            text[0].starts_with("beta has 100 MiB of memory left"),
            "{text:?}"
        );
        assert!(text[1].starts_with("gamma is of another class"), "{text:?}");
        assert!(is_permanent(&scene.0, WEB));
    }

    #[test]
    fn a_replica_is_waited_for_while_its_board_is_in() {
        let mut scene = protected();
        scene.replicate();
        scene.in_sync(&[ALPHA]);
        assert!(notes(&scene.0, WEB)[0].starts_with("beta can be the standby when"));
        assert!(!is_permanent(&scene.0, WEB));
        scene.fence(BETA);
        assert!(is_permanent(&scene.0, WEB));
        assert!(notes(&scene.0, WEB)[2].contains("`hearth volume move web --to"));
    }

    #[test]
    fn a_drain_waits_for_the_standby_of_a_guest_that_was_just_handed_over() {
        let mut scene = protected();
        scene.board(ALPHA).drained = true;
        scene.migrate(GAMMA);
        scene.hand_over(true, Reason::None);
        assert_eq!(scene.0.state.guest(WEB).unwrap().phase, Phase::Starting);
        let left: Vec<_> = after_drain(&scene.0, ALPHA).collect();
        assert_eq!(left, ["the next standby of web"]);
    }

    #[test]
    fn both_limits_are_named() {
        let mut scene = protected();
        for at in 0..BOARD_STANDBYS {
            let guest = scene.create(&format!("small{at}"), 16);
            scene.place(guest, ALPHA);
            scene.0.state.guest_mut(guest).unwrap().protection.wanted = Protection::Memory;
            let (epoch, tenure) = (scene.0.state.epoch(guest), scene.0.state.tenure(BETA));
            scene.apply(Command::Back {
                guest,
                epoch,
                to: BETA,
                tenure,
            });
        }
        assert!(
            why(&scene.0, WEB)
                .unwrap()
                .starts_with("alpha protects 4 guests")
        );
        assert!(board_obstacle(&scene.0, WEB, BETA).starts_with("beta is the standby of 4 guests"));
    }
}
