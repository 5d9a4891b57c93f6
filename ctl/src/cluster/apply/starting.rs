//! Waiting for a guest that is started anew: how far it is, and why it does not start, if it does not.

use std::time::Duration;

use cluster_proto::ids::GuestId;
use cluster_proto::placement::{Choice, choose};
use cluster_proto::service::ServiceMessage;
use cluster_proto::state::types::{Image, Phase, Wanted};
use hearth_common::report::Failure;
use hearth_pack::Size;
use lab_clock::Instant;

use super::steps::Carrying;
use crate::cluster::session::{Look, Session};
use crate::cluster::troubles::guest_trouble;
use crate::cluster::{replicas, unstarted, words};

/// A guest that failed as often as there are boards, and so often at least, will not start as it is.
const FAILURES: usize = 3;
/// For so long no board may have room for it: others may be about to leave one.
const NOWHERE: Duration = Duration::from_secs(10);
/// How far an image has come is told in steps of so many percent.
const STEP: u64 = 10;

/// Waits until a guest runs as it is described now, if it is to run.
///
/// # Errors
/// Why it does not.
pub fn wait(carrying: &mut Carrying<'_>, guest: GuestId, name: &str) -> Result<(), Failure> {
    let mut homeless: Option<Instant> = None;
    carrying.wait(|session, look| {
        let Some(state) = state(look, guest) else {
            return Ok(Vec::new());
        };
        if let State::Fails(why) = &state {
            let told = unstarted::ask(session, look, guest)?;
            let told = told
                .first()
                .map(|(board, why)| format!(" ({board}: {why})"));
            let why = format!("{why}{}", told.unwrap_or_default());
            return Err(given_up(name, &why));
        }
        if let State::Nowhere(why) = &state {
            if homeless.get_or_insert_with(Instant::now).elapsed() > NOWHERE {
                return Err(given_up(name, why));
            }
        } else {
            homeless = None;
        }
        let how = match state {
            State::Starts | State::Fails(_) => String::new(),
            State::Nowhere(why) => format!(": {why}"),
            State::Lacks(image) => format!(": {}", fetching(session, look, guest, &image)?),
        };
        Ok(vec![format!("{name} starts anew{how}")])
    })
}

fn given_up(name: &str, why: &str) -> Failure {
    Failure::Trouble(format!(
        "guest {name} does not start as it is described now: {why}. The cluster goes on trying (`hearth why {name}`); what was changed stays so. Put the description right, and apply it again with --restart"
    ))
}

/// How far a guest is that is to start.
#[derive(Debug, PartialEq)]
enum State {
    /// It is about to.
    Starts,
    /// Its board lacks that image.
    Lacks(Image),
    /// No board can take it.
    Nowhere(String),
    /// It was tried on every board.
    Fails(String),
}

/// None if it runs, or is not to.
fn state(look: &Look, id: GuestId) -> Option<State> {
    let state = &look.ledger;
    let guest = state.guest(id)?;
    let waits = state.successor(id).is_some();
    if !waits && (guest.wanted == Wanted::Stopped || guest.phase == Phase::Running) {
        return None;
    }
    let boards = state.boards().filter(|it| !it.1.witness).count();
    Some(match guest.phase {
        _ if waits => State::Starts,
        _ if usize::from(guest.failures) >= boards.max(FAILURES) => State::Fails(format!(
            "it was tried {} times, and the last time {}",
            guest.failures,
            words::reason(guest.reason)
        )),
        Phase::Unowned if choose(state, id) == Choice::Nowhere => {
            State::Nowhere(guest_trouble(look, id, guest).unwrap_or_default())
        }
        Phase::Unowned if let Some(waits) = replicas::before_placement(look, id) => {
            State::Nowhere(waits)
        }
        Phase::Starting => {
            let missing = |digest| {
                let mut known = state.images.iter();
                known.find(|it| it.digest == digest && !it.held.has(guest.owner))
            };
            let missing = state.images_of(id).find_map(|digest| missing(*digest));
            missing.map_or(State::Starts, |image| State::Lacks(image.clone()))
        }
        _ => State::Starts,
    })
}

/// How much of an image a guest's board has by now, if it tells.
fn fetching(
    session: &mut Session,
    look: &Look,
    guest: GuestId,
    image: &Image,
) -> Result<String, Failure> {
    let Some(board) = look.ledger.guest(guest).map(|guest| guest.owner) else {
        return Ok(String::new());
    };
    let says = format!(
        "{} fetches an image of {} for it",
        look.board_name(board),
        Size(image.size)
    );
    // No board takes an image without a length: it says what it has, and waits for nothing.
    let offer = ServiceMessage::Offer {
        digest: image.digest,
        length: 0,
    };
    let has = session.told(board, &offer, |message| match message {
        ServiceMessage::Have { digest, bytes } if digest == image.digest => Some(bytes),
        _ => None,
    })?;
    let percent = has.map(|has| u64::from(has) * 100 / image.size.max(1));
    Ok(match percent {
        Some(percent) => format!("{says}, {} %", percent / STEP * STEP),
        None => says,
    })
}

#[cfg(test)]
mod tests {
    use cluster_proto::ids::BoardSet;
    use cluster_proto::state::types::{Observation, Reason};

    use super::*;
    use crate::cluster::scene::{ALPHA, BETA, Scene, WEB};

    fn fail(scene: &mut Scene, reason: Reason) {
        scene.decree(cluster_proto::state::types::Command::Place {
            guest: WEB,
            epoch: scene.0.ledger.epoch(WEB),
            board: BETA,
            tenure: scene.0.ledger.tenure(BETA),
            reason: Reason::Placed,
        });
        scene.observe(WEB, Observation::Gone { reason });
    }

    #[test]
    fn a_guest_that_fails_on_every_board_is_not_waited_for() {
        let mut scene = Scene::new();
        assert_eq!(state(&scene.0, WEB), None);
        scene.observe(
            WEB,
            Observation::Gone {
                reason: Reason::Crashed,
            },
        );
        assert_eq!(state(&scene.0, WEB), Some(State::Starts));
        for _ in 0..2 {
            fail(&mut scene, Reason::StartFailed);
        }
        let Some(State::Fails(why)) = state(&scene.0, WEB) else {
            panic!("{:?}", state(&scene.0, WEB));
        };
        let said = "it was tried 3 times, and the last time the board could not start it";
        assert_eq!(why, said);
    }

    #[test]
    fn what_its_board_lacks_is_told_and_so_is_that_there_is_none() {
        let mut scene = Scene::new();
        let (digest, size) = ([7; 32], 600 << 20);
        let held = BoardSet(ALPHA.bit());
        let image = Image { digest, size, held };
        scene.0.ledger.images.push(image.clone()).expect("room");
        let web = scene.0.ledger.guests[WEB.at()].guest.as_mut();
        let web = web.expect("it is there");
        (web.spec.kernel, web.phase, web.owner) = (digest, Phase::Starting, BETA);
        assert_eq!(state(&scene.0, WEB), Some(State::Lacks(image)));
        scene.0.leader = Some(ALPHA);
        let web = scene.0.ledger.guests[WEB.at()].guest.as_mut();
        let web = web.expect("it is there");
        (web.phase, web.spec.memory_mib) = (Phase::Unowned, 5_000);
        let Some(State::Nowhere(why)) = state(&scene.0, WEB) else {
            panic!("{:?}", state(&scene.0, WEB));
        };
        assert!(why.contains("MiB of memory left"), "{why}");
    }
}
