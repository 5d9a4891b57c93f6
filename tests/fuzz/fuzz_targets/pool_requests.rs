//! Any requests to a pool's queue, on a disk that reorders and fails: each completes once.
#![no_main]
#![expect(
    dead_code,
    reason = "the modules are those of the pool's tests, which use the rest"
)]

#[path = "../../../storage/tests/pool/any_requests.rs"]
mod any_requests;
#[path = "../../../storage/tests/pool/disk.rs"]
mod disk;
#[path = "../../../storage/tests/pool/host.rs"]
mod host;

libfuzzer_sys::fuzz_target!(|steps: &[u8]| {
    any_requests::exercise(steps);
});
