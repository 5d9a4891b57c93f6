//! Guests keep the cloud-init seeds that release 9d2b74e has made for them.

use std::fs;

use cluster_proto::state::types::Class;

use crate::boards::Boards;
use crate::{NAMES, THREE};

const GUEST: &str = "\
[[guest]]
name = 'nas'
memory = 128
firmware = 'kernel'
cloud = { user = 'anna', ssh_keys = ['ssh-ed25519 AAAAC3'], packages = ['qemu-guest-agent'] }
";
const GROUP: &str = "\
[[group]]
name = 'app'
size = 1
memory = 128
firmware = 'kernel'
cloud = { user = 'root' }
";
/// The lock that goes with those tables, from before locks had seeds.
const LOCK: &str = r#"id = "43b6ca2ea98678a7"
edition = 1
digest = "376adef3a343e752d648e075e36fa293934e19ef56ce033a89d5fcefc249375a"
package = "e4fa81b7f632b551"
boards = ["alpha", "beta", "gamma"]
patience = 1500

[machines."app-0"]
firmware = "e53130831c13dabff71d5d1797e3aaa467b4b7d32b3b8782c4ff03d76976f2aa"
uuid = "f2629282-74c8-84e7-ab9b-9a8160ab2701"

[machines."nas"]
firmware = "e53130831c13dabff71d5d1797e3aaa467b4b7d32b3b8782c4ff03d76976f2aa"
uuid = "c9d1ee3e-c88c-8bdd-9dad-1f4cbac8a657"
"#;
/// The SHA-256 of the seeds that the release makes from those tables.
const GUEST_SEED: &str = "8c283ee026cedc4b1ee52a88f473b54675e4b0b0807166b7c6fcfbc1cb8cbd5b";
const GROUP_SEED: &str = "44bf7ed2ce92cbe832d3b11be39d0f4bd70ff92e1b29580b4d1d553a1a912ead";

fn configuration(tables: &[&str]) -> String {
    THREE.split("[[guest]]").next().unwrap().to_owned() + &tables.concat()
}

fn released_cluster() -> Boards {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("kernel"), [1; 5_000]).unwrap();
    fs::write(folder.path().join("cluster.lock"), LOCK).unwrap();
    let text = configuration(&[GUEST, GROUP]);
    let boards = Boards::with_disks(folder, &text, &NAMES, Vec::new(), Class::NONE);
    boards.well();
    boards
}

fn lock(boards: &Boards) -> String {
    fs::read_to_string(boards.path("cluster.lock")).unwrap()
}

#[track_caller]
fn assert_nothing_to_apply(boards: &Boards) {
    let said = boards.says(0, &["apply", "--restart", "--dry-run"]);
    assert!(said.contains("matches its configuration"), "{said}");
}

fn apply(boards: &Boards, tables: &[&str]) -> String {
    fs::write(boards.path("cluster.toml"), configuration(tables)).unwrap();
    let said = boards.says(0, &["apply", "--restart", "--yes"]);
    boards.well();
    assert_nothing_to_apply(boards);
    said
}

#[test]
fn guests_and_groups_keep_their_seeds_whatever_the_lock_knows() {
    let boards = released_cluster();
    let has_both = |lock: &str| lock.contains(GUEST_SEED) && lock.contains(GROUP_SEED);
    let packed = lock(&boards);
    // The edition and the package's digest are the same, so `hearth upgrade` has nothing to repack for the seeds.
    let head = LOCK.split("\n\n").next().unwrap();
    assert!(has_both(&packed) && packed.contains(head), "{packed}");
    assert_nothing_to_apply(&boards);

    // `hearth config pull` brings the lock that the earlier release has left in the cluster.
    fs::write(boards.path("cluster.lock"), LOCK).unwrap();
    assert_nothing_to_apply(&boards);
    assert_eq!(lock(&boards), packed);

    fs::remove_file(boards.path("cluster.lock")).unwrap();
    fs::remove_dir_all(boards.path("cluster.firmware")).unwrap();
    assert_nothing_to_apply(&boards);
    assert!(has_both(&lock(&boards)));
}

#[test]
fn an_edited_table_gives_only_that_guest_a_new_seed_and_no_new_instance() {
    let boards = released_cluster();
    let said = apply(&boards, &[&GUEST.replace("AAAAC3", "AAAAC4"), GROUP]);
    assert!(said.contains("guest nas: other `cloud` settings"), "{said}");
    assert!(
        !said.contains("new instance") && !said.contains("group app"),
        "{said}"
    );
    let lock = lock(&boards);
    assert!(
        !lock.contains(GUEST_SEED) && lock.contains(GROUP_SEED),
        "{lock}"
    );
}

#[test]
fn a_guest_that_is_created_again_gets_a_new_seed() {
    let boards = released_cluster();
    apply(&boards, &[GROUP]);
    apply(&boards, &[GUEST, GROUP]);
    let lock = lock(&boards);
    assert!(
        !lock.contains(GUEST_SEED) && lock.contains(GROUP_SEED),
        "{lock}"
    );
}
