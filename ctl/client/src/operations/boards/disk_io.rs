//! The latency of a board's disk, and the bytes written to it.

use std::fmt;

use cluster_proto::service::disk_activity::{DiskActivity, Latency};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What a board has measured on its disk.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct DiskIo {
    /// Whether the disk is an SD card.
    pub sd_card: bool,
    /// Everything that was written to the device since the board booted, for guests and for the board itself.
    pub written_bytes: u64,
    /// The latency of reads, once one has been timed.
    pub read: Option<DiskLatency>,
    /// The same for writes.
    pub write: Option<DiskLatency>,
    /// The same for flushes, which a disk without a write cache does not need.
    pub flush: Option<DiskLatency>,
    /// Whether it is much slower than the other boards' disks.
    pub slow: bool,
}

/// The latency of the latest small requests, without their time in the queue. `Display` writes the median.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct DiskLatency {
    /// The median, in microseconds.
    pub median_us: u32,
    /// The tenth percentile, in microseconds.
    pub fast_us: u32,
    /// The number of requests that these figures come from.
    pub samples: u8,
    /// The age of the oldest one, in seconds.
    pub age_s: u32,
}

impl DiskIo {
    /// `SD card` or `SSD`. A board cannot tell a hard disk or an emulated one from an SSD.
    pub fn kind(&self) -> &'static str {
        match self.sd_card {
            true => "SD card",
            false => "SSD",
        }
    }

    pub(crate) fn new(activity: &DiskActivity) -> Self {
        let latency = |it: Latency| {
            (it.samples > 0).then_some(DiskLatency {
                median_us: it.median_us,
                fast_us: it.fast_us,
                samples: it.samples,
                age_s: it.age_s,
            })
        };
        Self {
            sd_card: activity.is_sd_card,
            written_bytes: activity.written_bytes,
            read: latency(activity.read),
            write: latency(activity.write),
            flush: latency(activity.flush),
            slow: false,
        }
    }
}

impl fmt::Display for DiskLatency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&milliseconds(self.median_us))
    }
}

/// Formats microseconds as milliseconds, with the decimals that matter.
pub(crate) fn milliseconds(us: u32) -> String {
    let decimals = match us {
        ..1_000 => 2,
        1_000..10_000 => 1,
        _ => 0,
    };
    format!("{:.decimals$} ms", f64::from(us) / 1e3)
}
