//! Disk images for tests.

/// A qcow2 file of a 4 MiB disk that begins with zeros, and whose second half cannot be read.
#[must_use]
pub fn truncated_qcow2() -> Vec<u8> {
    let fields = [
        (0, u32::from_be_bytes(*b"QFI\xfb")),
        (4, 2),         // version
        (20, 12),       // cluster bits
        (28, 4 << 20),  // disk size
        (36, 2),        // L1 entries
        (44, 512),      // L1 offset
        (524, 1 << 16), // second L2 offset, past the end of the file
    ];
    let mut file = vec![0; 1024];
    for (at, word) in fields {
        file[at..at + 4].copy_from_slice(&word.to_be_bytes());
    }
    file
}
