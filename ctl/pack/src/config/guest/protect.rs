//! The key `protect` of a guest: its words, and which guests can have it.

use cluster_proto::manifest::{Backing, Guest, Protection};
use hearth_common::source::Problem;

use crate::config::syntax::keys::{Keys, Located};

/// All kinds of protection.
pub const KINDS: [Protection; 3] = [Protection::Memory, Protection::Snapshot, Protection::None];

/// What a configuration calls it.
pub fn name(kind: Protection) -> &'static str {
    match kind {
        Protection::None => "none",
        Protection::Snapshot => "snapshot",
        Protection::Memory => "memory",
    }
}

/// Why a guest with such volumes cannot be protected that way, and what to do.
pub fn against(
    kind: Protection,
    has_local: bool,
    has_replicated: bool,
) -> Option<(&'static str, &'static str)> {
    match kind {
        Protection::Snapshot | Protection::Memory if has_local => Some((
            "it has a local volume, which is lost with its board",
            "give its volumes `copies = 2`, and protect its memory (`protect = \"memory\"`, or the option `--on`)",
        )),
        Protection::Snapshot if has_replicated => Some((
            "a snapshot would be older than its volumes, and would corrupt them",
            "protect its memory instead (`protect = \"memory\"`, or the option `--on`)",
        )),
        _ => None,
    }
}

/// Reads the key, if it is there and sound.
pub(crate) fn read(keys: &mut Keys<'_, '_, '_>) -> Option<Located<Protection>> {
    let Located { value, span } = keys.text("protect", "protect = \"memory\"")?;
    let kind = KINDS.into_iter().find(|kind| name(*kind) == value);
    let message = format!("there is no protection called \"{value}\"");
    let help = "write \"memory\" (the guest loses nothing with its board), \"snapshot\" (it loses some seconds) or \"none\" (it boots again)";
    keys.accept(span, kind.ok_or(help), message).ok()
}

/// What keeps a guest of a cluster with so many boards from being protected as its key says.
pub(crate) fn check(key: Located<Protection>, guest: &Guest, boards: usize) -> Option<Problem> {
    let backings = || guest.disks.iter().map(|disk| &disk.backing);
    let has_local = backings().any(|it| matches!(it, Backing::Local { .. }));
    let has_replicated = backings().any(|it| matches!(it, Backing::Replicated { .. }));
    let is_alone = boards <= 1 || guest.allowed.is_power_of_two();
    let alone = (is_alone && key.value != Protection::None).then_some((
        "only one board may run it, so none can be its standby",
        "describe a second [[board]] on which it is `allowed`, or leave `protect` out",
    ));
    let (why, help) = against(key.value, has_local, has_replicated).or(alone)?;
    let message = format!("guest {} cannot be protected: {why}", guest.name);
    Some(Problem::at(key.span, message, help))
}
