//! Turning a guest of the cluster state into a configuration with images, from which this board can create it.

use cluster_proto::guest_from_state::{is_packed, manifest_guest};
use cluster_proto::ids::GuestId;
use cluster_proto::manifest::ImageNumber;
use cluster_proto::package::Package;
use cluster_proto::state::types::{Digest, NO_IMAGE};

use crate::images::{GuestSource, ImageStore};
use crate::limits::BoardClusterState;

/// Prefers the boot package's entry while the cluster state still describes the same guest, because the state has
/// the sizes of ephemeral disks only in whole MiB. Returns `None` if the configuration is invalid or an image is
/// missing here.
pub(super) fn find(
    package: &Package<'static>,
    images: &ImageStore,
    cluster: &BoardClusterState,
    id: GuestId,
) -> Option<GuestSource> {
    let digest = |number: ImageNumber| {
        Some(
            package
                .manifest()
                .images()
                .nth(usize::from(number.0))?
                .digest
                .0,
        )
    };
    let mut packed = package.guests().filter_map(Result::ok);
    if let Some(view) = packed.find(|view| is_packed(&view.guest, &digest, cluster, id)) {
        return Some(view.into());
    }

    let config = manifest_guest(cluster, id, cluster.definition(id)).ok()?;
    let optional = |digest: &Option<Digest>| match digest {
        Some(digest) if *digest != NO_IMAGE => images.find(digest).cloned().map(Some),
        _ => Some(None),
    };
    Some(GuestSource {
        kernel: images.find(&config.kernel)?.clone(),
        initrd: optional(&config.initrd)?,
        disks: config.disks.iter().map(optional).collect::<Option<_>>()?,
        guest: config.guest,
    })
}
