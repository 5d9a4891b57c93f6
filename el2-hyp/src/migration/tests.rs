//! A guest moves while it runs, between two places of a board that is made up.

use std::boxed::Box;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::vec;
use std::vec::Vec;

use proptest::collection;
use proptest::prelude::*;

use super::receiver::Receiver;
use super::sender::{SendError, Sender, Step};
use super::{Images, Migratable};
use crate::addr::{BLOCK_2M, Ipa, PAGE_SIZE, Pa};
use crate::arch::model::{self, Exit};
use crate::balancer::Balancer;
use crate::balancer::tests::lan::{CLIENT, Lan, Location};
use crate::device::virtio::entropy::Generator;
use crate::device::virtio::net::feature;
use crate::frame::Vlan;
use crate::guest::tests::{Scene, register, set_register};
use crate::guest::{Device, Guest};
use crate::lock::Mutex;
use crate::machine::RAM_BASE;
use crate::record::MAX_SECTION;
use crate::record::precopy::Limits;
use crate::stage2::dirty::FaultOutcome;
use crate::stage2::{Attributes, Fault, Logged, Stage2, Table, Tables};
use crate::switch::{PortId, Stations, Switch};

/// Steps after which every move is over.
const ENOUGH: usize = 100_000;
/// What a step takes, ticks.
const STEP: u64 = model::HERTZ / 100_000;
const LIMITS: Limits = Limits {
    downtime: 10_000,
    at_worst: 300_000,
    slowest: 20,
};

#[derive(Default)]
pub struct Frames(BTreeMap<u64, Box<Table>>);

// SAFETY: the map owns every table that `allocate` returned until `free`.
unsafe impl Tables for Frames {
    fn allocate(&mut self) -> Option<Pa> {
        let table = Box::new(Table::empty());
        let at = &raw const *table as u64;
        self.0.insert(at, table);
        Some(Pa(at))
    }
    fn free(&mut self, table: Pa) {
        assert!(self.0.remove(&table.0).is_some(), "freed twice");
    }
    fn table(&self, at: Pa) -> &Table {
        &self.0[&at.0]
    }
}

/// A guest with its stage 2.
pub struct Home {
    scene: Scene,
    stage2: Mutex<Logged<Frames>>,
    is_stopped: Cell<bool>,
    speed: Cell<Option<u8>>,
    /// How often it was asked whether all cores have passed.
    asked: Cell<u32>,
    said: RefCell<Vec<u8>>,
    switch: Option<Rc<Switch>>,
}

impl Home {
    pub fn of(scene: Scene) -> Self {
        let memory = &scene.guest.memory;
        let mut stage2 = Stage2::new(Frames::default()).expect("there are frames");
        for (block, pa) in memory.blocks().iter().enumerate() {
            let ipa = Ipa(memory.base().0 + block as u64 * BLOCK_2M);
            let tlb = &mut super::tlb(&scene.guest);
            let mapped = stage2.map(ipa, pa, BLOCK_2M, Attributes::Memory, tlb);
            mapped.expect("it is free");
        }
        let logged = Logged::new(stage2, memory.base(), memory.blocks().count());
        Self {
            scene,
            stage2: Mutex::new(logged),
            is_stopped: Cell::new(false),
            speed: Cell::new(None),
            asked: Cell::new(0),
            said: RefCell::default(),
            switch: None,
        }
    }

    /// The guest itself writes a word, by its stage 2.
    pub fn store(&self, at: u64, value: u64) {
        assert!(!self.is_stopped.get(), "a guest that is still writes");
        let ipa = Ipa(RAM_BASE + at);
        let (guest, fault) = (&self.scene.guest, Fault { ipa, va: None });
        let log = guest.memory.dirty();
        let found = self.stage2.lock().fault(fault, log, &mut super::tlb(guest));
        assert_ne!(found, FaultOutcome::NoRam);
        let (pa, _) = guest.memory.physical(ipa, 8).expect("RAM");
        // SAFETY: the memory is this guest's, and nothing refers to it.
        unsafe { (pa.0 as *mut u64).write(value) };
    }

    pub fn bytes(&self) -> Vec<u8> {
        let memory = &self.scene.guest.memory;
        let mut bytes = vec![0; memory.size() as usize];
        memory.read(memory.base(), &mut bytes).expect("RAM");
        bytes
    }
}

impl Migratable for Home {
    type Tables = Frames;
    type Lap = ();

    fn guest(&self) -> &Guest {
        &self.scene.guest
    }
    fn stage2(&self) -> &Mutex<Logged<Frames>> {
        &self.stage2
    }
    fn images(&self) -> Images {
        let disks = self.guest().disk_blocks(0).map(|_| [2; 32]);
        [[1; 32], [0; 32]].into_iter().chain(disks).collect()
    }
    fn begin_lap(&self) {
        self.asked.set(0);
    }
    fn is_over(&self, (): &()) -> bool {
        self.asked.replace(self.asked.get() + 1) > 2
    }
    fn stop(&self) {
        self.is_stopped.set(true);
    }
    fn go_on(&self) {
        self.is_stopped.set(false);
    }
    fn is_at_rest(&self) -> bool {
        self.is_stopped.get()
    }
    fn slow(&self, speed: Option<u8>) {
        self.speed.set(speed);
    }
    fn behind(&self, _: PortId) -> Stations {
        Stations::new()
    }
    fn balancer(&self) -> Option<&Balancer> {
        self.switch.as_deref().map(Switch::balancer)
    }
    fn said(&self, from: u64, to: &mut [u8]) -> Option<(u64, usize)> {
        let said = self.said.borrow();
        let from = from.min(said.len() as u64);
        let rest = &said[from as usize..];
        let length = rest.len().min(to.len());
        to[..length].copy_from_slice(&rest[..length]);
        Some((from, length))
    }
    fn has_said(&self, from: u64, said: &[u8]) {
        assert_eq!(from, 0);
        *self.said.borrow_mut() = said.into();
    }
}

pub fn devices() -> Box<[Device]> {
    Box::new([Device::entropy(Generator::new([7; 32])), Device::console()])
}

/// A guest that has run: what is in its registers it has to find again.
pub fn source() -> Home {
    let scene = Scene::with(1, devices());
    let marks = Box::new(|frame: &mut crate::arch::enter::Frame| {
        frame.x[19] = 4711;
        set_register("tpidr_el1", 815);
        Exit::Interrupt
    });
    scene.run(0, [marks as crate::guest::tests::Step]);
    let home = Home::of(scene);
    home.said.borrow_mut().extend(b"hello");
    home
}

/// What happens between two steps of a move.
#[derive(Clone, Copy, Debug)]
enum Event {
    /// The guest writes a word there, if it runs.
    Writes(u64, u64),
    /// A device of EL2 does, for the guest.
    Receives(u64, u64),
    /// So many steps are taken.
    Steps(usize),
}

fn event() -> impl Strategy<Value = Event> {
    let at = || (0..2 * BLOCK_2M / 8).prop_map(|word| word * 8);
    prop_oneof![
        (at(), any::<u64>()).prop_map(|(at, value)| Event::Writes(at, value)),
        (at(), any::<u64>()).prop_map(|(at, value)| Event::Receives(at, value)),
        (1..40usize).prop_map(Event::Steps),
    ]
}

/// A move under way.
struct Move {
    sender: Sender<Home>,
    receiver: Receiver,
    buffer: Vec<u8>,
    is_whole: bool,
}

impl Move {
    fn new(to: &Home, limits: Limits) -> Self {
        Self {
            sender: Sender::new(limits),
            receiver: Receiver::new(to.guest()),
            buffer: vec![0; MAX_SECTION],
            is_whole: false,
        }
    }

    /// One step of both ends; whether all of the guest was sent.
    fn step(&mut self, from: &Home, to: &Home) -> Result<bool, SendError> {
        model::pass(STEP);
        match self.sender.step(from, &mut self.buffer)? {
            Step::More => Ok(false),
            Step::Section(length) => {
                let taken = self.receiver.take_if_complete(to, &self.buffer[..length]);
                let is_last = taken.unwrap_or_else(|why| panic!("{why}"));
                self.is_whole = is_last.expect("a whole section");
                Ok(false)
            }
            Step::End => Ok(true),
        }
    }
}

/// Each case copies all of a guest, twice.
pub fn few() -> ProptestConfig {
    let config = ProptestConfig::default();
    let cases = config.cases.div_ceil(16);
    ProptestConfig { cases, ..config }
}

proptest! {
    #![proptest_config(few())]
    #[test]
    fn a_guest_arrives_as_it_was_when_it_stopped(events in collection::vec(event(), 0..60)) {
        let from = source();
        let to = Home::of(Scene::beside(1, 1, devices()));
        let mut passage = Move::new(&to, LIMITS);
        let mut is_over = false;
        for event in events {
            match event {
                Event::Writes(at, value) if !from.is_stopped.get() => from.store(at, value),
                Event::Receives(at, value) if !from.is_stopped.get() => {
                    let written = from.guest().memory.write(Ipa(RAM_BASE + at), &value.to_le_bytes());
                    prop_assert!(written.is_ok());
                }
                Event::Steps(steps) if !is_over => {
                    for _ in 0..steps {
                        is_over = is_over || passage.step(&from, &to).expect("it writes little");
                    }
                }
                _ => {}
            }
        }
        for _ in 0..ENOUGH {
            is_over = is_over || passage.step(&from, &to).expect("it writes little");
        }
        prop_assert!(is_over && passage.is_whole);
        let parts = passage.receiver.finish(&to).unwrap_or_else(|why| panic!("{why}"));
        prop_assert!(from.bytes() == to.bytes(), "the memory is another");
        prop_assert_eq!(&*to.said.borrow(), b"hello");
        to.guest().adopt(parts);
        let finds = Box::new(|frame: &mut crate::arch::enter::Frame| {
            assert_eq!((frame.x[19], register("tpidr_el1")), (4711, 815));
            Exit::Interrupt
        });
        to.scene.run(0, [finds as crate::guest::tests::Step]);
    }
}

#[test]
fn a_move_that_is_given_up_leaves_the_guest_as_it_was() {
    let from = source();
    let to = Home::of(Scene::beside(1, 1, devices()));
    // At every step of a move.
    for steps in 0.. {
        let mut passage = Move::new(&to, LIMITS);
        let mut is_over = false;
        for _ in 0..steps {
            is_over = passage.step(&from, &to).expect("it writes nothing");
        }
        passage.sender.abort(&from);
        while passage.sender.step(&from, &mut []) != Ok(Step::End) {}
        assert!(!from.is_stopped.get());
        assert!(!from.stage2.lock().is_on());
        from.store(steps * 8 % PAGE_SIZE, steps);
        if is_over {
            return;
        }
    }
}

#[test]
fn a_guest_that_writes_faster_than_it_is_sent_is_slowed_and_then_stays() {
    /// Sections go faster than any line, and yet not all of the guest in so short a time.
    const STRICT: Limits = Limits {
        downtime: 1_300,
        at_worst: 1_300,
        ..LIMITS
    };
    let from = source();
    let to = Home::of(Scene::beside(1, 1, devices()));
    let mut passage = Move::new(&to, STRICT);
    let mut slowest = None;
    let outcome = (1..ENOUGH as u64).find_map(|step| {
        // Each page again and again, however slow it is.
        (0..2 * BLOCK_2M / PAGE_SIZE).for_each(|page| from.store(page * PAGE_SIZE, step));
        slowest = from.speed.get().or(slowest);
        passage.step(&from, &to).err()
    });
    assert!(
        matches!(outcome, Some(SendError::Diverges(_))),
        "{outcome:?}"
    );
    assert!(slowest.is_some());
    passage.sender.abort(&from);
    assert_eq!(from.speed.get(), None);
}

/// The places of a back end on one board of `lan` and of its copy on another, and the copy's switch port.
pub fn backend_places(lan: &Lan) -> ([Home; 2], Location) {
    let copy = lan.reserve(2);
    let nic = |at: Location| {
        Box::new([Device::network(
            lan.service.macs[1],
            at.port,
            feature::OFFERED,
        )])
    };
    let mut from = Home::of(Scene::with(1, nic(lan.locations[1])));
    let mut to = Home::of(Scene::beside(1, 1, nic(copy)));
    from.switch = Some(lan.boards[1].switch.clone());
    to.switch = Some(lan.boards[2].switch.clone());
    ([from, to], copy)
}

#[test]
fn a_back_end_arrives_with_the_connections_that_it_had_when_it_stopped() {
    let mut lan = Lan::serving(1, Vlan::NONE);
    let mut handles = vec![lan.connect(CLIENT, 4999)];
    // What an abandoned migration has sent elsewhere has to be sent again.
    lan.copy_connections(1, lan.reserve(0));
    let ([from, to], copy) = backend_places(&lan);
    let mut migration = Move::new(&to, LIMITS);
    while !migration.step(&from, &to).unwrap() {
        if !from.is_stopped.get() {
            handles.push(lan.connect(CLIENT, 5000 + handles.len() as u16));
        }
    }
    lan.arrive(1, copy);
    for handle in handles {
        assert_eq!(lan.say(CLIENT, handle, "hello"), "hello");
    }
}

#[test]
fn a_guest_with_other_optional_parts_is_refused_at_its_header() {
    let (from, mut scene) = (source(), Scene::beside(1, 1, devices()));
    let profile = crate::machine::Profile {
        has_pci: true,
        ..Default::default()
    };
    Rc::get_mut(&mut scene.guest).unwrap().set_profile(profile);
    let (to, buffer) = (Home::of(scene), &mut vec![0; MAX_SECTION]);
    let length = super::sections::header(&from, &mut Default::default(), buffer).unwrap();
    let taken = Receiver::new(to.guest()).take_if_complete(&to, &buffer[..length]);
    assert!(matches!(
        taken,
        Err(super::receiver::ReceiveError::Other(_))
    ));
}
