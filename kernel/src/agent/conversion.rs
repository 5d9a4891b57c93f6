//! Decides whether the board may restart to grow its pool or to use another disk.

use cluster_proto::service::jobs::{JobError, JobStatus};
use cluster_proto::service::media::{Reply, Request};

use super::host::MemberHost;

/// Answers the tool's request to grow the pool. The board restarts while it is `Running`.
#[cold]
#[inline(never)]
pub fn grow_pool(host: &impl MemberHost) -> JobStatus {
    let Some(disk) = host.board_disk() else {
        return JobError::NoDisk.into();
    };
    match disk.growth() {
        _ if !host.pool().is_present() => JobError::NoDisk.into(),
        growth if growth.bytes == 0 => JobStatus::Done {},
        growth if growth.lacks_memory => JobError::Invalid.into(),
        _ if !can_restart(host) => JobError::Busy.into(),
        _ => match host.pool().request_growth() {
            Ok(()) => {
                host.upgrade().restart();
                JobStatus::Running {}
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
