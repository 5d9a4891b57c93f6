//! The copy of the configuration that travels in a boot package, so that `hearth config pull` works before any `apply`.

use std::fs;
use std::path::Path;

use cluster_proto::limits::CONFIGURATION_BYTES;
use hearth_common::source::{Source, resolve};
use serde_json::{Map, json};
use toml::{Table, Value};

use crate::config::images::crc32c;

/// The package's entry: JSON as `hearth apply` would store it but without the images' digests, and then its CRC-32C.
/// `None` if that is too large to be kept.
pub fn encode(source: &Source) -> Option<Vec<u8>> {
    let folder = source.path.parent().unwrap_or(Path::new(""));
    let document: Table = source.text.parse().ok()?;
    let read = |written: &str| {
        let text = fs::read_to_string(resolve(folder, written)).ok()?;
        Some((written.to_owned(), json!({ "text": text })))
    };
    let files: Map<_, _> = cloud_init_values(&document).filter_map(read).collect();
    let bundle = json!({
        "format": 1,
        "configuration": source.text,
        "lock": fs::read_to_string(crate::lock_path(&source.path)).ok(),
        "files": files,
    });
    let mut bytes = bundle.to_string().into_bytes();
    bytes.extend(crc32c(&bytes).to_le_bytes());
    (bytes.len() <= CONFIGURATION_BYTES as usize).then_some(bytes)
}

/// The JSON of such an entry, unless it is damaged.
#[must_use]
pub fn packaged_configuration(entry: &[u8]) -> Option<&[u8]> {
    let (json, sum) = entry.split_last_chunk()?;
    (crc32c(json) == u32::from_le_bytes(*sum)).then_some(json)
}

/// The values of guests' and groups' cloud-init keys that may be paths.
fn cloud_init_values(document: &Table) -> impl Iterator<Item = &str> {
    let lists = ["guest", "group"]
        .into_iter()
        .filter_map(|it| document.get(it)?.as_array());
    let clouds = lists.flatten().filter_map(|it| it.get("cloud"));
    clouds
        .flat_map(|cloud| ["ssh_keys", "user_data"].map(|it| cloud.get(it)))
        .flatten()
        .flat_map(|value| {
            value
                .as_array()
                .map_or(std::slice::from_ref(value), Vec::as_slice)
        })
        .filter_map(Value::as_str)
}
