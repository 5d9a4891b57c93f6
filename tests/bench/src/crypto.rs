//! What the cipher and a handshake cost, as the guest `cipher` counts them.

use system::{Guest, Machine};

use crate::measure::{LIMIT, Measured, boot, number};

/// The length of the guest's messages, which is that of a stream's chunk.
const CHUNK_BYTES: f64 = 1_424.0;

/// Counts the figures of `bench crypto`.
///
/// # Panics
/// If the guest does not run.
pub fn all() -> Measured {
    let guest = Guest::bare_metal("cipher", 1).with("counts=1");
    let mut board = boot("bench-crypto", Machine::virt(1), [guest]);
    board.expect("[cipher] PASS cipher", LIMIT);
    let count = |key: &str| number(board.text(), &format!("BENCH {key} "));
    let per_byte = |key| count(key) / CHUNK_BYTES;
    let measured = Measured {
        values: vec![
            ("chacha_instructions_per_byte", per_byte("seal")),
            ("chacha_open_instructions_per_byte", per_byte("open")),
            ("chacha_short_instructions", count("seal_short")),
            ("x25519_instructions", count("x25519")),
        ],
        extra: vec![(
            "crate_instructions_per_byte",
            format!("{:.2}", per_byte("library_seal")),
        )],
    };
    board.power_off();
    measured
}
