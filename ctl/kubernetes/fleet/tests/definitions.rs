//! The chart's CustomResourceDefinitions.

use std::fs;

use hearth_fleet::resources::{Kind, definition};

#[test]
fn the_chart_has_the_definitions_of_these_types() {
    for kind in Kind::ALL {
        let path = format!(
            "{}/../chart/crds/{}.json",
            env!("CARGO_MANIFEST_DIR"),
            kind.plural()
        );
        let text = format!("{:#}\n", definition(kind));
        if std::env::var_os("HEARTH_UPDATE_DOCS").is_some() {
            fs::write(&path, &text).unwrap();
        }
        assert!(
            fs::read_to_string(&path).is_ok_and(|it| it == text),
            "{path} is out of date: HEARTH_UPDATE_DOCS=1 cargo test -p hearth-fleet definitions"
        );
    }
}
