//! Lets a guest continue from an older replica, because those that have all its data are gone for good.

use cluster_proto::ids::{BoardId, BoardSet, GuestId, Tenure};
use cluster_proto::replication::pool::DIVERGED_PREFIX;
use cluster_proto::state::readiness::Readiness;
use cluster_proto::state::types::{EventKind, Operation, Reason, Replicas, Wanted};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::disks::{CopyState, copy_state, volume_sizes};
use crate::base::clock::Clock;
use crate::cluster::submit::submit;
use crate::cluster::words::{self, listed};
use crate::operations::events::happened_at;
use crate::operations::replicas::{self, fallback};
use crate::plan::executor::{self, Effects, Request, impl_plan};
use crate::plan::loss::{Loss, LossKind, VolumeSize};
use crate::plan::planned::Planned;
use crate::{Client, ClusterView, Code, Done, Result, Text};

/// Asks to make one board's replica the current one, even if others have newer data.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ForceRequest {
    /// The guest, which must not be running.
    pub guest: String,
    /// The board whose copy counts from now on.
    pub board: String,
}

/// Plans to force a replica.
///
/// # Errors
/// The guest runs, or the board has no usable copy.
pub fn plan_force(client: &mut Client, request: &ForceRequest) -> Result<Planned<ForceRequest>> {
    executor::plan(client, request.clone())
}

impl_plan!(Planned<ForceRequest> => Done);

impl Request for ForceRequest {
    type Found = Forced;
    type Output = Done;

    fn check(&self, client: &mut Client) -> Result<(Effects, Forced)> {
        let (forced, Self { guest, board }) = (prepare(client, self)?, self);
        let step = match forced.losses.iter().any(|it| it.kind == LossKind::Rollback) {
            true => format!("roll {guest} back to the copy on {board}"),
            false => format!("{board} has all data of {guest}, as far as the cluster knows"),
        };
        let dropped = forced.instead_of.map(|it| {
            let old = forced.view.board_name(it);
            format!("{board} has a copy of {guest} again, instead of {old}, whose volumes stay there unused")
        });
        let effects = Effects::steps([step].into_iter().chain(dropped));
        Ok((
            effects.losing_in(&forced.view, forced.losses.clone()),
            forced,
        ))
    }

    fn run(&self, client: &mut Client, found: Forced, _: &Effects) -> Result<Done> {
        let Forced {
            view,
            guest,
            board,
            instead_of,
            ..
        } = found;
        let operation = match instead_of {
            None => Operation::Force { guest, board },
            Some(instead_of) => Operation::ForceFormer {
                guest,
                board,
                instead_of,
            },
        };
        submit(client, operation)?;
        Ok(Done::new(summary(&view, guest, board)))
    }
}

pub(crate) struct Forced {
    view: ClusterView,
    guest: GuestId,
    board: BoardId,
    /// The replica that makes way, if `board` has a former copy.
    instead_of: Option<BoardId>,
    losses: Vec<Loss>,
}

fn prepare(client: &mut Client, request: &ForceRequest) -> Result<Forced> {
    let board = client.board(&request.board)?;
    let view = client.view()?;
    let guest = view.guest_named(&request.guest)?;
    let set = replicas::require(&view, guest)?;
    let is_former = view.state.may_force_former(guest, board);
    let instead_of = least_useful(&view, guest, set).filter(|_| is_former);
    let holders = match instead_of {
        Some(dropped) => set.boards.without(dropped) | BoardSet::of(board),
        None => set.boards,
    };
    if let Some(why) = obstacle(&view, guest, holders, board) {
        return Err(Code::Conflict.error(why));
    }
    let copies = copies(client, &view, guest, holders)?;
    if let Some(why) = unusable(&view, guest, board, &copies) {
        return Err(Code::Conflict.error(why));
    }
    // Another volume may have been given that name since, and an offline board cannot say.
    if is_former && !matches!(state_on(&copies, board), CopyState::Replica(_)) {
        return Err(Code::Conflict.error(text!(
            "{} does not answer, or no longer has its former copy of {}: see `hearth volume list`",
            request.board,
            request.guest
        )));
    }
    let losses = losses(
        &view,
        guest,
        board,
        &copies,
        &volume_sizes(client, &view, guest)?,
        &*client.clock,
    );
    Ok(Forced {
        view,
        guest,
        board,
        instead_of,
        losses,
    })
}

/// The replica that makes way for a former copy. Members of the in-sync set stay if they can, so that their newer
/// writes are kept as a snapshot if their disks return.
fn least_useful(view: &ClusterView, id: GuestId, set: &Replicas) -> Option<BoardId> {
    let incomplete = fallback::incomplete_boards(view, id);
    let worth = |it: &BoardId| {
        (
            !incomplete.has(*it),
            set.members().has(*it),
            view.is_heard(*it),
        )
    };
    set.staying().iter().min_by_key(worth)
}

/// Says why a guest with replicas on `holders` cannot be forced to the one on `board`, and what to do.
fn obstacle(view: &ClusterView, id: GuestId, holders: BoardSet, board: BoardId) -> Option<Text> {
    let guest = view.state.guest(id)?;
    let (name, on) = (&guest.name, view.board_name(board));
    if !holders.has(board) {
        let boards: Vec<_> = holders.iter().map(|it| view.board_name(it)).collect();
        let boards = listed(&boards, "or");
        return Some(text!(
            "{on} has no copy of the volumes of {name}: choose {boards}"
        ));
    }
    view.is_active(id).then(|| {
        text!(
            "{name} is {} on {}: `hearth guest stop {name} --wait` first, and start it \
             again afterwards",
            words::phase(guest.phase),
            view.board_name(guest.owner)
        )
    })
}

/// A guest's replicas according to the disks. The cluster state would not know that a disk was swapped.
type Copies = Vec<(BoardId, CopyState)>;

fn copies(
    client: &mut Client,
    view: &ClusterView,
    id: GuestId,
    holders: BoardSet,
) -> Result<Copies> {
    let reported = holders
        .iter()
        .map(|board| Ok((board, copy_state(client, view, board, id)?)));
    reported.collect()
}

fn state_on(copies: &Copies, board: BoardId) -> CopyState {
    let found = copies.iter().find(|it| it.0 == board);
    found.map_or(CopyState::Unknown, |it| it.1)
}

/// Says why the replica on `board` is useless: it is missing, incomplete, or new while another one is not.
fn unusable(view: &ClusterView, id: GuestId, board: BoardId, copies: &Copies) -> Option<Text> {
    let (name, here) = (view.guest_name(id), view.board_name(board));
    if fallback::incomplete_boards(view, id).has(board) {
        return Some(text!(
            "the copy of {name} on {here} is incomplete, since its resync has not finished. If no board with newer \
             data can return, {}",
            fallback::without(view, id, BoardSet::of(board))
        ));
    }
    let has_data =
        |it: &&(BoardId, CopyState)| it.0 != board && matches!(it.1, CopyState::Replica(_));
    let other = copies.iter().find(has_data).map(|it| view.board_name(it.0));
    let has_members = (view.state.replicas(id)).is_some_and(|it| !it.in_sync.is_empty());
    let is_unused = view.volume_report(board).of(id) == Readiness::Unused;
    match (state_on(copies, board), other) {
        (CopyState::Missing, _) => Some(text!(
            "the disk of {here} does not have the volumes of {name}: see `hearth volume list`"
        )),
        (CopyState::New, Some(other)) => Some(text!(
            "the copy on {here} is new or incomplete, and {other} has one that was once \
             in sync: choose `--board {other}`"
        )),
        (CopyState::New, None) if has_members && is_unused => Some(text!(
            "the copy of {name} on {here} has never been in sync. If no board with its data can return, {}",
            fallback::without(view, id, BoardSet::of(board))
        )),
        _ => None,
    }
}

/// What is lost if a guest continues from the copy on `board`.
fn losses(
    view: &ClusterView,
    id: GuestId,
    board: BoardId,
    copies: &Copies,
    volumes: &[VolumeSize],
    clock: &dyn Clock,
) -> Vec<Loss> {
    let (name, on) = (view.guest_name(id), view.board_name(board));
    let events = |kind| {
        view.state
            .events
            .iter()
            .filter(move |it| (it.what, it.guest) == (kind, Some(id)))
    };
    // An old SD card that was put back has the in-sync member's name. Only its board's refusal shows that it is behind.
    let was_refused = view
        .state
        .guest(id)
        .is_some_and(|it| it.reason == Reason::OldVolumes);
    let member = view.state.replicas(id).and_then(|it| it.on(board));
    let is_current = !was_refused
        && member.is_some_and(|it| match state_on(copies, board) {
            CopyState::Unknown => true,
            state => state == CopyState::Replica(it.name),
        });
    let mut losses = Vec::from_iter(Loss::paused_memory(view, id));
    if !is_current {
        let left = events(EventKind::OutOfStep)
            // No event says when a former copy was dropped.
            .filter(|it| it.board == Some(board) && !view.state.may_force_former(id, board))
            .last();
        let left = left.and_then(|event| happened_at(view, event.index));
        let left = left.map_or_else(String::new, |at| format!(", at {},", clock.format(at)));
        let text = format!("whatever {name} wrote since {on} was last in sync{left} is lost");
        losses.push(Loss {
            last_start: events(EventKind::Ran).last().map(|it| it.index.0),
            ..Loss::new(LossKind::Rollback, &name, text).of(volumes)
        });
    }
    for (other, _) in copies.iter().filter(|it| it.0 != board) {
        let (other, sizes) = (view.board_name(*other), VolumeSize::list(volumes));
        let text = format!(
            "the copy on {other} is overwritten with that on {on} when both boards are in: {sizes}. If it has \
             newer writes, its pool first keeps it as a snapshot `{DIVERGED_PREFIX}…`"
        );
        losses.push(
            Loss::new(LossKind::Replica, &name, text)
                .on(&other)
                .of(volumes),
        );
    }
    losses
}

/// Describes the result, and what the guest still waits for.
fn summary(view: &ClusterView, id: GuestId, board: BoardId) -> Text {
    let (name, on) = (view.guest_name(id), view.board_name(board));
    let entry = view.state.board(board);
    let is_out = entry.is_some_and(|it| it.tenure == Tenure(0));
    let is_stopped = view
        .state
        .guest(id)
        .is_some_and(|it| it.wanted == Wanted::Stopped);
    let next = match (is_stopped, is_out) {
        (true, _) => text!(": `hearth guest start {name}` starts it"),
        (false, true) => text!(", and waits until {on} is in the cluster"),
        (false, false) => Text::default(),
    };
    text!("{name} continues from the copy of its volumes on {on}{next}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::clock::SystemClock;
    use crate::testing::{ALPHA, BETA, GAMMA, Scene, WEB};

    #[test]
    fn what_may_be_lost_is_said_before() {
        let mut scene = Scene::new();
        let why = |scene: &Scene, board| {
            let holders = scene.0.state.replicas(WEB).expect("copies").boards;
            obstacle(&scene.0, WEB, holders, board).unwrap_or_default()
        };
        let none = replicas::require(&scene.0, WEB).unwrap_err();
        assert!(none.message.starts_with("web has no "), "{none}");
        scene.replicate();
        assert_eq!(
            why(&scene, GAMMA),
            "gamma has no copy of the volumes of web: choose alpha or beta"
        );
        let runs = "web is running on alpha: `hearth guest stop web --wait` first";
        assert!(why(&scene, BETA).starts_with(runs));
        scene.in_sync(&[ALPHA]);
        scene.fence(ALPHA);
        assert_eq!(why(&scene, BETA), "");
        let unknown = vec![(ALPHA, CopyState::Unknown), (BETA, CopyState::Unknown)];
        let data = VolumeSize {
            name: "data".into(),
            bytes: Some(16 << 20),
        };
        let losses = losses(
            &scene.0,
            WEB,
            BETA,
            &unknown,
            &[data],
            &SystemClock::default(),
        );
        assert_eq!(
            losses.iter().map(Loss::to_string).collect::<Vec<_>>(),
            [
                "web stops waiting for alpha, and loses its memory",
                "whatever web wrote since beta was last in sync is lost",
                "the copy on alpha is overwritten with that on beta when both boards are in: \
                 data (16 MiB). If it has newer writes, its pool first keeps it as a snapshot `diverged-…`"
            ]
        );
        let copies = |there| vec![(ALPHA, CopyState::Replica(7)), (BETA, there)];
        let why = |there| unusable(&scene.0, WEB, BETA, &copies(there)).unwrap_or_default();
        assert!(why(CopyState::New).ends_with("choose `--board alpha`"));
        assert!(why(CopyState::Missing).starts_with("the disk of beta does not have"));
        assert_eq!(
            (why(CopyState::Replica(6)), why(CopyState::Unknown)),
            Default::default()
        );
        let (guest, board) = (WEB, BETA);
        scene.submit(Operation::Force { guest, board });
        assert_eq!(
            summary(&scene.0, WEB, BETA),
            "web continues from the copy of its volumes on beta"
        );
        scene.fence(BETA);
        assert!(summary(&scene.0, WEB, BETA).ends_with("and waits until beta is in the cluster"));
    }
}
