//! The figures of used space while a checkpoint is outstanding, on whole boards.

use std::time::Duration;

use hearth_client::Code;
use hearth_client::volumes::{list, list_exact, plan_copies};

use super::real_boards::GUESTS;
use super::rig::*;
use super::snapshots::take;

const CHUNK: usize = 64 << 10;

#[test]
fn a_listing_gives_estimates_instead_of_waiting_for_the_disk() {
    let rig = Rig::real(GUESTS);
    let client = &mut rig.connect();
    rig.boards(|it| it.write("files", 0, b"old"));
    take(client, "files", "old").unwrap();
    let before = list_exact(client).unwrap().boards.remove(GAMMA);
    rig.boards(|it| {
        it.write("files", CHUNK, b"new");
        it.disk(GAMMA).state().is_hung = true;
    });
    let started = rig.boards(|it| it.now());
    let lagging = stored(list(client)).boards.remove(GAMMA);
    assert!(rig.boards(|it| it.now()) - started < Duration::from_secs(1));
    assert_eq!(lagging.free_bytes, before.free_bytes - CHUNK as u64);
    rig.boards(|it| it.disk(GAMMA).state().is_hung = false);
    let after = list(client).unwrap().boards.remove(GAMMA);
    assert_eq!(
        [before, lagging, after].map(|it| (it.volumes[0].used_bytes, it.is_estimated())),
        [(1, false), (2, true), (2, false)].map(|it| (it.0 * CHUNK as u64, it.1))
    );
}

#[test]
fn the_plan_for_a_copy_counts_snapshots_that_nobody_has_listed() {
    let rig = Rig::real(GUESTS);
    let client = &mut rig.connect();
    let scatter = |text: &[u8]| {
        (0..40).for_each(|chunk| rig.boards(|it| it.write("db", chunk * CHUNK, text)))
    };
    rig.boards(|it| it.fill(GAMMA, 13));
    scatter(b"old");
    plan_copies(client, request!("name": "data", "copies": 3)).unwrap();
    take(client, "db", "old").unwrap();
    scatter(b"new");
    assert_fails(
        plan_copies(client, request!("name": "data", "copies": 3)),
        Code::NoSpace,
    );
}
