//! Real pools under a cluster state that knows less than they hold: after a reform from an old SD card, after a new
//! founding, and after a board has been standalone.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use cluster_proto::state::types::{Operation, Wanted};
use hearth_client::boards::failover::plan_reform;
use hearth_client::guests::lifecycle::{plan_delete, plan_delete_with_volumes};
use hearth_client::volumes::VolumeRole::{self, Attached, Foreign, Kept};
use hearth_client::volumes::{self, plan_create, plan_remove};
use hearth_client::{Client, Plan as _};
use serde_json::json;
use sha2::{Digest as _, Sha256};
use storage::label::{JOURNAL_AREA_BYTES, PoolLabel};
use test_boards::{Drive, FakeDisk, Io};

use super::edits::edit;
use super::real_boards::RealBoards;
use super::rig::*;

const SECTOR_BYTES: u64 = 512;
/// The size of a guest's requests.
const PART_BYTES: usize = 128 << 10;
const ALL: [usize; 3] = [ALPHA, BETA, GAMMA];
const ONE_BOARD: &str = "\
cluster = { name = 'home' }
board = [{ name = 'alpha', address = '10.7.0.1/24' }]
";

/// A guest whose volume `NAME-data` starts empty, and is never on gamma.
fn table(name: &str, copies: usize) -> String {
    format!(
        "[[guest]]\nname = '{name}'\nmemory = 16\nkernel = 'disks'\nnic = [{{}}]\nboard = 'alpha'\n\
         allowed = ['alpha', 'beta']\ndisk = [{{ volume = '{name}-data', size = 1, copies = {copies} }}]\n"
    )
}

/// Data for a whole volume, in which no two blocks are the same.
fn data(word: &str) -> Vec<u8> {
    let lines = (0..).flat_map(|number| format!("{word} {number}\n").into_bytes());
    lines.take(MIB).collect()
}

/// The first sector of each request for a whole volume.
fn part_sectors() -> impl Iterator<Item = u64> {
    (0..MIB as u64 / SECTOR_BYTES).step_by(PART_BYTES / SECTOR_BYTES as usize)
}

impl Rig<RealBoards> {
    fn recover(&self) {
        self.fake.sleep(Duration::from_secs(30));
    }

    /// Has a guest fill a drive that cannot be found by the guest's name.
    fn fill(&self, drive: Drive, word: &str) {
        let data = data(word);
        let parts = part_sectors().zip(data.chunks(PART_BYTES));
        let writes = parts.map(|(sector, part)| Io::Write(sector, part.into()));
        for request in writes.chain([Io::Flush]) {
            let ticket = drive.start(request);
            self.boards(|it| it.wait(Duration::from_secs(60), |_| ticket.answer().is_some()));
            ticket.answer().unwrap().unwrap();
        }
    }

    /// Creates a guest at run time, which fills its volume with the data of its name.
    fn add_filled_guest(&self, client: &mut Client, name: &str, copies: usize) {
        self.append(&table(name, copies));
        apply(client, false).unwrap();
        self.boards(|it| it.write(name, 0, &data(name)));
    }

    /// Creates a volume without a guest on beta.
    fn add_kept_volume(&self, client: &mut Client, name: &str, word: &str) {
        let image = self.path("kept.img");
        fs::write(&image, data(word)).unwrap();
        let request = request!("name": name, "image": image, "boards": ["beta"]);
        let plan = plan_create(client, request).unwrap();
        plan.execute(client).unwrap();
    }

    /// Stops a guest, and takes its table out of the configuration.
    fn retire(&self, client: &mut Client, name: &str, copies: usize) {
        let guest = client.view().unwrap().guest_named(name).unwrap();
        self.want(guest, Wanted::Stopped);
        self.edit(&table(name, copies), "");
    }

    /// The checksum of each whole copy of a volume, by `BOARD/VOLUME`.
    fn checksums(&self) -> BTreeMap<String, String> {
        let copies = self.volumes().into_iter().map(|line| {
            let (copy, _) = line.split_once(':').unwrap();
            let (board, name) = copy.split_once('/').unwrap();
            let board = BOARDS.iter().position(|it| *it == board).unwrap();
            let bytes = self.boards(|it| it.read(board, name, usize::MAX)).unwrap();
            let sum = data_encoding::HEXLOWER.encode(&Sha256::digest(bytes));
            (copy.to_owned(), sum)
        });
        copies.collect()
    }

    #[track_caller]
    fn assert_reads(&self, guest: &str, word: &str) {
        self.recover();
        let mut found = Vec::new();
        for sector in part_sectors() {
            found.extend(self.boards(|it| it.io(guest, Io::Read(sector, PART_BYTES))));
        }
        let start = found[..16].escape_ascii();
        assert!(found == data(word), "{guest} reads {start}");
    }

    fn image_card(&self, board: usize) -> FakeDisk {
        self.settle();
        self.boards(|it| it.disk(board).image())
    }

    /// Re-forms the cluster around gamma with an old `card`. The others then return with their disks as they were.
    fn reform_from(&self, card: FakeDisk) -> Client {
        self.boards(|it| {
            ALL.into_iter().for_each(|board| it.turn_off(board));
            it.replace_disk(GAMMA, card);
        });
        self.power(GAMMA, true);
        let mut client = self.client();
        let request = request!("board": "gamma", "lost": ["alpha", "beta"]);
        let plan = plan_reform(&mut client, request).unwrap();
        plan.execute(&mut client).unwrap();
        self.settle();
        self.power(ALPHA, true);
        self.power(BETA, true);
        self.recover();
        client
    }

    /// Restarts all boards without their journals.
    fn found_again(&self) -> Client {
        self.boards(|boards| {
            ALL.into_iter().for_each(|board| boards.turn_off(board));
            for board in ALL {
                let mut disk = boards.disk(board).clone();
                let label = PoolLabel::find(&mut disk, disk_layout::checksum).unwrap();
                for offset in label.journal_offsets() {
                    disk.write(offset / SECTOR_BYTES, &vec![0; JOURNAL_AREA_BYTES as usize]);
                }
                boards.turn_on(board);
            }
        });
        self.recover();
        self.client()
    }

    /// A standalone board whose guest `db` has filled a volume that had no ID.
    fn standalone() -> Self {
        // There is no cluster state in which to look up a MAC address, so the guest has none.
        let guest = table("db", 1)
            .replace("allowed = ['alpha', 'beta']\n", "")
            .replace("nic = [{}]\n", "");
        let rig = Self::real_from(&(ONE_BOARD.to_owned() + &guest), &["alpha"]);
        rig.boards(|it| it.put(ALPHA, "db-data", b"seed", 1));
        rig.power(ALPHA, true);
        rig.fill(Drive::with_mac([0; 6], 0), "db");
        rig
    }
}

/// Checks the roles of all copies, which are sorted by the volume's name, and then by board.
#[track_caller]
fn assert_roles(client: &mut Client, expected: &[(&str, &[VolumeRole])]) {
    let mut found = BTreeMap::<_, Vec<_>>::new();
    let disks = volumes::list(client).unwrap().boards;
    for copy in disks.iter().flat_map(|it| &it.volumes) {
        found.entry(copy.name.as_str()).or_default().push(copy.role);
    }
    let found = Vec::from_iter(found.iter().map(|(name, roles)| (*name, &roles[..])));
    assert_eq!(found, expected);
}

fn guest_names(client: &mut Client) -> Vec<String> {
    let state = client.view().unwrap().state;
    state.guests().map(|it| it.2.name.to_string()).collect()
}

#[test]
fn a_reform_from_an_old_card_loses_no_volume_and_leaves_the_newer_ones_foreign() {
    let rig = Rig::real("");
    let client = &mut rig.connect();
    rig.add_filled_guest(client, "db", 2);
    rig.add_filled_guest(client, "gone", 1);
    rig.add_kept_volume(client, "spare", "spare");
    rig.add_kept_volume(client, "reused", "first");
    let card = rig.image_card(GAMMA);

    rig.boards(|it| it.write("db", 0, &data("later")));
    rig.add_filled_guest(client, "new", 2);
    rig.retire(client, "gone", 1);
    let plan = plan_delete_with_volumes(client, "gone").unwrap();
    plan.execute(client).unwrap();
    let plan = plan_remove(client, request!("name": "reused")).unwrap();
    plan.execute(client).unwrap();
    rig.add_kept_volume(client, "reused", "second");
    let before = rig.checksums();

    let client = &mut rig.reform_from(card);

    assert_eq!(guest_names(client), ["db", "gone"]);
    assert_eq!(rig.checksums(), before);
    assert_eq!(rig.boards(|it| it.owner("gone")), None);
    rig.assert_reads("db", "later");
    assert_roles(
        client,
        &[
            ("db-data", &[Attached; 2]),
            ("new-data", &[Foreign; 2]),
            ("reused", &[Foreign]),
            ("spare", &[Kept]),
        ],
    );

    adopt(client, "new-data").unwrap();
    adopt(client, "reused").unwrap();
    apply(client, false).unwrap();
    rig.assert_reads("new", "new");
    assert_roles(
        client,
        &[
            ("db-data", &[Attached; 2]),
            ("new-data", &[Attached; 2]),
            ("reused", &[Kept]),
            ("spare", &[Kept]),
        ],
    );
    assert_eq!(rig.checksums(), before);
}

#[test]
fn a_volume_that_is_blank_on_an_old_card_is_not_created_empty_after_a_reform() {
    for is_deleted in [false, true] {
        let rig = Rig::real("");
        let client = &mut rig.connect();
        rig.add_filled_guest(client, "db", 2);
        // On the old card, beta has yet to create its copy.
        rig.power(BETA, false);
        let disk = json!({ "add_disk": { "name": "more", "size_mib": 1 } });
        edit(client, "db", disk).unwrap();
        let card = rig.image_card(GAMMA);

        rig.power(BETA, true);
        rig.submit(Operation::Restart { guest: DB });
        rig.recover();
        let mac = client.view().unwrap().state.definition(DB).macs().next();
        rig.fill(Drive::with_mac(mac.unwrap(), 1), "more");
        assert!(rig.has("alpha/db-more: more") && rig.has("beta/db-more: more"));
        if is_deleted {
            rig.want(DB, Wanted::Stopped);
            let plan = plan_delete_with_volumes(client, "db").unwrap();
            plan.execute(client).unwrap();
        }
        let before = rig.checksums();
        assert_eq!(before.len(), if is_deleted { 0 } else { 4 });

        let client = &mut rig.reform_from(card);

        assert_eq!(guest_names(client), ["db"]);
        assert_eq!(rig.checksums(), before, "deleted: {is_deleted}");
        assert_eq!(rig.runs(DB), !is_deleted);
    }
}

#[test]
fn a_new_founding_leaves_the_volumes_that_its_package_lacks_foreign_and_intact() {
    let rig = Rig::real(&table("packed", 2));
    let client = &mut rig.connect();
    rig.boards(|it| it.write("packed", 0, &data("packed")));
    rig.add_filled_guest(client, "db", 2);
    rig.add_filled_guest(client, "local", 1);
    rig.add_filled_guest(client, "left", 2);
    rig.retire(client, "left", 2);
    let plan = plan_delete(client, "left").unwrap();
    plan.execute(client).unwrap();
    rig.add_kept_volume(client, "spare", "spare");
    let before = rig.checksums();

    let client = &mut rig.found_again();

    assert_eq!(guest_names(client), ["packed"]);
    assert_roles(
        client,
        &[
            ("db-data", &[Foreign; 2]),
            ("left-data", &[Foreign; 2]),
            ("local-data", &[Foreign]),
            ("packed-data", &[Attached; 2]),
            ("spare", &[Foreign]),
        ],
    );
    let refusal = apply(client, false).unwrap_err().message;
    assert!(refusal.contains("`hearth volume adopt "), "{refusal}");
    assert_eq!(rig.checksums(), before);

    for name in ["db-data", "left-data", "local-data", "spare"] {
        adopt(client, name).unwrap();
    }
    apply(client, false).unwrap();
    for guest in ["packed", "db", "local"] {
        rig.assert_reads(guest, guest);
    }
    assert_roles(
        client,
        &[
            ("db-data", &[Attached; 2]),
            ("left-data", &[Kept; 2]),
            ("local-data", &[Attached]),
            ("packed-data", &[Attached; 2]),
            ("spare", &[Kept]),
        ],
    );
    assert_eq!(rig.checksums(), before);
}

#[test]
fn a_standalone_board_that_founds_a_cluster_keeps_its_guests_data() {
    let rig = Rig::standalone();
    rig.boards(|it| it.put(ALPHA, "spare", b"left", 1));
    rig.edit("name = 'home'", "name = 'home', standalone = false");
    pack_board(&rig.path("cluster.toml"), "alpha", &rig.path("boot.cpio")).unwrap();
    let package = fs::read(rig.path("boot.cpio")).unwrap();
    rig.boards(|it| it.replace_package(ALPHA, package));
    rig.power(ALPHA, true);

    let client = &mut rig.connect();

    rig.assert_reads("db", "db");
    assert_roles(client, &[("db-data", &[Attached]), ("spare", &[Foreign])]);
    assert_eq!(
        rig.boards(|it| it.read(ALPHA, "spare", 4)).unwrap(),
        b"left"
    );
}

#[test]
fn a_standalone_boards_volume_is_foreign_in_a_running_cluster_until_it_is_adopted() {
    let card = Rig::standalone().image_card(ALPHA);
    let rig = Rig::real("");
    let client = &mut rig.connect();
    rig.boards(|it| it.replace_disk(ALPHA, card));
    rig.power(ALPHA, true);
    rig.recover();

    assert_roles(client, &[("db-data", &[Foreign])]);
    rig.append(&table("db", 1));
    let refusal = apply(client, false).unwrap_err().message;
    assert!(refusal.contains("`hearth volume adopt "), "{refusal}");
    adopt(client, "db-data").unwrap();
    apply(client, false).unwrap();
    rig.assert_reads("db", "db");
}
