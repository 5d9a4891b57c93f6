//! Reads the tool's `--json` answers: a cluster's by the client library's types, the lab's as plain values.

use serde::de::DeserializeOwned;
use serde_json::Value;

/// Parses an answer.
///
/// # Panics
/// If it is not a `T`.
#[track_caller]
pub fn parse<T: DeserializeOwned>(answer: impl AsRef<[u8]>) -> T {
    match serde_json::from_slice(answer.as_ref()) {
        Ok(parsed) => parsed,
        Err(error) => panic!("{error}: {}", String::from_utf8_lossy(answer.as_ref())),
    }
}

/// The part of an answer that a JSON pointer names, such as `/boards/0/pid`.
///
/// # Panics
/// If there is no `T` there.
#[track_caller]
pub fn field<T: DeserializeOwned>(answer: impl AsRef<[u8]>, pointer: &str) -> T {
    let answer: Value = parse(answer);
    match answer.pointer(pointer).map(T::deserialize) {
        Some(Ok(field)) => field,
        _ => panic!("no {} at {pointer} of {answer}", std::any::type_name::<T>()),
    }
}
