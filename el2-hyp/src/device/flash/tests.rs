use core::task::Poll;
use std::vec::Vec;

use super::testing::Rig;
use super::{ERASE_BLOCK_BYTES, FlashState, Unreadable};
use crate::exit::Width;
use crate::machine::VARIABLES_BYTES;
use crate::record::Decoder;

const BLOCK: u32 = ERASE_BLOCK_BYTES as u32;
const END: u32 = VARIABLES_BYTES as u32;
const READY: u32 = 0x0080_0080;
const FAILED: u32 = 0x00b0_00b0;
/// Offsets and values: an erase, a buffer that crosses a page boundary, a single word, and back to read mode.
const STORES: [(u32, u32); 11] = [
    (BLOCK, 0x0020_0020),
    (BLOCK + 8, 0x00d0_00d0),
    (0, 0x0070_0070),
    (BLOCK + 4092, 0x00e8_00e8),
    (BLOCK + 4092, 0x0001_0001),
    (BLOCK + 4092, 0x0403_02ff),
    (BLOCK + 4096, 0x0807_06d0),
    (0, 0x00d0_00d0),
    (END - 4, 0x0040_0040),
    (END - 4, 0),
    (0, 0x00ff_00ff),
];

/// The contents after that many of the [`STORES`].
fn image_after(stores: usize) -> Vec<u8> {
    let mut image = vec![7; END as usize];
    let mut put = |since, at: u32, bytes: &[u8]| {
        if stores >= since {
            image[at as usize..][..bytes.len()].copy_from_slice(bytes);
        }
    };
    put(2, BLOCK, &vec![0xff; ERASE_BLOCK_BYTES]);
    put(8, BLOCK + 4092, &[0xff, 2, 3, 4, 0xd0, 6, 7, 8]);
    put(10, END - 4, &[0; 4]);
    image
}

fn rig() -> Rig {
    Rig::new(image_after(0))
}

fn settle(rig: &mut Rig) {
    while rig.poll().is_pending() {
        rig.complete(true);
    }
}

fn run(rig: &mut Rig, stores: &[(u32, u32)]) {
    for &(offset, value) in stores {
        settle(rig);
        rig.flash.write(offset, Width::Word, value);
    }
}

#[track_caller]
fn expect(rig: &mut Rig, stores: usize) {
    settle(rig);
    assert!(rig.contents() == image_after(stores) && rig.durable == rig.contents());
}

/// Makes one submission, completion or store. `done` counts the stores.
fn step(rig: &mut Rig, done: &mut usize) {
    if rig.flash.is_in_flight() {
        rig.complete(true);
    } else if rig.poll().is_ready() {
        run(rig, &STORES[*done..=*done]);
        *done += 1;
    }
}

/// The stores, and four transfers of two requests each.
const STEPS: usize = STORES.len() + 4 * 4;

#[test]
fn each_command_is_durable_before_the_next_access() {
    let mut rig = rig();
    for done in 0..STORES.len() {
        assert!(!rig.flash.is_readable());
        expect(&mut rig, done);
        assert_eq!(rig.flash.read(0), READY);
        run(&mut rig, &STORES[done..=done]);
    }
    assert!(rig.flash.is_readable());
}

#[test]
fn a_standby_can_take_over_at_every_step() {
    for steps in 0..=STEPS {
        let (mut owner, mut standby, mut done) = (rig(), rig(), 0);
        for _ in 0..steps {
            step(&mut owner, &mut done);
            owner.checkpoint(&mut standby);
        }
        assert_eq!(done == STORES.len(), steps == STEPS);
        run(&mut standby, &STORES[done..]);
        expect(&mut standby, STORES.len());
    }
}

#[test]
fn a_reset_or_power_cut_at_any_step_loses_at_most_the_unanswered_command() {
    for steps in 0..=STEPS {
        let (mut reset, mut done) = (rig(), 0);
        (0..steps).for_each(|_| step(&mut reset, &mut done));
        let rebooted = Rig::new(reset.durable.clone());
        reset.complete(true);
        reset.flash.reset();
        for mut rig in [reset, rebooted] {
            settle(&mut rig);
            assert!(rig.flash.is_readable() && rig.durable == rig.contents());
            assert!(
                [done.saturating_sub(1), done]
                    .map(image_after)
                    .contains(&rig.durable)
            );
        }
    }
}

#[test]
fn a_checkpoint_carries_only_what_has_changed() {
    let (mut owner, mut standby) = (rig(), rig());
    settle(&mut owner);
    owner.checkpoint(&mut standby);
    for (stores, bytes) in [
        (0..0, 0),
        (0..2, 4 * 7),
        (0..2, 0),
        (2..8, 2 * 4101),
        (2..8, 0),
    ] {
        run(&mut owner, &STORES[stores]);
        assert_eq!(owner.checkpoint(&mut standby), bytes);
    }
}

#[test]
fn an_unreadable_volume_is_never_shown() {
    let mut rig = rig();
    assert!(rig.poll().is_pending());
    rig.complete(false);
    assert_eq!(rig.poll(), Poll::Ready(Err(Unreadable)));
    assert!(!rig.flash.is_readable() && rig.poll().is_pending());
}

#[test]
fn after_a_failed_write_all_changes_fail_until_a_reset() {
    let mut rig = rig();
    run(&mut rig, &STORES[..2]);
    assert!(rig.poll().is_pending());
    rig.complete(false);
    settle(&mut rig);
    assert_eq!(rig.flash.read(0), FAILED);
    run(&mut rig, &[(0, 0x50), (0, 0x40), (0, 0)]);
    settle(&mut rig);
    assert_eq!(rig.flash.read(0), FAILED);
    rig.flash.reset();
    expect(&mut rig, 0);
    run(&mut rig, &STORES);
    expect(&mut rig, STORES.len());
}

#[test]
fn a_disk_without_room_is_waited_for() {
    let mut rig = rig();
    rig.set_full(true);
    assert!(rig.poll().is_pending() && !rig.flash.is_in_flight());
    rig.set_full(false);
    expect(&mut rig, 0);
}

#[test]
fn malformed_commands_fail_and_change_nothing() {
    let mut rig = rig();
    for stores in [
        &[(0, 0x20), (0, 0xff)][..],
        &[(0, 0x20), (END, 0xd0)],
        &[(0, 0x40), (END, 0)],
        &[(0, 0x40), (2, 0)],
        &[(0, 0xe8), (0, 32)],
        &[(0, 0xe8), (0, 1), (0, 0), (8, 0)],
        &[(0, 0xe8), (0, 1), (END - 4, 0), (END, 0)],
        &[(0, 0xe8), (0, 0), (0, 0), (0, 0x70)],
    ] {
        run(&mut rig, stores);
        expect(&mut rig, 0);
        assert_eq!(rig.flash.read(0), FAILED, "{stores:x?}");
        run(&mut rig, &[(0, 0x50), (0, 0x70)]);
        assert_eq!(rig.flash.read(0), READY);
    }
}

#[test]
fn it_describes_its_geometry_and_has_no_locks() {
    let mut rig = rig();
    settle(&mut rig);
    rig.flash.write(0x55 * 4, Width::Half, 0x98);
    assert!(rig.flash.is_readable());
    run(&mut rig, &[(0x55 * 4, 0x98)]);
    let byte = |at: u32| rig.flash.read(4 * at) >> 16;
    assert_eq!(
        [0x10, 0x11, 0x12, byte(0x15)].map(|at| byte(at) as u8),
        *b"QRYP"
    );
    assert_eq!(
        (byte(0x2d) + 1, 2 * (byte(0x30) << 16), 2 << byte(0x2a)),
        (END / BLOCK, BLOCK, 128)
    );
    run(&mut rig, &[(BLOCK, 0x60), (BLOCK, 0x01), (BLOCK + 8, 0x90)]);
    assert_eq!(rig.flash.read(BLOCK + 8), 0);
}

#[test]
fn a_record_cannot_point_beyond_the_bank() {
    for bytes in [
        &[9, 0, 0, 0][..],
        &[1, 0, 2, 0, 193, 0],
        &[1, 0, 2, 5, 5, 0],
        &[8, 0, 0, 0, 3, 0, 1, 1, 9, 9, 9, 9, 0, 0],
    ] {
        assert!(
            FlashState::from_record(&mut Decoder::new(bytes)).is_err(),
            "{bytes:?}"
        );
    }
}
