//! A board that has guests and nothing else. It records what they print and send.

use std::cell::RefCell;
use std::collections::BTreeMap;

use cluster_proto::manifest::{Name, Nic};
use el2_hyp::arch::lists::Interface;
use el2_hyp::arch::model;
use el2_hyp::device::pl011::Sink;
use el2_hyp::device::virtio::block::disk::NoDisk;
use el2_hyp::device::virtio::net::feature;
use el2_hyp::errata::spectre::{Mitigation, Mitigations};
use el2_hyp::frame::{Frame, MAX_WIRE, Mac, Malformed};
use el2_hyp::guest::Hardware;
use el2_hyp::host::{Host, HostInterrupt, Network};
use el2_hyp::meter::Meter;
use el2_hyp::stage2::Fault;
use el2_hyp::stage2::dirty::FaultOutcome;
use el2_hyp::switch::{AttachError, Forwarded, PortId, Stations};

use super::machine::advance_us;
use super::{package, program};
use crate::guests::{
    AttachedVolume, DeviceAddress, GuestHardware, GuestHost, GuestSlot, Guests, ReservedPort,
    VolumeUnavailable,
};
use crate::limits::MAX_BOARD_GUESTS;
use crate::{cores, run_queue, time};

pub struct TestHost {
    guests: &'static Guests,
    /// What the guest in each slot has printed.
    pub consoles: [RefCell<Vec<u8>>; MAX_BOARD_GUESTS],
    /// What the guests have sent. No gate is applied.
    pub frames: RefCell<Vec<Vec<u8>>>,
    /// The reserved ports by index, with the addresses of the connected ones.
    pub ports: RefCell<BTreeMap<usize, Option<Mac>>>,
}

impl TestHost {
    /// The model's cores.
    pub const HARDWARE: GuestHardware = GuestHardware {
        cores: Hardware {
            interface: Interface::V3,
            list_registers: model::LIST_REGISTERS,
            virtual_timer: 27,
            spectre: Mitigations {
                branch_target: Mitigation::Free,
                store_bypass: Mitigation::Free,
                branch_history: Mitigation::Free,
            },
        },
        gicv: None,
        timer_errata: &[],
    };

    /// The hosts of one thread share its machine.
    #[allow(
        clippy::new_without_default,
        reason = "it changes the thread's model core"
    )]
    pub fn new() -> Self {
        let guests = Box::leak(Box::new(Guests::new()));
        guests.initialise(Self::HARDWARE);
        guests.run_queue().start();
        model::set_guest(program::run);
        Self {
            guests,
            consoles: Default::default(),
            frames: RefCell::default(),
            ports: RefCell::default(),
        }
    }

    /// Creates a [counting guest](program::COUNTER), and runs it up to its first wait.
    pub fn start_guest(&self, name: &str) -> &'static GuestSlot {
        let id = self
            .guests
            .create(self, package::source(package::guest(name)))
            .unwrap();
        self.guests.start(id);
        self.step();
        self.guests.find(id).unwrap()
    }

    /// One round of a core's loop, in no time. References to destroyed guests are invalid afterwards.
    pub fn step(&self) {
        // SAFETY: tests do not use a guest after its destruction.
        unsafe { cores::quiescence().pass(0) };
        if self.guests.next_due() <= time::now() {
            self.guests.poll(self);
        }
        let mut job = self.guests.take_load_job();
        while let Some(unfinished) = job {
            job = unfinished.poll(self);
        }
        if let Some(entity) = self.guests.run_queue().pick(0) {
            let (id, vcpu) = run_queue::guest_and_vcpu(entity);
            let slot = self.guests.find(id).unwrap();
            self.guests.requeue(slot, vcpu, slot.guest.run(self, vcpu));
        }
    }

    /// Takes a step in each millisecond.
    pub fn run_ms(&self, milliseconds: u64) {
        for _ in 0..milliseconds {
            advance_us(1_000);
            self.step();
        }
    }
}

pub struct Recorder<'a, T>(&'a RefCell<Vec<T>>);

impl Sink for Recorder<'_, u8> {
    fn put(&mut self, byte: u8) {
        self.0.borrow_mut().push(byte);
    }

    fn waiting(&self) -> usize {
        0
    }
}

impl Network for Recorder<'_, Vec<u8>> {
    fn forward(&self, _: usize, _: PortId, frame: Result<&Frame<'_>, Malformed>) -> Forwarded {
        let mut buffer = [0; MAX_WIRE];
        let length = frame.unwrap().finish().write_next(&mut buffer).unwrap();
        self.0.borrow_mut().push(buffer[..length].to_vec());
        Forwarded::Done
    }

    fn forget(&self, _: PortId) {}

    fn finish(self) {}
}

impl Host for TestHost {
    type Console<'a> = Recorder<'a, u8>;
    type Network<'a> = Recorder<'a, Vec<u8>>;
    type Disk<'a> = NoDisk;

    fn core(&self) -> u8 {
        0
    }
    fn interrupt(&self) -> HostInterrupt {
        HostInterrupt::Other
    }
    fn is_asked(&self) -> bool {
        false
    }
    fn should_leave(&self, _: bool) -> bool {
        false
    }
    fn is_shared(&self) -> bool {
        true
    }
    fn activate(&self, _: u32) {}
    fn deactivate(&self, _: u32) {}
    fn kick(&self, _: u8) {}
    fn rest(&self, _: &Meter) {}
    fn set_deadline(&self, _: Option<u64>) {}
    fn time_of_day(&self) -> u32 {
        0
    }
    fn wake(&self, guest: usize, vcpu: usize) {
        self.guests.run_queue().wake(run_queue::entity(guest, vcpu));
    }
    fn turn_on(&self, guest: usize, vcpu: usize) {
        self.guests
            .run_queue()
            .turn_on(run_queue::entity(guest, vcpu));
    }
    fn watch(&self, guest: usize) {
        self.guests.request_poll(guest);
    }
    fn memory_fault(&self, guest: usize, fault: Fault) -> FaultOutcome {
        self.guests.memory_fault(guest, fault)
    }
    fn console(&self, guest: usize) -> Self::Console<'_> {
        Recorder(&self.consoles[guest])
    }
    fn network(&self) -> Self::Network<'_> {
        Recorder(&self.frames)
    }
    fn disk(&self, _: usize, _: usize) -> NoDisk {
        NoDisk
    }
}

impl GuestHost for TestHost {
    fn guests(&self) -> &'static Guests {
        self.guests
    }
    fn add_console(&self, _: usize, _: &str) {}
    fn remove_console(&self, guest: usize) {
        self.consoles[guest].take();
    }
    fn console_position(&self, guest: usize) -> u64 {
        self.consoles[guest].borrow().len() as u64
    }

    fn reserve_port(
        &self,
        _: DeviceAddress,
        _: &Nic,
        _: &Name,
    ) -> Result<ReservedPort, AttachError> {
        let mut ports = self.ports.borrow_mut();
        let port = (0..)
            .map_while(PortId::nic)
            .find(|port| !ports.contains_key(&port.index()));
        let port = port.ok_or(AttachError::Full)?;
        ports.insert(port.index(), None);
        Ok(ReservedPort {
            port,
            features: feature::OFFERED,
        })
    }

    fn connect_port(&self, port: PortId, mac: Mac) -> Result<(), AttachError> {
        let mut ports = self.ports.borrow_mut();
        if ports.values().any(|taken| *taken == Some(mac)) {
            return Err(AttachError::Address);
        }
        ports.insert(port.index(), Some(mac));
        Ok(())
    }

    fn detach_port(&self, port: PortId) {
        self.ports.borrow_mut().insert(port.index(), None);
    }
    fn release_port(&self, port: PortId) {
        assert_eq!(
            self.ports.borrow_mut().remove(&port.index()),
            Some(None),
            "it was detached"
        );
    }
    fn stations_behind(&self, _: PortId) -> Stations {
        Stations::new()
    }
    fn adopt_stations(&self, _: PortId, _: &Stations) {}

    fn attach_local_volume(
        &self,
        _: DeviceAddress,
        _: &str,
    ) -> Result<AttachedVolume, VolumeUnavailable> {
        Err(VolumeUnavailable {
            is_missing: true,
            message: "there is no disk".into(),
        })
    }
    fn attach_replicated_volume(
        &self,
        device: DeviceAddress,
        name: &str,
    ) -> Result<AttachedVolume, VolumeUnavailable> {
        self.attach_local_volume(device, name)
    }
    fn has_local_volume(&self, _: usize) -> bool {
        false
    }
    fn release_volumes(&self, _: usize) {}
}
