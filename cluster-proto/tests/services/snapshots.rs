//! Version 7 in snapshots: complete for boards, hidden from older tools, and checked when read.

use cluster_proto::state::ClusterState;
use cluster_proto::state::page::Cursor;
use cluster_proto::wire::codec::{Malformed, Writer};

use super::*;

pub fn pages(cluster: &Cluster, version: u8) -> Vec<Vec<u8>> {
    let (mut pages, mut at) = (Vec::new(), Cursor::START);
    while at != Cursor::END {
        let mut buffer = [0; 300];
        let mut page = Writer::new(&mut buffer);
        at = cluster.0.write_page_for(version, at, &mut page);
        pages.push(page.bytes().to_vec());
    }
    pages
}

pub fn read<const G: usize>(pages: &[Vec<u8>]) -> Result<ClusterState<4, G, 16>, Malformed> {
    let mut state = ClusterState::new();
    pages.iter().try_for_each(|page| state.read_page(page))?;
    Ok(state)
}

fn busy() -> Cluster {
    let mut cluster = Cluster::with_group(group(2, 9), 64);
    cluster.done(Operation::RollGroup {
        group: WEB,
        all: true,
    });
    cluster.change(ServiceChange::Unreachable {
        boards: BoardSet::of(BOARDS[0]),
    });
    cluster.refuses(Operation::DeleteGroup { group: WEB }, Denied::InUse);
    cluster
}

#[test]
fn a_snapshot_has_everything_whatever_the_readers_capacity() {
    let cluster = busy();
    assert_eq!(read::<16>(&pages(&cluster, 7)).unwrap(), cluster.0);
    assert_eq!(
        read::<24>(&pages(&cluster, 7)).unwrap().checksum(),
        cluster.0.checksum()
    );
}

/// Journals hold these bytes, and boards of different builds must derive the same members.
#[test]
fn the_encoding_is_the_golden_one() {
    assert_eq!(busy().0.checksum(), 0x5634_b995_9366_ccda);
}

#[test]
fn older_tools_see_members_as_plain_guests() {
    let cluster = busy();
    for version in [5, 6] {
        let seen = read::<16>(&pages(&cluster, version)).unwrap();
        assert_eq!(seen.guests, cluster.0.guests);
        assert_eq!(
            seen.services().count() + seen.groups().count() + seen.announcements.len(),
            0
        );
        assert_eq!(seen.options, [GuestOptions::NONE; 16]);
        assert!(
            seen.events
                .iter()
                .all(|it| it.what as u8 <= EventKind::Localized as u8)
        );
        assert_eq!(
            seen.answers.iter().last().unwrap().outcome,
            Outcome::Refused {
                why: Denied::Invalid
            }
        );
    }
}

#[test]
fn older_tools_see_a_full_pool_as_a_failed_start() {
    let mut cluster = Cluster::without_guests();
    let guest = cluster.running("db", 64, BOARDS[0]);
    cluster.apply(Command::Observe {
        guest,
        epoch: cluster.epoch(),
        seen: Observation::Gone {
            reason: Reason::PoolFull,
        },
    });
    assert_eq!(cluster.0.terms.version, 7);
    for (version, reason) in [
        (5, Reason::StartFailed),
        (6, Reason::StartFailed),
        (7, Reason::PoolFull),
    ] {
        let seen = read::<16>(&pages(&cluster, version)).unwrap();
        assert_eq!(seen.guest(guest).unwrap().reason, reason);
        assert_eq!(seen.events.iter().last().unwrap().reason, reason);
    }
}

#[test]
fn a_cluster_that_uses_nothing_new_stays_at_version_6() {
    let mut cluster = Cluster::without_guests();
    let guest = cluster.running("db", 64, BOARDS[0]);
    cluster.done(Operation::Protect {
        guest,
        wanted: Protection::Memory,
    });
    cluster.apply(Command::Back {
        guest,
        epoch: cluster.epoch(),
        to: BOARDS[1],
        tenure: cluster.0.tenure(BOARDS[1]),
    });
    cluster.apply(Command::Cap {
        guest,
        epoch: cluster.epoch(),
        cap: 50,
    });
    cluster.apply(Command::Pace {
        lease_ms: 500,
        promise_ms: 500,
    });
    assert_eq!(cluster.0.terms.version, 6);
    assert_eq!(pages(&cluster, 7), pages(&cluster, 6));
}

#[test]
fn inconsistent_items_are_refused() {
    let faults: [fn(&mut Group, &mut Service); 7] = [
        |group, _| group.size = 200,
        |group, _| group.template = GuestId(16),
        |group, _| group.members.set(group.template, true),
        |group, _| group.members.set(GuestId(40), true),
        |group, _| group.retiring.set(GuestId(9), true),
        |_, service| service.draining = service.healthy,
        |_, service| service.spec.ports.clear(),
    ];
    for fault in faults {
        let mut cluster = busy();
        fault(
            cluster.0.groups[0].as_mut().unwrap(),
            cluster.0.services[0].as_mut().unwrap(),
        );
        assert_eq!(
            read::<16>(&pages(&cluster, 7)).err(),
            Some(Malformed::Range)
        );
    }
    let mut cluster = busy();
    cluster.0.announcements = [cluster.0.announcements[0]; 2].into();
    assert_eq!(
        read::<16>(&pages(&cluster, 7)).err(),
        Some(Malformed::Range)
    );
}

#[test]
fn a_group_whose_guests_are_missing_can_still_be_deleted() {
    let mut cluster = busy();
    cluster
        .0
        .guests
        .iter_mut()
        .for_each(|slot| slot.guest = None);
    cluster.done(Operation::DeleteService { service: WWW });
    cluster.done(Operation::DeleteGroup { group: WEB });
    assert_eq!(cluster.0.groups().count(), 0);
}

#[test]
fn older_tools_see_four_of_six_disks() {
    let mut cluster = Cluster::without_guests();
    let guest = cluster.stopped("nas", 64);
    let disk = DiskSpec {
        read_only: false,
        overlay_mib: None,
        serial: Default::default(),
    };
    let gear = DeviceSpec {
        disks: std::iter::repeat_n(disk, 6).collect(),
        ..DeviceSpec::PLAIN
    };
    cluster.done(Operation::Equip { guest, gear });
    assert_eq!(cluster.0.terms.version, 7);
    cluster.0.outfits[0].replicas.sizes.extend([1; 5]);
    for (version, disks, volumes) in [(6, 4, 4), (7, 6, 5)] {
        let seen = read::<16>(&pages(&cluster, version)).unwrap();
        assert_eq!(seen.device_spec(guest).unwrap().disks.len(), disks);
        assert_eq!(seen.outfits[0].replicas.sizes.len(), volumes);
    }
}
