//! A board reads only its own journal.

use cluster_proto::ids::BoardId;
use cluster_proto::node::JournalError;

use crate::site::{Journal, Outcome, Site, empty_state};

fn read_with(journal: &Journal, package: Vec<u8>) -> Outcome {
    let journal = Journal {
        package,
        ..journal.clone()
    };
    let mut state = empty_state();
    let outcome = journal.read(&mut state);
    assert_eq!(outcome.is_err(), state == empty_state());
    outcome
}

#[test]
fn journal_with_marks_belongs_to_one_board_of_one_cluster() {
    let site = Site::open("384702d");
    let journal = site.journal("alpha");
    let foreign = Err(JournalError::Foreign);
    assert_eq!(read_with(&journal, site.package("beta")), foreign);
    let other_cluster = Site::open("0dbbcd2").package("alpha");
    assert_eq!(read_with(&journal, other_cluster), foreign);
    // It has the same name, and another key.
    let rekeyed = Site::open("d9584c5").package("alpha");
    assert!(read_with(&journal, rekeyed).unwrap().is_some());
}

#[test]
fn journal_without_marks_is_recognised_by_its_boards() {
    let site = Site::open("d9584c5");
    let journal = site.journal("alpha");
    let foreign = Err(JournalError::Foreign);
    assert_eq!(read_with(&journal, site.package("beta")), foreign);
    // Its third board is `desk`, not `gamma`.
    let other_cluster = Site::open("0dbbcd2").package("alpha");
    assert_eq!(read_with(&journal, other_cluster), foreign);
    let repacked = Site::open("384702d").package("alpha");
    assert!(read_with(&journal, repacked).unwrap().is_some());
}

#[test]
fn records_of_another_voter_are_foreign() {
    let journal = Journal {
        board: BoardId(0),
        ..Site::open("0dbbcd2").journal("desk")
    };
    assert_eq!(journal.read(&mut empty_state()), Err(JournalError::Foreign));
}
