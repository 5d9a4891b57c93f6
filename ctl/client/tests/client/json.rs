//! Assertions about an answer's JSON. The tests of `hearth-backup` include this file too.

use std::fs;

use schemars::{JsonSchema, schema_for};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, from_value, to_value};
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
