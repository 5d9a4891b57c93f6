//! Watches a guest that is being restarted, and explains why it does not start.

use std::time::Duration;

use cluster_proto::ids::GuestId;
use cluster_proto::placement::{Choice, choose};
use cluster_proto::service::ServiceMessage;
use cluster_proto::state::types::{Image, Phase, Wanted};
use hearth_pack::Size;

use crate::base::clock::Stopwatch;
use crate::cluster::words;
use crate::operations::guests::trouble::guest_trouble;
use crate::operations::guests::{stopping, unstarted};
use crate::operations::replicas;
use crate::{Client, ClusterView, Code, Error, Result, Text};

/// The wait ends once a guest has failed to start as often as there are boards, and at least this often.
const MIN_FAILURES: usize = 3;
/// How long a guest may fit on no board. Other guests may be about to leave one.
const PLACEMENT_TIMEOUT: Duration = Duration::from_secs(10);
/// The progress of an image fetch is rounded down to a multiple of this.
const PERCENT_STEP: u64 = 10;

/// Returns a check that lists what the guest still waits for. The list is empty once it runs with its new configuration
/// or is meant to stay stopped, and the check fails once waiting is pointless.
pub fn watch(
    guest: GuestId,
    name: &str,
) -> impl FnMut(&mut Client, &ClusterView) -> Result<Vec<Text>> {
    let mut unplaced_since: Option<Stopwatch> = None;
    move |client, view| {
        let Some(state) = state(view, guest) else {
            return Ok(Vec::new());
        };
        if let Some(progress) = stopping::progress(view, guest) {
            return Ok(vec![progress]);
        }
        let how = match state {
            State::Failing(mut why) => {
                if let Some((board, reported)) = unstarted::ask(client, view, guest)?.first() {
                    why += &format!(" ({board}: {reported})");
                }
                return Err(start_failure(name, &why));
            }
            State::Unplaceable(why) => {
                let since = unplaced_since.get_or_insert_with(|| client.stopwatch());
                return match since.elapsed() > PLACEMENT_TIMEOUT {
                    true => Err(start_failure(name, &why)),
                    false => Ok(vec![text!("{name} restarts: {why}")]),
                };
            }
            State::Starting => String::new(),
            State::Fetching(image) => format!(": {}", fetching(client, view, guest, &image)?),
        };
        unplaced_since = None;
        Ok(vec![text!("{name} restarts{how}")])
    }
}

fn start_failure(name: &str, why: &Text) -> Error {
    Code::Failed.error(text!(
        "guest {name} does not start as it is configured now: {why}. The cluster \
         keeps trying (`hearth why {name}`); what was changed stays so. Correct the \
         configuration, and apply it again with --restart"
    ))
}

/// What a guest that should start is doing.
#[derive(Debug, PartialEq)]
enum State {
    Starting,
    /// Its board does not have this image yet.
    Fetching(Image),
    /// No board can take it.
    Unplaceable(Text),
    /// It was tried on every board.
    Failing(Text),
}

/// Returns `None` if the guest runs, or should not.
fn state(view: &ClusterView, id: GuestId) -> Option<State> {
    let state = &view.state;
    let guest = state.guest(id)?;
    let waits = state.pending(id).is_some();
    if !waits && (guest.wanted == Wanted::Stopped || guest.phase == Phase::Running) {
        return None;
    }
    let boards = state.boards().filter(|it| !it.1.witness).count();
    Some(match guest.phase {
        _ if waits => State::Starting,
        _ if usize::from(guest.failures) >= boards.max(MIN_FAILURES) => State::Failing(text!(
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

/// Describes how much of an image the guest's board has fetched.
fn fetching(
    client: &mut Client,
    view: &ClusterView,
    guest: GuestId,
    image: &Image,
) -> Result<String> {
    let Some(board) = view.state.guest(guest).map(|guest| guest.owner) else {
        return Ok(String::new());
    };
    let text = format!(
        "{} fetches an image of {} for it",
        view.board_name(board),
        Size(image.size)
    );
    // An offer of length 0 starts no upload: the board only reports how much it has.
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
    use crate::testing::{ALPHA, BETA, Scene, WEB};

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
        let web = scene.0.state.guest_mut(WEB);
        let web = web.expect("it is there");
        (web.phase, web.owner) = (Phase::Starting, BETA);
        scene.definition().kernel = digest;
        assert_eq!(state(&scene.0, WEB), Some(State::Fetching(image)));
        scene.0.leader = Some(ALPHA);
        let web = scene.0.state.guest_mut(WEB);
        let web = web.expect("it is there");
        web.phase = Phase::Unowned;
        scene.definition().memory_mib = 5_000;
        let Some(State::Unplaceable(why)) = state(&scene.0, WEB) else {
            panic!("{:?}", state(&scene.0, WEB));
        };
        assert!(why.contains("MiB of memory left"), "{why}");
    }
}
