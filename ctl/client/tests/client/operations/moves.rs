//! Copies that move or are rebuilt while boards fail, on boards with real pools. An unfinished copy never counts.

use std::time::Duration;

use cluster_proto::ids::{BoardId, BoardSet};
use cluster_proto::state::types::{Denied, Operation, Outcome, Replicas, Wanted};
use hearth_client::volumes::{plan_copies, plan_export, plan_force, plan_move, plan_remove};
use hearth_client::{Client, Code, LossKind, Plan as _, status};
use test_boards::{Boards, Io};

use super::real_boards::{RealBoards, blank_disk};
use super::rig::*;

const DB_TABLE: &str = "\
[[guest]]
name = 'db'
memory = 16
kernel = 'disks'
nic = [{}]
disk = [{ image = 'rows.img', volume = 'data', size = 8, copies = 2, replace_after = 60 }]
";
/// Enough boards for a fourth copy, and for a quorum without two of them.
const FIVE_BOARDS: [&str; 5] = ["alpha", "beta", "gamma", "delta", "kappa"];
const DELTA: usize = 3;
const KAPPA: usize = 4;
const PIECE: usize = 32 << 10;
/// What the guest has written: enough for a resync to be interrupted.
const DATA_BYTES: usize = 4 * MIB;
const PATIENCE: Duration = Duration::from_secs(120);

/// A cluster whose guest `db` runs on alpha, and has its other copy on beta.
fn start() -> Rig<RealBoards> {
    write_data(Rig::real(DB_TABLE))
}

/// The same on five boards, with a third copy on gamma.
fn start_with_three_copies() -> Rig<RealBoards> {
    let mut configuration =
        String::from("cluster = { name = 'home', failover_timeout = '1500ms' }\n");
    for (number, name) in (1..).zip(FIVE_BOARDS) {
        configuration += &format!("[[board]]\nname = '{name}'\naddress = '10.7.0.{number}/24'\n");
    }
    configuration += &DB_TABLE.replace("copies = 2", "copies = 3");
    let rig = write_data(Rig::real_from(&configuration, &FIVE_BOARDS));
    rig.expect_copies_on(&[ALPHA, BETA, GAMMA]);
    rig
}

fn write_data(rig: Rig<RealBoards>) -> Rig<RealBoards> {
    rig.connect();
    rig.want(DB, Wanted::Stopped);
    rig.want(DB, Wanted::Running);
    rig.boards(|it| {
        assert_eq!(it.owner("db"), Some(ALPHA));
        (0..DATA_BYTES)
            .step_by(PIECE)
            .for_each(|at| it.write("db", at, &[b'd'; PIECE]));
    });
    rig
}

fn set(boards: &Boards) -> Replicas {
    boards.state(|it| it.replicas(DB).unwrap().clone())
}

fn board_set(boards: &[usize]) -> BoardSet {
    boards.iter().map(|it| BoardId(*it as u8)).collect()
}

fn troubles(client: &mut Client) -> String {
    status::query(client).unwrap().troubles.join("\n")
}

impl Rig<RealBoards> {
    /// Turns alpha off once gamma has the beginning of the data.
    fn lose_sender(&self) {
        self.lose_sender_to(GAMMA);
    }

    fn lose_sender_to(&self, receiver: usize) {
        self.boards(|it| {
            let deadline = it.now() + PATIENCE;
            while it.size(receiver, "data").is_none()
                || it.read(receiver, "data", 1).unwrap() != b"d"
            {
                assert!(it.now() < deadline, "no resync begins");
                let step = match set(it).boards.has(BoardId(receiver as u8)) {
                    true => Duration::from_millis(1),
                    false => Duration::from_millis(200),
                };
                it.sleep(step);
            }
            it.turn_off(ALPHA);
            assert!(
                it.read(receiver, "data", DATA_BYTES)
                    .unwrap()
                    .ends_with(&[0])
            );
        });
    }

    /// Moves beta's copy to gamma, and waits for nothing.
    fn begin_move(&self) {
        let (client, request) = (
            &mut self.client(),
            request!("guest": "db", "from": "beta", "to": "gamma"),
        );
        plan_move(client, request).unwrap().execute(client).unwrap();
    }

    /// Waits until the guest has its copies on these boards alone, and checks their data.
    #[track_caller]
    fn expect_copies_on(&self, boards: &[usize]) {
        let wanted = board_set(boards);
        self.boards(|it| {
            let is_whole =
                |it: &Boards| set(it).boards == wanted && it.state(|it| it.in_sync(DB)) == wanted;
            assert!(it.wait(PATIENCE, is_whole), "{:?}", set(it));
            assert_eq!(usize::from(set(it).rules.copies), boards.len());
            for &board in boards {
                assert!(it.read(board, "data", DATA_BYTES).unwrap() == [b'd'; DATA_BYTES]);
            }
        });
    }

    /// Moves gamma's third copy to delta, and turns alpha and beta off before delta has all data.
    fn with_only_a_former_copy() -> Self {
        let rig = start_with_three_copies();
        let client = &mut rig.client();
        let request = request!("guest": "db", "from": "gamma", "to": "delta");
        plan_move(client, request).unwrap().execute(client).unwrap();
        rig.lose_sender_to(DELTA);
        rig.power(BETA, false);
        rig
    }

    /// Forces gamma's former copy as `status` advises, and checks that the guest has its data.
    #[track_caller]
    fn follow_advice_to_gamma(&self) {
        self.boards(|it| it.sleep(Duration::from_secs(30)));
        let client = &mut self.client();
        let advice = troubles(client);
        assert!(
            advice.contains("`hearth volume force db --board gamma`"),
            "{advice}"
        );
        let force = plan_force(client, request!("guest": "db", "board": "gamma")).unwrap();
        assert!(force.steps.concat().contains("instead of delta"));
        assert!(
            force
                .destroys
                .iter()
                .any(|it| it.kind == LossKind::Rollback)
        );
        force.execute(client).unwrap();
        self.boards(|it| {
            assert!(it.wait(PATIENCE, |it| it.owner("db") == Some(GAMMA)));
            let last = (DATA_BYTES / 512 - 1) as u64;
            assert_eq!(it.io("db", Io::Read(last, 512)), [b'd'; 512]);
        });
    }

    /// Leaves the stopped guest with an incomplete copy on gamma, while alpha and beta are off.
    fn with_only_an_incomplete_copy() -> Self {
        let rig = start();
        rig.power(BETA, false);
        rig.want(DB, Wanted::Stopped);
        rig.lose_sender();
        rig
    }
}

#[test]
fn the_guest_runs_from_the_old_copy_if_the_sender_dies() {
    let rig = start();
    rig.begin_move();
    rig.lose_sender();
    rig.boards(|it| {
        assert!(it.wait(PATIENCE, |it| it.owner("db") == Some(BETA)));
        it.sleep(Duration::from_secs(3));
        let last = (DATA_BYTES / 512 - 1) as u64;
        assert_eq!(it.io("db", Io::Read(last, 512)), [b'd'; 512]);
    });
    // The boards give alpha up after `replace_after`, and beta stays instead.
    rig.expect_copies_on(&[BETA, GAMMA]);
}

#[test]
fn the_boards_finish_the_move_of_a_stopped_guests_copy_after_a_power_cut() {
    let rig = start();
    rig.want(DB, Wanted::Stopped);
    rig.begin_move();
    rig.lose_sender();
    rig.boards(|it| {
        it.turn_off(BETA);
        it.turn_off(GAMMA);
        (ALPHA..=GAMMA).for_each(|board| it.turn_on(board));
    });
    rig.expect_copies_on(&[ALPHA, GAMMA]);
    assert_eq!(troubles(&mut rig.client()), "");
}

#[test]
fn a_move_can_be_repeated_or_cancelled_and_other_changes_wait_for_it() {
    let rig = start();
    rig.begin_move();
    rig.boards(|it| it.turn_off(GAMMA));
    rig.begin_move();
    let client = &mut rig.client();
    assert_fails(
        plan_copies(client, request!("name": "data", "copies": 3)),
        Code::Busy,
    );
    let early = plan_remove(client, request!("name": "data", "boards": ["beta"])).unwrap_err();
    assert!(early.message.contains("is still moving"), "{early}");
    let cancel = plan_move(client, request!("guest": "db", "to": "beta")).unwrap();
    let answer = cancel.execute(client).unwrap().done;
    assert!(answer.contains("move is cancelled"), "{answer}");
    rig.expect_copies_on(&[ALPHA, BETA]);
}

#[test]
fn a_rebuilds_incomplete_copy_is_refused_and_the_lost_one_is_advised() {
    let rig = Rig::with_only_an_incomplete_copy();
    // What gamma knows about its copy has to be on its disk.
    rig.power(GAMMA, false);
    rig.power(GAMMA, true);
    rig.power(BETA, true);
    let client = &mut rig.client();
    let advice = troubles(client);
    assert!(
        advice.contains("`hearth volume force db --board beta`"),
        "{advice}"
    );
    let error = plan_force(client, request!("guest": "db", "board": "gamma")).unwrap_err();
    assert!(error.message.contains("on gamma is incomplete"), "{error}");
    let (guest, board) = (DB, BoardId(GAMMA as u8));
    let why = Denied::NoData;
    assert_eq!(
        client.propose(Operation::Force { guest, board }).unwrap(),
        Outcome::Refused { why }
    );

    let force = plan_force(client, request!("guest": "db", "board": "beta")).unwrap();
    force.execute(client).unwrap();
    rig.expect_copies_on(&[BETA, GAMMA]);
}

#[test]
fn an_incomplete_copy_that_is_forced_while_its_board_is_off_never_counts() {
    let rig = Rig::with_only_an_incomplete_copy();
    rig.power(GAMMA, false);
    rig.power(BETA, true);
    rig.boards(|it| it.turn_on(ALPHA));
    let (guest, board) = (DB, BoardId(GAMMA as u8));
    rig.boards(|it| assert!(it.wait(PATIENCE, |it| it.state(|it| it.tenure(board).0 == 0))));
    rig.submit(Operation::Force { guest, board });
    rig.submit(Operation::Want {
        guest,
        wanted: Wanted::Running,
    });
    rig.power(GAMMA, true);
    rig.boards(|it| it.sleep(Duration::from_secs(20)));
    assert!(!rig.runs(DB) && rig.boards(|it| set(it).forced));
    let client = &mut rig.client();
    let advice = troubles(client);
    assert!(
        advice.contains("the copy on gamma was chosen, but"),
        "{advice}"
    );
    let force = plan_force(client, request!("guest": "db", "board": "alpha")).unwrap();
    force.execute(client).unwrap();
    rig.expect_copies_on(&[ALPHA, GAMMA]);
}

#[test]
fn an_incomplete_copy_is_exported_only_as_salvage() {
    let rig = Rig::with_only_an_incomplete_copy();
    rig.power(BETA, true);
    let (client, file) = (&mut rig.client(), rig.path("half.img"));
    let plain = plan_export(
        client,
        request!("name": "data", "file": file, "boards": ["gamma"]),
    );
    assert_fails(plain, Code::Conflict);
    let salvage = plan_export(
        client,
        request!("name": "data", "file": file, "boards": ["gamma"], "salvage": true),
    );
    let exported = salvage.unwrap().execute(client).unwrap();
    assert!(exported.damage.is_some() && std::fs::read(&file).unwrap().starts_with(b"d"));
}

#[test]
fn the_dropped_one_of_three_copies_is_advised_if_the_other_disks_are_lost() {
    let rig = Rig::with_only_a_former_copy();
    for board in [ALPHA, BETA] {
        rig.boards(|it| it.replace_disk(board, blank_disk()));
        rig.power(board, true);
    }
    rig.follow_advice_to_gamma();
    rig.expect_copies_on(&[ALPHA, BETA, GAMMA]);
}

#[test]
fn the_dropped_one_of_three_copies_is_advised_if_the_other_boards_stay_off() {
    let rig = Rig::with_only_a_former_copy();
    rig.follow_advice_to_gamma();
    // The boards rebuild one copy at a time, each after `replace_after`.
    rig.boards(|it| it.sleep(PATIENCE));
    rig.expect_copies_on(&[GAMMA, DELTA, KAPPA]);
}

#[test]
fn a_former_copy_that_was_removed_is_neither_advised_nor_forced() {
    let rig = Rig::with_only_a_former_copy();
    let client = &mut rig.client();
    let removal = plan_remove(client, request!("name": "data", "boards": ["gamma"]));
    removal.unwrap().execute(client).unwrap();
    rig.boards(|it| it.sleep(Duration::from_secs(5)));
    let advice = troubles(client);
    assert!(
        advice.contains("restore a backup") && !advice.contains("volume force"),
        "{advice}"
    );
    for board in ["gamma", "kappa"] {
        assert_fails(
            plan_force(client, request!("guest": "db", "board": board)),
            Code::Conflict,
        );
    }
    let (guest, board, instead_of) = (DB, BoardId(KAPPA as u8), BoardId(DELTA as u8));
    let outcome = client.propose(Operation::ForceFormer {
        guest,
        board,
        instead_of,
    });
    assert_eq!(
        outcome.unwrap(),
        Outcome::Refused {
            why: Denied::NoBoard
        }
    );
}
