//! The key `ephemeral`, without which no new disk forgets what is written to it.

use cluster_proto::manifest::Serial;

use crate::config::disk_pins::PinnedDisks;
use crate::config::guest::disks::Owner;
use crate::config::guest::disks::names::derived_serial;
use crate::config::guest::role::Role;
use crate::config::images::Images;
use crate::config::syntax::keys::{Keys, Located};

/// Reads `ephemeral`, if the table has it, and notes if it contradicts `volume`.
pub fn read_ephemeral(keys: &mut Keys<'_, '_, '_>) -> Option<bool> {
    let Located { value, span } = keys.truth("ephemeral", false)?;
    if value && keys.has("volume") {
        let help =
            "remove `ephemeral` to keep what is written, or `volume` to discard it at every start";
        keys.problem(span, "a disk with a `volume` cannot be `ephemeral`", help);
    }
    keys.has("ephemeral").then_some(value)
}

/// Checks that a writable disk without a volume is meant to be ephemeral: its table has `stated` that, or the guest has
/// it already. The disk is called `name`.
pub fn check_is_meant(
    keys: &mut Keys<'_, '_, '_>,
    owner: &Owner<'_>,
    images: &mut Images,
    stated: Option<bool>,
    (name, serial): (&str, &Serial),
) {
    let guest = owner.guest;
    let keep = match owner.role {
        Role::Guest => format!("add `volume = \"{guest}-{name}\"`"),
        Role::Template { .. } => {
            format!("replace `image` by `volume = \"{name}\"` and a `template`")
        }
    };
    let help = format!("{keep} to keep what is written, or add `ephemeral = true` to discard it");
    let is_meant = match (stated, owner.pinned) {
        (Some(stated), _) => stated,
        // A value of the wrong type has been reported.
        (None, _) if keys.has("ephemeral") => true,
        (None, PinnedDisks::Unrecorded) => {
            images.note(&format!(
                "the disk {name} of {guest} loses its writes at every start: {help}"
            ));
            true
        }
        (None, PinnedDisks::Recorded(pin)) => {
            let former = owner
                .former
                .and_then(|it| derived_serial(it.as_str(), name));
            let mut serials = [serial].into_iter().chain(&former);
            serials.any(|serial| pin.ephemeral.iter().any(|it| it == serial.as_str()))
        }
    };
    if !is_meant {
        let message = "a disk with only an `image` would lose its writes at every start";
        keys.table_problem(message, help);
    }
}
