//! What the board has counted of its own load and its guests', for the cluster's agent. All of it is counted where it
//! happens; it is only put together here, when somebody asks.

use cluster_proto::ids::{GuestId, Span};
use cluster_proto::service::load::{Counts, Dropped, GuestTotals, REASONS, Totals};
use el2_hyp::arch::timer::{self, microseconds};
use el2_hyp::host::Host;
use el2_hyp::switch::counters::LOSSES;
use el2_hyp::switch::{Loss, PortId, Snapshot};
use el2_hyp::volume::SECTOR_BYTES;

use super::state::AgentHost;
use crate::usage::{idle, times};
use crate::{disk, guests, memory, smp};

const _: () = assert!(LOSSES <= REASONS, "each reason can be told");

/// What went in and out of ports, and what did not.
#[derive(Default)]
struct Traffic {
    from: (u64, u64),
    to: (u64, u64),
    lost: [u64; LOSSES],
}

impl Traffic {
    fn add(mut self, seen: Snapshot) -> Self {
        for (all, more) in [(&mut self.from, seen.from), (&mut self.to, seen.to)] {
            *all = (all.0 + more.0, all.1 + more.1);
        }
        for (all, more) in self.lost.iter_mut().zip(seen.lost) {
            *all += more;
        }
        self
    }

    /// With the reasons' own numbers.
    fn dropped(&self) -> heapless::Vec<Dropped, REASONS> {
        let lost = Loss::ALL.iter().zip(self.lost);
        let lost = lost.filter(|(_, frames)| *frames > 0);
        let dropped = lost.map(|(reason, frames)| Dropped {
            reason: *reason as u8,
            frames,
        });
        dropped.collect()
    }
}

impl<H: Host> AgentHost<'_, H> {
    /// What the board has counted of its load.
    pub(super) fn load_totals(&self) -> Totals {
        let now = timer::now();
        let (free, _) = memory::frames();
        let copies = self.state.copies.iter().enumerate();
        let guests = copies.filter_map(|(place, copy)| {
            let (used, waited) = times(guests::find(place)?, now);
            Some(GuestTotals {
                guest: copy.as_ref()?.guest,
                used: Span(used),
                waited: Span(waited),
            })
        });
        Totals {
            cores: smp::running() as u16,
            idle: Span(idle(now)),
            // Frames of 4 KiB.
            memory_free_mib: (free >> 8) as u32,
            guests: guests.collect(),
        }
    }

    /// All that was counted of a guest that is here.
    pub(super) fn guest_counts(&self, guest: GuestId) -> Option<Counts> {
        let slot = self.state.slot_of_any_epoch(guest).and_then(guests::find)?;
        let (used_us, waited_us) = times(slot, timer::now());
        let ports = slot
            .ports()
            .iter()
            .map(|&port| self.network.port_counters(port));
        let traffic = ports.fold(Traffic::default(), Traffic::add);
        let disks = slot.guest.disk_counters();
        Some(Counts {
            used_us,
            waited_us,
            frames_sent: traffic.from.0,
            bytes_sent: traffic.from.1,
            frames_received: traffic.to.0,
            bytes_received: traffic.to.1,
            reads: disks.reads,
            bytes_read: disks.sectors_read * SECTOR_BYTES,
            writes: disks.writes,
            bytes_written: disks.sectors_written * SECTOR_BYTES,
            disk_errors: disks.failed,
            dropped: traffic.dropped(),
        })
    }

    /// All that was counted of the board: its cores, its way to the wire, and its disk.
    pub(super) fn board_counts(&self) -> Counts {
        let now = timer::now();
        let all = microseconds(now - crate::started_at()) * smp::running() as u64;
        let wire = Traffic::default().add(self.network.port_counters(PortId::UPLINK));
        let disk = disk::disk().map(|disk| disk.stats()).unwrap_or_default();
        Counts {
            used_us: all.saturating_sub(idle(now)),
            waited_us: 0,
            frames_sent: wire.to.0,
            bytes_sent: wire.to.1,
            frames_received: wire.from.0,
            bytes_received: wire.from.1,
            reads: disk.reads,
            bytes_read: disk.bytes_read,
            writes: disk.writes,
            bytes_written: disk.bytes_written,
            disk_errors: disk.errors,
            dropped: wire.dropped(),
        }
    }
}
