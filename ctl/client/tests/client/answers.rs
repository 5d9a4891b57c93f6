//! Answers keep the shape that was released, survive a round trip through JSON, and agree with their schemas.

use hearth_client::boards::media;
use hearth_client::ids::{PhaseId, TroubleId};
use hearth_client::scheduling::{balance, scale};
use hearth_client::{
    Code, Done, Error, apply, clone, create, edit, events, groups, guests, inventory, metrics,
    migrate, protection, save, services, snapshots, status, templates, upgrade, volumes, why,
};
use serde_json::{from_value, json};

use crate::fake::Fake;
use crate::json::{released, round_trip};

#[test]
fn the_newest_releases_answers_keep_their_keys_and_values() {
    let release = "384702d";
    released::<Done>(release, "backup-init");
    released::<events::EventList>(release, "events");
    released::<groups::GroupList>(release, "group-list");
    released::<clone::Cloned>(release, "guest-clone");
    released::<create::Created>(release, "guest-create");
    released::<status::GuestList>(release, "guest-list");
    released::<save::SaveReport>(release, "guest-save");
    released::<snapshots::SnapshotChanged>(release, "guest-snapshot");
    released::<templates::TemplateChanged>(release, "image-add");
    released::<templates::TemplateList>(release, "image-list");
    released::<services::ServiceList>(release, "service-list");
    released::<snapshots::SnapshotList>(release, "snapshot-list");
    released::<status::ClusterStatus>(release, "status");
    released::<volumes::VolumeList>(release, "volume-list");
    released::<why::Explanation>(release, "why");
    released::<why::Explanation>(release, "why-service");
    released::<media::AttachedDisks>(release, "board-disks");
    released::<edit::Edited>(release, "guest-rename");
    released::<edit::Edited>(release, "guest-set");
    released::<edit::GuestSettings>(release, "guest-show");
}

/// The newest release has no recording of these answers, so the last one that was recorded stands in.
#[test]
fn its_other_answers_keep_their_keys_and_values() {
    released::<upgrade::DiskUsed>("657d8d4", "use-disk");
    released::<why::Explanation>("657d8d4", "why-container");
    released::<apply::Applied>("9d2b74e", "apply");
    released::<inventory::Inventory>("9d2b74e", "inventory");
    let release = "d9584c5";
    released::<balance::BalanceStatus>(release, "balance");
    released::<migrate::MigrationReport>(release, "migrate");
    released::<protection::ProtectionReport>(release, "protect");
    released::<scale::Scaled>(release, "scale");
    released::<status::Top>(release, "top");
    released::<apply::Applied>(release, "apply-dry-run");
    released::<upgrade::Upgraded>(release, "upgrade-dry-run");
    released::<volumes::CheckReport>(release, "volume-check");
    released::<volumes::Exported>(release, "volume-export");
    released::<volumes::VolumeChanged>(release, "volume-snapshot");
    released::<Error>(release, "why-unknown");
}

#[test]
fn present_answers_round_trip_and_have_their_identifiers() {
    let fake = Fake::example();
    let client = &mut fake.connect();
    for json in [
        round_trip(&status::query(client).unwrap()),
        round_trip(&status::top(client).unwrap()),
        round_trip(&why::query(client, "web").unwrap()),
        round_trip(&why::query(client, "nobody").unwrap_err()),
        round_trip(&events::list(client, events::Period::default()).unwrap()),
        round_trip(&metrics::query(client).unwrap()),
        round_trip(&balance::query(client).unwrap()),
        round_trip(&protection::query(client, "web").unwrap()),
        round_trip(&guests::console::read(client, "web").unwrap()),
    ] {
        assert!(!json.to_string().contains("\"unknown\""), "{json}");
    }
}

#[test]
fn each_trouble_has_an_identifier() {
    let fake = Fake::example();
    let client = &mut fake.connect();
    assert!(status::query(client).unwrap().well);
    fake.cluster.lock().turn_off(2);
    client.sleep(std::time::Duration::from_secs(5));
    let status = status::query(client).unwrap();
    assert_eq!(
        status.trouble_ids,
        [TroubleId::QuorumAtRisk, TroubleId::BoardSilent]
    );
    assert_eq!((status.well, status.troubles.len()), (false, 2));
    assert_eq!(status.guests[0].phase_id, PhaseId::Running);
}

#[test]
fn an_identifier_of_a_later_release_can_be_read() {
    let error: Error = from_value(json!({ "code": "overheated", "trouble": "too hot" })).unwrap();
    assert_eq!(
        (error.code, error.message.as_str()),
        (Code::Unknown, "too hot")
    );
}
