//! Decides whether the board may restart to [convert](crate::convert) its disk, grow its pool, or use another disk.

use cluster_proto::service::jobs::{JobError, JobStatus};
use cluster_proto::service::media::{Reply, Request};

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
    // A pool would inherit stale checksums, and turn good blocks into errors.
    if !can_restart(host) || host.volumes().has_stale_checksums() {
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

/// Answers the tool's request to grow the pool. The board restarts while it is `Running`.
#[cold]
#[inline(never)]
pub fn grow_pool(host: &impl MemberHost) -> JobStatus {
    let Some(disk) = host.board_disk() else {
        return JobError::NoDisk.into();
    };
    match disk.growth() {
        _ if !host.pool().is_present() => JobError::NeedsPool.into(),
        growth if growth.growth_bytes == 0 => JobStatus::Done {},
        growth if growth.growth_lacks_memory => JobError::Invalid.into(),
        _ if !can_restart(host) => JobError::Busy.into(),
        _ => match host.pool().request_growth() {
            Ok(()) => {
                host.upgrade().restart();
                JobStatus::Running { done: 0 }
            }
            Err(storage::Error::Busy) => JobError::Busy.into(),
            Err(_) => JobError::DiskFailed.into(),
        },
    }
}

/// Answers the tool's request about the attached disks.
pub fn answer_media(host: &impl MemberHost, request: Request) -> Option<Reply> {
    host.media()?.answer(request, can_restart(host))
}

/// True if a restart would interrupt no guest and no job, and would bring back this image.
pub(super) fn can_restart(host: &impl MemberHost) -> bool {
    let guests = host.guests();
    !guests.all().any(|slot| guests.is_running(slot.guest.id))
        && host.volumes().is_idle()
        && !host.upgrade().is_on_trial()
}
