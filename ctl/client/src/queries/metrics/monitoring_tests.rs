//! Checks the alert rules and the dashboard in `ctl/monitoring/` against the metrics, and with `promtool`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};

use super::families::page;
use crate::base::ids::TroubleId;
use crate::queries::status::ClusterStatus;
use crate::testing::Scene;

fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../monitoring")
        .join(name)
}

fn read(name: &str) -> String {
    fs::read_to_string(path(name)).unwrap()
}

#[track_caller]
fn promtool(arguments: &[&str], file: &Path) {
    let mut command = Command::new(path("../../.guests/promtool"));
    let output = command.args(arguments).arg(file).output();
    let output = output.expect("promtool, which `scripts/setup metrics` installs");
    let text = [output.stdout, output.stderr].concat();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&text)
    );
}

/// The PromQL expressions anywhere in a part of the dashboard.
fn queries(value: &Value) -> Vec<&str> {
    match value {
        Value::Array(items) => items.iter().flat_map(queries).collect(),
        Value::Object(fields) => {
            let own = fields.get("expr").and_then(Value::as_str);
            fields.values().flat_map(queries).chain(own).collect()
        }
        _ => Vec::new(),
    }
}

#[test]
fn the_rules_pass_their_tests() {
    promtool(&["check", "rules", "--lint-fatal"], &path("alerts.yml"));
    promtool(&["test", "rules"], &path("alerts.test.yml"));
}

#[test]
fn every_trouble_has_a_rule() {
    let rules = read("alerts.yml");
    for id in TroubleId::ALL {
        assert!(
            rules.contains(&format!("trouble: {id} }}")),
            "alerts.yml has no rule for {id}"
        );
    }
}

#[test]
fn every_rule_has_advice_and_a_test() {
    let (rules, tests) = (read("alerts.yml"), read("alerts.test.yml"));
    for rule in rules.split("- alert: ").skip(1) {
        let name = rule.lines().next().unwrap();
        for key in ["severity: ", "summary: ", "description: "] {
            assert!(rule.contains(key), "{name} lacks {key}");
        }
        assert!(
            tests.contains(&format!("alertname=\"{name}\"")),
            "{name} has no test"
        );
    }
}

#[test]
fn only_existing_metrics_are_named() {
    let names = page(&ClusterStatus::of("home", &Scene::new().0), &[]).names();
    for file in ["alerts.yml", "alerts.test.yml", "dashboard.json"] {
        let text = read(file);
        let words = text.split(|it: char| !it.is_ascii_alphanumeric() && it != '_');
        for word in words.filter(|it| it.starts_with("hearth_")) {
            assert!(names.iter().any(|it| it == word), "{file} names {word}");
        }
    }
}

#[test]
fn the_queries_of_the_dashboard_parse() {
    let dashboard: Value = serde_json::from_str(&read("dashboard.json")).unwrap();
    let rules = queries(&dashboard).into_iter().enumerate().map(|(index, query)| {
        json!({ "record": format!("query_{index}"), "expr": query.replace("$__rate_interval", "5m") })
    });
    let rules: Vec<_> = rules.collect();
    assert!(!rules.is_empty());
    // JSON is valid YAML.
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(
        &file,
        json!({ "groups": [{ "name": "dashboard", "rules": rules }] }).to_string(),
    )
    .unwrap();
    promtool(&["check", "rules"], file.path());
}
