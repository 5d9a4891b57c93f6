use std::cell::Cell;

use cluster_proto::manifest::{self, Image};
use cluster_proto::package::ImageView;
use disk_layout::slots::BOOT_TYPE;

use super::*;
use crate::testing::{FakeDisk, advance_us};

pub const DIGEST: Digest = [1; 32];
/// The loader's partition and the two boot partitions.
const PARTITIONS: [u64; 3] = [100, 200, 300];
const PARTITION_SECTORS: u64 = 100;
pub const CHOICE_SECTOR: u64 = PARTITIONS[0] + 1;
/// Two chunks and a part of a third.
const IMAGE_SECTORS: u64 = 70;

#[derive(Default)]
struct Firmware {
    is_trial_requested: Cell<bool>,
    has_restarted: Cell<bool>,
}

impl BootControl for Firmware {
    fn request_trial_boot(&self) -> bool {
        self.is_trial_requested.set(true);
        true
    }

    fn restart(&self) {
        self.has_restarted.set(true);
    }
}

fn contents(sectors: u64) -> Vec<u8> {
    (1..=251)
        .cycle()
        .take((sectors * SECTOR_BYTES) as usize)
        .collect()
}

pub fn sealed(sectors: u64) -> Option<SealedImage> {
    let (key, bytes) = (FrameKey::new([7; 32], "home"), contents(sectors).leak());
    let seal = Seal {
        cluster: key.cluster,
        nonce: [9; 24],
    };
    seal.apply_cipher(&key, 0, bytes);
    let image = Image {
        digest: manifest::Digest(DIGEST),
        length: bytes.len() as u32,
        crc32c: 0,
    };
    Some(SealedImage::new(
        ImageView { image, bytes }.into(),
        key,
        seal,
    ))
}

/// An SD card with two boot partitions.
pub fn boot_card(choice: BootChoice) -> FakeDisk {
    let (card, mut mbr, mut fat) = (FakeDisk::default(), [0; 512], [0; 512]);
    for (entry, first) in mbr[446..].chunks_mut(16).zip(PARTITIONS) {
        entry[4] = BOOT_TYPE;
        entry[8..].copy_from_slice(&(first | PARTITION_SECTORS << 32).to_le_bytes());
    }
    mbr[510..].copy_from_slice(&[0x55, 0xaa]);
    // One sector per cluster.
    fat[13] = 1;
    card.write(0, &mbr);
    card.write(PARTITIONS[0], &fat);
    card.write(CHOICE_SECTOR, &choice.sector());
    card
}

struct Board {
    card: FakeDisk,
    disk: &'static BoardDisk<FakeDisk>,
    upgrade: Upgrade<FakeDisk, Firmware>,
}

impl Board {
    fn boot(choice: BootChoice, running: usize) -> Self {
        Self::boot_from(boot_card(choice), running)
    }

    fn boot_from(card: FakeDisk, running: usize) -> Self {
        let (disk, upgrade) = (card.boot(), Upgrade::new(Firmware::default()));
        upgrade.initialise(disk, card.boot_source(running));
        Self {
            card,
            disk,
            upgrade,
        }
    }

    fn run(&self, step: CardStep) -> CardState {
        let mut state = self.upgrade.step(step, &DIGEST, || sealed(IMAGE_SECTORS));
        while state.busy {
            state = self.advance();
        }
        state
    }

    fn advance(&self) -> CardState {
        self.upgrade.poll();
        self.disk
            .poll(|_, run| self.upgrade.complete(run[0].result))
            .unwrap();
        self.upgrade.step(CardStep::Look, &DIGEST, || None)
    }

    fn is_bootable(&self, slot: usize) -> bool {
        self.card.read(PARTITIONS[1 + slot], 1) != [0; 512]
    }

    fn choice(&self) -> BootChoice {
        BootChoice::read(&self.card.read(CHOICE_SECTOR, 1).try_into().unwrap()).unwrap()
    }

    fn has_restarted(&self) -> bool {
        self.upgrade.boot.has_restarted.get()
    }
}

#[test]
fn an_image_goes_to_the_spare_partition_and_is_tried() {
    for running in [0, 1] {
        let board = Board::boot(BootChoice::Usual(running), running);
        assert_eq!(
            u64::from(board.run(CardStep::Write).checked),
            IMAGE_SECTORS * SECTOR_BYTES
        );
        assert_eq!(
            board.card.read(PARTITIONS[2 - running], IMAGE_SECTORS),
            contents(IMAGE_SECTORS)
        );
        assert!(
            board
                .card
                .read(PARTITIONS[1 + running], PARTITION_SECTORS)
                .iter()
                .all(|byte| *byte == 0)
        );
        board.run(CardStep::Try);
        // A restart takes the power from a USB disk.
        board.card.cut_power();
        assert!(board.is_bootable(1 - running));
        assert_eq!(board.choice(), BootChoice::Trial(running));
        assert!(board.upgrade.boot.is_trial_requested.get() && board.has_restarted());
    }
}

#[test]
fn an_image_that_does_not_fit_or_verify_is_never_tried() {
    let board = Board::boot(BootChoice::Usual(0), 0);
    let too_large = board
        .upgrade
        .step(CardStep::Write, &DIGEST, || sealed(PARTITION_SECTORS + 1));
    assert_eq!((too_large.trouble, too_large.busy), (Trouble::Unfit, false));
    board.card.state().drops_writes = true;
    assert_eq!(board.run(CardStep::Write).trouble, Trouble::Disk);
    assert_eq!(board.run(CardStep::Try).trouble, Trouble::NotHere);
    assert!(!board.has_restarted());
}

#[test]
fn a_trial_protects_the_old_image_and_times_out() {
    let board = Board::boot(BootChoice::Trial(0), 1);
    assert_eq!(board.run(CardStep::Write).trouble, Trouble::OnTrial);
    board.upgrade.poll();
    assert!(!board.has_restarted());
    advance_us(TRIAL_US);
    board.upgrade.poll();
    assert!(board.has_restarted());
}

#[test]
fn a_kept_image_becomes_the_usual_one() {
    let board = Board::boot(BootChoice::Trial(0), 1);
    assert!(!board.run(CardStep::Keep).on_trial);
    assert_eq!(board.upgrade.next_due(), Ticks::NEVER);
    advance_us(TRIAL_US);
    board.upgrade.poll();
    assert_eq!(
        (board.choice(), board.has_restarted()),
        (BootChoice::Usual(1), false)
    );
}

#[test]
fn a_failed_trial_is_removed_from_the_loaders_file() {
    let board = Board::boot(BootChoice::Trial(0), 0);
    assert!(!board.run(CardStep::Look).on_trial);
    assert_eq!(board.choice(), BootChoice::Usual(0));
}

/// A card with a file system in each of these boot partitions.
fn used_card(choice: BootChoice, slots: &[usize]) -> FakeDisk {
    let card = boot_card(choice);
    for slot in slots {
        card.write(PARTITIONS[1 + slot], &[0xeb; 512]);
    }
    card
}

#[test]
fn a_package_is_confirmed_only_when_the_other_partition_is_erased() {
    let cases = [
        (BootChoice::Usual(1), CardStep::Look),
        (BootChoice::Trial(1), CardStep::Look),
        (BootChoice::Trial(0), CardStep::Keep),
    ];
    for (choice, step) in cases {
        let board = Board::boot_from(used_card(choice, &[0, 1]), 1);
        assert!(!board.upgrade.is_confirmed());
        board.run(step);
        assert!(board.upgrade.is_confirmed());
        assert_eq!((board.is_bootable(0), board.is_bootable(1)), (false, true));
        board.run(CardStep::Write);
        assert!(!board.upgrade.is_confirmed());
        board.run(CardStep::GoBack);
        assert!(board.upgrade.is_confirmed() && !board.is_bootable(0));
    }
}

#[test]
fn an_installed_package_replaces_the_old_one_without_a_restart() {
    let board = Board::boot_from(used_card(BootChoice::Usual(0), &[0]), 0);
    assert_eq!(board.run(CardStep::Install).trouble, Trouble::NotHere);
    for installed in [1, 0] {
        board.run(CardStep::Write);
        for _repeated in 0..2 {
            assert_eq!(board.run(CardStep::Install).trouble, Trouble::None);
        }
        assert_eq!(board.choice(), BootChoice::Usual(installed));
        assert!(board.is_bootable(installed) && !board.is_bootable(1 - installed));
        assert!(board.upgrade.is_confirmed() && !board.has_restarted());
    }
}

#[test]
fn a_card_boots_after_a_power_cut_at_any_step_of_an_installation() {
    for steps in 0.. {
        let board = Board::boot_from(used_card(BootChoice::Usual(0), &[0]), 0);
        board.run(CardStep::Write);
        let mut state = board.upgrade.step(CardStep::Install, &DIGEST, || None);
        for _ in 0..steps {
            state = board.advance();
        }
        board.card.cut_power();
        let BootChoice::Usual(chosen) = board.choice() else {
            panic!("an installation has no trial");
        };
        assert!(board.is_bootable(chosen), "after {steps} steps");
        if chosen == 1 {
            let written = board.card.read(PARTITIONS[2], IMAGE_SECTORS);
            assert_eq!(written, contents(IMAGE_SECTORS));
        }
        if !state.busy {
            assert_eq!(chosen, 1);
            break;
        }
    }
}

#[test]
fn a_partition_that_a_failed_installation_may_have_chosen_is_not_overwritten_while_chosen() {
    let board = Board::boot_from(used_card(BootChoice::Usual(0), &[0]), 0);
    board.run(CardStep::Write);
    board.upgrade.step(CardStep::Install, &DIGEST, || None);
    board.advance();
    board.card.state().failures = 1;
    assert_eq!(board.advance().trouble, Trouble::Disk);
    // The request has failed, and its sector has reached the card nevertheless.
    board
        .card
        .write(CHOICE_SECTOR, &BootChoice::Usual(1).sector());
    assert_eq!(board.run(CardStep::Write).trouble, Trouble::None);
    board.card.cut_power();
    assert_eq!(board.choice(), BootChoice::Usual(0));
}

#[test]
fn a_disk_that_is_lost_at_any_step_of_an_installation_has_one_package_when_it_is_back() {
    for steps in 0.. {
        let board = Board::boot_from(used_card(BootChoice::Usual(0), &[0]), 0);
        board.run(CardStep::Write);
        let mut state = board.upgrade.step(CardStep::Install, &DIGEST, || None);
        for _ in 0..steps {
            state = board.advance();
        }
        board.card.cut_power();
        board.disk.lose(&"it was unplugged");
        board.upgrade.complete(Err(platform::disk::Failure::Medium));
        board.disk.note_verified();
        assert_eq!(board.run(CardStep::Look).checked, 0);
        assert!(board.upgrade.is_confirmed(), "after {steps} steps");
        board.card.cut_power();
        let chosen = board.choice().usual();
        assert!(
            board.is_bootable(chosen) && !board.is_bootable(1 - chosen),
            "after {steps} steps"
        );
        if !state.busy {
            break;
        }
    }
}
