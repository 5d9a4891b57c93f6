//! What a new cluster's disks get if their tables do not say how they keep their data.

use cluster_proto::ids::GuestId;

use super::*;

/// A cluster of so many boards with one guest or group, as `table` says, that has these disks.
fn cluster(boards: usize, table: &str, disks: &str) -> String {
    let board = |it| format!("[[board]]\nname = 'b{it}'\naddress = '10.7.0.{it}/24'\n");
    let boards = String::from_iter((1..=boards).map(board));
    format!(
        "cluster.name = 'home'\n{boards}{table}\nname = 'nas'\nmemory = 16\nkernel = 'flat.bin'\ndisk = [{disks}]\n"
    )
}

/// A folder without a key, in which packing founds a cluster.
fn new_folder() -> TempDir {
    let folder = folder();
    fs::remove_file(folder.path().join("cluster.key")).unwrap();
    folder
}

/// The copies that a package gives its first guest and whether a single one is chosen, or the advice of a refusal.
fn packed_copies(folder: &TempDir, text: &str) -> Result<(Option<u8>, bool), String> {
    if let Err(failure) = pack(folder, text, Some("b1")) {
        let Failure::Mistakes(_, problems) = failure else {
            panic!("{failure:?}")
        };
        return Err(problems[0].help.clone());
    }
    let archive = fs::read(folder.path().join("boot.cpio")).unwrap();
    let mut state = Box::new(FullClusterState::new());
    let package = Package::parse(&archive).unwrap();
    cluster_proto::initial_state::initial_state(package.manifest(), &mut state).unwrap();
    let copies = state.member_rules(GuestId(0)).map(|it| it.copies);
    Ok((copies, state.definition(GuestId(0)).is_single_copy_chosen()))
}

#[test]
fn new_volumes_get_two_copies_where_that_is_possible() {
    const GUEST: &str = "[[guest]]";
    for (boards, table, disks, expected) in [
        (3, GUEST, "{ volume = 'a' }, { volume = 'b' }", (2, false)),
        (1, GUEST, "{ volume = 'a' }", (1, false)),
        (
            3,
            "[[guest]]\nallowed = ['b1']",
            "{ volume = 'a' }",
            (1, false),
        ),
        (
            3,
            GUEST,
            "{ volume = 'a' }, { volume = 'b', copies = 3 }",
            (3, false),
        ),
        (
            3,
            GUEST,
            "{ volume = 'a' }, { volume = 'b', copies = 1 }",
            (1, true),
        ),
        (3, GUEST, "{ volume = 'a', read_only = true }", (1, false)),
        (
            3,
            "[[group]]\nsize = 1",
            "{ volume = 'a', template = 'base' }",
            (2, false),
        ),
    ] {
        let found = packed_copies(&new_folder(), &cluster(boards, table, disks));
        assert_eq!(found, Ok((Some(expected.0), expected.1)), "{table} {disks}");
    }
    let mixed = cluster(
        3,
        GUEST,
        "{ volume = 'a' }, { volume = 'b', read_only = true }",
    );
    assert!(
        packed_copies(&new_folder(), &mixed)
            .unwrap_err()
            .contains("`copies = 1`")
    );
}

#[test]
fn a_further_board_changes_no_packed_volume() {
    let folder = new_folder();
    for boards in [1, 3] {
        let text = cluster(boards, "[[guest]]", "{ volume = 'a' }");
        assert_eq!(packed_copies(&folder, &text), Ok((Some(1), false)));
    }
}

#[test]
fn a_new_disk_forgets_writes_only_if_its_table_says_so() {
    for (boards, table) in [(1, "[[guest]]"), (3, "[[group]]\nsize = 1")] {
        let pack = |keys: &str| {
            let disk = format!("{{ image = 'Root.ext4'{keys} }}");
            packed_copies(&new_folder(), &cluster(boards, table, &disk))
        };
        for keys in ["", ", ephemeral = false", ", overlay = 2"] {
            let help = pack(keys).unwrap_err();
            assert!(help.contains("`volume = ") && help.contains("`ephemeral = true`"));
        }
        for keys in [", ephemeral = true", ", read_only = true"] {
            assert_eq!(pack(keys), Ok((None, false)));
        }
    }
    let both = cluster(1, "[[guest]]", "{ volume = 'a', ephemeral = true }");
    assert!(
        packed_copies(&new_folder(), &both)
            .unwrap_err()
            .starts_with("remove `ephemeral`")
    );
}

#[test]
fn a_standalone_board_of_an_earlier_release_keeps_its_ephemeral_disk() {
    let folder = folder();
    fs::write(
        folder.path().join("cluster.lock"),
        "edition = 1\nboards = ['b1']\n",
    )
    .unwrap();
    let old = "{ image = 'Root.ext4' }";
    for _ in 0..2 {
        assert_eq!(
            packed_copies(&folder, &cluster(1, "[[guest]]", old)),
            Ok((None, false))
        );
    }
    let more = format!("{old}, {{ image = 'initrd' }}");
    assert!(packed_copies(&folder, &cluster(1, "[[guest]]", &more)).is_err());
}
