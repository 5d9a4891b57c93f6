//! Turns a board's reason for refusing a volume job into an error.

use cluster_proto::ids::BoardId;
use cluster_proto::service::jobs::JobError;
use hearth_common::wire::BULK_PORT;

use crate::{Client, Code, Error};

/// The error for a job that `board` has refused or aborted.
pub fn task_error(client: &Client, board: BoardId, why: JobError) -> Error {
    let (code, why) = match why {
        JobError::NoDisk => (Code::NotFound, "it has no writable disk with volumes".into()),
        JobError::Busy => (Code::Busy, "it is busy with other volumes: try again later".into()),
        JobError::Exists => (Code::AlreadyExists, "that name is in use by now".into()),
        JobError::NotFound => (
            Code::NotFound,
            "it does not have that volume, snapshot or image".into(),
        ),
        JobError::InUse => (
            Code::Conflict,
            "a guest or another command is using the volume".into(),
        ),
        JobError::TooManySnapshots => (
            Code::Refused,
            "a volume can have 64 snapshots at most: delete one first".into(),
        ),
        JobError::TooManyDatasets => (
            Code::NoSpace,
            "its pool has reached its limit of volumes and snapshots: delete some first".into(),
        ),
        JobError::Invalid => (
            Code::InvalidRequest,
            "it does not accept that name, size or data".into(),
        ),
        JobError::Interrupted => (
            Code::StalePlan,
            text!("it has restarted, or the guest has started, stopped or moved: `hearth volume list` \
             shows whether the change was made"),
        ),
        JobError::Incomplete => (
            Code::Conflict,
            "its copy of the volume is incomplete, since a resync has not finished: use another board's".into(),
        ),
        JobError::NoSpace => (Code::NoSpace, "its disk no longer has enough free space".into()),
        JobError::DiskFailed | JobError::Damaged => (
            Code::DiskFailed,
            text!("its disk has failed or is damaged (see `hearth status`); the volumes are unchanged"),
        ),
        JobError::Abandoned => (
            Code::Timeout,
            "it lost contact with this tool; its volumes are unchanged, so try again".into(),
        ),
    };
    code.error(text!("{}: {why}", client.board_name(board)))
}

/// The error for a board whose stream does not arrive, although it answers requests.
pub fn stream_blocked(client: &Client, board: BoardId) -> Error {
    Code::Unreachable.error(format!(
        "{} answers, but not on UDP port {BULK_PORT}: let that port through the firewall",
        client.board_name(board)
    ))
}

/// The error for a board that has stopped answering during a job.
pub fn unresponsive(client: &Client, board: BoardId) -> Error {
    Code::Unreachable.error(text!(
        "{} no longer answers: check `hearth volume list` later",
        client.board_name(board)
    ))
}
