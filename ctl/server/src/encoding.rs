//! Values as text.

use serde::Serialize;

/// Serialises a value. That fails only for maps whose keys are not strings, and the server has none.
pub fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).unwrap_or_default()
}
