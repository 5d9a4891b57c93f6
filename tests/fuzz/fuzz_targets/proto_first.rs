//! Records with a right head and sum, as a manifest: what is one makes a cluster's first cluster state or says why not.
#![no_main]

use std::cell::RefCell;

use cluster_proto::initial_state::initial_state;
use cluster_proto::manifest::{ManifestView, VERSION};
use cluster_proto::package::crc32c;
use cluster_proto::state::ClusterState;
use libfuzzer_sys::fuzz_target;

thread_local! {
    static CLUSTER_STATE: RefCell<Box<ClusterState<16, 64, 128>>> = RefCell::new(Box::new(ClusterState::new()));
}

fuzz_target!(|data: &[u8]| {
    let length = u32::try_from(data.len()).unwrap_or(u32::MAX);
    let head = [VERSION, length, crc32c(data)]
        .map(u32::to_le_bytes)
        .concat();
    let bytes = [b"HEARTHPK", head.as_slice(), data].concat();
    if let Ok(manifest) = ManifestView::parse(&bytes) {
        CLUSTER_STATE.with_borrow_mut(|state| {
            state.clear();
            let _ = initial_state(&manifest, state);
        });
    }
});
