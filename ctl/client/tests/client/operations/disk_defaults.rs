//! What disks get if their tables do not say how they keep their data.

use std::fs;

use hearth_client::apply::plan_apply;
use hearth_client::ids::TroubleId;
use hearth_client::{Client, Plan as _, edit, status, volumes};
use hearth_pack::Lock;

use super::rig::*;

/// The boards that have a volume.
fn holders(rig: &Rig, volume: &str) -> Vec<String> {
    let all = rig.volumes();
    let boards = all
        .iter()
        .filter_map(|it| it.split_once(&format!("/{volume}:")));
    boards.map(|it| it.0.to_string()).collect()
}

#[track_caller]
fn assert_matches_file(client: &mut Client) {
    let changes = plan_apply(client, request!("restart": true))
        .unwrap()
        .report
        .changes;
    assert_eq!(changes, []);
}

/// The commands that `status` advises against single copies.
fn single_copy_advice(client: &mut Client) -> Vec<String> {
    let status = status::query(client).unwrap();
    let troubles = status.trouble_details.into_iter();
    let troubles = troubles.filter(|it| it.id == TroubleId::SingleCopy);
    troubles
        .flat_map(|it| it.advice)
        .map(|it| it.command)
        .collect()
}

fn set_copies(client: &mut Client, volume: &str, copies: u8) {
    let plan = volumes::plan_copies(client, request!("name": volume, "copies": copies));
    plan.unwrap().execute(client).unwrap();
}

/// Makes the lock one of 0.3.0, which records no disks.
fn forget_disks(rig: &Rig) {
    let path = rig.path("cluster.toml");
    let mut lock = Lock::read(&path).unwrap().unwrap();
    lock.disks.take().unwrap();
    lock.write(&path).unwrap();
}

/// A cluster whose guest `nas` has one copy of `photos` that nobody has chosen, since only one board was allowed.
fn with_unchosen_copy() -> (Rig, Client) {
    let rig = Rig::start();
    let mut client = rig.connect();
    rig.add_guest("nas", "volume = 'photos', size = 1");
    rig.append("allowed = ['alpha']\n");
    apply(&mut client, false).unwrap();
    assert_eq!(holders(&rig, "photos"), ["alpha"]);
    assert!(status::query(&mut client).unwrap().well);
    rig.edit("allowed = ['alpha']\n", "");
    apply(&mut client, true).unwrap();
    assert_eq!(holders(&rig, "photos"), ["alpha"]);
    assert_eq!(
        single_copy_advice(&mut client),
        [
            "hearth volume copies photos 2",
            "hearth volume copies photos 1"
        ]
    );
    (rig, client)
}

#[test]
fn a_new_guest_gets_two_copies_on_allowed_boards_and_further_volumes_follow() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    rig.add_guest("nas", "volume = 'photos', size = 1");
    rig.append("allowed = ['beta', 'gamma']\n");
    apply(client, false).unwrap();
    assert_eq!(holders(&rig, "photos"), ["beta", "gamma"]);
    rig.edit(
        "'photos', size = 1 }",
        "'photos', size = 1 }, { volume = 'films', size = 1 }",
    );
    rig.edit(
        "'store', copies = 1 }",
        "'store', copies = 1 }, { volume = 'spool', size = 1 }",
    );
    apply(client, true).unwrap();
    assert_eq!(holders(&rig, "films"), ["beta", "gamma"]);
    assert_eq!(holders(&rig, "spool"), ["gamma"]);
    assert_eq!(single_copy_advice(client), [""; 0]);
    assert_matches_file(client);
}

#[test]
fn a_new_guest_gets_one_copy_if_only_one_board_has_a_disk() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    rig.fake.cluster.lock().boards[BETA].disk = None;
    rig.add_guest("nas", "volume = 'photos', size = 1");
    rig.append("allowed = ['alpha', 'beta']\n");
    apply(client, false).unwrap();
    assert!(rig.disk(ALPHA, |it| it.volumes.contains_key("photos")));
    assert_eq!(single_copy_advice(client), [""; 0]);
}

#[test]
fn either_advice_ends_the_trouble_for_good() {
    for copies in [1, 2] {
        let (rig, mut client) = with_unchosen_copy();
        let client = &mut client;
        set_copies(client, "photos", copies);
        assert_matches_file(client);
        // Both kinds of change replace the guest's definition.
        rig.edit("name = 'nas'\nmemory = 16", "name = 'nas'\nmemory = 18");
        apply(client, true).unwrap();
        let request = request!("guest": "nas", "edit": { "set": { "settings": { "memory_mib": 20 } } }, "restart": true);
        edit::plan_edit(client, request)
            .unwrap()
            .execute(client)
            .unwrap();
        assert_eq!(holders(&rig, "photos").len(), usize::from(copies));
        assert_eq!(single_copy_advice(client), [""; 0]);
    }
}

#[test]
fn only_the_operator_chooses_a_single_copy() {
    let (rig, mut client) = with_unchosen_copy();
    let client = &mut client;
    assert!(!edit::show(client, "nas").unwrap().table.contains("copies"));
    let request =
        request!("guest": "nas", "edit": { "add_disk": { "size_mib": 1 } }, "restart": true);
    edit::plan_edit(client, request)
        .unwrap()
        .execute(client)
        .unwrap();
    assert_eq!(holders(&rig, "nas-disk2"), ["alpha"]);
    assert_eq!(single_copy_advice(client).len(), 2);
    rig.edit("'photos', size = 1", "'photos', size = 1, copies = 1");
    let changes = apply(client, false).unwrap().changes;
    assert_eq!(
        changes[0].change,
        "guest nas: one copy of its volumes is accepted"
    );
    assert!(status::query(client).unwrap().well);
    assert!(
        edit::show(client, "nas")
            .unwrap()
            .table
            .contains("copies = 1")
    );
}

#[test]
fn a_single_copy_is_no_trouble_while_no_other_board_has_space() {
    let (rig, mut client) = with_unchosen_copy();
    for board in [BETA, GAMMA] {
        rig.put(board, "ballast", "full", 63);
    }
    assert_eq!(single_copy_advice(&mut client), [""; 0]);
}

#[test]
fn existing_guests_keep_their_disks_under_an_older_lock_and_new_ones_get_the_defaults() {
    let (rig, mut client) = with_unchosen_copy();
    let client = &mut client;
    rig.add_guest("web", "image = 'seed.img', ephemeral = true");
    apply(client, false).unwrap();
    rig.edit(", ephemeral = true", "");
    forget_disks(&rig);
    let unchanged = fs::read_to_string(rig.path("cluster.toml")).unwrap();

    // Packing cannot tell the new guest from the others, and must not record it as one of them.
    rig.add_guest("late", "image = 'seed.img'");
    pack_board(&rig.path("cluster.toml"), "alpha", &rig.path("alpha.cpio")).unwrap();
    let problems = apply(client, false).unwrap_err().problems;
    let [problem] = &problems[..] else {
        panic!("{problems:?}")
    };
    assert!(
        problem.help.contains("`volume = \"late-seed\"`")
            && problem.help.contains("`ephemeral = true`")
    );

    fs::write(rig.path("cluster.toml"), unchanged).unwrap();
    assert_matches_file(client);
    pack_board(&rig.path("cluster.toml"), "alpha", &rig.path("alpha.cpio")).unwrap();
    fs::remove_file(rig.path("cluster.lock")).unwrap();
    assert_matches_file(client);

    rig.edit("name = 'web'", "name = 'shop'\nwas = 'web'");
    apply(client, true).unwrap();
    assert_matches_file(client);
    rig.edit(
        "{ image = 'seed.img' }",
        "{ image = 'seed.img' }, { image = 'seed.img', name = 'more' }",
    );
    assert_eq!(apply(client, false).unwrap_err().problems.len(), 1);
}
