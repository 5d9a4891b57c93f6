//! Migrations of a guest whose disk stalls just when the guest is to be paused.

use super::*;
use crate::testing::disk_program::Ticket;

const POSTPONED: &str = "guest db resumes, and is paused again later";

/// Starts a migration to board 1 while a write hangs on the owner's disk.
fn migrating_with_hung_write() -> (Lab, FakeDisk, Ticket) {
    let disks = [pool(), pool(), pool()];
    let mut lab = Lab::replicated(|board| disks[board].clone());
    disks[0].state().is_hung = true;
    let write = lab.drive.start(Io::Write(8, vec![2; BLOCK_BYTES]));
    lab.cluster.run_ms(5);
    lab.cluster.execute(Operation::Migrate {
        guest: DB,
        to: Some(BoardId(1)),
        downtime: None,
    });
    (lab, disks[0].clone(), write)
}

#[test]
fn a_stall_only_delays_the_migration() {
    let (mut lab, disk, write) = migrating_with_hung_write();
    lab.cluster.run_until_logged(0, POSTPONED);
    lab.cluster.run_until_logged(0, POSTPONED);
    lab.cluster.run_ms(500);
    assert!(lab.cluster.boards[0].runs("db"));
    disk.state().is_hung = false;
    lab.cluster.wait_for(write).unwrap();
    lab.cluster
        .run_until("the guest has moved", |it| it.owner("db") == Some(1));
    assert_eq!(lab.cluster.boards[0].logged(POSTPONED), 2);
    lab.expect(8, 2);
}

#[test]
fn a_disk_that_answers_nothing_is_left_behind() {
    let (mut lab, _, write) = migrating_with_hung_write();
    lab.cluster.wait_for(write).unwrap();
    assert_eq!((lab.cluster.owner("db"), lab.drive.boots()), (Some(1), 1));
    lab.expect(8, 2);
}
