//! Bytes as a journal of format 1: the converter reads or refuses it, and a refusal leaves the state alone.
#![no_main]

use cluster_proto::ids::BoardId;
use cluster_proto::state::ClusterState;
use hearth_convert::journal::read_records;
use libfuzzer_sys::fuzz_target;

type State = ClusterState<4, 16, 16>;

/// Appends the FNV-1a checksum that ends every record.
fn seal(body: &[u8]) -> Vec<u8> {
    let sum = body.iter().fold(0xcbf2_9ce4_8422_2325_u64, |sum, byte| {
        (sum ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3)
    });
    [body, &sum.to_le_bytes()].concat()
}

fuzz_target!(|bodies: Vec<&[u8]>| {
    // The identity of board 0, with an era and a storage ID.
    let identity = [&[1; 21][..], &[0]].concat();
    let records = Vec::from_iter([&identity[..]].into_iter().chain(bodies).map(seal));
    let mut records = records.iter().map(Vec::as_slice);
    let mut state = Box::new(State::new());
    match read_records(&mut records, BoardId(0), None, &mut state) {
        Ok(Some(position)) => assert_eq!(position.index, state.index),
        Ok(None) | Err(_) => assert!(*state == State::new()),
    }
});
