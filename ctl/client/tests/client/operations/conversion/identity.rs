//! The IDs and roles that the datasets of 0.3.0 have after the upgrade.

use std::collections::BTreeSet;

use hearth_client::volumes::{self, VolumeInfo, VolumeRole, plan_adopt, plan_remove};
use hearth_client::{Client, Code, Plan as _};
use serde_json::json;

use super::super::edits::edit;
use super::super::rig::{adopt, assert_fails, request};
use super::site::Tool;
use super::{POOLS, contents, upgrade, wait};

/// A deleted guest's volume on alpha and beta, which the state of 0.3.0 does not record.
const DOUBTFUL: &str = "gone-data";

fn copies(client: &mut Client) -> Vec<VolumeInfo> {
    let disks = volumes::list(client).unwrap().boards.into_iter();
    disks.flat_map(|it| it.volumes).collect()
}

fn doubtful_roles(client: &mut Client) -> Vec<VolumeRole> {
    let doubtful = copies(client).into_iter().filter(|it| it.name == DOUBTFUL);
    doubtful.map(|it| it.role).collect()
}

#[test]
fn guests_volumes_are_attached_and_a_doubtful_one_is_foreign_until_it_is_adopted() {
    let tool = Tool::start(POOLS);
    assert!(upgrade(&tool).unwrap().complete);
    let before = contents(POOLS);
    wait(10);
    let client = &mut tool.client();

    let state = client.view().unwrap().state;
    let mut attached = copies(client);
    attached.retain(|it| it.name != DOUBTFUL);
    assert_eq!(attached.len(), 11);
    for copy in &attached {
        assert_eq!(copy.role, VolumeRole::Attached, "{copy:?}");
        let mut known = state.all_definitions().flat_map(|it| &it.1.volumes);
        let is_known = known.any(|it| it.name == copy.name.as_str() && it.id == copy.id);
        assert!(copy.id.is_valid() && is_known, "{copy:?}");
    }
    let ids = BTreeSet::from_iter(attached.iter().map(|it| it.id.0));
    let names = BTreeSet::from_iter(attached.iter().map(|it| &it.name));
    assert_eq!(ids.len(), names.len());
    assert_eq!(doubtful_roles(client), [VolumeRole::Foreign; 2]);

    // Nothing shows that the two copies are one volume, so the operator chooses.
    assert_fails(adopt(client, DOUBTFUL), Code::InvalidRequest);
    let plan = plan_adopt(client, request!("name": DOUBTFUL, "boards": ["beta"]));
    plan.unwrap().execute(client).unwrap();
    assert_eq!(
        doubtful_roles(client),
        [VolumeRole::Foreign, VolumeRole::Kept]
    );
    let plan = plan_remove(client, request!("name": DOUBTFUL, "boards": ["alpha"]));
    plan.unwrap().execute(client).unwrap();
    edit(
        client,
        "twin",
        json!({ "add_disk": { "volume": DOUBTFUL } }),
    )
    .unwrap();
    wait(60);
    assert_eq!(doubtful_roles(client), [VolumeRole::Attached; 2]);
    assert_eq!(contents(POOLS), before);
}
