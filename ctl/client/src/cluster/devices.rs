//! A guest's devices and memory, of which the cluster state records only what is unusual.

use cluster_proto::guest_from_manifest::default_device_spec;
use cluster_proto::ids::GuestId;
use cluster_proto::state::types::{DeviceSpec, GuestSpec, MachineOptions};
use hearth_pack::FullClusterState;

use crate::{Client, ClusterView, Result};

/// The devices that the cluster state records for a guest, or else the usual ones.
pub fn devices_of(state: &FullClusterState, guest: GuestId) -> DeviceSpec {
    let recorded = state.device_spec(guest).cloned();
    recorded.unwrap_or_else(|| default_device_spec(state.volumes_of(guest)))
}

/// The memory that a guest sees, in MiB. Its flash and its disks' overlays are the rest of what it takes of a board.
pub fn ram_mib(spec: &GuestSpec, machine: MachineOptions, devices: &DeviceSpec) -> u32 {
    let overlays = devices.disks.iter().filter_map(|it| it.overlay_mib);
    let others = overlays.fold(machine.flash_mib(), u32::saturating_add);
    spec.memory_mib.saturating_sub(others)
}

/// Finds a guest in a new view, whose state has the devices of that guest and of its successor.
pub fn view_with_devices(client: &mut Client, name: &str) -> Result<(ClusterView, GuestId)> {
    let mut view = client.view()?;
    let guest = view.guest_named(name)?;
    for id in [guest].into_iter().chain(view.state.successor(guest)) {
        if view.state.device_spec(id).is_none() {
            // A converted state may lack those of a guest from a package, which the boards then know.
            let reported = client.device_spec(view.source, id)?;
            view.state.extensions[id.at()].devices =
                Some(reported.unwrap_or_else(|| devices_of(&view.state, id)));
        }
    }
    Ok((view, guest))
}
