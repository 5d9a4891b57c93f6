//! Answers keep the shape that was released, survive a round trip through JSON, and agree with their schemas.

use std::fs;

use hearth_client::boards::media;
use hearth_client::ids::{PhaseId, TroubleId};
use hearth_client::scheduling::{balance, scale};
use hearth_client::{
    Code, Done, Error, apply, backup, clone, create, edit, events, groups, guests, inventory,
    metrics, migrate, protection, save, services, snapshots, status, templates, upgrade, volumes,
    why,
};
use schemars::{JsonSchema, schema_for};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, from_value, json, to_value};

use crate::fake::Fake;

/// Asserts that `new` has every key of `old` with the same value.
fn assert_keeps(old: &Value, new: Option<&Value>, path: &str) {
    let new = new.unwrap_or_else(|| panic!("{path} is gone"));
    match old {
        Value::Object(fields) => {
            for (key, value) in fields {
                assert_keeps(value, new.get(key), &format!("{path}.{key}"));
            }
        }
        Value::Array(items) if !items.is_empty() => {
            for (index, item) in items.iter().enumerate() {
                assert_keeps(item, new.get(index), &format!("{path}[{index}]"));
            }
        }
        _ => assert_eq!(old, new, "{path}"),
    }
}

/// Asserts that a value survives JSON unchanged and that its schema names its keys, and returns the JSON.
pub fn round_trip<T: Serialize + DeserializeOwned + JsonSchema>(value: &T) -> Value {
    let json = to_value(value).unwrap();
    assert_eq!(
        to_value(from_value::<T>(json.clone()).unwrap()).unwrap(),
        json
    );
    let schema = schema_for!(T).to_value();
    let (is_map, schema) = (
        schema["additionalProperties"].is_object(),
        schema.to_string(),
    );
    for key in json.as_object().unwrap().keys() {
        assert!(
            is_map || schema.contains(&format!("\"{key}\":{{")),
            "the schema lacks {key}"
        );
    }
    json
}

/// Reads a released answer as a `T`, and asserts that writing it again loses nothing.
pub fn released<T: Serialize + DeserializeOwned + JsonSchema>(release: &str, name: &str) {
    let path = format!(
        "{}/../../tests/releases/{release}/answers/{name}.json",
        env!("CARGO_MANIFEST_DIR")
    );
    let mut old: Value = serde_json::from_str(&fs::read_to_string(path).unwrap()).unwrap();
    // The command adds `ok` to every answer, and `lab` to that of a change.
    old.as_object_mut()
        .unwrap()
        .retain(|key, _| key != "ok" && (key != "lab" || ["status", "top"].contains(&name)));
    let answer: T = from_value(old.clone()).unwrap_or_else(|error| panic!("{name}: {error}"));
    let new = round_trip(&answer);
    assert_keeps(&old, Some(&new), name);
}

#[test]
fn the_newest_releases_answers_keep_their_keys_and_values() {
    let release = "384702d";
    released::<Done>(release, "backup-init");
    released::<backup::BackupList>(release, "backup-list");
    released::<backup::BackedUp>(release, "backup-run");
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
