//! The keys of a disk that need a pool: `thin`, `template` and `disposable`.

use cluster_proto::manifest::Name;

use crate::config::syntax::keys::Keys;
use crate::config::syntax::values::parse_name;

const EXAMPLE_TEMPLATE: &str = "template = \"debian\"";

/// How a disk's volume is created.
pub struct PoolKeys {
    pub thin: bool,
    pub template: Option<Name>,
}

/// Reads `thin` and `template`, and notes their mistakes.
pub fn read_pool_keys(keys: &mut Keys<'_, '_, '_>) -> PoolKeys {
    let thin = keys.is_true("thin", keys.has("template"));
    let text = keys.text("template", EXAMPLE_TEMPLATE);
    for key in ["thin", "template"] {
        if keys.has(key) && !keys.has("volume") {
            let message = format!("`{key}` is for a disk that is a volume");
            keys.table_problem(message, "name one with `volume`, or remove it");
        }
    }
    let template = text.and_then(|text| {
        if keys.has("image") {
            let help = "remove one of them; `hearth image add` makes a template of an image's file";
            keys.problem(
                text.span.clone(),
                "a volume starts from an `image` or a `template`, not both",
                help,
            );
        }
        Some(parse_name(keys, &text, "a template's name").ok()?.value)
    });
    PoolKeys { thin, template }
}

/// Reads `disposable` of a group's disk. A group that `scales` deletes volumes when nobody is there to ask, and a boot
/// package creates it without a plan, so the configuration has to give the consent.
pub fn check_disposable(keys: &mut Keys<'_, '_, '_>, scales: bool) {
    let is_kept = keys.truth("disposable", false).is_some_and(|it| !it.value);
    if scales && is_kept && keys.has("template") {
        keys.table_problem(
            "this group shrinks by itself, and would delete the volumes of the members that it removes",
            "allow that with `disposable = true` on this disk, or give the group a fixed `size`",
        );
    }
}
