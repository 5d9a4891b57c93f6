//! Brings a repository and the cluster's records of it into agreement, so that `status` shows no backup that is not
//! there.

use std::cell::OnceCell;

use cluster_proto::state::types::{BackupRecord, Operation, Verification};
use hearth_client::backup_schedule::location_digest;
use hearth_client::submit::submit;
use hearth_client::toolkit::snapshots::GuestVolumes;
use hearth_client::{Client, Result};

use super::adopt::mark;
use super::catalog::ownership::{ClusterIdentity, parse_id};
use super::catalog::{Backup, Catalog, record_time};
use super::record;
use super::restic::Restic;

/// Stands for a location that is known only not to be the present one.
const ELSEWHERE: &str = "";

/// Reads a repository, marks the cluster's backups from before 0.4.0, and corrects its guests' records. Returns the
/// backups that are [related](Catalog::retain_related) to the cluster.
pub fn reconcile(client: &mut Client, restic: &Restic) -> Result<Catalog> {
    let (cluster, mut catalog) = (ClusterIdentity::of(client)?, Catalog::default());
    catalog.read(restic)?;
    catalog.attribute(Some(&cluster));
    let location = &restic.config.location;
    let is_here = |name: &str| {
        client
            .outline
            .backup
            .policy(name)
            .is_some_and(|it| it.repository.location == *location)
    };
    let guests = Vec::from_iter(cluster.records().filter(|it| is_here(it.0)));
    for (name, record) in &guests {
        claim_by_snapshot(client, &mut catalog, name, *record);
    }
    let unmarked = Vec::from_iter(catalog.all().filter(|it| it.is_own() && !it.is_marked));
    if !unmarked.is_empty() {
        client.step("marking the earlier backups with the IDs of their cluster and guests");
        catalog = mark(restic, unmarked.into_iter(), &cluster)?;
    }
    let (repository_id, mut is_replaced) = (OnceCell::new(), false);
    for (name, record) in guests
        .into_iter()
        .filter(|it| it.1.succeeded_at != 0 || it.1.repository_id != 0)
    {
        let guest_id = catalog.present[name].id.as_str();
        let series = || catalog.all_complete().filter(|it| it.guest_id == guest_id);
        let is_there = series().any(|it| it.is_recorded_as(record.succeeded_at));
        if is_there && record.repository_id != 0 && record.location == location_digest(location) {
            continue;
        }
        let repository_id = repository_id
            .get_or_init(|| restic.repository_id())
            .clone()?;
        let is_other = ![0, repository_id].contains(&record.repository_id);
        is_replaced |= is_other;
        let newest = series().filter(|it| it.is_own()).max_by_key(|it| it.number);
        if !is_there && record.succeeded_at != 0 {
            let time = client.clock.format(u64::from(record.succeeded_at) * 1000);
            client.note(format!(
                "{location} lacks the last backup of {name} ({time}), so that no longer counts"
            ));
        }
        record::update(client, name, |it| {
            // A record from before 0.4.0 is the only proof of whose its backups are, should their repository return.
            if it.guest_id.is_none() && series().next().is_none() {
                it.location = location_digest(ELSEWHERE);
                return;
            }
            if is_other {
                it.forget_backups();
            }
            it.succeeded_at = match is_there {
                true => record.succeeded_at,
                false => newest.map_or(0, |it| record_time(it.time)),
            };
            it.guest_id = parse_id(guest_id);
            it.repository_id = repository_id;
            it.location = location_digest(location);
        })?;
    }
    if is_replaced {
        let record = Verification::NONE;
        submit(client, Operation::RecordVerification { record })?;
    }
    catalog.retain_related(cluster.name());
    Ok(catalog)
}

/// If the key has been rotated since a guest's last unmarked backup, the snapshot that it was read from still proves
/// whose it is.
fn claim_by_snapshot(client: &mut Client, catalog: &mut Catalog, name: &str, record: BackupRecord) {
    let is_candidate =
        |it: &&Backup| !it.is_marked && !it.is_own() && it.guest.as_deref() == Some(name);
    let candidates = Vec::from_iter(catalog.complete.iter().filter(is_candidate));
    if record.guest_id.is_some() || record.succeeded_at == 0 || candidates.is_empty() {
        return;
    }
    // Without an answer they stay in doubt, which is safe.
    let Ok(volumes) = GuestVolumes::query(client, name) else {
        return;
    };
    if let Some(proof) = candidates
        .into_iter()
        .rfind(|it| !volumes.holders(it.source).is_empty())
        .cloned()
    {
        catalog.claim(&proof);
    }
}
