//! Why a guest that is to be protected has no standby that is ready, and what to do.

use cluster_proto::ids::{BoardId, BoardSet, GuestId};
use cluster_proto::limits::BOARD_STANDBYS;
use cluster_proto::placement::{Choice, Verdict, choose, choose_standby, verdict_live};
use cluster_proto::state::types::{Phase, Protection, Reason};

use crate::cluster::session::Look;
use crate::cluster::words;

/// Nobody waits for another one when so many standbys were given up.
const MAX_LAPSES: u8 = 3;

/// What a guest's standby waits for.
enum Lack {
    FirstCopy(BoardId),
    /// Why the guest's volumes allow none, and what to do.
    Volumes((&'static str, &'static str)),
    NotRunning(Phase),
    Moving,
    /// Its own board protects as many as it can.
    Limit(BoardId),
    /// None beside its own.
    NoBoard(BoardId),
    /// The leader's word for this board.
    Named(BoardId),
}

fn lack(look: &Look, id: GuestId) -> Option<Lack> {
    let state = &look.ledger;
    let (guest, protection) = (state.guest(id)?, state.protection_state(id));
    let neighbours = state.owned_by(guest.owner);
    let backed = neighbours
        .filter(|it| state.protection_state(it.0).backup.is_some())
        .count();
    Some(match protection.backup {
        _ if protection.wanted == Protection::None => return None,
        Some(standby) if standby.ready => return None,
        Some(standby) => Lack::FirstCopy(standby.board),
        None if let Some(why) = super::against(state, id, protection.wanted) => Lack::Volumes(why),
        None if guest.phase != Phase::Running => Lack::NotRunning(guest.phase),
        None if guest.moving.is_some() => Lack::Moving,
        None if backed >= BOARD_STANDBYS => Lack::Limit(guest.owner),
        None => {
            choose_standby(state, id, BoardSet(0)).map_or(Lack::NoBoard(guest.owner), Lack::Named)
        }
    })
}

/// Why the guest is not protected as it is to be, in a few words.
pub fn why(look: &Look, id: GuestId) -> Option<String> {
    let name = |board| look.board_name(board);
    Some(match lack(look, id)? {
        Lack::FirstCopy(to) => format!("its first copy is on its way to {}", name(to)),
        Lack::Volumes((why, _)) => why.into(),
        Lack::NotRunning(_) => "it gets a backup when it runs".into(),
        Lack::Moving => "it gets a backup when it has moved".into(),
        Lack::Limit(own) => format!(
            "{} protects {BOARD_STANDBYS} guests, as many as a board can",
            name(own)
        ),
        Lack::NoBoard(_) => "no board can be its backup".into(),
        Lack::Named(_) if look.leader.is_none() => "no leader is there to name a backup".into(),
        Lack::Named(to) => format!("{} is about to be tried as its backup", name(to)),
    })
}

/// The same, as what is wrong with a guest that runs.
pub fn trouble(look: &Look, id: GuestId) -> Option<String> {
    let (why, name) = (why(look, id)?, look.guest_name(id));
    Some(format!("not protected: {why} (`hearth why {name}`)"))
}

/// Those troubles as `hearth status` lists them: of guests whose lack [`lasts`], or of the others.
pub fn troubles(look: &Look, lasting: bool) -> impl Iterator<Item = String> {
    let guests = look
        .ledger
        .guests()
        .filter(move |it| lasts(look, it.0) == lasting);
    guests.filter_map(|(id, _, it)| Some(format!("guest {}: {}", it.spec.name, trouble(look, id)?)))
}

/// The standbys that are still to be made when a drained board has no guests any more.
pub fn after_drain(look: &Look, board: BoardId) -> impl Iterator<Item = String> {
    let state = &look.ledger;
    let can_leave = move |id: &GuestId| choose_standby(state, *id, BoardSet(board.bit())).is_some();
    let here = state
        .standbys_on(board)
        .filter(can_leave)
        .map(|id| format!("the backup of {}", look.guest_name(id)));
    let copied = state.guests().filter(|it| {
        // A guest that has just migrated is `Starting` until its new board reports, and gets its standby only then.
        let is_coming = matches!(
            lack(look, it.0),
            Some(Lack::FirstCopy(_) | Lack::Named(_) | Lack::NotRunning(Phase::Starting))
        );
        is_coming && !lasts(look, it.0)
    });
    here.chain(copied.map(|it| format!("the next backup of {}", it.2.spec.name)))
}

/// Whether there will be no standby as things are.
pub fn lasts(look: &Look, id: GuestId) -> bool {
    let is_renewed = |board| {
        let verdict = verdict_live(&look.ledger, id, board);
        matches!(verdict, Verdict::NoReplica(_)) && has_replica(look, id, board)
    };
    match lack(look, id) {
        Some(Lack::Volumes(_) | Lack::Limit(_)) => true,
        Some(_) if look.ledger.protection_state(id).lapses >= MAX_LAPSES => true,
        Some(Lack::NoBoard(own)) => !others(look, own).any(is_renewed),
        Some(Lack::NotRunning(Phase::Unowned)) => {
            let fails = look.ledger.guest(id).is_some_and(|it| it.failures > 0);
            fails || matches!(choose(&look.ledger, id), Choice::Nowhere)
        }
        _ => false,
    }
}

/// What keeps each board from being the standby, what became of the last one, and what to do.
pub fn notes(look: &Look, id: GuestId) -> Vec<String> {
    let name = look.guest_name(id);
    let mut notes = match lack(look, id) {
        None => return Vec::new(),
        Some(Lack::Volumes((_, help))) => vec![help.into()],
        Some(Lack::Limit(_)) => vec![format!(
            "move it (`hearth migrate {name}`), or protect another guest of its board no longer"
        )],
        Some(Lack::NoBoard(own)) => {
            let help = match look.ledger.replicas(id) {
                Some(_) => format!("its backup is the board with the other copy of its volumes: bring that in and make room there, or give the copy to another one (`hearth volume move {name} --to BOARD`)"),
                None => "a backup needs a second board of the same class that may run the guest and has room for it: bring one in, or stop or move guests there".into(),
            };
            let boards = others(look, own).map(|board| obstacle(look, id, board));
            boards.chain([help]).collect()
        }
        Some(_) => Vec::new(),
    };
    let protection = look.ledger.protection_state(id);
    if protection.lapse != Reason::None {
        let why = words::lapse(protection.lapse);
        notes.push(format!("its last backup was given up: {why}"));
    }
    notes
}

/// The boards that run guests, beside `own`.
fn others(look: &Look, own: BoardId) -> impl Iterator<Item = BoardId> {
    let boards = look.ledger.boards();
    boards.filter_map(move |(id, board)| (id != own && !board.witness).then_some(id))
}

fn has_replica(look: &Look, id: GuestId, board: BoardId) -> bool {
    look.ledger
        .replicas(id)
        .is_some_and(|it| it.boards.has(board))
}

/// Why a board cannot be the guest's standby.
fn obstacle(look: &Look, id: GuestId, board: BoardId) -> String {
    let name = look.board_name(board);
    match verdict_live(&look.ledger, id, board) {
        Verdict::NoReplica(_) if has_replica(look, id, board) => {
            format!("{name} can be the backup when its copy of the guest's volumes is in step")
        }
        Verdict::Fits { .. } if look.ledger.standbys_on(board).count() >= BOARD_STANDBYS => {
            format!("{name} is the backup of {BOARD_STANDBYS} guests, as many as a board can be")
        }
        Verdict::Fits { .. } => {
            let kept = look
                .ledger
                .standbys_on(board)
                .filter_map(|id| look.ledger.guest(id));
            let kept: String = kept
                .map(|it| {
                    format!(
                        ", and the copy of {} ({} MiB)",
                        it.spec.name, it.spec.memory_mib
                    )
                })
                .collect();
            format!("{name} has no room for a copy beside its guests{kept}")
        }
        other => look.judgement(board, &other),
    }
}

#[cfg(test)]
mod tests {
    use cluster_proto::state::types::Command;

    use super::*;
    use crate::cluster::scene::{ALPHA, BETA, GAMMA, Scene, WEB};
    use crate::cluster::view::View;

    fn protected() -> Scene {
        let mut scene = Scene::new();
        scene.0.ledger.outfits[WEB.at()].shelter.wanted = Protection::Memory;
        scene
    }

    #[test]
    fn each_board_has_its_reason() {
        let mut scene = protected();
        assert!(!lasts(&scene.0, WEB));
        scene.board(BETA).capacity.memory_mib = 100;
        scene.board(GAMMA).capacity.class.features = 2;
        let lasting: Vec<_> = troubles(&scene.0, true).collect();
        assert!(View::of("home", &scene.0).troubles.contains(&lasting[0]));
        let said = notes(&scene.0, WEB);
        assert!(
            said[0].starts_with("beta has 100 MiB of memory left"),
            "{said:?}"
        );
        assert!(said[1].starts_with("gamma is of another class"), "{said:?}");
        assert!(lasts(&scene.0, WEB));
    }

    #[test]
    fn a_replica_is_waited_for_while_its_board_is_in() {
        let mut scene = protected();
        scene.replicate();
        scene.in_sync(&[ALPHA]);
        assert!(notes(&scene.0, WEB)[0].starts_with("beta can be the backup when"));
        assert!(!lasts(&scene.0, WEB));
        scene.fence(BETA);
        assert!(lasts(&scene.0, WEB));
        assert!(notes(&scene.0, WEB)[2].contains("`hearth volume move web --to"));
    }

    #[test]
    fn a_drain_waits_for_the_standby_of_a_guest_that_was_just_handed_over() {
        let mut scene = protected();
        scene.board(ALPHA).drained = true;
        scene.migrate(GAMMA);
        scene.hand(true, Reason::None);
        assert_eq!(scene.0.ledger.guest(WEB).unwrap().phase, Phase::Starting);
        let left: Vec<_> = after_drain(&scene.0, ALPHA).collect();
        assert_eq!(left, ["the next backup of web"]);
    }

    #[test]
    fn both_limits_are_named() {
        let mut scene = protected();
        for at in 0..BOARD_STANDBYS {
            let guest = scene.create(&format!("small{at}"), 16);
            scene.place(guest, ALPHA);
            scene.0.ledger.outfits[guest.at()].shelter.wanted = Protection::Memory;
            let (epoch, tenure) = (scene.0.ledger.epoch(guest), scene.0.ledger.tenure(BETA));
            scene.decree(Command::Back {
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
        assert!(obstacle(&scene.0, WEB, BETA).starts_with("beta is the backup of 4 guests"));
    }
}
