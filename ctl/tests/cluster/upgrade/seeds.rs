//! Guests keep the cloud-init seeds that a release has made for them.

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
/// The key in `GUEST` is cut short, which is refused for a new seed.
const WHOLE_KEY: &str = "AAAAC3NzaC1lZDI1NTE5AAAAIN0YS2PLMhB5v0sso6W2CWtCBp1gLb2SbODPFYAB+dt1";
const GROUP: &str = "\
[[group]]
name = 'app'
size = 1
memory = 128
firmware = 'kernel'
cloud = { user = 'root' }
";
/// The lock that release 9d2b74e writes for those tables, from before locks had seeds.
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
/// The SHA-256 of the seeds that it makes from those tables.
const GUEST_SEED: &str = "8c283ee026cedc4b1ee52a88f473b54675e4b0b0807166b7c6fcfbc1cb8cbd5b";
const GROUP_SEED: &str = "44bf7ed2ce92cbe832d3b11be39d0f4bd70ff92e1b29580b4d1d553a1a912ead";

/// The lock that release 657d8d4 writes for the same tables.
const LOCK_WITH_SEEDS: &str = r#"# hearth keeps this file beside the cluster's description. Do not edit it, and put it under version control with that.
id = "158cf7d8485d7664"
edition = 1
digest = "520028fa6e84af88c98d82b2ec9acd797d70e7e10c7fac149230b25fcdbd8c86"
package = "a0e293462cc687f5"
boards = ["alpha", "beta", "gamma"]
patience = 1500

[seeds]
"app-0" = ["a40527e46c06f010c71a3f536ca0b9478dfb57cc533acf6a5f059f2ef070f6a3"]
"nas" = ["29bf811902c093c3d455c99789136296131981393b8efe6488584066f6eed766"]

[machines."app-0"]
firmware = "e53130831c13dabff71d5d1797e3aaa467b4b7d32b3b8782c4ff03d76976f2aa"
uuid = "23fb4fc8-b830-8cce-b725-c7c1a2ac9b23"

[machines."nas"]
firmware = "e53130831c13dabff71d5d1797e3aaa467b4b7d32b3b8782c4ff03d76976f2aa"
uuid = "96fa41af-1f17-8954-b157-0d6fb9bcfcc5"
"#;
/// Each release's lock, with the SHA-256 of the guest's seed and of the group's.
const RELEASES: [(&str, [&str; 2]); 2] = [
    (LOCK, [GUEST_SEED, GROUP_SEED]),
    (
        LOCK_WITH_SEEDS,
        [
            "29bf811902c093c3d455c99789136296131981393b8efe6488584066f6eed766",
            "a40527e46c06f010c71a3f536ca0b9478dfb57cc533acf6a5f059f2ef070f6a3",
        ],
    ),
];

fn configuration(tables: &[&str]) -> String {
    // Encryption was off in those releases unless the file asked for it, and turning it on makes a new edition.
    let boards = THREE.split("[[guest]]").next().unwrap();
    format!("cluster.encrypt = false\n{boards}{}", tables.concat())
}

fn released_cluster(lock: &str) -> Boards {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("kernel"), [1; 5_000]).unwrap();
    fs::write(folder.path().join("cluster.lock"), lock).unwrap();
    fs::write(folder.path().join("cluster.key"), "5".repeat(64)).unwrap();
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
    for (released, seeds) in RELEASES {
        let boards = released_cluster(released);
        let has_both = |lock: &str| seeds.iter().all(|seed| lock.contains(seed));
        let packed = lock(&boards);
        // The edition and the package's digest are the same, so `hearth upgrade` has nothing to repack for the seeds.
        let head = released.split("\n\n").next().unwrap();
        assert!(has_both(&packed) && packed.contains(head), "{packed}");
        assert_nothing_to_apply(&boards);

        // `hearth config pull` brings the lock that the earlier release has left in the cluster.
        fs::write(boards.path("cluster.lock"), released).unwrap();
        assert_nothing_to_apply(&boards);
        assert_eq!(lock(&boards), released, "a dry run has changed the lock");
        boards.says(0, &["apply"]);
        // Unlike `pack`, `apply` also learns from the cluster that no guest has a disk.
        assert_eq!(
            lock(&boards),
            packed.replacen("\n[machines", "\n[disks]\n\n[machines", 1)
        );

        fs::remove_file(boards.path("cluster.lock")).unwrap();
        fs::remove_dir_all(boards.path("cluster.firmware")).unwrap();
        assert_nothing_to_apply(&boards);
        assert!(has_both(&lock(&boards)));
    }
}

#[test]
fn an_edited_table_gives_only_that_guest_a_new_seed_and_no_new_instance() {
    let boards = released_cluster(LOCK);
    let said = apply(&boards, &[&GUEST.replace("AAAAC3", WHOLE_KEY), GROUP]);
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
    let boards = released_cluster(LOCK);
    apply(&boards, &[GROUP]);
    // It is checked like any new one, which shows that the former seed is not used again.
    let text = configuration(&[GUEST, GROUP]);
    fs::write(boards.path("cluster.toml"), text).unwrap();
    let refusal = boards.command(&["apply"]).output().unwrap();
    assert!(
        String::from_utf8_lossy(&refusal.stderr).contains("cut short"),
        "{refusal:?}"
    );
    apply(&boards, &[&GUEST.replace("AAAAC3", WHOLE_KEY), GROUP]);
    let lock = lock(&boards);
    assert!(
        !lock.contains(GUEST_SEED) && lock.contains(GROUP_SEED),
        "{lock}"
    );
}
