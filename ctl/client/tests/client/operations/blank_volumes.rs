//! Boards with real pools create and grow guests' volumes while no tool runs.

use std::time::Duration;

use cluster_proto::state::types::{Operation, Wanted};
use hearth_client::Plan as _;
use hearth_client::volumes::plan_grow;
use serde_json::json;
use test_boards::Io;

use super::edits::edit;
use super::real_boards::{RealBoards, blank_disk};
use super::rig::*;

const EMPTY: &str = r"\x00\x00\x00\x00";

fn db_table(keys: &str, copies: usize) -> String {
    format!(
        "[[guest]]\nname = 'db'\nmemory = 16\nkernel = 'disks'\n{keys}\n\
         disk = [{{ volume = 'data', size = 2, copies = {copies} }}]\n"
    )
}

impl Rig<RealBoards> {
    fn idle(&self) {
        self.boards(|it| it.sleep(Duration::from_secs(20)));
    }

    fn sizes_mib(&self, boards: [usize; 2]) -> [Option<usize>; 2] {
        boards.map(|board| self.boards(|it| it.size(board, "data")).map(|it| it >> 20))
    }
}

#[test]
fn a_board_creates_a_new_guests_volume_but_never_again() {
    let rig = Rig::real("");
    let mut client = rig.connect();
    rig.append(&db_table("board = 'gamma'\nwanted = 'stopped'", 1));
    apply(&mut client, false).unwrap();
    assert!(apply(&mut client, false).unwrap().changes.is_empty());
    assert_eq!(rig.volumes(), [format!("gamma/data: {EMPTY}")]);
    rig.want(DB, Wanted::Running);
    rig.boards(|it| it.write("db", 0, b"mine"));

    rig.boards(|it| it.replace_disk(GAMMA, blank_disk()));
    rig.power(GAMMA, true);
    rig.idle();
    assert_eq!(rig.volumes(), [""; 0]);
    assert!(!rig.runs(DB));
}

#[test]
fn a_new_card_gets_a_pending_disk_and_takes_the_guest_over_with_it() {
    let rig = Rig::real(&db_table("", 2));
    let mut client = rig.connect();
    rig.boards(|it| it.write("db", 0, b"mine"));
    let disk = json!({ "add_disk": { "name": "more", "size_mib": 1 } });
    edit(&mut client, "db", disk).unwrap();
    rig.boards(|it| it.replace_disk(BETA, blank_disk()));
    rig.power(BETA, true);
    rig.idle();
    rig.power(ALPHA, false);
    assert_eq!(
        rig.boards(|it| it.io("db", Io::Read(0, 512)))[..4],
        *b"mine"
    );
    let state = client.view().unwrap().state;
    assert_eq!((state.replicated(DB).count(), state.pending(DB)), (2, None));
}

#[test]
fn a_stopped_guest_gets_a_disk_while_one_of_its_boards_is_off() {
    let rig = Rig::real(&db_table("", 2));
    let mut client = rig.connect();
    rig.boards(|it| it.write("db", 0, b"mine"));
    rig.want(DB, Wanted::Stopped);
    rig.power(ALPHA, false);
    let disk = json!({ "add_disk": { "name": "more", "size_mib": 1 } });
    edit(&mut client, "db", disk).unwrap();
    rig.want(DB, Wanted::Running);
    rig.boards(|it| it.write("db", 0, b"last"));
    rig.power(ALPHA, true);
    rig.idle();
    assert!(rig.has("alpha/data: last") && rig.has(&format!("alpha/db-more: {EMPTY}")));
    assert_eq!(client.view().unwrap().state.in_sync(DB).len(), 2);
}

#[test]
fn a_running_guest_starts_with_its_first_volume_while_a_board_is_off() {
    let rig = Rig::real(&db_table("", 2));
    let mut client = rig.connect();
    rig.power(BETA, false);
    rig.edit("volume = 'data'", "volume = 'other'");
    apply(&mut client, true).unwrap();
    rig.boards(|it| it.write("db", 0, b"mine"));
    rig.power(BETA, true);
    rig.idle();
    assert!(rig.has("beta/other: mine"));
}

#[test]
fn a_growth_ends_without_the_tool_whichever_copy_has_missed_it() {
    for (off, wanted) in [(ALPHA, Wanted::Stopped), (BETA, Wanted::Running)] {
        let rig = Rig::real(&db_table("", 2));
        let mut client = rig.connect();
        rig.boards(|it| it.write("db", 0, b"mine"));
        rig.want(DB, wanted);
        rig.power(off, false);
        let plan = plan_grow(&mut client, request!("name": "data", "bytes": 5 * MIB));
        assert!(!plan.unwrap().execute(&mut client).unwrap().pending);
        rig.power(off, true);
        rig.idle();
        assert_eq!(rig.sizes_mib([ALPHA, BETA]), [Some(5); 2]);
    }
}

#[test]
fn a_guest_that_starts_on_the_smaller_copy_gets_the_larger_size() {
    let rig = Rig::real(&db_table("", 2));
    let mut client = rig.connect();
    rig.boards(|it| it.write("db", 0, b"mine"));
    rig.want(DB, Wanted::Stopped);
    rig.boards(|it| it.fill(ALPHA, 1));
    let volume = client.view().unwrap().state.definition(DB).volumes[0].id;
    let (guest, mib) = (DB, 9);
    rig.submit(Operation::GrowVolume { guest, volume, mib });
    assert_eq!(rig.sizes_mib([ALPHA, BETA]), [Some(2), Some(9)]);
    let wanted = Wanted::Running;
    rig.submit(Operation::Want { guest, wanted });
    rig.boards(|it| it.delete(ALPHA, "ballast"));
    rig.idle();
    rig.boards(|it| it.write("db", 8 * MIB, b"tail"));
    assert_eq!(rig.sizes_mib([ALPHA, BETA]), [Some(9); 2]);
    assert!(rig.has("alpha/data: mine") && rig.has("beta/data: mine"));
    assert_eq!(client.view().unwrap().state.in_sync(DB).len(), 2);
}
