//! Collects the samples from which [`guests::health`](crate::guests::health) tells whether a guest is dead.

use cluster_proto::service::guest_health::{GuestHealth, GuestHealthList};
use el2_hyp::guest_agent::Session;

use super::host::MemberHost;
use super::turn::Turn;
use crate::cores;
use crate::guests::GuestSlot;
use crate::guests::health::{SAMPLE_INTERVAL_US, Sample, has_crashed};
use crate::time::{self, Ticks};

impl<H: MemberHost> Turn<'_, H> {
    /// Samples every guest, and pings its agent. Returns when that is due again.
    #[cold]
    #[inline(never)]
    pub(super) fn sample_guests(&self) -> Ticks {
        let mut needs_code_sample = false;
        for (_, slot) in self.owned_guests() {
            let id = slot.guest.id;
            let read_console =
                |from, to: &mut [u8]| self.host.consoles().read(id, from, to).map_or(0, |it| it.1);
            needs_code_sample |=
                self.host
                    .guests()
                    .observe_health(id, self.sample(slot), &read_console);
        }
        if needs_code_sample {
            cores::reschedule_all();
        }
        time::after_us(SAMPLE_INTERVAL_US)
    }

    /// Whether a guest's reset follows a panic, as with Linux's `panic=10`, and so is no reboot.
    pub(super) fn resets_after_crash(&self, id: usize) -> bool {
        let read_console =
            |from, to: &mut [u8]| self.host.consoles().read(id, from, to).map_or(0, |it| it.1);
        has_crashed(self.host.console_position(id), &read_console)
    }

    fn sample(&self, slot: &GuestSlot) -> Sample {
        let (host, guest) = (self.host, &slot.guest);
        let (cpu, disks) = (
            host.guests().cpu_time(slot, time::now()),
            guest.disk_counters(),
        );
        let ports = slot.ports().iter().map(|it| host.net().port_counters(*it));
        let (frames_sent, bytes_sent) =
            ports.fold((0, 0), |sum, it| (sum.0 + it.from.0, sum.1 + it.from.1));
        Sample {
            // This is read before `code`, so that code which ran before the last output is in no later sample.
            console_position: host.console_position(guest.id),
            disk_requests: disks.reads + disks.writes + disks.flushes + disks.failed,
            waits_for_disk: guest.in_flight() > 0,
            frames_sent,
            bytes_sent,
            runnable_us: cpu.used_us + cpu.waited_us,
            cpu_cap: self.state.copies[guest.id].map_or(0, |it| it.share.cap),
            has_firmware: guest.profile().has_firmware,
            code: guest.sample_code(),
            agent: host
                .guests()
                .probe_guest_agent(host, guest.id, Session::ping),
        }
    }

    pub(super) fn guests_with_symptoms(&self) -> GuestHealthList {
        let guests = self.owned_guests().filter_map(|(guest, slot)| {
            let symptom = self.host.guests().symptom(slot.guest.id)?;
            Some(GuestHealth { guest, symptom })
        });
        guests.collect()
    }
}
