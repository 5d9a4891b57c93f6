//! Guests' replicated volumes: which replicas are in sync, and which board a guest waits for.

mod blocked;
pub(crate) mod fallback;
mod lookup;
mod stopped;
#[cfg(test)]
mod tests;
mod waiting;

use std::fmt;
use std::time::Duration;

use cluster_proto::ids::{BoardId, BoardSet, GuestId, Span};
use cluster_proto::placement::Verdict;
use cluster_proto::service::ServiceMessage;
use cluster_proto::service::resyncs::{ResyncProgress, Resyncs};
use cluster_proto::state::types::{self, Phase, ReplicaObstacle};
use cluster_proto::wire::codec::whole;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::cluster::wait::POLL_INTERVAL;
use crate::cluster::words::listed;
use crate::operations::guests::silent::ask_owners;
use crate::{Client, ClusterView, Code, Result, Text, Waited};

pub(crate) use blocked::{restore_advice, why_waiting};
pub use lookup::boards_of;
pub(crate) use lookup::{board_names, holds_image, names_in, names_of};
pub(crate) use stopped::{
    awaits_keeper, change_obstacle, degraded_while_stopped, lacking_pending_volumes, undecided,
    view_when_verified,
};
pub(crate) use waiting::before_placement;

const MINUTE: Span = Span::millis(60_000);

/// The state of the guest's replicated volumes.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReplicaSetStatus {
    /// The replicas, including those that are still being built.
    pub boards: Vec<ReplicaStatus>,
    /// The generation of the in-sync set, which grows with each change.
    pub generation: u32,
    /// The board whose replica an operator has forced, until the guest has started from it.
    pub forced: Option<String>,
    /// The number of replicas that there should be.
    pub copies: u8,
    /// With fewer replicas in sync, the guest's writes wait.
    pub min_copies: u8,
    /// The replica timeout: a replica that is silent for this many seconds leaves the in-sync set.
    pub patience_s: u16,
    /// A replica whose board is out for this many seconds is rebuilt elsewhere; 0 means never.
    pub replace_after_s: u32,
}

/// A board's copy of a guest's volumes.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ReplicaStatus {
    /// The board's name.
    pub board: String,
    /// Whether the replica is in sync.
    pub standing: SyncState,
}

/// Whether the replica is in sync.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum SyncState {
    /// It has every completed write.
    Current,
    /// It was in sync until its board was lost or rebooted.
    Interrupted,
    /// It lacks writes, or is new.
    Behind,
    /// The cluster state does not say. The metadata on the disks decides when the guest starts.
    Unknown,
}

impl ReplicaSetStatus {
    /// The status of a guest's replicas, if it has any.
    pub(crate) fn of(view: &ClusterView, id: GuestId) -> Option<Self> {
        let known = view.state.replicas(id)?;
        let replica = |board| ReplicaStatus {
            board: view.board_name(board),
            standing: sync_state(view, id, board),
        };
        Some(Self {
            boards: known.boards.iter().map(replica).collect(),
            generation: known.generation,
            forced: known.forced.then(|| view.board_name(known.first)),
            copies: known.rules.copies,
            min_copies: known.rules.min_copies,
            patience_s: known.rules.patience_s,
            replace_after_s: known.rules.replace_after_s,
        })
    }

    fn with(&self, standing: SyncState) -> Vec<String> {
        let those = self.boards.iter().filter(|it| it.standing == standing);
        those.map(|it| it.board.clone()).collect()
    }
}

/// Describes a guest whose replica on `board` has been forced.
pub(crate) fn only_copy_note(guest: &str, board: &str) -> Text {
    text!(
        "{board} has the only valid copy of {guest} until the others are resynced. If {board} is lost before then, \
         choose another copy with `hearth volume force`, and then repeat any rollback or restore"
    )
}

impl fmt::Display for ReplicaSetStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let current = self.with(SyncState::Current);
        if let Some(board) = &self.forced {
            write!(
                f,
                "the copy of its volumes on {board} has been chosen as the valid one"
            )
        } else if current.is_empty() {
            let all: Vec<_> = self.boards.iter().map(|it| it.board.clone()).collect();
            write!(f, "its volumes are on {}", listed(&all, "and"))
        } else {
            write!(f, "its volumes are in sync on {}", listed(&current, "and"))?;
            match &self.with(SyncState::Interrupted)[..] {
                [] => Ok(()),
                others => write!(
                    f,
                    ", and were on {} when they were last used",
                    listed(others, "and")
                ),
            }
        }
    }
}

/// Looks a guest's replica set up in the cluster state.
///
/// # Errors
/// The guest has no replicated volumes.
pub(crate) fn require(view: &ClusterView, id: GuestId) -> Result<&types::Replicas> {
    view.state.replicas(id).ok_or_else(|| {
        Code::Conflict.error(format!(
            "{} has no volume that is kept in sync on several boards (`copies = 2` in its configuration)",
            view.guest_name(id)
        ))
    })
}

/// The progress of a resync. With two in flight, it is that of the one further behind.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ResyncStatus {
    /// How much is done.
    pub percent: u16,
    /// The estimated time until it is complete.
    pub seconds_left: u32,
}

impl fmt::Display for ResyncStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (percent, left) = (self.percent, self.seconds_left);
        write!(f, "resync {percent} % done")?;
        if left > 0 {
            write!(f, ", {left} s left")?;
        }
        Ok(())
    }
}

/// Queries the resyncs in flight, for the guests of all boards or of `only` one.
pub(crate) fn ask_resyncs(
    client: &mut Client,
    view: &ClusterView,
    only: Option<BoardId>,
) -> Result<Vec<(GuestId, ResyncStatus)>> {
    if view.state.guests().all(|it| degraded(view, it.0).is_none()) {
        return Ok(Vec::new());
    }
    ask_owners(
        client,
        view,
        only,
        &ServiceMessage::AskRenewals {},
        |message| {
            let ServiceMessage::Renewals { renewals } = message else {
                return None;
            };
            let resyncs = whole::<Resyncs>(renewals).ok()?;
            let shown = |it: &ResyncProgress| ResyncStatus {
                percent: it.done / 10,
                seconds_left: it.left_s,
            };
            Some(resyncs.iter().map(|it| (it.guest, shown(it))).collect())
        },
    )
}

fn sync_state(view: &ClusterView, id: GuestId, board: BoardId) -> SyncState {
    let known = view.state.replicas(id);
    let Some(known) = known.filter(|it| !it.in_sync.is_empty()) else {
        return SyncState::Unknown;
    };
    match known.on(board) {
        Some(replica) if view.state.is_intact(replica) => SyncState::Current,
        Some(_) => SyncState::Interrupted,
        None => SyncState::Behind,
    }
}

/// The names of the boards in `set` that satisfy the predicate.
fn names(view: &ClusterView, set: BoardSet, predicate: impl Fn(BoardId) -> bool) -> Vec<String> {
    let those = set.iter().filter(|board| predicate(*board));
    those.map(|board| view.board_name(board)).collect()
}

/// Explains why a running guest's first disk access blocks: a replica's board is out, so it is unknown which replica is
/// the newest.
fn unopened(view: &ClusterView, id: GuestId) -> Option<Text> {
    let (known, guest) = (view.state.replicas(id)?, view.state.guest(id)?);
    let away = names(view, known.boards, |board| !view.is_member(board));
    if guest.phase != Phase::Running || !known.in_sync.is_empty() || away.is_empty() {
        return None;
    }
    let (name, here) = (&guest.name, view.board_name(guest.owner));
    let away = listed(&away, "and");
    Some(text!(
        "it waits for its disk: it is unknown whether {here} or {away} has the newest copy. If {away} is gone for \
         good, run `hearth guest stop {name} --wait`, `hearth volume force {name} --board {here}`, `hearth guest start \
         {name}`"
    ))
}

/// The absent members of a guest's in-sync set, if all others have restarted. The leader waits for them for a while.
pub(crate) fn awaited_members(view: &ClusterView, id: GuestId) -> Option<String> {
    let away = names(view, view.state.replicas(id)?.members(), |it| {
        !view.is_member(it)
    });
    (view.state.in_sync(id).is_empty() && !away.is_empty()).then(|| listed(&away, "and"))
}

/// Whether a guest runs, but its owner has yet to establish an in-sync set. A resync of every other copy follows.
pub(crate) fn awaits_first_resync(view: &ClusterView, id: GuestId) -> bool {
    // After a change of the guest's volumes, the set has no sizes until an owner has checked its members.
    let is_unchecked = view
        .state
        .replicas(id)
        .is_some_and(|it| it.sizes.is_empty());
    view.state.guest(id).is_some_and(|guest| {
        guest.phase == Phase::Running
            && view.answers(guest.owner)
            && view.is_member(guest.owner)
            && (is_unchecked || !view.state.in_sync(id).has(guest.owner))
    })
}

/// Why a guest does not start on `board`, if the only flaw of the copy there is that the board has restarted.
pub(crate) fn unverified(view: &ClusterView, id: GuestId, board: BoardId) -> Option<String> {
    let intact = view.state.in_sync(id);
    let has_restarted =
        view.is_member(board) && sync_state(view, id, board) == SyncState::Interrupted;
    (has_restarted && !intact.is_empty()).then(|| {
        format!(
            "has a copy, but has restarted since it was in sync: the guest starts on {} if that is in the cluster, and \
             then verifies this copy",
            listed(&names(view, intact, |_| true), "or")
        )
    })
}

/// Like [`ClusterView::verdict_text`], but it does not call an [`unverified`] copy incomplete.
pub(crate) fn verdict_text(
    view: &ClusterView,
    id: GuestId,
    board: BoardId,
    verdict: &Verdict,
) -> Text {
    match (verdict, unverified(view, id, board)) {
        (Verdict::NoReplica(_), Some(why)) => text!("{} {why}", view.board_name(board)),
        _ => view.verdict_text(board, verdict),
    }
}

/// Describes the replicas of a guest that are out of sync, if there are any.
pub(crate) fn degraded(view: &ClusterView, id: GuestId) -> Option<Text> {
    if let Some(why) = unopened(view, id) {
        return Some(why);
    }
    if awaits_first_resync(view, id) {
        let set = view.state.replicas(id)?;
        let others = board_names(view, set.boards.without(view.owner(id)?));
        // Boards report missing volumes only for a guest that has no owner.
        let advice = match set.in_sync.is_empty() {
            true => text!(
                ". If that lasts, run `hearth guest stop {} --wait`: `hearth status` then shows what is in the way",
                view.guest_name(id)
            ),
            false => Text::default(),
        };
        return Some(text!("its volumes are not in sync on {others} yet{advice}"));
    }
    let set = view.state.replicas(id)?;
    let lagging =
        Some(view.state.incomplete_copies(id) & set.staying()).filter(|it| !it.is_empty())?;
    let describe = |board| {
        let other = view.board_name(board);
        match (view.state.obstacle(id, board), view.is_member(board)) {
            (_, false) => view.verdict_text(board, &Verdict::Out),
            (Some(why @ ReplicaObstacle::NameTaken), true) => {
                let volumes = names_of(&view.state, id);
                let export = fallback::export_advice(&volumes).with_option("--board", &other);
                let remove = match &volumes[..] {
                    [only] => advice!("hearth volume remove {only} --board {other}"),
                    _ => advice!("hearth volume remove VOLUME --board {other}"),
                };
                let why = obstacle_text(why);
                text!(
                    "{other} cannot keep a copy, since {why} (`hearth volume list` shows that as foreign, {export} \
                     saves it, and {remove} removes it)"
                )
            }
            (Some(why), true) => {
                text!("{other} cannot keep a copy, since {}", obstacle_text(why))
            }
            (None, true) => text!("{other} is resyncing"),
        }
    };
    let others = Text::join(lagging.iter().map(describe), "; ");
    let in_sync = view.state.in_sync(id).len();
    let mut text = text!("{in_sync} of {} copies: {others}", in_sync + lagging.len());
    if let Some(vacancy) = view.state.vacancy(id).filter(|_| view.leader.is_some()) {
        let left = vacancy
            .after
            .0
            .saturating_sub(view.absent_for(vacancy.board).0);
        // Whole minutes, since commands that wait print this sentence again whenever it changes.
        let outlook = match left.div_ceil(MINUTE.0) {
            _ if !(view.state.boards()).any(|it| view.state.may_volunteer(id, it.0)) => {
                ". No other board can hold a copy".into()
            }
            0 => text!(
                ". A new copy will be made once a board has space for it, and no unused volume of the same name. If \
                 that lasts, `hearth volume move {}` shows what is in the way",
                view.guest_name(id)
            ),
            minutes => text!(". A new copy will be made in {minutes} min"),
        };
        text += &outlook;
    }
    if let Some(leaving) = set.leaving().filter(|it| view.state.in_sync(id).has(*it)) {
        let leaving = view.board_name(leaving);
        text += &format!(". The copy on {leaving} stays until the others are in sync");
    }
    let least = set.rules.min_copies;
    if in_sync < least.into() && view.is_owned(id) {
        text +=
            &format!(". Its writes wait until enough copies are in sync (min_copies = {least})");
    }
    Some(text)
}

fn obstacle_text(why: ReplicaObstacle) -> Text {
    match why {
        ReplicaObstacle::NoDisk => {
            text!(
                "it has no disk with volumes (plug its SSD in, or prepare a new disk with `hearth volume init`)"
            )
        }
        ReplicaObstacle::NoRoom => "its disk has no free space".into(),
        ReplicaObstacle::DiskFailed => "its disk has failed".into(),
        ReplicaObstacle::NameTaken => "it has another volume of that name".into(),
    }
}

/// Describes a move of one of a guest's copies that has not ended.
pub(crate) fn move_note(view: &ClusterView, id: GuestId) -> Option<Text> {
    let leaving = view.state.replicas(id)?.leaving()?;
    let (name, board) = (view.guest_name(id), view.board_name(leaving));
    Some(match view.owner(id) == Some(leaving) {
        true => text!(
            "{name} runs on {board}, so the copy that was to move from there stays until `hearth migrate {name}`"
        ),
        false => {
            text!("the copy of {name} on {board} is dropped once its other copies are in sync")
        }
    })
}

/// Waits until the replica of a guest on `board` is in sync, and reports the progress.
///
/// # Errors
/// The resync cannot complete: no copy is known to be current, or the board is out or cannot keep the replica.
pub fn wait_in_sync(
    client: &mut Client,
    id: GuestId,
    board: BoardId,
    timeout: Option<Duration>,
) -> Result<Waited> {
    let name = client.board_name(board);
    let pending = text!("{name} is resyncing");
    let bar = client.meter(pending.as_str());
    let deadline = client.deadline(timeout.unwrap_or(Duration::MAX));
    // The board that answers may not have applied the entry that adds the replica yet.
    let mut is_known = false;
    while !client.pause(POLL_INTERVAL) {
        if deadline.has_passed() {
            return Ok(Waited::TimedOut(vec![pending]));
        }
        let Ok(view) = client.view() else { continue };
        let known = view.state.replicas(id).filter(|it| it.boards.has(board));
        let is_kept = view.state.is_kept_by_boards(id);
        let guest = view.state.guest(id);
        let why = match (known, guest, view.state.obstacle(id, board)) {
            (Some(_), ..) if view.state.in_sync(id).has(board) => return Ok(Waited::Complete),
            (_, None, _) => "the guest was deleted".into(),
            (None, ..) if is_known => text!("its copy was dropped (`hearth events`)"),
            (_, _, Some(why)) => obstacle_text(why),
            _ if !view.is_member(board) => "it is out of the cluster".into(),
            (Some(_), ..)
                if is_kept
                    && view.leader.is_some()
                    && view.state.in_sync(id).is_empty()
                    && !awaits_keeper(&view, id) =>
            {
                undecided(&view, id)
            }
            (_, Some(_), None) => {
                is_known |= known.is_some();
                let sizes = known.into_iter().flat_map(|it| &it.sizes);
                let bytes: u64 = sizes.map(|mib| u64::from(*mib) << 20).sum();
                let all = ask_resyncs(client, &view, view.state.replica_writer(id))?;
                if let Some((_, it)) = all.iter().find(|it| it.0 == id) {
                    bar.show(it.percent.into(), bytes / 100 * u64::from(it.percent));
                }
                continue;
            }
        };
        return Err(Code::Failed.error(text!("the resync to {name} has failed: {why}")));
    }
    Ok(Waited::Cancelled(vec![pending]))
}

/// The boards in the cluster to which a running guest's volumes are being copied.
pub(crate) fn resync_targets(view: &ClusterView, id: GuestId) -> BoardSet {
    let behind = match view.state.replicas(id).zip(view.owner(id)) {
        Some((set, owner)) if awaits_first_resync(view, id) => set.boards.without(owner),
        _ => view.state.lagging(id),
    };
    let is_able = |it: &BoardId| view.is_member(*it) && view.state.obstacle(id, *it).is_none();
    behind.iter().filter(is_able).collect()
}

/// Whether a guest has replicated volumes, and `board` is not known to be in sync.
pub(crate) fn lacks_data(view: &ClusterView, id: GuestId, board: BoardId) -> bool {
    view.state.replicas(id).is_some() && sync_state(view, id, board) != SyncState::Current
}
