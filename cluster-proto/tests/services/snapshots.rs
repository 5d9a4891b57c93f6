//! Services and groups in snapshots: complete, and checked when read.

use cluster_proto::state::ClusterState;
use cluster_proto::state::page::Cursor;
use cluster_proto::wire::codec::{Malformed, Writer};

use super::*;

pub fn pages(cluster: &Cluster) -> Vec<Vec<u8>> {
    let (mut pages, mut at) = (Vec::new(), Cursor::START);
    while at != Cursor::END {
        let mut buffer = [0; 300];
        let mut page = Writer::new(&mut buffer);
        at = cluster.0.write_page(at, &mut page);
        assert_ne!(page.used(), 0, "an item outgrew a page");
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
    assert_eq!(read::<16>(&pages(&cluster)).unwrap(), cluster.0);
    assert_eq!(
        read::<24>(&pages(&cluster)).unwrap().checksum(),
        cluster.0.checksum()
    );
}

/// Journals hold these bytes, and boards of different builds must derive the same members.
#[test]
fn the_encoding_is_the_golden_one() {
    assert_eq!(busy().0.checksum(), 0xc594_08ef_6826_3752);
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
        assert_eq!(read::<16>(&pages(&cluster)).err(), Some(Malformed::Range));
    }
    let mut cluster = busy();
    cluster.0.announcements = [cluster.0.announcements[0]; 2].into();
    assert_eq!(read::<16>(&pages(&cluster)).err(), Some(Malformed::Range));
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
