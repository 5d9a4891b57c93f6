//! A guest that sleeps (PSCI's SYSTEM_SUSPEND), and what wakes it.
//!
//! The vCPU that called is parked as one that waits for an interrupt; the others are off. Whoever has something for the
//! guest tells its vCPU as ever, which comes to a core, looks whether that wakes it ([`Guest::sleep`]), and parks again
//! if not. Its cards deliver nothing, so that each frame for one comes by [`Guest::receive_while_asleep`]: a guest that
//! is awake pays nothing for it.

use crate::frame::{Frame, wake};
use crate::guest::devices::{Device, Nic};
use crate::guest::mmio::sample_timer;
use crate::guest::run::Leave;
use crate::guest::{Guest, PHYSICAL_TIMER, VIRTUAL_TIMER};
use crate::host::Host;
use crate::switch::{Delivery, Loss};
use crate::vcpu::Context;
use crate::vgic::{VcpuId, VcpuMask};

impl Guest {
    /// Whether it sleeps.
    pub fn is_asleep(&self) -> bool {
        self.power.lock().is_asleep()
    }

    /// The loaded vCPU has put the guest to sleep.
    #[cold]
    pub(super) fn fall_asleep<H: Host>(&self, host: &H, vcpu: VcpuId, context: &mut Context) {
        // A timer that was turned off just before has nothing to say any more.
        self.update_physical_timer(host, vcpu, context);
        let to_notify = sample_timer(&mut self.vgic.lock(), vcpu, &mut self.lists(host));
        self.notify_vcpus(host, to_notify);
        self.set_nics_asleep(true);
        if !self.is_asleep() {
            // Somebody has woken it meanwhile, before its cards slept.
            self.set_nics_asleep(false);
        }
    }

    pub(super) fn set_nics_asleep(&self, is_asleep: bool) {
        for device in &self.devices {
            if let Device::Network(nic) = device {
                let (_, _, receive) = nic.halves();
                receive.lock().set_asleep(is_asleep);
            }
        }
    }

    /// The sleeping guest's vCPU has come to a core, and is not loaded: whether there is an interrupt that wakes it.
    #[cold]
    pub(super) fn sleep<H: Host>(&self, host: &H, vcpu: VcpuId, context: &Context) -> Leave {
        self.vcpus[vcpu.index()].take_attention();
        // What its cards had still to send leaves.
        if self.serve_pending(host) {
            return Leave::Preempted;
        }
        let now = self.now();
        let count = now.virtual_count();
        let physical = &context.physical_timer;
        let physical_due = physical
            .due(count)
            .or(physical.line(count).then_some(count));
        let vgic = self.vgic.lock();
        let timers = [
            (VIRTUAL_TIMER, context.virtual_timer.due()),
            (PHYSICAL_TIMER, physical_due),
        ];
        let heard = timers.into_iter().filter(|it| vgic.forwards(it.0, vcpu));
        let due = heard.filter_map(|(_, due)| due).min();
        let wakes = vgic.deliverable(vcpu) || due.is_some_and(|due| due <= count);
        drop(vgic);
        if wakes {
            self.wake(host);
            return Leave::Preempted;
        }
        Leave::Parked(due.map(|due| now.physical(due)))
    }

    /// Wakes the guest; whether it slept.
    pub fn wake<H: Host>(&self, host: &H) -> bool {
        let vcpu = self.power.lock().wake().and_then(VcpuId::new);
        let Some(vcpu) = vcpu else {
            return false;
        };
        for (slot, device) in self.devices.iter().enumerate() {
            if let Device::Network(nic) = device {
                self.wake_nic(host, slot, nic);
            }
        }
        self.restart_watchdog();
        host.watch(self.id);
        self.notify_vcpus(host, VcpuMask::one(vcpu));
        true
    }

    /// If the guest has left a card on, it is to look at its queues: what happened in them last it may not have been
    /// told, should it have come to this board asleep.
    fn wake_nic<H: Host>(&self, host: &H, slot: usize, nic: &Nic) {
        let (_, _, receive) = nic.halves();
        let mut receive = receive.lock();
        receive.set_asleep(false);
        let is_on = receive.is_running();
        drop(receive);
        if is_on {
            nic.signals().used();
            self.update_line(host, slot, nic.signals());
        }
    }

    /// A frame has come for a card of the sleeping guest. If that wakes it, a card that it has left on takes the frame.
    #[cold]
    pub(super) fn receive_while_asleep<H: Host>(
        &self,
        host: &H,
        nic: &Nic,
        frame: &Frame<'_>,
    ) -> Delivery {
        let wakes = wake::wakes(frame, nic.mac, &nic.addresses.lock());
        if !wakes {
            return Delivery::Lost(Loss::Down);
        }
        self.wake(host);
        let (_, _, receive) = nic.halves();
        let delivered = receive.lock().deliver(&self.memory, frame);
        nic.delivery(delivered)
    }
}
