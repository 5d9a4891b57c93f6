//! The snapshots that backups are read from. Each guest keeps that of its newest backup, and those that a resync or
//! an interrupted restore needs.

use std::collections::BTreeSet;
use std::time::Duration;

use cluster_proto::ids::BoardSet;
use cluster_proto::service::jobs::JobTask;
use hearth_client::guest_agent::FreezeOutcome;
use hearth_client::toolkit::snapshots::{
    BACKUP_PREFIX, GuestVolumes, RESTORE_PREFIX, change_catalogs, take_snapshot,
};
use hearth_client::toolkit::volumes::check_not_paused;
use hearth_client::volumes::Disk;
use hearth_client::{Client, Code, Result};
use storage::VolumeName;

use super::restore::transfer::first_staging_name;

/// For how long backups leave an interrupted restore alone, in seconds. A board keeps its unfinished part as long.
const RESUMABLE_S: u64 = 86_400;
/// How long to wait for a guest that is starting, failing over or paused.
const STEADY_TIMEOUT: Duration = Duration::from_secs(60);
const STEADY_POLL_INTERVAL: Duration = Duration::from_millis(500);

/// The moment of a backup.
pub struct Taken {
    /// The snapshot's ID; 0 if the guest writes to no volume.
    pub id: u64,
    /// In seconds since 1970.
    pub time: u64,
    pub freeze: Option<FreezeOutcome>,
}

/// Lists a guest's volumes once it runs or is stopped.
pub fn wait_until_steady(client: &mut Client, name: &str) -> Result<GuestVolumes> {
    let (deadline, mut has_explained) = (client.deadline(STEADY_TIMEOUT), false);
    loop {
        let guest = GuestVolumes::query(client, name)?;
        if guest.volumes.is_empty() {
            return Ok(guest);
        }
        let steady = guest
            .steady_owner()
            .and_then(|_| check_not_paused(client, &guest.view, guest.guest));
        if steady.is_err() && !std::mem::replace(&mut has_explained, true) {
            client.step(text!(
                "waiting up to {} s for {name} to run or stop (see `hearth why {name}`)",
                STEADY_TIMEOUT.as_secs()
            ));
        }
        match steady {
            Err(error) if deadline.has_passed() => return Err(error),
            Err(_) if client.pause(STEADY_POLL_INTERVAL) => {
                return Err(Code::Cancelled.error("cancelled"));
            }
            Err(_) => {}
            Ok(()) => return Ok(guest),
        }
    }
}

/// Takes a snapshot on the copies that are known to be current. As for a clone, the others need not get it.
pub fn take(client: &mut Client, name: &str) -> Result<Taken> {
    let guest = wait_until_steady(client, name)?;
    let time = client.unix_ms() / 1000;
    if guest.volumes.is_empty() {
        return Ok(Taken {
            id: 0,
            time,
            freeze: None,
        });
    }
    let current = guest
        .current(None)
        .or_else(|error| guest.unused_copy().ok_or(error))?;
    guest.check_snapshot_count(current.primary)?;
    let name = guest.unused_name(BACKUP_PREFIX);
    let taken = take_snapshot(client, &guest, current, &name, false)?;
    Ok(Taken {
        id: taken.id,
        time,
        freeze: taken.freeze,
    })
}

/// The snapshots without which a resync would start again. It sends a volume's snapshots oldest first, and records how
/// far it is by their IDs. So it needs the first one that its follower lacks, and the one before. If a follower is
/// too busy to list its snapshots, the oldest two stay: earlier backups have deleted what it did not need.
fn needed_by_resyncs(guest: &GuestVolumes) -> BTreeSet<u64> {
    let (state, mut needed) = (&guest.view.state, BTreeSet::new());
    let in_sync = state.in_sync(guest.guest);
    let source = guest
        .view
        .owner(guest.guest)
        .or_else(|| (in_sync - guest.silent()).iter().next());
    let Some(source) = source.filter(|_| state.replicas(guest.guest).is_some()) else {
        return needed;
    };
    let lagging = (guest.boards - in_sync).without(source);
    for follower in lagging.iter().filter(|it| guest.view.report(*it).is_some()) {
        for volume in guest.on(source) {
            if guest.silent().has(follower) {
                let of_backups = volume
                    .snapshots
                    .iter()
                    .filter(|it| it.name.starts_with(BACKUP_PREFIX));
                needed.extend(of_backups.take(2).map(|it| it.id));
                continue;
            }
            let copy = guest.on(follower).find(|it| it.name == volume.name);
            let has = |id| copy.is_some_and(|it| it.snapshot(id).is_some());
            let held = volume.snapshots.iter().take_while(|it| has(it.id)).count();
            needed.extend(
                volume
                    .snapshots
                    .iter()
                    .take(held + 1)
                    .skip(held.saturating_sub(1))
                    .map(|it| it.id),
            );
        }
    }
    needed
}

/// True if a disk has a part of a restore of this volume, or all of one that began at `since` or later.
pub fn is_being_restored(disk: &Disk, volume: &VolumeName, since: u64) -> bool {
    let mut snapshots = disk.volume(volume).into_iter().flat_map(|it| &it.snapshots);
    disk.interrupted
        .iter()
        .any(|it| it.name == first_staging_name(volume).as_str())
        || disk
            .volume(&first_staging_name(volume))
            .is_some_and(|it| !it.ready)
        || snapshots.any(|it| it.name.starts_with(RESTORE_PREFIX) && it.time >= since)
}

/// The snapshots from which an interrupted restore would continue at `now`: what has arrived, and the oldest of a
/// backup, which is its base.
fn needed_by_restore(guest: &GuestVolumes, now: u64) -> Vec<u64> {
    let mut needed = Vec::new();
    for (_, disk) in &guest.disks {
        if guest
            .volumes
            .iter()
            .any(|it| is_being_restored(disk, it, now.saturating_sub(RESUMABLE_S)))
        {
            let all = disk
                .snapshots(&guest.volumes)
                .filter(|it| it.name.starts_with(BACKUP_PREFIX));
            let (arrived, bases): (Vec<_>, Vec<_>) =
                all.partition(|it| it.name.starts_with(RESTORE_PREFIX));
            needed.extend(arrived.iter().chain(bases.first()).map(|it| it.id));
        }
    }
    needed
}

/// Deletes the backups' snapshots of a guest, except the one with the ID `keep` and those that a resync or restore
/// needs, even if the operation was cancelled. The next backup deletes what this cannot.
pub fn delete_others(client: &mut Client, name: &str, keep: Option<u64>) {
    let deleted = client.uncancellable(|client| {
        let guest = wait_until_steady(client, name)?;
        let snapshots = guest.snapshots();
        let others =
            snapshots.filter(|it| it.name.starts_with(BACKUP_PREFIX) && Some(it.id) != keep);
        let mut needed = needed_by_resyncs(&guest);
        needed.extend(needed_by_restore(&guest, client.unix_ms() / 1000));
        let ids = &BTreeSet::from_iter(others.map(|it| it.id)) - &needed;
        ids.into_iter().try_for_each(|id| {
            let has_it = |board| guest.on(board).any(|it| it.snapshot(id).is_some());
            let holders = guest.boards.iter().filter(|it| has_it(*it)).collect();
            let boards = guest.view.owner(guest.guest).map_or(holders, BoardSet::of);
            let volumes = guest.wire_names();
            let task = JobTask::DeleteSnapshot { volumes, id };
            change_catalogs(client, &guest.view, boards, &task)
        })
    });
    if let Err(why) = deleted {
        client.note(text!(
            "{why}; the next backup of {name} deletes the snapshot that may be left"
        ));
    }
}
