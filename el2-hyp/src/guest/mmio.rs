//! The guest machine's map (docs/reference/guest-machine.md), and an access to each place in it.

use crate::addr::Ipa;
use crate::arch::lists::Lists;
use crate::arch::timer::VirtualTimer;
use crate::device::pci;
use crate::device::virtio::transport::read_empty_slot;
use crate::device::watchdog;
use crate::exit::Width;
use crate::guest::devices::Access;
use crate::guest::{Guest, liveness};
use crate::host::Host;
use crate::machine;
use crate::vgic::{Frame, Intid, ListRegisters, VcpuId, VcpuMask, Vgic};

/// GICv2: the first page of the CPU interface is the hardware's virtual interface, by stage 2; the second, with the
/// deactivate register, traps.
const GICC_DIR: u64 = machine::GICC_BASE + 0x1000;
/// The console's interrupt.
const UART_INTID: Intid = Intid::shared(machine::UART_SPI);

/// A place that answers.
enum Region {
    Gic(Frame, u32),
    Deactivate,
    Uart(u64),
    Slot(usize, u64),
    Other,
}

/// The places that are decoded out of line, since each further case slows every exit of the run loop.
enum OtherRegion {
    Pci(pci::Address),
    Watchdog(watchdog::Frame, u64),
    PanicNotice(u64),
    Clock(u64),
    FwCfg(u64),
}

#[inline(always)]
pub(super) fn offset_within(ipa: Ipa, base: u64, bytes: u64) -> Option<u64> {
    // Below the base this wraps to more than any region's size.
    Some(ipa.0.wrapping_sub(base)).filter(|&offset| offset < bytes)
}

/// What answers at an address; what is asked most comes first.
#[inline(always)]
fn decode_region(ipa: Ipa, v3: bool) -> Option<Region> {
    let within = |base, bytes| offset_within(ipa, base, bytes);
    if let Some(offset) = within(machine::UART_BASE, machine::UART_BYTES) {
        return Some(Region::Uart(offset));
    }
    if let Some(offset) = within(machine::GICD_BASE, machine::GICD_BYTES) {
        return Some(Region::Gic(Frame::Distributor, offset as u32));
    }
    if v3 {
        let all = machine::GICR_BYTES * u64::from(machine::MAX_VCPUS);
        if let Some(offset) = within(machine::GICR_BASE, all) {
            return Frame::redistributor_at(offset)
                .map(|(frame, offset)| Region::Gic(frame, offset));
        }
    } else if ipa.0 == GICC_DIR {
        return Some(Region::Deactivate);
    }
    let slots = machine::VIRTIO_BYTES * u64::from(machine::VIRTIO_SLOTS);
    if let Some(offset) = within(machine::VIRTIO_BASE, slots) {
        let slot = (offset / machine::VIRTIO_BYTES) as usize;
        return Some(Region::Slot(slot, offset % machine::VIRTIO_BYTES));
    }
    Some(Region::Other)
}

#[inline(always)]
fn decode_other(ipa: Ipa) -> Option<OtherRegion> {
    let within = |base, bytes| offset_within(ipa, base, bytes);
    if let Some(address) = pci::Address::of(ipa) {
        return Some(OtherRegion::Pci(address));
    }
    for (base, frame) in [
        (machine::WATCHDOG_REFRESH_BASE, watchdog::Frame::Refresh),
        (machine::WATCHDOG_CONTROL_BASE, watchdog::Frame::Control),
    ] {
        if let Some(offset) = within(base, machine::WATCHDOG_BYTES) {
            return Some(OtherRegion::Watchdog(frame, offset));
        }
    }
    if let Some(offset) = within(machine::CLOCK_BASE, machine::CLOCK_BYTES) {
        return Some(OtherRegion::Clock(offset));
    }
    if let Some(offset) = within(machine::FW_CFG_BASE, machine::FW_CFG_BYTES) {
        return Some(OtherRegion::FwCfg(offset));
    }
    within(machine::PANIC_BASE, machine::PANIC_BYTES).map(OtherRegion::PanicNotice)
}

/// Nothing answers at that address.
pub(super) struct NoDevice;

/// The guest may have turned its timer off, or on to a later time, since the interrupt was listed; the hardware does
/// not say so.
#[inline(always)]
pub(super) fn sample_timer(
    vgic: &mut Vgic,
    vcpu: VcpuId,
    lists: &mut impl ListRegisters,
) -> VcpuMask {
    if VirtualTimer::line() {
        VcpuMask::EMPTY
    } else {
        vgic.lower_mapped(vcpu, lists)
    }
}

impl Guest {
    fn is_v3(&self) -> bool {
        matches!(self.hardware.interface, crate::arch::lists::Interface::V3)
    }

    /// This core's list registers.
    #[inline(always)]
    pub(super) fn lists<'a, H: Host>(&self, host: &'a H) -> Lists<impl Fn(u32) + use<'a, H>> {
        Lists::new(
            self.hardware.interface,
            self.hardware.list_registers,
            |intid| host.deactivate(intid),
        )
    }

    /// A load of `width` at `ipa`.
    #[inline]
    pub(super) fn mmio_read<H: Host>(
        &self,
        host: &H,
        vcpu: VcpuId,
        ipa: Ipa,
        width: Width,
    ) -> Result<u64, NoDevice> {
        match decode_region(ipa, self.is_v3()).ok_or(NoDevice)? {
            Region::Gic(frame, offset) => {
                let mut vgic = self.vgic.lock();
                let lists = &mut self.lists(host);
                let sampled = sample_timer(&mut vgic, vcpu, lists);
                let reading = vgic.read(vcpu, frame, offset, width, lists);
                drop(vgic);
                self.notify_vcpus(host, sampled | reading.told);
                Ok(reading.value)
            }
            Region::Uart(offset) => {
                let console = host.console(self.id);
                let mut uart = self.uart.lock();
                let value = uart.read(offset, &console);
                let line = uart.take_line_change();
                drop(uart);
                self.set_uart_line(host, line);
                Ok(value.into())
            }
            Region::Deactivate => Ok(0),
            Region::Slot(slot, offset) if self.buses.has_mmio_device(slot) => {
                Ok(self.slot_read(slot, offset, width))
            }
            Region::Slot(_, offset) => Ok(read_empty_slot(offset)),
            Region::Other => self.read_other(host, ipa, width),
        }
    }

    #[inline(never)]
    fn read_other<H: Host>(&self, host: &H, ipa: Ipa, width: Width) -> Result<u64, NoDevice> {
        match decode_other(ipa).ok_or(NoDevice)? {
            OtherRegion::Pci(address) => self.pci_read(host, address, width).ok_or(NoDevice),
            OtherRegion::Watchdog(frame, offset) => Ok(self.watchdog_read((frame, offset), width)),
            OtherRegion::PanicNotice(offset) => Ok(liveness::read_panic_register(offset)),
            OtherRegion::Clock(offset) if self.has_clock() => {
                Ok(self.rtc_read(host, offset).into())
            }
            OtherRegion::FwCfg(offset) if self.profile.has_firmware => {
                Ok(self.fw_cfg.lock().read(offset, width))
            }
            OtherRegion::Clock(_) | OtherRegion::FwCfg(_) => Err(NoDevice),
        }
    }

    /// A store of `value`, `width` wide, at `ipa`.
    #[inline]
    pub(super) fn mmio_write<H: Host>(
        &self,
        host: &H,
        vcpu: VcpuId,
        ipa: Ipa,
        width: Width,
        value: u64,
    ) -> Result<Access, NoDevice> {
        match decode_region(ipa, self.is_v3()).ok_or(NoDevice)? {
            Region::Gic(frame, offset) => {
                let mut vgic = self.vgic.lock();
                let sampled = sample_timer(&mut vgic, vcpu, &mut self.lists(host));
                let to_notify = vgic.write(vcpu, frame, offset, width, value);
                drop(vgic);
                self.notify_vcpus(host, sampled | to_notify);
            }
            Region::Uart(offset) => {
                let mut console = host.console(self.id);
                let mut uart = self.uart.lock();
                uart.write(offset, value as u32, &mut console);
                let line = uart.take_line_change();
                drop(uart);
                self.set_uart_line(host, line);
            }
            Region::Deactivate => self.deactivate(host, vcpu, value),
            Region::Slot(slot, offset) if self.buses.has_mmio_device(slot) => {
                return Ok(self.slot_write(host, slot, (offset, width, value)));
            }
            Region::Slot(..) => {}
            Region::Other => return self.write_other(host, ipa, width, value),
        }
        Ok(Access::Done)
    }

    #[inline(never)]
    fn write_other<H: Host>(
        &self,
        host: &H,
        ipa: Ipa,
        width: Width,
        value: u64,
    ) -> Result<Access, NoDevice> {
        match decode_other(ipa).ok_or(NoDevice)? {
            OtherRegion::Pci(address) => {
                return self.pci_write(host, address, width, value).ok_or(NoDevice);
            }
            OtherRegion::Watchdog(frame, offset) => {
                self.watchdog_write(host, (frame, offset), width, value);
            }
            OtherRegion::PanicNotice(offset) => self.notice_panic(host, offset, value),
            OtherRegion::Clock(offset) if self.has_clock() => {
                self.rtc_write(host, offset, value as u32)
            }
            OtherRegion::FwCfg(offset) if self.profile.has_firmware => {
                self.fw_cfg.lock().write(offset, width, value);
            }
            OtherRegion::Clock(_) | OtherRegion::FwCfg(_) => return Err(NoDevice),
        }
        Ok(Access::Done)
    }

    fn has_clock(&self) -> bool {
        self.machine() >= machine::Version::V3
    }

    /// A write to the deactivate register.
    pub(super) fn deactivate<H: Host>(&self, host: &H, vcpu: VcpuId, value: u64) {
        let Some(intid) = Intid::new(value as u32 & 0x3ff) else {
            return;
        };
        let to_notify = self
            .vgic
            .lock()
            .deactivate(vcpu, intid, &mut self.lists(host));
        self.notify_vcpus(host, to_notify | VcpuMask::one(vcpu));
    }

    #[inline]
    fn set_uart_line<H: Host>(&self, host: &H, line: Option<bool>) {
        if let Some(level) = line {
            let to_notify = self.vgic.lock().set_line(UART_INTID, VcpuId::ANY, level);
            self.notify_vcpus(host, to_notify);
        }
    }

    /// Has the PL011 see how far its output has got.
    pub(super) fn follow_uart<H: Host>(&self, host: &H) {
        let mut uart = self.uart.lock();
        uart.follow(&host.console(self.id));
        let line = uart.take_line_change();
        drop(uart);
        self.set_uart_line(host, line);
    }

    /// A byte for the guest's console: the virtio one if its driver is ready, else the PL011. Handed back when there is
    /// no room. It wakes a guest that sleeps.
    pub fn receive<H: Host>(&self, host: &H, byte: u8) -> Result<(), u8> {
        self.wake(host);
        if let Some(result) = self.receive_virtio(host, byte) {
            return result;
        }
        let mut uart = self.uart.lock();
        let result = uart.receive(byte);
        let line = uart.take_line_change();
        drop(uart);
        self.set_uart_line(host, line);
        result
    }

    /// Makes vCPUs look at their interrupts: those that run are kicked, those that wait are woken.
    #[inline(always)]
    pub fn notify_vcpus<H: Host>(&self, host: &H, vcpus: VcpuMask) {
        if vcpus != VcpuMask::EMPTY {
            self.notify_some_vcpus(host, vcpus);
        }
    }

    #[inline(never)]
    fn notify_some_vcpus<H: Host>(&self, host: &H, vcpus: VcpuMask) {
        self.notify_vcpus_inline(host, vcpus);
    }

    /// The same without the cost of a call, for the path of inter-processor interrupts.
    #[inline(always)]
    pub(super) fn notify_vcpus_inline<H: Host>(&self, host: &H, vcpus: VcpuMask) {
        for vcpu in vcpus {
            match self.vcpus[vcpu.index()].request_attention() {
                Some(core) if core == host.core() => {}
                Some(core) => host.kick(core),
                None => host.wake(self.id, vcpu.index()),
            }
        }
    }
}
