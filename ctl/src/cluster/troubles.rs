//! What is wrong with a cluster, its boards and its guests, in words that say what to do.

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::placement::{Choice, Verdict, choose, verdict};
use cluster_proto::state::types::{Guest, Origin, Phase, Wanted};

use super::clock::{ClusterTime, QUERIES_SINCE, own_ms};
use super::protect::lack;
use super::session::ClusterView;
use super::view::{BoardStatus, ClusterStatus, Quorum};
use super::{lost_images, replicas, words};

mod leaderless;
pub use leaderless::blocked_return;
use leaderless::no_leader;

/// Clocks that differ by less are good enough, milliseconds.
const MAX_CLOCK_SKEW_MS: u64 = 5_000;

/// What is wrong with a cluster, the gravest first.
pub fn troubles(status: &ClusterStatus, look: &ClusterView) -> Vec<String> {
    let mut troubles = Vec::new();
    let Quorum {
        voters,
        present,
        survives_one_more_loss,
        ..
    } = status.quorum;
    if !status.founded {
        let missing = voters.saturating_sub(present);
        troubles.push(match missing {
            0 => "the cluster is not founded yet: all voters are there, it takes a moment".into(),
            missing => format!(
                "the cluster is not founded yet: that takes all {voters} voters, and {missing} of them are missing"
            ),
        });
    } else if status.leader.is_none() {
        troubles.push(no_leader(look, &status.quorum));
    } else if voters == 1 && status.boards.len() > 1 {
        let voter_slot = look.state.seats.iter().next();
        let voter = voter_slot
            .map(|voter_slot| look.board_name(voter_slot.1))
            .unwrap_or_default();
        troubles.push(format!(
            "only {voter} votes: when it is lost, all guests stand still; a witness or a third board changes that (`hearth witness --help`)"
        ));
    } else if !survives_one_more_loss && voters > 1 {
        troubles.push(format!(
            "{present} of {voters} voters are there: the loss of one more stops the cluster from deciding"
        ));
    }
    for board in &status.boards {
        troubles.extend(board_troubles(board, status));
    }
    troubles.extend(status.links.faults.iter().cloned());
    troubles.extend(package_mismatches(look));
    if status.disarmed {
        troubles.push("failover is off everywhere: `hearth arm` turns it on".into());
    }
    troubles.extend(status.service_troubles());
    for guest in &status.guests {
        if let Some(trouble) = &guest.trouble {
            troubles.push(format!("guest {}: {trouble}", guest.name));
        }
    }
    troubles
}

/// What is not wrong and yet good to know: a guest that is bound to its board cannot be carried on elsewhere, and was
/// meant so.
pub fn notes(status: &ClusterStatus) -> Vec<String> {
    let drained = status.boards.iter().filter(|board| board.drained);
    let drained = drained.map(|board| {
        let name = &board.name;
        format!("{name} is drained: no guest goes there (`hearth undrain {name}`)")
    });
    let spare = status.no_spare_for.iter();
    let spare =
        spare.map(|board| format!("if {board} is lost, no other board can run all of its guests"));
    let services = status.services.iter().filter_map(|it| it.note());
    let groups = status.groups.iter().filter_map(|it| it.note());
    drained.chain(spare).chain(services).chain(groups).collect()
}

/// What is to be known of the time by which events are dated, if that is not as it should be.
pub fn clock_note(view: &ClusterStatus, look: &ClusterView) -> Option<String> {
    let older = look.reports.iter().position(|report| {
        let status = report.as_ref().map(|report| &report.status);
        status.is_some_and(|status| status.speaks < QUERIES_SINCE)
    });
    if let Some(older) = older {
        // A description has at most 16.
        let name = look.board_name(BoardId(older as u8));
        return Some(format!(
            "{name} has an older release: until it is upgraded, what happens gets no time of day"
        ));
    }
    let ClusterTime { source, ahead_ms } = view.clock?;
    let Some(source) = source else {
        return Some("the boards know no time of day: `ntp` in cluster.toml, a witness, or a tool on a machine whose clock is set tells them".into());
    };
    if ahead_ms.unsigned_abs() > MAX_CLOCK_SKEW_MS {
        let (by, way) = (
            rough_duration(ahead_ms.unsigned_abs()),
            direction(ahead_ms > 0),
        );
        return Some(format!(
            "the cluster's clock is {by} {way} this machine's; it has its time from {}",
            words::time_source(source)
        ));
    }
    let newest = look.state.marks.iter().last().map_or(0, |mark| mark.at);
    let ahead = newest.saturating_sub(own_ms());
    (ahead > MAX_CLOCK_SKEW_MS).then(|| {
        format!(
            "a clock that was {} ahead has dated events: time never goes back there, so new ones have that date until it has come",
            rough_duration(ahead)
        )
    })
}

fn direction(is_ahead: bool) -> &'static str {
    if is_ahead { "ahead of" } else { "behind" }
}

/// Milliseconds, roughly.
fn rough_duration(ms: u64) -> String {
    let seconds = ms / 1_000;
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        7_200..172_800 => format!("{} h", seconds / 3_600),
        _ => format!("{} days", seconds / 86_400),
    }
}

fn board_troubles(board: &BoardStatus, status: &ClusterStatus) -> Vec<String> {
    let name = &board.name;
    let mut troubles = Vec::new();
    let gone = board.life.is_none() && !board.answers;
    if gone {
        let role = if board.witness { "witness" } else { "board" };
        troubles.push(format!(
            "nobody hears {role} {name}: it is off or cut off, or was packed with another key"
        ));
    } else if board.rebooted {
        troubles.push(format!("{name} has rebooted and is not let in yet"));
    } else if status.founded && board.state == "out" && status.leader.is_some() {
        troubles.push(format!("{name} is there and not let in yet"));
    }
    if board.leaseless_ms > 0 && !board.witness && status.founded {
        troubles.push(format!(
            "{name} has had no lease for {} ms: its guests stand still",
            board.leaseless_ms
        ));
    }
    if board.disarmed {
        troubles.push(format!(
            "{name} is disarmed: nobody takes its guests over if it is lost (`hearth arm {name}`)"
        ));
    }
    troubles
}

/// Boards that were packed from another description than others. Where all have the same there is nothing to say, even
/// if it is not the newest: much is changed without packing anew.
pub fn package_mismatches(view: &ClusterView) -> Vec<String> {
    let Some(reference) = view.report(view.source) else {
        return Vec::new();
    };
    let others = view.reports.iter().enumerate();
    // A description has at most 16.
    let others = others.filter_map(|(at, it)| Some((BoardId(at as u8), it.as_ref()?)));
    let others: Vec<_> = others.map(|it| (it.0, it.1.status.manifest)).collect();
    let newest = view
        .package
        .filter(|it| others.iter().any(|other| other.1 == *it));
    let expected = newest.unwrap_or(reference.status.manifest);
    let differ = others.iter().filter(|it| it.1 != expected);
    let differ: Vec<_> = differ.map(|it| view.board_name(it.0)).collect();
    if differ.is_empty() {
        return Vec::new();
    }
    if newest.is_some() {
        return vec![format!(
            "{}: still packed from an older description than others. `hearth upgrade` packs them anew, one after another: who votes, and `patience`, follow when all have the same",
            differ.join(", ")
        )];
    }
    let source = view.board_name(view.source);
    let describe = |name| {
        format!(
            "{name} was packed from another description than {source}: pack and start both from the same"
        )
    };
    differ.into_iter().map(describe).collect()
}

/// What is wrong with a guest.
pub fn guest_trouble(view: &ClusterView, id: GuestId, guest: &Guest) -> Option<String> {
    let owner = || view.board_name(guest.owner);
    let failed = match guest.failures {
        0 => String::new(),
        1 => " after it failed once".into(),
        times => format!(" after it failed {times} times"),
    };
    match (guest.wanted, guest.phase) {
        (Wanted::Running, Phase::Running) => {
            let silent = view.leader.is_some() && !view.is_heard(guest.owner);
            let silent = silent.then(|| format!("nobody hears its board, {}", owner()));
            silent
                .or_else(|| replicas::degraded(view, id))
                .or_else(|| lack::trouble(view, id))
        }
        (Wanted::Stopped, Phase::Unowned) => None,
        (Wanted::Running, _) if let Some(lost) = lost_images::trouble(&view.state, id) => {
            Some(lost)
        }
        (_, Phase::Starting) if matches!(guest.origin, Origin::Restored { .. }) => {
            Some(format!("comes from a file to {}", owner()))
        }
        (_, Phase::Starting) if view.has_failed_over(id) => {
            Some(format!("goes on from its backup on {}", owner()))
        }
        (_, Phase::Starting) => Some(format!("starting on {}{failed}", owner())),
        // Groups end members in the normal course of things.
        (_, Phase::Leaving) if view.is_retiring(id) => None,
        (_, Phase::Leaving) => Some(format!(
            "leaving {}: {}",
            owner(),
            words::reason(guest.reason)
        )),
        (Wanted::Stopped, Phase::Running) => Some(format!("still running on {}", owner())),
        (Wanted::Running, Phase::Unowned) => Some(match choose(&view.state, id) {
            _ if view.leader.is_none() => "not running, and no leader is there to place it".into(),
            _ if let Some(waits) = replicas::why_waiting(view, id) => waits,
            Choice::Board(board) => {
                format!("about to start on {}{failed}", view.board_name(board))
            }
            Choice::Displace(board, other) => format!(
                "waits for {} to leave {}",
                view.guest_name(other),
                view.board_name(board)
            ),
            Choice::Nowhere => format!(
                "no board can run it: {} (`hearth why` says it of all)",
                nearest_fit(view, id)
            ),
        }),
    }
}

/// What keeps a guest from the board that comes nearest to running it.
pub fn nearest_fit(view: &ClusterView, id: GuestId) -> String {
    let rank = |verdict: &Verdict| match verdict {
        Verdict::Memory { .. } | Verdict::Full => 0,
        Verdict::Apart(_) => 1,
        Verdict::Drained => 2,
        Verdict::Class(_) => 3,
        Verdict::Out => 4,
        _ => 5,
    };
    let boards = view.state.boards().filter(|(_, board)| !board.witness);
    let verdicts = boards.map(|(board, _)| (board, verdict(&view.state, id, board)));
    let best = verdicts.min_by_key(|(_, verdict)| rank(verdict));
    best.map_or_else(
        || "there is no board".into(),
        |(board, verdict)| view.verdict_text(board, &verdict),
    )
}

#[cfg(test)]
mod tests {
    use super::super::scene::{ALPHA, Scene};
    use super::*;

    /// What is said of boards that were packed from these descriptions, of which the newest is `package`.
    fn mismatches(packed: [u64; 3], package: Option<u64>) -> String {
        let mut scene = Scene::new();
        scene.pack(packed);
        scene.0.package = package;
        assert_eq!(scene.0.source, ALPHA);
        package_mismatches(&scene.0).join("\n")
    }

    #[test]
    fn boards_with_an_older_description_are_named() {
        assert!(
            mismatches([1, 2, 1], Some(2)).starts_with("alpha, gamma: still packed from an older")
        );
        assert!(mismatches([2, 2, 1], Some(2)).starts_with("gamma: still packed from an older"));
        assert_eq!(mismatches([2, 2, 2], Some(2)), "");
        // Guests were described anew since, and no board has to be packed for that.
        assert_eq!(mismatches([1, 1, 1], Some(2)), "");
        // From a file that nobody has beside this one.
        for unknown in [None, Some(3)] {
            let text = mismatches([1, 2, 1], unknown);
            assert!(text.starts_with("beta was packed from another description than alpha"));
        }
    }
}
