//! Chooses which replica of a guest's volumes can be spared, and drops one of three.

use cluster_proto::ids::{BoardId, BoardSet, GuestId};
use cluster_proto::state::types::{Operation, Replicas};

use super::cleanup::remove_dropped;
use super::disks::{snapshots_on, volume_sizes};
use crate::cluster::submit::{submit, would_accept};
use crate::cluster::words::listed;
use crate::operations::replicas::{self, board_names, fallback};
use crate::plan::loss::{Loss, LossKind, VolumeSize};
use crate::{Client, ClusterView, Code, Result, Text};

/// One of three replicas that is to be removed.
pub struct DroppedReplica {
    guest: GuestId,
    from: BoardId,
    remaining: BoardSet,
    pub loss: Loss,
}

impl DroppedReplica {
    /// Checks that the replica on `from`, or else the least valuable one, can be spared.
    pub fn check(
        client: &mut Client,
        view: &ClusterView,
        guest: GuestId,
        from: Option<BoardId>,
    ) -> Result<Self> {
        let from = choose_from(view, guest, from)?;
        let boards = replicas::require(view, guest)?.boards.without(from);
        would_accept(view, &Operation::Relocate { guest, boards })?;
        let loss = replica_loss(client, view, guest, from)?;
        Ok(Self {
            guest,
            from,
            remaining: boards,
            loss,
        })
    }

    /// Drops the replica, and frees its space.
    pub fn remove(&self, client: &mut Client) -> Result<()> {
        submit(
            client,
            Operation::Relocate {
                guest: self.guest,
                boards: self.remaining,
            },
        )?;
        remove_dropped(client, self.guest, BoardSet::of(self.from))
    }
}

/// The loss of a guest's replica on `board`.
pub fn replica_loss(
    client: &mut Client,
    view: &ClusterView,
    guest: GuestId,
    board: BoardId,
) -> Result<Loss> {
    let volumes = volume_sizes(client, view, guest)?;
    let snapshots = snapshots_on(client, view, guest, board)?;
    let (guest, board) = (view.guest_name(guest), view.board_name(board));
    let text = format!(
        "the copy on {board} of the volumes of {guest} is removed: {}",
        VolumeSize::list(&volumes)
    );
    let mut loss = Loss::new(LossKind::Replica, &guest, text)
        .on(&board)
        .of(&volumes)
        .with_snapshots(snapshots.iter().flatten());
    loss.text += text!(". `hearth volume check` shows whether what stays is sound");
    Ok(loss)
}

/// Chooses the replica to drop unless `from` names it, and checks that it can be spared.
pub(super) fn choose_from(
    view: &ClusterView,
    guest: GuestId,
    from: Option<BoardId>,
) -> Result<BoardId> {
    let replicas = replicas::require(view, guest)?;
    let from = from
        .or_else(|| least_valuable(view, guest, replicas))
        .ok_or_else(|| {
            Code::InvalidRequest.error(format!(
                "{} does not run, and both copies are there: choose the one to drop with --from",
                view.guest_name(guest)
            ))
        })?;
    obstacle(view, guest, replicas, from).map_or(Ok(from), |why| Err(Code::Conflict.error(why)))
}

/// The replica to drop by default: one that is offline or out of sync, or else one that is neither the owner's nor the
/// standby's. A tie between two gives `None`; among three the last board loses.
fn least_valuable(view: &ClusterView, id: GuestId, replicas: &Replicas) -> Option<BoardId> {
    let owner = view.owner(id);
    let is_out = |board: &BoardId| !view.is_member(*board) || !view.is_heard(*board);
    let lacks = |board: &BoardId| !view.state.in_sync(id).has(*board);
    let standby = view
        .state
        .protection_state(id)
        .backup
        .as_ref()
        .map(|it| it.board);
    let worth = |it: &BoardId| {
        (
            !is_out(it),
            !lacks(it),
            Some(*it) == owner,
            Some(*it) == standby,
        )
    };
    let mut boards: Vec<_> = replicas.boards.iter().collect();
    boards.sort_by_key(|it| (worth(it), std::cmp::Reverse(*it)));
    match boards[..] {
        [least, other] if worth(&least) == worth(&other) => None,
        _ => boards.first().copied(),
    }
}

/// Says why the replica on `from` cannot be dropped, and what to do.
fn obstacle(view: &ClusterView, id: GuestId, replicas: &Replicas, from: BoardId) -> Option<Text> {
    let (name, on) = (view.guest_name(id), view.board_name(from));
    if !replicas.boards.has(from) {
        let boards = board_names(view, replicas.boards);
        return Some(text!(
            "{on} has no copy of the volumes of {name}: they are on {boards}"
        ));
    }
    let wait = view.failover_wait(id).map(|wait| text!("{name} is {wait}"));
    // If the fenced board has the only current copy, ending the wait would not be enough.
    let is_last = view.state.awaits_board(id) && view.state.with_data(id) == BoardSet::of(from);
    if wait.is_some() && (!is_last || replicas.in_sync.is_empty()) {
        return wait;
    }
    if view.owner(id) == Some(from) && view.is_active(id) {
        return Some(text!(
            "{name} runs on {on}, and writes there: run `hearth migrate {name}` first"
        ));
    }
    let others: Vec<_> = replicas.boards.iter().filter(|it| *it != from).collect();
    let is_kept = view.state.is_kept_by_boards(id);
    if is_kept && view.state.in_sync(id).is_empty() {
        return Some(text!("guest {name}: {}", replicas::undecided(view, id)));
    }
    if replicas.in_sync.is_empty() {
        return Some(text!(
            "it is not known yet which copy has the data of {name}: start it first \
             (`hearth why {name}` says what it waits for)"
        ));
    }
    let has_data = |it: &&BoardId| view.state.has_data_on(id, **it) && view.is_member(**it);
    let has_data = others.iter().any(|it| has_data(&it));
    (!has_data).then(|| {
        let others: Vec<_> = others.iter().map(|it| view.board_name(*it)).collect();
        let others = listed(&others, "or");
        let advice = if !view.is_member(from) {
            text!(
                "bring it back. If it is gone for good, {}",
                fallback::without(view, id, BoardSet::of(from))
            )
        } else if view.is_owned(id) || is_kept {
            text!("wait until {others} has it, too (`hearth status`)")
        } else {
            text!("start it, and wait until {others} has the data, too (`hearth status`)")
        };
        text!("only {on} has all of the data of {name}: {advice}")
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{ALPHA, BETA, GAMMA, Scene, WEB};

    #[test]
    fn nobody_gives_up_the_only_copy() {
        let mut scene = Scene::new();
        scene.replicate();
        let replicas = |scene: &Scene| scene.0.state.replicas(WEB).cloned().expect("it has some");
        let why = |scene: &Scene, board| {
            obstacle(&scene.0, WEB, &replicas(scene), board).unwrap_or_default()
        };
        assert_eq!(
            why(&scene, GAMMA),
            "gamma has no copy of the volumes of web: they are on alpha and beta"
        );
        assert!(why(&scene, ALPHA).starts_with("web runs on alpha, and writes there"));
        assert_eq!(least_valuable(&scene.0, WEB, &replicas(&scene)), Some(BETA));
        assert!(why(&scene, BETA).starts_with("it is not known yet"));
        scene.in_sync(&[ALPHA, BETA]);
        assert_eq!(why(&scene, BETA), "");
        scene.in_sync(&[ALPHA]);
        let boards = [ALPHA, GAMMA].into_iter().collect();
        let relocate = Operation::Relocate { guest: WEB, boards };
        assert!(would_accept(&scene.0, &relocate).is_ok());
        scene.fence(ALPHA);
        let refusal = why(&scene, ALPHA);
        assert!(
            refusal.contains("`hearth volume force web --board beta`"),
            "{refusal}"
        );

        assert!(
            would_accept(&scene.0, &relocate).is_err(),
            "alpha may be gone"
        );
    }
}
