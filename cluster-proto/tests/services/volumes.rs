//! Members' volumes.

use std::collections::BTreeSet;

use super::*;

/// A stopped guest with the volume `root`, made from `template`.
fn model(kind: VolumeKind, template: &str) -> NewGuest {
    let mut root = volume("root", kind, 0);
    (root.options.is_thin, root.options.template) = (true, template.try_into().ok());
    let mut guest = connected("model", 64);
    guest.definition.volumes = [root].into();
    guest
}

impl Cluster {
    fn is_deleted(&self, volume: &Volume) -> bool {
        let role = self.0.copy_role(volume.board, &volume.name, volume.id);
        role == CopyRole::Deleted {
            unless_snapshot: true,
        }
    }

    fn with_volumes(kind: VolumeKind) -> Self {
        Self::with_new_group(group(3, 9), model(kind, "debian"))
    }

    fn member_volumes(&self) -> Vec<Volume> {
        self.web()
            .members
            .iter()
            .flat_map(|it| self.0.volumes_of(it))
            .cloned()
            .collect()
    }

    fn record_pools(&mut self, pools: BoardSet) {
        self.apply(Command::Disks {
            disks: BoardDisks { pools },
        });
    }
}

#[test]
fn members_get_volumes_of_their_own_on_different_boards() {
    for (kind, replicas) in [(VolumeKind::Local, 0), (VolumeKind::Replicated, 2)] {
        let mut cluster = Cluster::with_volumes(kind);
        cluster.settle();
        assert_eq!(cluster.0.ready_members(WEB).len(), 3);
        for (volume, board) in cluster.member_volumes().iter().zip(BOARDS) {
            assert!(
                volume
                    .name
                    .starts_with(&format!("web-{}-root-", board.0 + 1))
            );
            assert_eq!(volume.kind, kind);
            assert_eq!(cluster.0.owned_by(board).count(), 1);
            assert!(volume.options.is_thin && !cluster.0.is_new_member(volume.guest));
            assert_eq!(cluster.0.replica_count(board), replicas);
        }
        assert_eq!(cluster.0.template_users("debian").len(), 4);
    }
}

#[test]
fn a_reform_replaces_the_members_that_may_have_written_to_new_volumes() {
    let mut cluster = Cluster::with_volumes(VolumeKind::Local);
    let before = cluster.member_volumes();
    cluster.0.reform(BOARDS[0]);
    cluster.record_pools(cluster.0.disks.pools);
    let kept = Vec::from_iter(cluster.0.kept_volumes().map(|it| it.id));
    assert!(before.iter().all(|it| kept.contains(&it.id)));
    let after = cluster.member_volumes();
    assert!(!after.is_empty() && after.iter().all(|it| !kept.contains(&it.id)));
}

#[test]
fn only_the_removal_by_its_group_discards_a_members_volumes() {
    let mut cluster = Cluster::with_volumes(VolumeKind::Local);
    cluster.settle();
    let volumes = cluster.member_volumes();
    cluster.end(volumes[0].guest);
    cluster.stop(volumes[1].guest);
    cluster.done(Operation::DeleteGuest {
        guest: volumes[1].guest,
    });
    cluster.settle();
    for size in [2, 3] {
        cluster.update(group(size, 9), None);
        cluster.settle();
    }
    assert!(
        volumes
            .iter()
            .map(|it| cluster.is_deleted(it))
            .eq([false, false, true])
    );
    let is_used = |old: &Volume| {
        cluster
            .member_volumes()
            .iter()
            .any(|it| it.name == old.name)
    };
    assert!(
        volumes.iter().map(is_used).eq([true, false, false]),
        "no name is reused"
    );

    let guest = cluster.stopped("heir", 64);
    cluster.add_volume(guest, volumes[2].clone());
    cluster.done(Operation::DeleteGuest { guest });
    let kept = cluster
        .0
        .kept_volumes()
        .find(|it| it.name == volumes[2].name);
    assert_ne!(
        kept.unwrap().id,
        volumes[2].id,
        "a namesake is not deleted with it"
    );
}

#[test]
fn a_roll_gives_new_members_clones_of_the_new_template() {
    let mut cluster = Cluster::with_volumes(VolumeKind::Replicated);
    cluster.settle();
    let old = cluster.member_volumes();
    let guest = cluster.create(model(VolumeKind::Replicated, "trixie"));
    cluster.done(Operation::UpdateGroup {
        group: WEB,
        spec: group(3, 9),
        original: Some(guest),
    });
    assert_eq!(cluster.member_volumes(), old);
    cluster.done(Operation::RollGroup {
        group: WEB,
        all: false,
    });
    assert_eq!(cluster.settle(), 3);
    assert!(cluster.0.template_users("debian").is_empty());
    assert!(old.iter().all(|it| cluster.is_deleted(it)));
    assert!(
        cluster.0.replicas(guest).is_some(),
        "the model keeps its volume"
    );
}

#[test]
fn members_that_have_not_started_leave_boards_without_a_pool() {
    let mut cluster = Cluster::with_volumes(VolumeKind::Replicated);
    cluster.record_pools(BoardSet(0b110));
    cluster.settle();
    let volumes = cluster.member_volumes();
    assert!(
        volumes
            .iter()
            .map(|it| cluster.0.boards_of(it))
            .eq([BoardSet(0b110); 3])
    );

    cluster.record_pools(BoardSet(0b100));
    cluster.done(Operation::RollGroup {
        group: WEB,
        all: true,
    });
    assert_eq!(cluster.0.group_obstacle(WEB), Some(GroupObstacle::NoPool));
    assert_eq!(cluster.member_volumes(), volumes);
}

#[test]
fn replicas_can_be_placed_until_a_copy_counts() {
    let mut cluster = Cluster::without_guests();
    let guest = cluster.create(model(VolumeKind::Replicated, "debian"));
    let place = |bits| Operation::PlaceReplicas {
        guest,
        boards: BoardSet(bits),
    };
    for bits in [0b110, 0b001, 0b111, 1 | 1 << 15] {
        cluster.refuses(place(bits), Denied::NoBoard);
    }
    cluster.done(place(0b101));
    let set = cluster.0.replicas(guest).unwrap();
    assert_eq!(
        (set.boards, set.generation, set.in_sync.len()),
        (BoardSet(0b101), 0, 0)
    );
    cluster.0.guest_mut(guest).unwrap().replicas.generation = 1;
    cluster.refuses(place(0b011), Denied::InUse);
    cluster.0.guest_mut(guest).unwrap().replicas.generation = 0;
    cluster.done(Operation::Force {
        guest,
        board: BOARDS[2],
    });
    cluster.refuses(place(0b011), Denied::InUse);
}

#[test]
fn members_with_firmware_get_their_own_uuids_and_variables() {
    let mut template = model(VolumeKind::Replicated, "debian");
    template.definition.machine = MachineOptions::uefi([1; 16]);
    let serial = VARIABLES_SERIAL.try_into().unwrap();
    template.definition.volumes.extend([Volume {
        serial,
        ..volume("vars", VolumeKind::Replicated, 0)
    }]);
    let mut cluster = Cluster::with_new_group(group(3, 9), template);

    let is_variables = |it: &Volume| {
        it.kind == VolumeKind::Replicated && cluster.0.definition(it.guest).is_variables_volume(it)
    };
    let variables = cluster.member_volumes().into_iter().filter(is_variables);
    assert_eq!(BTreeSet::from_iter(variables.map(|it| it.name)).len(), 3);
    let uuids = |it: &Cluster| {
        BTreeSet::from_iter(
            it.0.guests()
                .map(|guest| it.0.machine_options(guest.0).uuid),
        )
    };
    let before = uuids(&cluster);
    assert_eq!(before.len(), 4);
    let guest = cluster.web().members.iter().next().unwrap();
    cluster.done(Operation::DeleteGuest { guest });
    assert_eq!(uuids(&cluster), before, "the replacement has the same name");
}

#[test]
fn a_local_iso_is_replicated_with_its_guest_unless_another_guest_reads_it() {
    let mut cluster = Cluster::without_guests();
    let mut reader = model(VolumeKind::Local, "debian");
    reader.definition.machine = MachineOptions::uefi([1; 16]);
    reader.definition.volumes[0].read_only = true;
    let (guest, other) = (cluster.create(reader), cluster.stopped("other", 64));
    cluster.add_volume(other, volume("root", VolumeKind::Local, 0));
    cluster.done(Operation::Want {
        guest,
        wanted: Wanted::Running,
    });
    cluster.run(guest, BOARDS[0]);
    let replicate = Operation::Replicate {
        guest,
        to: BOARDS[1],
    };
    cluster.refuses(replicate.clone(), Denied::Invalid);
    cluster.done(Operation::DeleteGuest { guest: other });
    cluster.done(replicate);
}

#[test]
fn a_member_that_reboots_on_a_drained_board_keeps_its_volumes() {
    let mut cluster = Cluster::with_volumes(VolumeKind::Local);
    cluster.settle();
    let (guest, volumes) = (cluster.named("web-1"), cluster.member_volumes());
    cluster.done(Operation::Drain {
        board: BOARDS[0],
        on: true,
        downtime: None,
    });
    cluster.apply(Command::Retire {
        guest,
        epoch: cluster.0.epoch(guest),
        reason: Reason::Placed,
    });
    cluster.end(guest);
    assert_eq!(cluster.0.guest(guest).unwrap().cause(), Reason::Reset);
    cluster.settle();
    assert_eq!(cluster.member_volumes(), volumes);
    assert!(cluster.0.is_live(guest));

    let since = cluster.0.index;
    cluster.update(group(2, 9), None);
    cluster.settle();
    let mut later = cluster.0.events.iter().filter(|it| it.index > since);
    assert!(
        later.all(|it| it.cause() != Reason::Reset),
        "a member that its group stops has not rebooted"
    );
}
