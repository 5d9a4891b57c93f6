use super::*;
use crate::machine::FakeMachine;
use crate::rules::dma::{Buffer, Handover};

const EL2: Place = Place::image(4);
const GUEST: Place = Place::guest(8);
/// Where the guest's first GiB lies, and a line of its flash and of its other memory.
const PHYSICAL: u64 = 0x8000_0000;
const FLASH: u64 = 0x1000;
const RAM: u64 = 0x1000_0000;

/// A core at EL2 with its caches on, and a guest's stage 2.
struct Scene {
    checker: Checker,
    machine: FakeMachine,
}

impl Scene {
    fn new() -> Self {
        let mut scene = Self {
            checker: Checker::default(),
            machine: FakeMachine::default(),
        };
        scene
            .machine
            .registers
            .insert(Register::Stage2Table, 0x1000);
        scene.machine.words.insert(0x1000, PHYSICAL | 1);
        scene.run(EL2, "msr-sctlr_el2", CACHED);
        scene
    }

    fn run(&mut self, place: Place, names: &str, operand: u64) -> &mut Self {
        self.machine.registers.insert(Register::X(0), operand);
        for name in names.split(' ') {
            self.checker
                .execute(0, Instruction::named(name).unwrap(), place, &self.machine);
        }
        self
    }

    fn access(&mut self, place: Place, ipa: u64, is_store: bool) -> &mut Self {
        let physical = PHYSICAL + ipa;
        let access = Access {
            place,
            address: ipa,
            physical,
            bytes: 8,
            is_store,
        };
        self.checker.access(0, &access, || 0, &self.machine);
        self
    }

    /// Has a device write to the line at [`RAM`].
    fn transfer(&mut self) -> &mut Self {
        let buffer = Buffer {
            range: PHYSICAL + RAM..PHYSICAL + RAM + LINE_BYTES,
            device_writes: true,
        };
        let Checker {
            dma, cache, report, ..
        } = &mut self.checker;
        dma.hand_over(Handover::ToDevice(buffer.clone()), EL2, cache, report);
        dma.hand_over(Handover::ToDriver(buffer), EL2, cache, report);
        self
    }

    fn violations(&self) -> usize {
        self.checker.report().faults().len()
    }
}

#[test]
fn zeroed_memory_must_reach_the_point_of_coherency_before_a_guest_reads_it_uncached() {
    let violations = |names| {
        Scene::new()
            .run(EL2, names, PHYSICAL + RAM)
            .access(GUEST, RAM, false)
            .violations()
    };
    assert_eq!(violations("dc-zva dc-civac dsb-sy eret"), 0);
    for names in [
        "dc-zva eret",
        "dc-zva dc-cvau dsb-sy eret",
        "dc-zva dc-cvac dsb-ishst eret",
    ] {
        assert_eq!(violations(names), 1, "{names}");
    }
}

#[test]
fn a_guest_with_its_caches_on_bypasses_them_only_for_flash() {
    for (ipa, violations) in [(RAM, 0), (FLASH, 1)] {
        let mut scene = Scene::new();
        scene
            .access(EL2, ipa, true)
            .run(EL2, "eret", 0)
            .run(GUEST, "msr-sctlr_el1", CACHED);
        assert_eq!(scene.access(GUEST, ipa, false).violations(), violations);
    }
}

#[test]
fn el2_with_its_caches_off_is_checked_like_a_guest() {
    let mut scene = Scene::new();
    scene.access(EL2, RAM, true).run(EL2, "msr-sctlr_el2", 0);
    assert_eq!(scene.access(EL2, RAM, false).violations(), 1);
}

#[test]
fn a_guest_may_do_the_maintenance_for_code_that_el2_wrote() {
    for (maintained, violations) in [(RAM, 0), (RAM + 0x1000, 1)] {
        let mut scene = Scene::new();
        scene.access(EL2, RAM, true).run(EL2, "eret", 0);
        scene.run(GUEST, "dc-cvac ic-ivau", maintained);
        scene
            .checker
            .fetch_guest_line(Line::of(PHYSICAL + RAM), GUEST, CACHED);
        assert_eq!(scene.violations(), violations);
    }
}

#[test]
fn zeroing_a_live_stage_2_table_needs_an_invalidation() {
    let mut scene = Scene::new();
    scene.run(EL2, "eret dc-zva eret", 0x1000);
    let faults = scene.checker.report().faults();
    assert_eq!(faults, ["an entry is changed and not invalidated"]);
}

#[test]
fn aes_at_el2_is_reported_without_any_control() {
    let mut checker = Checker::default();
    checker.fetch_el2(0x4e28_4820, EL2, EL2);
    assert_eq!(checker.report().faults().len(), 1);
}

#[test]
fn a_control_hides_only_its_own_instruction() {
    let mut checker = Checker::new(Options::parse(["reports=out", "ignore=dc-civac"]).unwrap());
    let seen = [0xd50b_7e20, 0xd50b_7a20].map(|word| checker.fetch_el2(word, EL2, EL2).is_some());
    assert_eq!(seen, [false, true]);
}

#[test]
fn maintenance_for_a_device_needs_a_barrier_that_reaches_it() {
    for (barrier, violations) in [
        ("dsb-sy", 0),
        ("dsb-osh", 0),
        ("dsb-ish dsb-sy", 0),
        ("dsb-ish", 1),
        ("dsb-st", 1),
    ] {
        let mut scene = Scene::new();
        scene.run(EL2, "dc-zva dc-cvac", PHYSICAL + RAM);
        scene.run(EL2, barrier, 0).transfer();
        assert_eq!(scene.violations(), violations, "cleaning, {barrier}");

        let mut scene = Scene::new();
        scene.transfer().run(EL2, "dc-ivac", PHYSICAL + RAM);
        scene.run(EL2, barrier, 0).access(EL2, RAM, false);
        assert_eq!(scene.violations(), violations, "invalidating, {barrier}");
    }
}

#[test]
fn maintenance_for_code_needs_only_the_inner_shareable_domain() {
    for (place, names, violations) in [
        (EL2, "ic-ialluis dsb-ish", 0),
        (EL2, "ic-ialluis", 1),
        (EL2, "ic-iallu dsb-ish", 1),
        (GUEST, "ic-iallu", 0),
    ] {
        let mut scene = Scene::new();
        scene.run(EL2, "dc-zva dc-cvau dsb-ish", PHYSICAL + RAM);
        let checker = &mut scene.run(place, names, 0).checker;
        checker.fetch_guest_line(Line::of(PHYSICAL + RAM), GUEST, CACHED);
        assert_eq!(scene.violations(), violations, "{names}");
    }
}
