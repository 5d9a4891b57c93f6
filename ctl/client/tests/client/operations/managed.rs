//! Guests that Kubernetes manages. `tests/kubernetes` has what needs images by URL.

use cluster_proto::state::types::Wanted;
use hearth_client::apply::plan_apply;
use hearth_client::managed::{self, PlacementStage, SitePlacement};
use hearth_client::{Client, Code, Result};

use super::rig::*;

fn order(client: &mut Client, generation: u32, stage: PlacementStage) -> Result<()> {
    let order = SitePlacement {
        key: SitePlacement::guest_key("db"),
        generation,
        revision: 7,
        stage,
    };
    managed::claim(client, order)
}

/// `db` is in the configuration, and Kubernetes has adopted it.
fn adopted() -> (Rig, Client) {
    let rig = Rig::start();
    let mut client = rig.connect();
    order(&mut client, 1, PlacementStage::Active).unwrap();
    managed::adopt(&mut client, "db").unwrap();
    (rig, client)
}

#[test]
fn apply_leaves_a_guest_of_kubernetes_alone_until_it_is_released() {
    let (rig, mut client) = adopted();
    rig.edit("memory = 16", "memory = 18");
    let report = plan_apply(&mut client, request!()).unwrap().report;
    assert_eq!(report.changes, []);
    assert_eq!(
        report.unmanaged[0].to_string(),
        "guest db (managed by Kubernetes)"
    );

    managed::release(&mut client, "db").unwrap();
    assert!(apply(&mut client, true).unwrap().unmanaged.is_empty());
    assert_eq!(client.view().unwrap().state.definition(DB).memory_mib, 18);
    assert_fails(managed::remove_guest(&mut client, "db"), Code::Conflict);
}

#[test]
fn a_guest_that_has_left_is_started_neither_by_an_old_order_nor_by_an_old_file() {
    let (rig, mut client) = adopted();
    order(&mut client, 2, PlacementStage::Leaving).unwrap();
    rig.want(DB, Wanted::Stopped);
    assert_fails(managed::start(&mut client, "db"), Code::Conflict);
    managed::remove_guest(&mut client, "db").unwrap();
    order(&mut client, 2, PlacementStage::Departed).unwrap();
    assert_fails(
        order(&mut client, 1, PlacementStage::Active),
        Code::StalePlan,
    );

    let refusal = apply(&mut client, true).unwrap_err();
    assert!(
        refusal.message.contains("it may now run at another site"),
        "{refusal}"
    );
    managed::release(&mut client, "db").unwrap();
    apply(&mut client, true).unwrap();
    assert_eq!(rig.volumes(), VOLUMES);
    assert!(rig.runs(DB));
}

#[test]
fn a_template_gets_neither_a_volume_nor_an_address_of_another_guest() {
    let rig = Rig::start();
    let client = &mut rig.connect();
    let mac = client.view().unwrap().state.definition(DB).nics[0].mac;
    let templates = [
        (
            request!("memory": "64Mi", "disks": [{ "name": "a", "volume": "store", "readOnly": true }]),
            "files",
        ),
        (
            request!("memory": "64Mi", "nics": [{ "mac": hearth_pack::written(&mac.octets()) }]),
            "db",
        ),
    ];
    for (template, owner) in templates {
        let refusal = managed::apply_guest(client, "new", template, &[]).unwrap_err();
        assert!(
            refusal
                .message
                .contains(&format!("belongs to guest {owner}")),
            "{refusal}"
        );
    }
}
