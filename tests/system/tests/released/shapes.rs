//! What programs rely on in the tool's output: keys with their types, and metrics with their types and labels.

use std::collections::BTreeSet;

use serde_json::Value;

/// The keys of `released` that `now` lacks or has with another type, as lines like `.guests[].name: string`.
///
/// The elements of an array count together. A released `null` only promises that the key is there.
pub fn missing_keys(released: &str, now: &str) -> Vec<String> {
    let [released, now] = [released, now].map(|text| {
        let value = serde_json::from_str(text).unwrap_or_else(|error| panic!("{error}: {text}"));
        let mut keys = BTreeSet::new();
        collect(&value, "", &mut keys);
        keys
    });
    released.difference(&now).cloned().collect()
}

fn collect(value: &Value, path: &str, keys: &mut BTreeSet<String>) {
    let kind = match value {
        Value::Null => None,
        Value::Bool(_) => Some("boolean"),
        Value::Number(number) if number.is_f64() => Some("float"),
        Value::Number(_) => Some("integer"),
        Value::String(_) => Some("string"),
        Value::Array(items) => {
            for item in items {
                collect(item, &format!("{path}[]"), keys);
            }
            Some("array")
        }
        Value::Object(fields) => {
            for (key, field) in fields {
                collect(field, &format!("{path}.{key}"), keys);
            }
            Some("object")
        }
    };
    keys.insert(path.to_string());
    keys.extend(kind.map(|kind| format!("{path}: {kind}")));
}

/// The `# TYPE` lines of `released`, and its metrics with the names of their labels, that `now` lacks.
pub fn missing_metrics(released: &str, now: &str) -> Vec<String> {
    let [released, now] = [released, now].map(|text| {
        let lines = text.lines().filter(|line| !line.starts_with("# HELP"));
        let shapes = lines.map(|line| match line.split_once('}') {
            // Label values stand between quotes.
            Some((series, _)) => series.split('"').step_by(2).collect(),
            None => line.to_string(),
        });
        shapes.collect::<BTreeSet<String>>()
    });
    released.difference(&now).cloned().collect()
}

#[test]
fn what_is_gone_or_has_another_type_is_noticed() {
    let released = r#"{"a": [{"b": 1}, {"b": null}], "c": null, "d": 2}"#;
    let more = r#"{"a": [{"b": 7, "new": 1}], "c": "x", "d": 3}"#;
    assert_eq!(missing_keys(released, more), [""; 0]);
    let less = r#"{"a": [{"b": "1"}], "d": 2}"#;
    assert_eq!(missing_keys(released, less), [".a[].b: integer", ".c"]);
    let released = "# TYPE up gauge\nup{board=\"a\"} 1";
    assert_eq!(
        missing_metrics(released, "# TYPE up gauge\nup{board=\"b\"} 0"),
        [""; 0]
    );
    assert_eq!(
        missing_metrics(released, "# TYPE up counter\nup{node=\"a\"} 1").len(),
        2
    );
}
