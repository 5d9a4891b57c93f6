//! Decides whether the board may restart to [convert](crate::convert) its disk.

use cluster_proto::service::jobs::{JobError, JobStatus};

use super::host::MemberHost;

/// Answers the tool's request for a conversion. The board restarts while it is `Running`.
#[cold]
#[inline(never)]
pub fn convert_disk(host: &impl MemberHost) -> JobStatus {
    let Some(disk) = host.board_disk() else {
        return JobError::NoDisk.into();
    };
    if disk.has_large_journal() {
        return JobStatus::Done {};
    }
    let has_guests = host
        .guests()
        .all()
        .any(|slot| host.guests().is_running(slot.guest.id));
    // A pool would inherit stale checksums, and turn good blocks into errors.
    let is_disk_busy = !host.volumes().is_idle() || host.volumes().has_stale_checksums();
    if has_guests || is_disk_busy || host.upgrade().is_on_trial() {
        return JobError::Busy.into();
    }
    match host
        .converter()
        .start(disk, &|it| host.replication().is_established(it))
    {
        Ok(()) => JobStatus::Running { done: 0 },
        Err(error) => error.into(),
    }
}
