//! A cluster grows from one board and shrinks again, on boards with real pools and journals.

use std::cell::Cell;
use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;

use cluster_proto::ids::BoardId;
use cluster_proto::state::types::{Operation, Wanted};
use hearth_client::membership::{NewBoard, plan_add_board, plan_remove_board};
use hearth_client::migrate::plan_migrate;
use hearth_client::upgrade::{Loader, OutdatedBoard, UpgradeHost};
use hearth_client::volumes::plan_copies;
use hearth_client::{Client, Code, Done, Plan as _, Result};
use test_boards::Io;

use super::real_boards::{RealBoards, blank_disk};
use super::rig::*;

const ONE_BOARD: &str = "\
[cluster]
name = 'home'
standalone = false
patience = 1500

[[board]]
name = 'alpha' # under the stairs
address = '10.7.0.1/24'

[[guest]]
name = 'db'
memory = 16
kernel = 'disks'
nic = [{}]
disk = [{ image = 'rows.img', volume = 'data', size = 4 }]
";

/// The operator, who writes the boards' packages.
struct Home {
    rig: Rig<RealBoards>,
    /// While this is set, no package can be replaced.
    has_broken_cards: Cell<bool>,
}

impl Home {
    fn new() -> Self {
        Self {
            rig: Rig::real_from(ONE_BOARD, &["alpha"]),
            has_broken_cards: Cell::new(false),
        }
    }

    fn add(&self, client: &mut Client, board: usize) -> Result<Done> {
        let address = format!("10.7.0.{}/24", board + 1);
        let request = request!("name": BOARDS[board], "address": address, "second_copies": true, "wait": "unlimited");
        plan_add_board(client, request, self, self)?.execute(client)
    }

    fn remove(&self, client: &mut Client, board: usize) -> Result<Done> {
        plan_remove_board(client, request!("name": BOARDS[board]), self)?.execute(client)
    }

    /// Checks the word that `db` wrote last, and has it write the next one.
    #[track_caller]
    fn assert_data(&self, last: &str, next: &str) {
        self.rig.boards(|boards| {
            assert!(boards.wait(Duration::from_secs(60), |it| it.owner("db").is_some()));
            assert!(
                boards
                    .io("db", Io::Read(0, 512))
                    .starts_with(last.as_bytes())
            );
            boards.write("db", 0, next.as_bytes());
        });
    }

    /// Checks the number of voters, and that the file and the cluster agree.
    #[track_caller]
    fn assert_voters(&self, voters: usize) {
        let client = &mut self.rig.connect();
        assert_eq!(
            client.view().unwrap().state.membership.boards().len(),
            voters
        );
        let plan = hearth_client::apply::plan_apply(client, request!()).unwrap();
        assert_eq!(plan.preview().steps, [""; 0]);
    }
}

impl NewBoard for Home {
    fn prepare(&self, _: &mut Client, name: &str) -> Result<Option<String>> {
        let package = self.rig.path("new.cpio");
        self.pack(name, &package)?;
        let package = fs::read(package).unwrap();
        self.rig.boards(|it| it.add(package, blank_disk()));
        Ok(None)
    }
}

impl UpgradeHost for Home {
    fn image_id(&self) -> u64 {
        1
    }

    fn pack(&self, board: &str, to: &Path) -> Result<()> {
        pack_board(&self.rig.path("cluster.toml"), board, to)
    }

    fn check_package(&self, _: u64) -> Result<()> {
        Ok(())
    }

    fn check_firmware(&self) -> Result<Option<String>> {
        unreachable!("these boards have no boot partitions")
    }

    fn write_boot_partition(&self, _: &File, _: u64, _: &str, _: &Path) -> Result<u64> {
        unreachable!("these boards have no boot partitions")
    }

    fn external_loader(&self) -> Option<Box<dyn Loader + '_>> {
        Some(Box::new(self))
    }
}

impl Loader for &Home {
    fn replace_package(
        &mut self,
        _: &mut Client,
        board: &OutdatedBoard,
        package: &Path,
    ) -> Result<()> {
        if self.has_broken_cards.get() {
            return Err(Code::Failed.error("the card cannot be written"));
        }
        let board = BOARDS.iter().position(|it| *it == board.name).unwrap();
        let package = fs::read(package).unwrap();
        self.rig.boards(|it| it.replace_package(board, package));
        Ok(())
    }

    fn start_trial(
        &mut self,
        _: &mut Client,
        _: &OutdatedBoard,
        _: &Path,
        _: Duration,
    ) -> Result<()> {
        unreachable!("no board restarts")
    }

    fn commit(&mut self, _: &mut Client, _: &OutdatedBoard) -> Result<()> {
        unreachable!("no board restarts")
    }

    fn roll_back(&mut self, _: &mut Client, _: &OutdatedBoard) -> Result<()> {
        unreachable!("no board restarts")
    }
}

#[test]
fn a_guest_keeps_its_data_from_one_board_to_three_and_back() {
    let home = Home::new();
    let client = &mut home.rig.connect();
    home.assert_data("rows", "one.");
    home.add(client, BETA).unwrap();
    home.assert_voters(1);
    home.assert_data("one.", "two.");
    home.add(client, GAMMA).unwrap();
    home.assert_voters(3);

    home.rig.power(ALPHA, false);
    home.assert_data("two.", "gone");
    home.remove(client, ALPHA).unwrap();
    home.assert_voters(1);
    home.assert_data("gone", "two.");
    home.remove(client, BETA).unwrap();
    home.rig.power(BETA, false);
    home.rig.power(GAMMA, true);
    home.assert_voters(1);
    home.assert_data("two.", "one.");
    assert_fails(home.remove(client, GAMMA), Code::Conflict);
}

#[test]
fn a_stopped_guest_gets_its_second_copy() {
    let home = Home::new();
    let client = &mut home.rig.connect();
    home.assert_data("rows", "one.");
    let (guest, wanted) = (
        client.view().unwrap().guest_named("db").unwrap(),
        Wanted::Stopped,
    );
    client.propose(Operation::Want { guest, wanted }).unwrap();
    home.rig.settle();
    home.add(client, BETA).unwrap();
    let copy = home.rig.boards(|it| it.read(BETA, "data", 4));
    assert_eq!(copy.unwrap(), b"one.");
}

#[test]
fn a_guest_with_a_pending_change_is_named() {
    let home = Home::new();
    home.rig.connect();
    home.assert_data("rows", "one.");
    home.rig.edit("memory = 16", "memory = 32");
    let client = &mut home.rig.client();
    apply(client, false).unwrap();
    let request = request!("name": "beta", "address": "10.7.0.2/24", "second_copies": true, "wait": "unlimited");
    let steps = plan_add_board(client, request, &home, &home)
        .unwrap()
        .preview()
        .steps;
    let advice = "`hearth guest reboot db`, and then run `hearth volume copies data 2`";
    assert!(steps.last().unwrap().ends_with(advice), "{steps:?}");
}

#[test]
fn no_second_board_is_made_while_the_first_has_its_old_package() {
    let home = Home::new();
    let client = &mut home.rig.connect();
    home.assert_data("rows", "one.");
    home.has_broken_cards.set(true);
    let error = home.add(client, BETA).unwrap_err();
    assert!(
        error
            .to_string()
            .contains("`hearth board add beta` continues"),
        "{error}"
    );
    assert!(!home.rig.path("new.cpio").exists());

    home.rig.power(ALPHA, true);
    home.assert_data("one.", "more");
    home.has_broken_cards.set(false);
    home.add(&mut home.rig.client(), BETA).unwrap();
    for board in [ALPHA, BETA] {
        home.rig.boards(|it| it.turn_on(board));
    }
    home.assert_voters(1);
    let copy = home.rig.boards(|it| it.read(BETA, "data", 4));
    assert_eq!(copy.unwrap(), b"more");
    let file = fs::read_to_string(home.rig.path("cluster.toml")).unwrap();
    assert!(
        file.contains("# under the stairs") && file.contains("copies = 2"),
        "{file}"
    );
}

#[test]
fn a_removal_continues_after_a_copy_was_dropped_and_installs_no_untried_settings() {
    let home = Home::new();
    let client = &mut home.rig.connect();
    home.assert_data("rows", "one.");
    home.add(client, BETA).unwrap();
    let request = request!("name": "data", "copies": 1, "wait": "unlimited");
    plan_copies(client, request)
        .unwrap()
        .execute(client)
        .unwrap();

    home.rig.edit("10.7.0.1/24", "10.7.0.1/16");
    let error = home.remove(&mut home.rig.client(), BETA).unwrap_err();
    assert!(
        error.to_string().contains("other settings for alpha"),
        "{error}"
    );
    home.rig.edit("10.7.0.1/16", "10.7.0.1/24");
    assert_fails(home.remove(client, GAMMA), Code::NotFound);
    home.remove(client, BETA).unwrap();
    home.assert_voters(1);
    home.assert_data("one.", "more");
}

/// Two boards, of which beta runs `db`. Only alpha votes.
fn with_guest_on_the_second_board() -> Home {
    let home = Home::new();
    let client = &mut home.rig.connect();
    home.add(client, BETA).unwrap();
    let request = request!("guest": "db", "to": "beta", "wait": "unlimited");
    plan_migrate(client, request)
        .unwrap()
        .execute(client)
        .unwrap();
    home.rig.settle();
    home
}

#[test]
fn a_sole_voter_takes_a_silent_network_for_an_outage() {
    with_guest_on_the_second_board().rig.boards(|boards| {
        let boots = boards.drive("db").boots();
        boards.cut_network(Duration::from_secs(60));
        boards.sleep(Duration::from_secs(80));
        assert_eq!(boards.owner("db"), Some(BETA));
        assert_eq!(boards.drive("db").boots(), boots);
    });
}

#[test]
fn a_sole_voter_that_hears_other_traffic_fails_over_without_a_grace() {
    with_guest_on_the_second_board().rig.boards(|boards| {
        let stranger = boards.open_socket();
        boards.turn_off(BETA);
        for _ in 0..50 {
            boards.send(stranger, "10.7.0.1:9".parse().unwrap(), b"chatter");
            boards.sleep(Duration::from_millis(100));
        }
        assert_eq!(boards.owner("db"), Some(ALPHA));
    });
}

#[test]
fn a_sole_voter_does_not_wait_for_ever_on_a_silent_network() {
    with_guest_on_the_second_board().rig.boards(|boards| {
        boards.turn_off(BETA);
        boards.sleep(Duration::from_secs(140));
        assert_eq!(boards.owner("db"), Some(ALPHA));
    });
}

#[test]
fn a_guest_that_waits_for_a_dead_board_does_not_block_its_removal() {
    let home = with_guest_on_the_second_board();
    home.assert_data("rows", "one.");
    let client = &mut home.rig.connect();
    let drain_alpha = |on| Operation::Drain {
        board: BoardId(0),
        on,
        downtime: None,
    };
    client.propose(drain_alpha(true)).unwrap();
    home.rig.boards(|boards| {
        boards.turn_off(BETA);
        boards.sleep(Duration::from_secs(140));
    });
    let plan = plan_remove_board(client, request!("name": "beta"), &home).unwrap();
    assert_eq!(
        plan.preview().destroys[0],
        "db stops waiting for beta, and loses its memory"
    );
    plan.execute(client).unwrap();
    client.propose(drain_alpha(false)).unwrap();
    home.assert_data("one.", "two.");
}

#[test]
fn new_board_gets_the_gateway_that_leads_to_the_time_server() {
    const ADDRESS: &str = "address = '10.7.0.1/24'";
    let text = ONE_BOARD.replace(ADDRESS, &format!("{ADDRESS}\ngateway = '10.7.0.254'"));
    let home = Home {
        rig: Rig::real_from(&text, &["alpha"]),
        has_broken_cards: Cell::new(false),
    };
    home.add(&mut home.rig.connect(), 1).unwrap();
    let text = fs::read_to_string(home.rig.path("cluster.toml")).unwrap();
    let beta = "address = \"10.7.0.2/24\"\ngateway = \"10.7.0.254\"";
    assert!(text.contains(beta), "{text}");
}

#[test]
fn removing_a_dead_board_names_the_kept_volumes_that_cannot_be_compared() {
    let home = Home::new();
    home.add(&mut home.rig.connect(), BETA).unwrap();
    let client = &mut home.rig.connect();
    let request = request!("name": "both", "bytes": MIB, "boards": ["alpha", "beta"]);
    let plan = hearth_client::volumes::plan_create(client, request).unwrap();
    plan.execute(client).unwrap();
    home.rig.power(BETA, false);
    let plan = plan_remove_board(client, request!("name": "beta"), &home).unwrap();
    let losses = plan.preview().destroys.concat();
    assert!(
        losses.contains("volume both loses its copy on beta"),
        "{losses}"
    );
}

#[test]
fn removing_a_board_names_the_kept_and_foreign_volumes_that_leave_with_it() {
    let home = Home::new();
    let client = &mut home.rig.connect();
    home.add(client, BETA).unwrap();
    let client = &mut home.rig.connect();
    for (name, boards) in [("alone", &["beta"][..]), ("both", &["alpha", "beta"])] {
        let request = request!("name": name, "bytes": MIB, "boards": boards);
        let plan = hearth_client::volumes::plan_create(client, request).unwrap();
        plan.execute(client).unwrap();
    }
    home.rig.boards(|it| it.put(BETA, "stray", b"mine", 1));
    let plan = plan_remove_board(client, request!("name": "beta"), &home).unwrap();
    let losses = plan.preview().destroys.concat();
    let is_named = |name| losses.contains(&format!("volume {name} (1 MiB) leaves"));
    assert_eq!(
        ["alone", "both", "stray"].map(is_named),
        [true, false, true],
        "{losses}"
    );
    plan.execute(client).unwrap();
    let state = home.rig.client().view().unwrap().state;
    let kept = Vec::from_iter(
        state
            .kept_volumes()
            .map(|it| (it.name.as_str(), it.boards.len())),
    );
    assert_eq!(kept, [("both", 1)]);
}
