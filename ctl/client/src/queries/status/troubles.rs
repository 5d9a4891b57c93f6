//! Finds what is wrong with a cluster, its boards and its guests, and says what to do about it.

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::limits::STEADY;

use super::leaderless::no_leader;
use super::{BoardStatus, ClusterStatus, Quorum};
use crate::base::clock::rough_duration;
use crate::base::ids::{BoardState, TroubleId};
use crate::base::trouble::{SubjectId, Trouble};
use crate::cluster::connection::ClusterTime;
use crate::cluster::words;
use crate::operations::guests::checks;
use crate::operations::power;
use crate::operations::replicas::only_copy_note;
use crate::{ClusterView, Text};

/// A smaller difference between two clocks is not worth a note.
const MAX_CLOCK_SKEW_MS: u64 = 5_000;
/// An outage is mentioned for a day, so that one in the night is seen.
const OUTAGE_NOTE_S: u32 = 24 * 60 * 60;

/// What is wrong with a cluster, the gravest first.
pub(super) fn troubles(status: &ClusterStatus, view: &ClusterView) -> Vec<Trouble> {
    let shutdown = power::status_line(view).map(|it| TroubleId::ShuttingDown.with(it));
    let mut troubles = Vec::from_iter(shutdown);
    let Quorum {
        voters,
        present,
        survives_one_more_loss,
        ..
    } = status.quorum;
    if !status.founded {
        let missing = voters.saturating_sub(present);
        troubles.push(TroubleId::NotFounded.with(match missing {
            0 => "the cluster is not founded yet: all voters are online, and it is forming".into(),
            _ => text!("the cluster is not founded yet: it needs every voter, and has {present} of {voters}"),
        }));
    } else if status.leader.is_none() {
        troubles.push(TroubleId::NoLeader.with(no_leader(view, &status.quorum)));
    } else if voters == 1 && status.boards.len() > 1 {
        let voter = view.state.membership.iter().next();
        let voter = voter.map(|it| view.board_name(it.1)).unwrap_or_default();
        troubles.push(TroubleId::QuorumAtRisk.with(text!(
            "{voter} is the only voter: if it is lost, all guests are paused. Add a third board (`hearth board add \
             NAME`) or a witness (`hearth witness --help`)"
        )));
    } else if !survives_one_more_loss && voters > 1 {
        troubles.push(TroubleId::QuorumAtRisk.with(text!(
            "{present} of {voters} voters are online: if one more is lost, all guests are paused"
        )));
    }
    for ((id, _), board) in view.state.boards().zip(&status.boards) {
        troubles.extend(board_troubles(board, status, view.grace_left_s(id)));
    }
    if let Some(leader) = view
        .leader
        .filter(|it| view.report(*it).is_some_and(|it| it.runs_alone()))
        && let Some((_, waiting)) = view
            .state
            .boards()
            .find(|it| it.1.incarnation.0 == 0 && !it.1.witness)
    {
        let (leader, name) = (view.board_name(leader), &waiting.name);
        troubles.push(TroubleId::BoardJoining.with(text!(
            "{name} cannot join while {leader} has a boot package for a single board. `hearth board add {name}` \
             replaces that"
        )).of(SubjectId::Board, name));
    }
    let faults = status.links.faults.iter();
    troubles.extend(faults.map(|it| TroubleId::LinkFault.with(it)));
    let mismatches = package_mismatches(view).into_iter();
    troubles.extend(mismatches.map(|it| TroubleId::PackageMismatch.with(it)));
    if status.disarmed {
        let text = text!("failover is off everywhere: `hearth arm` turns it on");
        troubles.push(TroubleId::Disarmed.with(text));
    }
    troubles.extend(status.services.iter().filter_map(|it| {
        Some(
            TroubleId::ServiceDown
                .with(it.trouble()?)
                .of(SubjectId::Service, &it.name),
        )
    }));
    troubles.extend(status.groups.iter().filter_map(|it| {
        Some(
            TroubleId::GroupDegraded
                .with(it.trouble()?)
                .of(SubjectId::Group, &it.name),
        )
    }));
    for guest in &status.guests {
        let mut add = |id: TroubleId, text: &Text| {
            troubles.push(
                id.with(text!("guest {}: {text}", guest.name))
                    .of(SubjectId::Guest, &guest.name),
            );
        };
        // The lack of a leader pauses all guests, and is reported once.
        if let Some((id, text)) = guest.trouble_id.zip(guest.trouble.as_ref())
            && !(id == TroubleId::NoLeader && guest.is_paused())
        {
            add(id, text);
        }
        // A guest's row has one trouble, which must not hide a failing check.
        if guest.trouble_id != Some(TroubleId::CheckFailing)
            && let Some(text) = checks::trouble(view, GuestId(guest.number))
        {
            add(TroubleId::CheckFailing, &text);
        }
    }
    troubles
}

/// Lists what is worth knowing, but not wrong. A lack of spare capacity is among it, since a guest may be pinned to its
/// board on purpose.
pub(super) fn notes(status: &ClusterStatus) -> Vec<Text> {
    let drained = status.boards.iter().filter(|board| board.drained);
    let drained = drained.map(|board| {
        let name = &board.name;
        text!("{name} is drained, and takes no guests until `hearth undrain {name}`")
    });
    let spare = status.no_spare_for.iter();
    let spare =
        spare.map(|board| text!("if {board} is lost, no other board can run all of its guests"));
    let services = status.services.iter().filter_map(|it| it.note());
    let groups = status.groups.iter().filter_map(|it| it.note());
    let forced = status.guests.iter().filter_map(|guest| {
        Some(only_copy_note(
            &guest.name,
            guest.replicas.as_ref()?.forced.as_ref()?,
        ))
    });
    drained
        .chain(spare)
        .chain(forced)
        .chain(services)
        .chain(groups)
        .collect()
}

/// A note for each board that keeps dropping out.
pub(super) fn unsteady_notes(view: &ClusterView) -> impl Iterator<Item = Text> {
    view.unsteady_boards().iter().map(|board| {
        text!(
            "{} keeps dropping out, so it gets no guests or copies until it has been steady for {}, unless nothing \
             else fits. Check its cable and its power supply",
            view.board_name(board),
            rough_duration(STEADY.0 / 1_000)
        )
    })
}

/// A note on the latest outage, with all the boards that it has affected.
pub(super) fn outage_note(view: &ClusterView) -> Option<Text> {
    let recent = view.last_outages().filter(|it| it.ago_s < OUTAGE_NOTE_S);
    let latest = recent.min_by_key(|it| it.ago_s)?;
    let began_ago_s = latest.ago_s.saturating_add(latest.length_s);
    let outages = Vec::from_iter(view.last_outages().filter(|it| it.ago_s <= began_ago_s));
    let boards = Vec::from_iter(outages.iter().map(|it| view.board_name(it.board)));
    let duration = |seconds: u32| rough_duration(u64::from(seconds) * 1_000);
    let lengths = outages.iter().map(|it| it.length_s);
    let mut range = vec![duration(lengths.clone().min()?), duration(lengths.max()?)];
    range.dedup();
    Some(text!(
        "{} had no quorum for {}, {} ago. Guests cannot run without a quorum",
        words::listed(&boards, "and"),
        range.join(" to "),
        duration(latest.ago_s)
    ))
}

/// A note if the time with which the cluster dates its events is missing or wrong.
pub(crate) fn clock_note(status: &ClusterStatus, view: &ClusterView) -> Option<Text> {
    let ClusterTime { source, ahead_ms } = status.clock?;
    let Some(source) = source else {
        return Some(
            "the boards do not know the time of day. Set `ntp` in cluster.toml, add a witness, or run this tool on a \
             machine whose clock is set".into());
    };
    if ahead_ms.unsigned_abs() > MAX_CLOCK_SKEW_MS {
        let by = rough_duration(ahead_ms.unsigned_abs());
        let way = if ahead_ms > 0 { "ahead of" } else { "behind" };
        return Some(text!(
            "the cluster's clock is {by} {way} this machine's, and was set by {}",
            words::time_source(source)
        ));
    }
    let newest = view
        .state
        .timestamps
        .iter()
        .last()
        .map_or(0, |mark| mark.at);
    let ahead = newest.saturating_sub(view.unix_ms);
    (ahead > MAX_CLOCK_SKEW_MS).then(|| {
        text!(
            "earlier events were dated by a clock that was {} ahead. New events get that timestamp until real time \
             catches up",
            rough_duration(ahead)
        )
    })
}

fn board_troubles(
    board: &BoardStatus,
    status: &ClusterStatus,
    grace_left_s: Option<u32>,
) -> Vec<Trouble> {
    let name = &board.name;
    let mut troubles = Vec::new();
    let mut add =
        |id: TroubleId, text: Text| troubles.push(id.with(text).of(SubjectId::Board, name));
    let gone = board.life.is_none() && !board.answers;
    if let Some(seconds) = grace_left_s.filter(|_| gone) {
        let text = text!(
            "{name} is still silent after a network outage, and has {seconds} s left to return (`rejoin_grace`). If it \
             is dead, `hearth drain {name}` ends that wait"
        );
        add(TroubleId::BoardSilent, text);
    } else if gone {
        let role = if board.witness { "witness" } else { "board" };
        let text = text!(
            "{role} {name} is offline. Check its power and network, and that it was packed with this cluster's key"
        );
        add(TroubleId::BoardSilent, text);
    } else if board.rebooted {
        let text = text!("{name} has rebooted and has not rejoined yet");
        add(TroubleId::BoardJoining, text);
    } else if status.founded && board.state == BoardState::Out && status.leader.is_some() {
        let text = text!("{name} is online, but has not joined yet");
        add(TroubleId::BoardJoining, text);
    }
    if board.leaseless_ms > 0 && !board.witness && status.founded {
        let effect = match board.guests.is_empty() {
            true => "it cannot run guests",
            false => "its guests are paused",
        };
        let text = text!("{name} has no lease, because it cannot reach a quorum: {effect}");
        add(TroubleId::NoLease, text);
    }
    if board.disarmed {
        let text = text!(
            "{name} is disarmed: its guests will not fail over. `hearth arm {name}` turns failover on"
        );
        add(TroubleId::Disarmed, text);
    }
    troubles
}

/// Names the boards that were packed from a different configuration than others. A common but outdated one is fine,
/// since many changes need no repacking.
pub(crate) fn package_mismatches(view: &ClusterView) -> Vec<Text> {
    let Some(reference) = view.report(view.source) else {
        return Vec::new();
    };
    let others = view.reports.iter().enumerate();
    // A cluster has at most 16 boards, so the index fits.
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
        return vec![text!(
            "{}: still packed from an older configuration than others. Run `hearth upgrade`: changes to the voters and \
             to `failover_timeout` take effect once all boards are repacked",
            differ.join(", ")
        )];
    }
    let source = view.board_name(view.source);
    let describe = |name: String| {
        text!(
            "{name} was packed from another configuration than {source}. `hearth upgrade` repacks both from this one"
        )
    };
    differ.into_iter().map(describe).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{ALPHA, Scene};

    /// The troubles of boards with these manifest hashes, of which `package` is the newest.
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
        // Only guests were reconfigured since, which needs no repacking.
        assert_eq!(mismatches([1, 1, 1], Some(2)), "");
        // The packages come from a configuration that this client does not have.
        for unknown in [None, Some(3)] {
            let text = mismatches([1, 2, 1], unknown);
            assert!(text.starts_with("beta was packed from another configuration than alpha"));
        }
    }
}
