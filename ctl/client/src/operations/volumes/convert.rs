//! What operators are told about converting a disk to a pool. [`crate::upgrade::plan_convert`] does it.

use cluster_proto::service::datasets::{ConvertObstacle, DiskReport};
use hearth_pack::Size;

use crate::Code;

/// The last line of every conversion's plan.
pub const IRREVERSIBLE: &str = "this cannot be undone, and earlier releases cannot read a pool";

/// Why a board's disk cannot be converted, if that is so.
pub fn obstacle_text(report: &DiskReport) -> Option<String> {
    Some(obstacle_reason(
        report.convert_obstacle?,
        report.convert_needs_bytes,
    ))
}

/// Words an obstacle on a disk whose conversion needs `needed_bytes`.
pub fn obstacle_reason(obstacle: ConvertObstacle, needed_bytes: u64) -> String {
    let needed = Size(needed_bytes);
    match obstacle {
        ConvertObstacle::TooSmall => {
            format!("a pool needs a disk of at least {needed}")
        }
        ConvertObstacle::NoSpace => {
            format!("that takes {needed} of free space in one piece; remove or move a volume")
        }
        ConvertObstacle::EndInUse => {
            "a volume lies in the disk's last 4 MiB, or beyond 4 TiB; remove or move it".into()
        }
        ConvertObstacle::Misaligned => {
            "a volume is not aligned to 64 KiB; export it, and create it again".into()
        }
        ConvertObstacle::Unwritable => "the disk is read-only or has failed".into(),
        ConvertObstacle::NoMemory => {
            "the board has too little memory for a pool of this size".into()
        }
        ConvertObstacle::Failed => "the last attempt has failed; see `hearth board log`".into(),
    }
}

/// The code with which a conversion is refused for this obstacle.
pub fn obstacle_code(obstacle: ConvertObstacle) -> Code {
    match obstacle {
        ConvertObstacle::TooSmall | ConvertObstacle::NoSpace | ConvertObstacle::EndInUse => {
            Code::NoSpace
        }
        ConvertObstacle::Misaligned | ConvertObstacle::NoMemory => Code::Unsupported,
        ConvertObstacle::Unwritable | ConvertObstacle::Failed => Code::Failed,
    }
}
