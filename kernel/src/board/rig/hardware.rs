//! A board with one model core, and a fake UART, NIC and disk.

use core::sync::atomic::Ordering;
use std::cell::Cell;

use cluster_proto::bulk::Chunk;
use cluster_proto::ids::{Epoch, GuestId};
use cluster_proto::service::health::BoardHealth;
use el2_hyp::arch::timer::VirtualTimer;
use el2_hyp::guest::Guest;
use el2_hyp::host::{Host as _, HostInterrupt};
use spin::Once;

use crate::agent::{BoardInfo, is_for_member};
use crate::board::work::Work;
use crate::board::{Board, Core, CoreState, NoProbe, Platform};
use crate::disk::BoardDisk;
use crate::guests::GuestSlot;
use crate::media::{BootDisk, BootSetup, Media};
use crate::net::{Addresses, Network};
use crate::testing::heap::Scope;
use crate::testing::machine::Machine;
use crate::testing::{
    FakeDisk, FakeNic, FakeUart, FakeUsb, TestHost, advance_us, package, program,
};
use crate::time::{self, AT_ONCE, Ticks};
use crate::upgrade::{BootControl, Upgrade};

/// The key that starts a console command.
const ESCAPE: u8 = 0x1d;

pub struct TestBoard {
    pub core: Core<ModelCore>,
    pub parts: &'static Board<ModelCore>,
    pub machine: &'static Machine,
    pub uart: FakeUart,
    pub nic: FakeNic,
    pub disk: Option<FakeDisk>,
    pub usb: FakeUsb,
    /// The core executes nothing, while frames for it pile up.
    pub is_hung: bool,
    work: Option<Work<ModelCore>>,
}

/// The interrupts that the self-test waits for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Interrupt {
    Kick,
    Timer,
    VirtualTimer,
}

fn leak<T>(value: T) -> &'static T {
    Box::leak(Box::new(value))
}

fn part<T: Default>() -> &'static T {
    Box::leak(Box::default())
}

impl TestBoard {
    /// Takes the same steps as the image's `kernel_main`.
    pub fn boot(number: u8, archive: &'static [u8], disk: Option<FakeDisk>) -> Self {
        Self::boot_with(number, archive, disk, FakeUsb::default())
    }

    /// The same with USB disks.
    pub fn boot_with(
        number: u8,
        archive: &'static [u8],
        disk: Option<FakeDisk>,
        usb: FakeUsb,
    ) -> Self {
        let machine = Machine::new(&format!("board {number}"));
        machine.select();
        let (hooks, media) = (FakeDisk::hooks(), part::<Media<FakeDisk>>());
        let parts = leak(Board::<ModelCore> {
            cores: part(),
            console: part(),
            log: machine.remote_log.get_or_init(part),
            led: part(),
            wall_clock: part(),
            guests: part(),
            network: part(),
            damage: hooks.damage,
            disk: leak(Once::new()),
            pool: part(),
            replication: part(),
            volumes: part(),
            journal: part(),
            upgrade: leak(Upgrade::new(NoLoader)),
            streams: part(),
            migrations: part(),
            protections: part(),
            tasks: part(),
            member: part(),
            standalone: part(),
        });
        machine
            .on_reschedule
            .get_or_init(|| Box::new(|| parts.cores[0].request_reschedule()));
        let core = Core::new(ModelCore {
            parts,
            media,
            started_at: time::now(),
            is_on: Cell::new(true),
            has_reset: Cell::new(false),
            idles_until: Cell::new(None),
            lost_interrupt: Cell::new(None),
        });
        let (uart, nic) = (
            FakeUart::default(),
            FakeNic::new(package::board_mac(number)),
        );
        let streams = Box::leak(Box::new([Chunk::EMPTY; _]));
        // The image has all of the above in its statics.
        let _heap = Scope::enter(machine.heap);
        parts.console.attach(uart.clone(), "");
        let package = parts.read_package(archive);
        let package_date = package.as_ref().map_or(0, |it| it.settings().date);
        parts.wall_clock.initialise(None, package_date);
        let addresses = Addresses {
            mac: None,
            ipv4: package.as_ref().and_then(|package| package.board().address),
            member: package.as_ref().is_some_and(is_for_member),
        };
        parts
            .network
            .call_once(|| Network::new(Some(nic.parts()), None, addresses, part()));
        let loader = disk.as_ref().and_then(|it| it.state().loader);
        let setup = BootSetup {
            card: disk.clone().map(Box::new),
            usb: Box::new(usb.clone()),
            boot: BootDisk::of(usb.state().bootargs, None),
            package: package.as_ref(),
            loader,
            hooks,
        };
        usb.reset();
        media.open(setup, parts.disk, parts.pool);
        parts.connect_disk();
        if let Some(disk) = media.boot_card().or(parts.disk.get()) {
            parts.upgrade.initialise(disk, media.boot_source());
        }
        parts.guests.initialise(TestHost::HARDWARE);
        match &package {
            Some(package) if addresses.member => parts.member.join(&core, package, streams),
            Some(package) => parts.standalone.start_package(&core, package),
            None => {}
        }
        parts.guests.run_queue().start();
        Self {
            core,
            parts,
            machine,
            uart,
            nic,
            disk,
            usb,
            is_hung: false,
            work: None,
        }
    }

    /// Runs one pass of the core loop, and returns when the next one is due.
    pub fn step(&mut self) -> Ticks {
        if self.is_hung {
            return Ticks::NEVER;
        }
        self.machine.select();
        let _heap = Scope::enter(self.machine.heap);
        // The fake disk completes a request whenever it is asked. A needless interrupt would hide a lost wake-up.
        let interrupts = |disk: &FakeDisk| disk.has_completions() || disk.has_unreported_absence();
        let is_card_raised = self.disk.as_ref().is_some_and(interrupts);
        if is_card_raised && !self.core.platform.media.interrupt_card() || self.usb.any(interrupts)
        {
            self.parts
                .disk
                .get()
                .into_iter()
                .for_each(BoardDisk::interrupt);
        }
        if self.core.platform.delivers(Interrupt::Timer) {
            self.parts.member.core_probe.note_timer(0);
        }
        self.core.run_once(&mut self.work);
        let is_busy = self.work.is_some() || self.core.has_work() || self.core.is_asked();
        if is_busy
            || self.usb.any(FakeDisk::has_completions)
            || self.disk.as_ref().is_some_and(FakeDisk::has_completions)
        {
            AT_ONCE
        } else {
            self.core.next_due()
        }
    }

    pub fn lose_interrupt(&self, interrupt: Interrupt) {
        self.core.platform.lost_interrupt.set(Some(interrupt));
    }

    pub fn is_on(&self) -> bool {
        self.core.platform.is_on.get()
    }

    /// Returns true if it has reset itself. Until the test boots it again, it counts as off.
    pub fn has_reset(&self) -> bool {
        self.core.platform.has_reset.get() && self.idles_until().is_none()
    }

    /// When a board that has gone idle would reboot. Until the test does that, it counts as off.
    pub fn idles_until(&self) -> Option<Ticks> {
        self.core.platform.idles_until.get()
    }

    /// Cuts the power.
    pub fn kill(&self) {
        self.core.platform.power_off();
        self.disk.iter().for_each(FakeDisk::cut_power);
        self.usb.cut_power();
    }

    pub fn type_keys(&self, keys: &[u8]) {
        self.uart.type_keys(keys);
        self.parts.cores[0].request_console();
    }

    /// Types the escape key, and then `keys`.
    pub fn command(&self, keys: &str) {
        self.type_keys(&[ESCAPE]);
        self.type_keys(keys.as_bytes());
    }

    /// How often the board has logged `text` since it booted.
    pub fn logged(&self, text: &str) -> usize {
        self.machine.log.borrow().matches(text).count()
    }

    /// Whether a guest of that name is running here, and is not frozen.
    pub fn runs(&self, name: &str) -> bool {
        let guests = self.parts.guests;
        let mut copies = guests
            .all()
            .filter(|slot| slot.guest.name == name)
            .map(|slot| slot.guest.id);
        self.is_on() && copies.any(|id| guests.is_running(id) && !guests.is_frozen(id))
    }

    /// The container guests whose vCPUs may run here now.
    pub fn running_containers(&self) -> Vec<((GuestId, Epoch), &'static GuestSlot)> {
        let guests = self.parts.guests;
        let containers = guests.all().filter(|it| it.source().guest.is_container());
        containers
            .filter(|it| self.is_on() && guests.is_active(it.guest.id) && !it.guest.is_stopping())
            .filter_map(|it| Some((self.parts.member.copy_in(it.guest.id)?, it)))
            .collect()
    }

    /// The image behind a guest's disk.
    pub fn disk_image(&self, slot: usize, serial: &str) -> Vec<u8> {
        let source = self.parts.guests.find(slot).unwrap().source();
        let disk = source
            .guest
            .disks
            .iter()
            .position(|it| it.serial.as_str() == serial);
        let image = source.disks[disk.unwrap()].as_ref().unwrap().bytes();
        let mut bytes = vec![0; image.len()];
        assert!(image.read(0, &mut bytes));
        bytes
    }

    pub fn free_frames(&self) -> usize {
        self.machine.select();
        crate::memory::free_frames()
    }
}

impl Drop for TestBoard {
    /// Unfinished work returns its memory to the selected machine.
    fn drop(&mut self) {
        self.machine.select();
    }
}

pub struct ModelCore {
    parts: &'static Board<Self>,
    media: &'static Media<FakeDisk>,
    started_at: Ticks,
    is_on: Cell<bool>,
    has_reset: Cell<bool>,
    idles_until: Cell<Option<Ticks>>,
    lost_interrupt: Cell<Option<Interrupt>>,
}

impl ModelCore {
    fn delivers(&self, interrupt: Interrupt) -> bool {
        self.state().is_under_test() && self.lost_interrupt.get() != Some(interrupt)
    }
}

/// Tests raise interrupts by calling the parts, and the core never sleeps.
impl Platform for ModelCore {
    type Uart = FakeUart;
    type Nic = FakeNic;
    type Disk = FakeDisk;
    type Boot = NoLoader;
    type Probe = NoProbe;

    fn board(&self) -> &'static Board<Self> {
        self.parts
    }
    fn core(&self) -> u8 {
        0
    }
    fn state(&self) -> &CoreState {
        &self.parts.cores[0]
    }
    fn interrupt(&self, _: impl Fn() + Copy) -> HostInterrupt {
        match self.delivers(Interrupt::VirtualTimer) && VirtualTimer::current().due() == Some(0) {
            true => HostInterrupt::VirtualTimer,
            false => HostInterrupt::Other,
        }
    }
    fn end_console_interrupt(&self) {}
    fn activate(&self, _: u32) {}
    fn deactivate(&self, _: u32) {}
    fn kick(&self, core: u8) {
        if self.delivers(Interrupt::Kick) {
            self.parts.member.core_probe.note_kick(core);
        }
    }
    fn wait_for_interrupt(&self) {
        let is_asked = self.state().needs_reschedule.load(Ordering::Relaxed);
        assert!(!is_asked, "the core sleeps through a reschedule request");
    }

    fn track_timer_of(&self, _: Option<&Guest>) {}

    /// The core loop asks after each step of work. Charging a little time here makes its slices end.
    fn next_due(&self) -> Ticks {
        advance_us(2);
        Ticks::NEVER
    }

    fn poll(&self) {}
    fn media(&self) -> Option<&'static Media<FakeDisk>> {
        Some(self.media)
    }
    fn idle_until(&self, until: Ticks) {
        self.idles_until.set(Some(until));
    }
    fn power_off(&self) {
        self.is_on.set(false);
    }
    fn reboot(&self) {
        self.has_reset.set(true);
        self.power_off();
    }
    fn log_status(&self, log_parts: impl FnOnce()) {
        log_parts();
    }
}

impl BoardInfo for ModelCore {
    fn image_id(&self) -> u64 {
        1
    }
    fn started_at(&self) -> Ticks {
        self.started_at
    }
    fn has_entropy(&self) -> bool {
        true
    }
    fn health(&self) -> Option<BoardHealth> {
        None
    }
    fn test_guest(&self) -> &'static [u8] {
        program::SELF_TEST
    }
    fn instructions(&self) -> Option<u32> {
        None
    }
}

pub struct NoLoader;

impl BootControl for NoLoader {
    fn request_trial_boot(&self) -> bool {
        false
    }
    fn restart(&self) {
        crate::info!("the upgrade restarts the board");
    }
}
