//! Boards clone and delete the volumes of a group's members.

use cluster_proto::ids::{GroupId, GuestId};
use cluster_proto::manifest::{Backing, Guest};
use cluster_proto::state::types::{
    Draft, GroupSpec, Manager, NewGuest, Operation, Outcome, VolumeOptions,
};
use storage::dataset_info::{Metadata, Role};
use storage::requests::OnFailure;
use storage::{Kind, Snapshot};

use super::cluster::Cluster;
use crate::testing::FakeDisk;
use crate::testing::flash_program::CONFIRMED;
use crate::testing::package::{archive, disk_guest, firmware_guest, local, replicated};

const BOARDS: u8 = 3;

/// The names of members' volumes and snapshots on all disks.
fn stored(lab: &Cluster) -> Vec<String> {
    let of_board = |board: usize| {
        let queue = lab.boards[board].parts.pool.lock().unwrap();
        Vec::from_iter(
            queue
                .pool()
                .datasets()
                .map(|it| it.properties.name.to_string()),
        )
    };
    (0..BOARDS.into())
        .flat_map(of_board)
        .filter(|it| it.starts_with("web-"))
        .collect()
}

fn snapshot(lab: &Cluster, board: usize, volume: &str, role: Role<'_>) {
    let mut queue = lab.boards[board].parts.pool.lock().unwrap();
    let (volume, name) = (queue.pool().find(volume).unwrap().id, role.name());
    let metadata = Metadata {
        id: 7,
        ..Metadata::NEW
    }
    .encode();
    let client = queue.open_client(OnFailure::Stop).unwrap();
    queue
        .change(
            client,
            0,
            Box::new(move |pool| {
                pool.snapshot(&[Snapshot {
                    volume,
                    name: name.clone(),
                    metadata,
                }])
            }),
        )
        .unwrap();
}

fn group(size: u8) -> GroupSpec {
    GroupSpec {
        name: "web".try_into().unwrap(),
        min: size,
        max: size,
        busy_percent: 70,
        addresses: None,
        manager: Manager::Command,
    }
}

/// Replaces the packaged guest by a group that has it as its template, with these options for its volumes.
fn create_group(lab: &mut Cluster, size: u8, options: &[VolumeOptions]) {
    let guest = GuestId(0);
    let mut template = NewGuest::new("model".try_into().unwrap(), 0);
    lab.state(0, |it| {
        template.settings = it.guest(guest).unwrap().settings;
        template.definition = it.definition(guest).clone();
    });
    template.definition.set_volume_options(options);
    lab.execute(Operation::DeleteGuest { guest });
    let draft = Draft::Group {
        group: None,
        spec: group(size),
        template,
    };
    let outcome = lab.submit(test_kit::commit(&draft));
    assert_eq!(outcome, Outcome::Done { number: 0 });
}

/// A group of two, whose members wait until the boards get the template.
fn start(backing: Backing) -> Cluster {
    let model = [Guest {
        starts: false,
        ..disk_guest("model", &[backing])
    }];
    let archives = (0..BOARDS)
        .map(|board| archive(board, BOARDS, &model))
        .collect();
    let mut lab = Cluster::boot(archives, || {
        Some(FakeDisk::with_pool().with_volume("base", Kind::Thin, 4))
    });
    lab.run_until("the pools are recorded", |lab| {
        lab.state(0, |it| it.disks.pools == it.board_set())
    });
    let options = [VolumeOptions {
        is_single_copy_chosen: false,
        is_thin: true,
        template: "debian".try_into().ok(),
        size_mib: 0,
    }];
    create_group(&mut lab, 2, &options);
    lab.run_ms(300);
    assert!(stored(&lab).is_empty() && lab.state(0, |it| it.guests().all(|it| it.2.failures == 0)));
    (0..BOARDS.into()).for_each(|board| snapshot(&lab, board, "base", Role::Template("debian")));
    lab.run_until("the members run", |lab| {
        lab.owner("web-1").and(lab.owner("web-2")).is_some()
    });
    lab
}

#[test]
fn a_removed_members_volume_is_deleted_unless_it_has_a_snapshot() {
    let mut lab = start(local("root"));
    let volume = &stored(&lab)
        .into_iter()
        .find(|it| it.starts_with("web-1-root-"))
        .unwrap();
    snapshot(
        &lab,
        lab.owner("web-1").unwrap(),
        volume,
        Role::Snapshot {
            volume,
            name: "keep",
        },
    );
    lab.submit(Operation::DeleteGroup { group: GroupId(0) });
    lab.run_ms(2_500);
    assert_eq!(stored(&lab), [volume.clone(), format!("{volume}@keep")]);
}

#[test]
fn a_member_with_firmware_gets_variables_without_a_template() {
    let model = [Guest {
        starts: false,
        ..firmware_guest("model", Some(replicated("vars")))
    }];
    let archives = (0..BOARDS).map(|board| archive(board, BOARDS, &model));
    let mut lab = Cluster::boot(archives.collect(), || Some(FakeDisk::with_pool()));
    lab.run_until("the pools are recorded", |lab| {
        lab.state(0, |it| it.disks.pools == it.board_set())
    });
    CONFIRMED.set(0);
    create_group(&mut lab, 1, &[]);
    lab.run_until("the member sets a variable", |_| CONFIRMED.get() > 0);
    assert_eq!(stored(&lab).len(), 2);
}

#[test]
fn a_board_that_was_off_deletes_its_copies_when_it_returns() {
    let mut lab = start(replicated("root"));
    assert_eq!(stored(&lab).len(), 4);
    lab.boards[1].kill();
    lab.submit(Operation::DeleteGroup { group: GroupId(0) });
    lab.run_until("the group is gone", |lab| {
        lab.state(0, |it| it.guests().count() == 0)
    });
    lab.reboot(1);
    lab.run_until("all copies are deleted", |lab| stored(lab).is_empty());
}
