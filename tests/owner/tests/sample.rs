//! A fixed sample of histories.

use std::process::Command;

/// Seeds whose histories keep every rule. Choose new ones after a change to the kinds of step or their weights.
///
/// 3 begins with a converted cluster. In 14 a guest is saved after a key rotation, while a board is off. In the next
/// four, a guest names a kept volume that is on other boards than its own, has lost a copy, has an old copy beside a
/// new one, or has old copies while its current one is away. In 7,120 a local volume gains copies beside a former one.
/// In the next two, a running guest gains a volume that another one has replicated, and one whose complete copy is on
/// an old card. In the next six, a local volume grows while further copies are pending, a guest gets a third copy just
/// after its first start, a board leaves whose kept volume has its other copy on an old card, an old card has a foreign
/// namesake of one of a container's volumes, and a power cut loses an image that `apply` has just uploaded, with one
/// board and with three. In the next four, a power cut interrupts a rename, a guest loses a disk at a late restart, a
/// stopped guest's volume is still being created, and a guest migrates during a check of its volumes. In the next
/// four, the configuration is pulled from a board that has just restarted, a dead board leaves with a kept volume, a
/// clone's original gets a pending copy, and a foreign namesake blocks a volume that its guest is about to give up. In
/// the last one, the pulled configuration names a group that was never applied.
const SEEDS: [u32; 28] = [
    3,
    5,
    6,
    9,
    14,
    18,
    1_005,
    1_014,
    5_008,
    5_079,
    7_120,
    422_589_808,
    943_350_251,
    493_706_821,
    793_795_132,
    793_795_307,
    336_961_412,
    39_563_765,
    166_678_637,
    166_678_716,
    166_678_789,
    269_360_498,
    269_360_542,
    986_683_695,
    43_948_467,
    713_292_686,
    138_957_123,
    875_156_909,
];

#[test]
fn fixed_histories_break_no_rule() {
    let logs = concat!(env!("CARGO_TARGET_TMPDIR"), "/owner");
    for seed in SEEDS {
        let mut simulator = Command::new(env!("CARGO_BIN_EXE_owner"));
        let output = simulator
            .args(["--logs", logs, "--seed", &seed.to_string()])
            .output()
            .unwrap();
        let printed =
            String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
        assert!(
            output.status.success() && printed.contains("(40 steps"),
            "{printed}"
        );
    }
}
