//! Checksums that detect accidental damage. They are no protection against an attacker.

/// The 64-bit FNV-1a hash.
pub(crate) fn fnv1a(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |sum: u64, byte| {
        (sum ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3)
    })
}

static CRC: crc::Crc<u32> = crc::Crc::<u32>::new(&crc::CRC_32_ISCSI);

/// CRC-32C (RFC 3720, section 12.1; the polynomial of arm64's CRC32C instructions), in software.
pub fn crc32c(bytes: &[u8]) -> u32 {
    CRC.checksum(bytes)
}

/// The number in the partition table of a disk that `hearth flash` has written. It tells whose disk that is, even while
/// its files are half written.
#[must_use]
pub fn disk_id(cluster: &str, board: &str) -> u32 {
    let mut digest = CRC.digest();
    for part in [cluster, "/", board] {
        digest.update(part.as_bytes());
    }
    digest.finalize()
}
