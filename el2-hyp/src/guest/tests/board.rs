//! A board of made-up cores, as a guest uses one.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::vec::Vec;

use crate::arch::model;
use crate::device::pl011::Sink;
use crate::device::virtio::block::disk::NoDisk;
use crate::frame::{Frame, Malformed};
use crate::guest::tests::TIMER;
use crate::host::{Host, HostInterrupt, Network};
use crate::meter::Meter;
use crate::stage2::{Fault, dirty};
use crate::switch::{Forwarded, PortId};

/// What a core has been told.
#[derive(Default)]
pub struct Core {
    /// It is to look whether its vCPU should leave.
    pub asked: Cell<bool>,
    /// Its vCPU has had its turn: it leaves when asked.
    pub over: Cell<bool>,
    /// That vCPU may hold a lock, as it said when it was asked last.
    pub may_hold_lock: Cell<bool>,
    /// When it has to leave its guest at the latest.
    pub deadline: Cell<Option<u64>>,
    /// How often it has waited with a vCPU loaded.
    pub rests: Cell<usize>,
    /// Physical interrupts that it has taken.
    pub interrupts: Cell<usize>,
}

/// The board. Every guest's vCPU that is asked to look finds its number in `woken`.
#[derive(Default)]
pub struct Board {
    /// Its cores.
    pub cores: [Core; model::CORES],
    /// Whether vCPUs outnumber cores.
    pub shared: Cell<bool>,
    /// vCPUs that may be parked and are to look again.
    pub woken: RefCell<BTreeSet<usize>>,
    /// vCPUs that were off and are to begin.
    pub begun: RefCell<BTreeSet<usize>>,
    /// What the guest has said.
    pub output: RefCell<Vec<u8>>,
    /// Faults of the guest's RAM that were seen to.
    pub faults: RefCell<Vec<Fault>>,
    /// Seconds since 1970.
    pub time_of_day: Cell<u32>,
    /// Whether the guest has asked for its watchdog and alarm to be polled.
    pub is_watching: Cell<bool>,
}

impl Board {
    /// The core that EL2 runs on.
    pub fn here(&self) -> &Core {
        &self.cores[model::current()]
    }

    /// The loaded vCPU is to leave that core.
    pub fn preempt(&self, core: usize) {
        self.cores[core].over.set(true);
        self.look(core);
    }

    /// The core is to look up from its vCPU.
    pub fn look(&self, core: usize) {
        self.cores[core].asked.set(true);
        model::set_interrupted(core, true);
    }
}

/// What the guest says.
pub struct Console<'a>(&'a Board);

impl Sink for Console<'_> {
    fn put(&mut self, byte: u8) {
        self.0.output.borrow_mut().push(byte);
    }
    fn waiting(&self) -> usize {
        0
    }
}

/// An Ethernet with nobody else.
pub struct Alone;

impl Network for Alone {
    fn forward(&self, _: usize, _: PortId, _: Result<&Frame<'_>, Malformed>) -> Forwarded {
        Forwarded::Done
    }
    fn forget(&self, _: PortId) {}
    fn finish(self) {}
}

impl Host for Board {
    type Console<'a> = Console<'a>;
    type Network<'a> = Alone;
    type Disk<'a> = NoDisk;

    fn core(&self) -> u8 {
        model::current() as u8
    }
    fn interrupt(&self) -> HostInterrupt {
        self.here().interrupts.update(|taken| taken + 1);
        if model::take_timer() {
            return HostInterrupt::VirtualTimer;
        }
        model::set_interrupted(model::current(), false);
        HostInterrupt::Other
    }
    fn is_asked(&self) -> bool {
        self.here().asked.get()
    }
    fn should_leave(&self, may_hold_lock: bool) -> bool {
        self.here().may_hold_lock.set(may_hold_lock);
        self.here().asked.set(false);
        self.here().over.take()
    }
    fn is_shared(&self) -> bool {
        self.shared.get()
    }
    fn activate(&self, intid: u32) {
        assert_eq!(intid, TIMER);
        model::set_timer_active(true);
    }
    fn deactivate(&self, intid: u32) {
        assert_eq!(intid, TIMER);
        model::set_timer_active(false);
    }
    fn kick(&self, core: u8) {
        model::set_interrupted(core.into(), true);
    }
    fn rest(&self, meter: &Meter) {
        meter.begin(model::now());
        self.here().rests.update(|rests| rests + 1);
        model::pass(model::HERTZ / 1000);
        meter.end(model::now());
    }
    fn wake(&self, _: usize, vcpu: usize) {
        self.woken.borrow_mut().insert(vcpu);
    }
    fn turn_on(&self, _: usize, vcpu: usize) {
        self.begun.borrow_mut().insert(vcpu);
    }
    fn set_deadline(&self, deadline: Option<u64>) {
        self.here().deadline.set(deadline);
    }
    fn watch(&self, _: usize) {
        self.is_watching.set(true);
    }
    fn time_of_day(&self) -> u32 {
        self.time_of_day.get()
    }
    fn memory_fault(&self, _: usize, fault: Fault) -> dirty::FaultOutcome {
        self.faults.borrow_mut().push(fault);
        dirty::FaultOutcome::Logged
    }
    fn console(&self, _: usize) -> Console<'_> {
        Console(self)
    }
    fn network(&self) -> Alone {
        Alone
    }
    fn disk(&self, _: usize, _: usize) -> NoDisk {
        NoDisk
    }
}
