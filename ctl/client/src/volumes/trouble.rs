//! Turns a board's reason for refusing a volume job into an error.

use cluster_proto::ids::BoardId;
use cluster_proto::service::volumes::VolumeError;

use crate::{Client, Code, Error};

/// The error for a job that `board` has refused or aborted.
pub fn job_error(client: &Client, board: BoardId, why: VolumeError) -> Error {
    let (code, why) = match why {
        VolumeError::None => (Code::Failed, "it gives no reason"),
        VolumeError::NoDisk => (Code::NotFound, "it has no writable disk with volumes"),
        VolumeError::Busy => (
            Code::Busy,
            "it is creating or removing another volume: try again later",
        ),
        VolumeError::Exists => (Code::AlreadyExists, "it has a volume of that name by now"),
        VolumeError::Unknown => (Code::NotFound, "it no longer has a volume of that name"),
        VolumeError::NoRoom => (Code::NoSpace, "its disk no longer has enough free space"),
        VolumeError::Taken => (Code::Conflict, "a guest has the volume by now"),
        VolumeError::Disk => (
            Code::DiskFailed,
            "its disk has failed or is damaged (see `hearth status`); the volumes are unchanged",
        ),
        VolumeError::Silent => (
            Code::Timeout,
            "it lost contact with this tool; its volumes are unchanged, so try again",
        ),
    };
    code.error(format!("{}: {why}", client.board_name(board)))
}

/// The error for a board that has stopped answering during a job.
pub fn unresponsive(client: &Client, board: BoardId) -> Error {
    Code::Unreachable.error(format!(
        "{} no longer answers: check `hearth volume list` later",
        client.board_name(board)
    ))
}
