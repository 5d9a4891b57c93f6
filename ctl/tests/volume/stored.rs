//! A disk with extents that the first release has stored.

/// It has 8 MiB, and the volumes `web-data` and `logs`. Only the sectors that are not zeros are kept.
pub fn small_disk() -> Vec<u8> {
    const SECTOR: usize = 512;
    let sectors = include_bytes!("../../../tests/releases/0dbbcd2/disk.sectors");
    let mut disk = vec![0; 8 << 20];
    for (sector, at) in sectors.as_chunks::<SECTOR>().0.iter().zip([0, 1024, 2048]) {
        disk[at * SECTOR..][..SECTOR].copy_from_slice(sector);
    }
    disk
}
