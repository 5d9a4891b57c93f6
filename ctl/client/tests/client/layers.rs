//! The library's folders are layers, and no import points upwards.

use std::fs;
use std::path::Path;

const LAYERS: [&str; 6] = [
    "base",
    "cluster",
    "plan",
    "operations",
    "queries",
    "workflows",
];

fn find_upward_imports(folder: &Path, higher: &[&str], found: &mut Vec<String>) {
    for path in fs::read_dir(folder).unwrap().map(|it| it.unwrap().path()) {
        let name = path.file_name().unwrap().to_str().unwrap();
        if path.is_dir() {
            find_upward_imports(&path, higher, found);
        } else if name.ends_with(".rs") && name != "tests.rs" {
            let text = fs::read_to_string(&path).unwrap();
            let product = text.split("mod tests {").next().unwrap();
            let used = higher
                .iter()
                .filter(|it| product.contains(&format!("crate::{it}::")));
            found.extend(used.map(|it| format!("{name} uses {it}")));
        }
    }
}

#[test]
fn no_layer_uses_a_higher_one() {
    let (source, mut found) = (
        Path::new(env!("CARGO_MANIFEST_DIR")).join("src"),
        Vec::new(),
    );
    for (at, layer) in LAYERS.iter().enumerate() {
        find_upward_imports(&source.join(layer), &LAYERS[at + 1..], &mut found);
    }
    assert!(found.is_empty(), "{found:?}");
}
