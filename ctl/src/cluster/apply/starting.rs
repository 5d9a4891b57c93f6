//! Waiting for a guest that is started anew: how far it is, and why it does not start, if it does not.

use std::time::Duration;

use cluster_proto::ids::GuestId;
use cluster_proto::placement::{Choice, choose};
use cluster_proto::service::ServiceMessage;
use cluster_proto::state::types::{Image, Phase, Wanted};
use hearth_common::report::Failure;
use hearth_pack::Size;
use lab_clock::Instant;

use super::steps::Executor;
use crate::cluster::session::{ClusterView, Session};
use crate::cluster::troubles::guest_trouble;
use crate::cluster::{replicas, unstarted, words};

/// A guest that failed as often as there are boards, and so often at least, will not start as it is.
const MIN_FAILURES: usize = 3;
/// For so long no board may have room for it: others may be about to leave one.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(10);
/// How far an image has come is told in steps of so many percent.
const PERCENT_STEP: u64 = 10;

/// Waits until a guest runs as it is described now, if it is to run.
///
/// # Errors
/// Why it does not.
pub fn wait(executor: &mut Executor<'_>, guest: GuestId, name: &str) -> Result<(), Failure> {
    let mut unplaced_since: Option<Instant> = None;
    executor.wait(|client, view| {
        let Some(state) = state(view, guest) else {
            return Ok(Vec::new());
        };
        if let State::Failing(why) = &state {
            let reported = unstarted::ask(client, view, guest)?;
            let reported = reported
                .first()
                .map(|(board, why)| format!(" ({board}: {why})"));
            let why = format!("{why}{}", reported.unwrap_or_default());
            return Err(start_failure(name, &why));
        }
        if let State::Unplaceable(why) = &state {
            if unplaced_since.get_or_insert_with(Instant::now).elapsed() > PLACEMENT_TIMEOUT {
                return Err(start_failure(name, why));
            }
        } else {
            unplaced_since = None;
        }
        let how = match state {
            State::Starting | State::Failing(_) => String::new(),
            State::Unplaceable(why) => format!(": {why}"),
            State::Fetching(image) => format!(": {}", fetching(client, view, guest, &image)?),
        };
        Ok(vec![format!("{name} starts anew{how}")])
    })
}

fn start_failure(name: &str, why: &str) -> Failure {
    Failure::Trouble(format!(
        "guest {name} does not start as it is described now: {why}. The cluster goes on trying (`hearth why {name}`); what was changed stays so. Put the description right, and apply it again with --restart"
    ))
}

/// How far a guest is that is to start.
#[derive(Debug, PartialEq)]
enum State {
    /// It is about to.
    Starting,
    /// Its board lacks that image.
    Fetching(Image),
    /// No board can take it.
    Unplaceable(String),
    /// It was tried on every board.
    Failing(String),
}

/// None if it runs, or is not to.
fn state(view: &ClusterView, id: GuestId) -> Option<State> {
    let state = &view.state;
    let guest = state.guest(id)?;
    let waits = state.successor(id).is_some();
    if !waits && (guest.wanted == Wanted::Stopped || guest.phase == Phase::Running) {
        return None;
    }
    let boards = state.boards().filter(|it| !it.1.witness).count();
    Some(match guest.phase {
        _ if waits => State::Starting,
        _ if usize::from(guest.failures) >= boards.max(MIN_FAILURES) => State::Failing(format!(
            "it was tried {} times, and the last time {}",
            guest.failures,
            words::reason(guest.reason)
        )),
        Phase::Unowned if choose(state, id) == Choice::Nowhere => {
            State::Unplaceable(guest_trouble(view, id, guest).unwrap_or_default())
        }
        Phase::Unowned if let Some(waits) = replicas::before_placement(view, id) => {
            State::Unplaceable(waits)
        }
        Phase::Starting => {
            let missing = |digest| {
                let mut known = state.images.iter();
                known.find(|it| it.digest == digest && !it.held.has(guest.owner))
            };
            let missing = state.images_of(id).find_map(|digest| missing(*digest));
            missing.map_or(State::Starting, |image| State::Fetching(image.clone()))
        }
        _ => State::Starting,
    })
}

/// How much of an image a guest's board has by now, if it tells.
fn fetching(
    client: &mut Session,
    view: &ClusterView,
    guest: GuestId,
    image: &Image,
) -> Result<String, Failure> {
    let Some(board) = view.state.guest(guest).map(|guest| guest.owner) else {
        return Ok(String::new());
    };
    let text = format!(
        "{} fetches an image of {} for it",
        view.board_name(board),
        Size(image.size)
    );
    // No board takes an image without a length: it says what it has, and waits for nothing.
    let offer = ServiceMessage::Offer {
        digest: image.digest,
        length: 0,
    };
    let has = client.query(board, &offer, |message| match message {
        ServiceMessage::Have { digest, bytes } if digest == image.digest => Some(bytes),
        _ => None,
    })?;
    let percent = has.map(|has| u64::from(has) * 100 / image.size.max(1));
    Ok(match percent {
        Some(percent) => format!("{text}, {} %", percent / PERCENT_STEP * PERCENT_STEP),
        None => text,
    })
}

#[cfg(test)]
mod tests {
    use cluster_proto::ids::BoardSet;
    use cluster_proto::state::types::{Observation, Reason};

    use super::*;
    use crate::cluster::scene::{ALPHA, BETA, Scene, WEB};

    fn fail(scene: &mut Scene, reason: Reason) {
        scene.apply(cluster_proto::state::types::Command::Place {
            guest: WEB,
            epoch: scene.0.state.epoch(WEB),
            board: BETA,
            tenure: scene.0.state.tenure(BETA),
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
        assert_eq!(state(&scene.0, WEB), Some(State::Starting));
        for _ in 0..2 {
            fail(&mut scene, Reason::StartFailed);
        }
        let Some(State::Failing(why)) = state(&scene.0, WEB) else {
            panic!("{:?}", state(&scene.0, WEB));
        };
        let text = "it was tried 3 times, and the last time the board could not start it";
        assert_eq!(why, text);
    }

    #[test]
    fn what_its_board_lacks_is_told_and_so_is_that_there_is_none() {
        let mut scene = Scene::new();
        let (digest, size) = ([7; 32], 600 << 20);
        let held = BoardSet(ALPHA.bit());
        let image = Image { digest, size, held };
        scene.0.state.images.push(image.clone()).expect("room");
        let web = scene.0.state.guests[WEB.at()].guest.as_mut();
        let web = web.expect("it is there");
        (web.spec.kernel, web.phase, web.owner) = (digest, Phase::Starting, BETA);
        assert_eq!(state(&scene.0, WEB), Some(State::Fetching(image)));
        scene.0.leader = Some(ALPHA);
        let web = scene.0.state.guests[WEB.at()].guest.as_mut();
        let web = web.expect("it is there");
        (web.phase, web.spec.memory_mib) = (Phase::Unowned, 5_000);
        let Some(State::Unplaceable(why)) = state(&scene.0, WEB) else {
            panic!("{:?}", state(&scene.0, WEB));
        };
        assert!(why.contains("MiB of memory left"), "{why}");
    }
}
