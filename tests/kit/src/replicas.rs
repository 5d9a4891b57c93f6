//! A stand-in for volume replication, which copies whole volumes between fake disks.

use cluster_proto::ids::{BoardId, GuestId};
use cluster_proto::state::types::{InSync, Replica, SetChange};

use crate::FullState;
use crate::board::FakeBoard;
use crate::disk::MIB;
use crate::script::{Resync, Script};

/// Resyncs the replicas of a guest that runs on `owner`. Returns the change to its in-sync set, if one is needed.
pub(crate) fn resync(
    boards: &mut [FakeBoard],
    script: &Script,
    state: &FullState,
    guest: GuestId,
    owner: BoardId,
) -> Option<SetChange> {
    let disk = boards[owner.at()].disk.as_mut();
    let changes = disk
        .and_then(|it| it.pool.unreplicated.remove(&guest))
        .unwrap_or_default();
    let known = state.replicas(guest)?;
    for change in &changes {
        for follower in state.in_sync(guest).without(owner).iter() {
            let disk = boards[follower.at()].disk.as_mut().expect("a disk");
            disk.apply(change)
                .expect("a follower can do what its owner has done");
        }
    }
    if script.resync == Resync::Manual || (script.volumes_unused && known.in_sync.is_empty()) {
        return None;
    }
    let replica = |board| Replica {
        board,
        incarnation: state.board(board).expect("a known board").incarnation,
        name: 1,
    };
    let is_member = |replica: &Replica| {
        let is_current = replica.board == owner || known.on(replica.board) == Some(replica);
        state.is_intact(replica) && (is_current || script.resync == Resync::Instant)
    };
    let in_sync: InSync = known.boards.iter().map(replica).filter(is_member).collect();
    if in_sync == known.in_sync {
        return None;
    }
    // Boards without disks pretend to have 1 MiB.
    let sizes = state
        .replicated(guest)
        .map(|it| copy_volume(boards, &it.name, owner, &in_sync).unwrap_or(1))
        .collect();
    Some(SetChange {
        from: known.generation,
        to: known.generation + 1,
        in_sync,
        sizes,
    })
}

/// Overwrites the members' copies of a volume with the owner's, and returns its size in MiB.
fn copy_volume(
    boards: &mut [FakeBoard],
    name: &str,
    owner: BoardId,
    members: &InSync,
) -> Option<u32> {
    let mut volume = boards[owner.at()].disk.as_ref()?.volumes.get(name)?.clone();
    volume.is_replica = true;
    for member in members {
        let disk = boards[member.board.at()].disk.as_mut()?;
        let mut copy = volume.clone();
        // A resync leaves the snapshots that only the follower has.
        let own = disk
            .volumes
            .remove(name)
            .unwrap_or_default()
            .snapshots
            .into_iter();
        copy.snapshots
            .extend(own.filter(|it| volume.snapshots.iter().all(|other| other.id != it.id)));
        disk.volumes.insert(name.into(), copy);
    }
    Some((volume.bytes.len() / MIB) as u32)
}
