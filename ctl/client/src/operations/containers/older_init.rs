//! Names the containers that still boot the init of an earlier release.

use hearth_common::source::Source;
use hearth_pack::container_runtime::has_older_init;
use toml_edit::{Item, TableLike};

use crate::operations::load::document_of;
use crate::{Client, ClusterView, Result, Text};

/// A note for each such guest or group, with the command that gives it this tool's init.
pub(crate) fn older_init_notes(client: &Client, view: &ClusterView) -> Vec<Text> {
    let state = &view.state;
    let guests = state.guests().filter(|(id, ..)| {
        state.is_container(*id)
            && has_older_init(&state.definition(*id).command_line)
            && state.group_of(*id).is_none()
    });
    let notes = guests.filter_map(|(id, ..)| {
        let group = state.groups().find(|it| it.1.template == id);
        let name = group.map_or_else(|| view.guest_name(id), |it| it.1.spec.name.to_string());
        let remedy = match group {
            _ if state.granted_guest == Some(id) => {
                text!("`hearth server install` gives it the new one")
            }
            _ if has_own_runtime(client, &name).unwrap_or(false) => return None,
            _ => {
                let update =
                    advice!("hearth guest update {name}").with_flag("--group", group.is_some());
                let update = update.with_flag("--init-only", true);
                text!("{update} gives it the new one, and keeps its image")
            }
        };
        Some(text!(
            "{name} has an older init, which lets its clock drift by minutes a year. {remedy}"
        ))
    });
    notes.collect()
}

/// True if the file chooses the kernel or initrd of this guest or group, so that updates keep them.
pub(crate) fn has_own_runtime(client: &Client, name: &str) -> Result<bool> {
    let document = document_of(&Source::read(&client.config().path)?)?;
    let table_at = |list: &str, at: usize| document.get(list)?.get(at)?.as_table_like();
    let mut tables = ["guest", "group"]
        .into_iter()
        .flat_map(|list| (0..).map_while(move |at| table_at(list, at)));
    Ok(tables.any(|it| it.get("name").and_then(Item::as_str) == Some(name) && names_runtime(it)))
}

/// The same for one table.
pub(crate) fn names_runtime(table: &dyn TableLike) -> bool {
    ["kernel", "initrd", "command_line"]
        .iter()
        .any(|it| table.contains_key(it))
}
