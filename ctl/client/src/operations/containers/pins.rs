//! Keeps the containers' pins in `cluster.lock` equal to what the cluster runs.

use std::collections::BTreeMap;

use hearth_common::source::Source;
use hearth_pack::Lock;
use toml_edit::DocumentMut;

use super::definition::known;
use crate::cluster::connection::template_name;
use crate::operations::firmware::download::{fetch_available, unless_lost};
use crate::operations::lock;
use crate::{Client, ClusterView, Result};

/// Does what [`update`] does to the client's `cluster.lock`.
pub(crate) fn record(client: &mut Client, view: &ClusterView) -> Result<()> {
    lock::edit(client, |client, lock| update(client, view, lock))
}

/// Pins the container guests and groups that the configuration names, and fetches what they boot.
pub(crate) fn update(client: &mut Client, view: &ClusterView, lock: &mut Lock) -> Result<()> {
    if !view.state.all_definitions().any(|it| it.1.is_container()) {
        return Ok(());
    }
    let (path, mut found) = (client.config().path.clone(), BTreeMap::<_, Vec<_>>::new());
    for name in configured_names(&Source::read(&path)?.text) {
        let Some((guest, ..)) = view.state.guests().find(|it| it.2.name == *name) else {
            continue;
        };
        for version in view
            .state
            .pending(guest)
            .into_iter()
            .chain([view.state.definition(guest)])
        {
            if let Some(Some(known)) = unless_lost(known(client, view, guest, version))? {
                fetch_available(client, view, version.images().copied())?;
                found.entry(name.clone()).or_default().push(known.pin);
            }
        }
    }
    if found.is_empty() {
        return Ok(());
    }
    lock::ensure(client, view, lock)?;
    let mut pins = lock.containers();
    pins.extend(found);
    lock.set_containers(&pins);
    Ok(())
}

/// The present and former names of a configuration's guests, and those of its groups' templates.
pub(crate) fn configured_names(text: &str) -> Vec<String> {
    let document: DocumentMut = text.parse().unwrap_or_default();
    let texts = |list: &str, key: &str| {
        let tables = (0_usize..).map_while(|at| document.get(list)?.get(at));
        Vec::from_iter(tables.filter_map(|it| Some(it.get(key)?.as_str()?.to_string())))
    };
    let templates = texts("group", "name")
        .iter()
        .map(|it| template_name(it))
        .collect();
    [texts("guest", "name"), texts("guest", "was"), templates].concat()
}
