//! A guest that Kubernetes moves here from another cluster.

use cluster_proto::state::types::{Operation, Wanted};
use hearth_client::managed;

use super::*;

#[test]
fn a_repeated_arrival_replaces_its_own_copy_and_keeps_any_other() {
    let mut site = Site::new();
    let backup = managed::back_up(&mut site.client, "db").unwrap();
    let delete = |site: &Site| {
        site.rig.want(DB, Wanted::Stopped);
        site.rig
            .fake
            .cluster
            .lock()
            .submit(Operation::DeleteGuest { guest: DB });
        site.rig.volumes();
    };
    let count = |site: &Site| {
        site.rig
            .volumes()
            .iter()
            .filter(|it| it.contains("/data"))
            .count()
    };
    delete(&site);
    for board in [ALPHA, BETA] {
        site.rig.disk(board, |it| it.volumes.remove("data"));
    }
    for _ in 0..2 {
        managed::restore(&mut site.client, "db", &backup).unwrap();
        assert_eq!(count(&site), 2);
        delete(&site);
    }

    site.write(SEGMENT, "written since");
    managed::restore(&mut site.client, "db", &backup).unwrap();
    assert_eq!(count(&site), 4);
    assert!(site.bytes(ALPHA, "data-before-1")[SEGMENT..].starts_with(b"written since"));
}
