//! Guests with more vCPUs than any board has cores.

use super::boards::{Boards, Migrations};
use super::{NAMES, THREE, named};

#[test]
fn a_guest_shares_cores_rather_than_not_run_and_moves_so_too() {
    let wide = THREE.replace("name = 'web'", "name = 'web'\nvcpus = 8");
    let boards = Boards::start(&wide, &NAMES, &[]);
    boards.moves(Migrations::Done);
    let status = boards.well();
    let home = named(&status, "guests", "web")["board"].as_str().unwrap();
    let why = boards.says(0, &["why", "web"]);
    let shares =
        format!("its vCPUs share cores, which slows it down: {home} has 4 cores for its 8");
    assert!(why.contains(&shares), "{why}");
    let moved = boards.says(0, &["migrate", "web", "--wait", "--timeout", "50"]);
    assert!(moved.contains("web"), "{moved}");
    let status = boards.well();
    assert_ne!(named(&status, "guests", "web")["board"], home);
}
