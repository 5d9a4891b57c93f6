//! The metrics of protected guests.

use super::tables::Metric;
use crate::operations::protection::CheckpointRates;
use crate::queries::status::GuestStatus;

pub const METRICS: [Metric<GuestStatus>; 8] = [
    (
        "hearth_guest_protection_wanted",
        "Whether the guest is to be protected.",
        |it| Some(it.protection.is_wanted().into()),
    ),
    (
        "hearth_guest_protection_ready",
        "Whether the guest can resume on its standby.",
        |it| Some(it.protection.ready.into()),
    ),
    (
        "hearth_guest_checkpoint_lag_seconds",
        "Age of the newest checkpoint that is safe.",
        |it| Some(rates(it)?.lag_ms / 1e3),
    ),
    (
        "hearth_guest_checkpoint_delay_seconds",
        "How long output waits for its checkpoint.",
        |it| Some(rates(it)?.delay_ms / 1e3),
    ),
    (
        "hearth_guest_checkpoints_per_second",
        "Checkpoints that become safe.",
        |it| Some(rates(it)?.per_second),
    ),
    (
        "hearth_guest_checkpoint_bytes_per_second",
        "What goes to the standby.",
        |it| Some(rates(it)?.bytes_per_second),
    ),
    (
        "hearth_guest_checkpoint_cpu_ratio",
        "What checkpoints take of the cores: 1 is one core.",
        |it| Some(rates(it)?.cpu_percent / 100.0),
    ),
    (
        "hearth_guest_checkpoint_throttled_ratio",
        "How much of the time the guest waits for the link to its standby.",
        |it| Some(rates(it)?.throttled_percent / 100.0),
    ),
];

fn rates(guest: &GuestStatus) -> Option<&CheckpointRates> {
    guest.protection.measured.checkpoints.as_ref()
}
