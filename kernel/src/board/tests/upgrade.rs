//! A board that boots a new image on trial.

use disk_layout::slots::{BootChoice, SLOTS};
use platform::tree::Loader;

use super::hardware::TestBoard;
use crate::testing::advance_us;
use crate::upgrade::tests::boot_card;

#[test]
fn a_trial_image_that_cannot_join_its_cluster_times_out() {
    let mut board = TestBoard::boot(0, b"no package", Some(boot_card(BootChoice::Trial(0))));
    let loader = Loader {
        partition: SLOTS[1].into(),
        can_try: true,
    };
    board
        .parts
        .upgrade
        .initialise(board.parts.disk.get().unwrap(), loader);
    let deadline = board.parts.upgrade.next_due();
    advance_us(359_900_000);
    board.step();
    assert_eq!(board.core.next_due(), deadline);
    assert_eq!(board.logged("the upgrade restarts the board"), 0);
    advance_us(100_000);
    board.step();
    assert!(board.logged("the upgrade restarts the board") > 0);
}
