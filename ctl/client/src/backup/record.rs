//! Notes in the cluster state how a guest's backups went, so that `status` needs neither repository nor server.

use cluster_proto::state::types::{BackupRecord, Operation};

use crate::submit::submit;
use crate::{Client, ClusterView, Result};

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

/// The time of the last good backup of the cluster's guest of that name, or 0.
pub fn succeeded_at(view: &ClusterView, guest: &str) -> u32 {
    let guest = view.guest_named(guest);
    guest.map_or(0, |it| view.state.backup_record(it).succeeded_at)
}

/// A time in seconds since 1970, as a record has it.
pub fn record_time(seconds: u64) -> u32 {
    u32::try_from(seconds).unwrap_or(u32::MAX)
}

/// The present time, as a record has it.
pub fn now(client: &Client) -> u32 {
    record_time(client.unix_ms() / 1000)
}
