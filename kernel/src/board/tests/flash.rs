//! Guests with firmware, whose [program](crate::testing::flash_program) panics if it loses a variable.

use std::cell::Cell;

use cluster_proto::ids::BoardId;
use cluster_proto::manifest::Backing;
use cluster_proto::state::types::{Operation, Protection};
use storage::Kind;

use super::cluster::Cluster;
use super::protection::ready_standby;
use super::streams::WEB;
use crate::testing::FakeDisk;
use crate::testing::flash_program::{BOOTS, CONFIRMED, MUST_RESET};
use crate::testing::package::{firmware_guest, local, replicated};

fn pool() -> FakeDisk {
    FakeDisk::with_pool().with_volume("data", Kind::Thin, 1)
}

fn start(boards: u8, volume: Option<Backing>, disk: fn() -> FakeDisk) -> Cluster {
    CONFIRMED.set(0);
    BOOTS.set(0);
    let mut cluster =
        Cluster::start_with(boards, &[firmware_guest("web", volume)], || Some(disk()));
    set_variables(&mut cluster);
    cluster
}

/// The guest runs on board 0, and board 1 is in sync.
fn start_replicated() -> Cluster {
    let mut cluster = start(3, Some(replicated("data")), pool);
    cluster.run_until("there are two copies", |cluster| {
        cluster.state(2, |state| {
            state
                .replicas(WEB)
                .is_some_and(|it| it.members().len() == 2)
        })
    });
    cluster
}

/// Runs until two more commands have ended. Returns the number of steps that the second took.
#[track_caller]
fn set_variables(cluster: &mut Cluster) -> usize {
    let (last, steps) = (CONFIRMED.get() + 2, Cell::new(0));
    cluster.run_until("the guest sets variables", |_| {
        steps.set(steps.get() + usize::from(CONFIRMED.get() + 1 == last));
        CONFIRMED.get() >= last
    });
    steps.get()
}

/// Calls `disturb` once for each step of a command.
fn at_every_step(cluster: &mut Cluster, disturb: impl Fn(&mut Cluster)) {
    for steps in 0..set_variables(cluster) {
        (0..steps).for_each(|_| cluster.step());
        disturb(cluster);
        set_variables(cluster);
    }
}

#[test]
fn variables_survive_a_reset_with_or_without_a_volume() {
    for volume in [None, Some(local("data"))] {
        at_every_step(&mut start(1, volume, pool), |cluster| {
            MUST_RESET.set(true);
            cluster.run_until_logged(0, "starts again");
        });
    }
}

#[test]
fn variables_survive_a_power_cut() {
    at_every_step(&mut start(1, Some(local("data")), pool), |cluster| {
        cluster.reboot(0)
    });
}

#[test]
fn destroying_the_guest_loses_no_variable_and_no_memory() {
    at_every_step(&mut start(1, Some(local("data")), pool), |cluster| {
        let board = &cluster.boards[0];
        let free = board.free_frames();
        board
            .parts
            .standalone
            .recreate(&board.core, board.parts.guests.all().next().unwrap());
        set_variables(cluster);
        assert_eq!(cluster.boards[0].free_frames(), free);
    });
}

#[test]
fn firmware_and_variables_migrate() {
    for start in [start_replicated, || start(3, None, pool)] {
        at_every_step(&mut start(), |cluster| {
            let to = usize::from(cluster.owner("web") == Some(0));
            cluster.execute(Operation::Migrate {
                guest: WEB,
                to: Some(BoardId(to as u8)),
                downtime: None,
            });
            cluster.run_until("it has moved", |it| {
                it.owner("web") == Some(to) && it.copies() == 1
            });
        });
        assert_eq!(BOOTS.get(), 1);
    }
}

#[test]
fn variables_survive_the_loss_of_the_board() {
    let mut cluster = start_replicated();
    cluster.boards[0].kill();
    set_variables(&mut cluster);
    assert_eq!(BOOTS.get(), 2);
}

#[test]
fn a_command_is_finished_on_the_other_copy_if_the_disk_fails() {
    for steps in (0..12).step_by(2) {
        let mut cluster = start_replicated();
        (0..steps).for_each(|_| cluster.step());
        cluster.boards[0].disk.as_ref().unwrap().state().is_gone = true;
        set_variables(&mut cluster);
        assert_eq!((cluster.owner("web"), BOOTS.get()), (Some(1), 1));
        MUST_RESET.set(true);
        cluster.run_until("it reads the volume", |_| BOOTS.get() == 2);
        set_variables(&mut cluster);
    }
}

#[test]
fn a_standby_finishes_the_command_and_its_volume_has_it() {
    for steps in (0..24).step_by(4) {
        let mut cluster = start_replicated();
        cluster.execute(Operation::Protect {
            guest: WEB,
            wanted: Protection::Memory,
        });
        cluster.run_until("the standby is ready", |it| ready_standby(it, 0).is_some());
        set_variables(&mut cluster);
        (0..steps).for_each(|_| cluster.step());
        cluster.boards[0].kill();
        set_variables(&mut cluster);
        assert_eq!(BOOTS.get(), 1);
        MUST_RESET.set(true);
        set_variables(&mut cluster);
        assert_eq!(BOOTS.get(), 2);
    }
}

#[test]
fn a_guest_whose_variables_have_rotted_does_not_run() {
    let mut cluster = start(3, Some(local("data")), pool);
    let board = &cluster.boards[0];
    board.machine.select();
    board
        .parts
        .pool
        .sync_before_shutdown(board.parts.disk.get().unwrap());
    board.kill();
    let mut sector = [0; 512];
    (0..CONFIRMED.get()).for_each(|at| sector[4 * at as usize] = at as u8 + 1);
    let disk = board.disk.as_ref().unwrap();
    disk.find(&sector)
        .into_iter()
        .for_each(|at| disk.write(at, &[0; 512]));
    cluster.reboot(0);
    // The second attempt shows that the first has not formatted the volume.
    for _ in 0..2 {
        cluster.run_until_logged(0, "the volume with its UEFI variables cannot be read");
    }
}
