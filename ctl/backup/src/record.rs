//! Notes in the cluster state how a guest's backups went, so that `status` needs neither repository nor server.

use cluster_proto::state::types::{BackupRecord, Operation, TrialOutcome};
use hearth_client::submit::submit;
use hearth_client::{Client, ClusterView, Code, Result};

use super::catalog::{Backup, record_time};

/// Changes a guest's record, even if the operation was cancelled.
pub fn update(
    client: &mut Client,
    guest: &str,
    change: impl FnOnce(&mut BackupRecord),
) -> Result<()> {
    client.uncancellable(|client| {
        let view = client.view()?;
        let guest = view.guest_named(guest)?;
        let before = view.state.backup_record(guest);
        let mut record = before;
        change(&mut record);
        if record != before {
            submit(client, Operation::RecordBackup { guest, record })?;
        }
        Ok(())
    })
}

/// Tells the cluster that a repository is damaged. Until that is [repaired](super::plan_repair), the cluster is not
/// well, and no backup from before counts as good. A failure to record it is only noted.
pub fn record_damage(client: &mut Client) {
    let now = now(client);
    damage_before(client, now.saturating_add(1));
}

/// Passes on the result of opening a backup, and records the damage that it shows: the cluster must not go on calling
/// that backup good.
pub fn noting_damage<T>(client: &mut Client, opened: Result<T>) -> Result<T> {
    if opened.as_ref().is_err_and(|it| it.code == Code::Damaged) {
        record_damage(client);
    }
    opened
}

/// Like [`record_damage`], for the backups from before that time.
pub fn damage_before(client: &mut Client, time: u32) {
    let recorded = client.uncancellable(|client| {
        let view = client.view()?;
        let found_at = time
            .saturating_sub(1)
            .max(view.state.backup_damage_at)
            .max(1);
        submit(client, Operation::RecordBackupDamage { found_at })
    });
    if let Err(why) = recorded {
        client.note(text!("the damage is not recorded in the cluster: {why}"));
    }
}

/// True if the cluster has a record of damage, or of a failed trial, which damage may have caused.
pub fn knows_of_damage(view: &ClusterView) -> bool {
    let mut records = view.state.guests().map(|it| view.state.backup_record(it.0));
    awaits_repair(view) || records.any(|it| it.trial == TrialOutcome::Failed)
}

/// True if the cluster has a record of damage that a repair would clear.
pub fn awaits_repair(view: &ClusterView) -> bool {
    view.state.backup_damage_at != 0
}

/// Tells the cluster that all repositories are sound.
pub fn clear_damage(client: &mut Client) -> Result<()> {
    if awaits_repair(&client.view()?) {
        submit(client, Operation::RecordBackupDamage { found_at: 0 })?;
    }
    Ok(())
}

/// Tells the cluster that these backups are gone, so that it calls none of them a guest's last good one.
///
/// # Errors
/// The cluster does not answer.
pub fn record_removal(client: &mut Client, removed: &[Backup]) -> Result<()> {
    let view = client.view()?;
    for backup in removed {
        if let Some(guest) = &backup.guest
            && backup.is_recorded_as(succeeded_at(&view, guest))
        {
            update(client, guest, |it| it.succeeded_at = 0)?;
        }
    }
    Ok(())
}

/// The time of the last good backup of the cluster's guest of that name, or 0.
pub fn succeeded_at(view: &ClusterView, guest: &str) -> u32 {
    let guest = view.guest_named(guest);
    guest.map_or(0, |it| view.state.backup_record(it).succeeded_at)
}

/// The present time, as a record has it.
pub fn now(client: &Client) -> u32 {
    record_time(client.unix_ms() / 1000)
}
