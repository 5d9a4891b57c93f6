//! A fixed sample of histories.

use std::process::Command;

/// Seeds whose histories keep every rule. Choose new ones after a change to the kinds of step or their weights.
///
/// In 14 a configuration is pulled before the first `apply`, and in 21 a guest fails over with a pending disk. In the
/// last three, a command follows a long stall of the only voter's disk, the balancer moves a guest just before
/// `migrate` asks for that, and a copy's move ends during `board remove`.
const SEEDS: [u32; 9] = [5, 6, 9, 14, 18, 21, 882_131_774, 238_704_033, 53_629_811];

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
