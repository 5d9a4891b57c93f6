//! Labels and conversions on the pool's simulated disk, judged by the reader of tables that all releases have.

mod conversion;
mod copying;
#[path = "../../../storage/tests/pool/disk.rs"]
#[allow(dead_code, reason = "the pool's own tests use the rest")]
mod disk;
mod labels;
mod mismatches;
mod old_disk;
mod old_format;
