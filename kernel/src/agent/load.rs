//! The load figures that tools and the cluster's balancer ask for. They are counted elsewhere, and only collected here.

use cluster_proto::ids::{GuestId, Span};
use cluster_proto::service::load::{Counts, Dropped, GuestTotals, REASONS, Totals};
use cluster_proto::service::overlays::{FullDisk, FullDisks, MAX_OVERLAYS};
use el2_hyp::switch::counters::LOSSES;
use el2_hyp::switch::{Loss, PortId, Snapshot};
use el2_hyp::volume::SECTOR_BYTES;

use super::host::{BoardInfo as _, MemberHost};
use super::turn::Turn;
use crate::guests::CpuTime;
use crate::time::{self, microseconds};
use crate::{cores, memory};

const _: () = assert!(LOSSES <= REASONS, "the report has space for every reason");

/// The summed counters of switch ports. Each pair is frames and bytes.
#[derive(Default)]
struct Traffic {
    from: (u64, u64),
    to: (u64, u64),
    lost: [u64; LOSSES],
}

impl Traffic {
    fn add(mut self, port: Snapshot) -> Self {
        for (all, more) in [(&mut self.from, port.from), (&mut self.to, port.to)] {
            *all = (all.0 + more.0, all.1 + more.1);
        }
        for (all, more) in self.lost.iter_mut().zip(port.lost) {
            *all += more;
        }
        self
    }

    /// The dropped frames by reason, without the reasons that never occurred.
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

impl<H: MemberHost> Turn<'_, H> {
    /// The ephemeral disks whose overlays are full or nearly full.
    pub(super) fn full_overlays(&self) -> FullDisks {
        let full = self.owned_guests().flat_map(|(guest, slot)| {
            slot.guest.full_disks().map(move |disk| {
                // Rounding down to whole blocks of 2 MiB gives the size that the configuration has.
                let most_mib = (disk.most >> 21 << 1) as u32;
                FullDisk {
                    guest,
                    serial: *disk.serial.bytes(),
                    written_mib: most_mib.min((disk.written >> 20) as u32),
                    most_mib,
                    failed: disk.failed,
                }
            })
        });
        full.take(MAX_OVERLAYS).collect()
    }

    /// The CPU time and free memory of the board, and the CPU time of each guest.
    pub(super) fn load_totals(&self) -> Totals {
        let now = time::now();
        let guests = self.owned_guests().map(|(guest, slot)| {
            let time = self.host.guests().cpu_time(slot, now);
            GuestTotals {
                guest,
                used: Span(time.used_us),
                waited: Span(time.waited_us),
            }
        });
        Totals {
            cores: cores::online() as u16,
            idle: Span(microseconds(self.host.idle_time(now))),
            memory_free_mib: memory::free_mib() as u32,
            guests: guests.collect(),
        }
    }

    /// The CPU, network and disk counters of a guest on this board.
    pub(super) fn guest_counts(&self, guest: GuestId) -> Option<Counts> {
        let slot = self.find(guest)?;
        let CpuTime { used_us, waited_us } = self.host.guests().cpu_time(slot, time::now());
        let ports = slot
            .ports()
            .iter()
            .map(|&port| self.host.net().port_counters(port));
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

    /// The counters of the board's cores, uplink and disk.
    pub(super) fn board_counts(&self) -> Counts {
        let now = time::now();
        let all = microseconds(now.since(self.host.info().started_at())) * cores::online() as u64;
        let wire = Traffic::default().add(self.host.net().port_counters(PortId::UPLINK));
        let disk = self
            .host
            .board_disk()
            .map(|disk| disk.stats())
            .unwrap_or_default();
        Counts {
            used_us: all.saturating_sub(microseconds(self.host.idle_time(now))),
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
