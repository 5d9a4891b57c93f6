//! Values as text.

use serde::Serialize;

/// Serialises a value. That fails only for maps whose keys are not strings, and the server has none.
pub fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).unwrap_or_default()
}

pub fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
