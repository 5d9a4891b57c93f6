//! Recognising a crash at the end of a guest's console output. The text is only compared, and never passed on.

/// How much of the output is examined.
pub const TAIL_BYTES: usize = 512;

/// What has crashed, according to the console.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    Kernel,
    Firmware,
}

/// Parts of the last line that Linux and EDK2 print before they spin.
const MARKERS: [(&[u8], Crash); 4] = [
    (b"Kernel panic - not syncing", Crash::Kernel),
    // With `panic=N` on its command line, Linux prints no closing line.
    (b"Memory Limit: ", Crash::Kernel),
    (b" Exception at 0x", Crash::Firmware),
    (b"ASSERT [", Crash::Firmware),
];

/// The crash with which `tail` ends. Kernel messages may follow it, since a panicked Linux still takes interrupts.
pub fn crash_at_end(tail: &[u8]) -> Option<Crash> {
    for line in tail.rsplit(|it| *it == b'\n').map(<[u8]>::trim_ascii) {
        let contains = |marker: &[u8]| line.windows(marker.len()).any(|it| it == marker);
        if let Some((_, crash)) = MARKERS.iter().find(|it| contains(it.0)) {
            return Some(*crash);
        }
        if !line.is_empty() && !has_timestamp(line) && !line.starts_with(b"Rebooting in ") {
            break;
        }
    }
    None
}

fn has_timestamp(line: &[u8]) -> bool {
    let first = line
        .strip_prefix(b"[")
        .and_then(|it| it.trim_ascii_start().first());
    first.is_some_and(u8::is_ascii_digit)
}
