//! Keeps the pins in `cluster.lock` and the files in `cluster.firmware` equal to what the cluster's guests have.

use std::collections::{BTreeMap, BTreeSet};

use cluster_proto::ids::GuestId;
use cluster_proto::manifest::Digest;
use cluster_proto::state::types::Definition;
use hearth_pack::{FirmwareStore, FoundImage, FullClusterState, Lock, Pin, Uuid};

use super::download::{fetch, fetch_available};
use super::{digests, seed_of};
use crate::cluster::images::is_held;
use crate::cluster::standalone::{find_guest, is_independent};
use crate::operations::containers;
use crate::operations::lock;
use crate::{Client, ClusterView, Result};

/// Does what [`update`] does to the client's `cluster.lock`.
pub fn record(client: &mut Client, view: &ClusterView) -> Result<()> {
    lock::edit(client, |client, lock| update(client, view, lock))
}

/// Pins what the cluster has, so that a configuration which leaves it open asks for no change.
pub fn update(client: &mut Client, view: &ClusterView, lock: &mut Lock) -> Result<()> {
    containers::pins::update(client, view, lock)?;
    fetch_available(client, view, all_digests(&view.state).map(|it| it.0))?;
    let pins = pins_of(&view.state);
    if pins.is_empty() {
        // The lock may still have the seed of the last such guest.
        if !lock.machines.is_empty() {
            record_seeds(lock, view);
        }
        return Ok(());
    }
    lock::ensure(client, view, lock)?;
    // A removed guest keeps its pin, since it may come back with its volumes. But under a name that a rename has given,
    // the pin would pass to the next guest that is renamed to it.
    for name in lock
        .names
        .keys()
        .filter(|it| find_guest(&view.state, it).is_none())
    {
        if lock.machines.remove(name).is_some() {
            lock.addresses.remove(name);
        }
    }
    // cloud-init ties an instance's network configuration to its MAC addresses.
    for (id, guest) in pins.keys().filter_map(|it| find_guest(&view.state, it)) {
        lock.pin(&guest.name, &lock::addresses(&view.state, id));
    }
    lock.machines.extend(pins);
    record_seeds(lock, view);
    Ok(())
}

/// Fetches the images that the text of a configuration names in the store, as `hearth guest show` writes them.
pub fn fetch_named(client: &mut Client, view: &ClusterView, text: &str) -> Result<()> {
    let digests = view.state.images.iter().map(|it| it.digest);
    digests
        .filter(|it| text.contains(&format!(".firmware/{}", Digest(*it))))
        .try_for_each(|it| fetch(client, view, &it))
}

/// Records each guest's seed, and that of its pending change: asking for either must not look like a further change.
fn record_seeds(lock: &mut Lock, view: &ClusterView) {
    let state = &*view.state;
    // A guest that is created again needs a new seed. But without a leader, the state may lack guests that exist.
    if view.leader.is_some() {
        lock.clear_cloud_seeds();
    }
    let mut seeds = BTreeMap::new();
    for (id, _, guest) in state.guests().filter(|it| is_configurable(state, it.0)) {
        let versions = state.definitions_of(id);
        let sha256: Vec<_> = versions
            .filter_map(seed_of)
            .map(|it| Digest(it).to_string())
            .collect();
        if !sha256.is_empty() {
            seeds.insert(guest.name.to_string(), sha256);
        }
    }
    lock.pin_cloud_seeds(seeds);
}

/// Whether a table of a configuration can describe this guest.
fn is_configurable(state: &FullClusterState, id: GuestId) -> bool {
    is_independent(state, id) || state.is_template(id)
}

/// The stored images that guests need and no board holds.
pub fn lost_images(client: &Client, state: &FullClusterState) -> Vec<FoundImage> {
    let store = FirmwareStore::beside(&client.config().path);
    let containers = state.all_definitions().filter(|it| it.1.is_container());
    let of_containers = BTreeSet::from_iter(containers.flat_map(|it| it.1.images()).copied());
    let lost = all_digests(state)
        .chain(of_containers.into_iter().map(Digest))
        .filter(|it| !is_held(state, &it.0))
        .map(|it| it.to_string());
    lost.filter(|it| store.has(it))
        .filter_map(|it| FoundImage::plain(&store.path(&it)).ok())
        .collect()
}

fn all_digests(state: &FullClusterState) -> impl Iterator<Item = Digest> {
    BTreeSet::from_iter(state.all_definitions().flat_map(|it| digests(it.1)))
        .into_iter()
        .map(Digest)
}

fn pins_of(state: &FullClusterState) -> BTreeMap<String, Pin> {
    let pin = |definition: &Definition| {
        Some(Pin {
            firmware: Digest(*digests(definition).first()?).to_string(),
            uuid: Uuid(definition.machine.uuid),
            variables: definition
                .volumes
                .iter()
                .find(|it| definition.is_variables_volume(it))
                .map(|it| it.name.to_string()),
        })
    };
    let configurable = state.guests().filter(|it| is_configurable(state, it.0));
    // The present definition counts before the pending one, so that taking a key out again cancels the pending change.
    let pinned = |id| state.definitions_of(id).find_map(pin);
    configurable
        .filter_map(|it| Some((it.2.name.to_string(), pinned(it.0)?)))
        .collect()
}
