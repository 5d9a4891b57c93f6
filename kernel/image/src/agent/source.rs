//! What a guest of the cluster state is on this board: the package's guest of that name where the cluster state still
//! describes the same, else what the cluster state says alone.

use cluster_proto::guest_from_state::{guest_definition, is_packed, strip_uncommitted_rules};
use cluster_proto::ids::GuestId;
use cluster_proto::manifest::ImageNumber;
use cluster_proto::package::Package;
use cluster_proto::state::types::{Digest, NO_IMAGE};

use super::BoardClusterState;
use crate::images::{GuestSource, ImageStore};

/// The guest `id` of the cluster state; none if no board could run it, or an image of it is not here.
pub fn find(
    package: &Package<'static>,
    images: &ImageStore,
    state: &BoardClusterState,
    id: GuestId,
) -> Option<GuestSource> {
    let digest = |number: ImageNumber| {
        let image = package.manifest().images().nth(usize::from(number.0))?;
        Some(image.digest.0)
    };
    let mut packed = package.guests().filter_map(Result::ok);
    if let Some(mut view) = packed.find(|view| is_packed(&view.guest, &digest, state, id)) {
        strip_uncommitted_rules(&mut view.guest, state, id);
        return Some(view.into());
    }
    let described = guest_definition(state, id).ok()?;
    let image = |digest: &Digest| images.find(digest).cloned();
    let kernel = image(&described.kernel)?;
    let initrd = match &described.initrd {
        Some(digest) => Some(image(digest)?),
        None => None,
    };
    let mut disks = heapless::Vec::new();
    for disk in &described.disks {
        let image = match disk {
            // A disk that starts empty has no image.
            Some(digest) if *digest != NO_IMAGE => Some(image(digest)?),
            _ => None,
        };
        disks.push(image).ok()?;
    }
    Some(GuestSource {
        guest: described.guest,
        kernel,
        initrd,
        disks,
    })
}
