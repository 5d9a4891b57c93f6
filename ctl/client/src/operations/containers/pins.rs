//! Keeps the containers' pins in `cluster.lock` equal to what the cluster runs.

use std::collections::{BTreeMap, BTreeSet};

use cluster_proto::ids::GuestId;
use hearth_common::source::Source;
use toml_edit::DocumentMut;

use super::definition::known;
use crate::cluster::connection::template_name;
use crate::operations::firmware::pins::fetch;
use crate::operations::lock;
use crate::{Client, ClusterView, Code, Result};

/// Pins the container guests and groups that the configuration names, and fetches what they boot.
pub(crate) fn record(client: &mut Client, view: &ClusterView) -> Result<()> {
    if !view.state.guests().any(|it| view.state.is_container(it.0)) {
        return Ok(());
    }
    let (path, mut found) = (client.config().path.clone(), BTreeMap::<_, Vec<_>>::new());
    let mut guests = Vec::new();
    for name in configured_names(&Source::read(&path)?.text) {
        let Some((guest, ..)) = view.state.guests().find(|it| it.2.spec.name == *name) else {
            continue;
        };
        for version in view.state.successor(guest).into_iter().chain([guest]) {
            if let Some(Some(known)) = unless_lost(known(client, view, version))? {
                guests.push(version);
                found.entry(name.clone()).or_default().push(known.pin);
            }
        }
    }
    if found.is_empty() {
        return Ok(());
    }
    store_images(client, view, &guests)?;
    let mut lock = lock::read_or_rebuild(client, view)?;
    let mut pins = lock.containers();
    pins.extend(found);
    if pins != lock.containers() {
        lock.set_containers(&pins);
        lock.write(&path)?;
    }
    Ok(())
}

/// Copies the guests' kernels, initrds and settings to `cluster.firmware`, as far as boards have them.
pub(crate) fn store_images(
    client: &mut Client,
    view: &ClusterView,
    guests: &[GuestId],
) -> Result<()> {
    let images = BTreeSet::from_iter(guests.iter().flat_map(|it| view.state.images_of(*it)));
    images
        .into_iter()
        .try_for_each(|it| unless_lost(fetch(client, view, it)).map(drop))
}

/// `apply` has to be able to give a guest other images than those that the boards have lost.
fn unless_lost<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.code == Code::NotFound => Ok(None),
        other => other.map(Some),
    }
}

/// The present and former names of a configuration's guests, and those of its groups' templates.
fn configured_names(text: &str) -> Vec<String> {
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
