//! Volumes whose name is used again, or that the cluster does not know, on boards with real pools.

use std::fs;
use std::time::Duration;

use cluster_proto::state::types::{Operation, Wanted};
use hearth_client::apply::plan_apply;
use hearth_client::edit::plan_edit;
use hearth_client::guests::lifecycle::{plan_delete, plan_delete_with_volumes};
use hearth_client::volumes::{self, VolumeRole, plan_adopt, plan_export, plan_remove};
use hearth_client::{Client, Code, Plan as _};
use serde_json::json;
use storage::dataset_info::Metadata;
use test_boards::Io;

use super::edits::edit;
use super::real_boards::RealBoards;
use super::rig::*;

const DB_TABLE: &str = "\
[[guest]]
name = 'db'
memory = 16
kernel = 'disks'
disk = [{ image = 'rows.img', volume = 'data', size = 2, copies = 2 }]
";

impl Rig<RealBoards> {
    /// A cluster whose guest `db` has written "mine" to its copies on alpha and beta.
    fn with_used_volume() -> (Self, Client) {
        let rig = Self::real(DB_TABLE);
        let client = rig.connect();
        rig.boards(|it| it.write("db", 0, b"mine"));
        (rig, client)
    }

    fn read_db(&self) -> Vec<u8> {
        self.wait_seconds(20);
        self.boards(|it| it.io("db", Io::Read(0, 512)))[..4].to_vec()
    }

    fn wait_seconds(&self, seconds: u64) {
        self.boards(|it| it.sleep(Duration::from_secs(seconds)));
    }

    /// Marks a board's volume with an ID that the cluster has never had.
    fn estrange(&self, board: usize, name: &'static str) {
        self.boards(|it| {
            it.edit(board, move |pool| {
                let dataset = pool.find(name).unwrap();
                let metadata: Metadata = dataset.metadata().of_volume(1 << 55 | 7);
                pool.set_metadata(dataset.id, &metadata.encode())
            });
        });
    }
}

/// The role of each copy of a volume, by board.
fn roles(client: &mut Client, name: &str) -> Vec<VolumeRole> {
    let disks = volumes::list(client).unwrap().boards.into_iter();
    let copies = disks.flat_map(|it| it.volumes).filter(|it| it.name == name);
    copies.map(|it| it.role).collect()
}

fn delete_db(rig: &Rig<RealBoards>, client: &mut Client) {
    rig.want(DB, Wanted::Stopped);
    plan_delete(client, "db").unwrap().execute(client).unwrap();
}

#[test]
fn a_board_that_was_away_deletes_its_copy_by_itself_and_a_namesake_starts_afresh() {
    let (rig, mut client) = Rig::with_used_volume();
    rig.power(BETA, false);
    rig.want(DB, Wanted::Stopped);
    let plan = plan_delete_with_volumes(&mut client, "db").unwrap();
    let losses = plan.preview().destroys.concat();
    assert!(
        losses.contains("data of alpha") && losses.contains("when beta returns"),
        "{losses}"
    );
    plan.execute(&mut client).unwrap();
    assert_eq!(rig.volumes(), [""; 0]);
    apply(&mut client, false).unwrap();
    assert_eq!(rig.read_db(), b"rows");
    rig.power(BETA, true);
    assert_eq!(rig.volumes(), ["alpha/data: rows", "gamma/data: rows"]);
    assert!(client.view().unwrap().state.detached.is_empty());
}

#[test]
fn a_new_guest_starts_without_a_board_that_is_to_have_a_copy() {
    let (rig, mut client) = Rig::with_used_volume();
    rig.power(BETA, false);
    rig.want(DB, Wanted::Stopped);
    let plan = plan_delete_with_volumes(&mut client, "db").unwrap();
    plan.execute(&mut client).unwrap();
    rig.edit("copies = 2", "copies = 3");
    apply(&mut client, false).unwrap();
    assert_eq!(rig.read_db(), b"rows");
    rig.power(BETA, true);
    rig.wait_seconds(20);
    assert_eq!(rig.volumes(), BOARDS.map(|it| format!("{it}/data: rows")));
}

#[test]
fn a_new_guest_starts_from_the_current_copy_of_a_kept_volume() {
    for alpha in ["is behind", "has lost its copy", "is off"] {
        let (rig, mut client) = Rig::with_used_volume();
        rig.power(ALPHA, alpha != "is behind");
        rig.wait_seconds(20);
        rig.boards(|it| it.write("db", 0, b"last"));
        delete_db(&rig, &mut client);
        match alpha {
            "has lost its copy" => rig.boards(|it| it.delete(ALPHA, "data")),
            _ => rig.power(ALPHA, alpha != "is off"),
        }
        rig.wait_seconds(20);
        if alpha == "is off" {
            assert_fails(apply(&mut client, false), Code::Unreachable);
            rig.power(ALPHA, true);
        }
        apply(&mut client, false).unwrap();
        assert_eq!(rig.read_db(), b"last", "alpha {alpha}");
        assert_eq!(
            rig.volumes(),
            ["alpha/data: last", "beta/data: last"],
            "alpha {alpha}"
        );
    }
}

#[test]
fn a_new_guest_starts_from_some_of_the_copies_of_a_kept_volume() {
    let rig = Rig::real(&DB_TABLE.replace("copies = 2", "copies = 3"));
    let mut client = rig.connect();
    rig.boards(|it| it.write("db", 0, b"mine"));
    delete_db(&rig, &mut client);
    rig.edit("copies = 3", "copies = 2");
    apply(&mut client, false).unwrap();
    assert_eq!(rig.read_db(), b"mine");
}

#[test]
fn deleting_a_guests_volumes_takes_its_former_copies_too() {
    let (rig, mut client) = Rig::with_used_volume();
    rig.boards(|it| it.put(GAMMA, "spare", b"mine", 1));
    rig.submit(Operation::Localize { guest: DB });
    assert!(roles(&mut client, "data").contains(&VolumeRole::Former));
    rig.want(DB, Wanted::Stopped);
    let plan = plan_delete_with_volumes(&mut client, "db").unwrap();
    plan.execute(&mut client).unwrap();
    assert_eq!(rig.volumes(), ["gamma/spare: mine"]);
}

#[test]
fn a_kept_volume_is_exported_from_a_copy_that_has_all_its_data() {
    for is_beta_behind in [false, true] {
        let (rig, mut client) = Rig::with_used_volume();
        if is_beta_behind {
            rig.power(BETA, false);
        }
        rig.boards(|it| it.write("db", 0, b"last"));
        delete_db(&rig, &mut client);
        if is_beta_behind {
            rig.power(BETA, true);
        }
        assert_eq!(roles(&mut client, "data"), [VolumeRole::Kept; 2]);
        let request = request!("name": "data", "file": rig.path("out"));
        let plan = plan_export(&mut client, request).unwrap();
        let file = plan.execute(&mut client).unwrap().file;
        assert!(fs::read(file).unwrap().starts_with(b"last"));
    }
}

#[test]
fn a_kept_volume_keeps_its_name_while_its_board_is_away() {
    let (rig, mut client) = Rig::with_used_volume();
    let request = request!("name": "db-more", "image": rig.path("seed.img"), "boards": ["beta"]);
    let plan = volumes::plan_create(&mut client, request).unwrap();
    plan.execute(&mut client).unwrap();
    rig.power(BETA, false);
    let named = json!({ "add_disk": { "volume": "db-more", "size_mib": 1 } });
    assert_fails(edit(&mut client, "db", named), Code::Unreachable);
    let unnamed = json!({ "add_disk": { "name": "more", "size_mib": 1 } });
    edit(&mut client, "db", unnamed).unwrap();
    rig.submit(Operation::Restart { guest: DB });
    rig.power(BETA, true);
    rig.wait_seconds(20);
    assert!(rig.has("beta/db-more: mail") && rig.has(r"beta/db-more-2: \x00\x00\x00\x00"));

    rig.power(BETA, false);
    let plan = plan_remove(&mut client, request!("name": "db-more")).unwrap();
    assert_eq!(plan.preview().destroys.len(), 1);
    plan.execute(&mut client).unwrap();
    rig.power(BETA, true);
    assert!(!rig.has("beta/db-more: mail"));
}

#[test]
fn a_foreign_volume_is_never_overwritten_by_a_copy_that_its_board_gets_later() {
    let (rig, mut client) = Rig::with_used_volume();
    rig.boards(|it| it.put(BETA, "db-more", b"gold", 1));
    assert_eq!(roles(&mut client, "db-more"), [VolumeRole::Foreign]);
    rig.power(BETA, false);
    let disk = json!({ "add_disk": { "name": "more", "size_mib": 1 } });
    edit(&mut client, "db", disk).unwrap();
    rig.submit(Operation::Restart { guest: DB });
    rig.power(BETA, true);
    assert_eq!(rig.read_db(), b"mine");
    rig.wait_seconds(30);
    assert!(rig.has("beta/db-more: gold") && rig.has("gamma/data: mine"));
}

#[test]
fn a_guest_does_not_start_on_a_foreign_volume_until_that_is_adopted() {
    let rig = Rig::real(&DB_TABLE.replace("copies = 2", "copies = 1"));
    let mut client = rig.connect();
    rig.boards(|it| it.write("db", 0, b"mine"));
    assert_fails(adopt(&mut client, "data"), Code::NotFound);
    rig.want(DB, Wanted::Stopped);
    rig.estrange(ALPHA, "data");
    let wanted = Wanted::Running;
    rig.submit(Operation::Want { guest: DB, wanted });
    assert!(!rig.runs(DB));
    let plan = plan_apply(&mut client, request!()).unwrap();
    _ = plan.execute(&mut client);
    assert!(!rig.runs(DB), "it has run, so `apply` does not decide that");
    adopt(&mut client, "data").unwrap();
    assert_eq!(rig.read_db(), b"mine");
}

#[test]
fn a_table_that_names_a_foreign_volume_is_refused_until_that_is_adopted() {
    let rig = Rig::real("");
    let mut client = rig.connect();
    rig.boards(|it| it.put(ALPHA, "data", b"gold", 2));
    rig.append(&DB_TABLE.replace("copies = 2", "copies = 1"));
    let refusal = apply(&mut client, false).unwrap_err().message;
    let advice = "`hearth volume adopt data --board alpha`";
    assert!(refusal.contains(advice), "{refusal}");
    assert_eq!(client.view().unwrap().state.guests().count(), 0);
    adopt(&mut client, "data").unwrap();
    apply(&mut client, false).unwrap();
    assert_eq!(rig.read_db(), b"gold");
}

#[test]
fn a_foreign_volume_is_adopted_as_a_kept_one_but_not_beside_a_guests_own_copy() {
    let (rig, mut client) = Rig::with_used_volume();
    rig.boards(|it| it.put(ALPHA, "spare", b"left", 1));
    rig.boards(|it| it.put(GAMMA, "spare", b"over", 1));
    rig.wait_seconds(3);
    assert_fails(adopt(&mut client, "spare"), Code::InvalidRequest);
    let plan = plan_adopt(&mut client, request!("name": "spare", "boards": ["gamma"]));
    plan.unwrap().execute(&mut client).unwrap();
    assert_eq!(
        roles(&mut client, "spare"),
        [VolumeRole::Foreign, VolumeRole::Kept]
    );

    rig.want(DB, Wanted::Stopped);
    rig.estrange(BETA, "data");
    assert_fails(adopt(&mut client, "data"), Code::Conflict);
}

#[test]
fn a_kept_volume_whose_disk_has_lost_it_is_forgotten() {
    let (rig, mut client) = Rig::with_used_volume();
    delete_db(&rig, &mut client);
    for board in [ALPHA, BETA] {
        assert_eq!(client.view().unwrap().state.kept_volumes().count(), 1);
        rig.boards(|it| it.delete(board, "data"));
        rig.wait_seconds(3);
    }
    assert!(client.view().unwrap().state.detached.is_empty());
}

/// `data` is kept, and only beta has its last write.
fn with_former_copy() -> (Rig<RealBoards>, Client) {
    let (rig, mut client) = Rig::with_used_volume();
    rig.power(ALPHA, false);
    rig.wait_seconds(20);
    rig.boards(|it| it.write("db", 0, b"last"));
    delete_db(&rig, &mut client);
    rig.power(ALPHA, true);
    rig.wait_seconds(20);
    (rig, client)
}

/// `data` is kept, and beta has just lost the only copy with its last write.
fn with_outdated_volume() -> (Rig<RealBoards>, Client) {
    let (rig, client) = with_former_copy();
    rig.boards(|it| it.delete(BETA, "data"));
    (rig, client)
}

#[test]
fn an_outdated_copy_does_not_pass_for_a_kept_volume_whose_complete_one_is_lost() {
    let (rig, mut client) = with_outdated_volume();
    // Before the board has reported its loss, and afterwards.
    for seconds in [0, 3] {
        rig.wait_seconds(seconds);
        let plan = plan_apply(&mut client, request!()).unwrap();
        let [loss] = &plan.preview().destroys[..] else {
            panic!("{:?}", plan.preview());
        };
        assert!(loss.contains("on alpha may be outdated"), "{loss:?}");
    }
    apply(&mut client, false).unwrap();
    assert_eq!(rig.read_db(), b"mine");
}

#[test]
fn a_guest_with_one_copy_of_a_kept_volume_gets_the_newest() {
    let (rig, mut client) = with_former_copy();
    rig.edit("copies = 2 }]", "copies = 1 }]\nboard = 'alpha'");
    let refusal = apply(&mut client, false).unwrap_err();
    let advice = Vec::from_iter(refusal.message.advice().iter().map(|it| &it.command));
    assert_eq!(advice, ["hearth volume export data FILE --board beta"]);

    rig.edit("board = 'alpha'", "");
    apply(&mut client, false).unwrap();
    assert_eq!(rig.read_db(), b"last");

    // Alpha's former copy is all that is left once beta's is removed.
    delete_db(&rig, &mut client);
    let removal = plan_remove(&mut client, request!("name": "data", "boards": ["beta"]));
    removal.unwrap().execute(&mut client).unwrap();
    let plan = plan_apply(&mut client, request!()).unwrap();
    let losses = plan.preview().destroys.concat();
    assert!(losses.contains("on alpha may be outdated"), "{losses}");
}

#[test]
fn an_edit_asks_before_it_adds_an_outdated_volume_unless_that_has_got_new_data() {
    let (rig, mut client) = with_outdated_volume();
    rig.edit("volume = 'data'", "volume = 'other'");
    apply(&mut client, false).unwrap();
    let losses = |client: &mut Client| {
        let edit = json!({ "add_disk": { "volume": "data" } });
        let plan = plan_edit(client, request!("guest": "db", "edit": edit));
        plan.unwrap().preview().destroys.len()
    };
    assert_eq!(losses(&mut client), 1);
    let request = request!("name": "data", "image": rig.path("seed.img"));
    let plan = volumes::plan_import(&mut client, request).unwrap();
    plan.execute(&mut client).unwrap();
    assert_eq!(losses(&mut client), 0);
}

#[test]
fn apply_names_the_volume_of_a_guest_that_goes_together_with_its_board() {
    let rig = Rig::start();
    let mut client = rig.connect();
    let text = fs::read_to_string(rig.path("cluster.toml")).unwrap();
    let (without_guest, _) = text.split_once("[[guest]]\nname = 'files'").unwrap();
    let gamma = "  { name = 'gamma', address = '10.7.0.3/24' },\n";
    fs::write(rig.path("cluster.toml"), without_guest.replace(gamma, "")).unwrap();
    let plan = plan_apply(&mut client, request!()).unwrap();
    let losses = plan.preview().destroys.concat();
    let loss = "volume store (1 MiB) leaves the cluster with gamma";
    assert!(losses.contains(loss), "{losses}");
}
