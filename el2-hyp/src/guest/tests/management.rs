//! The agent's port and the power key, as drivers use them.

use super::Scene;
use super::generation::parts;
use crate::addr::Ipa;
use crate::device::virtio::agent_port::{
    CONTROL_RECEIVE, CONTROL_TRANSMIT, QUEUES, RECEIVE, TRANSMIT,
};
use crate::device::virtio::power_key::EVENTS;
use crate::device::virtio::testing::{Driver, Register, bring_up};
use crate::exit::Width;
use crate::guest::Device;
use crate::guest_agent::testing::FakeAgent;
use crate::guest_agent::{Request, Status};
use crate::machine::{RAM_BASE, Version, virtio_base};
use crate::vgic::VcpuId;

const PORT_SLOT: u8 = 0;
const KEY_SLOT: u8 = 1;
const DEVICE_ID: u64 = 0x08;
const NOTIFY: u64 = 0x50;
const STATUS: u64 = 0x70;
const CONFIG: u64 = 0x100;
const PORT_OPEN: [u8; 8] = [1, 0, 0, 0, 6, 0, 1, 0];
/// Each queue has a page, with its rings in the first half and its one buffer in the second.
const PAGE: usize = 4096;

fn devices() -> Box<[Device]> {
    Box::new([Device::agent_port(), Device::power_key()])
}

/// A guest with a driver for one slot.
struct Rig {
    scene: Scene,
    slot: u8,
    queues: Vec<Driver>,
}

impl Rig {
    fn new(slot: u8) -> Self {
        Self {
            scene: Scene::with(1, devices()),
            slot,
            queues: Vec::new(),
        }
    }

    fn bring_up(&mut self, queues: usize) {
        self.scene
            .guest
            .memory
            .write(Ipa(RAM_BASE), &[0; QUEUES * PAGE])
            .unwrap();
        self.queues = (0..queues)
            .map(|it| Driver::new(Ipa(RAM_BASE + (it * PAGE) as u64), 1, u64::MAX))
            .collect();
        bring_up(
            u64::MAX,
            &Vec::from_iter(self.queues.iter().map(Driver::layout)),
            |access| match access {
                Register::Read(offset) => self.read(offset, Width::Word),
                Register::Write(offset, value) => {
                    self.write(offset, Width::Word, value.into());
                    0
                }
            },
        );
    }

    fn read(&self, offset: u64, width: Width) -> u64 {
        let (Scene { guest, board }, at) = (&self.scene, Ipa(virtio_base(self.slot) + offset));
        guest
            .mmio_read(&**board, VcpuId::ANY, at, width)
            .ok()
            .unwrap()
    }

    fn write(&self, offset: u64, width: Width, value: u64) {
        let (Scene { guest, board }, at) = (&self.scene, Ipa(virtio_base(self.slot) + offset));
        assert!(
            guest
                .mmio_write(&**board, VcpuId::ANY, at, width, value)
                .is_ok()
        );
    }

    /// Makes the queue's buffer available, with `bytes` or else for the device to fill. Returns what the device has
    /// written, once it has given the buffer back.
    fn transfer(&mut self, queue: usize, bytes: &[u8]) -> Option<Vec<u8>> {
        let Scene { guest, board } = &self.scene;
        let at = Ipa(RAM_BASE + (queue * PAGE + PAGE / 2) as u64);
        guest.memory.write(at, bytes).unwrap();
        match bytes.len() as u32 {
            0 => self.queues[queue].add(&guest.memory, &[], &[(at, 32)]),
            length => self.queues[queue].add(&guest.memory, &[(at, length)], &[]),
        };
        if self.queues[queue].should_notify(&guest.memory) {
            self.write(NOTIFY, Width::Word, queue as u64);
        }
        while guest.serve_pending(&**board) && !guest.is_frozen() {}
        let mut written = vec![0; self.queues[queue].take(&guest.memory)?.1 as usize];
        guest.memory.read(at, &mut written).unwrap();
        Some(written)
    }

    /// Sends a control message, and returns the answer.
    fn control(&mut self, message: [u8; 8]) -> Vec<u8> {
        self.transfer(CONTROL_TRANSMIT, &message).unwrap();
        self.transfer(CONTROL_RECEIVE, &[]).unwrap()
    }

    fn ask(&self, request: Request) -> Status {
        let mut status = None;
        self.scene
            .guest
            .with_agent(&*self.scene.board, &mut |session, now_ms| {
                status = Some(session.request(request, now_ms).status);
            });
        status.unwrap()
    }

    fn serve(&mut self, agent: &mut FakeAgent) {
        while let Some(bytes) = self.transfer(RECEIVE, &[]) {
            agent.input.extend(bytes);
            while let Some(answer) = agent.execute() {
                self.transfer(TRANSMIT, &answer).unwrap();
            }
        }
    }

    fn press(&self) -> bool {
        self.scene.guest.press_power_key(&*self.scene.board)
    }

    fn migrate(&mut self) {
        let (destination, mut pages) = (Scene::beside(1, 1, devices()), [0; QUEUES * PAGE]);
        self.scene
            .guest
            .memory
            .read(Ipa(RAM_BASE), &mut pages)
            .unwrap();
        destination
            .guest
            .memory
            .write(Ipa(RAM_BASE), &pages)
            .unwrap();
        destination.guest.adopt(parts(&self.scene.guest));
        self.scene = destination;
    }
}

#[test]
fn machines_2_and_3_have_neither_device() {
    for (machine, slot) in [
        (Version::V2, KEY_SLOT),
        (Version::V3, KEY_SLOT),
        (Version::V3, PORT_SLOT),
    ] {
        let mut rig = Rig::new(slot);
        rig.scene.guest.set_machine(machine);
        assert!(parts(&rig.scene.guest).devices.is_empty());
        rig.migrate();
        assert!(!rig.press() && rig.scene.guest.bus_devices().next().is_none());
        rig.write(STATUS, Width::Word, 3);
        let registers =
            |rig: &Rig| Vec::from_iter((0..0x200).step_by(4).map(|at| rig.read(at, Width::Word)));
        let hidden = registers(&rig);
        rig.slot = KEY_SLOT + 1;
        assert_eq!(hidden, registers(&rig));
    }
}

#[test]
fn the_keyboard_has_only_the_power_key() {
    let rig = Rig::new(KEY_SLOT);
    assert_eq!(rig.read(DEVICE_ID, Width::Word), 18);
    rig.write(CONFIG, Width::Byte, 0x11);
    let mut codes = Vec::new();
    for kind in 0..32 {
        rig.write(CONFIG + 1, Width::Byte, kind);
        let bits = 0..8 * rig.read(CONFIG + 2, Width::Byte);
        let set =
            bits.filter(|bit| rig.read(CONFIG + 8 + bit / 8, Width::Byte) >> (bit % 8) & 1 != 0);
        codes.extend(set.map(|code| (kind, code)));
    }
    assert_eq!(codes, [(1, 116)]);
}

#[test]
fn a_keystroke_needs_a_driver_and_survives_a_pause_and_a_migration() {
    let mut rig = Rig::new(KEY_SLOT);
    assert!(rig.press());
    assert!(!rig.scene.guest.can_be_asked_to_shut_down(&*rig.scene.board));
    rig.bring_up(2);
    assert!(rig.scene.guest.can_be_asked_to_shut_down(&*rig.scene.board));
    assert_eq!(rig.transfer(EVENTS, &[]), None);
    rig.scene.guest.set_frozen(true);
    rig.press();
    assert_eq!(rig.transfer(EVENTS, &[]), None);
    rig.migrate();
    let events = Vec::from_iter(std::iter::from_fn(|| rig.transfer(EVENTS, &[])));
    assert_eq!(
        events,
        [
            [1, 0, 116, 0, 1, 0, 0, 0],
            [0; 8],
            [1, 0, 116, 0, 0, 0, 0, 0],
            [0; 8]
        ]
    );
}

/// EDK2 starts only the control queues at first, and waits until every port has a name.
#[test]
fn the_port_is_named_at_once_and_stays_closed_until_the_guest_opens_it() {
    let mut rig = Rig::new(PORT_SLOT);
    assert_eq!(
        [DEVICE_ID, CONFIG + 4].map(|it| rig.read(it, Width::Word)),
        [3, 2]
    );
    rig.bring_up(CONTROL_TRANSMIT + 1);
    assert_eq!(
        rig.control([0, 0, 0, 0, 0, 0, 1, 0]),
        [1, 0, 0, 0, 1, 0, 1, 0]
    );
    let named = rig.control([1, 0, 0, 0, 3, 0, 1, 0]);
    assert_eq!(
        named,
        [&[1, 0, 0, 0, 7, 0, 1, 0][..], b"org.qemu.guest_agent.0"].concat()
    );
    assert_eq!(rig.transfer(CONTROL_RECEIVE, &[]), None);
    assert_eq!(rig.ask(Request::Interfaces), Status::Absent);
    assert_eq!(rig.control(PORT_OPEN), PORT_OPEN);
    assert_eq!(rig.ask(Request::Interfaces), Status::Pending);
    rig.scene.guest.reset_devices();
    assert_eq!(rig.ask(Request::Interfaces), Status::Absent);
}

#[test]
fn a_thaw_is_still_owed_after_a_migration_and_a_reset_of_the_device() {
    let (mut rig, mut agent) = (Rig::new(PORT_SLOT), FakeAgent::default());
    rig.bring_up(QUEUES);
    rig.control(PORT_OPEN);
    rig.ask(Request::Freeze(1));
    rig.serve(&mut agent);
    assert!(agent.is_frozen && rig.ask(Request::Freeze(1)) == Status::Done);

    rig.migrate();
    rig.queues[TRANSMIT].make_available(&rig.scene.guest.memory, 99);
    rig.write(NOTIFY, Width::Word, TRANSMIT as u64);
    assert_eq!(rig.read(STATUS, Width::Word), 0x4f, "it needs a reset");
    rig.bring_up(QUEUES);
    rig.control(PORT_OPEN);
    rig.serve(&mut agent);
    assert!(!agent.is_frozen);
}
