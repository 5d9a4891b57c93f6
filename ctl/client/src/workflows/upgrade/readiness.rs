//! When a board may restart, and when the cluster has recovered from that.
//!
//! Only what the restart would make worse counts. This does not read the status' troubles, so a new kind of trouble
//! blocks nothing unless it is added here.

use cluster_proto::ids::{BoardId, BoardSet, GuestId, StorageId};
use cluster_proto::state::types::{Phase, Wanted};
use hearth_pack::FullClusterState;

use super::downtime::is_stuck;
use crate::operations::power;
use crate::operations::protection::obstacles;
use crate::operations::replicas::{self, board_names};
use crate::operations::services::{ServiceReports, ServiceStatus, recovering};
use crate::queries::status::quorum;
use crate::{ClusterView, Text};

/// Why a board must not restart now.
#[derive(Debug)]
pub(super) enum Blocker {
    /// The operator has to act.
    Lasting(Text),
    /// It ends by itself, or when another board has been upgraded.
    Passing(Text),
    /// It ends when a replica or a standby is in sync, which may take hours.
    Resync(Text),
}

impl Blocker {
    pub fn into_text(self) -> Text {
        let (Self::Lasting(text) | Self::Passing(text) | Self::Resync(text)) = self;
        text
    }
}

/// The cluster state without the boards that nobody hears. A disarmed one is never fenced, but takes no guest or copy.
pub(super) fn reachable_state(view: &ClusterView) -> Box<FullClusterState> {
    let mut state = view.state.clone();
    for (id, _) in view.state.boards().filter(|it| !view.is_heard(it.0)) {
        if let Some(entry) = &mut state.boards[id.at()] {
            entry.tenure.0 = 0;
        }
    }
    state
}

/// Says what keeps `board` from restarting, in a cluster that has been founded.
pub(super) fn blocker(
    view: &ClusterView,
    state: &FullClusterState,
    board: BoardId,
) -> Option<Blocker> {
    if let Some(line) = power::status_line(view) {
        return Some(Blocker::Lasting(line));
    }
    if view.leader.is_none() {
        return Some(Blocker::Lasting(text!(
            "the cluster has no leader, so guests cannot leave their boards. `hearth status` says how to get one"
        )));
    }
    if view.report(board).is_none() {
        return Some(Blocker::Lasting(silent_text(view, board)));
    }
    let mut guests = state.guests();
    quorum_blocker(view, board)
        .or_else(|| guests.find_map(|it| guest_blocker(view, state, it.0, board)))
}

fn guest_blocker(
    view: &ClusterView,
    state: &FullClusterState,
    id: GuestId,
    board: BoardId,
) -> Option<Blocker> {
    let (owner, guest, name) = (view.owner(id)?, view.guest_name(id), view.board_name(board));
    if !view.is_heard(owner) && state.standbys_on(board).any(|it| it == id) {
        let owner = view.board_name(owner);
        return Some(Blocker::Lasting(text!(
            "{name} may have the last copy of the memory of guest {guest}: bring {owner} back, or let the guest fail \
             over (`hearth why {guest}`)"
        )));
    }
    if (owner == board || state.in_sync(id).has(board)) && !resync_targets(view, id).is_empty() {
        return degraded(view, id);
    }
    // A restarted board's copy does not count while another is in sync, so the guest could not come back here.
    let volume = &state.replicated(id).next()?.name;
    let other = view.board_name(view.state.in_sync(id).without(board).iter().next()?);
    (owner == board && is_stuck(view, state, id, board)).then(|| Blocker::Lasting(text!(
        "after a restart of {name}, guest {guest} could start only on {other}, which cannot run it. Change that \
         (`hearth why {guest}`), or keep one copy meanwhile (`hearth volume copies {volume} 1`)"
    )))
}

pub(super) fn silent_text(view: &ClusterView, board: BoardId) -> Text {
    let name = view.board_name(board);
    text!("{name} does not answer: bring it back, and repeat the command")
}

fn quorum_blocker(view: &ClusterView, board: BoardId) -> Option<Blocker> {
    let (active, needed) = (active_voters(view), quorum(view).needed);
    if !active.has(board) {
        return None;
    }
    let name = view.board_name(board);
    if active.len() <= needed {
        // Unless a voter is about to return, the pause cannot be avoided, and is the plan's downtime.
        let returning = heard_voters(view) - active;
        if !returning.is_empty() {
            let names = board_names(view, returning);
            return Some(Blocker::Passing(text!(
                "{name} is needed for the quorum until {names} can vote"
            )));
        }
        let why = lasting_quorum_loss(view, board).filter(|_| !view.has_journal(board));
        return why.map(Blocker::Lasting);
    }
    let cut_off = view.state.boards().map(|it| it.0).find(|&other| {
        let is_linked = |voter: &BoardId| hears(view, other, *voter) && hears(view, *voter, other);
        let reached: BoardSet = active.iter().filter(is_linked).collect();
        other != board && reached.has(board) && reached.len() == needed
    })?;
    Some(Blocker::Passing(text!(
        "{} reaches too few voters to do without {name}: repair the links that `hearth status` names",
        view.board_name(cut_off)
    )))
}

/// Says why `board` must not restart without its votes, if the cluster could not get its quorum back by itself.
pub(super) fn lasting_quorum_loss(view: &ClusterView, board: BoardId) -> Option<Text> {
    let silent = configured_voters(view) - heard_voters(view);
    let (name, names) = (view.board_name(board), board_names(view, silent));
    (!silent.is_empty() && is_indispensable(view, board)).then(|| {
        text!(
            "{name} would lose its votes, and without {names} that would cost the quorum. Bring {names} \
             back, or remove what is gone for good from the configuration and run `hearth apply`"
        )
    })
}

/// False if `from` reports that it does not hear `other`.
fn hears(view: &ClusterView, from: BoardId, other: BoardId) -> bool {
    let echoes = view.report(from).map(|it| &it.echoes);
    from == other || echoes.is_none_or(|all| all.iter().any(|it| it.board == other && it.heard))
}

/// The boards and witnesses that have a voter slot, vacant or not.
fn configured_voters(view: &ClusterView) -> BoardSet {
    let voters = view.state.membership.iter().map(|it| it.1);
    voters
        .filter(|it| view.state.board(*it).is_some())
        .collect()
}

fn heard_voters(view: &ClusterView) -> BoardSet {
    let voters = configured_voters(view).iter();
    voters.filter(|it| view.is_heard(*it)).collect()
}

/// The voters that are heard, and still have the state with which they got their slot.
fn active_voters(view: &ClusterView) -> BoardSet {
    let active = view.state.membership.iter().filter(|&(_, voter, storage)| {
        storage != StorageId(0)
            && view.is_heard(voter)
            && view
                .report(voter)
                .is_none_or(|it| it.status.memory == storage)
    });
    active.map(|it| it.1).collect()
}

/// True if there is no quorum without `board` even when all other voters that answer can vote.
pub(super) fn is_indispensable(view: &ClusterView, board: BoardId) -> bool {
    active_voters(view).has(board) && heard_voters(view).len() <= quorum(view).needed
}

/// The answering boards to which a guest's volumes are being copied.
pub(super) fn resync_targets(view: &ClusterView, guest: GuestId) -> BoardSet {
    let targets = replicas::resync_targets(view, guest).iter();
    targets.filter(|it| view.is_heard(*it)).collect()
}

pub(super) fn has_lease(view: &ClusterView, board: BoardId) -> bool {
    view.is_member(board)
        && view
            .report(board)
            .is_some_and(|it| it.status.leaseless_ms == 0)
}

fn degraded(view: &ClusterView, guest: GuestId) -> Option<Blocker> {
    let why = replicas::degraded(view, guest)?;
    let text = text!("guest {}: {why}", view.guest_name(guest));
    Some(match replicas::resync_targets(view, guest).is_empty() {
        false => Blocker::Resync(text),
        true => Blocker::Passing(text),
    })
}

/// Lists what worked `before` the restart of `board`, and does not work again yet.
pub(super) fn unrecovered(before: &ClusterView, now: &ClusterView, board: BoardId) -> Vec<Blocker> {
    let services = ServiceStatus::all(before, &ServiceReports::default());
    let mut pending = Vec::from_iter(recovering(&services, now).into_iter().map(Text::from));
    let name = now.board_name(board);
    if before.leader.is_some() && now.leader.is_none() {
        pending.push("there is no leader yet".into());
    }
    if (configured_voters(now) - active_voters(now)).has(board) && active_voters(before).has(board)
    {
        pending.push(text!("{name} does not vote yet"));
    }
    if has_lease(before, board) && !has_lease(now, board) {
        pending.push(text!("{name} has no lease yet"));
    }
    let guests = now.state.guests();
    let guests = guests.filter_map(|it| unrecovered_guest(before, now, it.0));
    Vec::from_iter(pending.into_iter().map(Blocker::Passing).chain(guests))
}

fn unrecovered_guest(before: &ClusterView, now: &ClusterView, id: GuestId) -> Option<Blocker> {
    let (earlier, guest) = (before.state.guest(id)?, now.state.guest(id)?);
    let name = &guest.name;
    if earlier.name != *name || earlier.phase != Phase::Running || guest.wanted != Wanted::Running {
        return None;
    }
    if guest.phase != Phase::Running {
        // One that was failing already says nothing about the board.
        return (earlier.failures == 0).then(|| {
            Blocker::Passing(text!("guest {name} does not run yet (`hearth why {name}`)"))
        });
    }
    if now.state.lagging(id).len() > before.state.lagging(id).len() {
        return degraded(now, id);
    }
    let was_protected = obstacles::why(before, id).is_none();
    let why = obstacles::trouble(now, id)
        .filter(|_| was_protected && !obstacles::is_permanent(now, id))?;
    Some(Blocker::Resync(text!("guest {name}: {why}")))
}
