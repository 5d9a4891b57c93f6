//! The tool's state directory, for files whose location the user has not chosen.

use std::path::PathBuf;

/// The subdirectory `what` of the state directory, or `None` if the user has no home directory.
pub fn folder(what: &str) -> Option<PathBuf> {
    let state = std::env::var_os("XDG_STATE_HOME").map(PathBuf::from);
    let home = || std::env::var_os("HOME").map(|home| PathBuf::from(home).join(".local/state"));
    Some(state.or_else(home)?.join("hearth").join(what))
}

/// The subdirectory `what` of the cache directory, whose files can be fetched or made again.
pub fn cache_folder(what: &str) -> Option<PathBuf> {
    let variable = |name| {
        std::env::var_os(name)
            .map(PathBuf::from)
            .filter(|it| it.is_absolute())
    };
    let cache = variable("XDG_CACHE_HOME").or_else(|| Some(variable("HOME")?.join(".cache")))?;
    Some(cache.join("hearth").join(what))
}
