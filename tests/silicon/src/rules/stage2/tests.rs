use super::*;
use crate::machine::FakeMachine;

const VTTBR: u64 = 5 << 48 | 0x1000;
const PLACE: Place = Place::image(4);
const WRITABLE: u64 = 1 << 7;
/// The second level's entries for IPA 0 and for the next 2 MiB, and what they hold at first.
const BLOCK_ENTRY: u64 = 0x2000;
const TABLE_ENTRY: u64 = 0x2008;
const BLOCK: u64 = 0x4000_0000 | ALLOWS | VALID;
const PAGES: u64 = 0x3000 | TABLE | VALID;
/// The whole invalidation of one entry, in the letters of [`Scene::run`].
const BY_ADDRESS: &str = "sabcb";

/// A guest that has run on core 0, which is back at EL2.
#[derive(Default)]
struct Scene {
    rule: Stage2Rule,
    machine: FakeMachine,
    report: Report,
}

impl Scene {
    fn new() -> Self {
        let mut scene = Self::default();
        let page = (0x3008, 0x5000_0000 | ALLOWS | TABLE | VALID);
        let words = [
            (0x1000, 0x2003),
            (BLOCK_ENTRY, BLOCK),
            (TABLE_ENTRY, PAGES),
            page,
        ];
        scene.machine.words.extend(words);
        scene.enter(0, VTTBR).rule.leave(0);
        scene
    }

    fn enter(&mut self, core: Core, vttbr: u64) -> &mut Self {
        self.rule
            .enter(core, vttbr, PLACE, &self.machine, &mut self.report);
        self
    }

    fn store(&mut self, address: u64, value: u64) -> &mut Self {
        self.machine.words.insert(address, value);
        self.rule.write(
            0,
            address..address + 8,
            PLACE,
            &self.machine,
            &mut self.report,
        );
        self
    }

    /// Runs a store barrier, a full barrier, or an invalidation by address, of combined entries or of the guest.
    fn run(&mut self, steps: &str, vttbr: u64, ipa: u64) -> &mut Self {
        for step in steps.chars() {
            match step {
                's' => self.rule.publish(0),
                'b' => self.rule.complete(0),
                'a' => self
                    .rule
                    .invalidate(0, vttbr, Invalidation::Address, ipa >> 12),
                'c' => self.rule.invalidate(0, vttbr, Invalidation::Combined, 0),
                _ => self.rule.invalidate(0, vttbr, Invalidation::Guest, 0),
            }
        }
        self
    }

    fn is_sound(&mut self) -> bool {
        self.enter(0, VTTBR).report.faults().is_empty()
    }
}

#[test]
fn break_before_make_needs_every_step_in_order() {
    let is_sound = |steps| {
        let mut scene = Scene::new();
        scene.store(BLOCK_ENTRY, 0).run(steps, VTTBR, 0);
        scene.store(BLOCK_ENTRY, 0x4003).is_sound()
    };
    assert!(is_sound(BY_ADDRESS) && is_sound("sgb"));
    for steps in [
        "", "abcb", "sbcb", "sacb", "sab", "sabc", "scbab", "gb", "sg",
    ] {
        assert!(!is_sound(steps), "{steps}");
    }
}

#[test]
fn an_invalidation_of_another_address_or_guest_does_not_count() {
    for (vttbr, ipa) in [(VTTBR, 0x20_0000), (VTTBR + (1 << 48), 0)] {
        assert!(
            !Scene::new()
                .store(BLOCK_ENTRY, 0)
                .run(BY_ADDRESS, vttbr, ipa)
                .is_sound()
        );
    }
}

#[test]
fn a_valid_entry_is_not_replaced_even_with_an_invalidation() {
    for new in [BLOCK + 0x20_0000, BLOCK | 15 << 2, 0x4003] {
        assert!(
            !Scene::new()
                .store(BLOCK_ENTRY, new)
                .run("sgb", VTTBR, 0)
                .is_sound()
        );
    }
}

#[test]
fn a_permission_is_taken_with_an_invalidation_and_given_without() {
    assert!(
        !Scene::new()
            .store(BLOCK_ENTRY, BLOCK & !WRITABLE)
            .is_sound()
    );
    assert!(!Scene::new().store(BLOCK_ENTRY, BLOCK | 1 << 54).is_sound());
    let mut scene = Scene::new();
    scene
        .store(BLOCK_ENTRY, BLOCK & !WRITABLE)
        .run(BY_ADDRESS, VTTBR, 0);
    assert!(scene.store(BLOCK_ENTRY, BLOCK).is_sound());
}

#[test]
fn a_table_of_pages_is_not_invalidated_by_one_address() {
    let is_sound = |steps| {
        Scene::new()
            .store(TABLE_ENTRY, 0)
            .run(steps, VTTBR, 0x20_0000)
            .is_sound()
    };
    assert!(is_sound("sgb") && !is_sound(BY_ADDRESS));
}

#[test]
fn a_table_is_watched_from_when_it_is_linked() {
    let mut scene = Scene::new();
    scene.store(0x4000, 0x6003).store(0x2010, 0x4003);
    assert!(!scene.store(0x4000, 0x7003).is_sound());
}

#[test]
fn tables_and_vmid_are_free_only_after_an_invalidation_with_no_core_in_the_guest() {
    assert!(
        Scene::new()
            .run("gb", VTTBR, 0)
            .store(BLOCK_ENTRY, 0xfff)
            .is_sound()
    );
    assert!(
        !Scene::new()
            .enter(1, VTTBR)
            .run("gb", VTTBR, 0)
            .store(BLOCK_ENTRY, 0xfff)
            .is_sound()
    );
    let reuse = |steps| {
        Scene::new()
            .run(steps, VTTBR, 0)
            .enter(0, VTTBR + 0x8000)
            .report
            .faults()
            .len()
    };
    assert_eq!([reuse("gb"), reuse("")], [0, 1]);
}

#[test]
fn addresses_are_translated_by_the_copy() {
    let mut scene = Scene::new();
    let found = [0x1234, 0x20_1234, 0x20_2000, 1 << 39]
        .map(|ipa| scene.enter(0, VTTBR).rule.translate(0, ipa));
    assert_eq!(found, [Some(0x4000_1234), Some(0x5000_0234), None, None]);
}

#[test]
fn an_unlinked_table_is_not_written_until_its_invalidation_is_complete() {
    // The root's entry unlinks the table of pages together with the one above it.
    for entry in [TABLE_ENTRY, 0x1000] {
        for (steps, is_sound) in [("sgb", true), ("", false), ("sg", false), ("b", false)] {
            let mut scene = Scene::new();
            scene.store(entry, 0).run(steps, VTTBR, 0);
            scene.store(0x3010, 0x6003).run("sgb", VTTBR, 0);
            assert_eq!(scene.is_sound(), is_sound, "{entry:#x}, {steps}");
        }
    }
}
