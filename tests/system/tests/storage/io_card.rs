//! The board's driver for SD cards against a controller that reads and writes memory by itself: QEMU's Raspberry Pi has
//! none, a PCI card of its `virt` has.

use std::fs::File;
use std::process::{Command, Stdio};

use system::{paths, saw, slots};

/// Seconds; a quiet machine needs two.
const LIMIT: &str = "300";
/// The smallest that QEMU takes for an SDHC card. It is full of holes.
const CARD_BYTES: u64 = 4 << 30;

/// What the driver may do for a request of 4 KiB, cache maintenance included, instructions.
const BUDGET: u32 = 2_500;

#[test]
fn a_card_is_read_and_written_by_adma2() {
    let name = "io_card_adma2";
    let _slots = slots::take(1);
    let card = paths::results().join(name).with_extension("img");
    let made = File::create(&card).and_then(|file| file.set_len(CARD_BYTES));
    made.expect("an image for the card");
    let output = Command::new("timeout")
        .args([LIMIT, "qemu-system-aarch64", "-M", "virt,highmem-ecam=off"])
        .args(["-cpu", "cortex-a72", "-m", "256", "-nic", "none"])
        .args(["-display", "none", "-monitor", "none", "-serial", "stdio"])
        .args([
            "-device",
            "sdhci-pci,sd-spec-version=3",
            "-device",
            "sd-card,drive=card",
        ])
        .arg("-drive")
        .arg(format!(
            "if=none,id=card,format=raw,file={}",
            card.display()
        ))
        .arg("-kernel")
        .arg(paths::bare_metal("card"))
        .args(["-append", "bare=1", "-icount", "shift=0,sleep=off"])
        .stdin(Stdio::null())
        .output()
        .expect("QEMU started");
    let _ = std::fs::remove_file(&card); // It is only in the way.
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(text.contains("PASS card"), "{text}");
    for key in ["sd_read_instructions", "sd_write_instructions"] {
        let figure = text.lines().find_map(|line| line.split_once(key));
        let count: u32 = figure.and_then(|it| it.1.trim().parse().ok()).expect(key);
        assert!(count <= BUDGET, "{key}: {count}");
        saw!(name, "{key} {count}, at most {BUDGET}");
    }
}
