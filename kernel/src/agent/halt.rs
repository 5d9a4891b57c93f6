//! Holds a halt back until the board's disk has nothing left to do (`docs/internals/shutdown.md`).

use cluster_proto::ids::Span;
use cluster_proto::limits::{DISK_TIMEOUT, STALLS_IN_A_ROW};
use cluster_proto::node::Halt;

use super::host::MemberHost;
use crate::time::now_micros;
use crate::warn;

/// How long a board that is to halt waits for its replicas, volume jobs and journal.
const DRAIN_TIMEOUT: Span = Span(STALLS_IN_A_ROW * DISK_TIMEOUT.0);

/// True if the board may halt now. What is still in flight after the timeout ends as in a power cut.
#[cold]
#[inline(never)]
pub(super) fn is_ready(halt: &Halt, host: &impl MemberHost) -> bool {
    if host.replication().write_back() && host.volumes().is_idle() && host.journal().is_idle() {
        return true;
    }
    let is_overdue = now_micros().since(halt.since) >= DRAIN_TIMEOUT;
    if is_overdue {
        warn!("disk: it is still busy, and the board halts all the same");
    }
    is_overdue
}
