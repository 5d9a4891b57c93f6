//! Commands that the operator pastes into a shell.

/// A word as a shell has to get it. A path may have spaces, and must stay one word.
#[must_use]
pub fn quoted(word: &str) -> String {
    let is_plain = |it: char| it.is_alphanumeric() || "+,-./:=@_%".contains(it);
    match word.chars().all(is_plain) {
        true => word.into(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}
